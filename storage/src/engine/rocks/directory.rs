//! The engine's directory: which database in it is the current one, and the removal of the others.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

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
/// directory itself consists of the files there that RocksDB has named.
pub(super) fn remove_others(base: &Path, kept: Option<&str>, gone: Option<&str>) -> Result<(), Fault> {
    for entry in std::fs::read_dir(base)? {
        let entry = entry?;
        let file_name = entry.file_name();
        let Some(name) = database_of(&file_name.to_string_lossy()) else { continue };
        if kept == Some(&name) || gone.is_some_and(|gone| gone != name) {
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

/// Returns the name of the database to which an entry of the base directory belongs.
fn database_of(file_name: &str) -> Option<String> {
    let is_number = |text: &str| text.parse::<u64>().is_ok();
    if file_name.strip_prefix(NAME_PREFIX).is_some_and(is_number) {
        return Some(file_name.to_string());
    }

    let is_of_rocksdb = match file_name.split_once(['.', '-']) {
        Some((number, "sst" | "blob" | "log" | "dbtmp")) => is_number(number),
        Some(("MANIFEST" | "OPTIONS", rest)) => is_number(rest.trim_end_matches(".dbtmp")),
        Some(("LOG", rest)) => rest.strip_prefix("old.").is_some_and(is_number),
        Some(_) => false,
        None => matches!(file_name, "CURRENT" | "IDENTITY" | "LOCK" | "LOG"),
    };
    is_of_rocksdb.then(String::new)
}

/// A table or a blob file, as its directory lists it.
pub(super) struct DataFile {
    pub(super) path: PathBuf,
    pub(super) number: u64,
    pub(super) is_blob_file: bool,
}

/// Returns the tables and blob files in a database's directory. A missing directory has none.
pub(super) fn data_files(dir: &Path) -> Result<Vec<DataFile>, Fault> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut files = Vec::new();
    for entry in entries {
        let entry = entry?;
        if let Some((number, kind @ ("sst" | "blob"))) = entry.file_name().to_string_lossy().split_once('.')
            && let Ok(number) = number.parse()
        {
            files.push(DataFile { path: entry.path(), number, is_blob_file: kind == "blob" });
        }
    }
    Ok(files)
}

/// Returns the size of those files that are still there.
pub(super) fn bytes_of(files: &[DataFile]) -> u64 {
    files.iter().filter_map(|file| file.path.metadata().ok()).map(|metadata| metadata.len()).sum()
}
