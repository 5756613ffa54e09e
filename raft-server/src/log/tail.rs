//! [`Log`]: a store with its newest entries in memory, as raft and the apply thread read it.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use parking_lot::Mutex;
use raft::eraftpb::{Entry, EntryType, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, StorageError};
use tenure_storage::Fault;

use super::store::{LogStore, Recovered, entry_bytes};
use crate::position::{Conf, Position};
use crate::snapshot::Outgoing;

/// Read by raft and by the apply thread, written by raft's thread. See the essay of [`log`](super).
pub(crate) struct Log {
    store: Arc<dyn LogStore>,
    /// Held while a few references are copied, never during a read of the disk.
    tail: Mutex<Tail>,
    cache_bytes_max: usize,
    start: (HardState, Conf),
    /// Snapshot that raft sends to members that lag too far behind.
    pub(crate) outgoing: Arc<Outgoing>,
}

struct Tail {
    truncated: Position,
    /// The entries through this index stay only for other members.
    spilled_index: u64,
    /// A spilled entry up to this index could not be read.
    unreadable_index: u64,
    /// Contiguous, up to `last_index`. May begin after `truncated.index + 1`; the entries in
    /// between are on disk only.
    entries: VecDeque<Entry>,
    entries_bytes: usize,
    last_index: u64,
    /// Everything up to here is on disk as it is here, so it may leave `entries`.
    persisted_index: u64,
    growth: Growth,
}

/// Bytes of the log from an index on, counted in coarse steps so that the count costs nothing.
#[derive(Default)]
struct Growth {
    total_bytes: u64,
    /// Steps, oldest first: last index, and total bytes at its end.
    steps: VecDeque<(u64, u64)>,
    truncated_bytes: u64,
    step_bytes: u64,
}

impl Growth {
    fn add(&mut self, index: u64, bytes: u64) {
        self.total_bytes += bytes;
        let end = self.steps.back().map_or(self.truncated_bytes, |step| step.1);
        if self.total_bytes - end >= self.step_bytes {
            self.steps.push_back((index, self.total_bytes));
        }
    }

    /// Returns the bytes appended up to `index`, or up to one step less.
    fn bytes_through(&self, index: u64) -> u64 {
        let through = self.steps.range(..self.steps.partition_point(|(end, _)| *end <= index)).next_back();
        through.map_or(self.truncated_bytes, |(_, bytes)| *bytes)
    }

    fn truncate(&mut self, through: u64) {
        while let Some(&(index, bytes)) = self.steps.front() {
            if index > through {
                break;
            }
            self.truncated_bytes = bytes;
            self.steps.pop_front();
        }
    }
}

impl Log {
    /// `recovered`: content of the store, with the hard state that raft shall begin with.
    /// `step_bytes`: precision of [`Log::bytes_after`].
    pub(crate) fn new(store: Arc<dyn LogStore>, recovered: Recovered, cache_bytes_max: usize, step_bytes: u64) -> Self {
        let Recovered { hard_state, conf, truncated, last_index, .. } = recovered;
        // The bytes of an earlier run count as much as the size of its files, so that a log over
        // its limit is truncated soon.
        let mut growth = Growth { step_bytes, ..Growth::default() };
        if last_index > truncated.index {
            growth.total_bytes = store.disk_bytes();
            growth.steps.push_back((last_index, growth.total_bytes));
        }
        let (entries, entries_bytes) = (VecDeque::new(), 0);
        let tail = Tail {
            truncated,
            spilled_index: 0,
            unreadable_index: 0,
            entries,
            entries_bytes,
            last_index,
            persisted_index: last_index,
            growth,
        };
        Log { store, tail: Mutex::new(tail), cache_bytes_max, start: (hard_state, conf), outgoing: Arc::default() }
    }

    pub(crate) fn store(&self) -> &dyn LogStore {
        &*self.store
    }

    /// Returns how many entries are in memory.
    #[cfg(test)]
    pub(crate) fn cached_entries(&self) -> usize {
        self.tail.lock().entries.len()
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.tail.lock().last_index
    }

    pub(crate) fn truncated(&self) -> Position {
        self.tail.lock().truncated
    }

    /// Makes the entries readable, and replaces what the log holds from the index of the first one
    /// on. They are not durable yet.
    ///
    /// # Panics
    /// If there would be a gap, or if a truncated entry would be replaced.
    pub(crate) fn append(&self, entries: &[Entry]) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        let mut tail = self.tail.lock();
        assert!(first.index > tail.truncated.index, "truncated entries are committed");
        assert!(first.index <= tail.last_index + 1, "entries are contiguous");
        while tail.entries.back().is_some_and(|entry| entry.index >= first.index) {
            let replaced = tail.entries.pop_back().expect("the back was there");
            tail.entries_bytes -= entry_bytes(&replaced);
        }
        tail.persisted_index = tail.persisted_index.min(first.index - 1);
        let bytes: usize = entries.iter().map(entry_bytes).sum();
        tail.entries.extend(entries.iter().cloned());
        tail.entries_bytes += bytes;
        tail.last_index = last.index;
        tail.growth.add(last.index, bytes as u64);
        tail.evict(self.cache_bytes_max);
    }

    /// Records that the store has everything up to `last`. No effect if that entry was replaced
    /// meanwhile.
    pub(crate) fn mark_persisted(&self, last: Position) {
        let mut tail = self.tail.lock();
        if tail.cached(last.index).is_some_and(|entry| entry.term == last.term) {
            tail.persisted_index = tail.persisted_index.max(last.index);
            tail.evict(self.cache_bytes_max);
        }
    }

    /// Frees the memory of the entries before `index`, which nobody is expected to read again, down
    /// to `kept_bytes`. They stay on the disk.
    pub(crate) fn release_before(&self, index: u64, kept_bytes: usize) {
        let mut tail = self.tail.lock();
        let through = index.min(tail.persisted_index).saturating_sub(1);
        tail.evict_through(through, kept_bytes);
    }

    /// Returns the entries in `[low, high)`. Ends after the entry that reaches `bytes_max`, so
    /// there is at least one. `Ok(None)`: `low` is truncated.
    ///
    /// # Errors
    /// A [`Fault`] if the disk cannot be read.
    pub(crate) fn entries_between(&self, low: u64, high: u64, bytes_max: u64) -> Result<Option<Vec<Entry>>, Fault> {
        let from_disk_until = {
            let tail = self.tail.lock();
            if low <= tail.truncated.index.max(tail.unreadable_index) {
                return Ok(None);
            }
            assert!(low < high && high <= tail.last_index + 1, "entries {low}..{high} of ..={}", tail.last_index);
            let cached_from = tail.entries.front().map_or(tail.last_index + 1, |entry| entry.index);
            if low >= cached_from {
                return Ok(Some(tail.copy(low, high, bytes_max)));
            }
            high.min(cached_from)
        };
        // Ends where the tail begins. The caller asks again for the rest, as it must for
        // `bytes_max`.
        self.store.entries(low, from_disk_until, bytes_max).map(Some).or_else(|fault| self.give_up_spilled(low, fault))
    }

    /// This member does not need a spilled entry, so it goes on without one that cannot be read.
    fn give_up_spilled(&self, index: u64, fault: Fault) -> Result<Option<Vec<Entry>>, Fault> {
        let mut tail = self.tail.lock();
        if index > tail.spilled_index {
            return Err(fault);
        }

        tracing::warn!(%fault, "read old entries of the raft log; the member that lags gets a snapshot");
        tail.unreadable_index = tail.spilled_index;
        Ok(None)
    }

    /// Returns the index after which all entries can be sent.
    pub(crate) fn whole_after(&self) -> u64 {
        let tail = self.tail.lock();
        tail.truncated.index.max(tail.unreadable_index)
    }

    /// Reads the entries up to this durable one from the disk, which checks them. Spilled entries
    /// are left out, because no start needs them.
    ///
    /// # Errors
    /// A [`Fault`] if the disk cannot be read, or has lost an entry.
    pub(crate) fn verify_through(&self, index: u64) -> Result<(), Fault> {
        let first = || {
            let tail = self.tail.lock();
            tail.truncated.index.max(tail.spilled_index) + 1
        };
        super::store::verify_entries(&*self.store, first, index)
    }

    /// Has the entries through this index spilled, unless they are truncated. The state must have
    /// them durably.
    pub(crate) fn spill_through(&self, index: u64) {
        let mut tail = self.tail.lock();
        if index > tail.truncated.index {
            tail.spilled_index = tail.spilled_index.max(index);
            self.store.spill(index);
        }
    }

    /// Hides the entries up to `through`. The caller has [`LogStore::truncate`] called afterwards.
    ///
    /// # Errors
    /// A [`Fault`] if the disk cannot be read.
    pub(crate) fn hide_through(&self, through: u64) -> Result<Position, Fault> {
        let position = Position { index: through, term: self.term_at(through)?.expect("not truncated yet") };
        let mut tail = self.tail.lock();
        assert!(through <= tail.persisted_index, "only what is on disk is truncated");
        while tail.entries.front().is_some_and(|entry| entry.index <= through) {
            let gone = tail.entries.pop_front().expect("the front was there");
            tail.entries_bytes -= entry_bytes(&gone);
        }
        tail.truncated = position;
        tail.growth.truncate(through);
        Ok(position)
    }

    /// Removes everything and begins after `at`: a snapshot replaces the entries. The disk follows
    /// with [`LogStore::finish_install`].
    pub(crate) fn reset(&self, at: Position) {
        let mut tail = self.tail.lock();
        assert!(at.index > tail.truncated.index, "a snapshot is newer than what was truncated");
        let step_bytes = tail.growth.step_bytes;
        *tail = Tail {
            truncated: at,
            spilled_index: 0,
            unreadable_index: 0,
            entries: VecDeque::new(),
            entries_bytes: 0,
            last_index: at.index,
            persisted_index: at.index,
            growth: Growth { step_bytes, ..Growth::default() },
        };
    }

    /// Returns the bytes of the entries after `index`, or up to one step more.
    pub(crate) fn bytes_after(&self, index: u64) -> u64 {
        let tail = self.tail.lock();
        tail.growth.total_bytes - tail.growth.bytes_through(index)
    }

    /// Returns the lowest index after which the entries have at most `bytes`.
    pub(crate) fn index_before_last(&self, bytes: u64) -> u64 {
        let tail = self.tail.lock();
        let Some(excess) = (tail.growth.total_bytes - tail.growth.truncated_bytes).checked_sub(bytes) else {
            return tail.truncated.index;
        };
        let target = tail.growth.truncated_bytes + excess;
        let steps = &tail.growth.steps;
        let within = steps.range(..steps.partition_point(|(_, end)| *end <= target)).next_back();
        within.map_or(tail.truncated.index, |(index, _)| *index)
    }

    /// Returns the term of an entry. `None`: it is truncated.
    pub(crate) fn term_at(&self, index: u64) -> Result<Option<u64>, Fault> {
        {
            let tail = self.tail.lock();
            if index == tail.truncated.index {
                return Ok(Some(tail.truncated.term));
            }
            if index < tail.truncated.index {
                return Ok(None);
            }
            if let Some(entry) = tail.cached(index) {
                return Ok(Some(entry.term));
            }
        }
        if let Some(term) = self.store.spilled_term(index) {
            return Ok(Some(term));
        }
        let entries = self.store.entries(index, index + 1, 0)?;
        Ok(entries.first().map(|entry| entry.term))
    }
}

impl Tail {
    fn cached(&self, index: u64) -> Option<&Entry> {
        let offset = index.checked_sub(self.entries.front()?.index)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    fn copy(&self, low: u64, high: u64, bytes_max: u64) -> Vec<Entry> {
        let mut bytes = 0;
        let mut entries = Vec::new();
        for index in low..high {
            let entry = self.cached(index).expect("the tail is contiguous");
            bytes += entry_bytes(entry) as u64;
            entries.push(entry.clone());
            if bytes >= bytes_max {
                break;
            }
        }
        entries
    }

    fn evict(&mut self, bytes_max: usize) {
        self.evict_through(self.persisted_index, bytes_max);
    }

    fn evict_through(&mut self, through: u64, bytes_max: usize) {
        while self.entries_bytes > bytes_max && self.entries.front().is_some_and(|entry| entry.index <= through) {
            let gone = self.entries.pop_front().expect("the front was there");
            self.entries_bytes -= entry_bytes(&gone);
        }
    }
}

/// The log as raft itself reads it.
pub(crate) struct RaftStorage(pub(crate) Arc<Log>);

/// Upper limit on the bytes of entries in memory during a search through many.
const SEARCH_BYTES_MAX: u64 = 4 << 20;

impl RaftStorage {
    /// Returns the entries in `[low, high)`; those with commands have no data. Raft asks for
    /// entries without a limit only before a candidacy. It then looks for changes of members among
    /// everything that is committed and not applied, which may be gigabytes.
    fn without_data(&self, low: u64, high: u64) -> raft::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut next = low;
        while next < high {
            let part = self.0.entries_between(next, high, SEARCH_BYTES_MAX).map_err(give_up)?;
            let part = part.ok_or(raft::Error::Store(StorageError::Compacted))?;
            next += part.len() as u64;
            entries.extend(part.into_iter().map(|entry| match entry.entry_type {
                EntryType::EntryNormal => Entry { index: entry.index, term: entry.term, ..Entry::default() },
                EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => entry,
            }));
        }
        Ok(entries)
    }
}

impl raft::Storage for RaftStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let (hard_state, conf) = &self.0.start;
        Ok(RaftState::new(hard_state.clone(), conf.state.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let Some(bytes_max) = max_size.into() else { return self.without_data(low, high) };
        // All writes would wait for the read. Raft asks again at the member's next answer.
        if context.can_async() && !self.0.store.is_at_hand(low, bytes_max) {
            return Err(raft::Error::Store(StorageError::LogTemporarilyUnavailable));
        }

        let mut entries = Vec::new();
        let mut bytes = 0u64;
        let mut next = low;
        // Raft takes a short result for the end of what fits, so the border between disk and memory
        // must not show.
        while next < high && (entries.is_empty() || bytes < bytes_max) {
            let part = self.0.entries_between(next, high, bytes_max - bytes).map_err(give_up)?;
            let part = part.ok_or(raft::Error::Store(StorageError::Compacted))?;
            bytes += part.iter().map(entry_bytes).sum::<usize>() as u64;
            next += part.len() as u64;
            entries.extend(part);
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index > self.0.last_index() {
            return Err(raft::Error::Store(StorageError::Unavailable));
        }
        self.0.term_at(index).map_err(give_up)?.ok_or(raft::Error::Store(StorageError::Compacted))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.0.truncated().index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.0.last_index())
    }

    /// Returns a snapshot after which the log has all entries. If there is none, one is made.
    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let index_min = request_index.max(self.0.whole_after());
        self.0.outgoing.get(index_min, to).ok_or(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable))
    }
}

/// Reports a fault. Raft cannot go on after it, and would panic with a text of its own. So
/// the fault unwinds through raft, up to [`unless_given_up`].
fn give_up(fault: Fault) -> raft::Error {
    resume_unwind(Box::new(fault))
}

/// Runs work that calls raft.
///
/// # Errors
/// A fault of the log that raft has met. That is no panic, because it is no bug.
pub(crate) fn unless_given_up<T>(work: impl FnOnce() -> T) -> Result<T, Fault> {
    catch_unwind(AssertUnwindSafe(work))
        .map_err(|thrown| *thrown.downcast::<Fault>().unwrap_or_else(|panic| resume_unwind(panic)))
}
