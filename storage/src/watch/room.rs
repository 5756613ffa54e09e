//! Memory for events. That of live events is counted here, and that of a replay step by the
//! embedding program.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The live events of all tenants. There is one count for the process, as there is one memory.
pub(super) static LIVE_EVENTS: LiveEvents = LiveEvents::within(usize::MAX);

/// Limits the memory of the live events that wait in all watch streams of this process. At the
/// limit, watchers become unsynced and replay from the engine. There is no limit at first.
pub fn limit_queued_events(bytes_max: usize) {
    LIVE_EVENTS.bytes_max.store(bytes_max, Ordering::Relaxed);
}

#[derive(Debug)]
pub(super) struct LiveEvents {
    bytes: AtomicUsize,
    bytes_max: AtomicUsize,
}

impl LiveEvents {
    const fn within(bytes_max: usize) -> Self {
        LiveEvents { bytes: AtomicUsize::new(0), bytes_max: AtomicUsize::new(bytes_max) }
    }

    pub(super) fn count(&'static self, bytes: usize) -> LiveBytes {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        LiveBytes { of: self, bytes }
    }

    /// Returns whether a queue that holds `queued_bytes` may take events that are counted already.
    /// Half of the memory is kept for empty queues, so that streams which nobody reads do not make
    /// the others replay.
    pub(super) fn has_room(&self, queued_bytes: usize) -> bool {
        let bytes_max = self.bytes_max.load(Ordering::Relaxed);
        let allowed_bytes = if queued_bytes == 0 { bytes_max } else { bytes_max / 2 };
        self.bytes.load(Ordering::Relaxed) <= allowed_bytes
    }
}

/// Bytes of live events, counted until this is dropped.
#[derive(Debug)]
pub(super) struct LiveBytes {
    of: &'static LiveEvents,
    bytes: usize,
}

impl Drop for LiveBytes {
    fn drop(&mut self) {
        self.of.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Result of a request for memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reached {
    Yes,
    /// Not now, but possibly later.
    NotNow,
    /// Never: the request exceeds what is allowed at a time.
    Never,
}

/// Memory for the events of one replay step. Dropping it releases the memory.
pub trait ReplayRoom: std::fmt::Debug + Send + Sync + 'static {
    /// Grows to hold events of this many bytes. Never blocks.
    fn try_reach(&mut self, bytes: usize) -> Reached;

    /// Releases the memory that events of this many bytes do not need.
    fn settle(&mut self, bytes: usize);
}

/// Result of a replay step that lacks memory for its first revision, which had reached `bytes`.
#[derive(Debug)]
pub struct NoRoom<M> {
    pub room: M,
    pub bytes: usize,
}

/// Memory that is not counted.
#[derive(Debug)]
pub(super) struct Boundless;

impl ReplayRoom for Boundless {
    fn try_reach(&mut self, _bytes: usize) -> Reached {
        Reached::Yes
    }

    fn settle(&mut self, _bytes: usize) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_that_lag_leave_half_of_the_memory_to_those_that_keep_up() {
        static EVENTS: LiveEvents = LiveEvents::within(100);
        let room = || [0, 1].map(|queued_bytes| EVENTS.has_room(queued_bytes));
        let half = EVENTS.count(50);
        assert_eq!(room(), [true, true]);
        let all = EVENTS.count(50);
        assert_eq!(room(), [true, false]);
        let beyond = EVENTS.count(1);
        assert_eq!(room(), [false, false]);
        drop((half, all, beyond));
        assert_eq!(room(), [true, true]);
    }
}
