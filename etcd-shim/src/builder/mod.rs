//! A member put together: store, services and listeners.
//!
//! `tenured` fills a [`Builder`] from its command line. Other programs call its methods:
//!
//! ```no_run
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! use tenure_etcd_shim::Tenure;
//!
//! let tenure = Tenure::builder()
//!     .data_dir("/var/lib/acme/store")
//!     .tenant("acme")
//!     .tenant_listen("acme", "http://127.0.0.1:2401") // or no listener at all
//!     .start()
//!     .await?;
//! let client = tenure.client("acme").ok_or("the builder made it")?;
//! client.put("greeting", "hello").await?;
//! tenure.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! Listeners are bound before the store is opened. So a port that is in use shows at once, and
//! clients that connect early wait and are not refused. They are served once the log is replayed.
//!
//! `settings.rs` has what can be set, `assembly.rs` starts a member from it, and `running.rs` holds
//! that member until it stops. `embedded.rs` has what the crate `tenure` needs beyond that.

mod advertised;
mod assembly;
#[doc(hidden)]
pub mod embedded;
mod running;
mod settings;
#[cfg(test)]
mod tests;
mod threads;

pub use self::assembly::{ADMIN_SOCKET, StartError};
pub use self::running::Tenure;
pub use self::settings::Builder;
pub(crate) use self::settings::Listen;
#[doc(hidden)]
pub use self::threads::runtime;
