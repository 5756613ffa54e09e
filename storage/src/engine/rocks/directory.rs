//! The engine's directory: which database in it is the current one, and the removal of the others.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use crate::engine::removal::REMOVED;
use crate::error::Fault;
use crate::fault_kind::LostPart;

/// Text file that names the directory of the current database. Without it, that is the base
/// directory itself, until a copy from another member first replaces the data.
pub(super) const ACTIVE: &str = "ACTIVE";

/// Prefix of the directories of databases that came from other members. A number follows it.
pub(super) const NAME_PREFIX: &str = "db-";

/// Files of a database, removed on drop if another database has replaced it.
pub(super) struct Files {
    /// Name of its directory inside the base directory. Empty: the base directory itself.
    pub(super) name: String,
    /// The base directory. Set when another database has replaced this one.
    pub(super) superseded_in: OnceLock<PathBuf>,
}

impl Drop for Files {
    fn drop(&mut self) {
        if let Some(base) = self.superseded_in.get()
            && let Err(error) = remove_others(base, None, Some(&self.name))
        {
            tracing::warn!(%error, "remove the files of a replaced state; the next start does");
        }
    }
}

/// Returns the name of the current database's directory inside the base directory.
pub(super) fn active_name(base: &Path) -> Result<String, Fault> {
    let path = base.join(ACTIVE);
    let text = match std::fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(String::new()),
        Err(error) => return Err(error.into()),
    };
    let damaged = || Fault::lost(LostPart::ActiveName, text.clone());
    let name = text.strip_suffix('\n').ok_or_else(damaged)?;
    let number = name.strip_prefix(NAME_PREFIX).and_then(|number| number.parse::<u64>().ok());
    number.map(|_| name.to_string()).ok_or_else(damaged)
}

/// Removes databases in `base`: all except `kept`, or only `gone`. The database in the base
/// directory itself consists of all files there except the directories of other databases, the file
/// that names the current one with its hidden draft, and the files whose space is being released.
pub(super) fn remove_others(base: &Path, kept: Option<&str>, gone: Option<&str>) -> Result<(), Fault> {
    for entry in std::fs::read_dir(base)? {
        let entry = entry?;
        let file_name = entry.file_name();
        let file_name = file_name.to_string_lossy();
        let name = if file_name.starts_with(NAME_PREFIX) { &file_name } else { "" };
        if file_name.starts_with(ACTIVE)
            || file_name.starts_with('.')
            || file_name == REMOVED
            || kept == Some(name)
            || gone.is_some_and(|gone| gone != name)
        {
            continue;
        }
        if entry.file_type()?.is_dir() {
            std::fs::remove_dir_all(entry.path())?;
        } else {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
