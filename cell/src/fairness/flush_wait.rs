//! The wait of a flood's large writes for the engine's flush (docs/design/fairness.md, "The pace of
//! writes").
//!
//! A flush and a large write would share the disk, and a quiet write would wait for both.
//!
//! A disk with a write cache also takes a flush much faster than it stores it. The log's next sync
//! would wait for all that has piled up in the cache. So the waiting write keeps the cache drained.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

/// Longest time that a write waits for a flush.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// The time between two drains of the disk's cache.
const DRAIN_INTERVAL: Duration = Duration::from_millis(1);

/// The engine and its disk.
pub(crate) trait Flushes {
    fn is_flushing(&self) -> bool;

    /// Returns once the disk has stored what its write cache holds.
    async fn drain_disk_cache(&self);
}

/// The writes of a member that wait for a flush. Only the first of them drains the cache.
#[derive(Debug, Default)]
pub(super) struct FlushWait(Mutex<()>);

impl FlushWait {
    pub(super) async fn wait(&self, engine: &impl Flushes) {
        let patient_until = Instant::now() + WAIT_MAX;
        let _first = self.0.lock().await;

        while engine.is_flushing() && Instant::now() < patient_until {
            engine.drain_disk_cache().await;
            sleep(DRAIN_INTERVAL).await;
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::cell::Cell;

    use futures::future::join_all;

    use super::*;

    /// An engine whose flush ends at a given time.
    pub(in crate::fairness) struct Flushing {
        until: Instant,
        drains: Cell<u32>,
    }

    impl Flushing {
        pub(in crate::fairness) fn during(time: Duration) -> Self {
            Flushing { until: Instant::now() + time, drains: Cell::new(0) }
        }
    }

    impl Flushes for Flushing {
        fn is_flushing(&self) -> bool {
            Instant::now() < self.until
        }

        async fn drain_disk_cache(&self) {
            self.drains.update(|drains| drains + 1);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_of_the_waiting_writes_drains_the_cache_until_the_flush_ends() {
        let (line, engine) = (FlushWait::default(), Flushing::during(20 * DRAIN_INTERVAL));
        join_all([line.wait(&engine), line.wait(&engine), line.wait(&engine)]).await;
        assert_eq!((engine.is_flushing(), engine.drains.get()), (false, 20));
    }

    #[tokio::test(start_paused = true)]
    async fn no_write_waits_for_ever() {
        let (line, engine, began) = (FlushWait::default(), Flushing::during(100 * WAIT_MAX), Instant::now());
        join_all([line.wait(&engine), line.wait(&engine), line.wait(&engine)]).await;
        assert!((WAIT_MAX..2 * WAIT_MAX).contains(&began.elapsed()));
    }
}
