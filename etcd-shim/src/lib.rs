//! The server `tenured`: etcd's v3 API on one member of a cell. To embed the store in a program,
//! use the crate `tenure`.
//!
//! This crate is what lies between a socket and a [`Cell`](tenure_cell::Cell): listeners, TLS, HTTP
//! and the gRPC services of etcd. The program (`main.rs`) reads flags and calls
//! [`Tenure::builder`].
//!
//! Life of a request:
//!
//! 1. `net/listener.rs` accepts the connection. `net/secure.rs` does the TLS handshake, and
//!    `net/admission.rs` decides which tenant the connection belongs to, once and for all its
//!    requests (`identity.rs`).
//! 2. The HTTP library reads a request from the connection. A short one runs on the connection's
//!    own task (`net/inline_requests.rs`), any other on a task of its own.
//! 3. `http/dispatch.rs` counts the request for its tenant's limits. It passes gRPC to the services
//!    (`http/grpc_call.rs`), JSON through the gateway to the same services, and the rest to pages
//!    such as `/health`.
//! 4. A service in [`service`] checks the message, converts it ([`wire`]) and asks the
//!    [`Tenant`](tenure_cell::Tenant) of the connection for a read or a write. `cell/src/lib.rs`
//!    says how both go on.
//! 5. The result becomes a message again. `http/response_body.rs` counts the bytes of the response
//!    until the connection has taken them, and `net/io/` writes them to the socket.
//!
//! The modules, from top to bottom. Each uses only modules of its own line and below:
//!
//! | module | what it does |
//! |---|---|
//! | `main.rs` | the program `tenured` |
//! | `config/` | its flags, variables and configuration file |
//! | [`builder`] | puts a member together and starts it |
//! | `net/` | connections: accept, TLS, admission, limits of one connection |
//! | `http/`, `admin.rs` | requests of clients; what the admin API needs of the member |
//! | `metrics/` | what a member reports about itself and its tenants |
//! | [`service`], `clients/` | the gRPC services of etcd; who is connected or refused |
//! | [`wire`], [`tls`], `identity.rs` | messages; certificates; the tenant of a connection |
//! | `known_client.rs` | what the connections of one client share |
//! | [`tenure_cell`] | the crate below: the store of one member |
//!
//! `process/` (log, memory, service manager) and [`proto`] (generated messages) serve all modules.
//!
//! What must hold: no request names its tenant. Every service reaches data only through the tenant
//! of its connection.
//!
//! Public are [`Tenure`], its [`builder`] with the types that it takes, and what `main.rs` needs.
//! Hidden items are for this workspace's tests, or are paths of version 0.1.0.
//!
//! Left out: replication (`raft-server`), data (`storage`), and the connections between members,
//! which raft-server serves.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod admin;
pub mod builder;
mod clients;
mod config;
mod http;
mod identity;
mod known_client;
mod metrics;
mod net;
mod process;
pub mod proto;
pub mod service;
pub mod tls;
pub mod wire;

pub use tenure_admin::issuer;
#[doc(hidden)]
pub use tenure_cell::{
    self as cell, background::auto_compaction, client, error as cell_error, fairness::thread_priority as priority,
    member::logins,
};
#[doc(hidden)]
pub use tenure_storage as storage;

pub use crate::builder::Tenure;
pub use crate::config::{command_line, flags, help};
pub use crate::service::auth::jwt::Jwt;
/// Limits of one connection.
pub mod listen {
    pub use crate::net::limits::ConnectionLimits;
}
/// Limits of the HTTP side.
pub mod http_endpoints {
    pub use crate::http::access::HttpAccess;
}

#[doc(hidden)]
#[deprecated(note = "does nothing any more: leave it out")]
pub use crate::process::serving;
pub use crate::process::{logging, systemd as service_manager};
pub use crate::tls::protocol as tls_protocol;
// For this workspace's own tests, benchmarks and fuzz targets.
#[doc(hidden)]
pub use crate::{
    http::json_gateway as gateway,
    net::io::authority::AnyAuthority,
    service::router as server,
    wire::{check, codec},
};

/// Conversions between the messages of the API and storage's values.
#[doc(hidden)]
pub mod convert {
    pub use crate::wire::{from_proto, to_proto};
}
