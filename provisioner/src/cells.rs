//! The address book of `tenurectl`, like a kubeconfig: a JSON file with each known cell's name, the
//! endpoints of its admin API, the paths of an administrator's certificate, and its identity.
//!
//! What must hold: nothing that two administrators must agree on depends on it, because each may
//! have other names for the cells.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::files::{self, Mode};
pub use crate::fleet::cell::{Cell, Reached};
pub use crate::fleet::error::CellsError;
use crate::fleet::identity::{self, Binding, Bindings, CellIdentity};
pub use crate::fleet::placement::{find, place};
use crate::kubectl;

/// Admin socket of a `tenured` that was started without flags in the current directory.
pub const ENDPOINT_DEFAULT: &str = "unix:./default.tenure/admin.sock";

/// The file of known cells.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Cells {
    #[serde(skip)]
    path: PathBuf,
    pub cells: Vec<Cell>,
    /// The cell that each name is bound to. Version 0.4.0 has none, and drops them when it writes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    identities: BTreeMap<String, CellIdentity>,
    /// Cells of a Kubernetes cluster that were removed, and that no command adds by itself.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    removed: BTreeSet<String>,
}

/// The identities in a file. It is read for each connection, because other commands may change it.
struct BindingsInFile(PathBuf);

impl Bindings for BindingsInFile {
    fn of(&self, name: &str) -> Binding {
        let Ok(known) = Cells::read(&self.0) else { return Binding::Unknown };
        let Ok(cell) = known.named(name) else { return Binding::Unknown };
        known.identity_of(name).cloned().map_or_else(|| Binding::Unbound(cell.endpoints.clone()), Binding::Bound)
    }

    fn remember(&self, name: &str, identity: CellIdentity) {
        let _ = Cells::empty(&self.0).bind(name, identity);
    }
}

impl Cells {
    /// Reads the file. A missing file lists no cells.
    ///
    /// # Errors
    /// [`CellsError::Read`], [`CellsError::Format`].
    pub fn read(path: &Path) -> Result<Self, CellsError> {
        let name = path.display().to_string();
        let text = match std::fs::read(path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Ok(Cells::empty(path));
            }
            Err(error) => return Err(CellsError::Read { path: name, error }),
        };
        let format = |what: String| CellsError::Format { path: name.clone(), what };
        let read = serde_json::from_str(&tenure_x509::files::decode(&text));
        let read: Cells = read.map_err(|error| format(error.to_string()))?;
        if read.cells.iter().any(|cell| cell.endpoints.is_empty()) {
            return Err(format("a cell without endpoints".to_string()));
        }
        Ok(Cells { path: path.to_path_buf(), ..read })
    }

    fn empty(path: &Path) -> Self {
        Cells { path: path.to_path_buf(), cells: Vec::new(), identities: BTreeMap::new(), removed: BTreeSet::new() }
    }

    /// Internal. Has each later connection of this process to a cell in this file check that it has
    /// reached that cell.
    #[doc(hidden)]
    pub fn guard_connections(path: PathBuf) {
        identity::check_by(BindingsInFile(path));
    }

    /// Internal. Returns the cell that a name is bound to.
    #[doc(hidden)]
    pub fn identity_of(&self, name: &str) -> Option<&CellIdentity> {
        self.identities.get(name)
    }

    /// Internal. Returns the name that is bound to this very cell, and not to a forced copy of it.
    #[doc(hidden)]
    pub fn name_of(&self, cell: &CellIdentity) -> Option<&str> {
        self.identities.iter().find(|(_, known)| known.shares_timeline(cell)).map(|(name, _)| name.as_str())
    }

    /// Internal. Returns whether somebody has removed a discovered cell of this name.
    #[doc(hidden)]
    pub fn was_removed(&self, name: &str) -> bool {
        self.removed.contains(name)
    }

    /// # Errors
    /// [`CellsError::NoCell`].
    pub fn named(&self, name: &str) -> Result<&Cell, CellsError> {
        self.cells.iter().find(|cell| cell.name == name).ok_or_else(|| CellsError::NoCell(name.to_string()))
    }

    /// Adds a cell and writes the file. A cell that is listed with the same endpoints and files is
    /// no error, so that a script can be repeated.
    ///
    /// # Errors
    /// [`CellsError::Exists`], [`CellsError::Write`].
    pub fn add(&mut self, cell: Cell) -> Result<(), CellsError> {
        match self.named(&cell.name) {
            Ok(known) if *known == cell => Ok(()),
            Ok(_) => Err(CellsError::Exists(cell.name)),
            Err(_) => {
                let cells = [&self.cells[..], &[cell]].concat();
                self.change(|file| file.cells = cells)
            }
        }
    }

    /// Internal. Replaces the endpoints and files of a cell, and writes the file.
    #[doc(hidden)]
    pub fn update(&mut self, cell: &Cell) -> Result<(), CellsError> {
        self.change(|file| file.replace(cell))
    }

    /// Internal. Adds or replaces a cell, and writes the file. Without an identity, a known cell
    /// keeps its own.
    #[doc(hidden)]
    pub fn put(&mut self, cell: &Cell, identity: Option<CellIdentity>) -> Result<(), CellsError> {
        self.change(|file| {
            if file.named(&cell.name).is_err() {
                file.cells.push(cell.clone());
            }
            file.replace(cell);
            file.identities.extend(identity.map(|identity| (cell.name.clone(), identity)));
        })
    }

    /// Internal. Binds the name of a known cell, and writes the file.
    #[doc(hidden)]
    pub fn bind(&mut self, name: &str, identity: CellIdentity) -> Result<(), CellsError> {
        self.change(|file| drop(file.identities.insert(name.to_string(), identity)))
    }

    fn replace(&mut self, cell: &Cell) {
        self.cells.iter_mut().filter(|known| known.name == cell.name).for_each(|known| known.clone_from(cell));
    }

    /// Removes a cell and writes the file. The cell itself keeps running.
    ///
    /// # Errors
    /// [`CellsError::NoCell`], [`CellsError::Write`].
    pub fn remove(&mut self, name: &str) -> Result<(), CellsError> {
        let is_discovered = self.named(name)?.endpoints.iter().any(|endpoint| endpoint.starts_with(kubectl::SCHEME));
        let cells = Vec::from_iter(self.cells.iter().filter(|cell| cell.name != name).cloned());
        self.change(|file| {
            file.cells = cells;
            file.removed.extend(is_discovered.then(|| name.to_string()));
        })
    }

    /// Changes the file as it is now, and becomes that. Any command may write an identity, so two
    /// of them take turns.
    fn change(&mut self, change: impl FnOnce(&mut Cells)) -> Result<(), CellsError> {
        let failed = |error| CellsError::Write { path: self.path.display().to_string(), error };
        let directory = Path::new(".").join(self.path.parent().unwrap_or(Path::new("")));
        files::make_dir(&directory).map_err(failed)?;
        let turn = File::open(&directory).map_err(failed)?;
        // Some file systems have no locks.
        let _ = turn.lock();

        let mut file = Cells::read(&self.path)?;
        change(&mut file);
        let names = BTreeSet::from_iter(file.cells.iter().map(|cell| cell.name.clone()));
        file.identities.retain(|name, _| names.contains(name));
        file.removed.retain(|name| !names.contains(name));

        let text = serde_json::to_string_pretty(&file).map_err(|error| failed(error.into()))? + "\n";
        files::write(&self.path, text.as_bytes(), Mode::Private).map_err(failed)?;
        *self = file;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::TlsFiles;

    fn cell(name: &str) -> Cell {
        let tls = TlsFiles { cacert: Some("ca.crt".into()), cert: Some("a.crt".into()), key: Some("a.key".into()) };
        Cell { name: name.to_string(), endpoints: vec!["https://10.0.0.1:2382".to_string()], tls }
    }

    #[test]
    fn cells_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tenure/cells.json");
        let mut cells = Cells::read(&path).unwrap();
        cells.add(cell("east")).unwrap();
        cells.add(Cell { tls: TlsFiles::default(), ..cell("west") }).unwrap();
        cells.add(cell("east")).unwrap();
        assert_eq!(cells.cells.len(), 2, "said again");
        let elsewhere = Cell { endpoints: vec!["https://10.0.0.2:2382".to_string()], ..cell("east") };
        assert!(matches!(cells.add(elsewhere), Err(CellsError::Exists(_))));
        let again = Cells::read(&path).unwrap();
        assert_eq!(again.cells, cells.cells);
        cells.remove("east").unwrap();
        assert!(matches!(cells.remove("east"), Err(CellsError::NoCell(_))));
        assert_eq!(Cells::read(&path).unwrap().cells.len(), 1);
        for nonsense in ["", "[]", "{\"cells\": [{}]}", "{\"cells\": [{\"name\": \"a\", \"endpoints\": []}]}"] {
            std::fs::write(&path, nonsense).unwrap();
            assert!(matches!(Cells::read(&path), Err(CellsError::Format { .. })), "{nonsense}");
        }
    }
}
