//! The free space of the data directory's disk, and the reserve that clients may not use.
//!
//! A member whose log cannot be written must stop. A member whose engine cannot write its files may
//! not be able to start again. So a part of the disk, the reserve, is kept from clients' writes.
//! Once fewer bytes are free, the member
//!
//! - refuses commands that make the store grow, as etcd does without space (`NoSpace`). Deletes,
//!   compactions, revokes of leases and reads go on;
//! - hands leadership to another member, if it leads, and again whenever leadership comes back;
//! - reports it: once in the log, in `/health`, in its status and in `/metrics`.
//!
//! The member still stores what the other members write, because it cannot refuse that. Below a
//! quarter of the reserve's fixed part it accepts no log entries from them either
//! ([`Config::append_paused`](tenure_raft_server::Config::append_paused)), and lags until there is
//! space. A member that catches up writes as fast as its disk allows. So each look at the disk also
//! says how many bytes of entries the member may accept until the next look.
//!
//! The reserve is also the room in which the engine frees dead values (docs/design/storage.md, "The
//! disk's budget"). So the default reserve grows with the data. What the engine has borrowed of the
//! reserve counts as free, and what it has yet to flush counts as used.
//!
//! The free bytes are read twice a second, and more often near the reserve. If another program uses
//! up the disk to the last byte in between, the member still stops. Its data is intact then, and it
//! starts again when there is space.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tenure_storage::{Backlog, RocksEngine};
use tenure_system::{Space, space};

/// Default size of the reserve without data. On a small disk it is a tenth of the disk, if that is
/// less.
pub const RESERVE_BYTES_DEFAULT: u64 = 256 << 20;

/// The default reserve takes no more than this part of the disk.
const RESERVE_PART_MAX: u64 = 4;

/// Writes are accepted again when this much more than the reserve is free. The gap keeps the member
/// from switching to and fro, and is small, so that a small tenant's deletion is enough.
const GAP_BYTES_MAX: u64 = 4 << 20;

/// Bytes that clients may write between two looks. Within that of the reserve, looks are frequent.
const NEAR_BYTES: u64 = 256 << 20;
const NEAR_LOOK_PERIOD: Duration = Duration::from_millis(50);

/// The log may take this part of its room between two looks. An entry needs room in the log and in
/// the state, and the entries of the look before may not be written yet.
const LOG_PART_PER_LOOK: u64 = 4;

/// How often the free bytes are read.
pub const LOOK_PERIOD: Duration = Duration::from_millis(500);

/// First pause between two attempts of a full member to hand leadership over.
pub const HAND_OVER_PERIOD: Duration = Duration::from_secs(10);

/// Longest such pause. The pause doubles while leadership keeps coming back because the other disks
/// are full too.
pub const HAND_OVER_PERIOD_MAX: Duration = Duration::from_secs(300);

/// The last known state of the disk.
#[derive(Debug)]
pub struct Disk {
    path: PathBuf,
    /// `None`: the reserve follows the data.
    given_reserve_bytes: Option<u64>,
    reserve_bytes: AtomicU64,
    free_bytes: AtomicU64,
    /// The free bytes, as they count for clients' writes.
    usable_bytes: AtomicU64,
    total_bytes: AtomicU64,
    /// The free bytes beyond those that the log must leave.
    log_room_bytes: AtomicU64,
    is_full: AtomicBool,
    append_paused: Arc<AtomicBool>,
}

impl Disk {
    /// Reads the free space of this directory's disk. The directory must exist. A reserve of 0
    /// turns the reserve off.
    ///
    /// # Errors
    /// If the system does not report the free space.
    pub fn new(path: &Path, reserve_bytes: Option<u64>) -> io::Result<Self> {
        let Space { free_bytes, total_bytes } = space(path)?;
        let disk = Disk {
            path: path.to_path_buf(),
            given_reserve_bytes: reserve_bytes,
            reserve_bytes: AtomicU64::new(0),
            usable_bytes: AtomicU64::new(free_bytes),
            free_bytes: AtomicU64::new(free_bytes),
            total_bytes: AtomicU64::new(total_bytes),
            log_room_bytes: AtomicU64::new(0),
            is_full: AtomicBool::new(false),
            append_paused: Arc::default(),
        };
        disk.judge(free_bytes, 0, &Backlog::default());
        Ok(disk)
    }

    /// Returns whether clients' writes are refused.
    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Returns whether less than a tenth of the disk is free beyond the reserve, as the alert
    /// `TenureDiskAlmostFull` does. Ten times the reserve is always enough, because a little data
    /// on a large disk of other programs needs no more.
    pub(crate) fn is_nearly_full(&self) -> bool {
        let enough_bytes = self.reserve_bytes().max(RESERVE_BYTES_DEFAULT).saturating_mul(10);
        self.spare_bytes() < enough_bytes.min(self.total_bytes() / 10)
    }

    /// Returns the flag that keeps raft-server from adding to the log.
    pub fn append_paused(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.append_paused)
    }

    /// Returns the free bytes, as last read.
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    /// Returns the size of the disk, as last read: some disks grow.
    pub fn total_bytes(&self) -> u64 {
        self.total_bytes.load(Ordering::Relaxed)
    }

    /// Returns how many free bytes are kept from clients' writes.
    pub fn reserve_bytes(&self) -> u64 {
        self.reserve_bytes.load(Ordering::Relaxed)
    }

    /// Returns how many bytes must be free before a full member accepts clients' writes again.
    pub fn room_bytes(&self) -> u64 {
        let reserve_bytes = self.reserve_bytes();
        reserve_bytes.saturating_add(GAP_BYTES_MAX.min(reserve_bytes / 4))
    }

    /// Internal. Returns how many more bytes a full member needs. 0 if the member is not full.
    #[doc(hidden)]
    pub fn missing_bytes(&self) -> u64 {
        let missing_bytes = self.room_bytes().saturating_sub(self.usable_bytes.load(Ordering::Relaxed));
        if self.is_full() { missing_bytes } else { 0 }
    }

    /// Returns how many bytes clients may still write.
    pub(crate) fn spare_bytes(&self) -> u64 {
        self.usable_bytes.load(Ordering::Relaxed).saturating_sub(self.reserve_bytes())
    }

    /// Returns what a raft snapshot must leave free. It may borrow from the reserve like the
    /// engine's steps, because the state that it replaces goes afterwards.
    pub(crate) fn snapshot_kept_bytes(&self) -> u64 {
        self.reserve_bytes() / 3
    }

    /// Returns whether a raft snapshot for another member must give up these replaced files. They
    /// would otherwise take the reserve, in which the engine frees dead values. A few are left to
    /// the snapshot, because a full cell must still be able to copy itself to larger disks.
    pub(crate) fn needs_pinned(&self, pinned_bytes: u64) -> bool {
        self.free_bytes() < self.reserve_bytes() && pinned_bytes > self.reserve_bytes() / 3
    }

    /// Returns the time until the next look.
    pub(crate) fn look_period(&self) -> Duration {
        let is_near = !self.is_full() && self.spare_bytes() < NEAR_BYTES;
        if is_near { NEAR_LOOK_PERIOD } else { LOOK_PERIOD }
    }

    /// Returns the bytes of other members' entries that fit until the next look.
    pub(crate) fn allowed_append_bytes(&self) -> u64 {
        self.log_room_bytes.load(Ordering::Relaxed) / LOG_PART_PER_LOOK
    }

    /// A member that accepts no entries cannot learn of a deletion, so this does not grow with the
    /// data.
    fn log_kept_bytes(&self) -> u64 {
        self.fixed_reserve_bytes() / 4
    }

    fn fixed_reserve_bytes(&self) -> u64 {
        self.given_reserve_bytes.unwrap_or(RESERVE_BYTES_DEFAULT.min(self.total_bytes() / 10))
    }

    /// Reads the free space again.
    pub fn look(&self) {
        if let Some(free_bytes) = self.read() {
            self.judge(free_bytes, 0, &Backlog::default());
        }
    }

    /// Does the same for the disk of this engine, and tells the engine the reserve. Near the
    /// reserve it looks at all the engine's files, so it must not be called on an async thread.
    pub(crate) fn look_with(&self, engine: &RocksEngine) {
        let backlog = engine.backlog();
        let Some(mut free_bytes) = self.read() else { return };

        let mut borrowed_bytes = 0;
        if free_bytes.saturating_sub(backlog.unflushed_bytes) < self.room_bytes() {
            borrowed_bytes = engine.borrowed_bytes();
            // Files have come and gone meanwhile. The member changes its mind only if both readings
            // say so.
            let Some(later_bytes) = self.read() else { return };
            free_bytes = if self.is_full() { free_bytes.min(later_bytes) } else { free_bytes.max(later_bytes) };
        }

        self.judge(free_bytes, borrowed_bytes, &backlog);
        engine.keep_free(self.room_bytes());

        // Writes in memory count with their whole size, which a flush may reduce.
        if backlog.unflushed_bytes > self.spare_bytes().max(GAP_BYTES_MAX) {
            engine.flush_early();
        }
    }

    /// Returns the free bytes.
    fn read(&self) -> Option<u64> {
        match space(&self.path) {
            Ok(Space { free_bytes, total_bytes }) => {
                self.total_bytes.store(total_bytes, Ordering::Relaxed);
                Some(free_bytes)
            }
            Err(error) => {
                tracing::warn!(%error, path = %self.path.display(), "look for room on the disk");
                None
            }
        }
    }

    fn judge(&self, free_bytes: u64, borrowed_bytes: u64, backlog: &Backlog) {
        let wanted_bytes = self.fixed_reserve_bytes().saturating_add(backlog.steps_bytes);
        let default_bytes = wanted_bytes.min(self.total_bytes() / RESERVE_PART_MAX);
        let reserve_bytes = self.given_reserve_bytes.unwrap_or(default_bytes);
        self.reserve_bytes.store(reserve_bytes, Ordering::Relaxed);

        let log_room_bytes = free_bytes.saturating_sub(backlog.unflushed_bytes).checked_sub(self.log_kept_bytes());
        self.log_room_bytes.store(log_room_bytes.unwrap_or(0), Ordering::Relaxed);
        self.append_paused.store(log_room_bytes.is_none(), Ordering::Relaxed);

        let usable_bytes = (free_bytes + borrowed_bytes).saturating_sub(backlog.unflushed_bytes);
        self.free_bytes.store(free_bytes, Ordering::Relaxed);
        self.usable_bytes.store(usable_bytes, Ordering::Relaxed);

        let was_full = self.is_full();
        let is_full = usable_bytes < if was_full { self.room_bytes() } else { reserve_bytes };
        self.is_full.store(is_full, Ordering::Relaxed);
        match (was_full, is_full) {
            (false, true) => {
                let path = self.path.display();
                tracing::warn!(%path, free_bytes, usable_bytes, reserve_bytes, "the disk is full: writes are refused until there is room");
            }
            (true, false) => tracing::info!(free_bytes, usable_bytes, "there is room on the disk: writes go on"),
            (false, false) | (true, true) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_kept_and_room_must_be_worth_it() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::new(dir.path(), Some(1_000)).unwrap();
        let paused = disk.append_paused();
        let judge = |free_bytes| {
            disk.judge(free_bytes, 0, &Backlog::default());
            (disk.is_full(), paused.load(Ordering::Relaxed))
        };
        assert_eq!(judge(1_000), (false, false));
        assert_eq!(judge(999), (true, false));
        assert_eq!(judge(249), (true, true));
        assert_eq!(judge(1_249), (true, false), "not enough to go on");
        assert_eq!(judge(1_250), (false, false));
        assert_eq!(disk.room_bytes(), 1_250);
        let disk = Disk::new(dir.path(), None).unwrap();
        assert!(disk.total_bytes() >= disk.free_bytes());
        assert!(disk.free_bytes() > 0 && (1..=RESERVE_BYTES_DEFAULT).contains(&disk.reserve_bytes()));
        assert!(Disk::new(&dir.path().join("nowhere"), None).is_err());
    }

    const MIB: u64 = 1 << 20;

    fn disk_of(total_bytes: u64, reserve_bytes: Option<u64>) -> Disk {
        let disk = Disk::new(Path::new("/"), reserve_bytes).unwrap();
        disk.total_bytes.store(total_bytes, Ordering::Relaxed);
        disk.judge(total_bytes, 0, &Backlog::default());
        disk
    }

    #[test]
    fn the_default_reserve_has_room_for_the_steps_of_the_engine() {
        let reserve_mib = |total_mib: u64, given: Option<u64>, steps_mib: u64| {
            let disk = disk_of(total_mib * MIB, given);
            disk.judge(0, 0, &Backlog { steps_bytes: steps_mib * MIB, ..Backlog::default() });
            disk.reserve_bytes() / MIB
        };
        assert_eq!(reserve_mib(1_000_000, None, 0), 256, "a large disk alone asks for no more");
        assert_eq!(reserve_mib(100_000, None, 5_000), 5_256);
        assert_eq!(reserve_mib(1_000, None, 300), 250);
        assert_eq!(reserve_mib(100_000, Some(10 * MIB), 5_000), 10);
    }

    #[test]
    fn borrowed_room_is_free_and_unflushed_writes_are_not() {
        let disk = disk_of(100_000 * MIB, Some(300 * MIB));
        let missing_mib = |free_mib: u64, borrowed_mib: u64, unflushed_mib: u64| {
            let backlog = Backlog { unflushed_bytes: unflushed_mib * MIB, ..Backlog::default() };
            disk.judge(free_mib * MIB, borrowed_mib * MIB, &backlog);
            disk.missing_bytes() / MIB
        };
        assert_eq!(missing_mib(110, 200, 0), 0);
        assert_eq!(missing_mib(310, 0, 20), 14);
        assert_eq!(missing_mib(304, 0, 0), 0);
    }
}
