//! The archive as this member knows it: where it is, and how far it reaches.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_archive::summary::{CellDescription, MemberDescription};
use tenure_archive::writer::{Keeper, KeeperStatus, Sizes, Upkeep, may_have_gone_back};
use tenure_archive::{Archive, CellArchive, Keep, StoredBackup};
use tenure_storage::{Member, TenantId};
use tokio::time::{Instant, sleep, timeout};

use super::leader::CellLeader;
use crate::cell::Cell;
use crate::member::inner::Inner;
use crate::member::retention::CellKeeper;

/// Age at which the last check of the store is too old for an administrator who asks, and how long
/// that administrator waits for another.
const CHECK_FRESH: Duration = Duration::from_secs(3);
const CHECK_WAIT: Duration = Duration::from_secs(10);

/// Time between two looks at whether the writer has begun.
const LOOK_PERIOD: Duration = Duration::from_millis(20);

/// The archive that a member writes while it leads.
pub struct Archiving {
    /// The cell's folder when this member started. [`Archiving::backup`] follows forks.
    pub archive: CellArchive,
    place: Archive,
    keep: Keep,
    cell: Weak<Inner>,
    pub(super) keeper: Arc<CellKeeper>,
    /// Returns what the program knows of the cell beyond its replicated state.
    outside: OnceLock<Box<dyn Fn() -> CellDescription + Send + Sync>>,
    /// Since when this member leads, and the upkeep of its writer once that has begun.
    pub(super) leading: Mutex<Option<(Instant, Option<Upkeep<CellLeader>>)>>,
    /// Why the last sample has failed. The writer has nothing new to write meanwhile.
    pub(super) sample_error: Mutex<Option<String>>,
    /// The panic of the last upkeep.
    pub(super) upkeep_error: Mutex<Option<String>>,
}

/// How far this member has come with the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveProgress {
    /// True while this member writes the archive, because it leads.
    pub is_writing: bool,
    /// Every tenant can be restored with all changes up to this second; 0 = unknown, or not so.
    pub until_seconds: i64,
    /// Tenants whose present cannot be restored, because they wait for a copy.
    pub uncopied_tenants: u64,
    /// Objects and bytes that this member has written.
    pub objects: u64,
    pub bytes: u64,
    /// Why the last attempt failed, or what the store has lost. `None` if all is well.
    pub error: Option<String>,
    /// Attempts that failed.
    pub failures: u64,
}

fn not_listed_in_time() -> String {
    format!("the store has not listed the backup within {} s", CHECK_WAIT.as_secs())
}

fn is_forced(cell: &Inner) -> bool {
    let status = cell.raft.status();
    status.voters == 1 && !status.is_learner && may_have_gone_back(&cell.store.timeline())
}

impl Archiving {
    pub(super) fn new(cell: &Cell, archive: &Archive, keep: Keep) -> Self {
        let mut sizes = Sizes::default();
        sizes.quiet_seconds = 2 * cell.0.backup_interval.as_secs().cast_signed();
        let keeper = Arc::new(Keeper::new(archive, keep, sizes));

        Archiving {
            archive: archive.named(&cell.0.folders().0),
            place: archive.clone(),
            keep,
            cell: Arc::downgrade(&cell.0),
            keeper,
            outside: OnceLock::new(),
            leading: Mutex::default(),
            sample_error: Mutex::default(),
            upkeep_error: Mutex::default(),
        }
    }

    /// Returns the cell's backup, for reading. Nothing of it is cached.
    pub fn backup(&self) -> StoredBackup {
        let (folder, former) = match self.cell.upgrade() {
            Some(cell) => cell.folders(),
            None => (self.archive.name().to_string(), Vec::new()),
        };
        StoredBackup::new(&self.place, &folder, &former)
    }

    /// Has the backup record the cell's domain, and the CA that `ca_pem` reads. Call it once.
    pub fn record_identity(&self, domain: String, ca_pem: impl Fn() -> String + Send + Sync + 'static) {
        let outside =
            move || CellDescription { domain: domain.clone(), ca_pem: ca_pem(), ..CellDescription::default() };
        let _ = self.outside.set(Box::new(outside));
    }

    /// Tells the writer what the folder has to say of the cell now.
    pub(super) fn describe_cell(&self) {
        let Some(cell) = self.cell.upgrade() else { return };

        let describe = |member: &Member| MemberDescription {
            name: member.name.clone(),
            peer_urls: member.peer_urls.clone(),
            client_urls: member.client_urls.clone(),
        };
        self.keeper.describe(CellDescription {
            members: cell.store.membership().members.iter().map(describe).collect(),
            interval_seconds: cell.backup_interval.as_secs(),
            ..self.outside.get().map(|outside| outside()).unwrap_or_default()
        });
    }

    pub fn keep(&self) -> Keep {
        self.keep
    }

    /// Waits until a forced cell has taken over what its backup knows of later revocations. Serve
    /// no client before that. Any other cell does not wait.
    pub async fn caught_up(&self) {
        if self.is_unsure() {
            tracing::warn!(
                "clients wait until the backup is read, because it may have revocations that this cell has lost; \
                 to serve without them, start the member without --backup"
            );
        }
        while self.is_unsure() {
            sleep(LOOK_PERIOD).await;
        }
    }

    /// Returns whether the cell is forced, and its writer has not begun.
    fn is_unsure(&self) -> bool {
        !matches!(*self.leading.lock(), Some((_, Some(_)))) && self.cell.upgrade().is_some_and(|cell| is_forced(&cell))
    }

    /// Returns the backup in other folders of the same store, such as that of a lost cell.
    pub fn other_backup(&self, folder: &str, former: &[String]) -> StoredBackup {
        StoredBackup::new(&self.place, folder, former)
    }

    /// Has the leader list the store, so that [`Archiving::progress`] tells what is there now. If
    /// listings are known to take long, the progress tells what the last one has found.
    ///
    /// # Errors
    /// Says that the store has not answered in time, or that the check has panicked.
    pub async fn check(&self) -> Result<(), String> {
        self.check_unless_within(CHECK_FRESH).await
    }

    async fn check_unless_within(&self, fresh: Duration) -> Result<(), String> {
        let upkeep = self.leading.lock().as_ref().and_then(|(_, upkeep)| upkeep.clone());
        let Some(upkeep) = upkeep else { return Ok(()) };

        // It goes on without this caller, and a store that hangs fails it.
        let checking = upkeep.clone();
        let check = tenure_tasks::spawn("backup-check", async move { checking.check(fresh).await });
        match timeout(CHECK_WAIT, check).await {
            Ok(checked) => checked.map_err(|error| format!("check the backup: {error}")),
            Err(_) if upkeep.is_check_overdue(CHECK_WAIT / 2) => Err(not_listed_in_time()),
            Err(_) => Ok(()),
        }
    }

    /// Internal. Does the same, but lists only one tenant's objects unless some are missing.
    ///
    /// # Errors
    /// Those of [`Archiving::check`].
    #[doc(hidden)]
    pub async fn check_tenant(&self, tenant: TenantId) -> Result<(), String> {
        let upkeep = self.leading.lock().as_ref().and_then(|(_, upkeep)| upkeep.clone());
        let Some(upkeep) = upkeep else { return Ok(()) };

        match timeout(CHECK_WAIT, upkeep.is_intact(tenant)).await {
            Ok(Ok(true)) => Ok(()),
            // The last check may have come just before the loss.
            Ok(Ok(false) | Err(_)) => self.check_unless_within(Duration::ZERO).await,
            Err(_) => Err(not_listed_in_time()),
        }
    }

    pub fn progress(&self) -> ArchiveProgress {
        let KeeperStatus { until_seconds, uncopied_tenants, objects, bytes, problem, failures, .. } =
            self.keeper.status();
        let is_writing = self.leading.lock().is_some();
        ArchiveProgress {
            is_writing,
            until_seconds,
            uncopied_tenants,
            objects,
            bytes,
            error: if is_writing { problem.or_else(|| self.upkeep_error.lock().clone()) } else { None },
            failures,
        }
    }

    /// Returns how many seconds the oldest change has waited that cannot be restored yet. The
    /// monotonic clock measures it, so the argument has no effect.
    pub fn behind_seconds(&self, _now_seconds: i64) -> i64 {
        let behind = self.keeper.status().behind;

        // Until its writer has begun, a new leader does not know what the last one has written.
        let at_most = match &*self.leading.lock() {
            Some((since, None)) => since.elapsed(),
            Some((_, Some(_))) | None => behind,
        };
        behind.min(at_most).as_secs().cast_signed()
    }

    /// Returns whether the store has refused this leader's last attempt to delete expired objects.
    pub fn are_deletions_refused(&self) -> bool {
        self.keeper.status().are_deletions_refused
    }

    /// Returns how often a tenant had to be copied because the store had lost or damaged an object.
    pub fn losses(&self) -> u64 {
        self.keeper.status().losses
    }
}
