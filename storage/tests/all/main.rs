//! Tests of the store through its public names. They are one program, because each program takes
//! seconds to link.

#![allow(clippy::unwrap_used, reason = "a test ends where something is not as it should be")]

mod arrivals;
mod cell;
mod counts;
mod headroom;
mod large_lists;
mod life;
mod model;
mod phases;
mod point_reads;
mod rules;
mod size;
mod stops;
mod txn_bounds;
mod visible;
