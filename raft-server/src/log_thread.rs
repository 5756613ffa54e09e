//! The log thread: writes and syncs what raft wants durable, while raft's thread fills the next
//! batch.
//!
//! Everything that is queued during one sync goes into the next as a single write, so there are
//! never more syncs than the disk can do. The queue never blocks raft's thread. Its limits are
//! elsewhere: no batch starts at `inflight_batches_max`, and entries from peers are dropped on
//! arrival while [`WriteQueue::bytes`] exceeds `append_queue_bytes_max`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;

use parking_lot::{Condvar, Mutex};
use tenure_storage::Fault;

use crate::log::{Log, LogWrite, entry_bytes};
use crate::metrics::Metrics;
use crate::position::Position;
use crate::snapshot::Install;

/// Work that raft's thread gives to the log thread.
#[derive(Default)]
pub(crate) struct WriteQueue {
    state: Mutex<QueuedWrites>,
    bell: Condvar,
}

/// Everything that is queued, as one piece of work.
#[derive(Default)]
pub(crate) struct QueuedWrites {
    write: LogWrite,
    write_bytes: usize,
    /// Number of the newest `Ready` contained in `write`; 0: none.
    ready_number: u64,
    truncate: Option<Position>,
    /// Hear when `truncate` is durable. One for each thread that waits in a purge.
    truncate_waiters: Vec<Sender<()>>,
    /// Written last: the note of a snapshot that is to be installed.
    install: Option<Install>,
    stopping: bool,
}

impl WriteQueue {
    /// Queues what the `Ready` with this number wants durable.
    pub(crate) fn push(&self, ready_number: u64, write: LogWrite) {
        let mut queued = self.state.lock();
        queued.write_bytes += write.entries.iter().map(entry_bytes).sum::<usize>();
        queued.write.merge(write);
        queued.ready_number = ready_number;
        self.bell.notify_one();
    }

    /// Queues the removal of the entries up to `through`, after the writes queued so far. A later
    /// call replaces this one.
    pub(crate) fn push_truncate(&self, through: Position) {
        self.state.lock().truncate = Some(through);
        self.bell.notify_one();
    }

    /// Does the same as [`WriteQueue::push_truncate`], and tells `done` once that is durable.
    pub(crate) fn push_truncate_and_tell(&self, through: Position, done: Sender<()>) {
        let mut queued = self.state.lock();
        queued.truncate = Some(through);
        queued.truncate_waiters.push(done);
        self.bell.notify_one();
    }

    /// Queues the note of a snapshot that is about to be installed, after the writes queued so far.
    /// Nothing may be queued after it until the snapshot is installed.
    pub(crate) fn push_install(&self, install: Install) {
        self.state.lock().install = Some(install);
        self.bell.notify_one();
    }

    /// Returns the bytes of queued entries.
    pub(crate) fn bytes(&self) -> usize {
        self.state.lock().write_bytes
    }

    /// Returns whether nothing is queued. For a driver that steps the threads itself.
    #[cfg(test)]
    pub(crate) fn is_idle(&self) -> bool {
        let queued = self.state.lock();
        queued.ready_number == 0 && queued.truncate.is_none() && queued.install.is_none()
    }

    /// Ends the log thread once the queue is empty.
    pub(crate) fn stop(&self) {
        self.state.lock().stopping = true;
        self.bell.notify_one();
    }

    /// Waits for work and takes all of it. `None`: stopped, and nothing is left.
    pub(crate) fn take(&self) -> Option<QueuedWrites> {
        let mut queued = self.state.lock();
        loop {
            if queued.ready_number != 0 || queued.truncate.is_some() || queued.install.is_some() {
                let stopping = queued.stopping;
                return Some(std::mem::replace(&mut *queued, QueuedWrites { stopping, ..QueuedWrites::default() }));
            }
            if queued.stopping {
                return None;
            }
            self.bell.wait(&mut queued);
        }
    }
}

/// Writes and syncs. Raft's thread calls this too, if nothing waits for it meanwhile; see the essay
/// of [`node`](crate::node).
///
/// # Errors
/// A fault of the log. The member must stop.
pub(crate) fn write(log: &Log, metrics: &Metrics, write: &LogWrite) -> Result<(), Fault> {
    let done = log.store().append(write)?;
    metrics.wal_fsync_duration.observe(done.sync);
    metrics.wal_write_duration.observe(done.write);
    metrics.wal_write_bytes.fetch_add(done.bytes, Ordering::Relaxed);
    if let Some(last) = write.entries.last() {
        log.mark_persisted(Position { index: last.index, term: last.term });
    }
    Ok(())
}

/// Notice of the log thread to the other threads.
pub(crate) enum Written {
    /// The `Ready` with this number and all earlier ones are durable.
    Ready(u64),
    /// The log has noted that this snapshot is being installed.
    Install(Install),
}

/// Runs until the queue is stopped. Calls `tell` after each piece that is durable.
///
/// # Errors
/// A fault of the log. The member must stop.
pub(crate) fn run(
    queue: &WriteQueue,
    log: &Arc<Log>,
    metrics: &Metrics,
    mut tell: impl FnMut(Written),
) -> Result<(), Fault> {
    while let Some(work) = queue.take() {
        carry_out(work, log, metrics, &mut tell)?;
    }
    Ok(())
}

/// Does a piece of work that was taken from the queue.
///
/// # Errors
/// Same as [`run`].
pub(crate) fn carry_out(
    work: QueuedWrites,
    log: &Log,
    metrics: &Metrics,
    tell: &mut impl FnMut(Written),
) -> Result<(), Fault> {
    if work.ready_number != 0 {
        write(log, metrics, &work.write)?;
        tell(Written::Ready(work.ready_number));
    }
    if let Some(through) = work.truncate {
        log.store().truncate(through)?;
        for done in work.truncate_waiters {
            let _ = done.send(());
        }
    }
    if let Some(install) = work.install {
        log.store().begin_install(install.at, &install.conf)?;
        tell(Written::Install(install));
    }
    Ok(())
}
