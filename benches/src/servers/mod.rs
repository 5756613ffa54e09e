//! The servers that are measured.
//!
//! A comparison starts tenured and etcd as processes on fresh data (`server.rs`), and ends them. It
//! reads their CPU time, memory and written bytes from Linux (`process.rs`). The floor (`floor.rs`)
//! is a server that does nothing, to show what the libraries cost.

pub(crate) mod admin;
pub(crate) mod device;
pub(crate) mod disk;
pub mod floor;
pub mod idle;
pub(crate) mod metrics;
pub mod process;
pub mod server;
pub mod tls;
