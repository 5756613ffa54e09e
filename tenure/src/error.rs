//! The one error of this crate, and the kind that each error of the crates below has.

use std::fmt;
use std::sync::Arc;

use tenure_cell::CreateTenantError;
use tenure_cell::client::{ClientError, WatchError};
use tenure_cell::error::CellError;
use tenure_storage::{CreateRefusal, Refusal};

/// The result of a call of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a call failed. Decide by its [`kind`](Error::kind), because its text may change.
#[derive(Clone, Debug)]
pub struct Error {
    kind: ErrorKind,
    end: Option<End>,
    cause: Arc<dyn std::error::Error + Send + Sync>,
}

/// What a caller can do about an [`Error`].
///
/// A write may have been applied after `Indeterminate`, `Stopped` and `Failed`. After any other
/// kind it was not applied, and never will be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The request or a setting is wrong or too large. Correct it, because a retry fails alike.
    Invalid,
    /// The tenant does not exist, was deleted or has moved to another cell. If it is created anew,
    /// get a new client.
    TenantNotFound,
    /// The lease has expired or was revoked, and its keys are gone. Grant a new one.
    LeaseNotFound,
    /// The revision was compacted, or the tenant was restored. Read the newest state, and watch
    /// from its revision. After a restore, also take each lock again, with a new lease.
    Compacted,
    /// The disk is full, or a quota or another limit is reached. Reads and deletes still work. Free
    /// space, or raise the limit. After a tenant's quota was reached, also call
    /// [`Client::resume_writes`](crate::Client::resume_writes).
    Exhausted,
    /// An administrator has suspended the tenant, made it read-only or raised its alarm for corrupt
    /// data. Retry when they have undone that.
    Denied,
    /// The member is overloaded, or does not reach a majority. Retry after a pause.
    Unavailable,
    /// A write timed out, or the leader changed. **It may have been applied, or may still be.**
    /// Retry only a write that is harmless twice, such as a transaction with
    /// [`Compare::unchanged`](crate::Compare::unchanged).
    Indeterminate,
    /// The program has stopped this member. **A write that was under way may have been applied.**
    Stopped,
    /// This member cannot start or go on: its port or directory is in use, its disk failed, or it
    /// was removed. **A write may have been applied.** [`Error::end`] says which.
    Failed,
    /// Another tenant has the name. Take another name.
    TenantExists,
}

/// Why a member has ended, or did not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum End {
    /// The program has stopped it.
    Stopped,
    /// It has left its cell, or was removed. It can join again only with an empty directory.
    Removed,
    /// Its data fails a checksum, differs from that of the others, or is an older copy. Keep its
    /// directory, [remove](crate::Tenure::remove_member) the member, and
    /// [join](crate::Builder::join) with an empty one.
    Damaged,
    /// Its directory or one of its ports is in use.
    InUse,
    /// Anything else, such as a failed disk or a bug. Report the text, and start the member again.
    Fault,
    /// Its settings, its directory, its release and its cell do not fit together. Another start
    /// fails alike, until a person has done what the text says.
    Refused,
}

impl Error {
    /// Returns what the caller can do next.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns why the member has ended or did not start, if this error says that.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// let why = store.ended().await;
    /// match why.end() {
    ///     Some(tenure::End::Stopped | tenure::End::Removed) => {}
    ///     Some(tenure::End::Damaged) => eprintln!("replace this member: {why}"),
    ///     Some(tenure::End::Refused) => eprintln!("call a person: {why}"),
    ///     _ => eprintln!("start this member again: {why}"),
    /// }
    /// # Ok(()) }
    /// ```
    pub fn end(&self) -> Option<End> {
        self.end
    }

    /// Returns whether the member or the majority was away, so that a later attempt may succeed.
    pub(crate) fn may_pass(&self) -> bool {
        matches!(self.kind, ErrorKind::Unavailable | ErrorKind::Indeterminate)
    }

    pub(crate) fn ended(end: End, cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Error { end: Some(end), ..Error::new(ErrorKind::Failed, cause) }
    }

    pub(crate) fn with_end(self, end: End) -> Self {
        Error { end: Some(end), ..self }
    }

    pub(crate) fn removed() -> Self {
        Error::ended(
            End::Removed,
            "this member was removed from its cell: Builder::join adds it again, with an empty directory",
        )
    }

    pub(crate) fn invalid(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Error::new(ErrorKind::Invalid, cause)
    }

    pub(crate) fn new(kind: ErrorKind, cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Error { kind, end: (kind == ErrorKind::Stopped).then_some(End::Stopped), cause: cause.into().into() }
    }

    pub(crate) fn of(cause: impl Cause) -> Self {
        Error::new(cause.kind(), cause)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cause.fmt(f)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.cause.source()
    }
}

/// An error of a crate below. `From` would make these types a part of this crate's API.
pub(crate) trait Cause: std::error::Error + Send + Sync + 'static {
    fn kind(&self) -> ErrorKind;
}

impl Cause for tenure_tasks::Panicked {
    fn kind(&self) -> ErrorKind {
        ErrorKind::Failed
    }
}

impl Cause for tokio::task::JoinError {
    fn kind(&self) -> ErrorKind {
        ErrorKind::Failed
    }
}

impl Cause for Refusal {
    fn kind(&self) -> ErrorKind {
        use Refusal::*;
        match self {
            TenantNotFound | Moved => ErrorKind::TenantNotFound,
            LeaseNotFound(_) => ErrorKind::LeaseNotFound,
            Compacted { .. } => ErrorKind::Compacted,
            NoSpace | TooManyAlarms | TooManyTenants | TooManyLeases | TooManyLabels | TooManyRevoked
            | TooManyLeaseKeys => ErrorKind::Exhausted,
            Corrupt | ReadOnly | Suspended | Auth(_) => ErrorKind::Denied,
            Paused | MembersChanged => ErrorKind::Unavailable,
            FutureRevision | LeaseExists(_) | KeyNotFound | TxnTooLarge | Move(_) | Arrival(_) | MemberNotFound
            | MemberExists | PeerUrlExists | MemberNotLearner => ErrorKind::Invalid,
        }
    }
}

impl Cause for CellError {
    fn kind(&self) -> ErrorKind {
        use CellError::*;
        match self {
            Refused(refusal) => refusal.kind(),
            Membership(error) if error.may_pass() => ErrorKind::Unavailable,
            TooLarge | Membership(_) => ErrorKind::Invalid,
            Moved => ErrorKind::TenantNotFound,
            NoLeader | TimeoutRead | TooManyRequests => ErrorKind::Unavailable,
            LeaderChanged | TimeoutWrite | TimeoutApply => ErrorKind::Indeterminate,
            Stopped => ErrorKind::Stopped,
            Fault(_) => ErrorKind::Failed,
        }
    }
}

impl Cause for ClientError {
    fn kind(&self) -> ErrorKind {
        match self {
            ClientError::Invalid(_) => ErrorKind::Invalid,
            ClientError::Cell(error) => error.kind(),
            ClientError::MismatchedReply => ErrorKind::Failed,
        }
    }
}

impl Cause for WatchError {
    fn kind(&self) -> ErrorKind {
        match self {
            WatchError::Refused(CreateRefusal::TooMany) => ErrorKind::Exhausted,
            WatchError::Refused(_) => ErrorKind::Invalid,
            WatchError::Compacted { .. } => ErrorKind::Compacted,
            WatchError::Cell(error) => error.kind(),
        }
    }
}

impl Cause for CreateTenantError {
    fn kind(&self) -> ErrorKind {
        match self {
            CreateTenantError::Name(_) => ErrorKind::Invalid,
            CreateTenantError::Cell(error) => error.kind(),
        }
    }
}
