//! The limits of a tenant on one member, and their defaults.
//!
//! A limit is set for the tenant, or for all tenants of the cell, or it has the default here.

use tenure_storage::{Limit, Profile};

/// Default limit on the requests that a tenant may have open at the same time.
const OPEN_REQUESTS_MAX: u64 = 20_000;

/// Bytes of responses that one tenant may have in flight. At the limit its next large read waits.
pub const TENANT_BYTES_MAX: usize = 256 << 20;

/// Returns the value of a limit that is set neither for the tenant nor for the cell. 0 is no limit.
pub fn default_limit(limit: Limit) -> u64 {
    match limit {
        // The quota of the cell holds, which is replicated: see `Tenant::quota_bytes`.
        Limit::StoredBytes => 0,
        Limit::ResponseBytesInFlight => TENANT_BYTES_MAX as u64,
        Limit::Watchers => tenure_storage::limits::WATCHERS_PER_TENANT_MAX as u64,
        // An open request costs ten KiB, whatever its request and its response are.
        Limit::Streams => OPEN_REQUESTS_MAX,
        // Without a limit on connections, `TenantUse::connect` still applies the one that its
        // caller gives.
        Limit::RequestsPerSecond
        | Limit::RequestBytesPerSecond
        | Limit::Connections
        | Limit::Leases
        | Limit::RequestBytes
        | Limit::ResponseBytesPerSecond => 0,
    }
}

/// Returns the value of a limit in force for a tenant; `None` if there is no limit.
pub fn limit_of(profile: &Profile, limit: Limit) -> Option<u64> {
    in_force(limit, profile.limit(limit))
}

/// Returns the value of a limit in force, given the configured value; `None` if there is no limit.
pub fn in_force(limit: Limit, said: Option<u64>) -> Option<u64> {
    let value = said.unwrap_or_else(|| default_limit(limit));
    if value > 0 { Some(value) } else { None }
}
