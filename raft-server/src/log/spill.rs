//! Old entries that only lagging members need, outside the log's store
//! (docs/design/replication.md, "The log for absent members").
//!
//! The store has each of its entries in memory, and reads all its files at a start. So a thread
//! *spills* such entries: it copies them into plain files ([`SpillFile`]), and then truncates the
//! store. Readers see one log.
//!
//! What must hold: the state has every spilled entry durably. So the files need no sync, and a
//! start removes them. The files are contiguous, and end where the store begins.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::thread::JoinHandle;

use parking_lot::{Mutex, RwLock};
use raft::eraftpb::Entry;
use tenure_storage::Fault;

use super::spill_file::{SpillFile, SpillWriter};
use super::store::{Appended, LogStore, LogWrite, Recovered};
use crate::position::{Conf, Position};

/// Entries that are read and written together, and the size of a file at most.
const BLOCK_BYTES: u64 = 256 << 10;
pub(crate) const FILE_BYTES_MAX: u64 = 64 << 20;

/// Bytes that the thread reads ahead of a member that catches up. Raft may ask for more only at its
/// next heartbeat.
const READ_AHEAD_BYTES: u64 = 16 << 20;

/// A store with its spilled entries.
pub(crate) struct SpillingLog {
    spill: Arc<Spill>,
    /// Wakes the thread. Dropped to end it.
    asks: Option<SyncSender<()>>,
    thread: Option<JoinHandle<()>>,
}

struct Spill {
    store: Box<dyn LogStore>,
    dir: PathBuf,
    /// Locked for reading during each read, so that no truncation takes its entries.
    files: RwLock<Files>,
    /// Locked while the store is truncated, so that truncations keep their order.
    truncating: Mutex<()>,
    /// The thread spills up to this index.
    wanted_index: AtomicU64,
    /// The thread reads ahead from this index. 0: nobody waits.
    awaited_index: AtomicU64,
    /// The index from which the thread has last read ahead, with or without success.
    fetched_index: AtomicU64,
    /// Locked while the thread works, and may have an unfinished file.
    working: Mutex<()>,
    /// Files that the thread has yet to remove.
    unneeded: Mutex<Vec<Arc<SpillFile>>>,
}

#[derive(Default)]
struct Files {
    spilled: VecDeque<Arc<SpillFile>>,
    /// The store has the entries after this index.
    stored_after: u64,
}

impl Files {
    /// Returns the file that has this index, and the later ones.
    fn from(&self, index: u64) -> impl Iterator<Item = &Arc<SpillFile>> {
        self.spilled.range(self.spilled.partition_point(|file| file.last().index < index)..)
    }
}

impl SpillingLog {
    /// The caller removes the files of an earlier run from `dir`.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub(crate) fn new(store: impl LogStore, dir: PathBuf) -> io::Result<Self> {
        let spill = Arc::new(Spill {
            store: Box::new(store),
            dir,
            files: RwLock::default(),
            truncating: Mutex::new(()),
            wanted_index: AtomicU64::new(0),
            awaited_index: AtomicU64::new(0),
            fetched_index: AtomicU64::new(0),
            working: Mutex::new(()),
            unneeded: Mutex::default(),
        });

        let (asks, asked) = sync_channel(1);
        let of_thread = Arc::clone(&spill);
        let thread = tenure_tasks::spawn_thread("log-spill", move || of_thread.run(&asked))?;
        Ok(SpillingLog { spill, asks: Some(asks), thread: Some(thread) })
    }

    /// Never waits, because a pending request is enough.
    fn ask(&self) {
        if let Some(asks) = &self.asks {
            let _ = asks.try_send(());
        }
    }

    /// Gives up the files through an index. Returns whether the store still has that index.
    fn forget_through(&self, index: u64) -> bool {
        let mut files = self.spill.files.write();
        let count = files.spilled.partition_point(|file| file.last().index <= index);
        if count > 0 {
            self.spill.unneeded.lock().extend(files.spilled.drain(..count));
            self.ask();
        }

        files.stored_after = files.stored_after.max(index);
        files.stored_after == index
    }
}

impl Drop for SpillingLog {
    fn drop(&mut self) {
        drop(self.asks.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Spill {
    fn run(&self, asked: &Receiver<()>) {
        while asked.recv().is_ok() {
            if let Err(error) = self.work(asked) {
                tracing::warn!(%error, "move old entries out of the raft log; they stay there until the next attempt");
            }
        }
    }

    /// Does what is asked, one block at a time, so that a reader waits for no whole file.
    fn work(&self, asked: &Receiver<()>) -> Result<(), Fault> {
        let _working = self.working.lock();
        let mut writer: Option<SpillWriter> = None;
        while asked.try_recv() != Err(TryRecvError::Disconnected) {
            self.remove_unneeded();
            self.read_ahead();

            let files = self.files.read();
            // A truncation has taken the file's first entries.
            writer.take_if(|writer| writer.first_index() <= files.stored_after);
            let next_index = writer.as_ref().map_or(files.stored_after, SpillWriter::last_index) + 1;
            let wanted_index = self.wanted_index.load(Ordering::Relaxed);
            if next_index > wanted_index {
                return Ok(());
            }
            let entries = self.store.entries(next_index, wanted_index + 1, BLOCK_BYTES)?;
            drop(files);

            let mut file = match writer.take() {
                Some(file) => file,
                None => SpillWriter::create(&self.dir, next_index)?,
            };
            file.append(&entries)?;
            if file.last_index() == wanted_index || file.bytes() >= FILE_BYTES_MAX {
                self.replace_in_store(file.finish())?;
            } else {
                writer = Some(file);
            }
        }
        Ok(())
    }

    fn replace_in_store(&self, file: SpillFile) -> Result<(), Fault> {
        let _truncating = self.truncating.lock();
        let last = file.last();
        {
            let mut files = self.files.write();
            if file.first_index() <= files.stored_after {
                self.unneeded.lock().push(Arc::new(file));
                return Ok(());
            }
            files.spilled.push_back(Arc::new(file));
            files.stored_after = last.index;
        }
        self.store.truncate(last)
    }

    /// A file stays in the list until it is gone, so that a purge does not end before.
    fn remove_unneeded(&self) {
        let last = || self.unneeded.lock().last().cloned();
        while let Some(file) = last() {
            file.remove();
            self.unneeded.lock().retain(|other| !Arc::ptr_eq(other, &file));
        }
    }

    fn read_ahead(&self) {
        let index = self.awaited_index.swap(0, Ordering::Relaxed);
        if index == 0 {
            return;
        }

        let files: Vec<_> = self.files.read().from(index).take(2).cloned().collect();
        let mut left_bytes = READ_AHEAD_BYTES;
        for file in files {
            // The read that follows meets the same error, and reports it.
            left_bytes -= file.read_ahead(index, left_bytes).unwrap_or(left_bytes);
        }
        self.fetched_index.store(index, Ordering::Relaxed);
    }
}

impl LogStore for SpillingLog {
    fn recover(&self) -> Result<Recovered, Fault> {
        let recovered = self.spill.store.recover()?;
        self.spill.files.write().stored_after = recovered.truncated.index;
        Ok(recovered)
    }

    fn bootstrap(&self, member_id: u64, at: Position, conf: &Conf) -> Result<(), Fault> {
        self.spill.store.bootstrap(member_id, at, conf)
    }

    fn append(&self, write: &LogWrite) -> Result<Appended, Fault> {
        // Otherwise spilled files would stay, and purges would never end.
        if self.thread.as_ref().is_some_and(JoinHandle::is_finished) {
            return Err(io::Error::other("the thread log-spill has panicked: start this member again").into());
        }
        self.spill.store.append(write)
    }

    fn entries(&self, low: u64, high: u64, bytes_max: u64) -> Result<Vec<Entry>, Fault> {
        let files = self.spill.files.read();
        match files.from(low).next() {
            Some(file) => file.entries(low, high, bytes_max),
            None => self.spill.store.entries(low, high, bytes_max),
        }
    }

    fn truncate(&self, through: Position) -> Result<(), Fault> {
        let _truncating = self.spill.truncating.lock();
        if self.forget_through(through.index) { self.spill.store.truncate(through) } else { Ok(()) }
    }

    fn begin_install(&self, at: Position, conf: &Conf) -> Result<(), Fault> {
        self.spill.store.begin_install(at, conf)
    }

    fn cancel_install(&self) -> Result<(), Fault> {
        self.spill.store.cancel_install()
    }

    fn finish_install(&self, at: Position, conf: &Conf) -> Result<(), Fault> {
        let _truncating = self.spill.truncating.lock();
        self.forget_through(at.index);
        self.spill.store.finish_install(at, conf)
    }

    fn disk_bytes(&self) -> u64 {
        let spilled_bytes: u64 = self.spill.files.read().spilled.iter().map(|file| file.bytes()).sum();
        self.spill.store.disk_bytes() + spilled_bytes
    }

    fn seal(&self) -> Result<Option<u64>, Fault> {
        self.spill.store.seal()
    }

    fn purge(&self) -> Result<bool, Fault> {
        let has_spilled = !self.spill.files.read().spilled.is_empty();
        if has_spilled || self.spill.working.is_locked() || !self.spill.unneeded.lock().is_empty() {
            return Ok(false);
        }
        self.spill.store.purge()
    }

    fn spill(&self, through_index: u64) {
        self.spill.wanted_index.fetch_max(through_index, Ordering::Relaxed);
        self.ask();
    }

    fn is_at_hand(&self, index: u64, bytes: u64) -> bool {
        let Some(file) = self.spill.files.read().from(index).next().cloned() else { return true };
        let was_fetched = self.spill.fetched_index.load(Ordering::Relaxed) == index;
        self.spill.awaited_index.store(index, Ordering::Relaxed);
        self.ask();
        was_fetched || file.is_cached(index, bytes)
    }

    fn spilled_term(&self, index: u64) -> Option<u64> {
        self.spill.files.read().from(index).next()?.term_at(index)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::log::{Log, MemoryLog};

    fn entry(index: u64) -> Entry {
        let data = vec![index as u8; (index as usize * 7_919) % 90_000];
        Entry { index, term: 1 + index / 10, data: data.into(), ..Entry::default() }
    }

    fn at(index: u64) -> Position {
        Position { index, term: entry(index).term }
    }

    fn log_through(last_index: u64, dir: &std::path::Path) -> SpillingLog {
        let log = SpillingLog::new(MemoryLog::default(), dir.to_path_buf()).unwrap();
        log.bootstrap(1, at(1), &Conf::default()).unwrap();
        log.recover().unwrap();
        log.append(&LogWrite { entries: (2..=last_index).map(entry).collect(), ..LogWrite::default() }).unwrap();
        log
    }

    fn read(log: &SpillingLog, low: u64, high: u64) -> Vec<Entry> {
        let mut entries = Vec::new();
        while low + (entries.len() as u64) < high {
            entries.extend(log.entries(low + entries.len() as u64, high, 100_000).unwrap());
        }
        entries
    }

    fn wait_until(is_so: impl Fn() -> bool) {
        while !is_so() {
            std::thread::yield_now();
        }
    }

    proptest! {
        // The thread works meanwhile.
        #[test]
        fn readers_see_one_log(steps in prop::collection::vec((0..15u64, 0..12u64), 1..10)) {
            let dir = tempfile::tempdir().unwrap();
            let log = log_through(150, dir.path());
            let (mut spilled, mut truncated) = (1, 1);
            for (more_spilled, more_truncated) in steps {
                spilled += more_spilled;
                log.spill(spilled);
                truncated += more_truncated;
                log.truncate(at(truncated)).unwrap();
                prop_assert!(read(&log, truncated + 1, 151) == (truncated + 1..151).map(entry).collect::<Vec<_>>());
            }

            wait_until(|| log.spill.store.recover().unwrap().truncated == at(spilled.max(truncated)));
            prop_assert!(read(&log, truncated + 1, 151) == (truncated + 1..151).map(entry).collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_lost_file_costs_a_snapshot_and_no_member() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(log_through(50, dir.path()));
        let log = Log::new(store.clone(), store.recover().unwrap(), 0, 1);
        log.spill_through(40);
        wait_until(|| store.spill.store.recover().unwrap().truncated == at(40));
        std::fs::remove_file(dir.path().join("log-2")).unwrap();

        assert!((2..=50).all(|index| log.term_at(index).unwrap() == Some(at(index).term)));
        assert_eq!((log.whole_after(), log.entries_between(5, 51, 0).unwrap(), log.whole_after()), (1, None, 40));
    }

    #[test]
    fn a_log_whose_thread_has_ended_stops_its_member() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = log_through(50, dir.path());
        drop(log.asks.take());
        wait_until(|| log.append(&LogWrite::default()).is_err());
    }

    #[test]
    fn a_purge_ends_only_when_no_file_is_left() {
        let dir = tempfile::tempdir().unwrap();
        let log = log_through(50, dir.path());
        log.spill(40);
        wait_until(|| log.spill.store.recover().unwrap().truncated == at(40));
        log.truncate(at(30)).unwrap();
        assert!(!log.purge().unwrap(), "the file still has the truncated entries");

        log.truncate(at(40)).unwrap();
        wait_until(|| log.purge().unwrap());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
