//! Futures that one task drives, and that any thread may drive in its place for a moment.
//!
//! A message to another member passes through the futures of an HTTP/2 connection. As tasks of the
//! runtime they would wake two sleeping threads for each message, which costs more than sending it.
//! So the sender takes a [`Turn`], queues its message, and polls the futures itself. The task polls
//! them for everything else: answers, timers, large messages and a socket that was full.
//!
//! What must hold: no wake-up is lost. One that comes during a turn only leaves a mark, and the end
//! of the turn wakes the task if the mark is still there. Taking a turn never waits.

use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{FuturesUnordered, StreamExt as _};
use futures::task::AtomicWaker;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;

/// Times that one turn polls the futures which were woken. One message needs fewer.
const ROUNDS_MAX: usize = 4;

/// Bit of [`Bell::state`]: a future was woken, and is not polled yet.
const IS_DUE: u8 = 1;
/// Bit of [`Bell::state`]: a thread has the turn.
const IS_TAKEN: u8 = 2;

type Futures = FuturesUnordered<BoxFuture<'static, ()>>;

pub(crate) struct SharedTask {
    futures: Mutex<Futures>,
    /// A future may add another one while it is polled, so new ones wait here.
    added: Mutex<Vec<BoxFuture<'static, ()>>>,
    bell: Arc<Bell>,
    /// Has the timers of the futures.
    runtime: Handle,
}

#[derive(Default)]
struct Bell {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(IS_DUE, Ordering::AcqRel) & IS_TAKEN == 0 {
            self.task.wake();
        }
    }
}

impl SharedTask {
    pub(crate) fn new(runtime: Handle) -> Self {
        SharedTask { futures: Mutex::default(), added: Mutex::default(), bell: Arc::default(), runtime }
    }

    /// Adds a future. A panic ends that future alone, whichever thread polls it.
    pub(crate) fn add(&self, name: &'static str, work: impl Future + Send + 'static) {
        self.added.lock().push(Box::pin(tenure_tasks::caught(name, work.map(drop)).map(drop)));
        self.bell.wake_by_ref();
    }

    /// Drops all futures. None of them is polled once this has returned.
    pub(crate) fn clear(&self) {
        let mut futures = self.futures.lock();
        *futures = Futures::new();
        self.added.lock().clear();
    }

    /// The task's part.
    pub(crate) async fn run(&self) -> Infallible {
        poll_fn(|task| {
            self.bell.task.register(task.waker());
            self.begin_turn(self.futures.lock()).poll();
            Poll::Pending
        })
        .await
    }

    /// Takes the turn, unless another thread has it or the task has work of unknown size to do.
    pub(crate) fn try_turn(&self) -> Option<Turn<'_>> {
        let is_idle = self.bell.state.load(Ordering::Acquire) == 0;
        if !is_idle {
            return None;
        }

        let futures = self.futures.try_lock()?;
        Some(self.begin_turn(futures))
    }

    fn begin_turn<'a>(&'a self, futures: MutexGuard<'a, Futures>) -> Turn<'a> {
        self.bell.state.fetch_or(IS_TAKEN, Ordering::AcqRel);
        Turn { of: self, futures: Some(futures) }
    }
}

/// The right to poll the futures. Dropping it leaves them to the task.
pub(crate) struct Turn<'a> {
    of: &'a SharedTask,
    /// `None` only while the turn is dropped.
    futures: Option<MutexGuard<'a, Futures>>,
}

impl Turn<'_> {
    /// Polls the futures that were woken, on this thread.
    pub(crate) fn poll(mut self) {
        let Some(futures) = &mut self.futures else { return };
        let _in_runtime = self.of.runtime.enter();
        let waker = Waker::from(Arc::clone(&self.of.bell));

        for _ in 0..ROUNDS_MAX {
            if self.of.bell.state.fetch_and(!IS_DUE, Ordering::AcqRel) & IS_DUE == 0 {
                break;
            }
            futures.extend(self.of.added.lock().drain(..));
            while let Poll::Ready(Some(())) = futures.poll_next_unpin(&mut Context::from_waker(&waker)) {}
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let is_due = self.of.bell.state.fetch_and(!IS_TAKEN, Ordering::AcqRel) & IS_DUE != 0;
        // First, or the woken task would wait for the lock.
        self.futures = None;
        if is_due {
            self.of.bell.task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread::ThreadId;

    use tokio::sync::mpsc;

    use super::*;

    /// A running task whose one future answers each question with the thread that polls it.
    fn echo() -> (Arc<SharedTask>, mpsc::UnboundedSender<()>, mpsc::UnboundedReceiver<ThreadId>) {
        let task = Arc::new(SharedTask::new(Handle::current()));
        let (ask, mut questions) = mpsc::unbounded_channel();
        let (answer, answers) = mpsc::unbounded_channel();
        task.add("echo", async move {
            while questions.recv().await.is_some() {
                answer.send(std::thread::current().id()).unwrap();
            }
        });
        let running = Arc::clone(&task);
        tokio::spawn(async move { running.run().await });
        (task, ask, answers)
    }

    #[tokio::test]
    async fn the_thread_with_the_turn_does_the_work_and_the_task_stays_asleep() {
        let (task, ask, mut answers) = echo();
        task.add("bug", async { panic!("planted") });
        ask.send(()).unwrap();
        assert_eq!(answers.recv().await, Some(std::thread::current().id()));
        let sender = std::thread::spawn(move || {
            let turn = task.try_turn().unwrap();
            ask.send(()).unwrap();
            assert!(task.try_turn().is_none());
            turn.poll();
            assert_eq!(answers.try_recv(), Ok(std::thread::current().id()));
            assert!(task.bell.task.take().is_some(), "a wake-up would have taken the waker");
            task.clear();
            assert!(ask.is_closed());
        });
        sender.join().unwrap();
    }

    // A lost wake-up would leave a question without its answer, and this test would hang.
    #[tokio::test(flavor = "multi_thread")]
    async fn no_wake_up_is_lost_whether_a_turn_is_used_or_dropped() {
        let (task, ask, mut answers) = echo();
        for round in 0..3_000 {
            for sender in 0..2 {
                let (task, ask) = (Arc::clone(&task), ask.clone());
                tokio::task::spawn_blocking(move || {
                    let turn = task.try_turn();
                    ask.send(()).unwrap();
                    if let Some(turn) = turn.filter(|_| (round + sender) % 3 > 0) {
                        turn.poll();
                    }
                });
            }
            assert!(answers.recv().await.is_some() && answers.recv().await.is_some());
        }
    }
}
