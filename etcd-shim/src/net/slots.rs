//! How many connections the listeners of a member may have open.
//!
//! Each connection takes memory and is an open file. The store and the other members get their
//! files first. The slots are as many as the rest of the files and the memory allow. Each listener
//! has some slots of its own, and all share what is left. So one listener may use nearly all slots,
//! as that of an etcd may, and its clients cannot shut out those of another. Without a free slot,
//! clients wait in the system's queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tenure_storage::RocksEngine;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

use crate::clients::{Clients, ConnectionUse};
use crate::http::services::Serves;
use tenure_cell::fairness::memory::MemoryBudget;

/// Most own slots of a listener for clients. They are lost to the other listeners.
const OWN_SLOTS_MAX: usize = 4_096;

/// Bytes that a client may send on one connection before the server has read any of them: the
/// memory for requests, within these bounds. The HTTP/2 library ends a connection whose unread
/// frames take more than half of it, and one stream may have 3 MiB of tiny frames.
const WINDOW_BYTES_MIN: u32 = 8 << 20;
const WINDOW_BYTES_MAX: u32 = 64 << 20;

/// Own slots of a listener for administrators or metrics.
const OPERATOR_SLOTS: usize = 16;

/// Time between two log lines about one listener that is full.
const SAY_PERIOD: Duration = Duration::from_secs(60);

/// The slots of all listeners. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ConnectionSlots {
    common: Arc<Semaphore>,
    /// Own slots of each listener for clients.
    own: usize,
    /// The free ones of those.
    of_listeners: Arc<Mutex<Vec<Arc<Semaphore>>>>,
    /// Most connections of such a listener.
    pub(crate) listener_max: usize,
    /// The HTTP/2 window of each connection.
    pub(crate) window_bytes: u32,
    files_max: usize,
    /// Why there are no more slots, with the next step.
    bound: &'static str,
}

impl ConnectionSlots {
    /// Divides the files of this process and its memory for connections among these listeners.
    pub(crate) fn of(memory: &MemoryBudget, for_clients: usize, for_operators: usize) -> Self {
        let files_max = getrlimit(Resource::Nofile).current.and_then(|files| usize::try_from(files).ok());
        let files_max = files_max.unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        ConnectionSlots {
            window_bytes: u32::try_from(memory.requests).unwrap_or(u32::MAX).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX),
            ..ConnectionSlots::within(files_max, memory.connections_max(), for_clients, for_operators)
        }
    }

    fn within(files_max: usize, connections_max: usize, for_clients: usize, for_operators: usize) -> Self {
        // The engine's files, and twice as many for the log, copies of the state, peers and
        // backups.
        let kept = 3 * usize::from(RocksEngine::open_files_max()) + for_clients + for_operators * OPERATOR_SLOTS;
        let files = files_max.saturating_sub(kept).max(files_max / 4);
        let (all, bound) = if files < connections_max {
            (files, "too few open files are allowed: raise the hard limit (ulimit -Hn, LimitNOFILE=)")
        } else {
            (connections_max, "the member has as many connections as its memory allows: give it more memory")
        };

        let own = (all / 2 / for_clients.max(1)).clamp(1, OWN_SLOTS_MAX);
        let common = all.saturating_sub(own * for_clients);
        ConnectionSlots {
            common: Arc::new(Semaphore::new(common)),
            own,
            of_listeners: Arc::default(),
            listener_max: own + common,
            window_bytes: WINDOW_BYTES_MAX,
            files_max,
            bound,
        }
    }

    /// Takes a slot for the second socket of a connection that is passed on to another cell.
    pub(crate) fn take_common(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.common).try_acquire_owned().ok()
    }

    pub(crate) fn of_listener(&self, serves: Serves) -> ListenerSlots {
        let own = if serves.is_for_operators() { OPERATOR_SLOTS } else { self.own };
        let own = Arc::new(Semaphore::new(own));
        if !serves.is_for_operators() {
            self.of_listeners.lock().push(Arc::clone(&own));
        }
        ListenerSlots { of_all: self.clone(), own, open: Arc::default(), said: None }
    }

    /// Lets metrics and the admin API see how many slots are taken.
    pub(crate) fn shown_by(self, clients: &Clients) -> Self {
        let slots = self.clone();
        clients.connection_use.get_or_init(|| Box::new(move || slots.used()));
        self
    }

    fn used(&self) -> ConnectionUse {
        let own = self.of_listeners.lock().iter().map(|own| own.available_permits()).min().unwrap_or(self.own);
        let open = self.listener_max - own - self.common.available_permits();
        ConnectionUse { open, most: self.listener_max, bound: self.bound }
    }
}

/// The slots that one listener may take.
pub(crate) struct ListenerSlots {
    of_all: ConnectionSlots,
    own: Arc<Semaphore>,
    /// Each slot holds a clone, so the clones count the connections.
    open: Arc<()>,
    said: Option<Instant>,
}

/// Held for as long as a connection is open.
pub(crate) type ConnectionSlot = (OwnedSemaphorePermit, Arc<()>);

impl ListenerSlots {
    /// Waits for a slot. The log says so if none is free, and so does `is_crowded` until two are.
    pub(crate) async fn take(&mut self, is_crowded: &AtomicBool) -> Result<ConnectionSlot, AcquireError> {
        // Unconstrained, so that only the lack of a slot makes it wait.
        if let Some(slot) = tokio::task::unconstrained(self.wait()).now_or_never() {
            is_crowded.store(false, Ordering::Relaxed);
            return slot;
        }

        is_crowded.store(true, Ordering::Relaxed);
        if self.said.is_none_or(|said| said.elapsed() >= SAY_PERIOD) {
            self.said = Some(Instant::now());
            let connections = Arc::strong_count(&self.open) - 1;
            let cause = self.of_all.bound;
            tracing::warn!(connections, "open-files-limit" = self.of_all.files_max, cause, "new clients wait");
        }
        self.wait().await
    }

    async fn wait(&self) -> Result<ConnectionSlot, AcquireError> {
        let permit = tokio::select! {
            biased;
            own = Arc::clone(&self.own).acquire_owned() => own,
            common = Arc::clone(&self.of_all.common).acquire_owned() => common,
        };
        Ok((permit?, Arc::clone(&self.open)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_listener_is_crowded_while_each_slot_is_taken_at_once() {
        let (mut slots, is_crowded) =
            (ConnectionSlots::within(0, 0, 1, 0).of_listener(Serves::Admin), AtomicBool::new(false));
        let mut taken: Vec<_> = std::iter::from_fn(|| slots.take(&is_crowded).now_or_never()).collect();
        assert!(is_crowded.load(Ordering::Relaxed));
        taken.clear();
        drop(slots.take(&is_crowded).await.unwrap());
        assert!(!is_crowded.load(Ordering::Relaxed));
    }

    #[tokio::test]
    async fn all_listeners_together_stay_within_the_memory_and_each_keeps_some_slots() {
        let (slots, is_crowded) = (ConnectionSlots::within(1 << 20, 800, 4, 1), AtomicBool::new(false));
        let take_all = |_| {
            let mut slots = slots.of_listener(Serves::Everything);
            std::iter::from_fn(|| slots.take(&is_crowded).now_or_never()).collect::<Vec<_>>()
        };
        let taken = [0, 1, 2, 3].map(take_all);
        assert_eq!((slots.used().open, slots.used().most), (500, 500));
        assert_eq!(taken.map(|taken| taken.len()), [500, 100, 100, 100]);
        assert_eq!(slots.used().open, 0);
    }

    #[test]
    fn a_listener_takes_nearly_all_that_the_files_and_the_memory_allow() {
        let most = |files, connections_max| ConnectionSlots::within(files, connections_max, 2, 1).listener_max;
        assert!(most(1 << 20, 75_000) >= 70_000);
        assert!(most(10_000, 75_000) < 10_000);
    }
}
