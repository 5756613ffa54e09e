//! Administration of a cell: the service `tenure.admin.v1`, the certificates that it signs, and the
//! audit log.
//!
//! The crate knows no listener. The member that serves it checks who calls, and supplies what only
//! it knows through [`Host`].
//!
//! | file | what it does |
//! |---|---|
//! | `service.rs` | leads each call to the method that answers it |
//! | `tenants.rs` | creates, lists, changes and deletes tenants |
//! | `usage.rs` | tells what tenants store and ask for |
//! | `cell_status.rs` | describes the cell and its members |
//! | `cluster_version.rs` | shows, raises and lowers the cluster version |
//! | `credentials.rs` | issues, lists and revokes certificates |
//! | `clients.rs` | describes this member and its clients |
//! | `access.rs` | shared cells, stable addresses, read-only administrators |
//! | `space.rs` | compacts a tenant and clears its alarms |
//! | `restore.rs` | writes tenants whose history comes from elsewhere |
//! | `backups.rs` | reads the cell's backup, restores from it, and shreds |
//! | `keys/` | reads the changes of a tenant's keys, and writes keys back |
//! | `moves.rs` | takes the steps by which a tenant changes its cell |
//! | `hashes.rs` | reads all keys of a tenant or of a restore, for a comparison |
//! | `jobs.rs` | copies, restores and hashes tenants, whether a client waits or not |
//! | [`issuer`] | signs certificates for tenants and administrators |
//! | `audit.rs` | logs each call and each refused connection |
//! | `reasons.rs` | gives each refusal its reason |
//! | `convert.rs` | converts between the API's messages and storage's values |
//!
//! What must hold: every call leaves exactly one line in the audit log. The private key of a client
//! or an administrator never reaches the server. `LetTenantGo` alone carries a key: the one with
//! which this cell proxies the clients of a moved tenant (docs/design/tenants.md, "Moves").

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod access;
mod audit;
mod backup_jobs;
mod backups;
mod cell_status;
mod clients;
mod cluster_version;
mod convert;
mod credentials;
mod evidence;
mod hash_jobs;
mod hashes;
pub mod issuer;
mod jobs;
mod keys;
mod label_index;
mod moves;
mod reasons;
mod restore;
mod service;
mod space;
mod tenants;
mod usage;
mod waits;

pub use crate::access::{check_read_only, share};
pub use crate::audit::{AUDIT, AuditedCall, AuditedCaller, Line};
#[doc(hidden)]
pub use crate::reasons::with_reason;
pub use crate::service::{AdminService, ClientTraffic, Host, Sharing};
