//! The calls about a tenant's keys: which have changed, what they were, and writing them back.
//!
//! The calls know nothing of Kubernetes. `tenurectl` folds their changes into what it shows.
//!
//! | file | what it does |
//! |---|---|
//! | `scan.rs` | decides between the tenant's history and the backup, and joins the two |
//! | `history.rs` | reads the history in pages |
//! | `filter.rs` | chooses keys and values |
//! | `write.rs` | writes keys under conditions |
//!
//! What must hold: the changes that a call returns have no gap, or their end says where they stop.
//! Pages of the history take turns with the tenant's own reads, so other tenants do not wait.

mod filter;
mod history;
mod read;
mod scan;
mod write;
