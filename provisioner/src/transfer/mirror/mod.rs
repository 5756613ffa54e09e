//! Internal. Keeps a stock etcd equal to a tenant, so that it can judge the tenant and take over.
//!
//! Life of a mirror:
//!
//! 1. [`seed`] writes a snapshot for `etcdutl`, because etcd's API cannot set a revision.
//! 2. [`Mirror`] watches the tenant as a client does, and repeats each revision as one txn
//!    (`replica.rs`). It compares both sides at each new connection, and then regularly
//!    (`compare.rs`).
//! 3. [`FallBack`] lets the etcd take over. It reads a suspended tenant by the admin API, because
//!    such a tenant serves no client. If the running etcd cannot go on, it writes a snapshot with a
//!    raised revision, and closes the etcd until its owner starts it on that.
//!
//! What must hold:
//!
//! - The etcd has no revision but the tenant's. So no lease expires there, and the mirror keeps no
//!   key of its own. What it must remember is in leases, which take no revision (`leases.rs`).
//! - The mirror has no other state. After any failure it connects again, and compares.
//! - Memory holds one message of the watch, one page of keys, and the ids of the leases.
//!
//! Left out: changes of users, because only a snapshot has their passwords. The mirror stops then.

mod compare;
mod error;
mod fall_back;
mod fence;
mod file;
mod follow;
mod leases;
mod metrics;
mod replica;
mod spacing;
mod status;
mod take_over;

pub use self::error::MirrorError;
pub use self::fall_back::{EtcdState, FallBack, FallBackEnd};
pub use self::fence::fence_revision;
pub use self::file::{MirrorFile, rescue, seed};
pub use self::follow::{Mirror, MirrorNotice};
pub use self::metrics::serve_metrics;
pub use self::status::MirrorStatus;
