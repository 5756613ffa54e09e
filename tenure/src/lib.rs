//! A replicated key-value store with etcd's semantics, inside your program.
//!
//! One store holds many *tenants*. Each is a virtual etcd with its own keys, revisions, leases and
//! quota. Your program reaches a tenant through a [`Client`], without a server or a network.
//!
//! # A first program
//!
//! You need Linux, a C++ compiler, libclang, Perl and make, because the first build compiles
//! RocksDB and OpenSSL. Add this crate and `tokio` with its feature `full`, and put this into an
//! async `main`. `data_dir` is any path, such as `"data"`.
//!
//! ```
//! use std::time::Duration;
//! use tenure::{KeyRange, PutRequest, Tenure};
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let data_dir = tempfile::tempdir()?;
//! let store = Tenure::builder(&data_dir).start().await?;
//! let acme = store.create_tenant("acme").await?;
//!
//! acme.put("/pods/a", "running").await?;
//! let created = acme.put_if_absent("/pods/a", "pending").await?;
//! assert!(!created);
//!
//! let lease = acme.grant_lease(Duration::from_secs(30)).await?;
//! acme.put_with(PutRequest::new("/pods/b", "for 30 s").with_lease(lease)).await?;
//!
//! let pods = acme.range(KeyRange::prefix("/pods/")).await?;
//! assert_eq!(pods.kvs.len(), 2);
//!
//! store.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! A write is on disk when it returns, and a read sees every write that returned before it. The
//! store has threads of its own, so it works with any async runtime.
//!
//! # Read, then watch
//!
//! Every change gets the tenant's next *revision*. A watch that begins after the revision of a read
//! misses no change and repeats none.
//!
//! ```
//! use tenure::{EventKind, KeyRange, WatchOptions};
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let data_dir = tempfile::tempdir()?;
//! # let store = tenure::Tenure::builder(&data_dir).start().await?;
//! # let acme = store.create_tenant("acme").await?;
//! acme.put("/pods/a", "running").await?;
//! let pods = acme.range(KeyRange::prefix("/pods/")).await?;
//! acme.delete("/pods/a").await?;
//!
//! let changes = WatchOptions::new(KeyRange::prefix("/pods/")).after(pods.revision);
//! let mut watcher = acme.watch(changes)?;
//! while let Some(events) = watcher.next().await {
//!     for event in events? {
//!         assert_eq!(event.kind, EventKind::Delete);
//!         assert_eq!(event.kv.key, "/pods/a");
//!     }
//! #   break;
//! }
//! # store.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Transactions and errors
//!
//! A transaction checks conditions and writes in one revision. Every call fails with the same
//! [`Error`], whose [`ErrorKind`] says what to do next, and whether a write may have been applied.
//!
//! ```
//! use tenure::{Client, Compare, ErrorKind, PutRequest, TxnOp, TxnRequest};
//!
//! /// Appends to a value, even while others change it.
//! async fn append(client: &Client, key: &str, suffix: &[u8]) -> tenure::Result<()> {
//!     loop {
//!         let old = client.get(key).await?;
//!         let (value, revision) = old.map(|kv| (kv.value, kv.mod_revision)).unwrap_or_default();
//!         let put = TxnOp::Put(PutRequest::new(key, [&value, suffix].concat()));
//!         let swap = TxnRequest::when([Compare::unchanged(key, revision)]).then(put);
//!         match client.txn(swap).await {
//!             Ok(txn) if txn.succeeded => return Ok(()),
//!             Ok(_) => {} // Another writer came first.
//!             Err(error) if error.kind() == ErrorKind::Unavailable => {
//!                 tokio::time::sleep(std::time::Duration::from_millis(100)).await;
//!             }
//!             // After `Indeterminate`, a retry could append twice.
//!             Err(error) => return Err(error),
//!         }
//!     }
//! }
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let data_dir = tempfile::tempdir()?;
//! # let store = tenure::Tenure::builder(&data_dir).start().await?;
//! # let acme = store.create_tenant("acme").await?;
//! # tokio::try_join!(append(&acme, "log", b"x"), append(&acme, "log", b"x"))?;
//! # assert_eq!(acme.get("log").await?.unwrap().value, "xx");
//! # store.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! # A controller
//!
//! Often only one of several programs may act. They hold an election, and the winner follows a
//! range with a [`Mirror`]. It writes through its [`Leader`], which refuses once the lead is lost.
//!
//! ```
//! use std::collections::BTreeMap;
//! use std::time::Duration;
//! use tenure::{Client, Compare, KeyRange, TxnOp, TxnRequest};
//!
//! /// Does each job and deletes it, until the lead is lost.
//! async fn work(client: &Client) -> tenure::Result<()> {
//!     let leader = client.campaign("/worker", "m1", Duration::from_secs(10)).await?;
//!     let mut mirror = client.mirror(KeyRange::prefix("/jobs/"));
//!     let mut jobs = BTreeMap::new();
//!     loop {
//!         tokio::select! {
//!             why = leader.lost() => return Err(why),
//!             Some(update) = mirror.next() => update?.apply_to(&mut jobs),
//!         }
//!         while let Some((key, job)) = jobs.pop_first() {
//!             println!("do {:?}", job.value);
//!             let is_unchanged = Compare::unchanged(&key, job.mod_revision);
//!             let delete = TxnOp::DeleteRange(KeyRange::key(&key).into());
//!             leader.txn(TxnRequest::when([is_unchanged]).then(delete)).await?;
//!         }
//!     }
//! }
//! # #[tokio::main]
//! # async fn main() -> tenure::Result<()> {
//! # let client = tenure::Tenure::temporary().await?.client("default").await?;
//! # client.put("/jobs/1", "a job").await?;
//! # let mut jobs = client.watch(KeyRange::prefix("/jobs/"))?;
//! # tokio::select! { ended = work(&client) => ended, _ = jobs.next() => Ok(()) }
//! # }
//! ```
//!
//! # Three machines
//!
//! Each program starts one *member*, with its own name and the same list. Together they are a
//! *cell*, which works while two of them run. Every member takes reads and writes.
//!
//! ```no_run
//! # #[tokio::main]
//! # async fn main() -> tenure::Result<()> {
//! let members = [
//!     ("m1", "http://10.0.0.1:2380"),
//!     ("m2", "http://10.0.0.2:2380"),
//!     ("m3", "http://10.0.0.3:2380"),
//! ];
//! let store = tenure::Tenure::builder("data")
//!     .cluster("m1", &members)?
//!     .memory(512 << 20)
//!     .keep_history(std::time::Duration::from_secs(3_600))
//!     .start()
//!     .await?;
//!
//! // Wait for this beside your work. A member whose disk has failed does not recover.
//! let why = store.ended().await;
//! eprintln!("{:?}: {why}", why.end());
//! # Ok(())
//! # }
//! ```
//!
//! Whoever reaches those URLs can act as a member, unless you use [`Builder::peer_tls`].
//!
//! # Further
//!
//! | to | see | example |
//! |---|---|---|
//! | hold a key while your program lives | [`Client::session`] | |
//! | renew a lease yourself | [`Client::keep_alive`] | `one_member` |
//! | take a lock, or follow a leader | [`Client::lock`], [`Client::leaders`] | |
//! | upgrade this crate, and roll back | [`Tenure::cluster_version`] | |
//! | survive the loss of a machine | [`Builder::cluster`] | `three_members` |
//! | read while most machines are down | [`Builder::open_without_majority`] | |
//! | grow and shrink a cell | [`Builder::join`], [`Tenure::leave`] | `managed_kubernetes` |
//! | write a controller | [`Client::mirror`], [`Client::campaign`] | `managed_kubernetes` |
//! | host control planes, with TLS and a backup | the module `hosting` | `managed_kubernetes` |
//! | test your program | [`Tenure::temporary`] | |
//! | create, limit and delete tenants | [`Tenure::create_tenant`] | `tenants` |
//! | run a controller for each tenant | [`Tenure::watch_tenants`], [`Leader::txn_in`] | |
//! | serve etcdctl or a kube-apiserver too | [`Builder::listen`] | |
//! | drop old revisions, which are kept by default | [`Builder::keep_history`] | |
//! | use any other setting of the server `tenured` | [`Builder::from_flags`] | |
//!
//! In Tenure's repository, `cargo run -p tenure --example one_member` runs an example.

#![deny(missing_docs)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod builder;
mod candidates;
mod client;
mod cluster_version;
mod election;
mod ends;
mod error;
mod fence;
mod followed;
mod full;
#[cfg(feature = "hosting")]
pub mod hosting;
mod keeper;
mod known_leases;
mod leaders;
mod leases;
mod lock;
mod majority;
mod member_thread;
mod members;
mod mirror;
mod parked;
mod running;
mod session;
mod sources;
mod start_notes;
mod store;
mod tenant_watch;
mod waits;
mod watch;

#[doc(no_inline)]
pub use bytes::Bytes;
pub use tenure_cell::client::{KeyValue, WatchEvent, WatchOptions};
pub use tenure_storage::{Compare, EventKind, KeyRange, LeaseId, PutRequest, TxnOp, TxnRequest};

pub use crate::builder::Builder;
pub use crate::client::{Client, Watcher};
pub use crate::cluster_version::ClusterVersion;
pub use crate::election::Leader;
pub use crate::error::{End, Error, ErrorKind, Result};
pub use crate::leaders::Leaders;
pub use crate::lock::Lock;
pub use crate::members::{Member, MemberId, Status};
pub use crate::mirror::{Mirror, Update};
pub use crate::session::Session;
pub use crate::store::Tenure;
pub use crate::tenant_watch::{TenantEvent, TenantWatcher};

/// The further options of reads, deletes and compares, such as a limit or an order.
pub mod options {
    pub use tenure_storage::{CompareResult, CompareTarget, DeleteRangeRequest, RangeRequest, SortOrder, SortTarget};
}

/// What the calls of a [`Client`] return.
pub mod results {
    pub use tenure_cell::client::{DeleteResult, OpResult, PutResult, RangeResult, TxnResult};
}
