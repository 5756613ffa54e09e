//! Number of open requests of one connection. While there are some, its client may ping more often
//! (`net/io/ping_guard.rs`). Those beyond the first few count against the memory for requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tenure_cell::fairness::limits::{TENANT_BYTES_MAX, limit_of};
use tenure_storage::{Limit, Profile};

/// Memory of an open request, whatever its message is.
const REQUEST_BYTES: usize = 12 << 10;

/// Open requests that the slot of their connection pays for.
const REQUESTS_OF_SLOT: usize = 2;

/// Returns the memory that a tenant's requests may take: their messages, and as many open requests
/// as its limit allows.
pub(crate) fn tenant_bytes_max(profile: &Profile) -> usize {
    let open_max = limit_of(profile, Limit::Streams).and_then(|open| usize::try_from(open).ok());
    open_max.unwrap_or(usize::MAX).saturating_mul(REQUEST_BYTES).saturating_add(TENANT_BYTES_MAX)
}

/// Counter of a connection's open requests.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionRequests(Arc<AtomicUsize>);

/// One open request, counted until it is dropped.
#[derive(Debug)]
pub(crate) struct OpenRequest(Arc<AtomicUsize>);

impl ConnectionRequests {
    /// Counts one more request until the result is dropped.
    pub(crate) fn open(&self) -> OpenRequest {
        self.0.fetch_add(1, Ordering::Relaxed);
        OpenRequest(Arc::clone(&self.0))
    }

    pub(crate) fn none(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 0
    }
}

impl OpenRequest {
    /// Returns the memory that this request takes beyond its message and its connection's slot.
    pub(crate) fn own_bytes(&self) -> usize {
        if self.0.load(Ordering::Relaxed) > REQUESTS_OF_SLOT { REQUEST_BYTES } else { 0 }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
