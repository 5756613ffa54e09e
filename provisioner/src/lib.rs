//! Administration of tenants: the parts of `tenurectl` that a controller can use too.
//!
//! This crate speaks the admin API of cells (`tenure.admin.v1`). Of `storage` it uses only the form
//! in which a tenant's history travels. That is made of an etcd's file ([`restore`]), or of an etcd
//! that runs ([`import`]). A fleet consists of several cells that do not know each other. So this
//! crate decides which cell a new tenant goes to ([`cells::place`]), after asking all of them.
//!
//! A command finds its cells in the file of known cells or in flags ([`cells`]). It connects to
//! each over a Unix socket or TLS ([`connect`]). It prints the response as a table, JSON or YAML
//! ([`output`]), and an error with what to do about it ([`advice`]). Private keys are made where
//! they are used ([`credentials`]) and never sent.
//!
//! Not here: the Kubernetes operator, and a record of which tenants exist, which the cells keep.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod advice;
pub mod cell_init;
pub mod cells;
pub mod connect;
pub mod credentials;
pub mod files;
pub mod import;
pub mod limits;
pub mod output;
pub mod restore;
pub mod selection;
