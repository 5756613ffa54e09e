//! Limits on the work of a connection's task in one turn.
//!
//! Turns are short, so that other tasks get theirs. [`fairly`](super::task_turns::fairly) begins a
//! turn before it polls the task, and ends it after that. Code that polls requests on the
//! connection's task asks here whether there is time for another one. The limit on bytes is for
//! programs that embed a cell. Tenure's listeners do not use it (docs/design/fairness.md,
//! "Processors").
//!
//! A budget belongs to one task. Its fields are atomic only because the task may move between
//! threads.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Limit on the bytes that one turn writes. They take about a tenth of a millisecond.
pub const TURN_BYTES_MAX: usize = 256 << 10;

/// Time after which a turn polls no further request of its connection.
const TURN_TIME_MAX: Duration = Duration::from_micros(200);

/// The budget of one connection's task.
#[derive(Debug)]
pub struct TurnBudget {
    created: Instant,
    /// Start of the turn, in nanoseconds since `created`, plus one. 0: the task has no turn.
    began_ns: AtomicU64,
    /// End of the time for further requests, counted the same way. 0: none was polled so far.
    requests_end_ns: AtomicU64,
    /// Bytes that may still be written. Without a turn there is no limit.
    write_bytes: AtomicUsize,
}

impl Default for TurnBudget {
    fn default() -> Self {
        TurnBudget {
            created: Instant::now(),
            began_ns: AtomicU64::new(0),
            requests_end_ns: AtomicU64::new(0),
            write_bytes: AtomicUsize::new(usize::MAX),
        }
    }
}

/// A turn. Ends when it is dropped, also by a panic.
pub(crate) struct Turn<'a>(&'a TurnBudget);

impl TurnBudget {
    fn ns(&self, at: Instant) -> u64 {
        let since = at.saturating_duration_since(self.created);
        u64::try_from(since.as_nanos()).unwrap_or(u64::MAX - 1) + 1
    }

    pub(crate) fn begin_turn(&self, now: Instant) -> Turn<'_> {
        self.write_bytes.store(TURN_BYTES_MAX, Ordering::Relaxed);
        self.requests_end_ns.store(0, Ordering::Relaxed);
        self.began_ns.store(self.ns(now), Ordering::Relaxed);
        Turn(self)
    }

    /// Returns whether the task may poll one more request in this turn. If not, the request gets a
    /// task of its own or waits for the next turn. The first request is always allowed, whatever
    /// the turn did before.
    pub fn may_poll_request(&self) -> bool {
        let began_ns = self.began_ns.load(Ordering::Relaxed);
        if began_ns == 0 {
            return false;
        }

        match self.requests_end_ns.load(Ordering::Relaxed) {
            0 => {
                let turn_ns = u64::try_from(TURN_TIME_MAX.as_nanos()).unwrap_or(u64::MAX);
                self.requests_end_ns.store(began_ns.saturating_add(turn_ns), Ordering::Relaxed);
                true
            }
            end_ns => self.ns(Instant::now()) < end_ns,
        }
    }

    /// Returns how many bytes may still be written now.
    pub fn write_bytes(&self) -> usize {
        self.write_bytes.load(Ordering::Relaxed)
    }

    /// Counts bytes that were written. A write may exceed what was left.
    pub fn wrote(&self, bytes: usize) {
        let left = self.write_bytes.load(Ordering::Relaxed);
        if left != usize::MAX {
            self.write_bytes.store(left.saturating_sub(bytes), Ordering::Relaxed);
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.began_ns.store(0, Ordering::Relaxed);
        self.0.write_bytes.store(usize::MAX, Ordering::Relaxed);
    }
}
