//! Decides when dead values leave the disk (docs/design/storage.md, "Dead values").
//!
//! A deleted row stays in its table until an engine compaction meets its tombstone. A large value
//! then becomes *garbage* in its blob file. RocksDB removes a blob file that has only garbage. That
//! frees most files at no cost, because most versions of Kubernetes die young. For the rest, the
//! collector merges the tables (`merge`), and copies the live values out of files with garbage
//! (`relocate`).
//!
//! What must hold: the collector works only while that meets the price (`price`). A *purge* frees
//! everything that was deleted before it began, whatever that costs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::time::{Duration, Instant};

use tenure_tasks::Supervisor;

use super::database::Database;
use super::merge::{horizon, merge_all, merge_files};
use super::pass::{Pace, Pass, PurgeError};
use super::price::{Wanted, cost_of_tables};
use super::relocate::relocate;
use super::upkeep::Upkeep;
use crate::engine::batch::Family;
use crate::engine::worker::Worker;
use crate::error::Fault;

/// Time between two looks at the files, and before the next attempt after a failure.
const LOOK: Duration = Duration::from_secs(1);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(5);

/// Time between two lines of the log about a failure that lasts.
const WARNING_PERIOD: Duration = Duration::from_secs(60);

/// Small blob files that a purge leaves, beside two for each table. Each step writes one.
const SMALL_FILES_MAX: usize = 64;

pub(super) struct Collector {
    is_stuck: Arc<AtomicBool>,
    worker: Worker,
}

impl Collector {
    pub(super) fn start(supervisor: &Supervisor, upkeep: Arc<Upkeep>) -> Result<Self, Fault> {
        let is_stuck = Arc::<AtomicBool>::default();
        let looks = Looks { upkeep, is_stuck: Arc::clone(&is_stuck), merged_at_failures: 0, cleaned_at_failures: 0 };
        let worker = Worker::start(supervisor, "collect", move |asked| looks.run(asked))?;
        Ok(Collector { is_stuck, worker })
    }

    /// Has the files looked at now.
    pub(super) fn look(&self) {
        self.worker.ask();
    }

    /// Returns whether the last attempt has failed for a reason that does not pass by itself.
    pub(super) fn is_stuck(&self) -> bool {
        self.is_stuck.load(Ordering::Relaxed)
    }
}

/// Frees everything that was deleted before this call.
pub(super) fn purge(upkeep: &Upkeep, pace: Pace, goes_on: &dyn Fn() -> bool) -> Result<(), PurgeError> {
    let mut pass = Pass::new(upkeep, pace, goes_on);
    let _one_relocation = upkeep.one_relocation.lock();
    let horizon = horizon(&mut pass)?;
    // The work would have to be repeated, and nobody waits for its first part.
    if horizon.has_older_view && pace == Pace::Quiet {
        return Err(PurgeError::Views);
    }

    merge_all(&mut pass, horizon)?;
    let small_files_max = SMALL_FILES_MAX + 2 * pass.database.levels(Family::Kv).all().len();
    relocate(&mut pass, Wanted::Garbage { small_files_max })?;
    if horizon.has_older_view { Err(PurgeError::Views) } else { Ok(()) }
}

/// The work of the thread.
struct Looks {
    upkeep: Arc<Upkeep>,
    is_stuck: Arc<AtomicBool>,
    /// The count of RocksDB's failed jobs after the last merge, and after the last search for their
    /// files.
    merged_at_failures: u64,
    cleaned_at_failures: u64,
}

impl Looks {
    fn run(mut self, asked: &Receiver<()>) {
        let goes_on = || asked.try_recv() != Err(TryRecvError::Disconnected);
        let mut warned_at: Option<Instant> = None;
        let mut pause = LOOK;
        while asked.recv_timeout(pause) != Err(RecvTimeoutError::Disconnected) {
            let failure = self.look(&goes_on).err().filter(|error| !matches!(error, PurgeError::Interrupted));
            let is_stuck = matches!(failure, Some(PurgeError::NoRoom { .. } | PurgeError::Fault(_)));
            self.is_stuck.store(is_stuck, Ordering::Relaxed);
            pause = if failure.is_some() { PAUSE_AFTER_FAILURE } else { LOOK };

            if let Some(error) = failure
                && warned_at.is_none_or(|at| at.elapsed() >= WARNING_PERIOD)
            {
                tracing::warn!(%error, "free the space of dead values");
                warned_at = Some(Instant::now());
            }
        }
    }

    fn look(&mut self, goes_on: &dyn Fn() -> bool) -> Result<(), PurgeError> {
        let upkeep = Arc::clone(&self.upkeep);
        let database = upkeep.current();
        upkeep.admit_compactions();
        upkeep.deaths.lock().release_kept(|sequence| database.has_view_before(sequence).unwrap_or(true));
        database.fit_levels(upkeep.write_buffer_bytes)?;

        let failures = database.failed_jobs();
        if failures != self.cleaned_at_failures && upkeep.remove_unfinished()? {
            self.cleaned_at_failures = failures;
        }

        // RocksDB's own compaction is too large for the disk, and writes would soon wait for it.
        if failures != self.merged_at_failures {
            merge_files(&mut Pass::new(&upkeep, Pace::Full, goes_on))?;
            self.merged_at_failures = database.failed_jobs();
        }

        // The cluster version was lowered, and `cell downgrade` waits.
        if database.uses_blob_files() == Some(false) && database.blob_bytes() > 0 {
            let mut pass = Pass::new(&upkeep, Pace::Full, goes_on);
            let _one_relocation = upkeep.one_relocation.lock();
            let horizon = horizon(&mut pass)?;
            merge_all(&mut pass, horizon)?;
            return relocate(&mut pass, Wanted::All);
        }

        let newly_dead = upkeep.deaths.lock().take_new();
        let dead = upkeep.deaths.lock().unmerged();
        if newly_dead.is_any() && upkeep.price().favours_waiting(newly_dead.bytes(), dead.bytes()) {
            return Ok(());
        }

        // A purge that is running frees the garbage. A member that starts does not know yet where
        // large values belong.
        let relocation = upkeep.one_relocation.try_lock().filter(|_| database.uses_blob_files().is_some());
        let has_garbage = relocation.is_some() && is_garbage_worthwhile(&upkeep, &database)?;
        if !has_garbage && !is_merge_worthwhile(&upkeep, &database) {
            return Ok(());
        }

        // The next look then does RocksDB's work first.
        let is_engine_stuck = || database.is_level0_crowded() && database.failed_jobs() != self.merged_at_failures;
        let goes_on = || goes_on() && !is_engine_stuck();
        let mut pass = Pass::new(&upkeep, Pace::Quiet, &goes_on);

        let horizon = horizon(&mut pass)?;
        merge_all(&mut pass, horizon)?;
        if relocation.is_some() {
            relocate(&mut pass, Wanted::Worthwhile)?;
        }
        if horizon.has_older_view { Err(PurgeError::Views) } else { Ok(()) }
    }
}

fn is_merge_worthwhile(upkeep: &Upkeep, database: &Database) -> bool {
    let table_bytes = database.table_bytes();
    let dead = upkeep.deaths.lock().unmerged();
    let dead_bytes = dead.bytes_in(table_bytes, database.blob_bytes());
    dead.is_any() && upkeep.price().is_met(dead_bytes, cost_of_tables(table_bytes))
}

fn is_garbage_worthwhile(upkeep: &Upkeep, database: &Database) -> Result<bool, Fault> {
    let price = upkeep.price();
    let table_bytes = database.table_bytes();
    // Describing all files takes RocksDB's lock for a while.
    let garbage_bytes = database.garbage_bytes();
    if garbage_bytes == 0 || !price.is_met(garbage_bytes, cost_of_tables(table_bytes)) {
        return Ok(false);
    }

    Ok(!Wanted::Worthwhile.choose(database.blob_files()?, price, table_bytes).is_empty())
}
