//! Files that are written whole or not at all. Only the owner can read private keys.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

/// The users that can read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Public,
    /// Only the owner.
    Private,
}

impl Mode {
    fn bits(self) -> u32 {
        match self {
            Mode::Public => 0o644,
            Mode::Private => 0o600,
        }
    }
}

/// Makes a directory that only its owner can enter. An existing directory stays as it is.
///
/// # Errors
/// Errors of the operating system.
pub fn make_dir(dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Writes a file and replaces an existing one. A reader sees the whole old file or the whole new
/// one, after a crash too.
///
/// # Errors
/// Errors of the operating system. The old file is unchanged then.
pub fn write(path: &Path, content: &[u8], mode: Mode) -> io::Result<()> {
    let dir = path.file_name().and(path.parent()).ok_or_else(|| io::Error::other("the path names no file"))?;
    // The name is random, because a user's file or another command's may have any fixed one.
    let permissions = Permissions::from_mode(mode.bits());
    let mut beside = tempfile::Builder::new().prefix(".tenurectl-").permissions(permissions).tempfile_in(dir)?;
    beside.write_all(content)?;
    beside.as_file().sync_all()?;
    beside.persist(path)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_takes_the_place_of_another_and_keeps_its_secret() {
        let dir = tempfile::tempdir().unwrap();
        let inner = dir.path().join("a/b");
        make_dir(&inner).unwrap();
        make_dir(&inner).unwrap();
        let path = inner.join("key");
        write(&path, b"one", Mode::Public).unwrap();
        write(&path, b"two", Mode::Private).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"two");
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(&inner)), (0o600, 0o700));
        assert_eq!(fs::read_dir(&inner).unwrap().count(), 1, "nothing is left beside it");
        assert!(write(&inner.join("missing/key"), b"x", Mode::Private).is_err());
    }
}
