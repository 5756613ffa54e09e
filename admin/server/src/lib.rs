//! Administration of the cell: the service `tenure.admin.v1`, the certificates that it signs, and
//! the audit log.
//!
//! | file | what it does |
//! |---|---|
//! | `service.rs` | answers the calls |
//! | `credentials.rs` | issues, lists and revokes certificates |
//! | `access.rs` | shared cells, stable addresses, read-only administrators |
//! | `space.rs` | compacts a tenant and clears its alarms |
//! | `restore.rs` | writes tenants whose history comes from elsewhere |
//! | `backups.rs` | reads the cell's backup |
//! | `moves.rs` | takes the steps by which a tenant changes its cell |
//! | `clones.rs` | copies tenants, whether a client waits or not |
//! | [`issuer`] | signs certificates for tenants and administrators |
//! | `audit.rs` | logs each call and each refused connection |
//! | `convert.rs` | converts between the API's messages and storage's values |
//!
//! What must hold: every call leaves exactly one line in the audit log, and no private key ever
//! reaches the server.

pub(crate) mod access;
pub(crate) mod audit;
mod backups;
pub(crate) mod clones;
pub(crate) mod convert;
mod credentials;
pub mod issuer;
mod moves;
pub(crate) mod restore;
pub(crate) mod service;
mod space;
