//! Verification of a data directory that no member serves, such as a copy of a cell.

use std::fs::{self, File};
use std::path::Path;

use rustix::fs::{FlockOperation, flock};
use tenure_storage::{Fault, RocksEngine};

use super::{DataDir, DataDirError, LOCK, LOG, STATE, read_identity, refuse_marked};

/// Why a data directory is of no use as a copy. Later releases add reasons.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum VerifyError {
    #[error("it is no data directory of tenured: name the directory that has the file IDENTITY")]
    NoIdentity,
    #[error("its log is only a link, as --wal-dir makes one: copy the directory again with cp -aL")]
    LinkedLog,
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error("its log: {0}")]
    Log(Fault),
    #[error("its state: {0}")]
    State(Fault),
}

/// Checks every checksum of the directory's state and log. It changes nothing in the directory.
///
/// # Errors
/// [`VerifyError`].
pub fn verify(path: &Path) -> Result<(), VerifyError> {
    read_identity(path)?.ok_or(VerifyError::NoIdentity)?;
    let lock = File::open(path.join(LOCK)).ok();
    if lock.as_ref().is_some_and(|lock| flock(lock, FlockOperation::NonBlockingLockShared).is_err()) {
        return Err(DataDirError::InUse(path.to_path_buf()).into());
    }

    refuse_marked(path)?;
    DataDir::first_in(path)?;
    if path.join(LOG).is_symlink() {
        return Err(VerifyError::LinkedLog);
    }

    verify_log(&path.join(LOG)).map_err(VerifyError::Log)?;
    RocksEngine::verify_closed(&path.join(STATE)).map_err(VerifyError::State)
}

/// Reads a temporary copy of the log, because opening a log writes to it.
fn verify_log(log: &Path) -> Result<(), Fault> {
    let copy = tempfile::tempdir()?;
    for file in fs::read_dir(log)? {
        let file = file?;
        if file.file_type()?.is_file() {
            let mut original = File::open(file.path())?;
            let mut copied = File::create(copy.path().join(file.file_name()))?;
            std::io::copy(&mut original, &mut copied)?;
        }
    }
    tenure_raft_server::EngineLog::verify_closed(copy.path())
}
