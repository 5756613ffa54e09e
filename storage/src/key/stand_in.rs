//! Stand-ins for a tenant's row of the family meta that passes its checksum, and cannot be decoded.
//!
//! All members may have such a row, so it must keep none from starting. The registry gets a
//! stand-in for the row, and readers see the tenant as stopped.
//!
//! What must hold: a stand-in never replaces its row in the engine, because another release may
//! decode that row. A command on the tenant's data is a fault, so no result depends on a stand-in.

use bytes::Bytes;

use crate::codec::Decoder;
use crate::error::Fault;
use crate::key::meta::{ArrivalRow, TenantRow};
use crate::limits::ARRIVING_REVISION_MAX;
use crate::tenant::profile::STOPPED_LABEL;
use crate::types::Revision;

/// Returns a stand-in with the name and the revision that begin a tenant's row.
///
/// # Errors
/// The name is lost too. The member must not go on then, because it would take the name for free.
pub(crate) fn tenant_stand_in(stored: Bytes) -> Result<TenantRow, Fault> {
    let mut r = Decoder::new(stored, "name in a tenant row");
    let _version = r.u8()?;
    let name = r.string()?;

    // At revision 1 the tenant would count as empty, and be replaced without a question.
    let revision = r.i64().unwrap_or(0).clamp(2, ARRIVING_REVISION_MAX);
    Ok(TenantRow { revision, ..TenantRow::new(name) })
}

/// Does the same for the row of an arrival, which can then only be cancelled.
pub(crate) fn arrival_stand_in(stored: Bytes) -> Result<ArrivalRow, Fault> {
    let mut r = Decoder::new(stored, "name in an arrival row");
    let _version = r.u8()?;
    let tenant = tenant_stand_in(r.bytes()?)?;

    let source = Bytes::from_static(STOPPED_LABEL.as_bytes());
    Ok(ArrivalRow { tenant, after: Revision::default(), source, replaces: None })
}
