//! The exit status of a command that failed, by the kind of its error: `--detailed-exit-codes`.

use std::error::Error;

use tenure_etcd_client::EtcdError;
use tenure_provisioner::cell_init::InitError;
use tenure_provisioner::cells::CellsError;
use tenure_provisioner::credentials::CredentialsError;
use tenure_provisioner::fleet::FailureKind;
use tenure_provisioner::fleet::placement::PlaceError;
use tenure_provisioner::past::PastError;
use tenure_provisioner::transfer::TransferError;
use tenure_provisioner::transfer::mirror::MirrorError;

use crate::commands::fall_back::RestartLeft;
use crate::commands::lockout::Lockout;
use crate::target::Mistake;

pub(crate) const OTHER: u8 = 1;

/// Returns the status for the outermost cause that has a kind.
pub(crate) fn status_of(error: &anyhow::Error) -> u8 {
    match error.chain().map(kind_of).find(|kind| *kind != FailureKind::Other) {
        Some(FailureKind::Invalid) => 2,
        Some(FailureKind::Unavailable) => 3,
        Some(FailureKind::NotFound) => 4,
        Some(FailureKind::Denied) => 5,
        Some(FailureKind::Conflict | FailureKind::Unfit) => 6,
        Some(_) | None => OTHER,
    }
}

fn kind_of(cause: &(dyn Error + 'static)) -> FailureKind {
    if let Some(error) = cause.downcast_ref::<TransferError>() {
        error.kind()
    } else if let Some(error) = cause.downcast_ref::<CellsError>() {
        error.kind()
    } else if let Some(error) = cause.downcast_ref::<MirrorError>() {
        error.kind()
    } else if let Some(error) = cause.downcast_ref::<PlaceError>() {
        error.kind()
    } else if let Some(PastError::Cell(error)) = cause.downcast_ref() {
        error.kind()
    } else if matches!(cause.downcast_ref(), Some(PastError::Absent(_) | PastError::AbsentFromFile(_))) {
        FailureKind::NotFound
    } else if cause.is::<Mistake>()
        || matches!(cause.downcast_ref(), Some(PastError::UnknownLayout))
        || matches!(cause.downcast_ref(), Some(InitError::Member(_)))
    {
        FailureKind::Invalid
    } else if cause.is::<Lockout>()
        || cause.is::<RestartLeft>()
        || matches!(cause.downcast_ref(), Some(InitError::Exists(_)))
        || matches!(cause.downcast_ref(), Some(CredentialsError::Exists(..)))
    {
        FailureKind::Conflict
    } else if cause.downcast_ref().is_some_and(EtcdError::may_pass) {
        FailureKind::Unavailable
    } else {
        FailureKind::Other
    }
}
