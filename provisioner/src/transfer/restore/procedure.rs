//! Internal. The restore of one tenant, from what an administrator asks to the open tenant.
//!
//! [`prepare`] finds the source and the cell, and refuses what must not be done. It changes
//! nothing, so a caller can show its result before [`PreparedRestore::carry_out`].

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tenure_admin_api::v1 as api;
use tenure_archive::going_back::BEHIND_BACKUP_LABEL;
use tenure_archive::loss::Loss;
use tenure_archive::wrong_clock::CLOCK_OFF_LABEL;
use tenure_storage::HistoryEnd;
use tenure_storage::rise::raised_revision;

use super::plan::{RestoreFacts, RestorePlace, RestorePlan, plan_restore};
use super::unpack::unpack;
use super::{Comeback, check_file, from_backup, from_file};
use crate::cells::{CellsError, Reached, find};
use crate::fleet::life::{Evidence, LifeError, TenantLife, Witnesses};
use crate::fleet::occupant::{check_unprotected, only_a_record};
use crate::fleet::placement::has_left;
use crate::fleet::{CellClient, Residence, retry};
use crate::restore::FileHistory;
use crate::selection::KeySelection;
use crate::transfer::backup::{PastHistory, Until};
use crate::transfer::clone::clone_tenant;
use crate::transfer::error::TransferError;
use crate::transfer::locate::{NamedStore, WantedPast, locate};
use crate::transfer::progress::{Progress, Reporter, TransferNotice};
use crate::transfer::survey::KeySurvey;
use crate::transfer::writer::{NewTenant, is_empty};

/// The cells that a restore asks. Each is reached only once it is needed.
pub trait RestoreFleet {
    type Error: From<TransferError> + From<CellsError>;

    /// Returns the cells that a tenant of this name may go to.
    fn candidates(&self, name: &str) -> impl Future<Output = Result<Vec<CellClient>, Self::Error>>;

    /// Returns those, and then the other known cells that answer. With `needs_all`, a cell that
    /// does not answer is an error.
    fn known(&self, name: &str, needs_all: bool) -> impl Future<Output = Result<Vec<CellClient>, Self::Error>>;

    /// Returns the cell for a new tenant.
    fn place(&self, name: &str) -> impl Future<Output = Result<CellClient, Self::Error>>;
}

/// A fleet of one cell.
impl RestoreFleet for CellClient {
    type Error = TransferError;

    async fn candidates(&self, _: &str) -> Result<Vec<CellClient>, TransferError> {
        Ok(vec![self.clone()])
    }

    async fn known(&self, _: &str, _: bool) -> Result<Vec<CellClient>, TransferError> {
        Ok(vec![self.clone()])
    }

    async fn place(&self, _: &str) -> Result<CellClient, TransferError> {
        Ok(self.clone())
    }
}

pub struct RestoreOptions {
    /// Its `replace` allows to replace a tenant by other data than its own past.
    pub new: NewTenant,
    pub source: RestoreSource,
    pub keeps_revisions: bool,
}

pub enum RestoreSource {
    File(FileSource),
    /// `store` is read in place of the cells' backups.
    Past {
        tenant: String,
        until: Until,
        store: Option<NamedStore>,
    },
}

/// A snapshot or a database of an etcd, which may be packed.
#[derive(Default)]
pub struct FileSource {
    pub path: PathBuf,
    pub spool: Option<PathBuf>,
    pub selection: KeySelection,
    pub allows_unreadable_values: bool,
    pub allows_several_control_planes: bool,
    pub bump_revision: Option<RevisionBump>,
}

/// How far the revision of a file is raised.
#[derive(Clone, Copy, Debug)]
pub enum RevisionBump {
    By(u64),
    /// As far as a restore from the backup raises it.
    Auto,
}

/// Where a restore goes.
pub struct Home {
    pub cell: CellClient,
    /// The tenant that it replaces there.
    pub replaced: Option<api::Tenant>,
}

/// What a restore reads, once that is found and checked.
pub enum FoundSource {
    File {
        path: PathBuf,
        file: Arc<FileHistory>,
        end: HistoryEnd,
    },
    Backup(Box<PastHistory>, Comeback),
    /// A revision of the tenant that is replaced.
    Itself(Box<api::Tenant>, i64),
}

pub struct PreparedRestore {
    pub home: Home,
    pub source: FoundSource,
    new: NewTenant,
    keeps_revisions: bool,
    /// See [`index_of_source`].
    source_index: u64,
}

/// Prepares a restore, and carries it out.
pub async fn restore<F: RestoreFleet>(
    fleet: &F,
    options: RestoreOptions,
    progress: &dyn Progress,
) -> Result<api::Tenant, F::Error> {
    let prepared = prepare(fleet, options, progress).await?;
    Ok(prepared.carry_out(progress).await?)
}

pub async fn prepare<F: RestoreFleet>(
    fleet: &F,
    mut options: RestoreOptions,
    progress: &dyn Progress,
) -> Result<PreparedRestore, F::Error> {
    let report = Reporter(progress, &options.new.name);
    let (home, source) = match &options.source {
        RestoreSource::File(source) => {
            options.keeps_revisions |= matches!(source.bump_revision, Some(RevisionBump::By(_)));
            of_file(fleet, source, &options.new, report).await?
        }
        RestoreSource::Past { tenant, until, store } => {
            of_past(fleet, tenant, *until, store.as_ref(), &options, report).await?
        }
    };

    if let RestoreSource::Past { until: Until::Seconds(seconds), .. } = &options.source
        && let FoundSource::Backup(past, _) = &source
        && let Some(warning) = past.backup().clock_warning(*seconds).await
    {
        report.notice(warning);
    }

    let loss = home.replaced.as_ref().and_then(|replaced| Loss::of(&replaced.labels));
    let source_index = loss.map_or(0, |loss| index_of_source(&options, &loss));

    let new = NewTenant { replace: home.replaced.is_some(), ..options.new };
    Ok(PreparedRestore { home, source, new, keeps_revisions: options.keeps_revisions, source_index })
}

/// Returns the last entry of the log that the source is known to have of a tenant's skipped writes,
/// or 0.
fn index_of_source(options: &RestoreOptions, loss: &Loss) -> u64 {
    match &options.source {
        RestoreSource::File(file) => loss.index_of_file(&file.path),
        RestoreSource::Past { tenant, until: Until::Seconds(seconds), .. } if *tenant == options.new.name => {
            loss.index_of_backup(*seconds)
        }
        RestoreSource::Past { .. } => 0,
    }
}

/// Changes the labels of a restored tenant, and returns the request that does the same in its cell.
/// The administrator has now chosen the tenant's state, but has accepted no loss.
fn relabel(tenant: &mut api::Tenant, source_index: u64) -> Option<api::UpdateTenantRequest> {
    let mut changes = Loss::of(&tenant.labels).map(|loss| loss.labels_after_restore(source_index)).unwrap_or_default();
    if tenant.labels.contains_key(BEHIND_BACKUP_LABEL) {
        changes.push((BEHIND_BACKUP_LABEL, None));
    }
    if changes.is_empty() {
        return None;
    }

    let mut request = api::UpdateTenantRequest { name: tenant.name.clone(), ..Default::default() };
    for (label, value) in changes {
        tenant.labels.remove(label);
        match value {
            Some(value) => _ = request.labels.insert(label.to_string(), value),
            None => request.remove_labels.push(label.to_string()),
        }
    }
    tenant.labels.extend(request.labels.clone());
    Some(request)
}

impl PreparedRestore {
    /// Returns whether clients may know a later state than they will get.
    pub fn goes_back(&self) -> bool {
        let is_known_to_clients = match &self.source {
            FoundSource::File { file, end, .. } => end.revision > file.info().revision,
            FoundSource::Backup(_, comeback) => !matches!(comeback, Comeback::Data { .. }),
            FoundSource::Itself(..) => true,
        };
        is_known_to_clients || self.home.replaced.as_ref().is_some_and(|replaced| !is_empty(replaced))
    }

    pub async fn carry_out(self, progress: &dyn Progress) -> Result<api::Tenant, TransferError> {
        let PreparedRestore { home: Home { mut cell, .. }, source, new, keeps_revisions, source_index } = self;
        let name = new.name.clone();
        let report = Reporter(progress, &name);

        let mut tenant = match source {
            FoundSource::File { path, file, end } => {
                let has_hash = file.info().has_hash;
                let restored = from_file(&mut cell, new, file, &end, keeps_revisions, progress).await;
                // The database of a stopped etcd never has a hash, so it is not refused.
                if restored.is_ok() && !has_hash {
                    report.notice(TransferNotice::Unchecked(path.display().to_string()));
                }
                restored.map_err(|error| in_file(&path, error))?
            }
            FoundSource::Backup(mut past, comeback) => {
                let restored = from_backup(&mut cell, new, &mut past, comeback, progress).await;
                restored.map_err(|error| in_backup(&past.tenant, error))?
            }
            FoundSource::Itself(tenant, revision) => clone_tenant(&mut cell, &tenant, revision, new, progress).await?,
        };

        if let Some(request) = relabel(&mut tenant, source_index)
            && let Err(error) = retry!(cell.update_tenant(request.clone()))
        {
            report.notice(TransferNotice::StaysMarked(name.clone(), error));
        }
        if Loss::of(&tenant.labels).is_some() {
            report.notice(TransferNotice::StillMissesWrites(name.clone()));
        }
        Ok(tenant)
    }
}

fn in_file(path: &Path, error: TransferError) -> TransferError {
    error.during(format!("restore from {}", path.display()))
}

fn in_backup(name: &str, error: TransferError) -> TransferError {
    error.during(format!("restore {name:?} from the backup"))
}

async fn of_file<F: RestoreFleet>(
    fleet: &F,
    source: &FileSource,
    new: &NewTenant,
    report: Reporter<'_>,
) -> Result<(Home, FoundSource), F::Error> {
    let FileSource { path, spool, selection, .. } = source;
    let open = async {
        let unpacked = unpack(path, spool.as_deref(), &new.name, report.0).await;
        let unpacked = unpacked.map_err(|error| TransferError::Unpack(error.to_string()))?;
        check_file(unpacked.path(), selection.clone(), source.allows_unreadable_values, &new.name, report.0).await
    };
    let file = open.await.map_err(|error| in_file(path, error))?;

    let mut home = home(fleet, &new.name, new.replace).await?;
    let end = bumped_end(&file, source.bump_revision, &mut home.cell).await.map_err(|error| in_file(path, error))?;

    let new = NewTenant { replace: home.replaced.is_some(), ..new.clone() };
    let survey =
        KeySurvey::begin(&mut home.cell, &new, selection.prefix.clone(), source.allows_several_control_planes).await?;
    let warnings = survey.of_file(Arc::clone(&file)).await.and_then(|survey| survey.judge());
    for warning in warnings.map_err(|error| in_file(path, error))? {
        report.notice(TransferNotice::WillNotWork(warning));
    }
    Ok((home, FoundSource::File { path: path.clone(), file, end }))
}

async fn bumped_end(
    file: &FileHistory,
    bump: Option<RevisionBump>,
    cell: &mut CellClient,
) -> Result<HistoryEnd, TransferError> {
    let added = match bump {
        None => None,
        Some(RevisionBump::By(number)) => Some(number),
        Some(RevisionBump::Auto) => {
            let now_ms = retry!(cell.get_cell(api::GetCellRequest {}))?.now_ms;
            let revision = file.info().revision;
            Some(raised_revision(revision, now_ms).abs_diff(revision))
        }
    };
    Ok(file.end(added)?)
}

/// Finds a tenant as it was, to be restored in its place or beside it.
async fn of_past<F: RestoreFleet>(
    fleet: &F,
    name: &str,
    until: Until,
    store: Option<&NamedStore>,
    options: &RestoreOptions,
    report: Reporter<'_>,
) -> Result<(Home, FoundSource), F::Error> {
    let to = &options.new.name;
    let mut cells = fleet.candidates(name).await?;
    let present = serving_first(&mut cells, name).await?;

    if store.is_none()
        && let Some(served) = &present
        && !has_left(served)
    {
        // Refuses a name that several cells serve, such as `default`.
        occupant(&cells, name).await?;
        let usage = served.usage.clone().unwrap_or_default();
        if let Until::Revision(revision) = until
            && to == name
            && revision >= usage.compact_revision
        {
            let home = home(fleet, name, true).await?;
            if revision > usage.revision {
                return Err(TransferError::FutureRevision(name.to_string(), usage.revision).into());
            }
            return Ok((home, FoundSource::Itself(served.clone().into(), revision)));
        }
    }

    let past = locate(&cells, store, WantedPast { name, until, present: present.as_ref() }).await;
    if past.is_err()
        && let (Until::Seconds(seconds), Some(cell)) = (until, cells.first_mut())
        && let Ok(Some(default)) = cell.tenant("default").await
        && let Some(warning) = TransferNotice::of_clock(default.labels.get(CLOCK_OFF_LABEL), seconds)
    {
        report.notice(warning);
    }
    let mut past = past.map_err(|error| in_backup(name, error))?;
    if to != name {
        let replaces = options.new.replace && occupant(&cells, to).await?.is_some();
        let home = home(fleet, to, replaces).await?;
        return Ok((home, FoundSource::Backup(past.into(), Comeback::Data { raises: false })));
    }

    // A tenant with data keeps its present settings, so no other state matters.
    let mut witnesses = Witnesses::default();
    if present.as_ref().is_none_or(|tenant| has_left(tenant) || is_empty(tenant)) {
        // A folder that nobody has named may be that of a known cell which is only down.
        witnesses.cells = fleet.known(name, !past.other_folders().is_empty()).await?;
        witnesses.store = store.map(|store| store.place.clone());
    }
    let plan = plan_own_name(&witnesses, &cells, &past, present.as_ref(), options).await;
    let RestorePlan { place, comeback, guards } = plan.map_err(|error| in_backup(name, error))?;
    past.guards = guards;

    let last = cells.into_iter().find(|cell| place == RestorePlace::LastCell(cell.cell.name.clone()));
    let home = match last {
        Some(cell) => Home { cell, replaced: None },
        None => home(fleet, name, place == RestorePlace::Present).await?,
    };
    Ok((home, FoundSource::Backup(past.into(), comeback)))
}

/// Puts the cell that serves a tenant first. Returns that tenant, or else any other of its name.
pub(in crate::transfer) async fn serving_first(
    cells: &mut [CellClient],
    name: &str,
) -> Result<Option<api::Tenant>, CellsError> {
    let mut other = None;
    for at in 0..cells.len() {
        match cells[at].tenant(name).await? {
            Some(tenant) if Residence::of(&tenant).is_served() => {
                cells[..=at].rotate_right(1);
                return Ok(Some(tenant));
            }
            found => other = other.or(found),
        }
    }
    Ok(other)
}

async fn plan_own_name(
    witnesses: &Witnesses,
    cells: &[CellClient],
    past: &PastHistory,
    present: Option<&api::Tenant>,
    options: &RestoreOptions,
) -> Result<RestorePlan, TransferError> {
    let cells: Vec<String> = cells.iter().map(|cell| cell.cell.name.clone()).collect();
    let folder_in_store = if past.cell().is_none() { Some(past.folder()) } else { None };

    let mut evidence = witnesses.ask::<TransferError>(Some(&past.tenant)).await?;
    // The cell that gets the tenant may have lost its own store, of which a replica is read.
    let own = if folder_in_store.is_some() && cells.len() == 1 { cells.first() } else { None };
    let unread = |error| TransferError::Cell(error).during("another cell's backup may have later revocations");
    evidence.require_folders(own.map(String::as_str)).map_err(unread)?;

    let plan = plan_restore(&RestoreFacts {
        name: &past.tenant,
        past: &past.facts,
        folder_in_store,
        cells: &cells,
        present,
        evidence: &evidence,
        keeps_revisions: options.keeps_revisions,
        replaces_other: options.new.replace,
    })?;

    require_lost(witnesses, &evidence, &past.uid()).await?;
    Ok(plan)
}

/// Fails if an unknown cell with the same store still serves the tenant. The store would otherwise
/// have two lives of the tenant, and a later restore would follow both.
async fn require_lost(witnesses: &Witnesses, evidence: &Evidence, uid: &str) -> Result<(), TransferError> {
    let last = evidence.lives().iter().find(|life| life.uid == uid).and_then(TenantLife::unserved);
    let Some(last) = last else { return Ok(()) };
    if evidence.owner(&last.folder).is_some() || evidence.reader(&last.folder).is_none() {
        return Ok(());
    }

    match witnesses.require_rest(evidence, &[&last.folder]).await {
        Err(error @ TransferError::Life(LifeError::StillWritten(_))) => {
            Err(error.or_flag("for a rehearsal take another name with --as"))
        }
        rested => rested,
    }
}

/// Returns the tenant of this name, with its cell.
pub(in crate::transfer) async fn occupant(
    cells: &[CellClient],
    name: &str,
) -> Result<Option<(CellClient, api::Tenant)>, CellsError> {
    let reached = cells.iter().map(|cell| Reached::clone(cell)).collect();
    match find(reached, name).await {
        Ok((home, tenant)) => Ok(cells.iter().find(|cell| cell.cell == home.cell).map(|cell| (cell.clone(), tenant))),
        Err(CellsError::NoTenant(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the cell that has the tenant, or where the restore has begun, or else that of a new
/// tenant. An empty tenant, such as `--tenant-listen` creates, is replaced without a question.
pub async fn home<F: RestoreFleet>(fleet: &F, name: &str, replace: bool) -> Result<Home, F::Error> {
    let cells = fleet.candidates(name).await?;
    match occupant(&cells, name).await? {
        // The cell would refuse it too, but only after the whole history is written.
        Some((cell, tenant)) if Residence::of(&tenant).is_proxied() => {
            return Err(only_a_record(&cell.cell, &tenant).into());
        }
        Some((cell, tenant)) if replace || is_empty(&tenant) => {
            check_unprotected(&cell.cell, &tenant)?;
            return Ok(Home { cell, replaced: Some(tenant) });
        }
        Some((cell, _)) => {
            let in_use = TransferError::NameInUse { cell: cell.cell.name.clone(), tenant: name.to_string() };
            return Err(in_use.or_flag("replace it with --replace").into());
        }
        None if replace => return Err(TransferError::NothingToReplace(name.to_string()).into()),
        None => {}
    }

    for mut cell in cells {
        if cell.restores().await?.iter().any(|restore| restore.name == name) {
            return Ok(Home { cell, replaced: None });
        }
    }
    Ok(Home { cell: fleet.place(name).await?, replaced: None })
}
