//! Directories that nobody opens again after a power failure, so that they need no sync.

use std::path::{Path, PathBuf};
use std::sync::{PoisonError, RwLock};

use tempfile::TempDir;

static DIRECTORIES: RwLock<Vec<PathBuf>> = RwLock::new(Vec::new());

/// Internal. A temporary directory, which is removed at its drop.
pub struct Throwaway(TempDir);

impl Throwaway {
    /// # Errors
    /// Errors of the operating system.
    pub fn with_prefix(prefix: &str) -> std::io::Result<Self> {
        let directory = TempDir::with_prefix(prefix)?;
        DIRECTORIES.write().unwrap_or_else(PoisonError::into_inner).push(directory.path().to_path_buf());
        Ok(Throwaway(directory))
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for Throwaway {
    fn drop(&mut self) {
        DIRECTORIES.write().unwrap_or_else(PoisonError::into_inner).retain(|directory| directory != self.path());
    }
}

/// Internal. Returns whether a path lies in a [`Throwaway`] of this process.
pub fn is_throwaway(path: &Path) -> bool {
    let directories = DIRECTORIES.read().unwrap_or_else(PoisonError::into_inner);
    directories.iter().any(|directory| path.starts_with(directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_inside_of_a_living_directory_is_throwaway() {
        let directory = Throwaway::with_prefix("tenure-").unwrap();
        let inside = directory.path().join("log");
        assert!(is_throwaway(&inside));
        assert!(!is_throwaway(&directory.path().with_extension("other")));
        drop(directory);
        assert!(!is_throwaway(&inside));
    }
}
