//! Decides when dead values leave the blob files (docs/design/storage.md, "Large values").
//!
//! A reclaimed value becomes *garbage* when an engine compaction drops its pointer. RocksDB removes
//! a blob file that has only garbage. That frees most files at no cost, because most versions of
//! Kubernetes die young. The other files are *rewritten*: their live values are copied out. RocksDB
//! can do that only for the oldest files.
//!
//! What must hold: a value that was reclaimed is gone after the next daily round. Between those
//! rounds, work is done only if it frees much more than it costs, or if the disk is short.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use tenure_tasks::Supervisor;

use super::blobs::BlobFile;
use crate::engine::worker::Worker;
use crate::error::Fault;

/// Time between two looks at the files.
const LOOK: Duration = Duration::from_secs(5);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(60);

/// Steps that may leave the oldest file. A step skips the tables that RocksDB's own compactions
/// write meanwhile.
const ATTEMPTS_MAX: u32 = 4;

/// Time from a start to the first daily round. A restart forgets what was reclaimed, and frequent
/// restarts must not put the round off for ever.
const FIRST_DAILY_ROUND: Duration = Duration::from_secs(60 * 60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Less garbage waits for the daily round.
const GARBAGE_BYTES_MIN: u64 = 64 << 20;

/// A byte of a table costs as much to rewrite as so many bytes of a blob file, because tables have
/// small rows and a stronger compression.
const TABLE_COST: u64 = 4;

/// The disk is short if garbage exceeds this part of its spare room.
const PART_OF_ROOM: u64 = 4;

/// Live bytes that one engine compaction copies, because other compactions wait for it. Each step
/// also rewrites all tables, so a step is larger if those cost more.
const STEP_BYTES: u64 = 256 << 20;

/// After some work, a deleted tenant waits so many times as long. So many deletions share one
/// engine compaction.
const REST_PER_WORK: u32 = 20;

/// The database, as the collector needs it.
pub(super) trait Collected {
    /// Returns the blob files, the oldest first.
    fn blob_files(&self) -> Result<Vec<BlobFile>, Fault>;
    /// Returns the bytes of the tables that may point to blob files.
    fn table_bytes(&self) -> u64;
    /// Returns the free bytes of the disk that a rewrite may use.
    fn room_bytes(&self) -> u64;
    /// Returns whether the cluster version in force has no blob files.
    fn forbids_blob_files(&self) -> bool;
    /// Compacts the tables, so that reclaimed values count as garbage.
    fn find_garbage(&self);
    /// Rewrites this share of the blob files, from the oldest on.
    fn rewrite_oldest(&self, share: f64);
}

pub(super) struct Collector {
    deaths: Arc<Deaths>,
    worker: Worker,
}

/// What has died since the tables were last compacted.
#[derive(Default)]
struct Deaths {
    /// Bytes of large values, before compression.
    reclaimed_bytes: AtomicU64,
    /// A whole range was cleared, and the size of its values is not known.
    has_cleared_range: AtomicBool,
}

/// How much garbage is worth some work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Urgency {
    Usual,
    ShortOfDisk,
    Daily,
}

impl Urgency {
    fn is_worth(self, garbage_bytes: u64, cost_bytes: u64) -> bool {
        match self {
            Urgency::Usual => garbage_bytes >= GARBAGE_BYTES_MIN.max(cost_bytes.saturating_mul(2)),
            Urgency::ShortOfDisk => garbage_bytes >= GARBAGE_BYTES_MIN.max(cost_bytes / 8),
            Urgency::Daily => garbage_bytes > 0,
        }
    }
}

impl Collector {
    pub(super) fn start(supervisor: &Supervisor, database: impl Collected + Send + 'static) -> Result<Self, Fault> {
        let deaths = Arc::<Deaths>::default();
        let rounds = Rounds::new(database, Arc::clone(&deaths), Instant::now());
        let worker = Worker::start(supervisor, "collect", move |asked| rounds.run(asked))?;
        Ok(Collector { deaths, worker })
    }

    pub(super) fn note_reclaimed(&self, large_bytes: u64) {
        if large_bytes > 0 {
            self.deaths.reclaimed_bytes.fetch_add(large_bytes, Ordering::Relaxed);
        }
    }

    pub(super) fn note_cleared_range(&self) {
        self.deaths.has_cleared_range.store(true, Ordering::Relaxed);
    }

    /// Has the files looked at now.
    pub(super) fn look(&self) {
        self.worker.ask();
    }
}

/// The work of the thread.
struct Rounds<D> {
    database: D,
    deaths: Arc<Deaths>,
    daily_round_at: Instant,
    rested_at: Instant,
}

impl<D: Collected> Rounds<D> {
    fn new(database: D, deaths: Arc<Deaths>, now: Instant) -> Self {
        Rounds { database, deaths, daily_round_at: now + FIRST_DAILY_ROUND, rested_at: now }
    }

    fn run(mut self, asked: &Receiver<()>) {
        let is_open_after = |time| asked.recv_timeout(time) != Err(RecvTimeoutError::Disconnected);
        let mut pause = LOOK;
        while is_open_after(pause) {
            pause = match self.round(Instant::now(), &|| is_open_after(Duration::ZERO)) {
                Ok(()) => LOOK,
                Err(error) => {
                    tracing::warn!(%error, "free the space of large values");
                    PAUSE_AFTER_FAILURE
                }
            };
        }
    }

    fn round(&mut self, now: Instant, goes_on: &dyn Fn() -> bool) -> Result<(), Fault> {
        let mut files = self.database.blob_files()?;
        let Some(newest) = files.last() else { return Ok(()) };
        if self.database.forbids_blob_files() {
            return rewrite_through(&self.database, newest.number, goes_on);
        }

        let urgency = self.urgency(&files, now);
        if self.has_deaths_to_find(urgency, now) {
            self.find_garbage(now);
            files = self.database.blob_files()?;
        }

        if let Some(number) = last_worth_rewriting(&files, table_cost_bytes(&self.database), urgency) {
            rewrite_through(&self.database, number, goes_on)?;
        }
        if urgency == Urgency::Daily {
            self.daily_round_at = now + DAY;
        }
        Ok(())
    }

    fn urgency(&self, files: &[BlobFile], now: Instant) -> Urgency {
        if now >= self.daily_round_at {
            return Urgency::Daily;
        }

        let garbage_bytes: u64 = files.iter().map(|file| file.garbage_bytes).sum();
        let dead_bytes = garbage_bytes + self.deaths.reclaimed_bytes.load(Ordering::Relaxed);
        if dead_bytes > self.database.room_bytes() / PART_OF_ROOM { Urgency::ShortOfDisk } else { Urgency::Usual }
    }

    fn has_deaths_to_find(&self, urgency: Urgency, now: Instant) -> bool {
        let reclaimed_bytes = self.deaths.reclaimed_bytes.load(Ordering::Relaxed);
        let has_cleared_range = self.deaths.has_cleared_range.load(Ordering::Relaxed);
        urgency == Urgency::Daily
            || urgency.is_worth(reclaimed_bytes, table_cost_bytes(&self.database))
            || (has_cleared_range && now >= self.rested_at)
    }

    fn find_garbage(&mut self, now: Instant) {
        // Reset first, because the compaction may miss what dies while it runs.
        self.deaths.reclaimed_bytes.store(0, Ordering::Relaxed);
        self.deaths.has_cleared_range.store(false, Ordering::Relaxed);

        let began = Instant::now();
        self.database.find_garbage();
        self.rested_at = now + began.elapsed() * REST_PER_WORK;
    }
}

/// Rewrites every file that has garbage. The caller has compacted the tables.
///
/// # Errors
/// Some garbage stays. The data is as it was.
pub(super) fn drop_all_garbage(database: &impl Collected, goes_on: &dyn Fn() -> bool) -> Result<(), Fault> {
    let last = last_worth_rewriting(&database.blob_files()?, 0, Urgency::Daily);
    last.map_or(Ok(()), |number| rewrite_through(database, number, goes_on))
}

/// Rewrites the files up to this number, in steps for which the disk has room.
fn rewrite_through(database: &impl Collected, number: u64, goes_on: &dyn Fn() -> bool) -> Result<(), Fault> {
    let mut files = database.blob_files()?;
    let mut attempts = 0;
    while let Some(&oldest) = files.first()
        && oldest.number <= number
        && goes_on()
    {
        if attempts == ATTEMPTS_MAX {
            return Err(Fault::Engine(format!("blob file {} was not rewritten", oldest.number)));
        }
        let room_bytes = database.room_bytes();
        if oldest.live_bytes() > room_bytes {
            return Err(Fault::Engine("the disk has no room to rewrite a blob file: enlarge it".to_string()));
        }

        let step_bytes = STEP_BYTES.max(table_cost_bytes(database)).min(room_bytes / 2);
        let count = files_of_step(&files, number, step_bytes);
        // RocksDB rounds the share down to whole files.
        database.rewrite_oldest(((count as f64 + 0.5) / files.len() as f64).min(1.0));

        files = database.blob_files()?;
        let is_left = files.first().is_some_and(|file| file.number == oldest.number);
        attempts = if is_left { attempts + 1 } else { 0 };
    }
    Ok(())
}

fn table_cost_bytes(database: &impl Collected) -> u64 {
    database.table_bytes().saturating_mul(TABLE_COST)
}

/// Returns the number of the last file of the longest run of oldest files that is worth rewriting.
///
/// The run ends at a file that is worth copying by itself. Otherwise much garbage in old files
/// would pay for copying the newest ones, whose values are about to die.
fn last_worth_rewriting(files: &[BlobFile], table_cost_bytes: u64, urgency: Urgency) -> Option<u64> {
    let mut garbage_bytes = 0;
    let mut cost_bytes = table_cost_bytes;
    let mut last = None;
    for file in files {
        garbage_bytes += file.garbage_bytes;
        cost_bytes += file.live_bytes();

        let is_mostly_garbage = file.garbage_bytes > file.live_bytes();
        let may_end_run = is_mostly_garbage || (urgency != Urgency::Usual && file.garbage_bytes > 0);
        if may_end_run && urgency.is_worth(garbage_bytes, cost_bytes) {
            last = Some(file.number);
        }
    }
    last
}

/// Returns how many of the oldest files one step takes. That is one at least.
fn files_of_step(files: &[BlobFile], last_number: u64, step_bytes: u64) -> usize {
    let mut live_bytes = 0;
    let fitting = files.iter().take_while(|file| {
        live_bytes += file.live_bytes();
        file.number <= last_number && live_bytes <= step_bytes
    });
    fitting.count().max(1)
}

#[cfg(test)]
mod tests;
