//! Internal. The reason of a refusal, in the details of its status.
//!
//! The details are a `google.rpc.Status` with one `google.rpc.ErrorInfo`, which every gRPC library
//! can read. `admin.proto` lists the reasons.

use prost::Message;
use tonic::Status;

const DOMAIN: &str = "tenure.dev";
const ERROR_INFO: &str = "type.googleapis.com/google.rpc.ErrorInfo";

/// The details repeat the text, because Go's library takes it from there. They repeat no more than
/// this, because clients limit the size of headers.
const TEXT_BYTES_MAX: usize = 2 << 10;

/// Why a member has refused a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalReason {
    Busy,
    Compacted,
    TenantMoved,
    NoBackup,
    OtherHistory,
    OldMembers,
    NoTenant,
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
    /// The code says all, or the reason is of a later release.
    Other,
}

const NAMES: [(RefusalReason, &str); 17] = [
    (RefusalReason::Busy, "BUSY"),
    (RefusalReason::Compacted, "COMPACTED"),
    (RefusalReason::TenantMoved, "TENANT_MOVED"),
    (RefusalReason::NoBackup, "NO_BACKUP"),
    (RefusalReason::OtherHistory, "OTHER_HISTORY"),
    (RefusalReason::OldMembers, "OLD_MEMBERS"),
    (RefusalReason::NoTenant, "NO_TENANT"),
    (RefusalReason::TooManyTenants, "TOO_MANY_TENANTS"),
    (RefusalReason::TooManyLabels, "TOO_MANY_LABELS"),
    (RefusalReason::TooManyRevoked, "TOO_MANY_REVOKED"),
    (RefusalReason::TooManyLeaseKeys, "TOO_MANY_LEASE_KEYS"),
    (RefusalReason::UndecodableRow, "UNDECODABLE_ROW"),
    (RefusalReason::IssuerFailed, "ISSUER_FAILED"),
    (RefusalReason::BackupStoreFailed, "BACKUP_STORE_FAILED"),
    (RefusalReason::BackupDamaged, "BACKUP_DAMAGED"),
    (RefusalReason::BackupBehind, "BACKUP_BEHIND"),
    (RefusalReason::SilentMember, "SILENT_MEMBER"),
];

/// `google.rpc.Status`.
#[derive(Message)]
struct Details {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

/// `google.protobuf.Any`.
#[derive(Message)]
struct Any {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// `google.rpc.ErrorInfo`.
#[derive(Message)]
struct ErrorInfo {
    #[prost(string, tag = "1")]
    reason: String,
    #[prost(string, tag = "2")]
    domain: String,
}

impl RefusalReason {
    /// Returns a status with the code and the text of this one, and with the reason.
    pub fn attach(self, status: &Status) -> Status {
        let name = NAMES.iter().find(|(reason, _)| *reason == self).map_or("OTHER", |(_, name)| name);
        let info = ErrorInfo { reason: name.to_string(), domain: DOMAIN.to_string() };
        let info = Any { type_url: ERROR_INFO.to_string(), value: info.encode_to_vec() };

        let text = status.message();
        let repeated = text.char_indices().take_while(|(at, _)| *at < TEXT_BYTES_MAX).map(|(_, character)| character);
        let details = Details { code: status.code().into(), message: repeated.collect(), details: vec![info] };
        Status::with_details(status.code(), text, details.encode_to_vec().into())
    }

    /// Returns the reason of a status. `None`: it is from a member of 0.4.0 or before, or the call
    /// has not reached the service.
    pub fn of(status: &Status) -> Option<Self> {
        let details = Details::decode(status.details()).ok()?.details;
        let infos = details.iter().filter(|detail| detail.type_url == ERROR_INFO);
        let mut infos = infos.filter_map(|detail| ErrorInfo::decode(detail.value.as_slice()).ok());
        let own = infos.find(|info| info.domain == DOMAIN)?;

        let known = NAMES.iter().find(|(_, name)| *name == own.reason);
        Some(known.map_or(RefusalReason::Other, |(reason, _)| *reason))
    }
}
