//! The continuous backup, snapshots, and restores from both.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tenure_admin_api::v1::{GetBackupRequest, GetBackupResponse};
use tenure_cell::DEFAULT_TENANT;
use tenure_cell::archive::BackupSettings;
use tenure_provisioner::fleet::{AdminRefusal, CellClient};
use tenure_provisioner::transfer::backup::{BackupReader, Until};
use tenure_provisioner::transfer::restore::procedure::{FileSource, RestoreOptions, RestoreSource, restore};
use tenure_provisioner::transfer::snapshot::save_present;
use tenure_provisioner::transfer::{NewTenant, Progress, ProgressEvent, TransferError};
use tokio::time::{Instant, sleep};

use super::unfinished::cancel;
use crate::error::{Cause, Error, ErrorKind, Result};
use crate::store::Tenure;

/// How long a restore waits until the backup has a recent moment, and how often it looks.
const BACKUP_PATIENCE: Duration = Duration::from_secs(30);
const BACKUP_LOOK_PERIOD: Duration = Duration::from_secs(1);

pub(super) const NO_BACKUP: &str = "this cell keeps no backup: see Builder::backup";

/// Where a cell keeps its encrypted backup, which is at most ten seconds behind.
///
/// ```
/// # async fn run(builder: tenure::Builder, key: Vec<u8>) -> tenure::Result<()> {
/// let month = std::time::Duration::from_secs(30 * 86_400);
/// let backup = tenure::hosting::Backup::new("s3://backups/west", key).retention(month);
/// let store = builder.backup(backup).start().await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[must_use = "give it to `Builder::backup`"]
pub struct Backup {
    pub(super) settings: BackupSettings,
    pub(super) key: Vec<u8>,
}

impl Backup {
    /// `url` is `s3://BUCKET/PATH`, `gs://BUCKET/PATH`, `az://CONTAINER/PATH` or
    /// `file:///DIRECTORY`. The store's credentials come from its usual variables.
    ///
    /// `key` is what `openssl rand -hex 32` prints, and further lines may have former keys. Keep a
    /// copy elsewhere, because nothing can be restored without it.
    pub fn new(url: &str, key: impl AsRef<[u8]>) -> Self {
        Backup { settings: BackupSettings { url: url.into(), ..BackupSettings::default() }, key: key.as_ref().into() }
    }

    /// Sets how far back a tenant can be restored. The default is seven days.
    pub fn retention(mut self, retention: Duration) -> Self {
        self.settings.retention = retention;
        self
    }
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup").field("retention", &self.settings.retention).finish_non_exhaustive()
    }
}

/// The state to which [`Tenure::restore`] takes a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RestorePoint {
    /// A moment in the backup, rounded down to a whole second.
    Time(SystemTime),
    /// A revision in the tenant's own history, or in the backup.
    Revision(i64),
    /// A file of [`Tenure::save_snapshot`], or of `etcdctl snapshot save`.
    Snapshot(PathBuf),
}

/// The state of the backup, from [`Tenure::backup_status`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupStatus {
    /// Every write that was acknowledged before is in the backup, unless there is a problem.
    pub until: SystemTime,
    /// Why some tenant cannot be restored as of `until`, or why the backup does not go on.
    pub problem: Option<String>,
}

impl BackupStatus {
    fn of(answer: GetBackupResponse) -> Option<Self> {
        let problem = match answer.uncopied_tenants {
            _ if !answer.problem.is_empty() => Some(answer.problem),
            0 => (answer.until_seconds == 0).then(|| "nothing is written yet".to_string()),
            count => Some(format!("tenants that wait for their copy: {count}")),
        };
        let until = UNIX_EPOCH + Duration::from_secs(answer.until_seconds.unsigned_abs());
        answer.is_writing.then_some(BackupStatus { until, problem })
    }
}

/// These need the feature `hosting`.
impl Tenure {
    /// Checks the backup in its store. Only the member that leads knows the state, and the others
    /// return `None`. So call it at every member, about once a minute.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// if let Some(backup) = store.backup_status().await? {
    ///     let lag = backup.until.elapsed().unwrap_or_default();
    ///     assert!(backup.problem.is_none() && lag.as_secs() < 60, "{backup:?}");
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn backup_status(&self) -> Result<Option<BackupStatus>> {
        self.administer(|mut cell| async move {
            let answer =
                cell.client.get_backup(GetBackupRequest { tenant: String::new(), without_tenants: true }).await;
            Ok(BackupStatus::of(answer.map_err(|status| failed(TransferError::Backup(status)))?.into_inner()))
        })
        .await
    }

    /// Replaces a tenant's data by an earlier state, in one step. Its credentials and limits stay.
    /// Its revisions go on rising, and all its watchers and kube-apiservers read again. If the
    /// data exceeds its quota, it takes no puts until you raise that.
    ///
    /// **Stop the tenant's kube-controller-manager and operators meanwhile.** They remember what
    /// was deleted, and would delete restored objects again.
    ///
    /// A deleted tenant comes back from the backup too, and needs new credentials. For a store
    /// whose directories are lost, call [`Tenure::restore_cell`].
    ///
    /// If the call is interrupted, the same call goes on from there, at any member. A restore to
    /// another point takes its place. A restore whose future is dropped may still finish, unless
    /// you [cancel](Tenure::cancel_restore) it.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// let before = std::time::SystemTime::now() - std::time::Duration::from_secs(600);
    /// store.restore("acme", tenure::hosting::RestorePoint::Time(before)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn restore(&self, tenant: &str, to: RestorePoint) -> Result<()> {
        let name = tenant.to_string();
        self.administer(|cell| async move {
            let origin = match &to {
                RestorePoint::Time(moment) => Origin::Past(Until::Seconds(await_backup(&cell, *moment).await?)),
                RestorePoint::Revision(..1) => return Err(Error::invalid("restore: want a revision from 1 on")),
                RestorePoint::Revision(revision) => Origin::Past(Until::Revision(*revision)),
                RestorePoint::Snapshot(path) => Origin::File(path.clone()),
            };
            let new = NewTenant { name, replace: matches!(to, RestorePoint::Snapshot(_)), ..NewTenant::default() };
            match write(&cell, &new, &origin).await {
                Err(error) if refusal_of(&error) == Some(AdminRefusal::OtherHistory) => {}
                Err(error) if new.name == DEFAULT_TENANT && matches!(origin, Origin::Past(_)) => {
                    return Err(of_default(failed(error)));
                }
                written => return written.map_err(failed),
            }
            cancel(cell.clone(), new.name.clone()).await?;
            write(&cell, &new, &origin).await.map_err(failed)
        })
        .await
    }

    /// Writes a tenant to a file that `etcdutl snapshot restore` reads too. The file appears only
    /// when it is whole, and replaces any that is there.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// store.save_snapshot("acme", "acme.db").await?;
    /// store.load_snapshot("acme-staging", "acme.db").await?;
    /// # Ok(()) }
    /// ```
    pub async fn save_snapshot(&self, tenant: &str, path: impl AsRef<Path>) -> Result<()> {
        let (tenant, path) = (tenant.to_string(), path.as_ref().to_path_buf());
        self.administer(
            |cell| async move { save_present(&cell, &tenant, &path, &Logged).await.map(drop).map_err(failed) },
        )
        .await
    }

    /// Makes a tenant of such a file, or of an etcd's snapshot. If a tenant with data has the name,
    /// it fails with [`ErrorKind::TenantExists`]: [`Tenure::restore`] replaces that one's data.
    pub async fn load_snapshot(&self, tenant: &str, path: impl AsRef<Path>) -> Result<()> {
        let new = NewTenant { name: tenant.into(), ..NewTenant::default() };
        let origin = Origin::File(path.as_ref().into());
        self.administer(|cell| async move { write(&cell, &new, &origin).await.map_err(failed) }).await
    }
}

/// Logs the warnings that `tenurectl` would print.
pub(super) struct Logged;

impl Progress for Logged {
    fn event(&self, tenant: &str, event: ProgressEvent) {
        if let ProgressEvent::TransferNotice(notice) = event {
            tracing::warn!(tenant, "{notice}");
        }
    }
}

/// Where a restore reads.
enum Origin {
    Past(Until),
    File(PathBuf),
}

async fn write(cell: &CellClient, new: &NewTenant, origin: &Origin) -> Result<(), TransferError> {
    let source = match origin {
        Origin::Past(until) => RestoreSource::Past { tenant: new.name.clone(), until: *until, store: None },
        Origin::File(path) => RestoreSource::File(FileSource { path: path.clone(), ..FileSource::default() }),
    };
    restore(cell, RestoreOptions { new: new.clone(), source, keeps_revisions: false }, &Logged).await.map(drop)
}

fn refusal_of(error: &TransferError) -> Option<AdminRefusal> {
    error.status().map(AdminRefusal::of)
}

/// Returns whether the cell keeps what a failed restore has written.
fn is_unfinished(error: &TransferError) -> bool {
    if let TransferError::During(_, cause) = error {
        return is_unfinished(cause);
    }
    matches!(error, TransferError::Unfinished(..))
}

/// Returns an error without the advice that only fits a command line.
pub(super) fn failed(error: TransferError) -> Error {
    if refusal_of(&error) == Some(AdminRefusal::NoBackup) {
        return Error::invalid(NO_BACKUP);
    }
    if refusal_of(&error) == Some(AdminRefusal::OtherHistory) {
        return Error::invalid("another restore of this tenant is unfinished: Tenure::cancel_restore ends it");
    }
    if is_unfinished(&error) {
        let text = format!("restore: {}: repeat the call, or end it with Tenure::cancel_restore", error.cause());
        return Error::new(Cause::kind(&error), text);
    }
    if let TransferError::NothingToReplace(name) = error.cause() {
        return Error::new(ErrorKind::TenantNotFound, format!("no tenant {name:?}: Tenure::load_snapshot makes one"));
    }
    if let TransferError::OtherUid(_) = error.cause() {
        let text = "restore: another tenant had the name at that moment. If the present one is empty, call \
                    Tenure::delete_tenant and restore again. Otherwise tenurectl tenant restore --as brings the \
                    earlier one back beside it";
        return Error::new(ErrorKind::TenantExists, text);
    }
    if let TransferError::OrFlag { cause, .. } = &error {
        return Error::new(Cause::kind(&error), cause.to_string());
    }
    Error::of(error)
}

/// Every store has a `default` of its own, so a restore finds only this store's.
fn of_default(error: Error) -> Error {
    if error.may_pass() {
        return error;
    }
    let advice = "The default of a lost store comes back with Tenure::restore_cell, or with tenurectl cell restore";
    Error::new(error.kind(), format!("{error}. {advice}"))
}

async fn backed_up_seconds(cell: CellClient) -> Result<i64> {
    Ok(BackupReader::of_cell(cell).await.map_err(|error| failed(error.into()))?.until_seconds)
}

/// Returns the second of a moment, once the backup has it.
async fn await_backup(cell: &CellClient, moment: SystemTime) -> Result<i64> {
    if moment > SystemTime::now() {
        return Err(Error::invalid("restore: that moment is in the future"));
    }
    let seconds = moment.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().cast_signed();
    let deadline = Instant::now() + BACKUP_PATIENCE;
    while backed_up_seconds(cell.clone()).await? < seconds {
        if Instant::now() > deadline {
            let text = "the backup lacks that moment so far: check its store, or see Tenure::backup_status";
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        sleep(BACKUP_LOOK_PERIOD).await;
    }
    Ok(seconds)
}
