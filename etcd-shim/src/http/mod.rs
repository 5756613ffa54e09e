//! One request of a client: where it goes, what is counted of it, and those parts of etcd's port
//! that are not gRPC.
//!
//! Life of a request, once the connection (`net/connection.rs`) has added its identity:
//!
//! 1. `dispatch.rs` decides what it is: a gRPC call, a call through the JSON gateway, or a page
//!    such as `/health`.
//! 2. It counts for its tenant's limits. Beyond a rate it waits, or is refused if it would wait for
//!    too long.
//! 3. `request_body.rs` reserves memory for the part of a message that has arrived.
//! 4. `grpc_call.rs` refuses what is not gRPC, applies the client's timeout, and calls the service
//!    through `service/router.rs`.
//! 5. The response leaves in pieces. Its memory stays reserved until the connection has taken the
//!    last of them.
//!
//! | file | what it does |
//! |---|---|
//! | `dispatch.rs` | sends a request to where it belongs |
//! | `grpc_call.rs` | one gRPC call, from its headers to its response |
//! | `running.rs` | how a request counts while it is answered |
//! | `request_body.rs`, `response_body.rs` | bodies, counted until they have arrived or left |
//! | [`json_gateway`] | etcd's API as JSON, below `/v3/` |
//! | `endpoints.rs` | health, version and metrics |
//! | `redirect.rs` | paths with doubled slashes |
//! | `access.rs`, `services.rs` | settings of the HTTP side; what all connections share |
//! | `open_requests.rs` | number of open requests of a connection |
//!
//! What must hold: a request through the JSON gateway passes the same limits, counters, users and
//! services as a gRPC call.

pub(crate) mod access;
pub(crate) mod dispatch;
pub(crate) mod endpoints;
pub(crate) mod grpc_call;
pub mod json_gateway;
pub(crate) mod open_requests;
mod redirect;
pub(crate) mod request_body;
pub(crate) mod response_body;
pub(crate) mod running;
pub(crate) mod services;
