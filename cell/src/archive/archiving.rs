//! The archive as this member knows it: where it is, what is to be written, and how far it is.

use std::time::Duration;

use parking_lot::Mutex;
use tenure_archive::{About, Archive, ArchiveError, CellArchive, Keep};
use tenure_storage::{Engine, Store};

use super::samples::Samples;
use crate::administration::now_ms;
use crate::cell::Cell;
use crate::tenant_name::DEFAULT_TENANT;

/// The archive that a member writes while it leads.
pub struct Archiving {
    pub archive: CellArchive,
    pub(super) about: About,
    pub(super) keep: Keep,
    /// Time between two objects of changes.
    pub(super) interval: Duration,
    /// Returns the seconds since 1970.
    pub(super) clock: fn() -> i64,
    pub(super) samples: Mutex<Samples>,
    pub(super) progress: Mutex<ArchiveProgress>,
}

/// How far this member has come with the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveProgress {
    /// True while this member writes the archive, because it leads.
    pub is_writing: bool,
    /// All changes up to this second are in the archive; 0 = unknown.
    pub until_seconds: i64,
    /// Tenants that have no whole copy in the archive yet.
    pub uncopied_tenants: u64,
    /// Objects and bytes that this member has written.
    pub objects: u64,
    pub bytes: u64,
    /// Why the last attempt failed. `None` after one that succeeded.
    pub error: Option<String>,
    /// Attempts that failed.
    pub failures: u64,
}

impl Archiving {
    pub(super) fn new(cell: &Cell, archive: &Archive, keep: Keep) -> Self {
        let about = about(cell);
        let archive = archive.of(&about);
        let clock = || now_ms() / 1_000;
        let interval = cell.0.backup_interval;
        Archiving { archive, about, keep, interval, clock, samples: Mutex::default(), progress: Mutex::default() }
    }

    pub fn progress(&self) -> ArchiveProgress {
        self.progress.lock().clone()
    }

    /// Returns how many seconds the oldest change has waited that is not in the archive yet.
    pub fn behind_seconds(&self, now_seconds: i64) -> i64 {
        let until_seconds = self.progress.lock().until_seconds;
        let oldest = self.samples.lock().first_change_after(until_seconds);
        oldest.map_or(0, |oldest| (now_seconds - oldest).max(0))
    }

    /// Counts an object that was written.
    pub(super) fn count(&self, bytes: u64) {
        let mut progress = self.progress.lock();
        progress.objects += 1;
        progress.bytes += bytes;
    }

    /// Notes how an attempt to write ended.
    pub(super) fn note(&self, result: Result<(), &ArchiveError>) {
        let mut progress = self.progress.lock();
        let error = result.err().map(ToString::to_string);
        if error.is_some() {
            progress.failures += 1;
        }
        // A store that is away fails each attempt in other words.
        if let Some(error) = error.as_ref().filter(|_| progress.error.is_none()) {
            tracing::warn!(%error, "write the backup; attempts go on");
        } else if error.is_none() && progress.error.is_some() {
            tracing::info!("the backup is written again");
        }
        progress.error = error;
    }

    /// Adds the revisions of this second.
    pub(super) fn sample<E: Engine>(&self, seconds: i64, store: &Store<E>) {
        self.samples.lock().add(seconds, store.revisions());
    }
}

/// Returns what the archive calls this cell. A cell that is made anew by the same flags was created
/// at another time.
fn about(cell: &Cell) -> About {
    let created_ms = cell.tenant(DEFAULT_TENANT).map_or(0, |tenant| tenant.profile().created_at_ms);
    About { cluster_id: cell.cluster_id(), created_seconds: created_ms / 1_000 }
}
