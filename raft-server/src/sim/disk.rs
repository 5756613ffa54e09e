//! The disk of a simulated member, and what is on it after a power failure.
//!
//! The log: a batch of raft-engine is on the disk whole, or recovery cuts it off. So a crash comes
//! between two batches, or after one that nobody heard of. What the log thread takes at once is up
//! to three batches: entries with hard state, truncation, and the note of a snapshot. Nothing
//! queued after it is on the disk. Raft's thread and the apply thread write batches of their own in
//! the middle of a turn. The power can fail at any of these. The first batch that misses the disk
//! fails, and with it whatever the member would have said or done next.
//!
//! The state: the engine has no write-ahead log. It flushes everything together, on request or by
//! itself. So a crash leaves the state as it was after some batch, no older than the last flush.
//! Each batch is whole.
//!
//! Not simulated: a batch whose end reached the disk while its beginning did not. raft-engine's
//! recovery does not read entries, so such a batch is found, as a fault, when its entries are read.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use raft::eraftpb::Entry;
use tenure_storage::{Engine as _, Fault, MemoryEngine};

use super::bug::Bug;
use super::ledger::Replacements;
use super::planted::Weakness;
use crate::MemoryLog;
use crate::log::{Appended, LogStore, LogWrite, Recovered};
use crate::position::{Conf, Position};

/// The part of a member that survives a crash.
pub(super) struct Disk {
    pub(super) log: Arc<SimLog>,
    pub(super) engine: Arc<MemoryEngine>,
    pub(super) snapshots: PathBuf,
    /// True if the state's files have a flipped bit, which only copies of them show.
    pub(super) is_rotten: Arc<AtomicBool>,
    pub(super) death_record: PathBuf,
    pub(super) weakness: Arc<Mutex<Weakness>>,
    pub(super) replacements: Arc<Mutex<Replacements>>,
}

impl Disk {
    pub(super) fn new(dir: &Path, id: u64, bug: Bug) -> Self {
        let log = SimLog { log: MemoryLog::default(), state: Mutex::default(), records_late: bug == Bug::LateRecord };
        Disk {
            log: Arc::new(log),
            engine: Arc::new(MemoryEngine::new()),
            snapshots: dir.join(format!("m{id}")),
            is_rotten: Arc::default(),
            death_record: dir.join(format!("deaths-of-m{id}")),
            weakness: Arc::default(),
            replacements: Arc::default(),
        }
    }

    /// Flushes the engine, as it does by itself to free memory.
    pub(super) fn flush_state(&self) {
        self.engine.flush().expect("memory has no faults");
    }

    /// Restores the power. What was not on the disk is gone.
    pub(super) fn recover(&self) {
        self.engine.crash();
        *self.log.state.lock() = State::default();
    }
}

/// Flips a bit of the last value in a copy of the state. The copy can still be read.
pub(super) fn rot(copy: &Path) {
    for file in std::fs::read_dir(copy).expect("the copy is there") {
        let path = file.expect("the copy can be listed").path();
        let mut bytes = std::fs::read(&path).expect("the copy can be read");
        if let Some(at) = bytes.windows(b"<value".len()).rposition(|window| window == b"<value") {
            bytes[at] ^= 1;
            std::fs::write(&path, bytes).expect("the copy can be written");
        }
    }
}

/// A log whose power can fail.
pub(super) struct SimLog {
    log: MemoryLog,
    state: Mutex<State>,
    /// See [`Bug::LateRecord`].
    records_late: bool,
}

#[derive(Default)]
struct State {
    cut: Option<Cut>,
    late: Option<Conf>,
}

/// Time of a power failure.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Cut {
    /// Batches until the power fails.
    pub(super) batches: u32,
    /// True if the batch that fails is on the disk all the same.
    pub(super) last_is_whole: bool,
}

impl SimLog {
    pub(super) fn cut_power(&self, cut: Cut) {
        self.state.lock().cut = Some(cut);
    }

    /// Returns whether the power has failed, or is about to.
    pub(super) fn is_cut(&self) -> bool {
        self.state.lock().cut.is_some()
    }

    fn batch<T>(&self, write: impl FnOnce(&MemoryLog) -> Result<T, Fault>) -> Result<T, Fault> {
        match &mut self.state.lock().cut {
            None => return write(&self.log),
            Some(cut) if cut.batches > 0 => {
                cut.batches -= 1;
                return write(&self.log);
            }
            Some(cut) => {
                if std::mem::take(&mut cut.last_is_whole) {
                    write(&self.log)?;
                }
            }
        }
        Err(std::io::Error::other("the power is gone").into())
    }
}

impl LogStore for SimLog {
    fn recover(&self) -> Result<Recovered, Fault> {
        self.log.recover()
    }

    fn bootstrap(&self, member_id: u64, at: Position, conf: &Conf) -> Result<(), Fault> {
        self.batch(|log| log.bootstrap(member_id, at, conf))
    }

    fn append(&self, write: &LogWrite) -> Result<Appended, Fault> {
        if self.records_late {
            let is_record = write.entries.is_empty() && write.hard_state.is_none();
            let mut state = self.state.lock();
            state.late = write.conf.clone().or(state.late.take());
            if is_record {
                return Ok(Appended::default());
            }
            let write = LogWrite { conf: state.late.take(), ..write.clone() };
            drop(state);
            return self.batch(|log| log.append(&write));
        }
        self.batch(|log| log.append(write))
    }

    fn entries(&self, low: u64, high: u64, bytes_max: u64) -> Result<Vec<Entry>, Fault> {
        self.log.entries(low, high, bytes_max)
    }

    fn truncate(&self, through: Position) -> Result<(), Fault> {
        self.batch(|log| log.truncate(through))
    }

    fn begin_install(&self, at: Position, conf: &Conf) -> Result<(), Fault> {
        self.batch(|log| log.begin_install(at, conf))
    }

    fn cancel_install(&self) -> Result<(), Fault> {
        self.batch(LogStore::cancel_install)
    }

    fn finish_install(&self, at: Position, conf: &Conf) -> Result<(), Fault> {
        self.batch(|log| log.finish_install(at, conf))
    }

    fn disk_bytes(&self) -> u64 {
        self.log.disk_bytes()
    }
}
