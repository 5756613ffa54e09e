//! The wait of a flood's large writes for the engine's flush (docs/design/fairness.md, "The pace of
//! writes").
//!
//! A flush and a large write would share the disk, and a quiet write would wait for both.
//!
//! A disk with a write cache also takes a flush much faster than it stores it. The log's next sync
//! would wait for all that has piled up in the cache. So the waiting write keeps the cache drained.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

/// Longest time that a write waits for a flush.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// The time between two drains of the disk's cache.
const DRAIN_INTERVAL: Duration = Duration::from_millis(1);

/// The engine and its disk.
pub(crate) trait Flushes {
    fn is_flushing(&self) -> bool;

    /// Returns a call that blocks until the disk has stored what its write cache holds.
    fn disk_cache_drain(&self) -> impl FnOnce() + Send + 'static;
}

/// The writes of a member that wait for a flush.
#[derive(Debug, Default)]
pub(super) struct FlushWait {
    /// The draining thread holds this, so a disk that hangs costs one thread at most.
    turn: Arc<Mutex<()>>,
}

impl FlushWait {
    pub(super) async fn wait(&self, engine: &impl Flushes) {
        let _ = timeout(WAIT_MAX, self.drain_until_flushed(engine)).await;
    }

    async fn drain_until_flushed(&self, engine: &impl Flushes) {
        loop {
            let turn = Arc::clone(&self.turn).lock_owned().await;
            if !engine.is_flushing() {
                return;
            }

            let drain = engine.disk_cache_drain();
            let draining = tenure_tasks::spawn_blocking("drain", move || {
                drain();
                turn
            });
            let _turn = draining.await;
            sleep(DRAIN_INTERVAL).await;
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::cell::Cell;

    use futures::future::join_all;
    use tokio::time::Instant;

    use super::*;

    /// An engine whose flush ends at a given time.
    pub(in crate::fairness) struct Flushing {
        until: Instant,
        drains: Cell<u32>,
        /// Each drain waits for this.
        disk: Arc<Mutex<()>>,
    }

    impl Flushing {
        pub(in crate::fairness) fn during(time: Duration) -> Self {
            Flushing { until: Instant::now() + time, drains: Cell::new(0), disk: Arc::default() }
        }
    }

    impl Flushes for Flushing {
        fn is_flushing(&self) -> bool {
            Instant::now() < self.until
        }

        fn disk_cache_drain(&self) -> impl FnOnce() + Send + 'static {
            self.drains.update(|drains| drains + 1);
            let disk = Arc::clone(&self.disk);
            move || drop(disk.blocking_lock())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_waiting_writes_drain_the_cache_in_turn_until_the_flush_ends() {
        let (line, engine) = (FlushWait::default(), Flushing::during(20 * DRAIN_INTERVAL));
        join_all([line.wait(&engine), line.wait(&engine), line.wait(&engine)]).await;
        assert_eq!((engine.is_flushing(), engine.drains.get()), (false, 20));
    }

    #[tokio::test]
    async fn a_disk_that_hangs_keeps_no_write_and_only_one_thread() {
        let (line, engine) = (FlushWait::default(), Flushing::during(Duration::from_secs(3_600)));
        let _hang = engine.disk.lock().await;
        line.wait(&engine).await;
        line.wait(&engine).await;
        assert_eq!(engine.drains.get(), 1);
    }
}
