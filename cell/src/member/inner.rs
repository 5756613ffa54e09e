//! One member: its parts, and how commands and reads pass through it.
//!
//! [`Cell`](crate::Cell), [`Tenant`](crate::Tenant) and the member's tasks share one `Inner`.
//!
//! A command (`Inner::propose_as`) is refused at once if it needs space and the disk is full.
//! Otherwise it is wrapped with its tenant, this member and its caller, and joins the tenant's lane
//! (`raft-server/src/handle.rs`). Its outcome returns when this member has applied it.
//!
//! A read first waits at the read barrier (`Inner::read_barrier`) until this member has applied
//! every write acknowledged before. Then it reads the store.
//!
//! What must hold: the fields of `Inner` are dropped in their order, so that the lock of the data
//! directory is released last.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tenure_raft_server as raft;
use tenure_raft_server::transport::peers::Peers;
use tenure_storage::{
    AccessCommand, ArrivalCommand, Caller, Command, Envelope, Fault, LifeCommand, Outcome, Refusal, Reply, RocksEngine,
    Store, TenantId, TenantReader, Transit,
};
use tenure_tasks::Supervisor;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::data_dir::{DataDir, Identity};
use crate::error::CellError;
use crate::fairness::answer_bytes::OpenRequests;
use crate::fairness::flush_wait::Flushes;
use crate::fairness::read_pool::ReadPool;
use crate::fairness::task_turns::Turns;
use crate::fairness::usage::TenantUse;
use crate::fairness::write_window::{InWindow, WriteLines, further_operations_bytes};
use crate::ids;
use crate::member::attendance::Attendance;
use crate::member::comparisons::Comparisons;
use crate::member::defragment::{Defragmenter, Purged};
use crate::member::disk::Disk;
use crate::member::failure::Failure;
use crate::member::full_members::FullMembers;
use crate::member::health::LastHealth;
use crate::member::hold::Hold;
use crate::member::kept_states::KeptStates;
use crate::member::lessor::Lessor;
use crate::member::logins::Logins;
use crate::member::promotions::Promotions;
use crate::member::retention::Retention;
use crate::member::state_machine::Answer;
use crate::member::tenant_changes::TenantChanges;
use crate::tenant_name::DEFAULT_TENANT;

/// Added to a read's timeout, so that raft's thread can report the missing leader first.
const READ_GRACE: Duration = Duration::from_secs(1);

/// Time until all members should have applied that a tenant has moved, and told its clients. Those
/// repeat a refused request only once.
pub const MOVE_KNOWN: Duration = Duration::from_millis(250);

/// The lane of commands that belong to no tenant.
const CELL_LANE: u32 = 0;

/// Internal. Answers the calls of the admin API that other members relay to this one.
#[doc(hidden)]
pub trait AdminAnswers: Send + Sync {
    fn answer(&self, call: Vec<u8>) -> raft::transport::peers::CallFuture;
}

pub(crate) struct Inner {
    // Fields are dropped in this order. The lock of the data directory goes last, when this process
    // has no file in it open.
    pub(crate) retention: Retention,
    pub(crate) server: Mutex<Option<raft::JoinGuard>>,
    pub(crate) peers: Peers,
    pub(crate) changing_members: tokio::sync::Mutex<()>,
    pub(crate) listens_for_peers: bool,
    pub(crate) strict_reconfig_check: bool,
    pub(crate) peer_healthy_after: Duration,
    pub(crate) backup_interval: Duration,
    /// The rate of all histories that arrive through this member, and when the next piece is due.
    pub(crate) restore_bytes_per_second: u64,
    pub(crate) next_piece_at: Mutex<Instant>,
    pub(crate) max_learners: usize,
    pub(crate) promotions: Promotions,
    pub(crate) comparisons: Arc<Comparisons>,
    pub(crate) health: LastHealth,
    pub(crate) hold: Hold,
    pub(crate) attendance: Attendance,
    pub(crate) kept_states: Arc<KeptStates>,
    /// The work that this member fails at, as of the last look.
    pub(crate) stall: watch::Sender<Option<raft::Stall>>,
    /// Set once the member is about to stop. It still serves.
    pub(crate) is_stopping: watch::Sender<bool>,
    pub(crate) is_set_up: Arc<AtomicBool>,
    pub(crate) opened_at: Instant,
    /// The tasks that have a turn to verify or to purge this member's files, or ask for one.
    pub(crate) turns_taken: AtomicU32,
    /// Weak, because the admin API holds the cell.
    pub(crate) admin: std::sync::OnceLock<std::sync::Weak<dyn AdminAnswers>>,
    /// This member was started with `--force-new-cluster`.
    pub(crate) was_forced: bool,
    pub(crate) raft: raft::Handle<Answer>,
    pub(crate) open_requests: OpenRequests,
    pub(crate) leadership: watch::Receiver<raft::Leadership>,
    pub(crate) read_pool: ReadPool,
    pub(crate) backups: Arc<Semaphore>,
    pub(crate) turns: Arc<Turns>,
    pub(crate) tasks: Mutex<JoinSet<()>>,
    pub(crate) supervisor: Supervisor,
    pub(crate) store: Store<RocksEngine>,
    pub(crate) lessor: Arc<Lessor>,
    pub(crate) logins: Arc<Logins>,
    pub(crate) bcrypt_cost: u32,
    pub(crate) changes: Arc<TenantChanges>,
    /// The unchanging parts of each tenant, by name. Every request looks them up. An entry is made
    /// at the first use.
    pub(crate) tenants: RwLock<HashMap<String, Arc<TenantParts>>>,
    pub(crate) defragmenter: Defragmenter<Purged>,
    /// The beginning of the last purge, while only its part in the raft log is left to do.
    pub(crate) unfinished_purge: Mutex<Option<std::time::SystemTime>>,
    /// Read-locked by each job that rewrites the state's files. A cell that stops waits for the
    /// write lock.
    pub(crate) compacting: Arc<tokio::sync::RwLock<()>>,
    /// Read-locked by work that goes on for clients that have disconnected. A cell that stops waits
    /// for the write lock.
    pub(crate) leaving: Arc<tokio::sync::RwLock<()>>,
    pub(crate) disk: Disk,
    pub(crate) full_members: FullMembers,
    pub(crate) failure: Failure,
    pub(crate) request_timeout: Duration,
    pub(crate) election_timeout: Duration,
    pub(crate) data_dir: DataDir,
}

pub(crate) struct TenantParts {
    pub(crate) name: String,
    pub(crate) cluster_id: u64,
    pub(crate) reader: TenantReader<RocksEngine>,
    pub(crate) read_ns: AtomicU64,
    /// Permits for the tenant's replays of history.
    pub(crate) replays: Semaphore,
    /// Permits for backups of the tenant.
    pub(crate) backups: Arc<Semaphore>,
}

/// What a command holds while it is under way.
struct Admitted<'a> {
    in_window: Option<InWindow<'a>>,
    _of_large: Option<SemaphorePermit<'a>>,
}

impl Flushes for Inner {
    fn is_flushing(&self) -> bool {
        self.store.is_flushing()
    }

    fn unchanged_file(&self) -> Arc<std::path::Path> {
        self.data_dir.identity_file().into()
    }
}

impl Inner {
    /// Starts a task that ends with the member, and whose panic ends the member.
    pub(crate) fn start_task(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.supervisor.needed(&mut self.tasks.lock(), name, task);
    }

    pub(crate) fn identity(&self) -> Identity {
        self.data_dir.identity()
    }

    pub(crate) fn leader_id(&self) -> u64 {
        self.raft.status().leader_id
    }

    /// Returns the cluster id that clients of a tenant see. The default tenant has the id that a
    /// single etcd with this configuration would have.
    pub(crate) fn cluster_id_of(&self, tenant: TenantId, name: &str) -> u64 {
        let cluster_id = self.identity().cluster_id;
        if name == DEFAULT_TENANT { cluster_id } else { ids::tenant_cluster_id(cluster_id, tenant) }
    }

    /// Proposes a command on behalf of the cell itself.
    pub(crate) async fn propose(&self, tenant: TenantId, command: Command) -> Result<Outcome, CellError> {
        self.propose_in(None, tenant, command).await
    }

    /// Proposes a command on behalf of the cell. With a `term`, this member proposes it as the
    /// leader of that term, or not at all.
    pub(crate) async fn propose_in(
        &self,
        term: Option<u64>,
        tenant: TenantId,
        command: Command,
    ) -> Result<Outcome, CellError> {
        let (envelope, lane, cost_bytes) = self.wrap(tenant, Caller::Cell, command)?;
        self.propose_envelope(term, lane, envelope, cost_bytes, Instant::now() + self.request_timeout).await
    }

    /// Proposes a command of a tenant on behalf of `caller`, and returns its outcome when this
    /// member has applied it. While the tenant moves to another cell, the command waits until it is
    /// decided which cell takes it. The commands of clients, which have `used`, are paced.
    pub(crate) async fn propose_as(
        &self,
        tenant: TenantId,
        caller: Caller,
        used: Option<&TenantUse>,
        command: Command,
    ) -> Result<Outcome, CellError> {
        let operations_bytes = further_operations_bytes(&command);
        let (envelope, lane, cost_bytes) = self.wrap(tenant, caller, command)?;
        let bytes = envelope.len();
        let mut admitted = match used {
            Some(used)
                if WriteLines::is_large(bytes) || self.turns.paces_write(used, bytes, std::time::Instant::now()) =>
            {
                Some(Box::pin(self.admit(used, bytes, cost_bytes + operations_bytes)).await?)
            }
            Some(_) | None => None,
        };

        let is_paced = admitted.as_ref().is_some_and(|admitted| admitted.in_window.is_some());
        let lane = if is_paced { lane | raft::PACED_LANE } else { lane };
        let _unpaced = used.filter(|_| !is_paced).and_then(|used| self.turns.count_unpaced(used, bytes));

        let deadline = Instant::now() + self.request_timeout;
        loop {
            let outcome = self.propose_envelope(None, lane, envelope.clone(), cost_bytes, deadline).await?;
            // Other tenants must not wait for this one's move.
            drop(admitted.take());
            match &outcome.result {
                Err(Refusal::Paused | Refusal::Moved) => self.decided(tenant, deadline).await?,
                Ok(_) | Err(_) => return Ok(outcome),
            }
        }
    }

    /// Waits for the turn of a command that is large, or whose tenant is noisy. The command is not
    /// in the log meanwhile, so a wait that lasts too long ends with a refusal.
    async fn admit<'a>(
        &'a self,
        used: &'a TenantUse,
        bytes: usize,
        cost_bytes: usize,
    ) -> Result<Admitted<'a>, CellError> {
        let admitted = async {
            let mut admitted = Admitted { _of_large: None, in_window: None };
            if WriteLines::is_large(bytes) {
                admitted._of_large = Some(used.write_lines.admit_large(bytes).await);
            }
            // Asked only now, because the writes before may have made the tenant noisy.
            if self.turns.paces_write(used, bytes, std::time::Instant::now()) {
                admitted.in_window = Some(self.turns.line_up_write(used, bytes, cost_bytes, self).await);
            }
            admitted
        };
        timeout(self.request_timeout, admitted).await.map_err(|_| CellError::TooManyRequests)
    }

    /// Returns a command as it goes into the log, with its lane and its cost there.
    fn wrap(&self, tenant: TenantId, caller: Caller, command: Command) -> Result<(Bytes, u32, usize), CellError> {
        let lane = match &command {
            // A suspension must not wait behind the flood that it is meant to end.
            Command::Access(AccessCommand::Life(life)) if matches!(**life, LifeCommand::ChangePhase(_)) => CELL_LANE,
            Command::Access(AccessCommand::Life(_)) => tenant.0,
            Command::Tenant(_)
            | Command::Configure { .. }
            | Command::SetDefaults { .. }
            | Command::Access(_)
            | Command::RaiseRules { .. }
            | Command::Members(_)
            | Command::Arrival(ArrivalCommand::Begin { .. }) => CELL_LANE,
            Command::Put(_)
            | Command::DeleteRange(_)
            | Command::Txn(_)
            | Command::Compact { .. }
            | Command::Reclaim { .. }
            | Command::LeaseGrant { .. }
            | Command::LeaseRevoke { .. }
            | Command::Alarm { .. }
            | Command::Auth(_)
            | Command::Arrival(_) => tenant.0,
        };

        // Until the cell's rules allow users, members of earlier releases may have to read the
        // command, and they know no callers.
        let is_told = caller != Caller::Nobody && lane != CELL_LANE && self.store.rules().have_users();
        let caller = if is_told { caller } else { Caller::Nobody };

        // Clients may not use the reserve of the disk.
        if self.lacks_room() && command.quota_cost_bytes() > 0 {
            return Err(Refusal::NoSpace.into());
        }

        let envelope = Envelope { tenant, member_id: self.identity().member_id, caller, command };
        let unseen_bytes = envelope.unseen_bytes();
        let envelope = envelope.encode();
        let cost_bytes = envelope.len() + unseen_bytes;
        Ok((envelope, lane, cost_bytes))
    }

    /// Proposes a command, and repeats the revoke of a large lease until the lease is gone.
    async fn propose_envelope(
        &self,
        term: Option<u64>,
        lane: u32,
        mut envelope: Bytes,
        mut cost_bytes: usize,
        deadline: Instant,
    ) -> Result<Outcome, CellError> {
        let mut is_repeated = false;
        loop {
            let outcome = self.propose_once(term, lane, envelope.clone(), cost_bytes, deadline).await?;
            // The leader also revokes a lease that is partly gone, and may have been faster.
            if is_repeated && matches!(outcome.result, Err(Refusal::LeaseNotFound(_))) {
                return Ok(Outcome { result: Ok(Reply::LeaseRevoke), ..outcome });
            }

            let Some(rest) = Envelope::rest_of_revoke(&envelope, &outcome) else { return Ok(outcome) };
            cost_bytes = tenure_storage::command::cost_bytes(&rest);
            envelope = rest;
            is_repeated = true;
        }
    }

    async fn propose_once(
        &self,
        term: Option<u64>,
        lane: u32,
        envelope: Bytes,
        cost_bytes: usize,
        deadline: Instant,
    ) -> Result<Outcome, CellError> {
        // As in etcd, a write without a leader waits for one until its timeout. The error says
        // whether there was none, or one that did not commit the write.
        let had_leader = self.raft.status().leader_id != 0;

        let written = async {
            match term {
                Some(term) => self.raft.propose_in_term(term, lane, envelope).await,
                None => self.raft.propose_counted(lane, envelope, cost_bytes).await,
            }
        };

        match timeout_at(deadline, written).await {
            Ok(written) => written.map(|answer| answer.outcome).map_err(CellError::from),
            Err(_) if had_leader => Err(CellError::TimeoutApply),
            Err(_) => Err(CellError::TimeoutWrite),
        }
    }

    /// Does the same as [`Inner::decided`], for as long as a request may take.
    pub(crate) async fn decided_soon(&self, tenant: TenantId) -> Result<(), CellError> {
        self.decided(tenant, Instant::now() + self.request_timeout).await
    }

    /// Waits until it is decided which cell serves a tenant. Returns if it is this one.
    ///
    /// # Errors
    /// [`CellError::Moved`], once all members should know it. So whoever repeats the request is not
    /// refused again. [`CellError::TimeoutWrite`] if nothing is decided in time.
    pub(crate) async fn decided(&self, tenant: TenantId, deadline: Instant) -> Result<(), CellError> {
        loop {
            let change = self.next_change(tenant);
            let reader = self.store.reader(tenant).ok_or(Refusal::TenantNotFound)?;
            match reader.profile().transit {
                None => return Ok(()),
                Some(Transit::Moved { .. } | Transit::Awaited { .. }) => {
                    sleep(MOVE_KNOWN).await;
                    return Err(CellError::Moved);
                }
                Some(Transit::Paused { .. }) => {}
            }
            timeout_at(deadline, change).await.map_err(|_| CellError::TimeoutWrite)?;
        }
    }

    /// See [`Tenant::next_change`](crate::Tenant::next_change).
    pub(crate) fn next_change(&self, tenant: TenantId) -> impl Future<Output = ()> + use<> {
        let change = self.changes.next_of(tenant);
        // Its deletion may have been announced already.
        if self.store.reader(tenant).is_none() {
            self.changes.wake(tenant);
        }
        change
    }

    /// Returns whether this member led `term` at some moment after the call. The read barrier makes
    /// sure: the other members confirm who leads.
    pub(crate) async fn leads_still(&self, term: u64) -> Result<bool, CellError> {
        match self.read_barrier().await {
            Ok(()) => {
                let status = self.raft.status();
                Ok(status.is_leader && status.term == term)
            }
            Err(CellError::TimeoutRead) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Waits until this member has applied every write that was acknowledged anywhere before the
    /// call.
    pub(crate) async fn read_barrier(&self) -> Result<(), CellError> {
        // A member that is alone knows its read point without asking. That saves the timer.
        if self.raft.read_point_now().is_some() {
            return Ok(());
        }

        // Raft's thread ends and counts the reads that have waited for the request timeout. This
        // longer timeout is for the case that raft's thread hangs.
        let deadline = Instant::now() + self.request_timeout + READ_GRACE;
        match timeout_at(deadline, self.raft.read_barrier()).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(raft::ReadError::Timeout)) | Err(_) => Err(CellError::TimeoutRead),
            Ok(Err(raft::ReadError::QueueFull)) => Err(CellError::TooManyRequests),
            Ok(Err(raft::ReadError::Stopped)) => Err(CellError::Stopped),
        }
    }

    /// Returns the fault of a read as an error. This member stops, unless a row is undecodable.
    pub(crate) fn report(&self, fault: Fault) -> CellError {
        if fault.is_undecodable() {
            return fault.into();
        }
        self.failure.report(fault.to_cause());
        fault.into()
    }
}
