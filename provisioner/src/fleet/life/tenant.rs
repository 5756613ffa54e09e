//! The life of one tenant: who serves it, which state is its newest, and whom it has shut out.

use std::collections::BTreeMap;

use tenure_admin_api::v1 as api;
use tenure_archive::OVERLAP_SECONDS;
use tenure_archive::summary::{FolderSummary, Stay, StayEnd};
use tenure_storage::Profile;

use super::error::LifeError;
use super::evidence::Evidence;
use super::state::KnownState;
use crate::fleet::hosted::{has_suspension_by_hand, suspend_by_hand};

/// All states of one UID.
pub struct TenantLife<'a> {
    evidence: &'a Evidence,
    pub name: String,
    pub uid: String,
    /// What the running cells have.
    pub held: Vec<(KnownState, &'a api::Tenant)>,
    /// What the folders have.
    pub stays: Vec<KnownState>,
}

/// The last that the folders know of a tenant.
#[derive(Clone, Debug, PartialEq)]
pub enum Newest {
    Certain(KnownState),
    /// The cell of the folder `in_folder` may have had the tenant after this state, and has deleted
    /// or moved a tenant of its name. That end has expired, with the last revocations.
    Expired {
        last_known: KnownState,
        in_folder: String,
    },
    /// None of these follows the others.
    InDoubt(Vec<KnownState>),
    /// No folder has the tenant.
    Unknown,
}

impl Newest {
    pub fn candidates(&self) -> &[KnownState] {
        match self {
            Newest::Certain(state) | Newest::Expired { last_known: state, .. } => std::slice::from_ref(state),
            Newest::InDoubt(states) => states,
            Newest::Unknown => &[],
        }
    }
}

/// What any state of a tenant takes from all others when it comes back.
#[derive(Clone, Debug, Default)]
pub struct Guards {
    /// The settings of the newest states.
    newest: Vec<Profile>,
    /// Has the revocations of all states.
    pub revocations: Profile,
    /// The tenant was deleted, or went where its revocations are not known.
    pub has_ended: bool,
    /// The tenant's last settings have expired, so it may have replaced its CA.
    pub lacks_end: bool,
    /// A folder has the tenant's deletion, and with it the last settings.
    pub knows_end: bool,
    /// The highest revision that a client may have seen.
    pub revision: i64,
}

impl Guards {
    /// Adds every known revocation to a profile, and the CAs and the suspension of the newest
    /// states.
    ///
    /// Acme is restored as of 09:00. At 10:00 a certificate was revoked, and at 11:00 acme was
    /// suspended. It comes back suspended, and refuses that certificate.
    pub fn apply_to(&self, profile: &mut Profile) {
        profile.add_revocations(&self.revocations);
        for newest in &self.newest {
            profile.take_guards(newest);
        }

        // The operator would end a suspension that the earlier profile marks as its own.
        if self.newest.iter().any(has_suspension_by_hand) {
            suspend_by_hand(profile);
        }
    }
}

impl Evidence {
    /// Returns the life of every tenant, by name.
    pub fn lives(&self) -> Vec<TenantLife<'_>> {
        let mut lives = BTreeMap::<(String, String), TenantLife<'_>>::new();
        for folder in &self.folders {
            let cell = self.writer(&folder.name).map(|cell| cell.name.clone());
            for stay in &folder.stays {
                let state = KnownState { cell: cell.clone(), folder: folder.name.clone(), stay: stay.clone() };
                self.life_in(&mut lives, &state).stays.push(state);
            }
        }

        for cell in &self.cells {
            for tenant in cell.tenants.iter().filter(|tenant| tenant.state() != api::State::Deleting) {
                let folder = cell.folder.as_deref().unwrap_or_default();
                let state = KnownState::of_tenant(&cell.name, folder, tenant, cell.now_seconds);
                self.life_in(&mut lives, &state).held.push((state, tenant));
            }
        }

        lives.into_values().map(TenantLife::with_cells_ahead).collect()
    }

    fn life_in<'a, 'b>(
        &'a self,
        lives: &'b mut BTreeMap<(String, String), TenantLife<'a>>,
        state: &KnownState,
    ) -> &'b mut TenantLife<'a> {
        let name = state.stay.name.clone();
        let uid = state.stay.uid.clone();
        lives.entry((name.clone(), uid.clone())).or_insert_with(|| TenantLife::new(self, name, uid))
    }

    /// Returns the refusal of a state that is [`Newest::Expired`].
    pub(crate) fn refusal_of_expired(&self, last_known: KnownState, folder: String) -> LifeError {
        let last_known = last_known.into();
        if self.folder(&folder).is_some_and(|folder| folder.lacks_deleted_names) {
            return LifeError::MayBeDeleted { last_known, folder };
        }
        LifeError::Expired { last_known, folder }
    }

    /// Returns the folder in which a folder's cell went on with all its tenants, if there is one.
    /// What the folder `ignored` has does not count.
    ///
    /// West is lost, and `rebuilt` names `west` as a former folder. It is west's successor once
    /// acme, which west served last, has been restored somewhere.
    pub fn successor(&self, folder: &str, ignored: Option<&str>) -> Option<&FolderSummary> {
        let counted = self.folders.iter().filter(|later| Some(later.name.as_str()) != ignored);
        let heirs = counted.filter(|later| self.knows(&later.name, folder));
        let last = heirs.max_by_key(|later| later.until_seconds)?;

        let is_still_needed = self.lives().iter().any(|life| life.is_left_behind_in(folder, ignored));
        if is_still_needed { None } else { Some(last) }
    }
}

impl<'a> TenantLife<'a> {
    fn new(evidence: &'a Evidence, name: String, uid: String) -> Self {
        TenantLife { evidence, name, uid, held: Vec::new(), stays: Vec::new() }
    }

    /// Ends the stays whose running cell has ended them, before its backup has that.
    ///
    /// Acme's stay is open in west's folder, but west runs and has no acme. So acme was deleted.
    fn with_cells_ahead(mut self) -> Self {
        for state in &mut self.stays {
            if state.cell.is_none() || state.end() != StayEnd::Open {
                continue;
            }

            let held = self.held.iter().find(|(held, _)| held.cell == state.cell);
            let end = match held.map(|(held, _)| held.end()) {
                Some(StayEnd::Open) => StayEnd::Open,
                None | Some(StayEnd::Deleted) => StayEnd::Deleted,
                // A cell that awaits the tenant has let it go before.
                Some(StayEnd::Moved | StayEnd::Awaited) => StayEnd::Moved,
            };
            state.stay.set_end(end);
        }
        self
    }

    /// Returns what the running cells have that is in this state.
    pub fn held_as(&self, end: StayEnd) -> impl Iterator<Item = &KnownState> {
        self.held.iter().map(|(state, _)| state).filter(move |state| state.end() == end)
    }

    /// Returns the tenant in each cell that serves it. Several cells are a fault.
    pub fn served(&self) -> impl Iterator<Item = &KnownState> {
        self.held_as(StayEnd::Open)
    }

    /// Returns the stays in which the tenant was served.
    pub(super) fn served_stays(&self) -> impl Iterator<Item = &KnownState> + Clone {
        self.stays.iter().filter(|state| state.end() != StayEnd::Awaited)
    }

    fn follows(&self, later: &KnownState, earlier: &KnownState) -> bool {
        let knows_folder = self.evidence.knows(&later.folder, &earlier.folder);
        later.follows(earlier, knows_folder, &self.stays)
    }

    /// Returns whether one state has every write of another.
    pub(super) fn includes(&self, state: &KnownState, other: &KnownState) -> bool {
        state.includes(other, &self.stays)
    }

    /// Returns whether a folder has an open stay of the tenant after which nothing went on.
    fn is_left_behind_in(&self, folder: &str, ignored: Option<&str>) -> bool {
        let mut open = self.stays.iter().filter(|state| state.folder == folder && state.end() == StayEnd::Open);
        open.any(|state| !is_blank_default(state) && !self.goes_on_after(state, ignored))
    }

    /// Returns whether the tenant has lived on after a stay, outside the folder `ignored`.
    fn goes_on_after(&self, state: &KnownState, ignored: Option<&str>) -> bool {
        let mut counted = self.served_stays().filter(|later| Some(later.folder.as_str()) != ignored);
        if counted.any(|later| self.follows(later, state)) {
            return true;
        }
        self.expired_in(state).is_some_and(|folder| Some(folder.name.as_str()) != ignored)
    }

    /// Returns the last that the folders know of the tenant. A decided move counts first, then an
    /// expired end, and then the last stays.
    pub fn newest(&self) -> Newest {
        let mut last = self.last_stays();
        let deletions = self.passed_over_deletions(&last);
        last.extend(deletions);

        if let Some(copy) = self.copy_of_decided_move(&last) {
            return Newest::Certain(copy.clone());
        }

        for state in &last {
            if let Some(folder) = self.expired_in(state) {
                return Newest::Expired { last_known: state.clone(), in_folder: folder.name.clone() };
            }
        }

        match last.len() {
            0 => Newest::Unknown,
            1 => Newest::Certain(last.remove(0)),
            _ => Newest::InDoubt(last),
        }
    }

    /// Returns the served stays that no other one follows. Wrong clocks can make a circle of the
    /// stays, and then it returns all.
    ///
    /// West is lost at 10:00, and east restores acme at 11:00. East's stay is the last one. If west
    /// was only cut off and served until 12:00, both are.
    fn last_stays(&self) -> Vec<KnownState> {
        let last: Vec<KnownState> = self.served_stays().filter(|state| !self.is_followed(state)).cloned().collect();
        if last.is_empty() { self.served_stays().cloned().collect() } else { last }
    }

    fn is_followed(&self, state: &KnownState) -> bool {
        self.served_stays().any(|later| self.follows(later, state))
    }

    /// Returns the deleted stays that descend from one of the `last` stays, and are not among them.
    /// Only clocks can have put such a deletion before its own source, so it stays in doubt.
    ///
    /// East restores west's acme, and deletes it at 11:00. North restores it too, and serves it
    /// until 13:00. West serves on for days. So north follows east, and west outlasts north.
    /// East's deletion would be lost, so west and east are in doubt.
    fn passed_over_deletions(&self, last: &[KnownState]) -> Vec<KnownState> {
        let deleted = self.served_stays().filter(|state| state.end() == StayEnd::Deleted);
        let followed = deleted.filter(|state| !last.contains(state));
        let passed_over = followed.filter(|state| last.iter().any(|source| state.descends_from(source, &self.stays)));
        passed_over.cloned().collect()
    }

    /// Returns the latest copy of a move, if all `last` stays have moved away and the copy has all
    /// of their writes. With no last stay at all, every copy qualifies.
    ///
    /// West lets acme go at revision 5. East has the copy at revision 5, and is lost before its
    /// backup shows that it serves. The copy is acme's newest state.
    fn copy_of_decided_move(&self, last: &[KnownState]) -> Option<&KnownState> {
        if !last.iter().all(KnownState::has_moved) {
            return None;
        }

        let copies = self.stays.iter().filter(|copy| copy.end() == StayEnd::Awaited);
        let whole = copies.filter(|copy| last.iter().all(|state| self.includes(copy, state)));
        whole.max_by_key(|copy| copy.stay.since_seconds)
    }

    /// Returns a folder whose cell had this name after a stay, and keeps nothing of the tenant.
    fn expired_in(&self, state: &KnownState) -> Option<&'a FolderSummary> {
        self.evidence.folders.iter().find(|folder| {
            let had_it_later = self.was_deleted_in(folder, state) || self.has_gone_on_through(folder, state);
            had_it_later && self.keeps_nothing_since(folder, state)
        })
    }

    fn has_taken_over(&self, folder: &FolderSummary, state: &KnownState) -> bool {
        self.evidence.succeeds(folder, &state.folder, state.stay.until_seconds)
    }

    /// Returns whether a folder's cell has deleted the name, and may have had this very tenant. It
    /// may if it has taken over from the stay's cell, or if some of its stays have expired.
    ///
    /// West is lost with acme. The cell that is rebuilt from west's folder deletes acme. A week
    /// later its folder has only the name left. If it has lost its names, it may have had any.
    fn was_deleted_in(&self, folder: &FolderSummary, state: &KnownState) -> bool {
        if self.has_deleted_a_predecessor_again(folder, state) {
            return false;
        }

        let may_have_had_it = self.has_taken_over(folder, state) || folder.has_forgotten;
        let may_have_name = folder.lacks_deleted_names || folder.deleted_names.binary_search(&self.name).is_ok();
        may_have_had_it && may_have_name
    }

    /// Returns whether a folder lists the deletion of a tenant of this name that the stay's folder
    /// had deleted before, and that no restore from the backup has brought back. Its cell then
    /// comes from a time before the stay. Stays expire in their order, so the folder would also
    /// list any later one.
    ///
    /// West deletes acme, and creates a second acme. West is forced from an old copy, which has the
    /// first acme, and deletes that one again. The second acme was not deleted.
    fn has_deleted_a_predecessor_again(&self, folder: &FolderSummary, state: &KnownState) -> bool {
        let Some(former) = self.evidence.folder(&state.folder) else { return false };
        let is_deleted_namesake =
            |stay: &&Stay| stay.name == self.name && stay.uid != self.uid && stay.end() == StayEnd::Deleted;

        for first in former.stays.iter().filter(is_deleted_namesake) {
            let mut deleted = folder.stays.iter().filter(is_deleted_namesake);
            let is_deleted_again = deleted.any(|again| again.uid == first.uid && again.restored_seconds == 0);
            if is_deleted_again && first.until_seconds <= state.stay.since_seconds {
                return true;
            }
        }
        false
    }

    /// Returns whether a folder's cell has taken over from the stay's cell, and has then moved the
    /// tenant. The tenant may also have ended in a folder between the two, if that one is gone.
    ///
    /// West is lost with acme. The cell that is rebuilt from west's folder moves acme to a cell
    /// that is not known. A week later its folder only tells that it has proxied that name.
    fn has_gone_on_through(&self, folder: &FolderSummary, state: &KnownState) -> bool {
        // A tenant that had moved away was not there to be taken over.
        if state.has_moved() || !self.has_taken_over(folder, state) {
            return false;
        }

        let has_moved_on = state.end() == StayEnd::Open && self.was_forwarded_by(folder);
        has_moved_on || self.evidence.has_gap(folder, &state.folder)
    }

    fn was_forwarded_by(&self, folder: &FolderSummary) -> bool {
        folder.once_forwarded.binary_search(&self.name).is_ok()
            || folder.forwardings.iter().any(|forwarding| forwarding.name == self.name)
    }

    /// Returns whether a folder begins after the stay's end, and has no stay of the tenant.
    ///
    /// West serves acme until 10:00. A folder that reaches back to 09:00 would still have any later
    /// stay of acme. So a deleted name there belongs to an earlier time.
    fn keeps_nothing_since(&self, folder: &FolderSummary, state: &KnownState) -> bool {
        let begins_later = folder.oldest_seconds + OVERLAP_SECONDS >= state.stay.until_seconds;
        begins_later && self.stays.iter().all(|stay| stay.folder != folder.name)
    }

    /// Returns whether the tenant's newest state is its deletion.
    pub(crate) fn was_deleted(&self) -> bool {
        matches!(self.newest(), Newest::Certain(state) if state.end() == StayEnd::Deleted)
    }

    /// Returns the newest state if no known cell has the tenant, although nobody has deleted it.
    ///
    /// West is lost, acme's stay is open in west's folder, and nobody has restored acme.
    pub fn unserved(&self) -> Option<KnownState> {
        let is_served = self.served().next().is_some();
        let is_arriving = self.held_as(StayEnd::Awaited).next().is_some();
        if is_served || is_arriving {
            return None;
        }

        let newest = self.newest();
        if matches!(newest, Newest::Expired { .. }) {
            return None;
        }

        let lost = newest.candidates().iter().find(|state| !has_ended(state) && !state.stay.is_shredded)?;
        if is_blank_default(lost) { None } else { Some(lost.clone()) }
    }

    /// Returns a known cell that the tenant had left before it was deleted, if `served` has come
    /// back from that deletion and the cell has no forwarding record of it.
    ///
    /// Acme moves from west to east. It is deleted there, and so is west's forwarding record. After
    /// an undelete in east, the clients that still call west reach nothing.
    pub(crate) fn unproxied_cell(&self, served: &KnownState) -> Option<&'a str> {
        let mut deletions = self.stays.iter().filter(|state| state.end() == StayEnd::Deleted);
        let deleted = deletions.find(|state| state.stay.until_seconds == served.stay.restored_seconds)?;

        for folder in &self.evidence.folders {
            let has_proxied = folder.once_forwarded.contains(&self.name);
            let began_before_deletion = folder.oldest_seconds < deleted.stay.until_seconds;
            if has_proxied
                && began_before_deletion
                && let Some(owner) = self.evidence.owner(&folder.name)
                && !owner.has_name(&self.name)
            {
                return Some(&owner.name);
            }
        }
        None
    }

    /// Returns what a state of the tenant has to take over when it comes back.
    ///
    /// West has deleted acme at revision 9, and its folder has that. Acme has then ended, the end
    /// is known, and clients may have seen revision 9.
    pub fn guards(&self) -> Guards {
        let newest = self.newest();
        let is_served = self.served().next().is_some();
        let is_expired = matches!(newest, Newest::Expired { .. });
        let is_newest_ended = newest.candidates().iter().any(has_ended);
        let knows_end = match &newest {
            Newest::Certain(last) => last.end() == StayEnd::Deleted && last.profile().is_some(),
            Newest::Expired { .. } | Newest::InDoubt(_) | Newest::Unknown => false,
        };

        Guards {
            newest: newest.candidates().iter().filter_map(KnownState::profile).collect(),
            revocations: self.all_revocations(),
            has_ended: !is_served && (is_expired || is_newest_ended),
            lacks_end: !is_served && is_expired,
            knows_end,
            revision: self.highest_revision(),
        }
    }

    /// Returns a profile with the revocations of every state, in the folders and in running cells.
    ///
    /// West revoked one certificate before it was lost. East, which serves acme now, has revoked
    /// another. Both are refused.
    fn all_revocations(&self) -> Profile {
        let mut revocations = Profile::default();
        for profile in self.stays.iter().filter_map(KnownState::profile) {
            revocations.add_revocations(&profile);
        }

        for (_, tenant) in &self.held {
            revocations.revoke_before(tenant.credentials_valid_from_ms);
            // The admin API does not tell when a revoked certificate expires.
            for serial in tenant.revoked_serials.iter().filter_map(|serial| serial_bytes(serial)) {
                revocations.revoked.entry(serial.into()).or_insert(i64::MAX);
            }
        }
        revocations
    }

    fn highest_revision(&self) -> i64 {
        let in_cells = self.held.iter().map(|(state, _)| state);
        self.stays.iter().chain(in_cells).map(|state| state.stay.revision).max().unwrap_or(0)
    }
}

fn has_ended(state: &KnownState) -> bool {
    matches!(state.end(), StayEnd::Deleted | StayEnd::Moved)
}

/// Every cell has a `default`, so nobody misses one that has no data.
fn is_blank_default(state: &KnownState) -> bool {
    state.stay.name == "default" && state.is_blank()
}

/// Returns the tenants of one name, among the [`Evidence::lives`].
pub fn named<'a, 'b>(lives: &'b [TenantLife<'a>], name: &str) -> &'b [TenantLife<'a>] {
    let from_name = &lives[lives.partition_point(|life| life.name.as_str() < name)..];
    &from_name[..from_name.partition_point(|life| life.name == name)]
}

fn serial_bytes(hex: &str) -> Option<Vec<u8>> {
    hex.as_bytes().chunks(2).map(|pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok()).collect()
}

#[cfg(test)]
mod tests;
