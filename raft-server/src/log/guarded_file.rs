//! A file of the log. It differs from raft-engine's own in four ways.
//!
//! - A child process does not inherit it.
//! - It cannot be cut after a read of it has failed. raft-engine's recovery takes any error in the
//!   newest file for a torn tail, and cuts the file there. A failed read says nothing about the
//!   file. So the start fails with the read's error, and the next start finds the whole log.
//! - It is copied before recovery cuts it, in case the cut takes more than a torn tail.
//! - A failed sync goes to [`Syncs`], and not to raft-engine. raft-engine would panic, also in two
//!   destructors, which aborts the process.
//!
//! What must hold: after a failed sync no file of the log changes, and no write counts as done.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use raft_engine::env::{Handle, WriteExt};
use tenure_storage::{FaultCause, FaultKind};

/// The first failed sync of any file of one log. A later sync proves nothing, because the system
/// may have dropped the pages that it could not write. A new file that was begun only in part
/// counts as such a failure too.
#[derive(Clone, Default)]
pub(super) struct Syncs(Arc<OnceLock<String>>);

impl Syncs {
    /// Checks that all syncs so far have succeeded.
    pub(super) fn check(&self) -> io::Result<()> {
        self.0.get().map_or(Ok(()), |failure| Err(io::Error::other(failure.clone())))
    }

    /// Records a failure after which no file may change.
    pub(super) fn fail(&self, failure: String) {
        let _ = self.0.set(failure);
    }
}

/// The copy of the file of entries that recovery has cut.
pub(super) type Uncut = Arc<OnceLock<PathBuf>>;

pub(super) struct GuardedFile {
    file: File,
    path: PathBuf,
    /// The error of the first read that has failed.
    failed_read: OnceLock<FaultCause>,
    syncs: Syncs,
    is_throwaway: bool,
    /// `None`: recovery cannot cut this file, or it has no entries.
    uncut: Option<Uncut>,
}

impl GuardedFile {
    pub(super) fn new(file: File, path: &Path, syncs: Syncs) -> Self {
        let is_throwaway = tenure_durable::is_throwaway(path);
        GuardedFile { file, path: path.to_path_buf(), failed_read: OnceLock::new(), syncs, is_throwaway, uncut: None }
    }

    /// Has a cut by recovery leave a copy of the whole file, and note that copy in `uncut`.
    pub(super) fn copied_before_cut(self, uncut: Uncut) -> Self {
        GuardedFile { uncut: Some(uncut), ..self }
    }

    fn keep_copy(&self) -> io::Result<()> {
        let Some(uncut) = &self.uncut else { return Ok(()) };

        let copy = self.path.with_extension("uncut");
        std::fs::copy(&self.path, &copy)?;
        File::open(&copy)?.sync_all()?;
        tenure_durable::sync_name(&copy)?;

        let _ = uncut.set(copy);
        Ok(())
    }

    fn check_may_shorten(&self) -> io::Result<()> {
        self.syncs.check()?;
        self.failed_read.get().map_or(Ok(()), |cause| Err(io::Error::other(cause.clone())))
    }

    fn shorten(&self, bytes: usize) -> io::Result<()> {
        self.file.set_len(bytes as u64).map_err(|error| self.failed_truncation(&error))
    }

    fn failed(&self, call: &str, error: &io::Error) -> io::Error {
        let text = format!("{call} {}: {error}", self.path.display());
        io::Error::new(error.kind(), FaultCause::new(FaultKind::of_system(error), text))
    }

    /// raft-engine cuts a file at its first broken record. Only the newest file is open for
    /// writing, and may have a torn tail. So the system's refusal to cut a file means a broken
    /// record in the middle of the log.
    fn failed_truncation(&self, error: &io::Error) -> io::Error {
        let failed = self.failed("ftruncate", error);
        let is_open_for_reading = error.kind() == io::ErrorKind::InvalidInput;
        if is_open_for_reading { io::Error::other(FaultCause::new(FaultKind::Lost, failed)) } else { failed }
    }
}

impl Handle for GuardedFile {
    /// Only recovery calls this. A writer shortens its file through a [`FileCursor`].
    fn truncate(&self, offset: usize) -> io::Result<()> {
        self.check_may_shorten()?;
        self.keep_copy()?;
        self.shorten(offset)
    }

    fn file_size(&self) -> io::Result<usize> {
        usize::try_from(self.file.metadata()?.len()).map_err(io::Error::other)
    }

    fn sync(&self) -> io::Result<()> {
        if self.is_throwaway {
            return Ok(());
        }

        if let Err(error) = self.file.sync_data() {
            self.syncs.fail(self.failed("fdatasync", &error).to_string());
        }
        Ok(())
    }
}

/// Reads or writes a file from a position of its own.
pub(super) struct FileCursor {
    of: Arc<GuardedFile>,
    offset: u64,
}

impl FileCursor {
    pub(super) fn new(of: Arc<GuardedFile>) -> Self {
        FileCursor { of, offset: 0 }
    }
}

impl Read for FileCursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // raft-engine ends each read with an empty one.
        if buffer.is_empty() {
            return Ok(0);
        }

        let bytes = self.of.file.read_at(buffer, self.offset).map_err(|error| {
            let error = self.of.failed("read", &error);
            if error.kind() != io::ErrorKind::Interrupted {
                let _ = self.of.failed_read.set(FaultCause::new(FaultKind::of_system(&error), &error));
            }
            error
        })?;
        self.offset += bytes as u64;
        Ok(bytes)
    }
}

impl Write for FileCursor {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.of.syncs.check()?;
        let bytes = self.of.file.write_at(buffer, self.offset).map_err(|error| {
            // By this word raft-engine knows that it should try an emptied file.
            let call = if error.kind() == io::ErrorKind::StorageFull { "nospace: write" } else { "write" };
            self.of.failed(call, &error)
        })?;
        self.offset += bytes as u64;
        Ok(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl WriteExt for FileCursor {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        self.of.check_may_shorten()?;
        self.of.shorten(offset)?;
        self.offset = offset as u64;
        Ok(())
    }

    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        self.of.syncs.check()?;
        tenure_system::allocate(&self.of.file, offset as u64, size as u64)
    }
}

impl Seek for FileCursor {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        let offset = match position {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::Current(by) => self.offset.checked_add_signed(by),
            SeekFrom::End(by) => self.of.file.metadata()?.len().checked_add_signed(by),
        };
        self.offset = offset.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.offset)
    }
}
