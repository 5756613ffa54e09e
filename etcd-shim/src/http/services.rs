//! The services behind the client ports, and the part of them that one listener offers.

use std::sync::Arc;

use tenure_cell::Cell;
use tenure_cell::fairness::answer_bytes::InFlight;

use crate::http::access::HttpAccess;
use crate::metrics::Sources;
use crate::service::router::Router;

/// The part that one listener offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Serves {
    Everything,
    Grpc,
    /// All of HTTP, but no gRPC.
    Http,
    /// Health and metrics only.
    Metrics,
    /// The admin API only, for administrators.
    Admin,
}

/// The services, shared by all connections.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) cell: Cell,
    pub(crate) router: Router,
    /// Budget for the bytes of requests that are not answered yet.
    pub(crate) arriving: InFlight,
    pub(crate) metrics: Sources,
    pub(crate) access: Arc<HttpAccess>,
}

impl Serves {
    /// Returns whether the listener serves no clients of tenants.
    pub(crate) fn is_for_operators(self) -> bool {
        matches!(self, Serves::Metrics | Serves::Admin)
    }
}
