//! What a host of control planes needs beyond keys and values. It needs the feature `hosting`.
//!
//! ```
//! use std::time::Duration;
//! use tenure::{Tenure, hosting::Authority};
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let dir = tempfile::tempdir()?;
//! # let (data_dir, acme_dir) = (dir.path().join("data"), dir.path().join("acme"));
//! let builder = Tenure::builder(data_dir).authority(&Authority::generate()?);
//! let store = builder.serve("https://127.0.0.1:0").start().await?;
//!
//! store.create_new_tenant("acme").await?;
//! let credentials = store.credentials("acme", Duration::from_secs(86_400)).await?;
//! let mut apiserver = std::process::Command::new("kube-apiserver");
//! apiserver.args(credentials.write_for_apiserver(acme_dir)?);
//! # Ok(()) }
//! ```
//!
//! The calls are methods of [`Tenure`](crate::Tenure) and [`Builder`](crate::Builder). They run the
//! procedures of `tenurectl` against the member's admin API, over a connection in memory. So they
//! follow the same rules, and appear in the audit log.
//!
//! Left out: moves between cells, and undoing single objects. `tenurectl` does those through
//! [`Builder::admin_socket`](crate::Builder::admin_socket).

mod admin;
mod authority;
mod backup;
mod credentials;
mod lost_cell;
pub(crate) mod settings;
mod tenants;
mod unfinished;

pub use self::authority::Authority;
pub use self::backup::{Backup, BackupStatus, RestorePoint};
pub use self::credentials::Credentials;
pub use self::tenants::Limit;
