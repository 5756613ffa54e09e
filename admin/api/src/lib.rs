//! The admin API of a cell, `tenure.admin.v1`: its messages, the client's side and the server's.
//! They are generated from `proto/tenure/admin/v1/admin.proto`, which describes each call.
//!
//! This crate has no logic, so that both sides can depend on it: `tenure-admin` serves the API,
//! `tenurectl` and other control planes call it. Besides the API it has what both sides must agree
//! on: the names in certificates, the reasons of refusals, the table of a tenant's limits, and how
//! a backup's tenants are described.

#[cfg(feature = "described")]
#[doc(hidden)]
pub mod described;
pub mod limits;
#[doc(hidden)]
pub mod reason;

/// Version 1.
#[allow(clippy::all, clippy::wildcard_enum_match_arm, missing_docs, unreachable_pub)]
pub mod v1 {
    tonic::include_proto!("tenure.admin.v1");
}

/// Prefix of the URI SAN of a tenant's client certificate. The tenant's name follows.
pub const TENANT_URI_PREFIX: &str = "tenure://tenant/";

/// Prefix of the URI SAN of a cell that proxies the clients of a moved tenant. The tenant's name
/// follows.
pub const PASSES_ON_URI_PREFIX: &str = "tenure://passes-on/";

/// Prefix of the common name in that certificate. The id follows that the tenant gets by the move
/// for which it was signed. Version 0.1.0 has the tenant's name there, which has no blank.
pub const MOVE_NAME_PREFIX: &str = "move ";

/// Largest request and largest response. A piece of history may hold one value of
/// `--max-request-bytes`, which is more than gRPC's default. A larger message fails its call.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// URI SAN of an administrator's certificate.
pub const ADMIN_URI: &str = "tenure://admin";

/// Longest lifetime of a certificate that a cell signs: ten years.
pub const CERTIFICATE_SECONDS_MAX: u64 = 3650 * 24 * 3600;

/// URI SAN of an administrator who may change nothing, and read no values of keys.
pub const READ_ONLY_ADMIN_URI: &str = "tenure://admin/read-only";

/// Organizational unit of a CA whose common name is a tenant's name. A certificate of such a CA
/// names that tenant, unless it has a `tenure:` URI. It is for signers that cannot add one.
pub const TENANT_CA_UNIT: &str = "tenure-tenant";

/// Metadata of a `SetTrustedCa` that gives a restored tenant the CAs that it had. The cell then
/// takes CAs that it would refuse as new ones, because without them the cell's CA would open the
/// tenant.
pub const RESTORED_METADATA: &str = "tenure-restored";

/// Metadata of a `CancelRestore`: the id of the restore, in decimal. Another restore that has the
/// name by now stays.
pub const RESTORE_ID_METADATA: &str = "tenure-restore-id";

/// Metadata of a `ReadBackup`: the `source` that `RestoreFromBackup` has found. The call then fails
/// unless it reads exactly that history, and its profile has the tenant's lineage.
pub const SOURCE_METADATA: &str = "tenure-source";

/// Internal. With this and a member's hexadecimal id before its path, a call is for that member.
#[doc(hidden)]
pub const MEMBER_PATH_PREFIX: &str = "/members/";

/// Internal. The label of a tenant that the operator looks after, with the name of its `Tenant`.
#[doc(hidden)]
pub const OBJECT_NAME_LABEL: &str = "tenure.dev/name";

/// Internal. A certificate ends soon if it ends within this time. The alerts have the same.
#[doc(hidden)]
pub const ENDS_SOON_MS: i64 = 30 * 86_400_000;

/// Internal. The least time that a stop needs beyond its `--shutdown-delay`: to hand over, to
/// send the clients away, and to flush.
#[doc(hidden)]
pub const STOP_BEYOND_DELAY: std::time::Duration = std::time::Duration::from_secs(25);

/// The beginning of a cell's `problem` while its forced member waits for the backup's store.
pub const AWAITS_BACKUP: &str = "the member serves once it has read its backup";

/// Returns why a protected tenant is neither deleted nor replaced.
pub fn protected(tenant: &str) -> String {
    format!("tenant {tenant:?} is protected: if it is to go, run tenurectl tenant unprotect {tenant}")
}

/// Internal. The label of a tenant from which an etcd has taken over. Its value is the time.
#[doc(hidden)]
pub const FALLEN_BACK_LABEL: &str = "tenure.dev/fallen-back";

/// Internal. Returns why a tenant with that label is not resumed.
#[doc(hidden)]
pub fn fallen_back(tenant: &str) -> String {
    format!(
        "tenant {tenant:?} stays suspended, because it has fallen back to an etcd, and both would take writes. To bring \
         the etcd's data in, see \"Come in again\" in way-back.md. If no client uses the etcd, and the tenant may lack \
         its writes, run tenurectl tenant resume {tenant} --end-fall-back"
    )
}

/// Returns why a tenant at its quota takes no write of an administrator.
pub fn out_of_space(tenant: &str) -> String {
    format!(
        "tenant {tenant:?} is at its quota: tenurectl check says what fills it, and tenurectl tenant limits raises it"
    )
}
