//! What undelete, take-over and shred do with one tenant.

use tenure_admin_api::v1 as api;
use tenure_archive::summary::StayEnd;
use tenure_storage::TenantPhase;
use tenure_x509::files::certificates_of;

use super::error::LifeError;
use super::evidence::Evidence;
use super::state::KnownState;
use super::tenant::{Guards, Newest, TenantLife};

/// What an administrator has chosen among the states of a name.
#[derive(Clone, Debug, Default)]
pub struct UndeleteWish {
    pub uid: Option<String>,
    /// The folder whose state is taken if the newest one is in doubt.
    pub folder: Option<String>,
}

impl UndeleteWish {
    pub fn allows(&self, uid: &str) -> bool {
        self.uid.as_ref().is_none_or(|wanted| wanted.trim().eq_ignore_ascii_case(uid))
    }
}

/// The state that an undelete brings back.
#[derive(Clone, Debug)]
pub struct Undeletion {
    pub state: KnownState,
    pub guards: Guards,
    /// Another tenant has had the name since. Certificates from this time on may be that one's.
    pub name_reused_ms: Option<i64>,
    /// Earlier cells have served the tenant, and clients may still call those.
    pub has_moved_before: bool,
}

/// Returns the lives of this name, or the one with this UID.
fn lives_of<'a>(evidence: &'a Evidence, name: &str, uid: Option<&str>) -> Vec<TenantLife<'a>> {
    let mut lives = evidence.lives();
    lives.retain(|life| life.name == name && uid.is_none_or(|uid| life.uid.eq_ignore_ascii_case(uid.trim())));
    lives
}

/// Returns the last second of the tenant that a folder has.
fn last_seconds(life: &TenantLife<'_>) -> Option<i64> {
    life.stays.iter().map(|state| state.stay.until_seconds).max()
}

/// Returns the only one of these lives that a folder has.
fn only<'a>(evidence: &Evidence, mut lives: Vec<TenantLife<'a>>) -> Result<TenantLife<'a>, LifeError> {
    lives.retain(|life| !life.stays.is_empty());
    if lives.len() > 1 {
        lives.sort_by_key(last_seconds);
        let newest = lives.iter().flat_map(|life| life.newest().candidates().to_vec());
        return Err(LifeError::SeveralTenants(newest.collect()));
    }

    let cells = evidence.cells.iter().map(|cell| match cell.folder {
        Some(_) => format!("cell {:?} has none of that tenant", cell.name),
        None => format!("cell {:?} keeps no backup", cell.name),
    });
    let folders = evidence.unreadable().map(|folder| format!("the folder {}: {}", folder.name, folder.unreadable));
    lives.pop().ok_or_else(|| LifeError::InNoFolder(cells.chain(folders).collect()))
}

/// Chooses the state in which a tenant comes back with its credentials. No cell serves its name.
///
/// # Errors
/// [`LifeError`], unless that state is the end of the tenant's life.
pub fn plan_undelete(evidence: &Evidence, name: &str, wish: &UndeleteWish) -> Result<Undeletion, LifeError> {
    let mut lives = lives_of(evidence, name, wish.uid.as_deref());
    // Nobody means an earlier tenant that never had data, or one that has expired.
    let last = lives.iter().filter_map(last_seconds).max();
    lives.retain(|life| last_seconds(life) == last || can_be_meant(&life.newest()));
    let life = only(evidence, lives)?;

    let state = match life.newest() {
        Newest::Certain(state) => state,
        Newest::Expired { last_known, in_folder } => {
            return Err(evidence.refusal_of_expired(last_known, in_folder));
        }
        newest @ (Newest::InDoubt(_) | Newest::Unknown) => {
            let states = newest.candidates().to_vec();
            let chosen = states.iter().find(|state| Some(&state.folder) == wish.folder.as_ref()).cloned();
            chosen.ok_or(LifeError::InDoubt { name: life.name.clone(), uid: life.uid.clone(), states })?
        }
    };

    // A folder lacks a tenant that has left within the second in which it came back.
    let later_record = life.held_as(StayEnd::Moved).find(|record| record.descends_from(&state, &life.stays));
    if let Some(record) = later_record {
        return Err(LifeError::MovedAway(record.clone().into()));
    }
    if state.has_moved() {
        return Err(LifeError::MovedAway(state.into()));
    }
    let wants_other_folder = wish.folder.as_ref().is_some_and(|folder| *folder != state.folder);
    if state.end() == StayEnd::Awaited || wants_other_folder {
        return Err(LifeError::LivesOn(state.into()));
    }

    Ok(Undeletion {
        name_reused_ms: name_reused_ms(evidence, &life, &state),
        has_moved_before: has_moved_before(evidence, &life, &state),
        guards: life.guards(),
        state,
    })
}

fn can_be_meant(newest: &Newest) -> bool {
    !matches!(newest, Newest::Expired { .. }) && !newest.candidates().iter().all(KnownState::is_blank)
}

/// See [`Undeletion::name_reused_ms`].
fn name_reused_ms(evidence: &Evidence, life: &TenantLife<'_>, state: &KnownState) -> Option<i64> {
    let others = lives_of(evidence, &life.name, None).into_iter().filter(|other| other.uid != life.uid);
    let later =
        others.flat_map(|other| other.stays).filter(|other| other.stay.since_seconds >= state.stay.until_seconds);

    // A folder notes a deletion only at the next second.
    let created_ms =
        |other: KnownState| other.profile().map_or(i64::MAX, |profile| profile.created_at_ms.saturating_add(1));
    let own_created_ms = state.profile().map_or(0, |profile| profile.created_at_ms.saturating_add(1));
    let reused_ms = later.map(created_ms).map(|ms| if ms > own_created_ms { ms } else { i64::MAX }).min()?;
    Some(reused_ms.min(state.stay.until_seconds * 1_000))
}

/// See [`Undeletion::has_moved_before`].
fn has_moved_before(evidence: &Evidence, life: &TenantLife<'_>, state: &KnownState) -> bool {
    life.served_stays().any(KnownState::has_moved)
        || state.profile().is_some_and(|profile| !profile.former_cas().is_empty())
        || evidence.folders.iter().any(|folder| folder.once_forwarded.contains(&life.name))
}

/// Decides whether the unfinished copy in a cell may be served. Returns its life, or `None` if the
/// cell has no such copy.
///
/// # Errors
/// [`LifeError::OlderCopy`] if the tenant has gone on without that copy.
pub fn plan_take_over<'a>(evidence: &'a Evidence, name: &str, cell: &str) -> Result<Option<TenantLife<'a>>, LifeError> {
    for life in lives_of(evidence, name, None) {
        let is_copy = |state: &KnownState| state.end() == StayEnd::Awaited && state.cell.as_deref() == Some(cell);
        let Some((copy, settings)) = life.held.iter().find(|(state, _)| is_copy(state)) else { continue };
        if let Some(served) = life.served().find(|served| served.stay.timeline == copy.stay.timeline) {
            return Err(LifeError::StillServed(served.clone().into()));
        }

        // The lost cell's folder may end with just the state that was copied.
        let is_beyond = |state: &&KnownState| {
            state.end() == StayEnd::Deleted || !life.includes(copy, state) || shuts_out_more(state, settings)
        };
        let later = life.served().chain(life.served_stays().filter(is_beyond)).find(|state| life.includes(state, copy));
        if let Some(later) = later {
            return Err(LifeError::OlderCopy { copy: copy.clone().into(), later: later.clone().into() });
        }

        if let Newest::Expired { last_known, in_folder } = life.newest() {
            return Err(evidence.refusal_of_expired(last_known, in_folder));
        }
        return Ok(Some(life));
    }
    Ok(None)
}

/// Returns whether a served state is suspended and a copy is not, or has other CAs than the copy.
fn shuts_out_more(state: &KnownState, copy: &api::Tenant) -> bool {
    if state.end() != StayEnd::Open {
        return false;
    }
    let Some(profile) = state.profile() else { return false };

    let copied_cas = certificates_of(&copy.trusted_ca_pem).unwrap_or_default();
    let has_same_cas = copied_cas.iter().map(|der| &der[..]).eq(profile.trusted_ca.iter().map(|der| &der[..]));
    let is_suspended_alone = profile.phase == TenantPhase::Suspended && copy.state() != api::State::Suspended;
    is_suspended_alone || !has_same_cas
}

/// The tenant that is shredded, and the folders that have it.
#[derive(Debug)]
pub struct Shredding {
    pub uid: String,
    pub folders: Vec<String>,
}

/// Chooses the tenant of a name whose backup is made unreadable.
///
/// # Errors
/// [`LifeError`] if a cell has that tenant, or if it is not clear which one is meant.
pub fn plan_shred(evidence: &Evidence, name: &str, uid: Option<&str>) -> Result<Shredding, LifeError> {
    let in_use = |life: &TenantLife<'_>| life.served().chain(life.held_as(StayEnd::Awaited)).next().cloned();
    let (used, lives): (Vec<_>, Vec<_>) =
        lives_of(evidence, name, uid).into_iter().partition(|life| in_use(life).is_some());
    if lives.is_empty()
        && let Some(state) = used.iter().find_map(in_use)
    {
        return Err(LifeError::InUse(state.into()));
    }

    let life = only(evidence, lives)?;
    let newest = life.newest();
    let lives_on = |state: &&KnownState| state.end() != StayEnd::Deleted;
    if uid.is_none()
        && let Some(open) = newest.candidates().iter().find(lives_on)
    {
        return Err(LifeError::NotDeleted(open.clone().into()));
    }

    let mut folders: Vec<String> = life.stays.iter().map(|state| state.folder.clone()).collect();
    folders.dedup();
    Ok(Shredding { uid: life.uid, folders })
}
