//! Parts that the tests of real processes share. They start `tenured`, alone or as a cell, and talk
//! to it with a client that need not behave.

#![allow(clippy::unwrap_used, reason = "a test ends where something is not as it should be")]

pub mod admin;
pub mod child;
pub mod client;
pub mod cluster;
pub mod load;
pub mod requests;
pub mod server;
mod size;
pub mod wait;

pub use crate::size::small_or_full;
