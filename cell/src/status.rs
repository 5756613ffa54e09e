//! The gRPC code and exact text of every error (docs/etcd-behaviour.md, "Errors").
//!
//! Clients recognise an error by its text, so these strings are as much an interface as the
//! messages are. Every `match` here is exhaustive: a new error does not compile until it has a
//! code.

use std::error::Error as _;
use std::sync::Arc;

use tenure_storage::limits::LABELS_MAX;
use tenure_storage::{ArrivalRefusal, AuthRefusal, MoveRefusal, Refusal};
use tonic::{Code, Status};

use crate::error::{CellError, CheckError, MembershipError};
use crate::tenant_name::CreateTenantError;

/// Text for a request that another cell has to answer. The edge turns it into a sign that clients
/// repeat the request by themselves.
pub const MOVED: &str = "etcdserver: tenant has moved to another cell";

/// Internal. Why a request was refused, where a program needs more than the code. It is the source
/// of the `Status`, so it is not sent: clients of etcd compare whole errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{self:?}")]
pub enum StatusReason {
    Busy,
    Compacted,
    Moved,
    NoBackup,
    NoTenant,
    OldMembers,
    OtherHistory,
    TooManyTenants,
    TooManyLabels,
    TooManyRevoked,
    TooManyLeaseKeys,
    UndecodableRow,
    IssuerFailed,
    BackupStoreFailed,
    BackupDamaged,
    BackupBehind,
    SilentMember,
}

impl StatusReason {
    /// Returns the reason of a status that this process has made.
    pub fn of(status: &Status) -> Option<Self> {
        status.source()?.downcast_ref().copied()
    }

    /// Returns the status with this reason, if there is one.
    pub fn attach(reason: Option<Self>, mut status: Status) -> Status {
        if let Some(reason) = reason {
            status.set_source(Arc::new(reason));
        }
        status
    }

    /// Returns the status with this reason.
    pub fn given_for(self, status: Status) -> Status {
        StatusReason::attach(Some(self), status)
    }

    pub(crate) fn of_error(error: &CellError) -> Option<Self> {
        Some(match error {
            CellError::TooManyRequests | CellError::Refused(Refusal::TooManyLeases) => StatusReason::Busy,
            CellError::Moved => StatusReason::Moved,
            CellError::Refused(Refusal::Compacted { .. }) => StatusReason::Compacted,
            CellError::Refused(Refusal::TenantNotFound) => StatusReason::NoTenant,
            CellError::Refused(Refusal::Arrival(ArrivalRefusal::OtherSource)) => StatusReason::OtherHistory,
            CellError::Refused(
                Refusal::Arrival(ArrivalRefusal::NotCapable) | Refusal::Move(MoveRefusal::NotCapable),
            ) => StatusReason::OldMembers,
            CellError::Refused(Refusal::TooManyTenants) => StatusReason::TooManyTenants,
            CellError::Refused(Refusal::TooManyLabels) => StatusReason::TooManyLabels,
            CellError::Refused(Refusal::TooManyRevoked) => StatusReason::TooManyRevoked,
            CellError::Refused(Refusal::TooManyLeaseKeys) => StatusReason::TooManyLeaseKeys,
            CellError::Fault(fault) if fault.is_undecodable() => StatusReason::UndecodableRow,
            CellError::Refused(_)
            | CellError::NoLeader
            | CellError::LeaderChanged
            | CellError::TimeoutWrite
            | CellError::TimeoutApply
            | CellError::TimeoutRead
            | CellError::TooLarge
            | CellError::Membership(_)
            | CellError::Stopped
            | CellError::Fault(_) => return None,
        })
    }
}

fn refusal(refusal: &Refusal) -> (Code, &'static str) {
    match refusal {
        Refusal::Compacted { compact_revision: _ } => {
            (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted")
        }
        Refusal::FutureRevision => (Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision"),
        Refusal::LeaseNotFound(_) => (Code::NotFound, "etcdserver: requested lease not found"),
        Refusal::LeaseExists(_) => (Code::FailedPrecondition, "etcdserver: lease already exists"),
        Refusal::KeyNotFound => (Code::InvalidArgument, "etcdserver: key not found"),
        Refusal::NoSpace => (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
        Refusal::Corrupt => (Code::DataLoss, "etcdserver: corrupt cluster"),
        // etcd has no text for this: it has no tenants, and a connection finds its tenant before
        // any request.
        Refusal::TenantNotFound => (Code::NotFound, "etcdserver: tenant not found"),
        Refusal::TxnTooLarge => (Code::InvalidArgument, "etcdserver: request is too large"),
        Refusal::MemberNotFound => (Code::NotFound, "etcdserver: member not found"),
        Refusal::MemberExists => (Code::FailedPrecondition, "etcdserver: member ID already exist"),
        Refusal::PeerUrlExists => (Code::FailedPrecondition, "etcdserver: Peer URLs already exists"),
        Refusal::MemberNotLearner => (Code::FailedPrecondition, "etcdserver: can only promote a learner member"),
        Refusal::ReadOnly => (Code::PermissionDenied, "etcdserver: tenant is read-only"),
        Refusal::Suspended => (Code::PermissionDenied, "etcdserver: tenant is suspended"),
        // Only an administrator sees these two. A client's request waits, or is passed on.
        Refusal::Paused => (Code::Unavailable, "the tenant is about to move: try again"),
        Refusal::Moved => (Code::FailedPrecondition, "the tenant is served by another cell"),
        Refusal::Move(refused) => moving(refused),
        Refusal::TooManyLeases => (Code::ResourceExhausted, "etcdserver: too many requests"),
        // etcd has no limit on the keys of a lease.
        Refusal::TooManyLeaseKeys => (Code::ResourceExhausted, "etcdserver: too many keys of one lease"),
        Refusal::MembersChanged => (Code::FailedPrecondition, "etcdserver: the members have changed"),
        Refusal::TooManyLabels => {
            const _: () = assert!(LABELS_MAX == 64);
            (Code::InvalidArgument, "a tenant has at most 64 labels")
        }
        Refusal::TooManyRevoked => (
            Code::ResourceExhausted,
            "too many certificates of this tenant are revoked one by one: revoke all, and issue new ones",
        ),
        Refusal::TooManyTenants => (Code::ResourceExhausted, "etcdserver: too many tenants"),
        Refusal::Auth(refused) => auth(refused),
        Refusal::Arrival(refused) => arrival(refused),
        // etcd has no limit on alarms.
        Refusal::TooManyAlarms => (Code::ResourceExhausted, "etcdserver: too many alarms"),
    }
}

fn auth(refusal: &AuthRefusal) -> (Code, &'static str) {
    match refusal {
        AuthRefusal::UserEmpty => (Code::InvalidArgument, "etcdserver: user name is empty"),
        AuthRefusal::PermissionDenied => (Code::PermissionDenied, "etcdserver: permission denied"),
        AuthRefusal::OldRevision => (Code::InvalidArgument, "etcdserver: revision of auth store is old"),
        AuthRefusal::InvalidToken => (Code::Unauthenticated, "etcdserver: invalid auth token"),
        AuthRefusal::Failed => {
            (Code::InvalidArgument, "etcdserver: authentication failed, invalid user ID or password")
        }
        AuthRefusal::NotEnabled => (Code::FailedPrecondition, "etcdserver: authentication is not enabled"),
        AuthRefusal::NoRootUser => (Code::FailedPrecondition, "etcdserver: root user does not exist"),
        AuthRefusal::NoRootRole => (Code::FailedPrecondition, "etcdserver: root user does not have root role"),
        AuthRefusal::UserExists => (Code::FailedPrecondition, "etcdserver: user name already exists"),
        AuthRefusal::UserNotFound => (Code::FailedPrecondition, "etcdserver: user name not found"),
        AuthRefusal::RoleEmpty => (Code::InvalidArgument, "etcdserver: role name is empty"),
        AuthRefusal::RoleExists => (Code::FailedPrecondition, "etcdserver: role name already exists"),
        AuthRefusal::RoleNotFound => (Code::FailedPrecondition, "etcdserver: role name not found"),
        AuthRefusal::RoleNotGranted => (Code::FailedPrecondition, "etcdserver: role is not granted to the user"),
        AuthRefusal::PermissionNotGranted => {
            (Code::FailedPrecondition, "etcdserver: permission is not granted to the role")
        }
        AuthRefusal::InvalidManagement => (Code::InvalidArgument, "etcdserver: invalid auth management"),
        AuthRefusal::NotCapable => (Code::FailedPrecondition, "etcdserver: not capable"),
        // etcd has no limit on users and roles.
        AuthRefusal::TooMany => (Code::ResourceExhausted, "etcdserver: too many users and roles"),
    }
}

/// Administrators see these texts, and clients never do.
fn arrival(refusal: &ArrivalRefusal) -> (Code, &'static str) {
    match refusal {
        ArrivalRefusal::NotCapable => (
            Code::FailedPrecondition,
            "some members run a release that cannot restore tenants, or do not answer: upgrade or start them \
             (tenurectl cell status), and repeat the command a second later",
        ),
        ArrivalRefusal::TenantExists => {
            (Code::AlreadyExists, "a tenant with this name exists: choose another name, or ask to replace it")
        }
        ArrivalRefusal::OtherSource => {
            (Code::FailedPrecondition, "another history is arriving under this name: let it finish, or cancel it")
        }
        ArrivalRefusal::NotFound => (Code::NotFound, "the restore has ended or was cancelled: begin it again"),
        ArrivalRefusal::NotNext { .. } => {
            (Code::Aborted, "the piece does not continue where the last one ended: begin the restore again to continue")
        }
        ArrivalRefusal::Unsound { .. } => {
            (Code::InvalidArgument, "the history has a change that no etcd writes: nothing of the piece was kept")
        }
        ArrivalRefusal::WrongEnd => (
            Code::InvalidArgument,
            "the history ends before its last change or its compaction, or at a revision that is too high",
        ),
    }
}

/// Administrators see these texts, and clients never do.
fn moving(refusal: &MoveRefusal) -> (Code, &'static str) {
    match refusal {
        MoveRefusal::NotCapable => (
            Code::FailedPrecondition,
            "some members run a release that cannot move tenants, or do not answer: upgrade or start them \
             (tenurectl cell status), and repeat the command a second later",
        ),
        MoveRefusal::Other => (Code::Aborted, "another move of the tenant is under way: try again in some seconds"),
        MoveRefusal::GivenUp => (Code::Aborted, "the move took too long and was given up: begin it again"),
        MoveRefusal::TooLong => (Code::InvalidArgument, "URLs, certificates and key of the other cell are too long"),
    }
}

fn membership(error: &MembershipError) -> Status {
    let code = match error {
        MembershipError::BadUrls => Code::InvalidArgument,
        MembershipError::Unhealthy => Code::Unavailable,
        MembershipError::NotEnoughStarted
        | MembershipError::TooManyLearners
        | MembershipError::LearnerNotReady
        | MembershipError::NotLeader
        | MembershipError::Learner
        | MembershipError::BadTransferee => Code::FailedPrecondition,
        MembershipError::TransferTimeout => Code::Unknown,
        MembershipError::AtLeader { code, .. } => Code::from_i32(*code),
    };
    Status::new(code, error.to_string())
}

impl From<CellError> for Status {
    fn from(error: CellError) -> Status {
        let (code, text) = match &error {
            CellError::Refused(refused) => refusal(refused),
            CellError::NoLeader => (Code::Unavailable, "etcdserver: no leader"),
            CellError::LeaderChanged => (Code::Unavailable, "etcdserver: leader changed"),
            CellError::TimeoutWrite => (Code::DeadlineExceeded, "context deadline exceeded"),
            CellError::TimeoutApply | CellError::TimeoutRead => (Code::Unavailable, "etcdserver: request timed out"),
            CellError::Moved => (Code::Unavailable, MOVED),
            CellError::TooManyRequests => (Code::ResourceExhausted, "etcdserver: too many requests"),
            CellError::TooLarge => (Code::InvalidArgument, "etcdserver: request is too large"),
            CellError::Stopped => (Code::Unavailable, "etcdserver: server stopped"),
            CellError::Membership(error) => return membership(error),
            CellError::Fault(fault) if fault.is_undecodable() => (
                Code::DataLoss,
                "etcdserver: a stored row of this tenant cannot be decoded: its administrator brings the tenant \
                 back as in docs/operations/stopped-tenant.md",
            ),
            CellError::Fault(fault) => {
                // The client is not told about this member's disk, only that the member is about to
                // stop.
                tracing::error!(error = %fault, "answer a request");
                (Code::Unavailable, "etcdserver: server stopped")
            }
        };
        StatusReason::attach(StatusReason::of_error(&error), Status::new(code, text))
    }
}

impl From<CheckError> for Status {
    fn from(error: CheckError) -> Status {
        let code = match error {
            CheckError::EmptyKey
            | CheckError::KeyNotFound
            | CheckError::ValueProvided
            | CheckError::LeaseProvided
            | CheckError::TooManyOps
            | CheckError::DuplicateKey
            | CheckError::InvalidSortOption
            | CheckError::RequestTooLarge
            | CheckError::UnknownAlarmAction => Code::InvalidArgument,
            CheckError::LeaseTtlTooLarge => Code::OutOfRange,
            CheckError::StreamSortOrder | CheckError::StreamRevisionFilter => Code::Unimplemented,
        };
        Status::new(code, error.to_string())
    }
}

impl From<CreateTenantError> for Status {
    fn from(error: CreateTenantError) -> Self {
        match error {
            CreateTenantError::Name(error) => Status::invalid_argument(format!("name: {error}")),
            CreateTenantError::Cell(error) => error.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_storage::LeaseId;

    use super::*;

    #[test]
    fn errors_have_etcds_code_and_text() {
        let refused = [
            (
                Refusal::Compacted { compact_revision: 7 },
                Code::OutOfRange,
                "etcdserver: mvcc: required revision has been compacted",
            ),
            (Refusal::FutureRevision, Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision"),
            (Refusal::LeaseNotFound(LeaseId(5)), Code::NotFound, "etcdserver: requested lease not found"),
            (Refusal::LeaseExists(LeaseId(5)), Code::FailedPrecondition, "etcdserver: lease already exists"),
            (Refusal::KeyNotFound, Code::InvalidArgument, "etcdserver: key not found"),
            (Refusal::NoSpace, Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
            (Refusal::Corrupt, Code::DataLoss, "etcdserver: corrupt cluster"),
            (Refusal::TxnTooLarge, Code::InvalidArgument, "etcdserver: request is too large"),
            (Refusal::MemberNotFound, Code::NotFound, "etcdserver: member not found"),
            (Refusal::MemberExists, Code::FailedPrecondition, "etcdserver: member ID already exist"),
            (Refusal::PeerUrlExists, Code::FailedPrecondition, "etcdserver: Peer URLs already exists"),
            (Refusal::MemberNotLearner, Code::FailedPrecondition, "etcdserver: can only promote a learner member"),
            (Refusal::ReadOnly, Code::PermissionDenied, "etcdserver: tenant is read-only"),
            (Refusal::Suspended, Code::PermissionDenied, "etcdserver: tenant is suspended"),
            (Refusal::TooManyLeases, Code::ResourceExhausted, "etcdserver: too many requests"),
        ];
        let failed = [
            (CellError::NoLeader, Code::Unavailable, "etcdserver: no leader"),
            (CellError::LeaderChanged, Code::Unavailable, "etcdserver: leader changed"),
            (CellError::TimeoutWrite, Code::DeadlineExceeded, "context deadline exceeded"),
            (CellError::TimeoutApply, Code::Unavailable, "etcdserver: request timed out"),
            (CellError::TimeoutRead, Code::Unavailable, "etcdserver: request timed out"),
            (CellError::TooManyRequests, Code::ResourceExhausted, "etcdserver: too many requests"),
            (CellError::TooLarge, Code::InvalidArgument, "etcdserver: request is too large"),
            (CellError::Stopped, Code::Unavailable, "etcdserver: server stopped"),
            (
                CellError::Membership(MembershipError::BadUrls),
                Code::InvalidArgument,
                "etcdserver: given member URLs are invalid",
            ),
            (CellError::Membership(MembershipError::Unhealthy), Code::Unavailable, "etcdserver: unhealthy cluster"),
            (
                CellError::Membership(MembershipError::NotEnoughStarted),
                Code::FailedPrecondition,
                "etcdserver: re-configuration failed due to not enough started members",
            ),
            (
                CellError::Membership(MembershipError::TooManyLearners),
                Code::FailedPrecondition,
                "etcdserver: too many learner members in cluster",
            ),
            (
                CellError::Membership(MembershipError::LearnerNotReady),
                Code::FailedPrecondition,
                "etcdserver: can only promote a learner member which is in sync with leader",
            ),
            (CellError::Membership(MembershipError::NotLeader), Code::FailedPrecondition, "etcdserver: not leader"),
            (
                CellError::Membership(MembershipError::Learner),
                Code::FailedPrecondition,
                "etcdserver: rpc not supported for learner",
            ),
            (
                CellError::Membership(MembershipError::BadTransferee),
                Code::FailedPrecondition,
                "etcdserver: bad leader transferee",
            ),
            (
                CellError::Membership(MembershipError::TransferTimeout),
                Code::Unknown,
                "etcdserver: request timed out, leader transfer took too long",
            ),
        ];
        let refused = refused.into_iter().map(|(refusal, code, text)| (CellError::from(refusal), code, text));
        let failed = refused.chain(failed).map(|(error, code, text)| (Status::from(error), code, text));
        let checked = [
            (CheckError::EmptyKey, Code::InvalidArgument, "etcdserver: key is not provided"),
            (CheckError::KeyNotFound, Code::InvalidArgument, "etcdserver: key not found"),
            (CheckError::ValueProvided, Code::InvalidArgument, "etcdserver: value is provided"),
            (CheckError::LeaseProvided, Code::InvalidArgument, "etcdserver: lease is provided"),
            (CheckError::DuplicateKey, Code::InvalidArgument, "etcdserver: duplicate key given in txn request"),
            (CheckError::TooManyOps, Code::InvalidArgument, "etcdserver: too many operations in txn request"),
            (CheckError::InvalidSortOption, Code::InvalidArgument, "etcdserver: invalid sort option"),
            (CheckError::RequestTooLarge, Code::InvalidArgument, "etcdserver: request is too large"),
            (CheckError::LeaseTtlTooLarge, Code::OutOfRange, "etcdserver: too large lease TTL"),
            (CheckError::StreamSortOrder, Code::Unimplemented, "RangeStream does not support custom sort orders"),
            (CheckError::StreamRevisionFilter, Code::Unimplemented, "RangeStream does not support revision filters"),
        ];
        let checked = checked.into_iter().map(|(error, code, text)| (Status::from(error), code, text));
        for (status, code, text) in failed.chain(checked) {
            assert_eq!((status.code(), status.message()), (code, text));
        }
    }
}
