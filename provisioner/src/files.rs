//! Files that are written whole or not at all, and survive a power failure once they are written.
//! Only the owner can read private keys.

use std::io;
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
    // The parent of a bare file name is empty, and stands for the working directory.
    tenure_durable::create_directories(&Path::new(".").join(dir), tenure_durable::PRIVATE_DIRECTORY)
}

/// Writes a file and replaces an existing one. A reader sees the whole old file or the whole new
/// one, after a crash too.
///
/// # Errors
/// Errors of the operating system. The old file is unchanged then, unless the last sync failed.
pub fn write(path: &Path, content: &[u8], mode: Mode) -> io::Result<()> {
    tenure_durable::write_whole(path, content, mode.bits())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_file_takes_the_place_of_another_and_keeps_its_secret() {
        let dir = tempfile::tempdir().unwrap();
        let inner = dir.path().join("a/b");
        make_dir(&inner).unwrap();
        make_dir(&inner).unwrap();
        make_dir(Path::new("cells.json").parent().unwrap()).unwrap();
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
