//! Why a tenant's past cannot be shown or brought back.

use crate::cells::CellsError;
use crate::restore::RestoreError;

/// What went wrong, and what to do next.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PastError {
    #[error(transparent)]
    Cell(#[from] CellsError),
    #[error(transparent)]
    File(#[from] RestoreError),
    #[error("write a temporary file: {0}: name a directory with more room in TMPDIR")]
    Spool(#[from] std::io::Error),
    #[error("more than {0} are selected: choose fewer, with --namespace or --resource")]
    TooMany(&'static str),
    #[error("{0} did not exist at that moment, or has another name: see tenurectl tenant log and tenant inspect")]
    Absent(String),
    #[error("{0}")]
    Unwritable(String),
    #[error(
        "the tenant's keys have workspaces, as those of kcp do, and Tenure cannot find namespaces or resources in \
         them: select by key or with --prefix, or restore the whole tenant"
    )]
    UnknownLayout,
    #[error("there are several: {0}: choose one with --namespace, with the resource's group, or by its key")]
    Ambiguous(String),
    #[error("{object} was already being deleted at that moment, since {since}: take --to {before}, or an earlier one")]
    Terminating { object: String, since: String, before: String },
    #[error(
        "the file has no version of {0}, not even a deleted one: tenurectl tenant inspect --from lists its objects"
    )]
    AbsentFromFile(String),
}
