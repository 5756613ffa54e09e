//! The [`End`] and the advice for each reason why a member fails or does not start.
//!
//! What must hold: [`End::Fault`] is only for what another start may mend. A text names the calls
//! of this crate, where the server's own names its flags or `etcdctl`.

use std::io;

use tenure_cell::data_dir::DataDirError;
use tenure_cell::error::CellError;
use tenure_cell::{BootstrapError, OpenError};
use tenure_etcd_shim::builder::StartError;
use tenure_storage::{FaultCause, FaultKind, Rules};

use crate::error::{Cause, End, Error, ErrorKind};

const REPLACE: &str =
    "call Tenure::remove_member at another member, and start this one on an empty directory with Builder::join";

/// Returns the end of a member that has failed. `is_marked`: its directory must not be served.
pub(crate) fn of_fault(cause: &FaultCause, is_marked: bool) -> Error {
    if is_marked || cause.kind.is_damage() || cause.kind == FaultKind::Outdated {
        return damaged(cause);
    }
    if cause.kind == FaultKind::LaterRelease {
        return too_new(&cause.text);
    }
    Error::ended(End::Fault, &*cause.text)
}

fn too_new(cause: impl std::fmt::Display) -> Error {
    let advice = "A later release has raised the store's cluster version. To go back, run that release once more, and \
                  call Tenure::lower_cluster_version";
    Error::ended(End::Refused, format!("{cause}. {advice} with {}", Rules::NEWEST.number()))
}

pub(crate) fn damaged(cause: impl std::fmt::Display) -> Error {
    Error::ended(End::Damaged, format!("{cause}. If the cell has other members, {REPLACE}"))
}

pub(crate) fn of_start(error: StartError) -> Error {
    use StartError::*;
    match error {
        Listen(error) if error.is_in_use() => Error::ended(End::InUse, error),
        Listen(error) => Error::ended(of_system(error.cause()), error),
        Open(error) => of_open(error),
        Url { .. } | NoCertificate(_) | MixedPeers | Tls(_) | Backup(_) => Error::invalid(error),
    }
}

fn of_open(error: OpenError) -> Error {
    use OpenError::*;
    match error {
        _ if error.is_damage() => damaged(error),
        Removed => Error::removed(),
        DataDir(error) => of_directory(error),
        Bootstrap(error) => of_bootstrap(error),
        OtherCluster(_) => Error::ended(End::Refused, format!("{error}: correct the directory or the members' URLs")),
        State(ref fault) if fault.kind() == FaultKind::LaterRelease => too_new(error),
        Raft(_) if error.is_misfit() => Error::ended(End::Refused, error),
        Tenant(ref cause) => refused_or_failed(cause.kind(), error),
        SetUp(ref cause @ CellError::Membership(_)) => refused_or_failed(cause.kind(), error),
        State(_) | Disk(_) | Raft(_) | Threads(_) | SetUp(_) | Panicked(_) | Failed(_) | NoLeader => {
            Error::ended(End::Fault, error)
        }
    }
}

fn refused_or_failed(kind: ErrorKind, error: OpenError) -> Error {
    if kind == ErrorKind::Failed { Error::ended(End::Fault, error) } else { Error::new(kind, error) }
}

fn of_directory(error: DataDirError) -> Error {
    use DataDirError::*;
    let advice = match &error {
        InUse(_) => return Error::ended(End::InUse, error),
        Damaged(_) => return damaged(error),
        Io { error: cause, .. } => return Error::ended(of_system(cause), error),
        OtherToken { .. } => return Error::ended(End::Refused, error),
        NotOurs(path) => format!("{} has other files: give Tenure::builder a directory of its own", path.display()),
        OfEtcd(path) => format!(
            "{} is a data directory of etcd: give Tenure::builder another one. Tenure::load_snapshot makes a tenant of \
             that etcd's snapshot",
            path.display()
        ),
        UnknownVersion { .. } => format!("{error}: run the release that has written it"),
    };
    Error::ended(End::Refused, advice)
}

fn of_bootstrap(error: BootstrapError) -> Error {
    use BootstrapError::*;
    let advice = match error {
        DataDir(error) => return of_directory(error),
        NameUnknown { .. } | NobodyAnswers(_) => return Error::ended(End::Fault, error),
        // Only `Builder::from_flags` gets here, so these rightly name flags.
        NameMissing(_) | UrlsDiffer { .. } | MembersDiffer(_) => return Error::ended(End::Refused, error),
        DuplicateUrl(url) => format!("two members have the URL {url:?}: correct the list of Builder::cluster"),
        AlreadyBootstrapped(id) => format!("member {id:x} has run, and this directory lacks its data: {REPLACE}"),
        NotAdded { cluster, urls } => {
            format!("cell {cluster:x} has no member at {urls}: add this one with Builder::join, in place of its list")
        }
        OtherCluster { found, own } => format!(
            "the listed members are of cell {found:x}, but this list founds cell {own:x}: give Builder::cluster the \
             same list as they had, or add this member with Builder::join"
        ),
        AmongStrangers(cell) => {
            format!("the listed members are not of this directory's cell {cell:x}: correct the directory or the list")
        }
        OtherMember { found, given } => format!(
            "the directory is of member {found:x}, but the URL is that of member {given:x}: give each member its own \
             directory"
        ),
    };
    Error::ended(End::Refused, advice)
}

fn of_system(error: &io::Error) -> End {
    use io::ErrorKind::{InvalidInput, NotADirectory, PermissionDenied};
    if matches!(error.kind(), InvalidInput | NotADirectory | PermissionDenied) { End::Refused } else { End::Fault }
}
