//! Why a member has refused a call. No other module decides anything by the text of a refusal.

use tenure_admin_api::reason::RefusalReason;
use tonic::{Code, Status};

/// A refusal of the admin API that changes what a procedure does next. Most share their code with
/// other refusals, so the member gives a reason too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AdminRefusal {
    /// The member has too many requests at the moment.
    Busy,
    /// The revision is compacted.
    Compacted,
    /// The tenant has moved to another cell.
    TenantMoved,
    /// The cell keeps no backup.
    NoBackup,
    /// A history from another source is arriving under the tenant's name.
    OtherHistory,
    /// The member knows the call, and another member of its cell is too old for it.
    OldMembers,
    /// The member is too old to know the call.
    UnknownCall,
    /// The client's time for the call has run out. The member may still be working.
    TimedOut,
    /// The code says all that a program can know.
    Other,
    /// Another member of the cell does not answer.
    SilentMember,
}

impl AdminRefusal {
    pub fn of(status: &Status) -> Self {
        if status.code() == Code::Unimplemented {
            return AdminRefusal::UnknownCall;
        }
        match RefusalReason::of(status) {
            Some(RefusalReason::Busy) => AdminRefusal::Busy,
            Some(RefusalReason::Compacted) => AdminRefusal::Compacted,
            Some(RefusalReason::TenantMoved) => AdminRefusal::TenantMoved,
            Some(RefusalReason::NoBackup) => AdminRefusal::NoBackup,
            Some(RefusalReason::OtherHistory) => AdminRefusal::OtherHistory,
            Some(RefusalReason::OldMembers) => AdminRefusal::OldMembers,
            Some(RefusalReason::SilentMember) => AdminRefusal::SilentMember,
            Some(_) => AdminRefusal::Other,
            // The gRPC library ends such a call, and has only its own words for that.
            None if status.message() == tonic::TimeoutExpired(()).to_string() => AdminRefusal::TimedOut,
            None => AdminRefusal::of_older_member(status),
        }
    }

    /// Fallback for a member of 0.4.0 or before, which gives only a code and a text.
    #[expect(clippy::wildcard_enum_match_arm, reason = "most codes need no kind of their own")]
    fn of_older_member(status: &Status) -> Self {
        let text = status.message();
        match status.code() {
            Code::ResourceExhausted if text.contains("too many requests") => AdminRefusal::Busy,
            Code::OutOfRange if text.contains("compacted") => AdminRefusal::Compacted,
            _ if text.contains("has moved to another cell") => AdminRefusal::TenantMoved,
            _ if text.contains("keeps no backup") => AdminRefusal::NoBackup,
            _ if text.starts_with("another history is arriving") => AdminRefusal::OtherHistory,
            _ if text.starts_with("some members run a release") => AdminRefusal::OldMembers,
            _ => AdminRefusal::Other,
        }
    }
}
