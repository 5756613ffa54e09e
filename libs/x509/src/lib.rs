//! Certificates and keys for rustls, accepted as etcd accepts them.
//!
//! etcd's verdicts are those of Go's `crypto/x509`. rustls and OpenSSL each refuse chains that Go
//! takes, and take chains that Go refuses. So one verifier here applies Go's rules
//! (docs/design/tenants.md, "Certificates"). OpenSSL checks its signatures, and rustls speaks TLS.
//!
//! Life of a handshake:
//!
//! 1. [`Roots`] decides whether a trusted certificate vouches for the chain of the other end. It
//!    reads each [`Certificate`], and `path.rs` searches for a path that meets all rules.
//! 2. The caller's own rules may refuse it still, for instance by [`RevokedSerials`].
//! 3. The verifiers of `verifier.rs` check that the other end has the certificate's key.
//! 4. This end signs with its [`certified_key`].
//!
//! What must hold: a chain gets the verdict that Go gives it. `tests/etcd/dropin/chains_test.go`
//! asks both.
//!
//! [`sign`] makes certificates, and [`dial`] connects clients.
//!
//! Left out: whom a certificate names. Its user decides that.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod certificate;
mod der;
pub mod dial;
mod extensions;
pub mod files;
mod key_exchange;
mod keys;
#[doc(hidden)]
pub mod memory;
mod names;
mod path;
mod policies;
mod recent;
mod revoked;
mod roots;
pub mod sign;
pub mod signature;
mod verifier;

pub use crate::certificate::{Certificate, KeyDigest, reason_of, refusal, unix_time};
#[doc(hidden)]
pub use crate::key_exchange::provider;
pub use crate::keys::certified_key;
pub use crate::path::Purpose;
pub use crate::revoked::RevokedSerials;
pub use crate::roots::{Roots, check_name, date};
pub use crate::verifier::{client_config, verifier_of_clients, verifier_of_servers};
