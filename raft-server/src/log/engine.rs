//! The log on disk: one group in a `raft-engine`.
//!
//! raft-engine appends checksummed batches to files of a fixed size, and keeps the position of
//! every entry in memory. It releases a file once none of its entries is needed. Emptied files are
//! used again, and new ones come filled ([`prefilled_files`](super::prefilled_files)), so that a
//! sync need not wait for the file system to allocate. A failed sync is a [`Fault`].
//!
//! An entry stays where it was written until it is truncated. raft-engine can also move entries out
//! of old files. That is meant for many groups that share files. Here it would read and write
//! hundreds of megabytes while the log accepts nothing, and a concurrent read might fail. So only
//! files that hold nothing any more are released ([`EngineLog::release_files`]). Each truncation
//! writes the records anew, so that they do not hold old files back.
//!
//! A released file keeps its bytes, and the newest file is never released. So deleted values leave
//! the directory in three steps. A *seal* begins a new file. A truncation through the seal's index
//! releases all older files. A *purge* removes those ([`leftovers`]), and then begins another file.
//! That cuts the newest one at its end, behind which a reused file has its old entries. No step
//! stores anything about itself, so a restart may come between any two.
//!
//! Recovery: a batch that a crash cut off ends the newest file, and recovery removes it. A broken
//! batch anywhere else is a [`Fault`]. raft-engine cannot tell a torn tail from bit rot in the
//! newest file. The mark beside the log can ([`synced_mark`](super::synced_mark)), because it says
//! how much was synced; a log with less is a [`Fault`] too. The file is copied before it is cut,
//! and the copy is put back in that case. Without a mark nothing tells what the cut has removed, so
//! the copy is kept. A failed read cuts nothing ([`guarded_file`](super::guarded_file)).
//!
//! Records beside the entries. Their names and layouts are persisted:
//!
//! | key | value |
//! |---|---|
//! | `id` | layout version u8, member id u64 le |
//! | `hs` | raft's HardState (protobuf) |
//! | `cf` | index u64 le, then raft's ConfState (protobuf) |
//! | `tr` | index u64 le, term u64 le: everything up to here is truncated |
//! | `in` | snapshot being installed: index u64 le, term u64 le, then as `cf`. Absent otherwise |

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};
use protobuf::Message as _;
use raft::eraftpb::{ConfState, Entry, HardState};
use raft_engine::internals::LogQueue;
use raft_engine::{Command, Config, Engine, LogBatch, MessageExt, ReadableSize, RecoveryMode};
use tenure_storage::{Fault, FaultKind, LostPart};

use super::guarded_file::Syncs;
use super::leftovers::{self, FirstInUse};
use super::prefilled_files::FilledFiles;
use super::store::{Appended, LogStore, LogWrite, Recovered, hard_state_after, verify_entries};
use super::synced_mark::{Mark, MarkFile};
use crate::position::{Conf, Position};

/// The only group in the engine.
const GROUP: u64 = 1;
const LAYOUT_VERSION: u8 = 1;

const IDENTITY_KEY: &[u8] = b"id";
const HARD_STATE_KEY: &[u8] = b"hs";
const CONF_KEY: &[u8] = b"cf";
const TRUNCATED_KEY: &[u8] = b"tr";
const INSTALL_KEY: &[u8] = b"in";

/// Files that make up what the log keeps before it is truncated. Files are released whole, so there
/// are several.
const FILES_PER_FLUSH: u64 = 16;
const FILE_BYTES_MIN: u64 = 64 << 10;
const FILE_BYTES_MAX: u64 = 64 << 20;

/// See the module's essay.
pub struct EngineLog {
    engine: Engine<FilledFiles>,
    files: Arc<FilledFiles>,
    /// True if no entry was appended since a seal of this run. Changes while the batch is held.
    is_sealed: AtomicBool,
    /// raft-engine takes every sync for a success, so each write asks here.
    syncs: Syncs,
    /// Every write uses this batch, so there is one write at a time. It keeps its buffer.
    batch: Mutex<LogBatch>,
    /// Position up to which the log was synced.
    mark: Mutex<MarkFile>,
    /// Copy of the newest file from before its end was cut off.
    kept: Option<PathBuf>,
}

struct EntryIndex;

impl MessageExt for EntryIndex {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

/// Returns whether raft-engine has tried to cut an older file, which it has opened for reading.
fn is_cut_of_older_file(error: &raft_engine::Error) -> bool {
    matches!(error, raft_engine::Error::Io(error) if FaultKind::of_system(error) == FaultKind::Lost)
}

impl EngineLog {
    /// Opens or creates the log in `dir`, and cuts off a torn tail. `flush_bytes`: bytes that the
    /// log holds before it is truncated; a file is a fraction of it.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] for a broken batch before the tail. [`Fault::Engine`], for instance, if
    /// another process holds the directory.
    pub fn open(dir: &Path, flush_bytes: u64) -> Result<Self, Fault> {
        let Some(dir) = dir.to_str() else {
            return Err(Fault::Engine(format!("the log's path is not UTF-8: {}", dir.display())));
        };
        let config = Config {
            dir: dir.to_owned(),
            recovery_mode: RecoveryMode::TolerateTailCorruption,
            // By measurement, compression costs more CPU than the saved bytes are worth
            // (docs/design/replication.md, "The raft log").
            batch_compression_threshold: ReadableSize(0),
            target_file_size: ReadableSize((flush_bytes / FILES_PER_FLUSH).clamp(FILE_BYTES_MIN, FILE_BYTES_MAX)),
            // Emptied files are kept for reuse while they and the files in use have no more than
            // one and a half times this.
            purge_threshold: ReadableSize(flush_bytes.max(FILE_BYTES_MIN)),
            recovery_threads: 2,
            enable_log_recycle: true,
            ..Config::default()
        };
        let files = Arc::new(FilledFiles::open(Path::new(dir), config.target_file_size.0)?);
        let syncs = files.syncs.clone();
        let engine = match Engine::open_with_file_system(config.clone(), Arc::clone(&files)) {
            Ok(engine) => engine,
            // Only a strict reading says what is broken in that file.
            Err(refused) if is_cut_of_older_file(&refused) => {
                let strict = Config { recovery_mode: RecoveryMode::AbsoluteConsistency, ..config };
                let broken = Engine::open_with_file_system(strict, files).err();
                return Err(fault(broken.unwrap_or(refused)));
            }
            Err(error) => return Err(fault(error)),
        };
        let kept = files.uncut.get().cloned();
        syncs.check()?;
        let mark = Mutex::new(MarkFile::open(Path::new(dir))?);
        let batch = Mutex::new(LogBatch::default());
        Ok(EngineLog { engine, files, is_sealed: AtomicBool::new(false), syncs, batch, mark, kept })
    }

    /// Opens the log in `dir`, as a start does, and reads all its entries.
    ///
    /// # Errors
    /// Same as [`EngineLog::open`], and [`Fault::Corrupt`] for a log that lacks anything.
    pub fn verify_closed(dir: &Path) -> Result<(), Fault> {
        let log = EngineLog::open(dir, FILE_BYTES_MIN)?;
        let Recovered { member_id, truncated, last_index, .. } = log.recover()?;
        member_id.ok_or_else(|| log.lost(0))?;
        verify_entries(&log, || truncated.index + 1, last_index)
    }

    /// Internal. Returns whether the log in `dir` records how far it was synced. Otherwise
    /// [`EngineLog::verify_closed`] cannot tell that its end is missing.
    ///
    /// # Errors
    /// [`Fault::Io`].
    #[doc(hidden)]
    pub fn knows_its_end(dir: &Path) -> Result<bool, Fault> {
        Ok(MarkFile::open(dir)?.said() != Mark::default())
    }

    fn record(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.engine.get(GROUP, key)
    }

    /// Undoes the cut of a log that ends at `last_index` and was synced further, because the disk
    /// may return the right bytes next time. Returns the fault.
    fn lost(&self, last_index: u64) -> Fault {
        if let Some(kept) = &self.kept
            && let Err(error) = tenure_durable::rename(kept, &kept.with_extension("raftlog"))
        {
            tracing::error!(copy = %kept.display(), %error, "put the uncut file of the raft log back");
        }
        Fault::lost(LostPart::LogEnd, last_index.to_be_bytes())
    }

    /// Records in the mark what a write has added and synced.
    fn say(&self, last_index: Option<u64>, hard_state: Option<&HardState>) -> Result<(), Fault> {
        let mut mark = self.mark.lock();
        let now = mark.said().after(last_index, hard_state);
        Ok(mark.say(now)?)
    }

    /// Writes every record again, unchanged, into the current file.
    fn put_records(&self, batch: &mut LogBatch) -> Result<(), Fault> {
        let mut records = Vec::new();
        let found = self.engine.scan_raw_messages(GROUP, None, None, false, |key, value| {
            records.push((key.to_vec(), value.to_vec()));
            true
        });
        found.map_err(fault)?;
        records.into_iter().try_for_each(|(key, value)| batch.put(GROUP, key, value).map_err(fault))
    }

    /// Releases the files before the first one that has an entry or a record, and moves nothing.
    /// Panics where raft-engine fails.
    ///
    /// The caller holds the batch: raft-engine panics if two threads purge, and it does not know
    /// yet what a concurrent write has written.
    fn release_files(&self, _: &MutexGuard<'_, LogBatch>) {
        let purge = self.engine.purge_manager();
        let (first, last) = self.engine.file_span(LogQueue::Rewrite);
        if first == last {
            // Moves the content of the files up to this one. There is no file 0.
            purge.must_rewrite_append_queue(Some(0), None);
        } else {
            // An earlier release had entries moved. This also releases the files that they were
            // moved to, but begins a new file.
            purge.must_purge_all_stale();
        }
    }

    /// Has raft-engine begin new files, which it does only in calls that panic where they fail. The
    /// log takes no write after that: a file that was begun in part would make a torn tail of the
    /// file before it look like damage.
    fn begin_files(&self, _: &MutexGuard<'_, LogBatch>, begin: impl FnOnce()) -> Result<(), Fault> {
        self.syncs.check()?;
        if let Err(panicked) = tenure_tasks::catch("raft-log", begin) {
            self.syncs.fail(format!("begin a file of the raft log: {}", panicked.message));
        }
        Ok(self.syncs.check()?)
    }

    /// Returns the index of the newest entry, or the truncated index if there is none.
    fn last_index(&self, _: &MutexGuard<'_, LogBatch>) -> Result<u64, Fault> {
        let truncated = self.record(TRUNCATED_KEY).ok_or_else(|| corrupt(TRUNCATED_KEY))?;
        let (truncated, _) = take_position(&truncated, TRUNCATED_KEY)?;
        Ok(self.engine.last_index(GROUP).unwrap_or(0).max(truncated.index))
    }

    /// The caller holds the batch, because raft-engine panics if a file is gone that it is about to
    /// delete.
    fn first_in_use(&self, _: &MutexGuard<'_, LogBatch>) -> FirstInUse {
        let (appended, _) = self.engine.file_span(LogQueue::Append);
        let (moved, _) = self.engine.file_span(LogQueue::Rewrite);
        FirstInUse { appended, moved }
    }

    /// Purges as raft-engine does by itself, which moves entries.
    #[cfg(test)]
    pub(super) fn move_entries_for_test(&self) {
        self.engine.purge_manager().must_rewrite_append_queue(None, None);
    }

    #[cfg(test)]
    pub(super) fn put_layout_version_for_test(&self, version: u8) {
        let mut batch = self.batch.lock();
        let identity = [&[version][..], &1u64.to_le_bytes()].concat();
        batch.put(GROUP, IDENTITY_KEY.to_vec(), identity).expect("not a reserved key");
        self.write(&mut batch).expect("write");
    }

    fn write(&self, batch: &mut MutexGuard<'_, LogBatch>) -> Result<Appended, Fault> {
        let _ = raft_engine::take_perf_context();
        let start = Instant::now();
        let bytes = self.engine.write(batch, true).map_err(fault)? as u64;
        self.syncs.check()?;
        let whole = start.elapsed();
        let context = raft_engine::take_perf_context();
        let sync = context.log_sync_duration;
        Ok(Appended { bytes, write: whole.saturating_sub(sync), sync })
    }
}

impl LogStore for EngineLog {
    fn recover(&self) -> Result<Recovered, Fault> {
        let marked = self.mark.lock().said();
        let Some(identity) = self.record(IDENTITY_KEY) else {
            return if marked == Mark::default() { Ok(Recovered::default()) } else { Err(self.lost(0)) };
        };
        let (version, id) = identity.split_first().ok_or_else(|| corrupt(IDENTITY_KEY))?;
        if *version != LAYOUT_VERSION {
            return Err(Fault::Engine(format!("log layout version {version} is not known to this release")));
        }
        let member_id = Some(take_u64(id, IDENTITY_KEY)?.0);
        let hard_state = match self.record(HARD_STATE_KEY) {
            Some(bytes) => HardState::parse_from_bytes(&bytes).map_err(|_| corrupt(HARD_STATE_KEY))?,
            None => return Err(corrupt(HARD_STATE_KEY)),
        };
        let conf = decode_conf(&self.record(CONF_KEY).ok_or_else(|| corrupt(CONF_KEY))?, CONF_KEY)?;
        let truncated = self.record(TRUNCATED_KEY).ok_or_else(|| corrupt(TRUNCATED_KEY))?;
        let (truncated, _) = take_position(&truncated, TRUNCATED_KEY)?;
        let installing = match self.record(INSTALL_KEY) {
            Some(bytes) => {
                let (at, conf) = take_position(&bytes, INSTALL_KEY)?;
                Some((at, decode_conf(conf, INSTALL_KEY)?))
            }
            None => None,
        };
        let last_index = match (self.engine.first_index(GROUP), self.engine.last_index(GROUP)) {
            (Some(first), Some(last)) if first <= truncated.index + 1 => last.max(truncated.index),
            (None, None) => truncated.index,
            _ => return Err(corrupt(b"first index")),
        };
        if !marked.is_met_by(last_index, &hard_state) {
            return Err(self.lost(last_index));
        }
        // Entries that were moved come back if the file with their truncation is gone. The next
        // entry would not follow them, and raft-engine panics at such a hole.
        if self.engine.first_index(GROUP).is_some_and(|first| first <= truncated.index) {
            self.truncate(truncated)?;
        }
        if let Some(kept) = &self.kept {
            let rotten = kept.with_extension("rotten");
            if marked != Mark::default() {
                let _ = std::fs::remove_file(kept);
            } else if tenure_durable::rename(kept, &rotten).is_ok() {
                tracing::warn!(copy = %rotten.display(), last_index, "cut off the end of the raft log");
            }
        }
        Ok(Recovered { member_id, hard_state, conf, truncated, last_index, installing })
    }

    fn bootstrap(&self, member_id: u64, at: Position, conf: &Conf) -> Result<(), Fault> {
        let mut identity = vec![LAYOUT_VERSION];
        identity.extend_from_slice(&member_id.to_le_bytes());
        let mut batch = self.batch.lock();
        batch.put(GROUP, IDENTITY_KEY.to_vec(), identity).map_err(fault)?;
        put_truncated(&mut batch, at)?;
        put_conf(&mut batch, conf)?;
        let hard_state = HardState { term: at.term, commit: at.index, ..HardState::default() };
        put_hard_state(&mut batch, &hard_state)?;
        self.write(&mut batch)?;
        self.say(Some(at.index), Some(&hard_state))
    }

    fn append(&self, write: &LogWrite) -> Result<Appended, Fault> {
        let mut batch = self.batch.lock();
        batch.add_entries::<EntryIndex>(GROUP, &write.entries).map_err(fault)?;
        if let Some(hard_state) = &write.hard_state {
            put_hard_state(&mut batch, hard_state)?;
        }
        if let Some(conf) = &write.conf {
            put_conf(&mut batch, conf)?;
        }
        if let Some(first) = write.entries.first() {
            self.mark.lock().lower(first.index - 1)?;
            self.is_sealed.store(false, Ordering::Relaxed);
        }
        let appended = self.write(&mut batch)?;
        self.say(write.entries.last().map(|last| last.index), write.hard_state.as_ref())?;
        Ok(appended)
    }

    fn entries(&self, low: u64, high: u64, bytes_max: u64) -> Result<Vec<Entry>, Fault> {
        let mut entries = Vec::new();
        let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        self.engine.fetch_entries_to::<EntryIndex>(GROUP, low, high, Some(bytes_max), &mut entries).map_err(fault)?;
        if entries.is_empty() {
            return Err(Fault::lost(LostPart::LogEntry, low.to_be_bytes()));
        }
        Ok(entries)
    }

    fn truncate(&self, through: Position) -> Result<(), Fault> {
        let mut batch = self.batch.lock();
        self.put_records(&mut batch)?;
        put_truncated(&mut batch, through)?;
        batch.add_command(GROUP, Command::Compact { index: through.index + 1 });
        // Synced, because files are deleted next: without the record of the reason, the log would
        // look corrupt.
        self.write(&mut batch)?;
        self.release_files(&batch);
        Ok(())
    }

    fn begin_install(&self, at: Position, conf: &Conf) -> Result<(), Fault> {
        let mut value = encode_position(at);
        value.extend(encode_conf(conf)?);
        let mut batch = self.batch.lock();
        batch.put(GROUP, INSTALL_KEY.to_vec(), value).map_err(fault)?;
        self.write(&mut batch).map(|_| ())
    }

    fn cancel_install(&self) -> Result<(), Fault> {
        let mut batch = self.batch.lock();
        batch.delete(GROUP, INSTALL_KEY.to_vec());
        self.write(&mut batch).map(|_| ())
    }

    fn finish_install(&self, at: Position, conf: &Conf) -> Result<(), Fault> {
        let identity = self.record(IDENTITY_KEY).ok_or_else(|| corrupt(IDENTITY_KEY))?;
        let before = self.record(HARD_STATE_KEY).ok_or_else(|| corrupt(HARD_STATE_KEY))?;
        let before = HardState::parse_from_bytes(&before).map_err(|_| corrupt(HARD_STATE_KEY))?;
        let mut batch = self.batch.lock();
        // Removes entries and records, the note included. What follows in the same write stays.
        batch.add_command(GROUP, Command::Clean);
        batch.put(GROUP, IDENTITY_KEY.to_vec(), identity).map_err(fault)?;
        put_truncated(&mut batch, at)?;
        put_conf(&mut batch, conf)?;
        let hard_state = hard_state_after(&before, at);
        put_hard_state(&mut batch, &hard_state)?;
        self.mark.lock().lower(at.index)?;
        self.write(&mut batch)?;
        self.say(Some(at.index), Some(&hard_state))?;
        self.release_files(&batch);
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.get_used_size() as u64
    }

    fn seal(&self) -> Result<Option<u64>, Fault> {
        // Before the batch is taken, so that no append waits for the filling.
        let has_spare = self.files.prepare_spare();

        let batch = self.batch.lock();
        if !self.is_sealed.load(Ordering::Relaxed) {
            if !has_spare && !self.files.has_room() {
                let text = "the disk has no room for a new file of the raft log";
                return Err(std::io::Error::new(std::io::ErrorKind::StorageFull, text).into());
            }

            // This ends after its first step, before it moves any entry.
            self.begin_files(&batch, || self.engine.purge_manager().must_rewrite_append_queue(None, Some(1)))?;
            self.is_sealed.store(true, Ordering::Relaxed);
        }
        self.last_index(&batch).map(Some)
    }

    fn purge(&self) -> Result<bool, Fault> {
        // First, because it makes room, and because the next file must not be one of these.
        let dir = Path::new(self.engine.path());
        let first = self.first_in_use(&self.batch.lock());
        leftovers::remove_all(dir, first, &self.syncs)?;

        self.files.prepare_spare();
        let batch = self.batch.lock();
        if !self.files.has_room() {
            return Ok(false);
        }

        // This also replaces the file to which an earlier release has moved entries.
        self.begin_files(&batch, || self.engine.purge_manager().must_purge_all_stale())?;
        drop(batch);

        // raft-engine does not sync the directory after it has deleted a file. Any name in it does.
        tenure_durable::sync_name(&dir.join("any"))?;
        Ok(true)
    }
}

fn put_hard_state(batch: &mut LogBatch, hard_state: &HardState) -> Result<(), Fault> {
    batch.put_message(GROUP, HARD_STATE_KEY.to_vec(), hard_state).map_err(fault)
}

fn put_conf(batch: &mut LogBatch, conf: &Conf) -> Result<(), Fault> {
    batch.put(GROUP, CONF_KEY.to_vec(), encode_conf(conf)?).map_err(fault)
}

fn encode_conf(conf: &Conf) -> Result<Vec<u8>, Fault> {
    let mut value = conf.index.to_le_bytes().to_vec();
    conf.state.write_to_vec(&mut value).map_err(|error| Fault::Engine(error.to_string()))?;
    Ok(value)
}

fn decode_conf(bytes: &[u8], key: &[u8]) -> Result<Conf, Fault> {
    let (index, state) = take_u64(bytes, key)?;
    let state = ConfState::parse_from_bytes(state).map_err(|_| corrupt(key))?;
    Ok(Conf { index, state })
}

fn put_truncated(batch: &mut LogBatch, at: Position) -> Result<(), Fault> {
    batch.put(GROUP, TRUNCATED_KEY.to_vec(), encode_position(at)).map_err(fault)
}

fn encode_position(at: Position) -> Vec<u8> {
    [at.index.to_le_bytes(), at.term.to_le_bytes()].concat()
}

fn take_position<'a>(bytes: &'a [u8], key: &[u8]) -> Result<(Position, &'a [u8]), Fault> {
    let (index, rest) = take_u64(bytes, key)?;
    let (term, rest) = take_u64(rest, key)?;
    Ok((Position { index, term }, rest))
}

fn take_u64<'a>(bytes: &'a [u8], key: &[u8]) -> Result<(u64, &'a [u8]), Fault> {
    let (number, rest) = bytes.split_first_chunk().ok_or_else(|| corrupt(key))?;
    Ok((u64::from_le_bytes(*number), rest))
}

fn corrupt(key: &[u8]) -> Fault {
    Fault::lost(LostPart::LogRecord, key)
}

fn fault(error: raft_engine::Error) -> Fault {
    if let raft_engine::Error::Io(error) = error {
        return Fault::Io(error);
    }
    let fault = Fault::Engine(format!("{}{error}", FaultKind::LOG_ENGINE));
    if let raft_engine::Error::Corruption(words) = &error {
        return fault.with_kind(FaultKind::of_corruption(words));
    }
    fault
}
