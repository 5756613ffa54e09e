//! Slow writing of the engine's files, while a history arrives beside the writes of clients.
//!
//! A flush at full speed keeps the disk busy, and each sync of the raft log waits behind it. An
//! arrival causes one every few seconds. So the engine then writes at [`EVEN_BYTES_PER_SECOND`],
//! and tells the arrival when it gets behind (decision 0012).
//!
//! What must hold: no client waits for the limit. It is lifted before writes would have to pause,
//! and while a caller waits for the engine's work. Without an arrival the thread sleeps.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::Duration;

use parking_lot::Mutex;

use super::rate_limiter::RateLimiter;
use crate::engine::interface::{Pacing, Writers};
use crate::engine::worker::Worker;

const EVEN_BYTES_PER_SECOND: u32 = 24 << 20;

/// Time between two looks at the engine.
const LOOK: Duration = Duration::from_millis(20);

/// Looks for which a writer or a near stall counts after it was seen: two seconds.
const REMEMBERED_LOOKS: u32 = 100;

/// Files of level 0 at which the limit is lifted, and at which arrivals wait. The writes of all
/// tenants pause from 20 on.
const FILES_NEAR_STALL: u64 = 15;
const FILES_BEHIND: u64 = 17;

/// The work that the engine has left.
#[derive(Clone, Copy, Default)]
pub(super) struct Arrears {
    /// Of the family that has the most.
    pub(super) level0_files: u64,
    /// A flush runs, and the write buffer after it is half full.
    pub(super) is_buffer_short: bool,
}

/// For how many more looks each event counts.
#[derive(Default)]
struct Recent {
    arrival: u32,
    clients: u32,
    near_stall: u32,
}

impl Recent {
    /// Takes one look. Returns whether the rate is limited, and what holds for arrivals.
    fn look(&mut self, writers: Writers, arrears: Arrears) -> (bool, Pacing) {
        let lately = |left: &mut u32, now: bool| {
            *left = if now { REMEMBERED_LOOKS } else { left.saturating_sub(1) };
            *left > 0
        };
        let are_both = lately(&mut self.arrival, writers.arrival) & lately(&mut self.clients, writers.clients);
        let near_stall =
            lately(&mut self.near_stall, arrears.is_buffer_short || arrears.level0_files >= FILES_NEAR_STALL);
        match (are_both, arrears.level0_files >= FILES_BEHIND) {
            (false, _) => (false, Pacing::Free),
            (true, false) => (!near_stall, Pacing::Even),
            (true, true) => (false, Pacing::Behind),
        }
    }
}

struct Signals {
    limiter: RateLimiter,
    /// Who has written since the last look.
    arrival: AtomicBool,
    clients: AtomicBool,
    /// Callers that wait for the engine's work.
    waiting: AtomicUsize,
    pacing: Mutex<Pacing>,
}

/// Sets the rate of one engine.
pub(super) struct Pacer {
    signals: Arc<Signals>,
    worker: Worker,
}

impl Pacer {
    pub(super) fn start(limiter: RateLimiter, arrears: impl Fn() -> Arrears + Send + 'static) -> io::Result<Self> {
        let (arrival, clients, waiting) = Default::default();
        let signals = Arc::new(Signals { limiter, arrival, clients, waiting, pacing: Pacing::Free.into() });
        let of_thread = Arc::clone(&signals);
        let worker = Worker::start("pacing", move |asked| {
            while asked.recv().is_ok() {
                of_thread.pace(asked, &arrears);
            }
        })?;
        Ok(Pacer { signals, worker })
    }

    pub(super) fn limiter(&self) -> &RateLimiter {
        &self.signals.limiter
    }

    pub(super) fn note(&self, writers: Writers) {
        if writers.clients {
            self.signals.clients.store(true, Ordering::Relaxed);
        }
        if writers.arrival && !self.signals.arrival.swap(true, Ordering::Relaxed) {
            self.worker.ask();
        }
    }

    pub(super) fn pacing(&self) -> Pacing {
        *self.signals.pacing.lock()
    }

    /// Runs work for which its caller waits, without the limit from the next look on.
    pub(super) fn hurry<T>(&self, work: impl FnOnce() -> T) -> T {
        self.signals.waiting.fetch_add(1, Ordering::Relaxed);
        let done = work();
        self.signals.waiting.fetch_sub(1, Ordering::Relaxed);
        done
    }
}

impl Signals {
    /// Sets the rate until nothing arrives any more, or the engine is closed.
    fn pace(&self, asked: &Receiver<()>, arrears: &impl Fn() -> Arrears) {
        // What clients wrote before the arrival does not count.
        self.clients.store(false, Ordering::Relaxed);
        let mut recent = Recent::default();
        while asked.try_recv() != Err(TryRecvError::Disconnected) {
            let [arrival, clients] = [&self.arrival, &self.clients].map(|seen| seen.swap(false, Ordering::Relaxed));
            let (is_even, pacing) = recent.look(Writers { arrival, clients }, arrears());
            let is_even = is_even && self.waiting.load(Ordering::Relaxed) == 0;
            self.limiter.limit(is_even.then_some(EVEN_BYTES_PER_SECOND));
            *self.pacing.lock() = pacing;
            if recent.arrival == 0 {
                return;
            }
            std::thread::sleep(LOOK);
        }
        self.limiter.limit(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOTH: Writers = Writers { arrival: true, clients: true };

    #[test]
    fn the_limit_needs_an_arrival_and_clients_and_ends_with_either() {
        for alone in [Writers { arrival: false, ..BOTH }, Writers { clients: false, ..BOTH }] {
            let mut recent = Recent::default();
            assert_eq!(recent.look(alone, Arrears::default()), (false, Pacing::Free));
            assert_eq!(recent.look(BOTH, Arrears::default()), (true, Pacing::Even));
            let limited = (0..2 * REMEMBERED_LOOKS).filter(|_| recent.look(alone, Arrears::default()).0);
            assert_eq!(limited.count() + 1, REMEMBERED_LOOKS as usize);
        }
    }

    #[test]
    fn the_limit_and_then_the_arrival_give_way_before_a_stall() {
        let look =
            |level0_files, is_buffer_short| Recent::default().look(BOTH, Arrears { level0_files, is_buffer_short });
        assert_eq!(look(FILES_NEAR_STALL - 1, false), (true, Pacing::Even));
        assert_eq!(look(FILES_NEAR_STALL, false), (false, Pacing::Even));
        assert_eq!(look(0, true), (false, Pacing::Even));
        assert_eq!(look(FILES_BEHIND, false), (false, Pacing::Behind));
    }

    #[test]
    fn the_limiter_of_rocksdb_follows_and_is_lifted_for_a_caller_that_waits() {
        let pacer = Pacer::start(RateLimiter::new(), Arrears::default).unwrap();
        let becomes = |wanted| {
            let began = std::time::Instant::now();
            while pacer.limiter().is_limited() != wanted {
                assert!(began.elapsed() < Duration::from_secs(180), "never {wanted:?}");
                pacer.note(BOTH);
            }
        };
        assert_eq!(pacer.pacing(), Pacing::Free);
        becomes(true);
        pacer.hurry(|| becomes(false));
        becomes(true);
        assert_eq!(pacer.pacing(), Pacing::Even);
    }
}
