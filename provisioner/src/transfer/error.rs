//! Why a procedure has ended early.

use tenure_archive::ArchiveError;
use tenure_etcd_client::EtcdError;
use tonic::Status;

use crate::cells::CellsError;
use crate::fleet::life::{KnownState, LifeError};
use crate::fleet::placement::PlaceError;
use crate::fleet::{AdminRefusal, FailureKind, is_retryable};
use crate::import::{FollowError, SpoolError};
use crate::output::moment;
use crate::restore::RestoreError;
use crate::selection::KeyBoundValue;

/// What went wrong, and what to do next.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    #[error(transparent)]
    Cell(#[from] CellsError),
    #[error(transparent)]
    Place(#[from] PlaceError),
    #[error(transparent)]
    Life(#[from] LifeError),
    #[error(transparent)]
    File(#[from] RestoreError),
    #[error(transparent)]
    Values(#[from] KeyBoundValue),
    #[error(transparent)]
    Store(#[from] ArchiveError),
    /// A cell could not read its backup.
    #[error("{}", .0.message())]
    Backup(Status),
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error(transparent)]
    Spool(#[from] SpoolError),
    #[error(transparent)]
    Follow(#[from] FollowError),
    #[error("read the etcd's snapshot: {0}")]
    Snapshot(#[source] Box<TransferError>),
    #[error("make a key: {0}")]
    Key(#[from] rcgen::Error),
    #[error("read the history: {0}")]
    Task(#[from] tokio::task::JoinError),
    /// The source is away, and the cell keeps what it has.
    #[error("the same command goes on from here: {0}")]
    Interrupted(#[source] Box<TransferError>),
    /// The history could not be written, and the cell keeps what it has.
    #[error("{1}; tenurectl tenant restore {0} --cancel deletes what was written")]
    Unfinished(String, #[source] Box<TransferError>),
    /// A flag of `tenurectl` overcomes the cause. The operator has no flags, and shows the cause.
    #[error("{cause}, or {advice}")]
    OrFlag { cause: Box<TransferError>, advice: &'static str },
    #[error("cell {cell:?} has a tenant {tenant:?}: take another name")]
    NameInUse { cell: String, tenant: String },
    #[error("somebody has cancelled it meanwhile: give the command again to begin anew")]
    Cancelled,
    #[error("{0:?} and {1:?} are one cell: tenurectl cell remove takes a name away")]
    SameCell(String, String),
    #[error(
        "cell {cell:?} has another tenant {tenant:?}, or its forwarding record: delete that with --cell, or take another cell"
    )]
    OtherTenant { cell: String, tenant: String },
    #[error("cell {cell:?} cannot take the tenant: {why}")]
    Unfit { cell: String, why: String },
    /// The old cell did not let the tenant go, because its writes had waited too long.
    #[error(transparent)]
    GivenUp(CellsError),
    /// Each attempt of a move lost changes to a compaction.
    #[error("the tenant stays in its cell, because its history is compacted faster than it is copied: {0}")]
    Outrun(String),
    #[error("cell {0:?} has a member of version 0.1.0")]
    OldRelease(String),
    #[error("the backup of cell {0:?} does not have the tenant yet")]
    NotBackedUp(String),
    #[error("somebody else has moved it meanwhile: tenurectl tenant list shows where it is")]
    MovedMeanwhile,
    #[error("it came into the cell during the drain")]
    Newcomer,
    #[error("it is being written into this cell: let that end, or run tenurectl tenant restore {0} --cancel")]
    Receiving(String),
    #[error(
        "its move into this cell is unfinished: repeat that move, with all cells up and known, or with --take-over if \
         its old cell is lost"
    )]
    Awaited,
    #[error(
        "cell {0:?} has a whole copy from before the tenant was restored, which may have later writes: add --take-over \
         to that move to serve the copy, or --cancel to delete it"
    )]
    LaterCopy(String),
    #[error("cell {0:?} still serves it: repeat the move without --take-over")]
    StillServed(String),
    #[error("the backup reaches until {} only", moment(.0 * 1_000))]
    BackupEnds(i64),
    #[error(
        "the newest whole moment of the backup is {}; it has objects until {}, and lacks some in between: repeat \
         the revocations since then, or if it is a replica, give the command again with --replace once that has caught up",
        moment(.whole * 1_000), moment(.written * 1_000)
    )]
    BackupIncomplete { whole: i64, written: i64 },
    #[error("{name:?} is back as of {} only, because the backup lacks an object that later moments need", moment(.at * 1_000))]
    Older { name: String, at: i64 },
    #[error("the cell's own state (limits, address, former names, forwarding) is not restored: {0}")]
    NotAdopted(CellsError),
    #[error(
        "the clients of {0:?}, which had moved to another cell, are not proxied, because this cell has or had a tenant of that name"
    )]
    NotForwarded(String),
    #[error("the cell has a tenant of this name with other data: stop its clients, and replace it with --replace")]
    HasData,
    #[error("it has moved to another cell since: restore it there, with tenant restore --backup")]
    HasLeft,
    #[error(
        "at that moment the name belonged to another tenant (UID {0}), whose data the present one's clients must not \
         get: restore it under another name with --as, or say --replace"
    )]
    OtherUid(String),
    #[error("no cell's backup has it: {}", .0.join("; "))]
    InNoBackup(Vec<String>),
    #[error("the backups of several cells have it: say which with --cell: {}", .0.join(", "))]
    InSeveralBackups(Vec<String>),
    #[error(
        "cell {cell:?} has a tenant of this name: tenurectl backup list {tenant} shows when others had it, and tenant \
         restore --at with --as brings one back beside it"
    )]
    NameTaken { cell: String, tenant: String },
    #[error("{0}: tenurectl backup list shows what tenant restore --at can bring back")]
    LastWriteUnknown(String),
    #[error(
        "cell {cell:?} serves a tenant {tenant:?}, so it is not restored here: if that one is empty, delete it; if it is \
         another tenant, restore this one with tenant restore --backup and --as"
    )]
    ServedElsewhere { tenant: String, cell: String },
    #[error(
        "{tenant:?} has lived on in cell {cell:?}, and was deleted or moved there, so it is not restored here: \
         tenurectl tenant undelete brings its last state back"
    )]
    EndedElsewhere { tenant: String, cell: String },
    #[error("restore {0:?}: {1}")]
    Restore(String, #[source] Box<TransferError>),
    #[error("the tenant has gone back in time during the move: give the command again")]
    Forked,
    #[error("{0}")]
    Differs(String),
    #[error("the backup has no tenant{}", if *.0 == 0 { String::new() } else { format!(" as of {}", moment(.0 * 1_000)) })]
    BackupEmpty(i64),
    #[error(
        "the etcd was written to after the cut-over, up to revision {0}, and the tenant lacks that: stop what writes, \
         and give the command again with --replace"
    )]
    WrittenAfterCutOver(i64),
    #[error(
        "the copy would make this cell a shared one, which refuses certificates that name no tenant: verify on \
         another cell with --backup URL, or say tenurectl cell access --shared first"
    )]
    WouldShare,
    #[error("no name is free for a copy: delete those that earlier verifications have left")]
    NoFreeName,
    #[error("verify {0:?}: {1}")]
    Verify(String, #[source] Box<TransferError>),
    /// The text says what was being done.
    #[error("{0}: {1}")]
    During(String, #[source] Box<TransferError>),
    #[error("{0}")]
    Unpack(String),
    /// The prefix selects other keys than one control plane's.
    #[error("{0}")]
    Prefix(String),
    #[error("there is no tenant {0:?} to replace: give the command without --replace")]
    NothingToReplace(String),
    #[error("{0:?} has only reached revision {1}")]
    FutureRevision(String, i64),
    #[error("several folders have it: say which with --backup and --backup-cell: {}", .0.join(", "))]
    InSeveralFolders(Vec<String>),
    #[error("write the snapshot: {0}")]
    Save(#[source] std::io::Error),
    /// The source of an import is not the history that the cell has copied.
    #[error(
        "{why}. The source has {}, and the copy has {}. The copy is kept, and is not open. If --from is wrong, correct \
         it. If the source is lost or was restored, the copy may be the newest state: tenurectl tenant import {name} \
         --open-copy opens it. To take the source as it is, drop the copy with tenurectl tenant restore {name} \
         --cancel, and repeat the command",
        keys(*.source_keys), keys(*.copy_keys)
    )]
    CopyKept { name: String, why: String, copy_keys: Option<u64>, source_keys: Option<u64> },
    #[error(
        "the kine is at revision {0}, and lists no key at all. Some releases of kine do that on the tables of older \
         ones: start the release that has written this database, and repeat the command"
    )]
    KineListsNothing(i64),
    #[error("no import of {0:?} is under way: tenurectl check lists the unfinished transfers")]
    NoImport(String),
}

fn keys(count: Option<u64>) -> String {
    match count {
        Some(1) => "1 key".to_string(),
        Some(count) => format!("{count} keys"),
        None => "an unknown number of keys".to_string(),
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "most errors have no cause of that kind")]
impl TransferError {
    /// Adds advice that names a flag of `tenurectl`.
    pub fn or_flag(self, advice: &'static str) -> Self {
        Self::OrFlag { cause: Box::new(self), advice }
    }

    pub(super) fn during(self, what: impl Into<String>) -> Self {
        Self::During(what.into(), Box::new(self))
    }

    pub fn kind(&self) -> FailureKind {
        match self.cause() {
            Self::Cell(error) | Self::GivenUp(error) => error.kind(),
            Self::Place(error) => error.kind(),
            Self::Etcd(error) if error.may_pass() => FailureKind::Unavailable,
            Self::Unfit { .. } | Self::OtherTenant { .. } => FailureKind::Unfit,
            Self::NameInUse { .. } | Self::NameTaken { .. } | Self::HasData | Self::CopyKept { .. } => {
                FailureKind::Conflict
            }
            Self::Life(LifeError::InUse(_)) => FailureKind::Conflict,
            _ => FailureKind::Other,
        }
    }

    /// Returns the states of a tenant that the administrator has to tell apart.
    #[doc(hidden)]
    pub fn candidates(&self) -> Vec<&KnownState> {
        if let Self::Life(error) = self.cause() { error.candidates() } else { Vec::new() }
    }

    /// Returns the error without those that only add to its text.
    pub fn cause(&self) -> &TransferError {
        match self {
            Self::Snapshot(cause)
            | Self::Interrupted(cause)
            | Self::Unfinished(_, cause)
            | Self::OrFlag { cause, .. }
            | Self::During(_, cause)
            | Self::Verify(_, cause)
            | Self::Restore(_, cause) => cause.cause(),
            cause => cause,
        }
    }

    /// Returns what a cell has answered to the call that failed.
    pub fn status(&self) -> Option<&Status> {
        match self.cause() {
            Self::Cell(error) | Self::GivenUp(error) | Self::Place(PlaceError::Cell(error)) => error.status(),
            Self::Backup(status) => Some(status),
            _ => None,
        }
    }

    /// Returns why a cell has refused the call that failed.
    pub(crate) fn refusal(&self) -> Option<AdminRefusal> {
        self.status().map(AdminRefusal::of)
    }

    /// Returns whether the same procedure may succeed later.
    pub fn is_retryable(&self) -> bool {
        match self.cause() {
            Self::Store(error) => matches!(error, ArchiveError::Store(_)),
            Self::Etcd(error) | Self::Spool(SpoolError::Etcd(error)) => error.may_pass(),
            _ => self.status().is_some_and(is_retryable),
        }
    }
}
