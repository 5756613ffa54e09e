//! Work that may take longer than a call: copies of tenants, restores from the backup, and hashes.
//!
//! A task of its own does it, and each call waits for the task for a while. A call at another
//! member finds no task there and begins one, which goes on where the first one was. The cell takes
//! each piece once, whoever sends it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;

/// How long a call waits for its job.
pub(crate) const JOB_WAIT: Duration = Duration::from_secs(10);

/// How long a result is remembered, for a client that lost the response or was about to ask again.
const KEEP: Duration = Duration::from_secs(5);

/// The result, once there is one.
type JobOutcome<T> = watch::Receiver<Option<Result<T, Status>>>;

/// A job with the request that began it.
type Job<Q, T> = (Q, JobOutcome<T>);

/// Running jobs. An entry exists while its task runs.
pub(crate) struct Jobs<Q, T>(Arc<Mutex<VecDeque<Job<Q, T>>>>);

impl<Q, T> Default for Jobs<Q, T> {
    fn default() -> Self {
        Jobs(Arc::default())
    }
}

impl<Q: PartialEq + Send + 'static, T: Clone + Send + Sync + 'static> Jobs<Q, T> {
    /// Returns the newest of the remembered results that is wanted.
    pub(crate) fn last(&self, is_wanted: impl Fn(&T) -> bool) -> Option<T> {
        self.0
            .lock()
            .iter()
            .rev()
            .find_map(|(_, of)| of.borrow().as_ref()?.as_ref().ok().filter(|done| is_wanted(done)).cloned())
    }

    /// Does what [`Jobs::run_to_end`] does. Returns `None` if the job does not end in time.
    pub(crate) async fn run(
        &self,
        request: Q,
        still_holds: impl Fn(&T) -> bool,
        job: impl Future<Output = Result<T, Status>> + Send + 'static,
    ) -> Result<Option<T>, Status> {
        timeout(JOB_WAIT, self.run_to_end(request, still_holds, job)).await.ok().transpose()
    }

    /// Begins the job, unless the same request has begun it, and waits for it. A result that is
    /// remembered counts only if it `still_holds`.
    pub(crate) async fn run_to_end(
        &self,
        request: Q,
        still_holds: impl Fn(&T) -> bool,
        job: impl Future<Output = Result<T, Status>> + Send + 'static,
    ) -> Result<T, Status> {
        let mut outcome = {
            let mut running = self.0.lock();
            let counts =
                |of: &JobOutcome<T>| of.borrow().as_ref().is_none_or(|ended| ended.as_ref().is_ok_and(&still_holds));
            match running.iter().find(|(begun, of)| *begun == request && counts(of)) {
                Some((_, outcome)) => outcome.clone(),
                None => {
                    let (ended, outcome) = watch::channel(None);
                    running.push_back((request, outcome.clone()));

                    let all = Arc::clone(&self.0);
                    tenure_tasks::spawn("job", async move {
                        let result = tenure_tasks::caught("job", job).await;
                        let result = result.unwrap_or_else(|panicked| Err(Status::internal(panicked.to_string())));
                        ended.send_replace(Some(result));
                        sleep(KEEP).await;

                        // The oldest jobs come first, so this one is found at once.
                        let own = ended.subscribe();
                        let mut all = all.lock();
                        if let Some(at) = all.iter().position(|(_, of)| of.same_channel(&own)) {
                            all.remove(at);
                        }
                    });
                    outcome
                }
            }
        };

        // The task ends without a result if the member stops.
        let ended = outcome.wait_for(Option::is_some).await.ok().and_then(|ended| ended.clone());
        ended.unwrap_or_else(|| Err(Status::unavailable("etcdserver: server stopped")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_job_that_has_panicked_fails_and_can_begin_again() {
        let jobs = Jobs::default();
        let failure = jobs.run("copy", |_| true, async { panic!("planted") }).await.unwrap_err();
        assert_eq!(failure.message(), "the task job panicked: planted");
        assert_eq!(jobs.run("copy", |_| true, async { Ok(7) }).await.unwrap(), Some(7));
    }

    #[tokio::test]
    async fn a_repeated_call_gets_the_result_of_one_that_was_given_up() {
        let jobs = Jobs::default();
        let (end, ended) = tokio::sync::oneshot::channel();
        let first = jobs.run_to_end("hash", |_| true, async { Ok(ended.await.unwrap()) });
        assert!(futures::FutureExt::now_or_never(first).is_none());

        end.send(7).unwrap();
        assert_eq!(jobs.run_to_end("hash", |_| true, async { Ok(8) }).await.unwrap(), 7);
    }
}
