//! Internal. The one place that starts threads and tasks, and that catches their panics.
//!
//! Every panic is logged with the name of its work, and counted in [`panics`]. What follows depends
//! on the work:
//!
//! | work | runs in | a panic |
//! |---|---|---|
//! | a loop that the member needs | [`Supervisor::needed`] | ends the member |
//! | a loop that can begin afresh | [`restarting`] | starts the loop again |
//! | one step for one tenant | [`catch`], [`caught`] | is an error of that step |
//! | a request, or work that is awaited | [`spawn`] and its like alone | ends that work |
//!
//! What must hold: a needed loop catches the steps that depend on one tenant's data, because every
//! member would meet the same panic. Nothing here ends the process, which may be a program that
//! embeds the member. `tests/tidy` refuses any other way to start a thread or a task.
//!
//! Left out: work that hangs, which `raft-server` finds by its lack of progress.

#![doc(hidden)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{io, thread};

use futures::FutureExt as _;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

/// Pause before a loop starts again, so that a lasting panic does not fill the log.
const RESTART_PAUSE: Duration = Duration::from_secs(10);

static PANICS: AtomicU64 = AtomicU64::new(0);

/// Returns how many panics this process has had in supervised work.
pub fn panics() -> u64 {
    PANICS.load(Ordering::Relaxed)
}

/// A panic that has been logged and counted.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the task {task} panicked: {message}")]
#[non_exhaustive]
pub struct Panicked {
    pub task: String,
    pub message: String,
}

impl Panicked {
    #[cold]
    fn record(task: &str, panic: &(dyn Any + Send)) -> Self {
        let text = panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
        let message = text.unwrap_or("panic without a message").to_owned();

        PANICS.fetch_add(1, Ordering::Relaxed);
        tracing::error!(task, cause = message, "a task panicked: report this bug");
        Panicked { task: task.to_owned(), message }
    }

    /// Passes the panic on to whoever joins this thread or task.
    fn resume<T>(self) -> T {
        resume_unwind(Box::new(self.message))
    }
}

/// Runs work on this thread.
///
/// # Errors
/// The work has panicked.
pub fn catch<T>(name: &str, work: impl FnOnce() -> T) -> Result<T, Panicked> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| Panicked::record(name, &*panic))
}

/// Does the same as [`catch`] for a future.
// An `async fn` would have room for the future twice, and each connection is such a future.
pub fn caught<F: Future>(name: &'static str, work: F) -> impl Future<Output = Result<F::Output, Panicked>> {
    AssertUnwindSafe(work).catch_unwind().map(move |ended| ended.map_err(|panic| Panicked::record(name, &*panic)))
}

/// Runs the loop that `start` returns, and another one after each panic.
pub async fn restarting<F: Future<Output = ()>>(name: &'static str, mut start: impl FnMut() -> F) {
    while caught(name, start()).await.is_err() {
        tokio::time::sleep(RESTART_PAUSE).await;
    }
}

fn recorded<F: Future>(name: &'static str, work: F) -> impl Future<Output = F::Output> {
    caught(name, work).map(|ended| ended.unwrap_or_else(Panicked::resume))
}

/// Starts a task on the current runtime.
pub fn spawn<T: Send + 'static>(name: &'static str, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(recorded(name, work))
}

/// Starts a task from any thread.
pub fn spawn_on<T: Send + 'static>(
    runtime: &Handle,
    name: &'static str,
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    runtime.spawn(recorded(name, work))
}

/// Starts a task that ends when the set is dropped.
pub fn spawn_in<T: Send + 'static>(
    set: &mut JoinSet<T>,
    name: &'static str,
    work: impl Future<Output = T> + Send + 'static,
) {
    set.spawn(recorded(name, work));
}

/// Starts work that blocks, on a thread of the current runtime.
pub fn spawn_blocking<T: Send + 'static>(
    name: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    tokio::task::spawn_blocking(move || catch(name, work).unwrap_or_else(Panicked::resume))
}

/// Starts a thread. Joining the thread does not report its panic again.
///
/// # Errors
/// The system provides no thread.
pub fn spawn_thread(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<thread::JoinHandle<()>> {
    Supervisor::default().needed_thread(name, work)
}

/// Starts the work without which a member must not go on, and keeps the first panic of that work.
/// The member waits for [`Supervisor::failed`]. Cheap to clone.
#[derive(Clone, Default)]
pub struct Supervisor(watch::Sender<Option<Panicked>>);

impl Supervisor {
    /// Starts a task that ends when the set is dropped.
    pub fn needed(&self, set: &mut JoinSet<()>, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        set.spawn(self.watching(name, work));
    }

    /// Starts a task from any thread.
    pub fn needed_on(
        &self,
        runtime: &Handle,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        runtime.spawn(self.watching(name, work))
    }

    /// Starts a thread.
    ///
    /// # Errors
    /// The system provides no thread.
    pub fn needed_thread(
        &self,
        name: &str,
        work: impl FnOnce() + Send + 'static,
    ) -> io::Result<thread::JoinHandle<()>> {
        let supervisor = self.clone();
        let name = name.to_owned();
        thread::Builder::new().name(name.clone()).spawn(move || supervisor.note(catch(&name, work)))
    }

    /// Waits for the first panic, which may have happened before the call.
    pub async fn failed(&self) -> Panicked {
        let first = self.0.subscribe().wait_for(Option::is_some).await.ok().and_then(|first| first.clone());
        first.expect("the sender is `self`, so the wait ends only with a panic")
    }

    fn watching<F: Future<Output = ()>>(&self, name: &'static str, work: F) -> impl Future<Output = ()> + use<F> {
        let supervisor = self.clone();
        caught(name, work).map(move |ended| supervisor.note(ended))
    }

    fn note(&self, ended: Result<(), Panicked>) {
        if let Err(panicked) = ended {
            self.0.send_modify(|first| _ = first.get_or_insert(panicked));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_panic_of_needed_work_is_kept_and_no_other_end() {
        let (supervisor, mut set) = (Supervisor::default(), JoinSet::new());
        supervisor.needed(&mut set, "returns", async {});
        supervisor.needed(&mut set, "is-aborted", std::future::pending());
        set.join_next().await;
        set.shutdown().await;
        assert!(supervisor.failed().now_or_never().is_none());

        supervisor.needed_thread("first", || panic!("planted")).unwrap().join().unwrap();
        supervisor.needed_on(&Handle::current(), "second", async { panic!("later") }).await.unwrap();
        assert_eq!(supervisor.failed().await.to_string(), "the task first panicked: planted");
    }

    #[tokio::test]
    async fn other_panics_are_counted_and_reach_whoever_waits() {
        let before = panics();
        let ends: [Result<(), _>; 2] =
            [spawn("task", async { panic!("planted") }).await, spawn_blocking("call", || panic!("planted")).await];
        assert!(ends.into_iter().all(|end| end.unwrap_err().to_string().contains("planted")));
        assert!(panics() >= before + 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_loop_starts_again_until_it_returns() {
        let starts = AtomicU64::new(0);
        restarting("loop", || async { assert_eq!(starts.fetch_add(1, Ordering::Relaxed), 2) }).await;
        assert_eq!(starts.into_inner(), 3);
    }

    #[test]
    fn a_supervised_future_is_hardly_larger() {
        assert!(size_of_val(&recorded("large", std::future::ready([0u8; 4_096]))) < 4_200);
    }
}
