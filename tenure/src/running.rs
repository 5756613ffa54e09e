//! The member that all handles share, and how a call gets from the host to it.
//!
//! A call begins on the host's thread, so a get at a member that is alone needs no other. A call
//! that has to wait for more than a moment becomes a task of the member's runtime (`parked.rs`). So
//! the host needs no timer and no runtime.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Either};
use futures::stream::{self, BoxStream, StreamExt as _};
use tenure_cell::Cell;
use tenure_cell::error::CellError;
use tenure_durable::Throwaway;
use tenure_etcd_shim::builder::embedded::Embedded;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::error::{Error, ErrorKind, Result};
use crate::known_leases::KnownLeases;
use crate::majority::await_set_up;
use crate::member_thread::{MemberThread, Parts};
use crate::parked::WaitingCall;

/// Pause before a step is repeated that the member could not take.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Only the host owns this, never a task of the member. Dropping it ends the member.
pub(crate) struct SharedMember {
    pub(crate) thread: Arc<MemberThread>,
    pub(crate) leases: Arc<KnownLeases>,
}

/// A task of the member that ends when the host drops it.
struct Task<T>(JoinHandle<Result<T>>);

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Where a task puts the items of a stream.
pub(crate) struct Feed<T>(mpsc::Sender<T>);

impl<T> Feed<T> {
    /// Waits while the host has not taken the item before.
    pub(crate) async fn send(&self, item: T) -> Result<()> {
        self.0.send(item).await.map_err(|_| Error::of(CellError::Stopped))
    }
}

impl SharedMember {
    pub(crate) async fn start(
        settings: Embedded,
        temporary: Option<Throwaway>,
        patience: Option<Duration>,
    ) -> Result<Arc<Self>> {
        let thread = MemberThread::begin(settings, temporary, patience).await?;
        let member = SharedMember { thread, leases: Arc::default() };
        tokio::select! {
            biased;
            _ = member.thread.serves.wait() => {}
            _ = member.thread.closed.wait() => return Err(member.ended().await),
        }
        Ok(Arc::new(member))
    }

    /// Returns whether the host takes this member's own copy when there is no majority.
    pub(crate) fn serves_own_copy(&self) -> bool {
        self.thread.patience.is_some()
    }

    pub(crate) async fn stop(&self, why: Error) {
        self.thread.end_with(why);
        self.thread.closed.wait().await;
    }

    pub(crate) async fn ended(&self) -> Error {
        self.thread.end.wait().await.clone()
    }

    /// Runs a call until it returns, the host drops it, or the member ends.
    pub(crate) async fn call<T, F>(&self, call: impl FnOnce(Cell) -> F) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        self.call_with_parts(|parts| call(parts.cell.clone())).await
    }

    pub(crate) async fn call_with_parts<T, F>(&self, call: impl FnOnce(&Parts) -> F) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        self.run(|parts| {
            let call = call(parts).boxed();
            if parts.cell.is_set_up() { call } else { after_set_up(parts.cell.clone(), call).boxed() }
        })
        .await
    }

    /// Runs a call that needs no majority.
    pub(crate) async fn call_locally<T, F>(&self, call: impl FnOnce(Cell) -> F) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        self.run(|parts| call(parts.cell.clone()).boxed()).await
    }

    async fn run<T: Send + 'static>(&self, call: impl FnOnce(&Parts) -> BoxFuture<'static, Result<T>>) -> Result<T> {
        // A loop of calls that never wait must not starve the host's other tasks.
        tokio::task::coop::consume_budget().await;
        let begun = self.thread.enter(|parts| {
            let mut call = call(parts);
            match call.as_mut().now_or_never() {
                Some(result) => Either::Left(result),
                None => Either::Right(parts.parked.park(call)),
            }
        })?;
        match begun {
            Either::Left(result) => result.map_err(|error| self.thread.explain(error)),
            Either::Right(mut waiting) => {
                self.attend(&waiting).await?;
                let answer = self.unless_ended(&mut waiting.answer).await?;
                let unanswered = |_| Error::new(ErrorKind::Failed, "the call has met a bug: the log has its panic");
                answer.map_err(unanswered).flatten().map_err(|error| self.thread.explain(error))
            }
        }
    }

    /// Spares a brief call its changes of thread.
    async fn attend<T>(&self, waiting: &WaitingCall<T>) -> Result<()> {
        if waiting.is_worth_attending() {
            // The host's other calls begin first, so that all of them share one sync.
            tokio::task::yield_now().await;
        }
        if waiting.is_worth_attending() {
            self.thread.enter(|parts| parts.parked.attend(waiting))?;
        }
        Ok(())
    }

    /// Returns the items that a task of the member feeds, and then the error that ends the task.
    pub(crate) fn stream<T, F>(self: &Arc<Self>, feed: impl FnOnce(Cell, Feed<T>) -> F) -> BoxStream<'static, Result<T>>
    where
        T: Send + 'static,
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let (sender, items) = mpsc::channel(1);
        let task =
            self.thread.enter(|parts| Task(tenure_tasks::spawn("stream", feed(parts.cell.clone(), Feed(sender)))));
        let stream = stream::try_unfold((task, items, Arc::clone(self)), |(task, mut items, member)| async move {
            let mut task = task?;
            match member.unless_ended(items.recv()).await? {
                Some(item) => Ok(Some((item, (Ok(task), items, member)))),
                None => member.join(&mut task).await.map(|()| None),
            }
        });
        stream.boxed()
    }

    async fn join<T>(&self, task: &mut Task<T>) -> Result<T> {
        let joined = self.unless_ended(&mut task.0).await?;
        joined.map_err(Error::of).flatten().map_err(|error| self.thread.explain(error))
    }

    /// Waits for something that owns nothing of the member.
    pub(crate) async fn unless_ended<T>(&self, wait: impl Future<Output = T>) -> Result<T> {
        tokio::select! {
            biased;
            error = self.ended() => Err(error),
            done = wait => Ok(done),
        }
    }
}

async fn after_set_up<T>(cell: Cell, call: BoxFuture<'static, Result<T>>) -> Result<T> {
    await_set_up(&cell).await?;
    call.await
}

impl Drop for SharedMember {
    fn drop(&mut self) {
        self.thread.abandon();
    }
}
