//! Why a file cannot be read.

use std::io;
use std::path::PathBuf;

/// Why a database file cannot be read. Each error is one clear line that ends with the next step.
/// None names the file, because its reader knows how the user calls it.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("there is no such file")]
    NotFound,
    #[error("this user may not read it: run the command as the file's owner")]
    PermissionDenied,
    #[error("this is a directory: {}", match .database {
        Some(path) => format!("name the database in it, {}", path.display()),
        None => "name a file that etcdctl snapshot save wrote".to_string(),
    })]
    Directory {
        /// The database of the etcd whose directory this is.
        database: Option<PathBuf>,
    },
    #[error("this is no regular file: save its content to a file first")]
    NotRegular,
    #[error("an etcd has this database open: stop it, or fetch a snapshot with etcdctl snapshot save")]
    InUse,
    #[error("the file is empty: save the snapshot again")]
    Empty,
    /// The file is something else. `next` is what the user can do.
    #[error("this is {what}, not a database of etcd: {next}")]
    Other { what: &'static str, next: &'static str },
    #[error("the file is cut short, with {bytes} of {expected_bytes} bytes: copy or save it again")]
    Truncated { bytes: u64, expected_bytes: u64 },
    #[error("the file has changed since it was saved, for its SHA-256 is another: copy or save it again")]
    WrongHash,
    #[error("the file has version {0} of bbolt's format, which this release does not know: use a newer one")]
    NewerFormat(u32),
    #[error("page {page} is damaged: {what}; use another snapshot, or one from another member")]
    Damaged { page: u64, what: &'static str },
    #[error("read the file: {0}")]
    Io(#[from] io::Error),
}
