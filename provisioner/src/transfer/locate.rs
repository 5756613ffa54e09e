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
use crate::fleet::life::{Evidence, KnownState, TenantLife, Witnesses};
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

/// Whether a tenant in a cell's own backup is the wanted one.
#[derive(Debug, PartialEq, Eq)]
enum Fit {
    /// No further cell is asked.
    Certain,
    /// It is taken unless another cell has one too.
    Possible,
    /// It only had the same name, and the same revision.
    FormerTenant,
}

impl<'a> WantedPast<'a> {
    fn is_revision(self) -> bool {
        matches!(self.until, Until::Revision(_))
    }

    fn is_present_tenant(self, facts: &PastFacts) -> bool {
        self.present.is_some_and(|present| is_same(present, facts))
    }

    /// Judges a tenant that a cell has found in its own backup.
    ///
    /// Acme was deleted at 10:00, and another acme was created. "Acme at 09:00" can only mean the
    /// first one. Both have a revision 5, so "acme at revision 5" means the present one.
    fn fit_of(self, facts: &PastFacts) -> Fit {
        let Some(present) = self.present else { return Fit::Possible };
        if !is_same(present, facts) {
            return if self.is_revision() { Fit::FormerTenant } else { Fit::Possible };
        }

        // The next cell has the second of the move too, and knows of a later deletion.
        let has_moved_on = has_left(present) && facts.newest.has_left();
        if has_moved_on { Fit::Possible } else { Fit::Certain }
    }

    /// Returns whether a cell that is away stops the search.
    ///
    /// No cell serves acme, and revision 5 is wanted. West has such a revision, but east may have
    /// one of another acme.
    fn needs_every_cell(self) -> bool {
        self.is_revision() && self.present.is_none()
    }

    /// Returns the only tenant that the folders of lost cells may give, or `None` for any tenant of
    /// the name. Another fleet may use the same store, and the same names.
    ///
    /// West is lost with acme, and somebody creates an empty acme in east. "Acme at 09:00" may then
    /// be west's. Once east's acme has data, only its own past counts.
    fn required_tenant(self, is_store_named: bool) -> Option<&'a api::Tenant> {
        let present = self.present?;
        if is_store_named {
            return None;
        }

        // Every cell has a `default`, and every tenant has the same revisions.
        let is_unspecific = self.name == "default" || self.is_revision();
        if is_empty(present) && !is_unspecific { None } else { Some(present) }
    }

    /// Returns whether two folders have different answers, between which nothing may choose.
    ///
    /// West and east have both served acme at 09:00, so they are rivals for that time. Both cells
    /// of a move have acme's revision 5, and are no rivals for it.
    fn are_rivals(self, one: &PastFacts, other: &PastFacts) -> bool {
        match self.until {
            Until::Newest | Until::Seconds(_) => one.source != other.source,
            Until::Revision(_) => one.newest.lineage(self.name).uid != other.newest.lineage(self.name).uid,
        }
    }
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
        Some(NamedStore { place, folder: None }) => in_any_folder(place, wanted).await,
        None => through_cells(cells, wanted).await,
    }
}

async fn in_any_folder(place: &BackupPlace, wanted: WantedPast<'_>) -> Result<PastHistory, TransferError> {
    let witnesses = Witnesses { cells: Vec::new(), store: Some(place.clone()) };
    match in_unowned_folders(&witnesses, wanted).await? {
        Some(past) => Ok(past),
        None => Err(ArchiveError::NoTenant(wanted.name.to_string()).into()),
    }
}

/// Searches the cells' own backups, and then the other folders of their stores.
async fn through_cells(cells: &[CellClient], wanted: WantedPast<'_>) -> Result<PastHistory, TransferError> {
    let own_error = match in_own_backups(cells, wanted).await {
        Ok(past) => return Ok(past),
        Err(error) => error,
    };
    if ends_the_search(&own_error) {
        return Err(own_error);
    }

    let other_error = match in_unowned_folders(&Witnesses::of_cells(cells.to_vec()), wanted).await {
        Ok(Some(past)) => return Ok(past),
        Ok(None) => return Err(own_error),
        Err(error) => error,
    };

    // Another folder has the tenant, so it is no news that the cell's own backup lacks it.
    if own_error.status().is_some_and(|status| status.code() == Code::NotFound) {
        return Err(other_error);
    }
    Err(TransferError::InNoBackup([reasons(own_error), reasons(other_error)].concat()))
}

/// Returns whether the cells' own backups may have the moment, although they have not given it.
///
/// The only cell is away, or two cells have an acme at 09:00. The folder of a lost cell must not
/// answer in their place.
fn ends_the_search(own_error: &TransferError) -> bool {
    own_error.is_retryable() || matches!(own_error, TransferError::InSeveralBackups(_))
}

fn reasons(error: TransferError) -> Vec<String> {
    if let TransferError::InNoBackup(all) = error { all } else { vec![error.to_string()] }
}

async fn in_store(place: &BackupPlace, folder: &str, wanted: WantedPast<'_>) -> Result<PastHistory, TransferError> {
    let stored = StoredBackup::open(place, folder).await?;
    let backup = BackupReader::in_store(stored).await?;
    backup.past(wanted.name, wanted.until).await
}

async fn in_own_backup(cell: &CellClient, wanted: WantedPast<'_>) -> Result<PastHistory, TransferError> {
    let backup = BackupReader::of_cell(cell.clone()).await?;
    backup.past(wanted.name, wanted.until).await
}

async fn in_own_backups(cells: &[CellClient], wanted: WantedPast<'_>) -> Result<PastHistory, TransferError> {
    let mut found = Vec::new();
    let mut refusals = Vec::new();
    for cell in cells {
        let name = cell.cell.name.clone();
        match in_own_backup(cell, wanted).await {
            Ok(past) => match wanted.fit_of(&past.facts) {
                Fit::Certain => return Ok(past),
                Fit::Possible => found.push((name, past)),
                Fit::FormerTenant => {
                    refusals.push(format!("cell {name:?}: that revision is of a former tenant with this name"));
                }
            },
            Err(error) if cells.len() == 1 => return Err(error),
            Err(error) if error.is_retryable() && wanted.needs_every_cell() => return Err(error),
            Err(error) => refusals.push(format!("cell {name:?}: {error}")),
        }
    }

    // Both cells of a move have the revisions before it.
    prefer(&mut found, |(_, past)| !past.facts.newest.has_left());
    match found.len() {
        0 => Err(TransferError::InNoBackup(refusals)),
        1 => Ok(found.remove(0).1),
        _ => Err(TransferError::InSeveralBackups(found.into_iter().map(|(name, _)| name).collect())),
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
    let mut failures = Vec::new();
    if let Err(unread) = evidence.require_folders(None) {
        failures.push(TransferError::from(unread));
    }

    let required = wanted.required_tenant(witnesses.store.is_some());
    let uid = required.map(|tenant| tenant.lineage.clone().unwrap_or_default().uid);

    let mut found = Vec::new();
    for folder in folders_with(&evidence, uid.as_deref(), wanted.until) {
        let past = match (reader(witnesses, &evidence, &folder.name), &witnesses.store) {
            (Some(cell), _) => BackupReader::of_other_cell(cell.clone(), folder).past(wanted.name, wanted.until).await,
            (None, Some(place)) => in_store(place, &folder.name, wanted).await,
            (None, None) => continue,
        };
        match past {
            Ok(past) if required.is_none_or(|tenant| is_same(tenant, &past.facts)) => found.push(past),
            Ok(_) => {}
            Err(error) if error.is_retryable() => return Err(error),
            Err(error) => failures.push(error.during(format!("the folder {}", folder.name))),
        }
    }

    choose(found, failures, wanted)
}

/// Chooses among what the folders have given. `failures` are those of the other folders.
fn choose(
    mut found: Vec<PastHistory>,
    mut failures: Vec<TransferError>,
    wanted: WantedPast<'_>,
) -> Result<Option<PastHistory>, TransferError> {
    if found.is_empty() {
        return match failures.len() {
            0 => Ok(None),
            1 => Err(failures.remove(0)),
            _ => Err(TransferError::InNoBackup(failures.into_iter().flat_map(reasons).collect())),
        };
    }
    if wanted.until == Until::Newest && !failures.is_empty() {
        let unread = failures.remove(0).during("a later state may be unreadable");
        return Err(unread.or_flag("choose a folder of tenurectl backup cells with --backup-cell"));
    }

    prefer(&mut found, |past| wanted.is_present_tenant(&past.facts));
    prefer(&mut found, |past| !past.facts.newest.has_left());
    if found.windows(2).any(|pair| wanted.are_rivals(&pair[0].facts, &pair[1].facts)) {
        return Err(TransferError::InSeveralFolders(found.iter().map(|past| past.folder().to_string()).collect()));
    }
    Ok(found.into_iter().next())
}

fn reader<'a>(witnesses: &'a Witnesses, evidence: &Evidence, folder: &str) -> Option<&'a CellClient> {
    witnesses.cell(&evidence.reader(folder)?.name)
}

/// Returns the unowned folders that may have the tenant, first those with its newest state.
///
/// West had acme. It was rebuilt without acme as `rebuilt`, which is lost too. Acme's newest state
/// is read in `west`. A given time is read through `rebuilt`, which knows the later settings.
fn folders_with<'a>(evidence: &'a Evidence, uid: Option<&str>, until: Until) -> Vec<&'a FolderSummary> {
    let mut lives = evidence.lives();
    if let Some(uid) = uid {
        lives.retain(|life| life.uid == uid);
    }
    let newest: Vec<KnownState> = lives.iter().flat_map(|life| life.newest().candidates().to_vec()).collect();

    let mut folders = Vec::new();
    for folder in evidence.folders.iter().filter(|folder| evidence.owner(&folder.name).is_none()) {
        let may_have_it = if !folder.unreadable.is_empty() {
            !evidence.is_former(folder)
        } else if until == Until::Newest {
            has_any(folder, &newest)
        } else {
            leads_to_a_stay(evidence, folder, &lives) && !evidence.is_former(folder)
        };
        if may_have_it {
            folders.push(folder);
        }
    }

    folders.sort_by_key(|folder| Reverse((has_any(folder, &newest), folder.until_seconds)));
    folders
}

fn has_any(folder: &FolderSummary, states: &[KnownState]) -> bool {
    states.iter().any(|state| state.folder == folder.name)
}

/// Returns whether a folder, or one of its former folders, has a stay of these tenants.
fn leads_to_a_stay(evidence: &Evidence, folder: &FolderSummary, lives: &[TenantLife<'_>]) -> bool {
    let mut stays = lives.iter().flat_map(|life| &life.stays);
    stays.any(|state| state.folder == folder.name || evidence.knows(&folder.name, &state.folder))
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

    if found.is_err()
        && let Some(place) = &witnesses.store
    {
        let backup = BackupReader::in_store(StoredBackup::new(place, &state.folder, &[])).await?;
        found = end_of(&backup, state).await;
    }

    if found.is_err()
        && let Some(other) = reader(witnesses, evidence, &state.folder)
        && other.cell != home.cell
    {
        found = end_through(other, state).await;
    }
    found
}

async fn end_through(cell: &CellClient, state: &KnownState) -> Result<PastHistory, TransferError> {
    let backup = BackupReader::of_cell(cell.clone()).await?.in_folder(&state.folder);
    end_of(&backup, state).await
}

/// Finds the end of a stay. Another tenant or a cancelled move may have had the name since.
async fn end_of(backup: &BackupReader, state: &KnownState) -> Result<PastHistory, TransferError> {
    let name = &state.stay.name;

    // Members of version 0.2.0 find only the last tenant of a name.
    let past = match backup.past(name, Until::Newest).await {
        Ok(last) if reaches_end_of(&last.facts, state) => last,
        Ok(_) | Err(_) => backup.of_stay(state.stay.id).past(name, Until::Newest).await?,
    };

    let why = if !reaches_end_of(&past.facts, state) || past.facts.is_older {
        "lacks the tenant's last changes in the backup"
    } else if past.facts.newest.has_left() {
        "has moved it to a cell that is not known, or whose backup lacks it"
    } else {
        return Ok(past);
    };
    Err(TransferError::LastWriteUnknown(format!("{} {why}", state.place())))
}

/// Returns whether a backup has found the tenant of a stay, up to that stay's last second.
///
/// Acme was deleted at 10:00. A replica that ends at 09:00 does not reach that end. Neither does a
/// later tenant of that name, nor the copy of a cancelled move.
fn reaches_end_of(facts: &PastFacts, state: &KnownState) -> bool {
    let is_same_tenant = facts.newest.lineage(&state.stay.name).uid_text() == state.stay.uid;
    let is_copy_of_move = matches!(facts.newest.transit, Some(Transit::Awaited { .. }));
    is_same_tenant && !is_copy_of_move && facts.seconds >= state.stay.until_seconds
}

#[cfg(test)]
mod tests;
