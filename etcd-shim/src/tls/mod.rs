//! TLS for clients, for administrators and between members: certificates, the CAs that may sign
//! them, and protocol settings.
//!
//! | file | what it does |
//! |---|---|
//! | `listener.rs` | TLS of a listener for clients or administrators |
//! | `authorities.rs` | chooses between the cell's CA and a tenant's own |
//! | `separation.rs` | keeps a tenant's CA from opening anything else |
//! | `tenant_cas.rs` | the keys of all tenants' own CAs |
//! | `members.rs` | TLS between members |
//! | `other_cell.rs` | TLS to a cell to which clients are proxied |
//! | `peer_rules.rs` | tells members from clients |
//! | `filter.rs` | revocation lists and allowed names |
//! | [`files`] | settings for the certificates of listeners |
//! | `certificates.rs` | reads certificate files |
//! | `reload.rs` | reads files again when they have changed |
//! | [`protocol`] | TLS versions and cipher suites |
//!
//! What must hold:
//!
//! - A tenant's CA opens that tenant and no other.
//! - On the port between members, a certificate of a tenant or an administrator is refused. In a
//!   shared cell, so is a client's certificate that names no host.
//! - TLS sessions are not resumed where certificates are asked for. A resumed session would rely on
//!   what was trusted when it began.
//! - Files are read again when they have changed. If they cannot be read, the old certificate stays
//!   in use.

pub(crate) mod authorities;
pub(crate) mod certificates;
pub mod files;
pub(crate) mod filter;
pub(crate) mod listener;
pub(crate) mod members;
pub(crate) mod other_cell;
pub(crate) mod peer_rules;
pub mod protocol;
pub(crate) mod reload;
pub(crate) mod separation;
mod tenant_cas;

pub use self::certificates::{TlsError, read_certificate};
pub use self::filter::CertificateFilter;
pub use self::members::{MemberTls, PeerTlsFiles};
