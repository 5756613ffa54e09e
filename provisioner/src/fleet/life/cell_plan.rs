//! Which folder a lost cell is restored from, and which of its tenants come back.
//!
//! What must hold: a tenant comes back only from the folder that has its newest state. So the cells
//! of a region can be restored in any order.

use std::collections::BTreeSet;

use tenure_archive::summary::{FolderSummary, StayEnd};
use tenure_x509::files::certificates_of;
use tenure_x509::{Certificate, KeyDigest};

use super::error::LifeError;
use super::evidence::{CellEvidence, Evidence, quiet_seconds};
use super::state::KnownState;
use super::tenant::{Guards, Newest, TenantLife, named};
use crate::fleet::Residence;
use crate::output::moment;

/// What an administrator asks of the restore of a cell.
#[derive(Clone, Copy, Debug, Default)]
pub struct CellWish {
    /// `None`: the folder's end.
    pub at_seconds: Option<i64>,
    /// The folder's states are taken although there are later ones.
    pub allows_stale: bool,
}

/// What the restore of a cell does.
#[derive(Debug)]
pub struct CellPlan {
    /// The cell serves other tenants, so it keeps its own settings and its `default`.
    pub keeps_settings: bool,
    /// The cell's CA is not the one that has signed the tenants' credentials.
    pub has_other_ca: bool,
    /// The cell may have the lost cell's CA, so the same clients would get into both.
    pub takes_identity: bool,
    /// The folder that is restored.
    pub folder: String,
    /// The folders in which the cell went on with some of its tenants, before it was lost again.
    pub later_folders: BTreeSet<String>,
    /// By name, with the state that is meant if a folder's index has it.
    pub tenants: Vec<(String, Option<KnownState>, RestoreStep)>,
}

impl CellPlan {
    /// Returns all folders that are read. No cell may still write one of them.
    pub fn folders(&self) -> Vec<&str> {
        [&self.folder].into_iter().chain(&self.later_folders).map(String::as_str).collect()
    }
}

#[derive(Debug)]
pub enum RestoreStep {
    Restore(Box<Guards>),
    /// Nothing is missing without the tenant. The text says why.
    Skip(&'static str),
    LeaveOut(LifeError),
}

/// Returns the only folder that can be meant, among those of the store. `target` is the cell that
/// is being restored. Its own folder is never meant, and one with its CA is preferred.
///
/// # Errors
/// [`LifeError::SeveralCells`]. `None` if there is no folder.
pub fn choose_folder<'a>(
    evidence: &'a Evidence,
    in_store: &[String],
    target: Option<&CellEvidence>,
) -> Result<Option<&'a FolderSummary>, LifeError> {
    let own = target.and_then(|cell| cell.folder.as_deref());
    let mut candidates: Vec<_> =
        evidence.folders.iter().filter(|folder| can_be_meant(evidence, in_store, own, folder)).collect();

    let has_ca = |folder: &FolderSummary| has_ca_of(target?, folder);
    if candidates.iter().any(|folder| has_ca(folder) == Some(true)) {
        candidates.retain(|folder| has_ca(folder) != Some(false));
    }

    let used: Vec<_> = candidates.iter().copied().filter(|folder| !is_unused(folder)).collect();
    candidates
        .retain(|folder| !is_unused(folder) || used.is_empty() || used.iter().any(|used| ran_at_end_of(folder, used)));

    let has_unread = evidence.unreadable().any(|folder| in_store.contains(&folder.name));
    match candidates[..] {
        [] => Ok(None),
        [only] if !has_unread => Ok(Some(only)),
        _ => {
            let describe = |folder| match has_ca(folder) {
                Some(false) => format!("{}, which had another CA than this cell", describe(folder)),
                Some(true) | None => describe(folder),
            };
            let mut described: Vec<String> = candidates.into_iter().map(describe).collect();
            if has_unread {
                described.push("and others, which this key does not open".to_string());
            }
            Err(LifeError::SeveralCells(described))
        }
    }
}

/// `own` is the folder of the cell that is being restored.
fn can_be_meant(evidence: &Evidence, in_store: &[String], own: Option<&str>, folder: &FolderSummary) -> bool {
    in_store.contains(&folder.name)
        && folder.until_seconds != 0
        && evidence.writer(&folder.name).is_none()
        && evidence.successor(&folder.name, own).is_none()
}

/// Returns whether a folder's cell never had data, as that of a rehearsal which was refused.
fn is_unused(folder: &FolderSummary) -> bool {
    folder.stays.iter().all(|stay| stay.name == "default" && stay.revision <= 1)
        && folder.forwardings.is_empty()
        && !folder.has_forgotten
}

/// Returns whether a folder's cell may have been lost together with that of another folder.
fn ran_at_end_of(folder: &FolderSummary, other: &FolderSummary) -> bool {
    let running_until = folder.until_seconds + quiet_seconds(folder).cast_signed();
    (folder.oldest_seconds..=running_until).contains(&other.until_seconds)
}

fn describe(folder: &FolderSummary) -> String {
    let names = |open: bool| {
        let stays = folder.stays.iter().filter(move |stay| (stay.end() == StayEnd::Open) == open);
        stays.map(|stay| stay.name.as_str()).filter(|name| *name != "default").collect::<BTreeSet<_>>()
    };

    let open = names(true);
    let some: String = open.iter().take(3).map(|name| format!(" {name}")).collect();
    let more = if open.len() > 3 { " …" } else { "" };
    let former = match names(false).difference(&open).count() {
        0 => String::new(),
        count => format!(" and moments of {count} former ones"),
    };

    let until = moment(folder.until_seconds * 1_000);
    format!("{} (until {until}, {} tenants beside default:{some}{more}{former})", folder.name, open.len())
}

/// Decides what becomes of the tenants with these `names`, which a folder has at the wanted moment.
///
/// # Errors
/// [`LifeError`] if the folder is probably not the one that is meant.
pub fn plan_cell(
    evidence: &Evidence,
    target: &CellEvidence,
    folder: &FolderSummary,
    names: &BTreeSet<String>,
    wish: CellWish,
) -> Result<CellPlan, LifeError> {
    let chain: Vec<&String> = [&folder.name].into_iter().chain(&folder.former_folders).collect();
    let lives = evidence.lives();

    let is_of_folder = |name: &str| {
        named(&lives, name).iter().flat_map(|life| &life.stays).any(|state| chain.contains(&&state.folder))
    };
    let mut served = target.tenants.iter().filter(|tenant| Residence::of(tenant).is_served());
    let keeps_settings = served.any(|tenant| tenant.name != "default" && !is_of_folder(&tenant.name));

    let has_other_ca = has_ca_of(target, folder) == Some(false);
    // Version 0.2.0 does not tell a folder's CA.
    let takes_identity = has_ca_of(target, folder).unwrap_or(folder.cell.is_none() && !target.ca_pem.is_empty());

    if !wish.allows_stale {
        if let Some(later) = evidence.successor(&folder.name, target.folder.as_deref()) {
            return Err(LifeError::Superseded(later.name.clone()));
        }

        let is_unrestored = |other: &&FolderSummary| {
            has_ca_of(target, other) == Some(true)
                && evidence.owner(&other.name).is_none()
                && lives.iter().filter_map(TenantLife::unserved).any(|state| state.folder == other.name)
        };
        if has_other_ca && let Some(matching) = evidence.folders.iter().find(is_unrestored) {
            return Err(LifeError::MixedUp {
                cell: target.name.clone(),
                folder: folder.name.clone(),
                matching: matching.name.clone(),
            });
        }
    }

    let restore = CellRestore { evidence, target, chain, keeps_settings, wish };
    let mut tenants = Vec::new();
    let mut later_folders = BTreeSet::new();
    for name in names {
        let namesakes = named(&lives, name);
        let Some((life, state)) = restore.find(namesakes) else {
            tenants.push((name.clone(), None, RestoreStep::Restore(Box::default())));
            continue;
        };

        let step = restore.step(life, state, namesakes);
        let is_wanted = matches!(step, RestoreStep::Restore(_)) && wish.at_seconds.is_none() && !wish.allows_stale;
        let later = if is_wanted { restore.continued(life) } else { None };
        if let Some(later) = &later {
            later_folders.insert(later.folder.clone());
        }
        tenants.push((name.clone(), later.or(Some(state.clone())), step));
    }
    Ok(CellPlan { keeps_settings, has_other_ca, takes_identity, folder: folder.name.clone(), later_folders, tenants })
}

/// Returns whether a cell has the CA that signed in a folder's cell. `None`: one does not tell.
pub(crate) fn has_ca_of(cell: &CellEvidence, folder: &FolderSummary) -> Option<bool> {
    let own = keys_of(&cell.ca_pem);
    let signing = *keys_of(&folder.cell.as_ref()?.ca_pem).first()?;
    if own.is_empty() { None } else { Some(own.contains(&signing)) }
}

fn keys_of(pem: &str) -> Vec<KeyDigest> {
    let all = certificates_of(pem).unwrap_or_default();
    all.iter().filter_map(|der| Some(Certificate::read(der).ok()?.key_digest())).collect()
}

struct CellRestore<'a> {
    evidence: &'a Evidence,
    target: &'a CellEvidence,
    /// The folder, and then its former ones.
    chain: Vec<&'a String>,
    keeps_settings: bool,
    wish: CellWish,
}

impl CellRestore<'_> {
    /// Returns the one of these tenants that the lost cell had at the wanted moment.
    fn find<'a>(&self, namesakes: &'a [TenantLife<'a>]) -> Option<(&'a TenantLife<'a>, &'a KnownState)> {
        self.chain.iter().find_map(|folder| {
            let states = namesakes.iter().flat_map(|life| life.stays.iter().map(move |state| (life, state)));
            states
                .filter(|(_, state)| state.folder == **folder && state.is_there_at(self.wish.at_seconds))
                .max_by_key(|(_, state)| state.stay.id)
        })
    }

    /// Returns the tenant's newest state if that is in a cell which was restored from this folder,
    /// and lost before it had all tenants.
    fn continued(&self, life: &TenantLife<'_>) -> Option<KnownState> {
        let is_successor =
            |folder: &str| self.evidence.knows(folder, self.chain[0]) && self.evidence.writer(folder).is_none();
        let Newest::Certain(newest) = life.newest() else { return None };
        if newest.end() == StayEnd::Open && is_successor(&newest.folder) { Some(newest) } else { None }
    }

    fn step(&self, life: &TenantLife<'_>, state: &KnownState, namesakes: &[TenantLife<'_>]) -> RestoreStep {
        let restore = || RestoreStep::Restore(life.guards().into());
        let is_here = |held: &KnownState| held.cell.as_ref() == Some(&self.target.name);
        if life.served().any(is_here) {
            return restore();
        }

        // Every cell has a `default`, which never moves.
        if life.name == "default" {
            return match (self.keeps_settings, state.is_blank()) {
                (false, _) => restore(),
                (true, true) => RestoreStep::Skip("the cell keeps its own"),
                (true, false) => {
                    let own = namesakes.iter().flat_map(TenantLife::served).find(|held| is_here(held));
                    let served = own.unwrap_or(state).clone().into();
                    RestoreStep::LeaveOut(LifeError::ServedElsewhere { served, missed: Some(state.clone().into()) })
                }
            };
        }

        if state.end() == StayEnd::Awaited {
            let has_gone_on = |other: &KnownState| {
                life.includes(other, state) && (other.end() != StayEnd::Moved || !life.includes(state, other))
            };
            let is_needless = life.served().chain(life.served_stays()).any(has_gone_on);
            return if is_needless {
                RestoreStep::Skip("it is the copy of a move that was given up")
            } else {
                restore()
            };
        }

        // In a new cell, a tenant of the name only holds its place.
        let is_in_the_way = |held: &&KnownState| !is_here(held) || self.keeps_settings;
        if let Some(served) = namesakes.iter().flat_map(TenantLife::served).find(is_in_the_way) {
            let is_missed = served.stay.uid != life.uid || !life.includes(served, state);
            let missed = if is_missed { Some(state.clone().into()) } else { None };
            return RestoreStep::LeaveOut(LifeError::ServedElsewhere { served: served.clone().into(), missed });
        }

        RestoreStep::LeaveOut(match life.newest() {
            _ if self.wish.allows_stale || self.continued(life).is_some() => return restore(),
            Newest::Unknown => return restore(),
            Newest::Certain(newest) if self.chain.contains(&&newest.folder) => return restore(),
            Newest::Certain(newest) => match newest.end() {
                StayEnd::Open | StayEnd::Awaited => LifeError::LivesOn(newest.into()),
                StayEnd::Deleted => LifeError::DeletedElsewhere(newest.into()),
                StayEnd::Moved => LifeError::MovedAway(newest.into()),
            },
            Newest::Expired { last_known, in_folder } => self.evidence.refusal_of_expired(last_known, in_folder),
            Newest::InDoubt(states) => LifeError::InDoubt { name: life.name.clone(), uid: life.uid.clone(), states },
        })
    }
}
