//! The control plane of a fleet as a library. `tenurectl` and the operator are built on it, and it
//! speaks only the admin API of cells (`tenure.admin.v1`).
//!
//! | module | what it does |
//! |---|---|
//! | [`transfer`] | restore, import, clone, move, drain and verify, as named steps |
//! | `past`, `report` | for `tenurectl` alone: look into a tenant, undo changes, a page of HTML |
//! | [`fleet`] | reaches a cell, repeats calls, places tenants |
//! | [`restore`], [`import`], [`selection`] | read the history of an etcd |
//! | [`cells`], [`connect`], `kubectl` | the address book; connections to one member |
//! | [`cell_init`], [`credentials`], `renewal` | certificates of a new cell, and of its clients |
//! | [`output`], [`advice`], [`limits`], [`files`] | texts and files for people |
//!
//! What must hold: the library prints nothing. A client's private key is made where it is used and
//! never sent. Only a move sends a key: the one with which the old cell proxies the clients.
//!
//! Left out: a record of which tenants exist, which the cells keep.

#![deny(clippy::print_stderr)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod advice;
pub mod cell_init;
pub mod cells;
pub mod connect;
pub mod credentials;
pub mod files;
pub mod fleet;
mod held_ttl;
pub mod import;
#[doc(hidden)]
pub mod kubectl;
pub mod limits;
pub mod output;
#[doc(hidden)]
pub mod past;
#[doc(hidden)]
pub mod renewal;
#[doc(hidden)]
pub mod report;
pub mod restore;
pub mod selection;
pub mod transfer;
