//! The backup of a cell, in a directory of the members' disk.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::ensure;

use crate::servers::server::Server;
use crate::servers::{disk, metrics};

const PATIENCE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(250);

pub(super) struct Backup {
    store: PathBuf,
    key_file: PathBuf,
}

impl Backup {
    /// Makes an empty store and its key below `dir`.
    pub(super) fn create(dir: &Path) -> anyhow::Result<Backup> {
        let dir = std::path::absolute(dir)?;
        let backup = Backup { store: dir.join("backup"), key_file: dir.join("backup.key") };
        std::fs::create_dir_all(&backup.store)?;
        std::fs::write(&backup.key_file, "5a".repeat(32))?;
        Ok(backup)
    }

    /// The flags of a member that writes this backup.
    pub(super) fn flags(&self) -> Vec<String> {
        vec![
            format!("--backup=file://{}", self.store.display()),
            format!("--backup-key-file={}", self.key_file.display()),
        ]
    }

    pub(super) fn bytes(&self) -> anyhow::Result<u64> {
        disk::disk_bytes(&self.store)
    }
}

/// Waits until the backup has every tenant and every write of the cell.
pub(super) fn await_whole(members: &[Server]) -> anyhow::Result<()> {
    let from = Instant::now();
    while !members.iter().any(has_written_all) {
        ensure!(from.elapsed() < PATIENCE, "the backup does not catch up with the cell");
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

/// Only the leader has these metrics.
fn has_written_all(member: &Server) -> bool {
    let is_zero = |name: &str| metrics::value(member, name).is_ok_and(|value| value == 0.0);
    is_zero("tenure_backup_uncopied_tenants") && is_zero("tenure_backup_behind_seconds")
}
