//! The run that rewrites the engine's files without deleted data, on request.
//!
//! All tenants share one engine, so one run serves every request that came before it began. A run
//! belongs to its own thread, not to the client whose request started it. If that client
//! disconnects, the others still get the run's result.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

use crate::error::CellError;

/// The result of a purge. An error says why deleted values have stayed in the engine's files.
pub(crate) type Purged = Result<(), String>;

/// Starts at most one run at a time. A run's result `T` says whether it has rewritten everything.
pub(crate) struct Defragmenter<T>(Arc<Runs<T>>);

struct Runs<T> {
    /// Locked during a run.
    ended: Arc<Mutex<Ended<T>>>,
    begun: AtomicU64,
}

/// The last run that was not given up while it prepared.
struct Ended<T> {
    number: u64,
    result: Result<T, CellError>,
}

impl<T> Default for Defragmenter<T> {
    fn default() -> Self {
        let ended = Arc::new(Mutex::new(Ended { number: 0, result: Err(CellError::Stopped) }));
        Defragmenter(Arc::new(Runs { ended, begun: AtomicU64::new(0) }))
    }
}

impl<T: Clone + Send + 'static> Defragmenter<T> {
    /// Rewrites the files, or shares a run that began after this call.
    ///
    /// `prepare` waits for what the run needs. Its result rewrites the files on a blocking thread.
    ///
    /// # Errors
    /// The run's error; [`CellError::Stopped`] if the process is ending.
    pub(crate) async fn run<P, R>(&self, prepare: P) -> Result<T, CellError>
    where
        P: Future<Output = R>,
        R: FnOnce() -> Result<T, CellError> + Send + 'static,
    {
        let arrived = self.0.begun.load(Ordering::Acquire);
        let mut ended = Arc::clone(&self.0.ended).lock_owned().await;
        if ended.number > arrived {
            return ended.result.clone();
        }

        // The preparation is a part of the run, and serves no request that comes later.
        let number = self.0.begun.fetch_add(1, Ordering::AcqRel) + 1;
        let rewrite = prepare.await;
        let run = tenure_tasks::spawn_blocking("defragment", move || {
            *ended = Ended { number, result: Err(CellError::Stopped) };
            ended.result = rewrite();
            ended.result.clone()
        });
        run.await.unwrap_or(Err(CellError::Stopped))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::poll;

    use super::*;

    /// Returns a run that lasts until the sender sends its result.
    fn run_until(end: mpsc::Receiver<bool>) -> impl FnOnce() -> Result<bool, CellError> + Send {
        move || end.recv().map_err(|_| CellError::Stopped)
    }

    #[tokio::test]
    async fn a_run_outlives_the_client_that_began_it() {
        let files = Defragmenter::default();
        let (end_first, first_ended) = mpsc::channel();
        let (end_second, second_ended) = mpsc::channel();
        let mut first = Box::pin(files.run(async { run_until(first_ended) }));
        assert!(poll!(&mut first).is_pending());
        // Both ask during the first run, so they share the second.
        let mut begins = Box::pin(files.run(async { run_until(second_ended) }));
        let mut shares = Box::pin(files.run(async { || panic!("the run before serves it too") }));
        assert!(poll!(&mut begins).is_pending() && poll!(&mut shares).is_pending());
        end_first.send(true).unwrap();
        assert!(matches!(first.await, Ok(true)));
        assert!(poll!(&mut begins).is_pending(), "the second run goes on");
        drop(begins);
        assert!(poll!(&mut shares).is_pending(), "it goes on without the client that began it");
        end_second.send(false).unwrap();
        assert!(matches!(shares.await, Ok(false)), "some files were not rewritten");
    }

    #[tokio::test]
    async fn who_asks_while_a_run_prepares_gets_another() {
        let files = Defragmenter::default();
        let (go_on, prepared) = tokio::sync::oneshot::channel();
        let mut first = Box::pin(files.run(async {
            prepared.await.unwrap();
            || Ok("first")
        }));
        assert!(poll!(&mut first).is_pending());
        let mut late = Box::pin(files.run(async { || Ok("second") }));
        assert!(poll!(&mut late).is_pending());
        go_on.send(()).unwrap();
        assert_eq!([first.await.unwrap(), late.await.unwrap()], ["first", "second"]);
    }

    #[tokio::test]
    async fn who_asks_during_a_run_gets_another() {
        let files = Defragmenter::default();
        let (end, ended) = mpsc::channel();
        let mut first = Box::pin(files.run(async { run_until(ended) }));
        assert!(poll!(&mut first).is_pending());
        let mut late = Box::pin(files.run(async { || Ok(true) }));
        assert!(poll!(&mut late).is_pending());
        end.send(false).unwrap();
        assert!(matches!(first.await, Ok(false)));
        assert!(matches!(late.await, Ok(true)));
    }
}
