//! Internal. Finds "this tenant at that time", in every folder that can be read.
//!
//! The cells' own backups come first, because they have nearly every wanted moment. Then come the
//! folders that no asked cell owns: those of lost and of retired cells. The resolver orders them.
//!
//! What must hold: if two tenants or two states fit, nothing is chosen.

use std::cmp::Reverse;

use tenure_admin_api::v1 as api;
use tenure_archive::summary::FolderSummary;
use tenure_archive::{ArchiveError, BackupPlace, PastFacts, StoredBackup};
use tenure_storage::Transit;
use tonic::Code;

use super::backup::{BackupReader, PastHistory, Until, is_same};
use super::error::TransferError;
use super::writer::is_empty;
use crate::fleet::CellClient;
use crate::fleet::life::{Evidence, KnownState, Witnesses};
use crate::fleet::placement::has_left;

/// A store that this program reads itself.
#[derive(Clone)]
pub struct NamedStore {
    pub place: BackupPlace,
    /// `None`: any of its folders.
    pub folder: Option<String>,
}

#[derive(Clone, Copy)]
pub struct WantedPast<'a> {
    pub name: &'a str,
    pub until: Until,
    /// The tenant that has the name now. It is preferred to another tenant that had that name.
    pub present: Option<&'a api::Tenant>,
}

/// Finds a tenant as it was: in `store` if there is one, and otherwise through the cells. The cell
/// that serves the tenant should be the first.
///
/// # Errors
/// Why each backup lacks the moment.
pub async fn locate(
    cells: &[CellClient],
    store: Option<&NamedStore>,
    wanted: WantedPast<'_>,
) -> Result<PastHistory, TransferError> {
    match store {
        Some(NamedStore { place, folder: Some(folder) }) => in_store(place, folder, wanted).await,
        Some(NamedStore { place, folder: None }) => {
            let found =
                in_unowned_folders(&Witnesses { cells: Vec::new(), store: Some(place.clone()) }, wanted).await?;
            Ok(found.ok_or_else(|| ArchiveError::NoTenant(wanted.name.to_string()))?)
        }
        None => match in_own_backups(cells, wanted).await {
            Err(own) if !own.is_retryable() && !matches!(own, TransferError::InSeveralBackups(_)) => {
                match in_unowned_folders(&Witnesses::of_cells(cells.to_vec()), wanted).await {
                    Ok(found) => found.ok_or(own),
                    Err(other) if own.status().is_some_and(|status| status.code() == Code::NotFound) => Err(other),
                    Err(other) => Err(TransferError::InNoBackup([reasons(own), reasons(other)].concat())),
                }
            }
            found => found,
        },
    }
}

fn reasons(error: TransferError) -> Vec<String> {
    if let TransferError::InNoBackup(all) = error { all } else { vec![error.to_string()] }
}

async fn in_store(place: &BackupPlace, folder: &str, wanted: WantedPast<'_>) -> Result<PastHistory, TransferError> {
    BackupReader::in_store(StoredBackup::open(place, folder).await?).await?.past(wanted.name, wanted.until).await
}

async fn in_own_backups(cells: &[CellClient], wanted: WantedPast<'_>) -> Result<PastHistory, TransferError> {
    let WantedPast { name, until, present } = wanted;
    let (is_alone, mut found, mut refusals) = (cells.len() == 1, Vec::new(), Vec::new());
    // Two tenants of one name have the same revisions, but not the same seconds.
    let is_revision = matches!(until, Until::Revision(_));
    for cell in cells {
        let of = cell.cell.name.clone();
        match async { BackupReader::of_cell(cell.clone()).await?.past(name, until).await }.await {
            Ok(past) if present.is_some_and(|present| is_same(present, &past.facts)) => {
                // The next cell has the second of the move too, and knows of the deletion.
                if !present.is_some_and(has_left) || !past.facts.newest.has_left() {
                    return Ok(past);
                }
                found.push((of, past));
            }
            Ok(_) if is_revision && present.is_some() => {
                refusals.push(format!("cell {of:?}: that revision is of a former tenant with this name"));
            }
            Ok(past) => found.push((of, past)),
            Err(error) if is_alone || (is_revision && present.is_none() && error.is_retryable()) => return Err(error),
            Err(error) => refusals.push(format!("cell {of:?}: {error}")),
        }
    }
    // Both cells of a move have the revisions before it.
    prefer(&mut found, |(_, past)| !past.facts.newest.has_left());
    match found.len() {
        0 => Err(TransferError::InNoBackup(refusals)),
        1 => Ok(found.remove(0).1),
        _ => Err(TransferError::InSeveralBackups(found.into_iter().map(|(of, _)| of).collect())),
    }
}

/// Keeps only the better ones, if there are any.
fn prefer<T>(all: &mut Vec<T>, is_better: impl Fn(&T) -> bool) {
    if all.iter().any(&is_better) {
        all.retain(is_better);
    }
}

/// Returns `None` if no such folder has the tenant.
pub(super) async fn in_unowned_folders(
    witnesses: &Witnesses,
    wanted: WantedPast<'_>,
) -> Result<Option<PastHistory>, TransferError> {
    let mut evidence = witnesses.ask::<TransferError>(Some(wanted.name)).await?;
    let mut failures = Vec::from_iter(evidence.require_folders(None).err().map(TransferError::from));
    // Every cell has a `default`, every tenant has the same revisions, and another fleet may have
    // the store too. So only an empty tenant may stand in the place of the one that is meant.
    let is_unspecific = wanted.name == "default" || matches!(wanted.until, Until::Revision(_));
    let only = wanted.present.filter(|present| witnesses.store.is_none() && (is_unspecific || !is_empty(present)));
    let uid = only.map(|tenant| tenant.lineage.clone().unwrap_or_default().uid);
    let mut found = Vec::new();
    for folder in folders_with(&evidence, uid.as_deref(), wanted.until) {
        let past = match (reader(witnesses, &evidence, &folder.name), &witnesses.store) {
            (Some(cell), _) => BackupReader::of_other_cell(cell.clone(), folder).past(wanted.name, wanted.until).await,
            (None, Some(place)) => in_store(place, &folder.name, wanted).await,
            (None, None) => continue,
        };
        match past {
            Ok(past) => found.extend(Some(past).filter(|past| only.is_none_or(|only| is_same(only, &past.facts)))),
            Err(error) if error.is_retryable() => return Err(error),
            Err(error) => failures.push(error.during(format!("the folder {}", folder.name))),
        }
    }
    prefer(&mut found, |past| wanted.present.is_some_and(|present| is_same(present, &past.facts)));
    prefer(&mut found, |past| !past.facts.newest.has_left());
    if wanted.until == Until::Newest && !found.is_empty() && !failures.is_empty() {
        let unread = failures.remove(0).during("a later state may be unreadable");
        return Err(unread.or_flag("choose a folder of tenurectl backup cells with --backup-cell"));
    }
    let are_rivals = |pair: &[PastHistory]| match wanted.until {
        Until::Newest | Until::Seconds(_) => pair[0].facts.source != pair[1].facts.source,
        Until::Revision(_) => pair[0].uid() != pair[1].uid(),
    };
    if found.windows(2).any(are_rivals) {
        return Err(TransferError::InSeveralFolders(found.iter().map(|past| past.folder().to_string()).collect()));
    }
    match (found.into_iter().next(), failures.len()) {
        (None, 1) => Err(failures.remove(0)),
        (None, 2..) => Err(TransferError::InNoBackup(failures.into_iter().flat_map(reasons).collect())),
        (found, _) => Ok(found),
    }
}

fn reader<'a>(witnesses: &'a Witnesses, evidence: &Evidence, folder: &str) -> Option<&'a CellClient> {
    witnesses.cell(&evidence.reader(folder)?.name)
}

/// Returns the unowned folders that may have the tenant, first those with its newest state.
fn folders_with<'a>(evidence: &'a Evidence, uid: Option<&str>, until: Until) -> Vec<&'a FolderSummary> {
    let mut lives = evidence.lives();
    lives.retain(|life| uid.is_none_or(|uid| life.uid == uid));
    let newest: Vec<KnownState> = lives.iter().flat_map(|life| life.newest().candidates().to_vec()).collect();
    let has_newest = |folder: &FolderSummary| newest.iter().any(|state| state.folder == folder.name);
    let has_past = |folder: &FolderSummary| {
        let mut stays = lives.iter().flat_map(|life| &life.stays);
        stays.any(|state| state.folder == folder.name || evidence.knows(&folder.name, &state.folder))
    };
    // A former folder is read through its successor, which knows the later settings.
    let may_have_it = |folder: &&FolderSummary| match until {
        _ if !folder.unreadable.is_empty() => !evidence.is_former(folder),
        Until::Newest => has_newest(folder),
        Until::Seconds(_) | Until::Revision(_) => has_past(folder) && !evidence.is_former(folder),
    };
    let unowned = evidence.folders.iter().filter(|folder| evidence.owner(&folder.name).is_none());
    let mut folders: Vec<_> = unowned.filter(may_have_it).collect();
    folders.sort_by_key(|folder| Reverse((has_newest(folder), folder.until_seconds)));
    folders
}

/// Finds the end of a stay that the resolver has chosen, in the first store whose copy of the
/// folder reaches that far. That of `home` comes first, because then no data passes this program.
pub(super) async fn locate_end(
    witnesses: &Witnesses,
    evidence: &Evidence,
    home: &CellClient,
    state: &KnownState,
) -> Result<PastHistory, TransferError> {
    let mut found = end_through(home, state).await;
    if let Some(place) = witnesses.store.as_ref().filter(|_| found.is_err()) {
        found = end_of(&BackupReader::in_store(StoredBackup::new(place, &state.folder, &[])).await?, state).await;
    }
    match reader(witnesses, evidence, &state.folder) {
        Some(other) if found.is_err() && other.cell != home.cell => end_through(other, state).await,
        Some(_) | None => found,
    }
}

async fn end_through(cell: &CellClient, state: &KnownState) -> Result<PastHistory, TransferError> {
    end_of(&BackupReader::of_cell(cell.clone()).await?.in_folder(&state.folder), state).await
}

/// Finds the end of a stay. Another tenant or a cancelled move may have had the name since.
async fn end_of(backup: &BackupReader, state: &KnownState) -> Result<PastHistory, TransferError> {
    let name = &state.stay.name;
    let is_meant = |past: &PastHistory| {
        let PastFacts { newest, seconds, .. } = &past.facts;
        newest.lineage(name).uid_text() == state.stay.uid
            && *seconds >= state.stay.until_seconds
            && !matches!(newest.transit, Some(Transit::Awaited { .. }))
    };
    // Members of version 0.2.0 find only the last tenant of a name.
    let past = match backup.past(name, Until::Newest).await {
        Ok(last) if is_meant(&last) => last,
        Ok(_) | Err(_) => backup.of_stay(state.stay.id).past(name, Until::Newest).await?,
    };
    let why = if !is_meant(&past) || past.facts.is_older {
        "lacks the tenant's last changes in the backup"
    } else if past.facts.newest.has_left() {
        "has moved it to a cell that is not known, or whose backup lacks it"
    } else {
        return Ok(past);
    };
    Err(TransferError::LastWriteUnknown(format!("{} {why}", state.place())))
}
