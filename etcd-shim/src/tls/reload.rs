//! Values that are made from files, and made again when the files have changed.
//!
//! What must hold: files that cannot be used replace nothing. Metrics tell of the certificates in
//! use, which may be older than the files.

use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;

use crate::tls::certificates::{Expiries, TlsError};

/// What tells a file from another one of the same name, whichever is older: the time of its last
/// change, its inode number and its length. `None`: there is no such file.
type FileStates = Vec<Option<(SystemTime, u64, u64)>>;

fn states_of(paths: &[PathBuf]) -> FileStates {
    let state = |path: &PathBuf| {
        let metadata = path.metadata().ok()?;
        Some((metadata.modified().ok()?, metadata.ino(), metadata.len()))
    };
    paths.iter().map(state).collect()
}

type Load<T> = Box<dyn Fn(&mut Expiries) -> Result<T, TlsError> + Send + Sync>;

/// A value that follows its files.
pub(crate) struct Reloaded<T> {
    paths: Vec<PathBuf>,
    load: Load<T>,
    loaded: Mutex<Loaded<T>>,
}

struct Loaded<T> {
    value: Arc<T>,
    expiries: Expiries,
    states: FileStates,
    /// The states of which the log has said that they cannot be used.
    refused: FileStates,
}

impl<T> Loaded<T> {
    /// `states` are taken before the files are read. So a change in between causes another read.
    fn new(states: FileStates, load: &Load<T>) -> Result<Self, TlsError> {
        let mut expiries = Expiries::default();
        Ok(Loaded { value: Arc::new(load(&mut expiries)?), expiries, states, refused: FileStates::new() })
    }
}

impl<T> Reloaded<T> {
    /// Reads the files once, so that a mistake shows at start.
    pub(crate) fn new(
        paths: Vec<PathBuf>,
        load: impl Fn(&mut Expiries) -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, TlsError> {
        let load: Load<T> = Box::new(load);
        let loaded = Mutex::new(Loaded::new(states_of(&paths), &load)?);
        Ok(Arc::new(Reloaded { paths, load, loaded }))
    }

    /// Returns the value. Changed files are read first.
    pub(crate) fn current(&self) -> Arc<T> {
        let mut loaded = self.loaded.lock();
        let states = states_of(&self.paths);
        if states != loaded.states {
            match Loaded::new(states.clone(), &self.load) {
                Ok(new) => *loaded = new,
                Err(_) if loaded.refused == states => {}
                Err(error) => {
                    tracing::warn!(%error, "keep the old certificate or revocation list");
                    loaded.refused = states;
                }
            }
        }
        Arc::clone(&loaded.value)
    }
}

impl<T> fmt::Debug for Reloaded<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.paths.fmt(f)
    }
}

type AskExpiries = Box<dyn Fn() -> Expiries + Send>;

/// The certificate files that a member uses. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct CertificateFiles(Arc<Mutex<Vec<AskExpiries>>>);

impl CertificateFiles {
    /// Adds the files of a value.
    pub(crate) fn follow<T: Send + Sync + 'static>(&self, reloaded: &Arc<Reloaded<T>>) {
        let reloaded = Arc::clone(reloaded);
        self.0.lock().push(Box::new(move || {
            reloaded.current();
            reloaded.loaded.lock().expiries.clone()
        }));
    }

    /// Adds a file that its user reads at each use.
    pub(crate) fn follow_file(&self, path: PathBuf) {
        self.0.lock().push(Box::new(move || {
            let mut expiries = Expiries::default();
            if expiries.read(&path).is_ok() { expiries } else { Expiries(vec![(path.clone(), None)]) }
        }));
    }

    /// Returns for each file when the first certificate expires that is in use from it, in seconds
    /// since 1970. `None`: none can be used. This may read a few small files.
    pub(crate) fn not_after_seconds(&self) -> BTreeMap<PathBuf, Option<i64>> {
        let mut first = BTreeMap::new();
        for (path, end) in self.0.lock().iter().flat_map(|ask| ask().0) {
            first.entry(path).and_modify(|known| *known = end.min(*known)).or_insert(end);
        }
        first
    }
}
