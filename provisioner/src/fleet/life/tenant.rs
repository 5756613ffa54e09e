//! The life of one tenant: who serves it, which state is its newest, and whom it has shut out.

use std::collections::BTreeMap;

use tenure_admin_api::v1 as api;
use tenure_archive::OVERLAP_SECONDS;
use tenure_archive::summary::{FolderSummary, StayEnd};
use tenure_storage::Profile;

use super::evidence::{CellEvidence, Evidence};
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
    /// The cell of the folder `in_folder` had the tenant after this state, and has deleted or moved
    /// it. That end has expired, with the last revocations.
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
    /// Lets nobody into a profile whom another state has shut out.
    pub fn apply_to(&self, profile: &mut Profile) {
        profile.add_revocations(&self.revocations);
        self.newest.iter().for_each(|newest| profile.take_guards(newest));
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
        let (name, uid) = (state.stay.name.clone(), state.stay.uid.clone());
        lives.entry((name.clone(), uid.clone())).or_insert_with(|| TenantLife::new(self, name, uid))
    }

    /// Returns the folder in which a folder's cell went on with all its tenants, if there is one.
    /// What the folder `ignored` has does not count.
    pub fn successor(&self, folder: &str, ignored: Option<&str>) -> Option<&FolderSummary> {
        let later = self.folders.iter().filter(|later| Some(later.name.as_str()) != ignored);
        let last = later.filter(|later| self.knows(&later.name, folder)).max_by_key(|later| later.until_seconds)?;
        let is_over = |life: &TenantLife<'_>| {
            let is_open_here = |state: &&KnownState| state.folder == folder && state.end() == StayEnd::Open;
            let is_needless = |state: &KnownState| state.stay.name == "default" && state.is_blank();
            life.stays.iter().filter(is_open_here).all(|state| is_needless(state) || life.goes_on_after(state, ignored))
        };
        self.lives().iter().all(is_over).then_some(last)
    }
}

impl<'a> TenantLife<'a> {
    fn new(evidence: &'a Evidence, name: String, uid: String) -> Self {
        TenantLife { evidence, name, uid, held: Vec::new(), stays: Vec::new() }
    }

    /// Ends the stays whose running cell has ended them, before its backup has that.
    fn with_cells_ahead(mut self) -> Self {
        for state in self.stays.iter_mut().filter(|state| state.cell.is_some() && state.end() == StayEnd::Open) {
            let held = self.held.iter().find(|(held, _)| held.cell == state.cell);
            state.stay.set_end(held.map_or(StayEnd::Deleted, |(held, _)| match held.end() {
                StayEnd::Awaited => StayEnd::Moved,
                end @ (StayEnd::Open | StayEnd::Deleted | StayEnd::Moved) => end,
            }));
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
        later.follows(earlier, self.evidence.knows(&later.folder, &earlier.folder), &self.stays)
    }

    /// Returns whether one state has every write of another.
    pub(super) fn includes(&self, state: &KnownState, other: &KnownState) -> bool {
        state.includes(other, &self.stays)
    }

    /// Returns whether the tenant has lived on after a stay, outside the folder `ignored`.
    fn goes_on_after(&self, state: &KnownState, ignored: Option<&str>) -> bool {
        let counts = |folder: &str| Some(folder) != ignored;
        self.served_stays().any(|later| counts(&later.folder) && self.follows(later, state))
            || self.expired_in(state).is_some_and(|folder| counts(&folder.name))
    }

    /// Returns a folder whose cell had this name after a stay, and keeps nothing of the tenant.
    fn expired_in(&self, state: &KnownState) -> Option<&'a FolderSummary> {
        self.evidence.folders.iter().find(|folder| {
            (self.was_deleted_in(folder, state) || self.has_gone_on_through(folder, state))
                && self.keeps_nothing_since(folder, state)
        })
    }

    fn has_taken_over(&self, folder: &FolderSummary, state: &KnownState) -> bool {
        self.evidence.succeeds(folder, &state.folder, state.stay.until_seconds)
    }

    /// A deleted name counts only in a cell that may have had this very tenant.
    fn was_deleted_in(&self, folder: &FolderSummary, state: &KnownState) -> bool {
        (self.has_taken_over(folder, state) || folder.has_forgotten)
            && folder.deleted_names.binary_search(&self.name).is_ok()
    }

    /// The successor has moved the tenant, or the tenant may have ended in a folder between the
    /// two, which is gone.
    fn has_gone_on_through(&self, folder: &FolderSummary, state: &KnownState) -> bool {
        let has_moved_on = || state.end() == StayEnd::Open && self.was_forwarded_by(folder);
        self.has_taken_over(folder, state)
            && !state.has_moved()
            && (has_moved_on() || self.evidence.has_gap(folder, &state.folder))
    }

    fn was_forwarded_by(&self, folder: &FolderSummary) -> bool {
        folder.once_forwarded.binary_search(&self.name).is_ok()
            || folder.forwardings.iter().any(|forwarding| forwarding.name == self.name)
    }

    /// The folder begins after the stay, and has no stay of the tenant.
    fn keeps_nothing_since(&self, folder: &FolderSummary, state: &KnownState) -> bool {
        folder.oldest_seconds + OVERLAP_SECONDS >= state.stay.until_seconds
            && self.stays.iter().all(|stay| stay.folder != folder.name)
    }

    /// Returns the stays that no other one follows. Wrong clocks can make a circle of the stays,
    /// and then it returns all.
    fn last_stays(&self) -> Vec<KnownState> {
        let is_last = |state: &&KnownState| !self.served_stays().any(|later| self.follows(later, state));
        let last: Vec<KnownState> = self.served_stays().filter(is_last).cloned().collect();
        if last.is_empty() { self.served_stays().cloned().collect() } else { last }
    }

    /// Clocks alone may have put a deletion before another branch, and that before its source.
    fn is_passed_over_deletion(&self, state: &KnownState, last: &[KnownState]) -> bool {
        state.end() == StayEnd::Deleted
            && !last.contains(state)
            && last.iter().any(|source| state.descends_from(source, &self.stays))
    }

    /// A move was decided, and the new cell's backup ends before that cell served.
    fn is_copy_of_decided_move(&self, copy: &KnownState, last: &[KnownState]) -> bool {
        copy.end() == StayEnd::Awaited && last.iter().all(|state| state.has_moved() && self.includes(copy, state))
    }

    pub fn newest(&self) -> Newest {
        let mut last = self.last_stays();
        let passed_over = self.served_stays().filter(|state| self.is_passed_over_deletion(state, &last));
        let passed_over: Vec<KnownState> = passed_over.cloned().collect();
        last.extend(passed_over);
        let decided = self.stays.iter().filter(|copy| self.is_copy_of_decided_move(copy, &last));
        if let Some(copy) = decided.max_by_key(|copy| copy.stay.since_seconds) {
            return Newest::Certain(copy.clone());
        }
        let expired = last.iter().find_map(|state| Some((state, self.expired_in(state)?)));
        match (&last[..], expired) {
            (_, Some((state, folder))) => Newest::Expired { last_known: state.clone(), in_folder: folder.name.clone() },
            ([], None) => Newest::Unknown,
            ([only], None) => Newest::Certain(only.clone()),
            (_, None) => Newest::InDoubt(last),
        }
    }

    /// Returns the newest state if no known cell has the tenant, although nobody has deleted it.
    pub fn unserved(&self) -> Option<KnownState> {
        let is_held = self.served().chain(self.held_as(StayEnd::Awaited)).next().is_some();
        let newest = self.newest();
        let is_lost =
            |state: &&KnownState| matches!(state.end(), StayEnd::Open | StayEnd::Awaited) && !state.stay.is_shredded;
        let lost = newest.candidates().iter().find(is_lost).filter(|state| self.name != "default" || !state.is_blank());
        lost.filter(|_| !is_held && !matches!(newest, Newest::Expired { .. })).cloned()
    }

    /// Returns a known cell that the tenant had left before it was deleted, if `served` has come
    /// back from that deletion and the cell has no forwarding record of it.
    pub(crate) fn unproxied_cell(&self, served: &KnownState) -> Option<&'a str> {
        let is_source = |state: &&KnownState| {
            state.end() == StayEnd::Deleted && state.stay.until_seconds == served.stay.restored_seconds
        };
        let deleted = self.stays.iter().find(is_source)?;
        let had_left = |folder: &&FolderSummary| {
            folder.once_forwarded.contains(&self.name) && folder.oldest_seconds < deleted.stay.until_seconds
        };
        let mut owners =
            self.evidence.folders.iter().filter(had_left).filter_map(|folder| self.evidence.owner(&folder.name));
        let lacks_name = |cell: &&CellEvidence| cell.tenants.iter().all(|tenant| tenant.name != self.name);
        owners.find(lacks_name).map(|cell| cell.name.as_str())
    }

    pub fn guards(&self) -> Guards {
        let newest = self.newest();
        let mut revocations = Profile::default();
        self.stays.iter().filter_map(KnownState::profile).for_each(|profile| revocations.add_revocations(&profile));
        for (_, tenant) in &self.held {
            revocations.revoke_before(tenant.credentials_valid_from_ms);
            // The admin API does not tell when a revoked certificate expires.
            for serial in tenant.revoked_serials.iter().filter_map(|serial| serial_bytes(serial)) {
                revocations.revoked.entry(serial.into()).or_insert(i64::MAX);
            }
        }
        let has_ended = |state: &KnownState| matches!(state.end(), StayEnd::Deleted | StayEnd::Moved);
        let states = self.stays.iter().chain(self.held.iter().map(|(state, _)| state));
        Guards {
            newest: newest.candidates().iter().filter_map(KnownState::profile).collect(),
            revocations,
            has_ended: self.served().next().is_none()
                && (matches!(newest, Newest::Expired { .. }) || newest.candidates().iter().any(has_ended)),
            lacks_end: self.served().next().is_none() && matches!(newest, Newest::Expired { .. }),
            knows_end: matches!(&newest, Newest::Certain(last) if last.end() == StayEnd::Deleted && last.profile().is_some()),
            revision: states.map(|state| state.stay.revision).max().unwrap_or(0),
        }
    }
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
mod tests {
    use tenure_storage::TenantPhase;

    use super::*;
    use crate::fleet::hosted::OPERATOR_SUSPENSION_LABEL;

    #[test]
    fn an_earlier_state_does_not_hand_a_later_suspension_to_the_operator() {
        let mut by_hand = Profile::default();
        by_hand.phase = TenantPhase::Suspended;
        let mut by_operator = by_hand.clone();
        by_operator.labels.insert(OPERATOR_SUSPENSION_LABEL.to_string(), "true".to_string());
        for (newest, is_by_hand) in [(by_hand, true), (by_operator.clone(), false)] {
            let mut restored = by_operator.clone();
            Guards { newest: vec![newest], ..Guards::default() }.apply_to(&mut restored);
            assert_eq!(has_suspension_by_hand(&restored), is_by_hand);
        }
    }
}
