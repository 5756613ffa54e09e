//! Decides where a moment out of a backup goes, and what it becomes there. It asks nobody.

use tenure_admin_api::v1 as api;
use tenure_archive::PastFacts;
use tenure_archive::summary::StayEnd;

use super::Comeback;
use crate::cells::CellsError;
use crate::fleet::Residence;
use crate::fleet::life::{Evidence, Guards, LifeError, Newest, TenantLife};
use crate::transfer::error::TransferError;

/// What a restore under the tenant's own name is decided by.
pub struct RestoreFacts<'a> {
    pub name: &'a str,
    /// What the backup says of the wanted moment.
    pub past: &'a PastFacts,
    /// The folder that is read in its store. `None`: a cell reads its own backup.
    pub folder_in_store: Option<&'a str>,
    /// The cells that the restore may go to.
    pub cells: &'a [String],
    /// What those cells have under the name: the served tenant, or else any other.
    pub present: Option<&'a api::Tenant>,
    /// It may be empty while `present` is served and has data, because its settings stay then.
    pub evidence: &'a Evidence,
    pub keeps_revisions: bool,
    pub replaces_other: bool,
}

/// Where a restore goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestorePlace {
    /// In the place of the present tenant.
    Present,
    /// The cell in which the tenant was deleted, because its former cells proxy to that one.
    LastCell(String),
    /// Wherever a new tenant goes.
    Anywhere,
}

#[derive(Debug)]
pub struct RestorePlan {
    pub place: RestorePlace,
    pub comeback: Comeback,
    pub guards: Guards,
}

/// Plans the restore of a tenant under its own name.
///
/// # Errors
/// If another cell has the name, if a later folder has the same moment, or if the present tenant is
/// another one.
pub fn plan_restore(facts: &RestoreFacts<'_>) -> Result<RestorePlan, TransferError> {
    let RestoreFacts { name, past, evidence, .. } = *facts;
    let lives = evidence.lives();

    let holders = lives.iter().flat_map(|life| &life.held).filter(|(state, _)| state.end() != StayEnd::Moved);
    let mut elsewhere = holders.filter_map(|(state, _)| state.cell.as_ref()).filter(|cell| !facts.cells.contains(cell));
    if name != "default"
        && let Some(cell) = elsewhere.next()
    {
        return Err(CellsError::TenantElsewhere { tenant: name.to_string(), cell: cell.clone() }.into());
    }

    let uid = past.newest.lineage(name).uid_text();
    let life = lives.iter().find(|life| life.uid == uid);
    let newest = life.map_or(Newest::Unknown, TenantLife::newest);
    if let (Some(folder), Newest::Certain(later)) = (facts.folder_in_store, &newest)
        && later.cell.is_none()
        && evidence.knows(&later.folder, folder)
    {
        let superseded = TransferError::from(LifeError::Superseded(later.folder.clone()));
        return Err(superseded.or_flag("restore it under another name with --as"));
    }

    let served = facts.present.filter(|tenant| Residence::of(tenant).is_served());
    let comeback = Comeback::of_facts(served, name, past, facts.keeps_revisions, facts.replaces_other)?;
    let place = match (last_cell(facts, &newest), facts.present) {
        (Some(cell), _) if served.is_none() => RestorePlace::LastCell(cell),
        (_, Some(_)) => RestorePlace::Present,
        (_, None) => RestorePlace::Anywhere,
    };
    Ok(RestorePlan { place, comeback, guards: life.map(TenantLife::guards).unwrap_or_default() })
}

/// Returns the cell in which the tenant was deleted, if the restore may go there.
fn last_cell(facts: &RestoreFacts<'_>, newest: &Newest) -> Option<String> {
    if facts.folder_in_store.is_some() {
        return None;
    }

    let folder = match newest {
        Newest::Certain(state) if state.end() == StayEnd::Deleted => &state.folder,
        Newest::Expired { in_folder, .. } => in_folder,
        Newest::Certain(_) | Newest::InDoubt(_) | Newest::Unknown => return None,
    };
    let cell = facts.evidence.owner(folder)?;
    let is_free = cell.tenants.iter().all(|tenant| tenant.state() == api::State::Deleting);
    if is_free && facts.cells.contains(&cell.name) { Some(cell.name.clone()) } else { None }
}
