//! Files and directories whose names survive a power failure.
//!
//! Syncing a file makes its content durable, but not its name. The name belongs to the parent
//! directory, which needs a sync of its own. [`sync_name`] is that sync, and the other functions
//! end with it.
//!
//! What must hold: when a function returns `Ok`, the name is on the disk. That is also so for a
//! name that existed before the call, because its maker may have been killed before its sync.
//!
//! Left out: the files inside RocksDB's directories, whose names RocksDB syncs, and the store of a
//! test (`throwaway.rs`).

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod throwaway;

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

#[doc(hidden)]
pub use crate::throwaway::{Throwaway, is_throwaway};

/// Mode of a directory that only its owner may enter.
pub const PRIVATE_DIRECTORY: u32 = 0o700;

/// Mode of a directory for which the umask alone decides.
pub const USUAL_DIRECTORY: u32 = 0o777;

/// Makes the creation, renaming or removal of `path` durable, by syncing its parent.
///
/// # Errors
/// Errors of the operating system.
pub fn sync_name(path: &Path) -> io::Result<()> {
    if is_throwaway(path) {
        return Ok(());
    }

    match File::open(parent(path)).and_then(|directory| directory.sync_all()) {
        // A parent may be impossible to list, and a network's or a read-only file system may have
        // no sync for directories. Nothing more can be done for the name then.
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::PermissionDenied
                    | ErrorKind::InvalidInput
                    | ErrorKind::Unsupported
                    | ErrorKind::ReadOnlyFilesystem
            ) =>
        {
            Ok(())
        }
        synced => synced,
    }
}

/// Creates a directory and its missing parents, with this mode. An existing one keeps its mode.
///
/// # Errors
/// Errors of the operating system.
pub fn create_directories(path: &Path, mode: u32) -> io::Result<()> {
    let missing_parents = path.ancestors().skip(1).take_while(|above| !above.as_os_str().is_empty() && !above.exists());
    let names: Vec<&Path> = std::iter::once(path).chain(missing_parents).collect();
    DirBuilder::new().recursive(true).mode(mode).create(path)?;
    names.into_iter().try_for_each(sync_name)
}

/// Renames a file or a directory, whose content the caller has synced.
///
/// # Errors
/// Errors of the operating system.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_name(to)?;
    if parent(from) == parent(to) { Ok(()) } else { sync_name(from) }
}

/// Writes a file with this mode, and replaces an existing one. A reader sees the whole old file or
/// the whole new one, after a crash too. A crash may leave a hidden file beside it.
///
/// # Errors
/// Errors of the operating system.
pub fn write_whole(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    path.file_name().ok_or_else(|| io::Error::other("the path names no file"))?;

    // The name is random, because a user's file or another command's may have any fixed one.
    let mut beside = tempfile::Builder::new()
        .prefix(".tenure-")
        .permissions(Permissions::from_mode(mode))
        .tempfile_in(parent(path))?;
    beside.write_all(content)?;
    if !is_throwaway(path) {
        beside.as_file().sync_all()?;
    }

    beside.persist(path)?;
    sync_name(path)
}

fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None if path.as_os_str().is_empty() => Path::new("."),
        None => path,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_without_a_directory_is_in_the_working_directory() {
        let parents = ["cells.json", "./a", "a/b/", "/a", "/"].map(|path| parent(Path::new(path)).to_owned());
        assert_eq!(parents, [".", ".", "a", "/", "/"].map(Path::new));
    }

    #[test]
    fn directories_are_made_once_and_files_are_replaced_whole() {
        let scratch = tempfile::tempdir().unwrap();
        let inner = scratch.path().join("a/b");
        create_directories(&inner, PRIVATE_DIRECTORY).unwrap();
        create_directories(&inner, USUAL_DIRECTORY).unwrap();
        let (path, moved) = (inner.join("key"), scratch.path().join("moved"));
        write_whole(&path, b"one", 0o644).unwrap();
        write_whole(&path, b"two", 0o600).unwrap();
        rename(&path, &moved).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((fs::read(&moved).unwrap(), mode(&moved), mode(&inner)), (b"two".to_vec(), 0o600, 0o700));
        assert_eq!(fs::read_dir(&inner).unwrap().count(), 0, "nothing is left beside the file");
        assert!(create_directories(&moved, USUAL_DIRECTORY).is_err(), "a file is in the way");
        assert!(sync_name(&inner.join("missing/key")).is_err());
    }
}
