//! The handle of an open cell: its tenants, the state of this member, and its end.
//!
//! Other files add to it: `open.rs` opens a cell, `administration.rs` changes its tenants, and
//! `membership` its members.
//!
//! What must hold: a cell that stops first hands leadership over, so that the others need no
//! election. [`Cell::stop`] returns only when no thread uses the state any more.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tenure_raft_server as raft;
use tenure_raft_server::transport::peers::{PeerStats, Peers};
use tenure_storage::{ArrivalRefusal, AuthRefusal, FaultCause, Refusal, RocksEngine, Rules, Store, TenantId};
use tokio::sync::Semaphore;

use crate::error::CellError;
use crate::fairness::answer_bytes::OpenRequests;
use crate::fairness::task_turns::Turns;
use crate::member::disk::Disk;
use crate::member::inner::{Inner, TenantParts};
use crate::member::logins::Logins;
use crate::tenant::handle::Tenant;

/// Replays of one tenant that may have a reading thread, or wait for one, at the same time. Further
/// ones wait before that. Otherwise lagging streams could fill the tenant's queue for reading
/// threads, and its lists would be refused.
const REPLAYS_MAX: usize = 32;

/// Backups of one tenant at the same time. The next one is refused.
const TENANT_BACKUPS_MAX: usize = 2;

/// How long a cell that stops waits for work that goes on for clients that have disconnected.
const LEAVING_TIMEOUT: Duration = Duration::from_secs(1);

/// Pause between two checks whether newer rules are in force.
const LOOK_AT_RULES_PERIOD: Duration = Duration::from_millis(20);

/// One member of a cell. Cheap to clone.
///
/// Its data directory is released when [`Cell::stop`] has returned and all clones, tenants and
/// clients of the cell are dropped.
#[derive(Clone)]
pub struct Cell(pub(crate) Arc<Inner>);

impl Cell {
    /// Returns the tenant with this name, if there is one.
    pub fn tenant(&self, name: &str) -> Option<Tenant> {
        if let Some(parts) = self.0.tenants.read().get(name)
            && !parts.reader.is_deleted()
        {
            return Some(Tenant::new(Arc::clone(parts), Arc::clone(&self.0)));
        }

        let id = self.0.store.tenant_id(name)?;
        let parts = Arc::new(TenantParts {
            name: name.to_string(),
            cluster_id: self.0.cluster_id_of(id, name),
            reader: self.0.store.reader(id)?,
            read_ns: AtomicU64::new(0),
            replays: Semaphore::new(REPLAYS_MAX),
            backups: Arc::new(Semaphore::new(TENANT_BACKUPS_MAX)),
        });
        self.0.tenants.write().insert(name.to_string(), Arc::clone(&parts));
        Some(Tenant::new(parts, Arc::clone(&self.0)))
    }

    /// Returns the names of all tenants, in the order in which they were created.
    pub fn tenant_names(&self) -> Vec<String> {
        self.0.store.tenants().into_iter().map(|(_, name)| name).collect()
    }

    /// Returns their ids.
    pub fn tenant_ids(&self) -> Vec<TenantId> {
        self.0.store.tenants().into_iter().map(|(id, _)| id).collect()
    }

    pub fn member_id(&self) -> u64 {
        self.0.identity().member_id
    }

    pub fn cluster_id(&self) -> u64 {
        self.0.identity().cluster_id
    }

    /// Returns whether [`Opening::complete`](crate::Opening::complete) has finished, so that the
    /// cell has the members, tenants and limits that it begins with.
    pub fn is_set_up(&self) -> bool {
        self.0.is_set_up.load(Ordering::Acquire)
    }

    /// Internal. Tells probes and the other members that this member is about to stop.
    #[doc(hidden)]
    pub fn announce_stop(&self) {
        self.0.is_stopping.send_replace(true);
    }

    /// Internal. Returns whether a stop was announced, as a value that can be awaited.
    #[doc(hidden)]
    pub fn stopping(&self) -> tokio::sync::watch::Receiver<bool> {
        self.0.is_stopping.subscribe()
    }

    /// Returns the id of the leader, as this member knows it; 0 if there is none.
    pub fn leader_id(&self) -> u64 {
        self.0.leader_id()
    }

    pub fn raft_term(&self) -> u64 {
        self.0.raft.status().term
    }

    /// Waits until tenants can have users. The members of a new cell first have to find out that
    /// all of them know users.
    ///
    /// # Errors
    /// [`AuthRefusal::NotCapable`] if some members do not answer in time.
    pub async fn know_users(&self) -> Result<(), CellError> {
        self.know_rules(Rules::have_users, AuthRefusal::NotCapable.into()).await
    }

    /// Waits for rules that allow something. The members of a new cell first have to find out that
    /// all of them know it.
    pub(crate) async fn know_rules(&self, allow: impl Fn(Rules) -> bool, refusal: Refusal) -> Result<(), CellError> {
        let told = async {
            while !allow(self.0.store.rules()) {
                tokio::time::sleep(LOOK_AT_RULES_PERIOD).await;
            }
        };
        tokio::time::timeout(self.0.request_timeout, told).await.map_err(|_| refusal.into())
    }

    /// Waits until the cell has a timeline, which it gets once all members know timelines.
    ///
    /// # Errors
    /// [`ArrivalRefusal::NotCapable`] if that is not so in time.
    pub async fn know_timeline(&self) -> Result<(), CellError> {
        self.know_rules(|_| self.0.store.timeline().id != 0, ArrivalRefusal::NotCapable.into()).await
    }

    /// Returns the cost of hashing a password (`--bcrypt-cost`).
    pub fn bcrypt_cost(&self) -> u32 {
        self.0.bcrypt_cost
    }

    /// Returns the logins of clients.
    pub fn logins(&self) -> &Logins {
        &self.0.logins
    }

    /// Returns the state of raft and the position in the log, for metrics.
    pub fn raft_status(&self) -> raft::Status {
        self.0.raft.status()
    }

    /// Returns the work that this member fails at. `None`: it makes progress, or has nothing to do.
    pub fn stall(&self) -> Option<raft::Stall> {
        self.0.raft.stall()
    }

    /// Returns when the last whole check of this member's data for rot began. Before the first one,
    /// that is when the data directory was made.
    pub fn verified_at(&self) -> std::time::SystemTime {
        self.0.data_dir.verified_at()
    }

    /// Internal. Returns when the last whole purge of deleted values began.
    #[doc(hidden)]
    pub fn purged_at(&self) -> Option<std::time::SystemTime> {
        self.0.data_dir.purged_at()
    }

    /// Returns raft-server's counters, for metrics.
    pub fn raft_metrics(&self) -> &raft::Metrics {
        self.0.raft.metrics()
    }

    /// Returns the read side of all tenants, for metrics.
    pub fn store(&self) -> &Store<RocksEngine> {
        &self.0.store
    }

    /// Waits until this member cannot go on, and returns the cause. The program should report it
    /// and end, because nothing is applied after a fault.
    pub async fn failed(&self) -> Arc<str> {
        self.failure().await.text
    }

    /// Internal. Does the same, and also returns the kind of the cause.
    #[doc(hidden)]
    pub async fn failure(&self) -> FaultCause {
        let mut failure = self.0.failure.cause.subscribe();
        loop {
            if let Some(cause) = failure.borrow_and_update().clone() {
                return cause;
            }
            if failure.changed().await.is_err() {
                // The sender lives in the cell, which `self` keeps.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Internal. Returns the supervisor for work whose panic must end this member.
    #[doc(hidden)]
    pub fn supervisor(&self) -> &tenure_tasks::Supervisor {
        &self.0.supervisor
    }

    /// Returns how many learners this member has promoted as the leader.
    pub fn learners_promoted(&self) -> u64 {
        self.0.promotions.made.load(Ordering::Relaxed)
    }

    /// Returns how many promotions this member has refused as the leader, by reason.
    pub fn promotions_refused(&self) -> [(&'static str, u64); 4] {
        self.0.promotions.by_reason()
    }

    /// Returns the count of open requests of network clients.
    pub fn open_requests(&self) -> &OpenRequests {
        &self.0.open_requests
    }

    /// Returns the scheduler of tasks on this member's threads.
    pub fn turns(&self) -> Arc<Turns> {
        Arc::clone(&self.0.turns)
    }

    /// Internal. Returns whether this member refuses writes that need space, because its disk is
    /// full or those of most other members are.
    #[doc(hidden)]
    pub fn lacks_room(&self) -> bool {
        self.0.lacks_room()
    }

    /// Internal. Returns the time since this member was opened.
    #[doc(hidden)]
    pub fn uptime(&self) -> std::time::Duration {
        self.0.opened_at.elapsed()
    }

    /// Returns the state of the data directory's disk.
    pub fn disk(&self) -> &Disk {
        &self.0.disk
    }

    /// Returns the connections to the other members, for the server that accepts theirs.
    pub fn peers(&self) -> &Peers {
        &self.0.peers
    }

    /// Returns the counters of each other member, for metrics.
    pub fn peer_stats(&self) -> Vec<(u64, Arc<PeerStats>)> {
        self.0.peers.stats()
    }

    /// Hands leadership over if this member leads. Then ends the tasks and the raft server, with
    /// everything applied flushed to disk. Requests fail with [`CellError::Stopped`] from now on.
    pub async fn stop(&self) {
        let status = self.0.raft.status();
        if status.is_leader && status.voters > 1 && !self.0.hand_over(0).await {
            tracing::warn!("nobody took over the leadership in time");
        }

        // Clients that disconnected while they waited for a lock are removed from its queue, if
        // possible.
        let _ = tokio::time::timeout(LEAVING_TIMEOUT, self.0.leaving.write()).await;

        self.0.tasks.lock().abort_all();
        let server = self.0.server.lock().take();
        if let Some(server) = server {
            // Stopping joins threads. It is cancelled only if the program ends meanwhile.
            let _ = tenure_tasks::spawn_blocking("stop", move || server.stop()).await;
        }
        self.0.peers.stop();

        // Compactions of the engine use the state on threads of their own, and one may have begun
        // just now.
        self.0.store.stop_compacting();
        drop(self.0.compacting.write().await);
        drop(self.0.leaving.write().await);
    }
}
