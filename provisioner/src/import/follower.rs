//! The task that watches an etcd and puts its changes into a queue.

use std::collections::HashSet;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_etcd_client::{Etcd, EtcdAddress, EtcdChange, EtcdError, EtcdEvents};
use tenure_storage::key_value::KeyValue;
use tenure_storage::{LeaseId, PastChange, Piece, Revision};
use tokio::task::JoinHandle;

use crate::held_ttl::in_copy;
use crate::import::ChangeQueue;
use crate::selection::{KeySelection, Unselectable, lease_of};

/// Pause before the etcd is connected again.
const PAUSE: Duration = Duration::from_secs(1);

/// Why an etcd cannot be followed any further.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    #[error("the etcd has compacted its history before revision {0}, which the copy still needed")]
    Compacted(i64),
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error("{0} belongs to another cluster now: name members of one etcd with --from")]
    OtherCluster(String),
    #[error("the change at revision {0} is of the prefix alone, so no key is left of it: leave out --strip-prefix")]
    Selection(i64),
    #[error("write the queue: {0}: name another directory with --spool")]
    ChangeQueue(#[from] io::Error),
    #[error("the task that follows the etcd has failed: {0}: give the command again")]
    Task(#[from] tokio::task::JoinError),
}

/// Where a watch begins.
#[derive(Clone, Copy, Debug)]
pub struct WatchStart(Revision);

impl WatchStart {
    /// All changes of this revision and before are known.
    pub fn after_revision(revision: i64) -> WatchStart {
        WatchStart(Revision { main: revision, sub: u32::MAX })
    }

    /// This change and those before it are known, and maybe not all of its revision.
    pub fn after_change(change: Revision) -> WatchStart {
        WatchStart(change)
    }

    /// Returns the revision from which the etcd is watched.
    fn watched(self) -> i64 {
        let is_whole = self.0.sub == u32::MAX;
        let revision = if is_whole { self.0.main } else { self.0.main - 1 };
        revision.max(1)
    }
}

/// How far the watch is.
#[derive(Clone, Copy, Debug)]
pub struct Followed {
    /// All changes up to this revision are in the queue, or were taken from it.
    pub revision: i64,
    /// The last revision that changed one of the tenant's keys, and when it arrived. 0: none has.
    /// Deletions in a kine do not count, because a kine deletes expired keys one by one.
    pub changed: i64,
    pub changed_at: Instant,
}

/// A running watch. It ends when this is dropped.
pub struct Follower {
    task: JoinHandle<FollowError>,
    state: Arc<State>,
}

struct State {
    followed: Mutex<Followed>,
    /// Leases that the cell has, or will have with the queue.
    leases: Mutex<HashSet<i64>>,
    /// Why the etcd cannot be reached at present.
    trouble: Mutex<Option<String>>,
    /// The queue has changes from a later connection, which may lead to another database.
    has_new_feeder: AtomicBool,
}

struct Watcher {
    address: EtcdAddress,
    cluster_id: u64,
    selection: KeySelection,
    after: WatchStart,
    queue: ChangeQueue,
    state: Arc<State>,
    /// The connection was lost since the last change.
    was_cut_off: bool,
}

impl Follower {
    /// Follows the etcd with this id. Where members are lost, it goes on with others, or when they
    /// are back.
    pub fn start(
        address: EtcdAddress,
        cluster_id: u64,
        selection: KeySelection,
        after: WatchStart,
        queue: ChangeQueue,
    ) -> Follower {
        let followed = Followed { revision: after.0.main, changed: 0, changed_at: Instant::now() };
        let state = State {
            followed: Mutex::new(followed),
            leases: Mutex::default(),
            trouble: Mutex::default(),
            has_new_feeder: AtomicBool::new(false),
        };
        let state = Arc::new(state);

        let watcher =
            Watcher { address, cluster_id, selection, after, queue, state: Arc::clone(&state), was_cut_off: false };
        Follower { task: tokio::spawn(watcher.run()), state }
    }

    pub fn followed(&self) -> Followed {
        *self.state.followed.lock()
    }

    pub fn trouble(&self) -> Option<String> {
        self.state.trouble.lock().clone()
    }

    /// Returns whether changes have come through a new connection since the last call.
    pub(crate) fn take_new_feeder(&self) -> bool {
        self.state.has_new_feeder.swap(false, Ordering::AcqRel)
    }

    /// Adds leases that the cell has without the queue.
    pub fn know_leases(&self, leases: impl IntoIterator<Item = i64>) {
        self.state.leases.lock().extend(leases);
    }

    /// Returns the leases that the cell has once the queue is written.
    pub fn known_leases(&self) -> HashSet<i64> {
        self.state.leases.lock().clone()
    }

    /// Returns why the watch has ended. This may be cancelled and called again until it returns.
    pub async fn ended(&mut self) -> FollowError {
        (&mut self.task).await.unwrap_or_else(FollowError::from)
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Watcher {
    async fn run(mut self) -> FollowError {
        loop {
            let Err(error) = self.watch().await;
            let may_pass = matches!(&error, FollowError::Etcd(error) if error.may_pass());
            if !may_pass {
                return error;
            }

            *self.state.trouble.lock() = Some(error.to_string());
            self.was_cut_off = true;
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn watch(&mut self) -> Result<Infallible, FollowError> {
        let etcd = Etcd::connect(&self.address).await?;
        if etcd.cluster_id != self.cluster_id {
            return Err(FollowError::OtherCluster(etcd.endpoint().to_string()));
        }

        let mut watch = etcd.watch(self.after.watched()).await?;
        *self.state.trouble.lock() = None;

        loop {
            match watch.next().await? {
                EtcdEvents::Compacted(revision) => return Err(FollowError::Compacted(revision)),
                EtcdEvents::Changes(changes) => self.take(&etcd, changes).await?,
            }
        }
    }

    /// Adds whole revisions to the queue.
    async fn take(&mut self, etcd: &Etcd, changes: Vec<EtcdChange>) -> Result<(), FollowError> {
        let mut piece = Piece::default();
        let mut last = Revision { main: 0, sub: 0 };
        for change in changes {
            let main = change.mod_revision;
            last = Revision { main, sub: if main == last.main { last.sub + 1 } else { 0 } };
            if last <= self.after.0 {
                continue;
            }
            let selected = self.selection.select(past_change(last, &change));
            piece.changes.extend(selected.map_err(|Unselectable| FollowError::Selection(main))?);
        }

        let named: HashSet<i64> = piece.changes.iter().filter_map(lease_of).map(|lease| lease.0).collect();
        let unknown: Vec<i64> = {
            let known = self.state.leases.lock();
            named.into_iter().filter(|lease| !known.contains(lease)).collect()
        };

        // A lease that has ended meanwhile is not there. The deletion of its keys will follow.
        let granted = etcd.granted_ttls(unknown).await?;
        piece.leases = granted.iter().map(|(id, ttl_seconds)| (LeaseId(*id), in_copy(*ttl_seconds))).collect();

        if !piece.changes.is_empty() {
            let was_cut_off = std::mem::take(&mut self.was_cut_off);
            self.state.has_new_feeder.fetch_or(was_cut_off, Ordering::AcqRel);
            self.queue.add(&piece)?;
        }
        self.state.leases.lock().extend(granted.into_iter().map(|(id, _)| id));
        self.after = WatchStart::after_revision(last.main.max(self.after.0.main));

        let mut followed = self.state.followed.lock();
        followed.revision = self.after.0.main;
        if let Some(change) = piece.changes.iter().rfind(|change| !(change.is_tombstone && etcd.is_kine())) {
            followed.changed = change.at.main;
            followed.changed_at = Instant::now();
        }
        Ok(())
    }
}

pub(crate) fn past_change(at: Revision, change: &EtcdChange) -> PastChange {
    let EtcdChange { is_deletion, key, create_revision, mod_revision, version, value, lease } = change;
    let stored = if *is_deletion {
        key.clone()
    } else {
        let (create_revision, mod_revision, version) = (*create_revision, *mod_revision, *version);
        KeyValue { key, create_revision, mod_revision, version, value, lease: *lease }.encode()
    };
    PastChange { at, is_tombstone: *is_deletion, stored }
}
