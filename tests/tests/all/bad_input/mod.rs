//! Clients that are broken or hostile. Each gets etcd's response, costs a bounded amount of memory,
//! and disturbs no other client.
//!
//! Every test runs a server of its own with two tenants. The bad client connects to `acme`. On
//! `globex` a well-behaved client writes and reads all the time, on a connection of its own. None
//! of its requests may fail.

mod connections;
mod large_deletes;
mod little_memory;
mod memory_budget;
mod requests;
mod scene;
mod unread;
mod watches;
