//! Internal. The wait of a flood's large writes for the engine's flush (docs/design/fairness.md,
//! "The pace of writes").
//!
//! A flush and a large write would share the disk, and a quiet write would wait for both.
//!
//! A disk with a write cache also takes a flush faster than it stores it. The log's next sync would
//! wait for all that has piled up in the cache. So while a write waits, `tenured` has the flush
//! drain that cache after each piece.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

/// Longest time that a write waits for a flush.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// The time between two looks at the engine.
const LOOK_INTERVAL: Duration = Duration::from_millis(1);

/// The [`Flushes::unchanged_file`] of the write that waits. RocksDB's threads read it, and they
/// know no member.
static AWAITED: Mutex<Option<Weak<Path>>> = Mutex::new(None);

/// While a flood waits for a flush, returns a file whose sync drains the cache of that disk.
pub fn file_to_drain_by() -> Option<Arc<Path>> {
    AWAITED.lock().as_ref()?.upgrade()
}

/// The engine and its disk.
pub(crate) trait Flushes {
    fn is_flushing(&self) -> bool;

    /// Returns a file on the engine's disk that has nothing to write.
    fn unchanged_file(&self) -> Arc<Path>;
}

/// The writes of a member that wait for a flush.
#[derive(Debug, Default)]
pub(super) struct FlushWait {
    /// Only one of them looks at the engine.
    turn: tokio::sync::Mutex<()>,
}

impl FlushWait {
    pub(super) async fn wait(&self, engine: &impl Flushes) {
        let _ = timeout(WAIT_MAX, self.until_flushed(engine)).await;
    }

    async fn until_flushed(&self, engine: &impl Flushes) {
        let _turn = self.turn.lock().await;
        while engine.is_flushing() {
            let file = engine.unchanged_file();
            *AWAITED.lock() = Some(Arc::downgrade(&file));
            sleep(LOOK_INTERVAL).await;
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::cell::RefCell;

    use futures::future::join_all;
    use tokio::time::Instant;

    use super::*;

    /// An engine whose flush ends at a given time.
    pub(in crate::fairness) struct Flushing {
        until: Instant,
        files: RefCell<Vec<Weak<Path>>>,
    }

    impl Flushing {
        pub(in crate::fairness) fn during(time: Duration) -> Self {
            Flushing { until: Instant::now() + time, files: RefCell::default() }
        }

        fn is_awaited(&self) -> bool {
            self.files.borrow().iter().any(|file| file.strong_count() > 0)
        }
    }

    impl Flushes for Flushing {
        fn is_flushing(&self) -> bool {
            Instant::now() < self.until
        }

        fn unchanged_file(&self) -> Arc<Path> {
            let file: Arc<Path> = Path::new("identity").into();
            self.files.borrow_mut().push(Arc::downgrade(&file));
            file
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_of_the_waiting_writes_looks_at_the_engine_until_the_flush_ends() {
        let (line, engine) = (FlushWait::default(), Flushing::during(20 * LOOK_INTERVAL));
        join_all([line.wait(&engine), line.wait(&engine), line.wait(&engine)]).await;
        assert_eq!((engine.is_flushing(), engine.files.borrow().len()), (false, 20));
    }

    #[tokio::test(start_paused = true)]
    async fn a_flush_is_slowed_only_while_a_write_waits() {
        let (line, engine) = (FlushWait::default(), Flushing::during(Duration::from_secs(3_600)));
        let meanwhile = async {
            sleep(WAIT_MAX / 2).await;
            engine.is_awaited()
        };
        assert!(tokio::join!(line.wait(&engine), meanwhile).1);
        assert!(engine.is_flushing() && !engine.is_awaited());
    }
}
