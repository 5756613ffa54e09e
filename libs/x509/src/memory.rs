//! Internal. Certificates and keys that never touch a disk.
//!
//! The settings of a member name files, and [`files`](crate::files) reads all of them. So a text in
//! memory gets a path that only that module can open, and only in this process.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

fn contents() -> MutexGuard<'static, BTreeMap<PathBuf, String>> {
    static CONTENTS: Mutex<BTreeMap<PathBuf, String>> = Mutex::new(BTreeMap::new());
    CONTENTS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Texts that can be read by their paths until this is dropped.
#[derive(Debug, Default)]
pub struct MemoryFiles(Vec<PathBuf>);

impl MemoryFiles {
    /// Adds a text and returns its path, such as `/(memory)/1/ca.crt`. Metrics show the path.
    pub fn add(&mut self, name: &str, pem: String) -> PathBuf {
        let mut contents = contents();
        let mut paths = (1..=contents.len() + 1).map(|number| PathBuf::from(format!("/(memory)/{number}/{name}")));
        let path = paths.find(|path| !contents.contains_key(path)).expect("there are more paths than texts");

        contents.insert(path.clone(), pem);
        self.0.push(path.clone());
        path
    }
}

impl Drop for MemoryFiles {
    fn drop(&mut self) {
        contents().retain(|path, _| !self.0.contains(path));
    }
}

pub(crate) fn read(path: &Path) -> Option<String> {
    contents().get(path).cloned()
}
