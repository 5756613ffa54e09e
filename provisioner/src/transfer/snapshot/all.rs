//! Which tenants a fleet or a store has at a moment, and where each of them is read.

use std::path::Path;

use tenure_admin_api::v1 as api;
use tenure_archive::summary::StayEnd;
use tenure_archive::{StoredBackup, Until};

use super::{SavedSnapshot, save, save_from};
use crate::fleet::life::{Evidence, KnownState, LifeError, Newest, TenantLife, Witnesses};
use crate::fleet::{CellClient, Residence, retry};
use crate::transfer::backup::BackupReader;
use crate::transfer::error::TransferError;
use crate::transfer::locate::NamedStore;
use crate::transfer::progress::Progress;
use crate::transfer::writer::is_empty;

/// A tenant, with the arguments of [`save`] that find it.
pub struct ListedTenant {
    pub name: String,
    /// Its cell or its folder, which tells it from another tenant of its name.
    pub place: String,
    pub cells: Vec<CellClient>,
    pub store: Option<NamedStore>,
}

/// All tenants, except for each `default` that was never used.
#[derive(Default)]
pub struct Listing {
    pub tenants: Vec<ListedTenant>,
    /// Why there may be more.
    pub problems: Vec<String>,
}

/// Saves listed tenants one after the other. It keeps one backup open, so the tenants of one place
/// should follow each other.
#[derive(Default)]
pub struct Saver {
    opened: Option<(Source, BackupReader)>,
}

/// The backup in which a listed tenant is read.
#[derive(PartialEq)]
enum Source {
    Folder(String),
    Cell(String),
}

impl Saver {
    /// Does what [`save`] does.
    pub async fn save(
        &mut self,
        tenant: &ListedTenant,
        until: Until,
        path: &Path,
        progress: &dyn Progress,
    ) -> Result<SavedSnapshot, TransferError> {
        let ListedTenant { name, cells, store, .. } = tenant;
        match (store, &cells[..], until) {
            (Some(store @ NamedStore { place, folder: Some(folder) }), ..) => {
                let open = async { Ok(BackupReader::in_store(StoredBackup::open(place, folder).await?).await?) };
                let backup = self.backup(Source::Folder(folder.clone()), open).await?;
                return save_from(cells.clone(), Some(store), Some(backup), name, until, path, progress).await;
            }
            (None, [cell], Until::Seconds(_)) => {
                let open = async { BackupReader::of_cell(cell.clone()).await?.for_many_tenants().await };
                if let Ok(backup) = self.backup(Source::Cell(cell.cell.name.clone()), open).await
                    && let Ok(saved) = save_from(cells.clone(), None, Some(backup), name, until, path, progress).await
                {
                    return Ok(saved);
                }
                // Another folder of the cell's store may have the moment.
            }
            _ => {}
        }
        save(cells.clone(), store.as_ref(), name, until, path, progress).await
    }

    /// Returns the backup of a source, and awaits `open` only if another one was used last.
    async fn backup(
        &mut self,
        source: Source,
        open: impl Future<Output = Result<BackupReader, TransferError>>,
    ) -> Result<&BackupReader, TransferError> {
        let kept = self.opened.take().filter(|(last, _)| *last == source);
        let mut backup = match kept {
            Some((_, backup)) => backup,
            None => open.await?,
        };
        backup.renew();
        Ok(&self.opened.insert((source, backup)).1)
    }
}

/// Lists the tenants of `store`, or else those of the cells, at a second or now.
pub async fn list(
    cells: Vec<CellClient>,
    store: Option<&NamedStore>,
    seconds: Option<i64>,
) -> Result<Listing, TransferError> {
    if store.is_none() && seconds.is_none() {
        return Ok(served(cells).await);
    }

    let witnesses = Witnesses { cells, store: store.map(|store| store.place.clone()) };
    let mut evidence = witnesses.ask::<TransferError>(None).await?;
    if let Some(NamedStore { place, folder: Some(named) }) = store {
        let former = StoredBackup::open(place, named).await?.former_folders();
        evidence
            .folders
            .retain(|folder| folder.name == *named || (former.contains(&folder.name) && folder.unreadable.is_empty()));
    }

    let mut listing = Listing { tenants: Vec::new(), problems: problems(&evidence, store.is_some()) };
    listing.problems.extend(left_out_in_doubt(&evidence));
    for state in listed_states(&evidence, store.is_some(), seconds) {
        let owner = evidence.owner(&state.folder).and_then(|cell| witnesses.cell(&cell.name));
        listing.tenants.push(ListedTenant {
            name: state.stay.name,
            place: owner.map_or(&state.folder, |cell| &cell.cell.name).clone(),
            cells: owner.map_or_else(|| witnesses.cells.clone(), |cell| vec![cell.clone()]),
            store: store.map(|store| NamedStore { place: store.place.clone(), folder: Some(state.folder) }),
        });
    }
    Ok(listing)
}

async fn served(cells: Vec<CellClient>) -> Listing {
    let mut listing = Listing::default();
    for mut cell in cells {
        let all = retry!(cell, cell.tenants(api::ListTenantsRequest::default()).await);
        let all = all.inspect_err(|error| listing.problems.push(error.to_string())).unwrap_or_default();
        for tenant in all {
            if Residence::of(&tenant).is_served() && (tenant.name != "default" || !is_empty(&tenant)) {
                let place = cell.cell.name.clone();
                listing.tenants.push(ListedTenant { name: tenant.name, place, cells: vec![cell.clone()], store: None });
            }
        }
    }
    listing
}

fn problems(evidence: &Evidence, is_of_store: bool) -> Vec<String> {
    let cells = evidence.cells.iter().filter_map(|cell| match (&cell.unread, &cell.folder) {
        (Some(error), _) => Some(error.to_string()),
        (None, None) => Some(format!("cell {:?} keeps no backup", cell.name)),
        (None, Some(_)) => None,
    });
    let mut problems: Vec<String> = cells.collect();

    if is_of_store {
        let folders = evidence.unreadable().filter(|folder| !evidence.is_former(folder));
        problems.extend(folders.map(|folder| format!("the folder {}: {}", folder.name, folder.unreadable)));
    }
    problems
}

/// Returns why tenants are not saved that may never have been deleted.
fn left_out_in_doubt(evidence: &Evidence) -> Vec<String> {
    if !evidence.folders.iter().any(|folder| folder.lacks_deleted_names) {
        return Vec::new();
    }

    let mut reasons = Vec::new();
    for life in evidence.lives() {
        if let Newest::Expired { last_known, in_folder } = life.newest()
            && last_known.end() == StayEnd::Open
            && let doubt @ LifeError::MayBeDeleted { .. } = evidence.refusal_of_expired(last_known, in_folder)
        {
            reasons.push(doubt.to_string());
        }
    }
    reasons
}

/// Returns the stays to save. Only the folders decide, because a cell tells that it has deleted a
/// tenant before the backup tells when.
fn listed_states(evidence: &Evidence, is_of_store: bool, seconds: Option<i64>) -> Vec<KnownState> {
    // A cell's store may also have the tenants of another fleet.
    let is_meant =
        |life: &&TenantLife<'_>| is_of_store || life.stays.iter().any(|state| evidence.owner(&state.folder).is_some());
    let of_folders = Evidence { cells: Vec::new(), folders: evidence.folders.clone() };
    of_folders.lives().iter().filter(is_meant).flat_map(|life| states_at(life, seconds)).collect()
}

/// Returns the stay that has a tenant at a second, or at its end. Two cells may have served it.
fn states_at(life: &TenantLife<'_>, seconds: Option<i64>) -> Vec<KnownState> {
    let newest = life.newest();
    let mut states = if matches!(newest, Newest::Expired { .. }) { Vec::new() } else { newest.candidates().to_vec() };
    states.retain(|state| state.is_there_at(seconds));

    if states.is_empty()
        && let Some(at) = seconds
    {
        // A tenant whose backup has a gap there is listed too, so that its failure is told.
        let begun = life.stays.iter().filter(|state| state.stay.since_seconds <= at && state.end() != StayEnd::Awaited);
        let last = begun.max_by_key(|state| (state.stay.since_seconds, state.stay.id));
        let lives_on = life.stays.iter().any(|state| state.stay.until_seconds > at);
        if lives_on
            && let Some(last) = last
            && (last.is_there_at(seconds) || last.has_moved())
        {
            states.push(last.clone());
        }
    }

    states.retain(|state| !state.stay.is_shredded && (life.name != "default" || state.stay.revision > 1));
    states
}

#[cfg(test)]
mod tests {
    use tenure_archive::summary::{FolderSummary, Stay};

    use super::*;
    use crate::fleet::life::CellEvidence;

    #[test]
    fn a_tenant_is_listed_until_the_backup_has_its_deletion() {
        for (end, listed) in [(StayEnd::Open, 1), (StayEnd::Deleted, 0)] {
            let stay = Stay { name: "gone".into(), end: end.into(), until_seconds: 100, ..Stay::default() };
            let folder =
                FolderSummary { name: "west".into(), until_seconds: 100, stays: vec![stay], ..Default::default() };
            let cell = CellEvidence { folder: Some("west".into()), now_seconds: 102, ..Default::default() };
            let evidence = Evidence { cells: vec![cell], folders: vec![folder] };
            assert_eq!(listed_states(&evidence, false, Some(100)).len(), listed, "{end:?}");
        }
    }
}
