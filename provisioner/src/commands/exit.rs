//! The exit status of a command that failed, by the kind of its error: `--detailed-exit-codes`.

use std::io::ErrorKind;

use tenure_etcd_client::EtcdError;
use tenure_provisioner::cell_init::InitError;
use tenure_provisioner::cells::CellsError;
use tenure_provisioner::connect::ConnectError;
use tenure_provisioner::credentials::CredentialsError;
use tenure_provisioner::fleet::AdminRefusal;
use tenure_provisioner::fleet::placement::PlaceError;
use tenure_provisioner::past::PastError;
use tenure_provisioner::transfer::TransferError;
use tonic::{Code, Status};

use crate::target::Mistake;

pub(crate) const OTHER: u8 = 1;
const USAGE: u8 = 2;
const UNAVAILABLE: u8 = 3;
const NOT_FOUND: u8 = 4;
const DENIED: u8 = 5;
const CONFLICT: u8 = 6;

pub(crate) fn status_of(error: &anyhow::Error) -> u8 {
    let of_cause = |cause: &(dyn std::error::Error + 'static)| {
        if cause.is::<Mistake>() || matches!(cause.downcast_ref(), Some(InitError::Member(_))) {
            return Some(USAGE);
        }
        if matches!(cause.downcast_ref(), Some(InitError::Exists(_)))
            || matches!(cause.downcast_ref(), Some(CredentialsError::Exists(..)))
        {
            return Some(CONFLICT);
        }
        if cause.downcast_ref().is_some_and(EtcdError::may_pass) {
            return Some(UNAVAILABLE);
        }
        match cause.downcast_ref() {
            Some(PastError::Cell(error)) => return Some(of_cells(error)),
            Some(PastError::Absent(_)) => return Some(NOT_FOUND),
            Some(_) | None => {}
        }
        let of_transfer = || cause.downcast_ref().and_then(of_transfer);
        cause.downcast_ref().map(of_cells).or(cause.downcast_ref().map(of_place)).or_else(of_transfer)
    };
    error.chain().find_map(of_cause).unwrap_or(OTHER)
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the others have no status of their own")]
fn of_transfer(error: &TransferError) -> Option<u8> {
    match error.cause() {
        TransferError::Cell(error) | TransferError::GivenUp(error) => Some(of_cells(error)),
        TransferError::Etcd(error) if error.may_pass() => Some(UNAVAILABLE),
        TransferError::Unfit { .. } => Some(CONFLICT),
        _ => None,
    }
}

fn of_place(error: &PlaceError) -> u8 {
    match error {
        PlaceError::Cell(error) => of_cells(error),
        PlaceError::Closed(_) => CONFLICT,
    }
}

fn of_cells(error: &CellsError) -> u8 {
    match error {
        CellsError::Read { .. } | CellsError::Write { .. } | CellsError::Format { .. } => OTHER,
        CellsError::NoCell(_) | CellsError::NoTenant(_) => NOT_FOUND,
        CellsError::Exists(_) | CellsError::TenantElsewhere { .. } | CellsError::NoRoom => CONFLICT,
        CellsError::TenantInSeveral { .. } => USAGE,
        CellsError::NotAsked { error, .. } => of_cells(error),
        CellsError::Call { status, .. } => of_call(status),
        CellsError::Unreachable { error: ConnectError::Transport { kind, .. }, .. } => match kind {
            Some(ErrorKind::PermissionDenied | ErrorKind::InvalidData) => DENIED,
            _ => UNAVAILABLE,
        },
        CellsError::Unreachable { .. } => USAGE,
    }
}

fn of_call(status: &Status) -> u8 {
    match status.code() {
        Code::InvalidArgument | Code::OutOfRange => USAGE,
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Aborted | Code::Unknown => UNAVAILABLE,
        Code::ResourceExhausted if AdminRefusal::of(status) == AdminRefusal::Busy => UNAVAILABLE,
        Code::NotFound => NOT_FOUND,
        Code::PermissionDenied | Code::Unauthenticated => DENIED,
        Code::AlreadyExists | Code::FailedPrecondition | Code::ResourceExhausted => CONFLICT,
        Code::Ok | Code::Unimplemented | Code::Internal | Code::DataLoss => OTHER,
    }
}
