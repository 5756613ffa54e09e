//! Files without a name, which vanish with the process that has them open, however it ends.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use tenure_etcd_client::{Etcd, EtcdError};

use crate::output;

/// Why a snapshot cannot be fetched.
#[derive(Debug, thiserror::Error)]
pub enum SpoolError {
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error("write a file in {}: {error}: name another directory with --spool", .dir.display())]
    Io { dir: PathBuf, error: io::Error },
    #[error(
        "the etcd's snapshot has {}, and {} has {} free: name another directory with --spool",
        output::bytes(*.wanted_bytes), .dir.display(), output::bytes(*.free_bytes)
    )]
    Space { dir: PathBuf, wanted_bytes: u64, free_bytes: u64 },
}

/// Fetches a snapshot into a file without a name in `dir`. Meanwhile `progress` is called with the
/// bytes that have arrived and with their total.
///
/// # Errors
/// [`SpoolError`].
pub async fn fetch_snapshot(
    etcd: &Etcd,
    dir: &Path,
    progress: &mut (dyn FnMut(u64, u64) + Send),
) -> Result<File, SpoolError> {
    let failed = |error| SpoolError::Io { dir: dir.to_path_buf(), error };
    let mut file = tempfile::tempfile_in(dir).map_err(failed)?;
    let mut parts = etcd.snapshot().await?;

    let mut written = 0;
    while let Some((part, remaining_bytes)) = parts.next().await? {
        let wanted_bytes = part.len() as u64 + remaining_bytes;
        if written == 0 {
            let free_bytes = free_bytes(dir).map_err(failed)?;
            if free_bytes < wanted_bytes {
                return Err(SpoolError::Space { dir: dir.to_path_buf(), wanted_bytes, free_bytes });
            }
        }

        file.write_all(&part).map_err(failed)?;
        progress(written + part.len() as u64, written + wanted_bytes);
        written += part.len() as u64;
    }
    Ok(file)
}

/// Returns a path under which this process can open the file once more.
pub fn path_of(file: &File) -> PathBuf {
    PathBuf::from(format!("/dev/fd/{}", file.as_raw_fd()))
}

/// Returns what this user may still write.
pub(crate) fn free_bytes(dir: &Path) -> io::Result<u64> {
    let space = rustix::fs::statvfs(dir)?;
    Ok(space.f_bavail.saturating_mul(space.f_frsize))
}
