//! A file of the log that cannot be cut after a read of it has failed.
//!
//! raft-engine's recovery takes any error in the newest file for a torn tail, and cuts the file
//! there. A failed read says nothing about the file. So the cut is refused, the start fails with
//! the read's error, and the next start finds the whole log.

use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use raft_engine::env::{DefaultFileSystem, FileSystem, Handle};

type PlainFile = <DefaultFileSystem as FileSystem>::Handle;

pub(super) struct GuardedFile {
    pub(super) plain: Arc<PlainFile>,
    path: PathBuf,
    /// The error of the first read that has failed.
    failed_read: OnceLock<String>,
}

impl GuardedFile {
    pub(super) fn new(plain: PlainFile, path: &Path) -> Self {
        GuardedFile { plain: Arc::new(plain), path: path.to_path_buf(), failed_read: OnceLock::new() }
    }
}

impl Handle for GuardedFile {
    fn truncate(&self, offset: usize) -> io::Result<()> {
        match self.failed_read.get() {
            Some(error) => Err(io::Error::other(error.clone())),
            None => self.plain.truncate(offset),
        }
    }

    fn file_size(&self) -> io::Result<usize> {
        self.plain.file_size()
    }

    fn sync(&self) -> io::Result<()> {
        self.plain.sync()
    }
}

pub(super) struct GuardedReader {
    plain: <DefaultFileSystem as FileSystem>::Reader,
    file: Arc<GuardedFile>,
}

impl GuardedReader {
    pub(super) fn new(file: Arc<GuardedFile>) -> io::Result<Self> {
        Ok(GuardedReader { plain: DefaultFileSystem.new_reader(Arc::clone(&file.plain))?, file })
    }
}

impl Read for GuardedReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.plain.read(buffer).map_err(|error| {
            // raft-engine's error has only the name of the system call.
            let cause = io::Error::last_os_error();
            let text = format!("read {}: {cause}", self.file.path.display());
            let _ = self.file.failed_read.set(text.clone());
            io::Error::new(error.kind(), text)
        })
    }
}

impl Seek for GuardedReader {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.plain.seek(position)
    }
}
