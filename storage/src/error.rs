//! Refusals and faults: two kinds of failure that must never be mixed.
//!
//! A [`Refusal`] is the result of a command. It depends only on the command and the replicated
//! state, so every member refuses alike, and the command counts as applied. A [`Fault`] is a
//! failure of this member, for example of its disk. A member that continued after a fault would
//! diverge from its peers, so the caller of `apply` stops the process.

use crate::fault_kind::{FaultCause, FaultKind, LostPart};
use crate::rules::Rules;
use crate::types::{LeaseId, Revision};

/// Reason why a command was refused, or a read could not return a result. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The requested revision is below the compact revision. The client lists again at a newer
    /// revision.
    #[error("required revision has been compacted")]
    Compacted { compact_revision: i64 },
    /// The requested revision does not exist yet.
    #[error("required revision is a future revision")]
    FutureRevision,
    /// A put, keep-alive or revoke named a lease that does not exist, or no longer exists.
    #[error("requested lease {0} not found")]
    LeaseNotFound(LeaseId),
    /// A grant requested an id that is in use.
    #[error("lease {0} already exists")]
    LeaseExists(LeaseId),
    /// `ignore_value` or `ignore_lease` was set for a key that does not exist.
    #[error("key not found")]
    KeyNotFound,
    /// The tenant's quota is exhausted, or its NOSPACE alarm is active. Deletes, compaction and
    /// revokes still work.
    #[error("database space exceeded")]
    NoSpace,
    /// The tenant's CORRUPT alarm is active. It takes no writes until an operator disarms the
    /// alarm.
    #[error("corrupt cluster")]
    Corrupt,
    /// The command exceeds one of its limits. Several smaller commands can do the same work. The
    /// limits are:
    ///
    /// - [`TXN_REPLY_BYTES_MAX`](crate::limits::TXN_REPLY_BYTES_MAX), for the reply of a txn, or of
    ///   a delete that returns what it deleted;
    /// - [`TXN_ROWS_MAX`](crate::limits::TXN_ROWS_MAX), for the rows that a txn visits;
    /// - [`TXN_STORED_BYTES_MAX`](crate::limits::TXN_STORED_BYTES_MAX), for the values that a txn
    ///   stores;
    /// - [`DELETED_KEYS_MAX`](crate::limits::DELETED_KEYS_MAX), for the keys that are deleted;
    /// - the memory of one command, and the sum of a tenant's long keys.
    #[error("txn reads or changes too much")]
    TxnTooLarge,
    /// The tenant has [`ALARMS_MAX`](crate::limits::ALARMS_MAX) alarms.
    #[error("too many alarms")]
    TooManyAlarms,
    /// No tenant has this id or name.
    #[error("tenant not found")]
    TenantNotFound,
    /// The cell has [`TENANTS_MAX`](crate::limits::TENANTS_MAX) tenants, including deleted ones
    /// that still use space.
    #[error("too many tenants")]
    TooManyTenants,
    /// The tenant is read-only and takes no writes that make it grow.
    #[error("the tenant is read-only")]
    ReadOnly,
    /// The tenant is suspended and takes no commands.
    #[error("the tenant is suspended")]
    Suspended,
    /// The tenant is about to move to another cell. It is known soon which cell takes the command.
    #[error("the tenant is about to move")]
    Paused,
    /// Another cell serves the tenant.
    #[error("the tenant has moved to another cell")]
    Moved,
    /// The tenant cannot move as requested.
    #[error(transparent)]
    Move(#[from] MoveRefusal),
    /// The tenant has as many leases as its limit allows.
    #[error("too many leases")]
    TooManyLeases,
    /// The tenant would have more than [`LABELS_MAX`](crate::limits::LABELS_MAX) labels.
    #[error("too many labels")]
    TooManyLabels,
    /// [`REVOKED_SERIALS_MAX`](crate::limits::REVOKED_SERIALS_MAX) certificates of the tenant are
    /// already refused one by one.
    #[error("too many revoked certificates")]
    TooManyRevoked,
    /// No member of the cell has this id, or none has it any longer.
    #[error("member not found")]
    MemberNotFound,
    /// A member with this id exists or existed.
    #[error("member id already exists")]
    MemberExists,
    /// Another member has one of these peer URLs.
    #[error("peer URLs already exist")]
    PeerUrlExists,
    /// The lease has [`LEASE_KEYS_MAX`](crate::limits::LEASE_KEYS_MAX) keys.
    #[error("too many keys of the lease")]
    TooManyLeaseKeys,
    /// The cell's members are not the ones that confirmed that they know the new rules.
    #[error("the members have changed")]
    MembersChanged,
    /// The tenant's users and roles do not allow it.
    #[error(transparent)]
    Auth(#[from] AuthRefusal),
    /// The history of a tenant cannot arrive as requested.
    #[error(transparent)]
    Arrival(#[from] ArrivalRefusal),
    /// The member to be promoted is not a learner.
    #[error("the member is not a learner")]
    MemberNotLearner,
}

/// Reason why a tenant cannot move to another cell as requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MoveRefusal {
    /// Some members of the cell may not know moves yet. See [`Rules`].
    #[error("some members run a release that cannot move tenants")]
    NotCapable,
    /// Another move of the tenant is about to be decided.
    #[error("another move of the tenant is under way")]
    Other,
    /// The tenant does not wait for this move any more.
    #[error("the move was given up")]
    GivenUp,
    /// What describes the other cell is too long.
    #[error("the other cell's description is too long")]
    TooLong,
}

/// Reason why the history of a tenant cannot arrive as requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArrivalRefusal {
    /// Some members of the cell may not know arrivals yet. See [`Rules`].
    #[error("some members run a release that cannot restore tenants")]
    NotCapable,
    /// A tenant has this name, and it is not the one to be replaced.
    #[error("a tenant with this name exists")]
    TenantExists,
    /// The history of another source is arriving under this name.
    #[error("another history is arriving under this name")]
    OtherSource,
    /// No history is arriving under this id.
    #[error("no such arrival")]
    NotFound,
    /// The piece does not continue where the last one ended. `after` is that position.
    #[error("the piece does not continue at revision {}.{}", after.main, after.sub)]
    NotNext { after: Revision },
    /// The history has a change that no etcd writes.
    #[error("the change at revision {}.{} is not one of an etcd", at.main, at.sub)]
    Unsound { at: Revision },
    /// The end of the history contradicts its changes: its revision is lower than theirs, or than
    /// the compact revision. Or it leaves too few revisions for later writes.
    #[error("the history ends before its last change, or at a revision that is too high")]
    WrongEnd,
}

/// Reason why a tenant's users and roles do not allow a request, or cannot be changed as requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthRefusal {
    /// The caller has not authenticated, or a new user has no name.
    #[error("user name is empty")]
    UserEmpty,
    #[error("permission denied")]
    PermissionDenied,
    /// Users or roles have changed since the caller authenticated. The client logs in again.
    #[error("revision of auth store is old")]
    OldRevision,
    /// No such login exists, or it has ended.
    #[error("invalid auth token")]
    InvalidToken,
    /// The name or the password is wrong.
    #[error("authentication failed, invalid user ID or password")]
    Failed,
    #[error("authentication is not enabled")]
    NotEnabled,
    #[error("root user does not exist")]
    NoRootUser,
    #[error("root user does not have root role")]
    NoRootRole,
    #[error("user name already exists")]
    UserExists,
    #[error("user name not found")]
    UserNotFound,
    #[error("role name is empty")]
    RoleEmpty,
    #[error("role name already exists")]
    RoleExists,
    #[error("role name not found")]
    RoleNotFound,
    #[error("role is not granted to the user")]
    RoleNotGranted,
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    /// The permission covers no key, or the change would leave nobody who can administer users.
    #[error("invalid auth management")]
    InvalidManagement,
    /// One of these limits is exceeded: [`AUTH_BYTES_MAX`](crate::limits::AUTH_BYTES_MAX) for all
    /// users and roles, [`AUTH_NAME_BYTES_MAX`](crate::limits::AUTH_NAME_BYTES_MAX) for a name,
    /// [`USER_PERMISSIONS_MAX`](crate::limits::USER_PERMISSIONS_MAX) for the permissions of a
    /// user's roles.
    #[error("too many users and roles")]
    TooMany,
    /// Some members of the cell may not know users yet. See [`Rules`].
    #[error("not capable")]
    NotCapable,
}

/// Failure of this member alone. It is never a command's result: the member stops.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// The operating system refused a read or a write, or a check has found a file damaged.
    #[error("{}", io_text(.0))]
    Io(#[from] std::io::Error),
    /// The storage engine failed. The text is the engine's own.
    #[error("storage engine: {0}")]
    Engine(String),
    /// The cell decides by rules of a later release. See [`Rules`].
    #[error(
        "the cell decides by rules {number}, this release knows {} to {}: start the release that the other members run",
        Rules::FIRST.number(), Rules::NEWEST.number()
    )]
    Rules { number: u32 },
    /// The data is older than what this member has acknowledged to others. If it voted, some of
    /// what it acknowledged could be lost.
    #[error(
        "the log ends at {last_index}, and others were told that it has entries up to {acknowledged_index}: the data is an older copy; \
         remove this member from the cell, and add it anew with an empty data directory"
    )]
    Outdated { last_index: u64, acknowledged_index: u64 },
    /// Bytes read back differ from the bytes written.
    #[error("corrupt {what} {}", place(what, key))]
    Corrupt { what: &'static str, key: Vec<u8> },
}

impl Fault {
    /// Returns whether the disk has lost or changed what this member wrote. A restart does not mend
    /// that. A row that passes its checksum and cannot be decoded is no damage, because all members
    /// may have that row.
    pub fn is_damage(&self) -> bool {
        self.kind().is_damage()
    }

    /// Internal. Returns whether bytes have passed their checksum, and cannot be decoded.
    #[doc(hidden)]
    pub fn is_undecodable(&self) -> bool {
        self.kind() == FaultKind::Undecodable
    }

    /// Guesses [`Fault::is_damage`] from a text that contains that of a fault. A path or a key in
    /// the text can mislead it, so Tenure itself decides nothing by it.
    pub fn tells_of_damage(text: &str) -> bool {
        // The first is how RocksDB and raft-engine both begin the text of a failed check.
        ["Corruption: ", "corrupt raft log", "corrupt name of the active database"]
            .iter()
            .any(|sign| text.contains(sign))
    }

    /// Internal. Returns what this fault means for the member's data.
    #[doc(hidden)]
    pub fn kind(&self) -> FaultKind {
        match self {
            Fault::Io(error) => {
                Restated::in_error(error).map_or_else(|| FaultKind::of_system(error), |cause| cause.kind)
            }
            Fault::Engine(text) => FaultKind::of_engine(text),
            Fault::Corrupt { what, .. } if LostPart::ALL.iter().any(|part| part.name() == *what) => FaultKind::Lost,
            Fault::Corrupt { .. } => FaultKind::Undecodable,
            Fault::Rules { .. } => FaultKind::LaterRelease,
            Fault::Outdated { .. } => FaultKind::Outdated,
        }
    }

    /// Internal. Returns a fault of this kind, with the same text.
    #[doc(hidden)]
    #[must_use]
    pub fn with_kind(self, kind: FaultKind) -> Fault {
        if self.kind() == kind { self } else { Fault::of_cause(FaultCause::new(kind, self)) }
    }

    /// Internal. Returns a fault with exactly this kind and this text.
    #[doc(hidden)]
    pub fn of_cause(cause: FaultCause) -> Fault {
        Fault::Io(std::io::Error::other(Restated(cause)))
    }

    /// Internal. Returns the fault for a lost part of the member's own files.
    #[doc(hidden)]
    pub fn lost(part: LostPart, key: impl Into<Vec<u8>>) -> Fault {
        Fault::Corrupt { what: part.name(), key: key.into() }
    }

    /// Internal. Returns the kind and the text.
    #[doc(hidden)]
    pub fn to_cause(&self) -> FaultCause {
        FaultCause::new(self.kind(), self)
    }
}

/// The kind and the whole text of a fault. [`Fault`] is released and cannot grow, so they travel in
/// the one variant that can hold any error.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Restated(FaultCause);

impl Restated {
    fn in_error(error: &std::io::Error) -> Option<&FaultCause> {
        error.get_ref()?.downcast_ref().map(|Restated(cause)| cause)
    }
}

fn io_text(error: &std::io::Error) -> String {
    Restated::in_error(error).map_or_else(|| format!("input/output: {error}"), ToString::to_string)
}

/// Returns where corrupt bytes are. The key of an entry of the log is its index.
fn place(what: &str, key: &[u8]) -> String {
    match key.try_into() {
        Ok(index) if what.ends_with("entry") => u64::from_be_bytes(index).to_string(),
        Ok(_) | Err(_) => format!("at {key:02x?}"),
    }
}

/// Failure of a read: a refusal, caused by the request, or a fault of this member.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Fault(#[from] Fault),
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    fn engine(text: &str) -> Fault {
        Fault::Engine(text.to_string())
    }

    #[test]
    fn rocksdbs_code_tells_the_kind() {
        for (text, kind) in [
            ("Corruption: block checksum mismatch: stored = 1, computed = 2", FaultKind::WrongBytes),
            (
                "Corruption: IO error: While pread: 1.sst: Input/output error  The file may be bad",
                FaultKind::Unreadable,
            ),
            ("Corruption: Compaction sees out-of-order keys", FaultKind::Lost),
            ("IO error: While pread offset 0 len 9: 1.sst: Input/output error", FaultKind::FailedRead),
            ("IO error: While appending to file: 1.sst: No space left on device", FaultKind::Other),
        ] {
            assert_eq!(engine(text).kind(), kind, "{text}");
        }
    }

    #[test]
    fn words_in_a_path_or_a_name_tell_nothing() {
        for fault in [
            engine("IO error: While lock file: /Corruption: x/LOCK: Resource temporarily unavailable"),
            engine("IO error: While open a file: /x: Input/output error/1.sst: Too many open files"),
            engine("a command of tenant \"acme\" has failed: no such key: corrupt raft log"),
            io::Error::other("open /Corruption: x: Input/output error").into(),
        ] {
            assert_eq!(fault.kind(), FaultKind::Other, "{fault}");
        }
        assert!(Fault::Corrupt { what: "raft log of a tenant", key: Vec::new() }.is_undecodable());
    }

    #[test]
    fn a_kind_needs_no_words_and_changes_none() {
        let fault = engine("anything").with_kind(FaultKind::WrongBytes);
        assert!(fault.is_damage());
        assert_eq!(fault.to_string(), "storage engine: anything");

        let named = Fault::from(io::Error::other(FaultCause::new(FaultKind::FailedRead, "read a file")));
        assert_eq!(named.kind(), FaultKind::FailedRead);
        assert_eq!(named.to_string(), "input/output: read a file");

        let of_log = engine("raft log: Corruption: Checksum expected 1 but got 2").with_kind(FaultKind::WrongBytes);
        assert!(matches!(of_log, Fault::Engine(_)) && of_log.is_damage(), "{of_log:?}");

        assert!(LostPart::ALL.iter().all(|part| Fault::lost(*part, []).is_damage()));
    }
}
