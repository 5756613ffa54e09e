//! The address book of `tenurectl`, like a kubeconfig: a JSON file with each known cell's name, the
//! endpoints of its admin API, and the paths of an administrator's certificate.
//!
//! What must hold: nothing that two administrators must agree on depends on it, because each may
//! have other names for the cells.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::files::{self, Mode};
pub use crate::fleet::cell::{Cell, Reached};
pub use crate::fleet::error::CellsError;
pub use crate::fleet::placement::{find, place};

/// Admin socket of a `tenured` that was started without flags in the current directory.
pub const ENDPOINT_DEFAULT: &str = "unix:./default.tenure/admin.sock";

/// The file of known cells.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Cells {
    #[serde(skip)]
    path: PathBuf,
    pub cells: Vec<Cell>,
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
                return Ok(Cells { path: path.to_path_buf(), cells: Vec::new() });
            }
            Err(error) => return Err(CellsError::Read { path: name, error }),
        };
        let format = |what: String| CellsError::Format { path: name.clone(), what };
        let read = serde_json::from_str(&tenure_x509::files::decode(&text));
        let Cells { cells, .. } = read.map_err(|error| format(error.to_string()))?;
        if cells.iter().any(|cell| cell.endpoints.is_empty()) {
            return Err(format("a cell without endpoints".to_string()));
        }
        Ok(Cells { path: path.to_path_buf(), cells })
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
                self.cells.push(cell);
                self.write()
            }
        }
    }

    /// Internal. Replaces the endpoints and files of a cell, and writes the file.
    #[doc(hidden)]
    pub fn update(&mut self, cell: &Cell) -> Result<(), CellsError> {
        self.cells.iter_mut().filter(|known| known.name == cell.name).for_each(|known| known.clone_from(cell));
        self.write()
    }

    /// Removes a cell and writes the file. The cell itself keeps running.
    ///
    /// # Errors
    /// [`CellsError::NoCell`], [`CellsError::Write`].
    pub fn remove(&mut self, name: &str) -> Result<(), CellsError> {
        self.named(name)?;
        self.cells.retain(|cell| cell.name != name);
        self.write()
    }

    fn write(&self) -> Result<(), CellsError> {
        let written = self.path.parent().map_or(Ok(()), files::make_dir).and_then(|()| {
            files::write(&self.path, (serde_json::to_string_pretty(self)? + "\n").as_bytes(), Mode::Private)
        });
        written.map_err(|error| CellsError::Write { path: self.path.display().to_string(), error })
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
