//! What both services need around the cell's [`LockQueue`].

use std::fmt::Display;

use tenure_cell::Tenant;
use tenure_cell::client::KeyValue;
use tenure_cell::queue::{LockQueue, QueueError};
use tenure_storage::key_value;
use tonic::Status;

use crate::service::Context;
use crate::wire::check;
use crate::wire::stored::StoredKeyValue;

/// Returns a refusal with the gRPC code that these services use for all of them.
pub(super) fn refused(text: impl Display) -> Status {
    Status::unknown(text.to_string())
}

pub(super) fn to_proto(kv: &KeyValue) -> StoredKeyValue {
    let KeyValue { key, value, create_revision, mod_revision, version, lease } = kv;
    let kv = key_value::KeyValue {
        key,
        value,
        create_revision: *create_revision,
        mod_revision: *mod_revision,
        version: *version,
        lease: lease.0,
    };
    StoredKeyValue(kv.encode())
}

/// Returns the queue below `name`, for one request. Requests that name a key themselves need no
/// name.
///
/// # Errors
/// The request is larger than this tenant's requests may be, or the name is too long.
pub(super) fn queue_for(
    context: &Context,
    tenant: &Tenant,
    request: &impl prost::Message,
    name: &[u8],
) -> Result<LockQueue, QueueError> {
    check::size(request, context.request_bytes_max(tenant))?;
    LockQueue::new(tenant, name)
}
