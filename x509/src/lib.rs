//! Certificates and keys for rustls, accepted as etcd accepts them.
//!
//! rustls follows the rules of the web. Private CAs often do not, and Go's `crypto/x509` takes what
//! they sign: version 1, a CA's own certificate as that of a client, P-521, RSA with 1,024 bits. So
//! each check here asks rustls first, and OpenSSL about what rustls refuses
//! (docs/decisions/0015-certificates.md). rustls alone speaks TLS.
//!
//! Life of a handshake:
//!
//! 1. [`Roots`] decides whether a trusted CA vouches for the chain of the other end.
//! 2. The caller's own rules may refuse it still, for instance by [`RevokedSerials`].
//! 3. The verifiers of `verifier.rs` check that the other end has the certificate's key.
//! 4. This end signs with its [`certified_key`].
//!
//! What must hold: OpenSSL admits no chain that has expired, is for another purpose, or rests on
//! SHA-1, MD5 or a key below 1,024 bits.
//!
//! Left out: whom a certificate names. Its user decides that.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod files;
mod keys;
mod lenient;
mod revoked;
mod roots;
pub mod signature;
mod verifier;

pub use crate::keys::certified_key;
pub use crate::lenient::Purpose;
pub use crate::revoked::RevokedSerials;
pub use crate::roots::{Roots, check_name, date, unix_time};
pub use crate::verifier::{client_config, verifier_of_clients, verifier_of_servers};
