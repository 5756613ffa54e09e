//! Time slices: how soon a thread runs that becomes ready while others use the processors.
//!
//! The kernel runs threads in time slices, and a thread may ask for the length of its own. A thread
//! that becomes ready interrupts one with longer slices, and waits for one with shorter slices. In
//! the end each thread gets the same share of the processors, whatever it asked for.
//!
//! Linux respects the request from release 6.12 on. Earlier releases ignore it.

use std::time::Duration;

/// Slices of the threads that every write waits for. The kernel grants 0.1 ms too, but then threads
/// interrupt each other so often that a write costs a tenth more CPU time.
pub const SHORTEST_SLICE: Duration = Duration::from_micros(600);

/// Asks for slices of this length for the calling thread. A refusal of the system is logged and
/// ignored.
///
/// Threads that the calling thread starts get the kernel's usual slices, and no `nice` value below
/// 0.
pub fn ask_for_slices(length: Duration) {
    if let Err(error) = tenure_system::ask_for_slices(length) {
        tracing::debug!(%error, ?length, "ask for time slices");
    }
}
