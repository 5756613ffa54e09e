//! Replicated settings of a tenant: its profile, its users with their roles, and how its clients
//! reach the cell.
//!
//! Each is a row of its own, apart from the tenant's counters, because an operator or an
//! administrator changes it rarely, and the counters change with every batch.

pub(crate) mod access;
pub mod auth;
pub(crate) mod lineage;
pub mod missing;
pub mod profile;
pub(crate) mod transit;
