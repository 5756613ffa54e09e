//! The order in which threads run when processors are short.
//!
//! Every write needs raft's thread, the log's and apply's, for some microseconds each. A thread
//! that serves connections or reads may have work for seconds. If writes waited until the kernel
//! ends its time slice, they would take milliseconds longer. Therefore:
//!
//! - Threads that writes need ask for the shortest slices, threads that serve for longer ones, and
//!   threads that read for the longest ([`step_back`]). A thread that becomes ready interrupts
//!   those with longer slices.
//! - A thread that reads much, or delivers many events, yields the processor about once a
//!   millisecond ([`GaveWay`]), because the kernel compares threads only when one becomes ready and
//!   every few milliseconds.
//!
//! All threads keep the `nice` value of the process. With a higher value they would also wait for
//! every busy program of the machine. Slices leave each thread its share of the processors.
//! Yielding does not, because the thread loses the rest of its slice. So it yields when the slice
//! is almost over.

use std::time::{Duration, Instant};

use tenure_raft_server::{SHORTEST_SLICE, ask_for_slices};

/// Steps for threads that serve connections.
pub const SERVING: i32 = 5;

/// Steps for threads that read much.
pub(crate) const READING: i32 = 10;

/// Time by which each step lengthens the slices.
const SLICE_STEP: Duration = Duration::from_micros(50);

/// Makes the calling thread let those threads of this process run first that have stepped back
/// less. Other programs gain nothing by it. If the system does not allow it, nothing happens.
pub fn step_back(steps: i32) {
    ask_for_slices(slice_of(steps));
}

fn slice_of(steps: i32) -> Duration {
    SHORTEST_SLICE + SLICE_STEP * steps.max(0).unsigned_abs()
}

/// Time for which a thread works before it yields.
const YIELD_AFTER: Duration = Duration::from_millis(1);

/// The time at which a thread last yielded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GaveWay(Option<Instant>);

impl GaveWay {
    pub const NEVER: GaveWay = GaveWay(None);

    /// Yields the processor if the last time was long enough ago. The first call only starts the
    /// clock. A yield costs next to nothing while no thread waits.
    pub fn again(self, now: Instant) -> Self {
        let Some(at) = self.0 else { return GaveWay(Some(now)) };
        if now.saturating_duration_since(at) < YIELD_AFTER {
            return self;
        }

        std::thread::yield_now();
        // The time that other threads ran does not count.
        GaveWay(Some(Instant::now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // With a higher `nice` value, other programs would run first too.
    #[test]
    fn who_steps_back_keeps_the_nice_value() {
        let nice = || rustix::process::getpriority_process(Some(rustix::thread::gettid())).unwrap();
        let before = nice();
        for steps in [SERVING, READING] {
            let stepped = std::thread::spawn(move || {
                step_back(steps);
                nice()
            });
            assert_eq!(stepped.join().unwrap(), before, "{steps} steps");
        }
    }

    #[test]
    fn whoever_reads_yields_when_a_slice_is_almost_over() {
        let slice = slice_of(READING);
        assert!(slice > YIELD_AFTER && slice - YIELD_AFTER <= slice / 10, "{slice:?}");
        assert!(SHORTEST_SLICE < slice_of(SERVING) && slice_of(SERVING) < slice);
    }

    #[test]
    fn others_are_let_in_once_a_step() {
        let at = Instant::now();
        let first = GaveWay::NEVER.again(at);
        assert_eq!(first, GaveWay(Some(at)));
        assert_eq!(first.again(at + YIELD_AFTER / 2), first);
        assert!(first.again(at + YIELD_AFTER).0.unwrap() > at);
    }
}
