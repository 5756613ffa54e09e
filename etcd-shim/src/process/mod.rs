//! The process around the server: its log, and the messages to its service manager. Nothing here
//! knows about requests or tenants.
//!
//! | file | what it does |
//! |---|---|
//! | [`logging`] | writes log lines in etcd's format |
//! | `log_limit.rs` | limits log lines that clients can cause |
//! | [`serving`] | names of earlier releases that do nothing |
//! | [`systemd`] | tells systemd when the member serves and when it stops |

pub(crate) mod log_limit;
pub mod logging;
pub mod serving;
pub mod systemd;
