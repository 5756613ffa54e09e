//! The errors of cells, and of the file that lists them.

use std::io::ErrorKind;

use tonic::{Code, Status};

use super::refusal::AdminRefusal;
use super::retry::is_retryable;
use crate::advice;
use crate::connect::ConnectError;

/// What a program needs to know of an error. Exit codes and the operator's reasons follow from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureKind {
    /// The request itself is wrong.
    Invalid,
    /// A cell or an etcd is not reached, or is busy.
    Unavailable,
    /// There is no such tenant or cell.
    NotFound,
    /// A certificate is refused, or may not do this.
    Denied,
    /// Something exists already, or has to be done first.
    Conflict,
    /// A cell cannot take the tenant that is to move there.
    Unfit,
    Other,
}

impl FailureKind {
    fn of_call(status: &Status) -> Self {
        match status.code() {
            Code::InvalidArgument | Code::OutOfRange => Self::Invalid,
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Aborted | Code::Unknown => {
                Self::Unavailable
            }
            Code::ResourceExhausted if AdminRefusal::of(status) == AdminRefusal::Busy => Self::Unavailable,
            Code::NotFound => Self::NotFound,
            Code::PermissionDenied | Code::Unauthenticated => Self::Denied,
            Code::AlreadyExists | Code::FailedPrecondition | Code::ResourceExhausted => Self::Conflict,
            Code::Ok | Code::Unimplemented | Code::Internal | Code::DataLoss => Self::Other,
        }
    }
}

/// What went wrong, and what to do next.
#[derive(Debug, thiserror::Error)]
pub enum CellsError {
    #[error("read {path}: {error}")]
    Read { path: String, error: std::io::Error },
    #[error("write {path}: {error}")]
    Write { path: String, error: std::io::Error },
    #[error("{path} is no list of cells: {what}; remove it and add them again with tenurectl cell add")]
    Format { path: String, what: String },
    #[error("there is no cell {0:?}: tenurectl cell list shows those there are, cell add adds one")]
    NoCell(String),
    #[error("a cell {0:?} with other endpoints or files is there already: tenurectl cell remove {0} removes it")]
    Exists(String),
    #[error("no member of cell {cell:?} is reached: {error}")]
    Unreachable { cell: String, error: ConnectError },
    #[error("cell {cell:?}: {}", advice::told(.status))]
    Call { cell: String, status: tonic::Status },
    #[error("no cell has a tenant {0:?}: tenurectl tenant list shows those there are")]
    NoTenant(String),
    #[error("tenant {tenant:?} is in cell {cell:?} already: tenants of one fleet have different names")]
    TenantElsewhere { tenant: String, cell: String },
    #[error("tenant {tenant:?} is in each of the cells {cells}: say which with --cell")]
    TenantInSeveral { tenant: String, cells: String },
    #[error(
        "whether tenant {tenant:?} is in cell {cell:?} is not known: {error}; start it, or say --cell NAME for another one"
    )]
    NotAsked { tenant: String, cell: String, error: Box<CellsError> },
    #[error("every cell is full or not reached: tenurectl cell list says why, cell add adds one")]
    NoRoom,
}

impl CellsError {
    pub fn kind(&self) -> FailureKind {
        match self {
            Self::Read { .. } | Self::Write { .. } | Self::Format { .. } => FailureKind::Other,
            Self::NoCell(_) | Self::NoTenant(_) => FailureKind::NotFound,
            Self::Exists(_) | Self::TenantElsewhere { .. } | Self::NoRoom => FailureKind::Conflict,
            Self::TenantInSeveral { .. } => FailureKind::Invalid,
            Self::NotAsked { error, .. } => error.kind(),
            Self::Call { status, .. } => FailureKind::of_call(status),
            Self::Unreachable { error: ConnectError::Transport { kind, .. }, .. } => match kind {
                Some(ErrorKind::PermissionDenied | ErrorKind::InvalidData) => FailureKind::Denied,
                _ => FailureKind::Unavailable,
            },
            Self::Unreachable { .. } => FailureKind::Invalid,
        }
    }

    /// Returns the text for an error of one member, while others of its cell answer.
    pub fn of_one_member(&self) -> String {
        if let CellsError::Unreachable { cell, error } = self {
            return format!("a member of cell {cell:?} is not reached: {error}");
        }
        self.to_string()
    }

    /// Returns what a cell has answered to the call that failed.
    pub fn status(&self) -> Option<&Status> {
        if let CellsError::Call { status, .. } = self { Some(status) } else { None }
    }

    /// Returns why a cell has refused the call that failed.
    pub(crate) fn refusal(&self) -> Option<AdminRefusal> {
        self.status().map(AdminRefusal::of)
    }

    /// Returns whether the same call may succeed later, or at another member.
    pub fn is_retryable(&self) -> bool {
        self.status().is_some_and(is_retryable)
    }
}
