//! What a fault means for the member's data (docs/design/storage.md, "Damaged files").
//!
//! The kind is set where the failure happens, and travels beside the text up to the exit code.
//!
//! What must hold: no kind is read from words of Tenure, of a path or of a client. RocksDB's C API
//! gives only a text, so this file reads the code at its beginning.

use std::fmt;
use std::sync::Arc;

/// The system's number and words for a bad sector.
const EIO: i32 = 5;
const EIO_WORDS: &str = "Input/output error";

/// What RocksDB and raft-engine say of wrong bytes, in lower case.
const WRONG_BYTES_WORDS: [&str; 8] = [
    "checksum mismatch",
    "checksum expected",
    "truncated block read",
    "bad table magic number",
    "crc mismatch",
    "magic number mismatch",
    "mismatch when reading blob",
    "failed to read data from blob file",
];

/// Internal. What a fault means for the member's data. The first three kinds are damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// A read has returned bytes that fail their checksum.
    WrongBytes,
    /// Reads have failed for too long, or the engine has given a file up because of one.
    Unreadable,
    /// Something is missing or out of order, although all checksums may be right.
    Lost,
    /// The system has reported a bad sector. A disk that is away for a moment gives the same error.
    FailedRead,
    /// Bytes have passed their checksum, and cannot be decoded. All members may have those bytes.
    Undecodable,
    /// The data is sound, but older than what this member has acknowledged.
    Outdated,
    /// The data is of a later release.
    LaterRelease,
    /// The failure says nothing about the data, as a full disk or a panic does.
    Other,
}

impl FaultKind {
    /// What precedes raft-engine's own text in a `Fault::Engine`.
    pub const LOG_ENGINE: &str = "raft log: ";

    /// Returns whether the disk has lost or changed what this member wrote.
    pub fn is_damage(self) -> bool {
        matches!(self, FaultKind::WrongBytes | FaultKind::Unreadable | FaultKind::Lost)
    }

    /// Returns the kind of an error of the system, or that of the [`FaultCause`] in it.
    pub fn of_system(error: &std::io::Error) -> Self {
        if let Some(cause) = error.get_ref().and_then(|inner| inner.downcast_ref::<FaultCause>()) {
            return cause.kind;
        }
        if error.raw_os_error() == Some(EIO) { FaultKind::FailedRead } else { FaultKind::Other }
    }

    /// Returns the kind of an error of RocksDB or of raft-engine. Its text is the code, then what
    /// was done to which file, and then the system's words.
    pub(crate) fn of_engine(text: &str) -> Self {
        let text = text.strip_prefix(FaultKind::LOG_ENGINE).unwrap_or(text);
        match text.split_once(": ") {
            Some(("Corruption", words)) => FaultKind::of_corruption(words),
            Some(("IO error", words)) if words.ends_with(EIO_WORDS) => FaultKind::FailedRead,
            Some(_) | None => FaultKind::Other,
        }
    }

    /// Returns which damage RocksDB or raft-engine describes in these words. Each has one code for
    /// all damage.
    pub fn of_corruption(words: &str) -> Self {
        let lower_case = words.to_lowercase();
        if words.contains(EIO_WORDS) {
            FaultKind::Unreadable
        } else if WRONG_BYTES_WORDS.iter().any(|sign| lower_case.contains(sign)) {
            FaultKind::WrongBytes
        } else {
            FaultKind::Lost
        }
    }
}

/// Internal. Why a member cannot go on: a kind for programs, and a text for people.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub struct FaultCause {
    pub kind: FaultKind,
    pub text: Arc<str>,
}

impl FaultCause {
    pub fn new(kind: FaultKind, text: impl fmt::Display) -> Self {
        FaultCause { kind, text: text.to_string().into() }
    }
}

/// Internal. A part of a member's own files that is missing or makes no sense. That is damage,
/// because no other member has written it.
#[derive(Clone, Copy, Debug)]
pub enum LostPart {
    LogEntry,
    LogRecord,
    /// Entries that the log has synced.
    LogEnd,
    /// Entries that the log knows to be committed.
    CommittedEntries,
    /// The name of the database that is in use.
    ActiveName,
}

impl LostPart {
    pub(crate) const ALL: [LostPart; 5] =
        [LostPart::LogEntry, LostPart::LogRecord, LostPart::LogEnd, LostPart::CommittedEntries, LostPart::ActiveName];

    /// Returns the value that stands for this part in `Fault::Corrupt`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            LostPart::LogEntry => "raft log entry",
            LostPart::LogRecord => "raft log record",
            LostPart::LogEnd => "raft log: what was on the disk is lost after entry",
            LostPart::CommittedEntries => "commit index beyond the raft log",
            LostPart::ActiveName => "name of the active database",
        }
    }
}
