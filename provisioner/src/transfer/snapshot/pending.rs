//! A file that gets its name only once it is whole. Only its owner can read it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, linkat};
use tempfile::{Builder, TempPath};

use crate::import::path_of;

const HIDDEN_PREFIX: &str = ".tenure-";

pub(super) struct PendingFile {
    file: File,
    path: PathBuf,
    directory: PathBuf,
    /// Its name until then, on a file system that has no files without one. A drop removes it.
    hidden: Option<TempPath>,
}

impl PendingFile {
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        // A rename would replace the link or the device itself.
        if fs::symlink_metadata(path).is_ok_and(|found| !found.is_file()) {
            return Err(io::Error::other("the path is a link, a directory or a device: name a regular file"));
        }

        let path = std::path::absolute(path)?;
        let directory = path.parent().unwrap_or(&path).to_path_buf();
        fs::metadata(&directory)?;

        if let Some(file) = without_name(&directory) {
            return Ok(PendingFile { file, path, directory, hidden: None });
        }
        let (file, hidden) = Builder::new().prefix(HIDDEN_PREFIX).tempfile_in(&directory)?.into_parts();
        Ok(PendingFile { file, path, directory, hidden: Some(hidden) })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn handle(&self) -> io::Result<File> {
        self.file.try_clone()
    }

    /// Gives the synced file its name, in place of an earlier file.
    pub(super) fn publish(self) -> io::Result<()> {
        let link = |to: &Path| Ok(linkat(CWD, path_of(&self.file), CWD, to, AtFlags::SYMLINK_FOLLOW)?);
        let hidden = match self.hidden {
            Some(hidden) => hidden,
            None => Builder::new().prefix(HIDDEN_PREFIX).make_in(&self.directory, link)?.into_temp_path(),
        };
        // The count of its links is a part of the file.
        self.file.sync_all()?;
        hidden.persist(&self.path)?;
        tenure_durable::sync_name(&self.path)
    }
}

/// Returns a file of which nothing is left even if this process is killed.
#[cfg(target_os = "linux")]
fn without_name(directory: &Path) -> Option<File> {
    use rustix::fs::{Mode, OFlags, open};
    open(directory, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR).ok().map(File::from)
}

#[cfg(not(target_os = "linux"))]
fn without_name(_: &Path) -> Option<File> {
    None
}
