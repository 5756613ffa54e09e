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
//! quarter of the reserve it accepts no log entries from them either
//! ([`Config::append_paused`](tenure_raft_server::Config::append_paused)), and lags until there is
//! space.
//!
//! Writes are accepted again when a quarter more than the reserve is free. The gap keeps the member
//! from switching to and fro.
//!
//! The free bytes are read twice a second. If another program uses up the disk to the last byte in
//! between, the member still stops. Its data is intact then, and it starts again when there is
//! space.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tenure_system::{Space, space};

/// Default size of the reserve. On a small disk it is a tenth of the disk, if that is less.
pub const RESERVE_BYTES_DEFAULT: u64 = 256 << 20;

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
    reserve_bytes: u64,
    free_bytes: AtomicU64,
    total_bytes: AtomicU64,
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
            reserve_bytes: reserve_bytes.unwrap_or(RESERVE_BYTES_DEFAULT.min(total_bytes / 10)),
            free_bytes: AtomicU64::new(free_bytes),
            total_bytes: AtomicU64::new(total_bytes),
            is_full: AtomicBool::new(false),
            append_paused: Arc::default(),
        };
        disk.judge(free_bytes);
        Ok(disk)
    }

    /// Returns whether clients' writes are refused.
    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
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
        self.reserve_bytes
    }

    /// Returns how many bytes must be free before a full member accepts clients' writes again.
    pub fn room_bytes(&self) -> u64 {
        self.reserve_bytes.saturating_add(self.margin_bytes())
    }

    fn margin_bytes(&self) -> u64 {
        self.reserve_bytes / 4
    }

    /// Reads the free space again.
    pub fn look(&self) {
        match space(&self.path) {
            Ok(Space { free_bytes, total_bytes }) => {
                self.total_bytes.store(total_bytes, Ordering::Relaxed);
                self.judge(free_bytes);
            }
            Err(error) => tracing::warn!(%error, path = %self.path.display(), "look for room on the disk"),
        }
    }

    fn judge(&self, free_bytes: u64) {
        let reserve_bytes = self.reserve_bytes;
        self.free_bytes.store(free_bytes, Ordering::Relaxed);
        self.append_paused.store(free_bytes < self.margin_bytes(), Ordering::Relaxed);
        let was_full = self.is_full();
        let is_full = free_bytes < if was_full { self.room_bytes() } else { reserve_bytes };
        self.is_full.store(is_full, Ordering::Relaxed);
        match (was_full, is_full) {
            (false, true) => {
                let path = self.path.display();
                tracing::warn!(%path, free_bytes, reserve_bytes, "the disk is full: writes are refused until there is room");
            }
            (true, false) => tracing::info!(free_bytes, "there is room on the disk: writes go on"),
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
            disk.judge(free_bytes);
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
}
