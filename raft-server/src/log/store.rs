//! The contract of a log on disk, and the types that are written to it and read from it.

use raft::eraftpb::{Entry, HardState};
use tenure_storage::Fault;

use crate::position::{Conf, Position};

/// Position after which every log begins. See the essay of `log`.
pub const BOOTSTRAP_INDEX: u64 = 1;

/// Content of a log when it is opened.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Recovered {
    /// Member that wrote this log. `None`: the log is new, and the rest is empty.
    pub member_id: Option<u64>,
    pub hard_state: HardState,
    pub conf: Conf,
    /// Everything up to this position was removed; the state has it.
    pub truncated: Position,
    /// Index of the newest entry, or of `truncated` if there is none.
    pub last_index: u64,
    /// Snapshot whose installation was begun and not completed.
    pub installing: Option<(Position, Conf)>,
}

/// One atomic write.
#[derive(Clone, Debug, Default)]
pub struct LogWrite {
    /// Contiguous. Replace whatever the log holds from the index of the first one on.
    pub entries: Vec<Entry>,
    pub hard_state: Option<HardState>,
    pub conf: Option<Conf>,
}

impl LogWrite {
    /// Returns a write of one entry that carries `commands`, as a leader appends it.
    pub fn of_commands(at: Position, commands: &[bytes::Bytes]) -> Self {
        let data = crate::proposals::frame::encode(commands.iter().map(|command| (command, None))).into();
        let entry = Entry { index: at.index, term: at.term, data, ..Entry::default() };
        let hard_state = HardState { term: at.term, commit: at.index - 1, ..HardState::default() };
        LogWrite { entries: vec![entry], hard_state: Some(hard_state), conf: None }
    }

    /// Adds a later write, so that both reach the disk in one.
    pub(crate) fn merge(&mut self, later: LogWrite) {
        if let (Some(own), Some(first)) = (self.entries.first(), later.entries.first()) {
            let kept = usize::try_from(first.index.saturating_sub(own.index)).unwrap_or(usize::MAX);
            self.entries.truncate(kept);
        }
        self.entries.extend(later.entries);

        self.hard_state = later.hard_state.or(self.hard_state.take());
        self.conf = later.conf.or(self.conf.take());
    }
}

/// Duration of a write, for the histograms, and its size.
#[derive(Clone, Copy, Debug, Default)]
pub struct Appended {
    pub bytes: u64,
    pub write: std::time::Duration,
    pub sync: std::time::Duration,
}

/// Durable storage of entries and a few records. One thread writes; only the records of the group's
/// members are written by raft's thread as well. Any thread reads.
pub trait LogStore: Send + Sync + 'static {
    /// Returns the content of the log. Called once, before anything else.
    ///
    /// # Errors
    /// A [`Fault`] if the log cannot be read or contradicts itself. A write that a crash cut off is
    /// no fault.
    fn recover(&self) -> Result<Recovered, Fault>;

    /// Makes this the log of a new member, truncated at `at`, with the members of `conf`. Durable
    /// on return.
    ///
    /// # Errors
    /// Same as [`LogStore::append`].
    fn bootstrap(&self, member_id: u64, at: Position, conf: &Conf) -> Result<(), Fault>;

    /// Appends atomically. Durable on return: the write survives a power loss.
    ///
    /// # Errors
    /// After any [`Fault`] the caller must stop, because it cannot know what was written. May panic
    /// instead, with the same consequence.
    fn append(&self, write: &LogWrite) -> Result<Appended, Fault>;

    /// Returns the entries in `[low, high)`, all of which must exist. Ends after the entry that
    /// reaches `bytes_max`, so there is at least one.
    ///
    /// # Errors
    /// A [`Fault`] if one cannot be read.
    fn entries(&self, low: u64, high: u64, bytes_max: u64) -> Result<Vec<Entry>, Fault>;

    /// Removes the entries up to and including `through`, and keeps the term of that position.
    /// Durable on return; disk space is released later.
    ///
    /// # Errors
    /// Same as [`LogStore::append`].
    fn truncate(&self, through: Position) -> Result<(), Fault>;

    /// Notes that a snapshot of this position is about to replace the state. Durable on return.
    ///
    /// # Errors
    /// Same as [`LogStore::append`].
    fn begin_install(&self, at: Position, conf: &Conf) -> Result<(), Fault>;

    /// Removes the note: the state was not replaced. Durable on return.
    ///
    /// # Errors
    /// Same as [`LogStore::append`].
    fn cancel_install(&self) -> Result<(), Fault>;

    /// Removes every entry, begins after the snapshot, and removes the note, in one write. Durable
    /// on return.
    ///
    /// # Errors
    /// Same as [`LogStore::append`].
    fn finish_install(&self, at: Position, conf: &Conf) -> Result<(), Fault>;

    /// Returns the approximate size of all files on disk, in bytes. Slow: for restarts and status
    /// only.
    fn disk_bytes(&self) -> u64;

    /// Internal. Begins a new file, and returns the index of the newest entry before it. Durable on
    /// return. Any thread may call this. `None`, the default, is for a store without files.
    ///
    /// # Errors
    /// A [`Fault`]. If the store cannot go on after it, its next write fails too.
    #[doc(hidden)]
    fn seal(&self) -> Result<Option<u64>, Fault> {
        Ok(None)
    }

    /// Internal. Removes every byte from before a seal. The caller has had [`LogStore::truncate`]
    /// called after that seal, through its index or further. Durable on return. Any thread may call
    /// this. Returns false if the disk has no room for it. The default is for a store without
    /// files.
    ///
    /// # Errors
    /// Same as [`LogStore::seal`].
    #[doc(hidden)]
    fn purge(&self) -> Result<bool, Fault> {
        Ok(true)
    }

    /// Internal. Tells that only other members need the entries through this index. The store may
    /// then keep them more cheaply, and lose them at a restart. Never waits.
    #[doc(hidden)]
    fn spill(&self, _through_index: u64) {}

    /// Internal. Returns false if reading so many bytes from this entry on would wait long. The
    /// store then fetches them, for a later call.
    #[doc(hidden)]
    fn is_at_hand(&self, _index: u64, _bytes: u64) -> bool {
        true
    }

    /// Internal. Returns the term of a spilled entry, from memory. `None`: it is not spilled.
    #[doc(hidden)]
    fn spilled_term(&self, _index: u64) -> Option<u64> {
        None
    }
}

/// Returns the hard state of a log that begins after a snapshot. No vote is forgotten, and
/// everything in the snapshot is committed.
pub(crate) fn hard_state_after(before: &HardState, at: Position) -> HardState {
    let vote = if before.term >= at.term { before.vote } else { 0 };
    HardState { term: before.term.max(at.term), vote, commit: at.index, ..HardState::default() }
}

/// Returns the bytes that an entry counts for: its data and an overhead.
pub(crate) fn entry_bytes(entry: &Entry) -> usize {
    const AROUND_BYTES: usize = 48;
    entry.data.len() + entry.context.len() + AROUND_BYTES
}

/// Reads entries from the disk, which checks them. `first` returns the first entry that the log
/// keeps. That may change meanwhile, and the file of a truncated entry may be used again.
pub(super) fn verify_entries(store: &dyn LogStore, first: impl Fn() -> u64, last: u64) -> Result<(), Fault> {
    const STEP_BYTES: u64 = 1 << 20;

    let mut next = first();
    while next <= last {
        match store.entries(next, last + 1, STEP_BYTES) {
            Ok(entries) => next += entries.len() as u64,
            Err(fault) if next >= first() => return Err(fault),
            Err(_) => next = first(),
        }
    }
    Ok(())
}
