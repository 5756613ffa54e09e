//! Size of directories, and the speed of the disk under them.

use std::collections::BTreeSet;
use std::io::{Seek, SeekFrom, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::DirEntryExt as _;
use std::path::Path;
use std::time::Instant;

/// Bytes of all files below a directory. A file that disappears meanwhile counts nothing.
pub(crate) fn disk_bytes(path: &Path) -> anyhow::Result<u64> {
    fn add(path: &Path, seen: &mut BTreeSet<u64>) -> anyhow::Result<u64> {
        let mut bytes = 0;
        for entry in std::fs::read_dir(path)? {
            let entry = entry?;
            bytes += match entry.file_type() {
                Ok(kind) if kind.is_dir() => add(&entry.path(), seen)?,
                // A removed file has a second name until its space is released.
                Ok(_) if seen.insert(entry.ino()) => entry.metadata().map_or(0, |metadata| metadata.len()),
                _ => 0,
            };
        }
        Ok(bytes)
    }
    add(path, &mut BTreeSet::new())
}

pub(crate) fn free_bytes(dir: &Path) -> std::io::Result<u64> {
    let disk = rustix::fs::statvfs(dir)?;
    Ok(disk.f_bavail * disk.f_frsize)
}

/// Removes a directory, and waits for the disk, so that the next run does not.
pub(crate) fn remove(dir: &Path) -> std::io::Result<()> {
    let on_disk = std::fs::File::open(dir)?;
    std::fs::remove_dir_all(dir)?;
    Ok(rustix::fs::syncfs(on_disk)?)
}

/// Times in microseconds of repeated overwrites of 4 KiB in an existing file, each with fdatasync.
/// No server on this disk can acknowledge a durable write faster.
pub(crate) fn fdatasync_us(dir: &Path) -> anyhow::Result<Vec<f64>> {
    const BLOCK: [u8; 4096] = [1; 4096];
    let mut file = std::fs::File::create(dir.join("fdatasync"))?;
    for _ in 0..256 {
        file.write_all(&BLOCK)?;
    }
    file.sync_all()?;
    let mut took = Vec::new();
    for number in 0..200 {
        file.seek(SeekFrom::Start(number % 256 * 4096))?;
        let from = Instant::now();
        file.write_all(&BLOCK)?;
        rustix::fs::fdatasync(file.as_fd())?;
        took.push(from.elapsed().as_secs_f64() * 1e6);
    }
    Ok(took)
}
