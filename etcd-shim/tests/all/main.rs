//! Tests of one member, as its clients and administrators see it. They are one program, because
//! each program takes seconds to link. `client.rs` and `scene.rs` have the parts that they share.

#![allow(clippy::unwrap_used, reason = "a test ends where something is not as it should be")]

mod admin;
mod audit;
mod client;
mod edge;
mod flags;
mod limits;
mod process;
mod scene;
mod stop;
mod unreachable;
