//! The handle of one tenant, through which services and clients reach its data.
//!
//! Life of a write: [`Tenant::propose`] finds the caller and passes the command on
//! (`member/inner.rs`). Raft replicates it, this member applies it, and the outcome comes back.
//! Life of a read: [`Tenant::read_barrier`] waits until this member has applied every write
//! acknowledged before. Then [`Tenant::reader`] (few keys, on the calling thread) or
//! [`Tenant::read`] (any number, on the reading threads) reads the tenant at one point in time.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tenure_storage::limits::RECLAIM_ROWS_MAX;
use tenure_storage::{
    Command, Fault, LifeCommand, Limit, Outcome, Profile, ReadError, Reply, RocksEngine, TenantId, TenantReader,
};
use tokio::sync::{OwnedSemaphorePermit, SemaphorePermit};

use crate::error::CellError;
use crate::fairness::answer_bytes::{InFlight, Reservation};
use crate::fairness::limits::in_force;
use crate::fairness::usage::TenantUse;
use crate::fairness::waits::Waits;
use crate::member::failure::log_undecodable;
use crate::member::inner::{Inner, TenantParts};

/// Time between two looks at a reclaim that the leader does.
const RECLAIM_LOOK_PERIOD: Duration = Duration::from_millis(20);

/// The credentials that a client presents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// The token from its login. If there is one, it alone counts.
    pub token: Option<Arc<str>>,
    /// The common name in its certificate.
    pub common_name: Option<Arc<str>>,
}

/// The origin of the requests that a [`Tenant`] makes.
#[derive(Clone, Debug)]
pub(crate) enum Asks {
    /// The cell itself, or the program that embeds it.
    Cell,
    Client(Claim),
}

/// Permission to make one backup. Dropping it lets the next one begin.
pub struct BackupTurn {
    _of_tenant: OwnedSemaphorePermit,
    _of_all: OwnedSemaphorePermit,
}

/// Access to one tenant. Cheap to clone.
///
/// Each call of [`Cell::tenant`](crate::Cell::tenant) returns a `Tenant` with a reference count
/// of its own, which its clones share. So the requests of different connections do not contend for
/// one counter.
#[derive(Clone)]
pub struct Tenant(pub(crate) Arc<Bound>, pub(crate) Asks);

pub(crate) struct Bound {
    parts: Arc<TenantParts>,
    /// `None`: the work is not that of the tenant's clients.
    used: Option<Arc<TenantUse>>,
    // Dropped after `parts`, which has files open: the last owner of the cell unlocks the data
    // directory.
    pub(crate) cell: Arc<Inner>,
}

impl std::fmt::Debug for Tenant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Tenant").field(&self.name()).finish()
    }
}

impl Tenant {
    pub(crate) fn new(parts: Arc<TenantParts>, cell: Arc<Inner>) -> Self {
        Tenant(Arc::new(Bound { parts, used: None, cell }), Asks::Cell)
    }

    /// Returns the same tenant for one of its connections. Its reads and writes are
    /// paced. Those of the archive and of copies are not.
    pub fn charged_to(&self, used: Arc<TenantUse>) -> Tenant {
        used.follow_exemption(&self.profile());

        let parts = Arc::clone(&self.0.parts);
        let cell = Arc::clone(&self.0.cell);
        Tenant(Arc::new(Bound { parts, used: Some(used), cell }), self.1.clone())
    }
}

impl Tenant {
    pub fn id(&self) -> TenantId {
        self.0.parts.reader.id()
    }

    pub fn name(&self) -> &str {
        &self.0.parts.name
    }

    /// Returns the tenant's profile: its phase, its limits, and the credentials that are refused.
    pub fn profile(&self) -> Arc<Profile> {
        self.0.parts.reader.profile()
    }

    /// Returns the limit set for this tenant or, without one, for all tenants of the cell.
    pub fn limit(&self, limit: Limit) -> Option<u64> {
        self.0.parts.reader.limit(limit)
    }

    /// Returns an empty reservation for a response of this tenant, bounded by the tenant's own
    /// limit.
    pub fn reservation(&self, in_flight: &InFlight) -> Reservation {
        let limit = in_force(Limit::ResponseBytesInFlight, self.limit(Limit::ResponseBytesInFlight));
        let bytes_max = limit.map_or(usize::MAX, |bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        in_flight.reservation_within(self.id(), bytes_max)
    }

    /// Returns whether the tenant was deleted. Another one may have its name now.
    pub fn is_deleted(&self) -> bool {
        self.0.parts.reader.is_deleted()
    }

    /// Returns whether the tenant has moved to another cell, and this cell has dropped its data.
    pub fn is_left_behind(&self) -> bool {
        self.is_deleted() && self.reader().is_elsewhere()
    }

    /// Returns the time that reading threads have worked for the tenant since this member started.
    pub fn read_time(&self) -> Duration {
        Duration::from_nanos(self.0.parts.read_ns.load(Ordering::Relaxed))
    }

    /// Internal. Returns the time that `apply` has worked for the tenant since this member started.
    #[doc(hidden)]
    pub fn apply_time(&self) -> Duration {
        self.0.cell.turns.apply_times.of(self.id())
    }

    /// Internal. Returns what the tenant has waited for, if this is the handle of a connection.
    #[doc(hidden)]
    pub fn waits(&self) -> Option<&Waits> {
        self.0.used.as_deref().map(TenantUse::waits)
    }

    /// Returns the cluster id that the tenant's clients see.
    pub fn cluster_id(&self) -> u64 {
        self.0.parts.cluster_id
    }

    pub fn member_id(&self) -> u64 {
        self.0.cell.identity().member_id
    }

    pub fn raft_term(&self) -> u64 {
        self.0.cell.raft.status().term
    }

    /// Returns the id of the leader, as this member knows it; 0 if there is none.
    pub fn leader_id(&self) -> u64 {
        self.0.cell.leader_id()
    }

    /// Returns whether this member refuses writes because its disk is full, or those of most other
    /// members are; see [`crate::member::disk`].
    pub fn is_disk_full(&self) -> bool {
        self.0.cell.lacks_room()
    }

    /// Returns whether this member knows a leader, and keeps up with it. Clients that require a
    /// leader are better off at another member otherwise.
    pub fn is_led(&self) -> bool {
        self.leader_id() != 0 && self.0.cell.raft.stall().is_none()
    }

    /// Returns when this member has [stalled](tenure_raft_server::Stall). Without a leader that
    /// takes five election timeouts, about as long as etcd takes to end the streams of clients that
    /// require one.
    pub async fn leader_lost(&self) {
        let mut stall = self.0.cell.stall.subscribe();
        // The announcement of a recovery comes a moment late. The sender lives in the cell.
        let _ = stall.wait_for(|stall| stall.is_some() && self.0.cell.raft.stall().is_some()).await;
    }

    /// Internal. Returns when this member knows a leader, or when [`Tenant::leader_lost`] does.
    #[doc(hidden)]
    pub async fn election_over(&self) {
        let mut leadership = self.0.cell.raft.leadership();
        tokio::select! {
            _ = leadership.wait_for(|now| now.leader_id != 0) => {}
            () = self.leader_lost() => {}
        }
    }

    /// Returns how many bytes this tenant may store; negative if there is no limit.
    pub fn quota_bytes(&self) -> i64 {
        self.0.parts.reader.quota_bytes()
    }

    /// Proposes a command of this tenant and waits until it is applied. If the call is cancelled or
    /// times out, the command may still be applied.
    ///
    /// # Errors
    /// Only if it is not known whether the command was applied, or if the caller's login is not
    /// valid. A refusal is part of the [`Outcome`].
    pub async fn propose(&self, command: Command) -> Result<Outcome, CellError> {
        self.check_decodable()?;
        let caller = self.caller().await?;

        if let Some((per_second, used)) = self.0.cell.store.tenant_write_rate().zip(self.0.used.as_ref()) {
            used.write_within(command.quota_cost_bytes(), per_second).await?;
        }
        self.0.cell.propose_as(self.id(), caller, self.0.used.as_deref(), command).await
    }

    /// Refuses a tenant whose counters, settings or users this member cannot decode. Any command on
    /// the data of such a tenant would end the member.
    pub(crate) fn check_decodable(&self) -> Result<(), CellError> {
        if self.profile().is_undecodable() { Err(CellError::undecodable()) } else { Ok(()) }
    }

    /// Internal. Returns a future that ends with the first change of the tenant's settings after
    /// this call, or with its deletion. So call it before you look at the tenant.
    #[doc(hidden)]
    pub fn next_change(&self) -> impl Future<Output = ()> + use<> {
        self.0.cell.next_change(self.id())
    }

    /// Waits until another cell serves the tenant.
    pub(crate) async fn moved(&self) {
        loop {
            let change = self.next_change();
            // In this order, because a tenant whose data is dropped shows its move first.
            let is_deleted = self.is_deleted();
            if self.reader().is_elsewhere() {
                return;
            }
            if is_deleted {
                return std::future::pending().await;
            }
            change.await;
        }
    }

    /// Frees the space of a compaction at `revision`, step by step.
    ///
    /// # Errors
    /// Those of [`Tenant::propose`], or its refusal.
    pub async fn reclaim(&self, revision: i64) -> Result<(), CellError> {
        let cell = &self.0.cell;
        while self.reader().state().reclaimed_revision < revision {
            // Only the leader knows how far the backup has come, so others wait for its steps.
            if cell.store.timeline().is_backed_up() && cell.retention.is_on() && !self.is_deleted() {
                let until = if cell.raft.status().is_leader { cell.retention.reclaimable(self.id()) } else { 0 };
                let step = LifeCommand::Reclaim { until, rows_max: RECLAIM_ROWS_MAX }.into();
                if until < revision || cell.propose(self.id(), step).await?.result? != (Reply::Reclaim { more: true }) {
                    self.read_barrier().await?;
                    tokio::time::sleep(RECLAIM_LOOK_PERIOD).await;
                }
                continue;
            }

            let reply = self.propose(Command::Reclaim { rows_max: RECLAIM_ROWS_MAX }).await?.result?;
            if !matches!(reply, Reply::Reclaim { more: true }) {
                break;
            }
        }
        Ok(())
    }

    /// Waits until this member has applied every write that was acknowledged anywhere before the
    /// call.
    ///
    /// # Errors
    /// [`CellError::TimeoutRead`] if there is no leader, [`CellError::Moved`] if another cell
    /// serves the tenant.
    pub async fn read_barrier(&self) -> Result<(), CellError> {
        self.0.cell.read_barrier().await?;
        // Applied before the barrier, if the other cell had begun to serve before the call.
        if self.reader().is_elsewhere() { self.0.cell.decided_soon(self.id()).await } else { Ok(()) }
    }

    /// Returns the reader for this thread. For reads that take no longer than a handful of keys
    /// does.
    pub fn reader(&self) -> &TenantReader<RocksEngine> {
        &self.0.parts.reader
    }

    /// Runs a read of any length on the reading threads.
    ///
    /// # Errors
    /// [`CellError::TooManyRequests`] if too many reads of this tenant, or of all tenants, are
    /// waiting.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&TenantReader<RocksEngine>) -> T + Send + 'static,
    ) -> Result<T, CellError> {
        let parts = Arc::clone(&self.0.parts);
        let charged = self.0.used.clone().map(|used| (used, Arc::clone(&self.0.cell.turns)));
        let timed = move || {
            let began = Instant::now();
            let answer = read(&parts.reader);
            let spent = began.elapsed();

            let spent_ns = u64::try_from(spent.as_nanos()).unwrap_or(u64::MAX);
            parts.read_ns.fetch_add(spent_ns, Ordering::Relaxed);
            // On this thread, because the caller may have gone.
            if let Some((used, turns)) = charged {
                turns.charge_read(&used, spent);
            }
            answer
        };
        self.0.cell.read_pool.run(self.id(), timed).await
    }

    /// Acquires one of this tenant's permits for backups, then waits for one of the permits that
    /// all tenants share.
    ///
    /// # Errors
    /// [`CellError::TooManyRequests`] if the tenant has no permit left.
    pub async fn begin_backup(&self) -> Result<BackupTurn, CellError> {
        let of_tenant = Arc::clone(&self.0.parts.backups).try_acquire_owned();
        let of_tenant = of_tenant.map_err(|_| CellError::TooManyRequests)?;
        // The semaphore is never closed.
        let of_all = Arc::clone(&self.0.cell.backups).acquire_owned().await.map_err(|_| CellError::Stopped)?;
        Ok(BackupTurn { _of_tenant: of_tenant, _of_all: of_all })
    }

    /// Waits until a replay of this tenant may ask for a reading thread. Replays get their turns in
    /// the order in which they asked.
    pub async fn replay_turn(&self) -> Option<SemaphorePermit<'_>> {
        // The semaphore is never closed.
        self.0.parts.replays.acquire().await.ok()
    }

    /// Rewrites the engine's files without deleted data. All tenants share one engine, so calls
    /// that come while one waits share its work.
    ///
    /// # Errors
    /// [`CellError::Fault`] if a file could not be rewritten, most often because the disk is full.
    /// If the engine cannot go on at all, this member stops as well.
    pub async fn defragment(&self) -> Result<(), CellError> {
        self.purge().await?.map_err(|cause| Fault::Engine(format!("some files could not be rewritten: {cause}")).into())
    }

    /// Does the same as [`Tenant::defragment`], but returns whether all files were rewritten.
    pub async fn rewrite_files(&self) -> Result<bool, CellError> {
        Ok(self.purge().await?.is_ok())
    }

    /// Internal. Does the same, but returns why some files were not rewritten.
    #[doc(hidden)]
    pub async fn purge(&self) -> Result<Result<(), String>, CellError> {
        self.0.cell.defragment().await
    }

    /// Records that this member cannot read its own state, and returns the fault as an error.
    /// [`Cell::failed`](crate::Cell::failed) returns then. A row that cannot be decoded fails only
    /// the read, because all members may have that row.
    pub fn report(&self, fault: Fault) -> CellError {
        if fault.is_undecodable() {
            log_undecodable(self.name(), &fault);
        }
        self.0.cell.report(fault)
    }

    /// Converts the result of a read of this member's state. A fault is reported as by
    /// [`Tenant::report`].
    pub fn answered<T>(&self, read: Result<T, ReadError>) -> Result<T, CellError> {
        read.map_err(|error| match error {
            ReadError::Refused(refusal) => refusal.into(),
            ReadError::Fault(fault) => self.report(fault),
        })
    }

    /// Returns whether this member has no vote in the cell.
    pub fn is_learner(&self) -> bool {
        self.0.cell.raft.status().is_learner
    }
}
