//! Long work for tenants, which runs beside the reconciles.
//!
//! A reconcile says which work it wants, and reports how far that is. Each procedure keeps its
//! state in the cells, so a job may be dropped at any moment and started again by any operator.
//!
//! What must hold: a `Tenant` has at most one job.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::ResourceExt as _;
use parking_lot::Mutex;
use tenure_provisioner::transfer::{Progress, ProgressEvent, Step, TransferNotice};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::AbortHandle;

use crate::api::tenant::{TenantObject, TenantOperation};
use crate::problem::Problem;
use crate::reason::Reason;

/// Moves that run together, as in `tenurectl cell drain`. Further ones are queued.
const MOVES_TOGETHER: usize = 2;

/// The same for all other jobs.
const OTHERS_TOGETHER: usize = 16;

/// Changes of jobs that wait for the controller. The next resync finds those that do not fit.
const CHANGES_MAX: usize = 1_024;

pub(crate) const QUEUED: &str = "Queued";

/// The phase of a job that waits for its next attempt.
pub(crate) const FAILED: &str = "Failed";

/// What a job does.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum TenantWork {
    /// Creates the tenant in this cell from its source.
    Copy(String),
    /// Moves the tenant to this cell.
    Move(String),
    /// Gives up the move that has begun, and deletes what moves have written into these cells.
    Cancel(Vec<String>),
    /// Points the records of former cells at the present one, and deletes their old data. Has a
    /// hash of the tenant's revocations, so that a further one starts the work again.
    Forward(String),
}

/// How far a job is. It is told by the procedure.
#[derive(Clone, Default)]
pub(crate) struct JobProgress(Arc<Mutex<JobState>>);

#[derive(Clone, Default)]
pub(crate) struct JobState {
    pub(crate) operation: TenantOperation,
    /// Why the last attempt has failed.
    pub(crate) failure: Option<Problem>,
    pub(crate) is_done: bool,
    failures: u32,
    ended: Option<Instant>,
    /// What a procedure has reported as failed, although it went on.
    warning: Option<String>,
}

struct TenantJob {
    uid: Option<String>,
    work: TenantWork,
    progress: JobProgress,
    task: AbortHandle,
}

impl Drop for TenantJob {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Namespace and name of a `Tenant`.
type JobKey = (String, String);

pub(crate) struct TenantJobs {
    all: Mutex<HashMap<JobKey, TenantJob>>,
    moves: Arc<Semaphore>,
    others: Arc<Semaphore>,
    changed: mpsc::Sender<JobKey>,
    changes: tokio::sync::Mutex<mpsc::Receiver<JobKey>>,
    /// Longest pause after a failure.
    resync: Duration,
}

fn key_of(object: &TenantObject) -> JobKey {
    (object.namespace().unwrap_or_default(), object.name_any())
}

impl TenantJobs {
    pub(crate) fn new(resync: Duration) -> Self {
        let (changed, changes) = mpsc::channel(CHANGES_MAX);
        let moves = Arc::new(Semaphore::new(MOVES_TOGETHER));
        let others = Arc::new(Semaphore::new(OTHERS_TOGETHER));
        TenantJobs { all: Mutex::default(), moves, others, changed, changes: changes.into(), resync }
    }

    /// Returns how far this work is, unless it has to be started. Failed work starts again after a
    /// backoff. Work is reported as done once.
    pub(crate) fn present(&self, object: &TenantObject, work: &TenantWork) -> Option<JobState> {
        let key = key_of(object);
        let mut all = self.all.lock();
        let job = all.get(&key).filter(|job| job.uid == object.uid() && job.work == *work)?;
        let state = job.progress.0.lock().clone();
        if state.is_done {
            all.remove(&key);
            return Some(state);
        }

        let backoff = self.resync.min(Duration::from_secs(1 << state.failures.min(12)));
        let is_retry_due = state.ended.is_some_and(|ended| ended.elapsed() >= backoff);
        if is_retry_due { None } else { Some(state) }
    }

    /// Has this work run for an object, in place of any other, and returns how far it is.
    pub(crate) fn ensure<F: Future<Output = Result<(), Problem>> + Send + 'static>(
        &self,
        object: &TenantObject,
        work: TenantWork,
        start: impl FnOnce(JobProgress) -> F,
    ) -> JobState {
        if let Some(state) = self.present(object, &work) {
            return state;
        }

        let key = key_of(object);
        let mut all = self.all.lock();
        // An object that was deleted without its finalizer asks for no result.
        all.retain(|_, job| job.progress.0.lock().ended.is_none_or(|ended| ended.elapsed() < self.resync * 10));

        let last = all.get(&key).filter(|job| job.work == work).map(|job| job.progress.0.lock().clone());
        let type_ = format!("{work:?}").chars().take_while(char::is_ascii_alphabetic).collect();
        let operation = TenantOperation { type_, phase: QUEUED.to_string(), ..TenantOperation::default() };
        let state = JobState { operation, is_done: false, ended: None, warning: None, ..last.unwrap_or_default() };
        let progress = JobProgress(Arc::new(Mutex::new(state.clone())));

        let turn = Arc::clone(if matches!(work, TenantWork::Move(_)) { &self.moves } else { &self.others });
        let run = start(progress.clone());
        let own = progress.clone();
        let changed = self.changed.clone();
        let own_key = key.clone();
        let task = tenure_tasks::spawn("job", async move {
            let _turn = turn.acquire().await;
            own.0.lock().operation.phase = format!("{:?}", Step::Check);
            let _ = changed.try_send(own_key.clone());
            let result = Problem::catching("job", run).await;

            let mut state = own.0.lock();
            let warning = state.warning.take().map(|text| Problem::new(Reason::Forwarding, text));
            state.failure = result.err().or(warning);
            state.is_done = state.failure.is_none();
            state.ended = Some(Instant::now());
            state.failures += 1;
            state.operation.phase = FAILED.to_string();
            let _ = changed.try_send(own_key);
        });

        all.insert(key, TenantJob { uid: object.uid(), work, progress, task: task.abort_handle() });
        state
    }

    pub(crate) fn stop(&self, object: &TenantObject) {
        self.all.lock().remove(&key_of(object));
    }

    /// Returns the work of an object whose last attempt has failed, and why.
    pub(crate) fn failure(&self, object: &TenantObject) -> Option<(TenantWork, Problem)> {
        let all = self.all.lock();
        let job = all.get(&key_of(object))?;
        Some((job.work.clone(), job.progress.0.lock().failure.clone()?))
    }

    /// Waits until a job begins or ends. Returns namespace and name of its `Tenant`.
    pub(crate) async fn next_change(&self) -> JobKey {
        self.changes.lock().await.recv().await.expect("a sender is beside the receiver")
    }
}

#[tonic::async_trait]
impl Progress for JobProgress {
    async fn step(&self, _: &str, step: Step) {
        self.0.lock().operation.phase = format!("{step:?}");
    }

    fn event(&self, _: &str, event: ProgressEvent) {
        let state = &mut *self.0.lock();
        let TenantOperation { done_bytes, total_bytes, .. } = &mut state.operation;
        match event {
            ProgressEvent::Bytes { done, total } => {
                *done_bytes = Some(done.cast_signed());
                *total_bytes = Some(total.cast_signed());
            }
            ProgressEvent::Written(bytes) => *done_bytes = Some(done_bytes.unwrap_or(0) + bytes.cast_signed()),
            ProgressEvent::TransferNotice(TransferNotice::NotSettled(_, error)) => {
                state.warning = Some(format!("a former cell keeps old data or an old address: {error}"));
            }
            ProgressEvent::TransferNotice(_) | ProgressEvent::State(_) | ProgressEvent::Ended => {}
        }
    }
}
