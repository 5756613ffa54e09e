//! Tells a history that arrives whether clients write too, and whether the engine gets behind
//! (docs/design/tenants.md, "Transfers").
//!
//! What must hold: without an arrival the thread sleeps.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_tasks::Supervisor;

use crate::engine::interface::{Pacing, Writers};
use crate::engine::worker::Worker;

/// Time between two looks at the engine.
const LOOK: Duration = Duration::from_millis(20);

/// Looks for which a writer counts after it was seen: two seconds.
const REMEMBERED_LOOKS: u32 = 100;

/// Files of level 0 at which arrivals wait. The writes of all tenants pause from 20 on.
const FILES_BEHIND: u64 = 17;

/// For how many more looks each event counts.
#[derive(Default)]
struct Recent {
    arrival: u32,
    clients: u32,
}

impl Recent {
    /// Takes one look. Returns what holds for arrivals.
    fn look(&mut self, writers: Writers, level0_files: u64) -> Pacing {
        let has_arrival = count_look(&mut self.arrival, writers.arrival);
        let has_clients = count_look(&mut self.clients, writers.clients);
        match (has_arrival && has_clients, level0_files >= FILES_BEHIND) {
            (false, _) => Pacing::Free,
            (true, false) => Pacing::Even,
            (true, true) => Pacing::Behind,
        }
    }
}

/// Counts one look for an event, and returns whether the event still counts.
fn count_look(looks_left: &mut u32, is_seen: bool) -> bool {
    *looks_left = if is_seen { REMEMBERED_LOOKS } else { looks_left.saturating_sub(1) };
    *looks_left > 0
}

struct Signals {
    /// Who has written since the last look.
    arrival: AtomicBool,
    clients: AtomicBool,
    pacing: Mutex<Pacing>,
}

/// Watches the writers of one engine.
pub(super) struct Pacer {
    signals: Arc<Signals>,
    worker: Worker,
}

impl Pacer {
    pub(super) fn start(supervisor: &Supervisor, level0_files: impl Fn() -> u64 + Send + 'static) -> io::Result<Self> {
        let signals = Arc::new(Signals { arrival: false.into(), clients: false.into(), pacing: Pacing::Free.into() });
        let of_thread = Arc::clone(&signals);
        let worker = Worker::start(supervisor, "pacing", move |asked| {
            while asked.recv().is_ok() {
                of_thread.pace(asked, &level0_files);
            }
        })?;
        Ok(Pacer { signals, worker })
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
}

impl Signals {
    /// Sets the pacing until nothing arrives any more, or the engine is closed.
    fn pace(&self, asked: &Receiver<()>, level0_files: &impl Fn() -> u64) {
        // What clients wrote before the arrival does not count.
        self.clients.store(false, Ordering::Relaxed);

        let mut recent = Recent::default();
        while asked.try_recv() != Err(TryRecvError::Disconnected) {
            let arrival = self.arrival.swap(false, Ordering::Relaxed);
            let clients = self.clients.swap(false, Ordering::Relaxed);
            *self.pacing.lock() = recent.look(Writers { arrival, clients }, level0_files());
            if recent.arrival == 0 {
                return;
            }
            std::thread::sleep(LOOK);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOTH: Writers = Writers { arrival: true, clients: true };

    #[test]
    fn pauses_need_an_arrival_and_clients_and_end_with_either() {
        for alone in [Writers { arrival: false, ..BOTH }, Writers { clients: false, ..BOTH }] {
            let mut recent = Recent::default();
            assert_eq!(recent.look(alone, FILES_BEHIND), Pacing::Free);
            assert_eq!(recent.look(BOTH, FILES_BEHIND - 1), Pacing::Even);
            let paused = (0..2 * REMEMBERED_LOOKS).filter(|_| recent.look(alone, 0) == Pacing::Even);
            assert_eq!(paused.count() + 1, REMEMBERED_LOOKS as usize);
        }
    }

    #[test]
    fn an_arrival_learns_that_the_engine_is_behind() {
        let (pacer, began) =
            (Pacer::start(&Supervisor::default(), || FILES_BEHIND).unwrap(), std::time::Instant::now());
        assert_eq!(pacer.pacing(), Pacing::Free);
        while pacer.pacing() != Pacing::Behind {
            assert!(began.elapsed() < Duration::from_secs(180));
            pacer.note(BOTH);
        }
    }
}
