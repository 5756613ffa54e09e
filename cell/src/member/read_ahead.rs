//! Reads the keys of a round of commands side by side, while `apply` waits for the disk
//! (docs/design/storage.md, "Cold keys").
//!
//! `apply` runs one command after the other. A write reads its key's head, and for watchers the
//! previous value too. In a tenant that is larger than the memory, each write so waits for the disk
//! once, and all tenants wait behind it. The readers of this file bring those rows into the caches
//! meanwhile.
//!
//! What must hold: no result depends on a reader, and `apply` never waits for one. A member that
//! finds its rows in memory starts no reader. Only the first bytes of a command are read, because a
//! fatal command must strike on the thread that applies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use bytes::Bytes;
use crossbeam_channel::{Receiver, Sender};

/// Reads that may be under way at once. Eight reads of a millisecond exceed the 3,000 operations a
/// second of a usual cloud disk.
const READERS: usize = 8;

/// Commands of one round that may wait for a reader. `apply` reads for the others itself.
const QUEUED_MAX: usize = 4_096;

/// See the module's essay. Dropping it waits for the reads that are under way.
pub(crate) struct ReadAhead {
    shared: Arc<Shared>,
    readers: Option<Readers>,
}

struct Shared {
    /// Reads the rows that a command needs.
    read: Box<dyn Fn(&Bytes) + Send + Sync>,
    /// Returns a count that rises when the calling thread reads the disk.
    disk_reads: fn() -> u64,
    /// A thread has read the disk since the last round began.
    is_cold: AtomicBool,
}

struct Readers {
    queue: Sender<Bytes>,
    queued: Receiver<Bytes>,
    threads: Vec<JoinHandle<()>>,
}

impl ReadAhead {
    pub(crate) fn new(read: impl Fn(&Bytes) + Send + Sync + 'static, disk_reads: fn() -> u64) -> Self {
        let shared = Shared { read: Box::new(read), disk_reads, is_cold: AtomicBool::new(false) };
        ReadAhead { shared: Arc::new(shared), readers: None }
    }

    /// Calls `apply`, which runs these commands. The readers help if the last round read the disk.
    pub(crate) fn beside<'a, T>(&mut self, commands: impl Iterator<Item = &'a Bytes>, apply: impl FnOnce() -> T) -> T {
        // `apply` reads for the first command at once.
        let mut later = commands.skip(1).peekable();
        if later.peek().is_none() {
            return apply();
        }

        if self.shared.is_cold.swap(false, Ordering::Relaxed) {
            let readers = self.readers.get_or_insert_with(|| Readers::start(&self.shared));
            for command in later.take(QUEUED_MAX) {
                let _ = readers.queue.try_send(command.clone());
            }
        }

        let applied = self.shared.noting_disk_reads(apply);
        if let Some(readers) = &self.readers {
            readers.queued.try_iter().for_each(drop);
        }
        applied
    }
}

impl Shared {
    fn noting_disk_reads<T>(&self, work: impl FnOnce() -> T) -> T {
        let before = (self.disk_reads)();
        let result = work();
        if (self.disk_reads)() != before {
            self.is_cold.store(true, Ordering::Relaxed);
        }
        result
    }
}

impl Readers {
    /// Starts as many readers as the system allows, because `apply` needs none.
    fn start(shared: &Arc<Shared>) -> Self {
        let (queue, queued) = crossbeam_channel::bounded::<Bytes>(QUEUED_MAX);
        let start_one = |_| {
            let shared = Arc::clone(shared);
            let queued = queued.clone();
            let read_all = move || {
                for command in queued {
                    shared.noting_disk_reads(|| (shared.read)(&command));
                }
            };
            let started = tenure_tasks::spawn_thread("apply-ahead", read_all);
            started.inspect_err(|error| tracing::warn!(%error, "start a thread that reads ahead")).ok()
        };

        let threads = (0..READERS).filter_map(start_one).collect();
        Readers { queue, queued, threads }
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        let Some(Readers { queue, threads, .. }) = self.readers.take() else { return };
        drop(queue);
        for thread in threads {
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Barrier;

    use super::*;

    thread_local! {
        static DISK_READS: Cell<u64> = const { Cell::new(0) };
    }

    fn read_disk() {
        DISK_READS.set(DISK_READS.get() + 1);
    }

    fn commands(count: usize) -> Vec<Bytes> {
        vec![Bytes::new(); count]
    }

    #[test]
    fn rows_in_memory_start_no_reader() {
        let mut ahead = ReadAhead::new(|_| unreachable!(), || DISK_READS.get());
        for _ in 0..3 {
            assert_eq!(ahead.beside(commands(100).iter(), || 7), 7);
        }
        assert!(ahead.readers.is_none());
    }

    // The barrier opens only while all readers and `apply` wait at once.
    #[test]
    fn after_a_read_of_the_disk_all_readers_work_side_by_side() {
        let together = Arc::new(Barrier::new(READERS + 1));
        let of_readers = Arc::clone(&together);
        let mut ahead = ReadAhead::new(move |_| _ = of_readers.wait(), || DISK_READS.get());

        ahead.beside(commands(2).iter(), read_disk);
        ahead.beside(commands(READERS + 1).iter(), || together.wait());
        assert!(!ahead.shared.is_cold.load(Ordering::Relaxed), "nobody has read the disk since");
    }

    #[test]
    fn a_round_leaves_no_command_waiting() {
        let (release, released) = crossbeam_channel::bounded::<()>(0);
        let mut ahead = ReadAhead::new(move |_| _ = released.recv(), || DISK_READS.get());

        ahead.beside(commands(2).iter(), read_disk);
        ahead.beside(commands(2 * QUEUED_MAX).iter(), || ());
        assert!(ahead.readers.as_ref().unwrap().queued.is_empty());
        drop(release);
    }
}
