//! A client of etcd for programs that copy one: etcd 3.4 and newer, kine, and a tenant of Tenure.
//!
//! [`Etcd::connect`] takes the first endpoint that can serve a copy. The [`Etcd`] reads the present
//! revision and leases, fetches a snapshot ([`Etcd::snapshot`]), and follows all changes from a
//! revision on ([`Etcd::watch`]).
//!
//! What must hold:
//!
//! - An [`Etcd`] is one connection to one member. It never changes to another one by itself,
//!   because a member may be behind the others. After an error the caller connects again.
//! - The types of etcd's protobuf stay in here.
//! - Each error is one line that ends with the next step.
//!
//! Left out: everything that changes an etcd, but for its members ([`EtcdMemberChange`]) and for
//! what a mirror writes (`mirroring.rs`).

mod connect;
mod error;
mod etcd;
mod kine;
mod members;
#[doc(hidden)]
pub mod mirroring;
mod proto;
mod watch;

pub use connect::{EtcdAddress, EtcdTls};
pub use error::EtcdError;
pub use etcd::{Etcd, KINE_KEYS, SnapshotParts, UsersState};
pub use kine::kine_ttl_seconds;
pub use members::EtcdMemberChange;
pub use watch::{EtcdChange, EtcdEvents, EtcdWatch};
