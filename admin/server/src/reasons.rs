//! Gives each refusal that leaves the service its reason.
//!
//! What must hold: a refusal without a special reason says so. Otherwise the client would take this
//! member for an older one, and would read the text.

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use tenure_admin_api::reason::RefusalReason;
use tenure_cell::StatusReason;
use tonic::Status;

/// Internal. Returns the status with its reason in the details, where the client finds it.
#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub fn with_reason(status: Status) -> Status {
    let reason = match StatusReason::of(&status) {
        Some(StatusReason::Busy) => RefusalReason::Busy,
        Some(StatusReason::Compacted) => RefusalReason::Compacted,
        Some(StatusReason::Moved) => RefusalReason::TenantMoved,
        Some(StatusReason::NoBackup) => RefusalReason::NoBackup,
        Some(StatusReason::OldMembers) => RefusalReason::OldMembers,
        Some(StatusReason::OtherHistory) => RefusalReason::OtherHistory,
        Some(StatusReason::NoTenant) => RefusalReason::NoTenant,
        Some(StatusReason::TooManyTenants) => RefusalReason::TooManyTenants,
        Some(StatusReason::TooManyLabels) => RefusalReason::TooManyLabels,
        Some(StatusReason::TooManyRevoked) => RefusalReason::TooManyRevoked,
        Some(StatusReason::TooManyLeaseKeys) => RefusalReason::TooManyLeaseKeys,
        Some(StatusReason::UndecodableRow) => RefusalReason::UndecodableRow,
        Some(StatusReason::IssuerFailed) => RefusalReason::IssuerFailed,
        Some(StatusReason::BackupStoreFailed) => RefusalReason::BackupStoreFailed,
        Some(StatusReason::BackupDamaged) => RefusalReason::BackupDamaged,
        Some(StatusReason::BackupBehind) => RefusalReason::BackupBehind,
        Some(StatusReason::SilentMember) => RefusalReason::SilentMember,
        None => RefusalReason::Other,
    };
    reason.attach(&status)
}

/// Does the same for the refusal that may end a stream.
pub(crate) fn with_reasons<T: 'static>(
    messages: BoxStream<'static, Result<T, Status>>,
) -> BoxStream<'static, Result<T, Status>> {
    messages.map_err(with_reason).boxed()
}

/// Returns the refusal of a cell that keeps no backup.
pub(crate) fn no_backup(text: impl Into<String>) -> Status {
    StatusReason::NoBackup.given_for(Status::failed_precondition(text))
}
