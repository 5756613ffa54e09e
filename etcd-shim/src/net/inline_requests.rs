//! Short requests run on the task of their connection.
//!
//! The HTTP library gives each request to an executor, which would run it as a task. Such a task
//! goes through a queue, may wake another thread, and wakes the connection's task when it has a
//! response. For a request that is answered in some microseconds, this costs more than the request.
//! So short ones are polled where they were found.
//!
//! Life of a request:
//!
//! 1. The connection's service numbers the call and says whether it may be short, by its method
//!    ([`may_be_short`], [`OwnRequests::next_call`]).
//! 2. The executor gets the request right after that, and polls it once ([`OwnRequests::begin`]).
//!    If it waits for nothing, it is done. Its response leaves with all else that this turn of the
//!    connection writes.
//! 3. A request that waits, for its log entry or for a read round, is kept if its handler has
//!    announced a short response
//!    ([`expect_short_response`](crate::service::call::Call::expect_short_response)). The
//!    connection's task polls it when it is woken ([`Driver`]).
//! 4. Any other request becomes a task. So does a short one beyond [`KEPT_MAX`]. The connection's
//!    other requests go on beside it, and the connection can be ended meanwhile.
//!
//! A kept request that finishes wakes the connection's task, which is running at that moment and is
//! about to write the response. [`Woken`] keeps such wake-ups from the runtime. The runtime would
//! poll the task once more, and wake another thread in case there is more work.
//!
//! What must hold:
//!
//! - A request is first polled with a waker that does nothing. Whoever takes it over must poll it
//!   again, or its wake-ups are lost.
//! - A turn polls no further request when its time is over ([`TurnBudget::may_poll_request`]).
//! - A request that panics ends alone.
//! - When a connection ends, so do the requests that it keeps.
//!
//! Left out: polling the connection a second time in the same turn, after a request has been
//! answered. The connection has been woken anyway. Other requests may have come by the time it is
//! polled, and that is worth more than saving the way through the runtime's queue
//! (docs/design/replication.md, "The cost of a request").

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use futures::task::AtomicWaker;
use http::{HeaderValue, Request};
use parking_lot::Mutex;

use crate::identity::ConnectionIdentity;
use crate::service::call::{CallContext, ShortCalls};
use crate::wire::headers::find_header;
use tenure_cell::fairness::turn_budget::TurnBudget;

/// Most requests that one connection keeps.
const KEPT_MAX: usize = 32;

type Kept = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Returns whether a request may be short. A compressed one is not, because decompression takes
/// time.
pub(crate) fn may_be_short<B>(request: &Request<B>) -> bool {
    let is_plain = |encoding: &HeaderValue| encoding == "identity";
    find_header(request.headers(), "grpc-encoding").is_none_or(is_plain)
        && matches!(
            request.uri().path(),
            "/etcdserverpb.KV/Range"
                | "/etcdserverpb.KV/Put"
                | "/etcdserverpb.KV/Txn"
                | "/etcdserverpb.Lease/LeaseGrant"
                | "/etcdserverpb.Lease/LeaseRevoke"
        )
}

/// The short requests of one connection, shared by its service, its executor and its task.
#[derive(Default)]
pub(crate) struct OwnRequests {
    /// What the connection's task may still do in its turn.
    budget: Arc<TurnBudget>,
    /// The call that last announced a short response.
    short: ShortCalls,
    /// Number of calls so far. Calls are numbered from 1.
    calls: AtomicU64,
    /// The number of the call that the executor gets next, if that call may be short; else 0.
    next: AtomicU64,
    /// Number of kept requests, including those in `begun`.
    kept: AtomicUsize,
    /// Kept requests that the connection's task has not taken over yet.
    begun: Mutex<Vec<Kept>>,
}

impl OwnRequests {
    pub(crate) fn new(budget: Arc<TurnBudget>) -> Self {
        OwnRequests { budget, ..OwnRequests::default() }
    }

    /// Returns the context of the call that the executor gets next. Notes whether that call may be
    /// short.
    pub(crate) fn next_call(&self, identity: &Arc<ConnectionIdentity>, may_be_short: bool) -> CallContext {
        let number = self.number_next(may_be_short);
        CallContext {
            identity: Arc::clone(identity),
            is_user_certified: true,
            takes_rest: false,
            short: self.short.clone(),
            number,
            arrived: std::time::Instant::now(),
            called: None,
        }
    }

    fn number_next(&self, may_be_short: bool) -> u64 {
        let number = self.calls.fetch_add(1, Ordering::Relaxed) + 1;
        self.next.store(if may_be_short { number } else { 0 }, Ordering::Relaxed);
        number
    }

    /// Polls a request once, and keeps it if it is short. Returns it if it has to be a task.
    pub(crate) fn begin<F>(&self, request: F) -> Option<Pin<Box<F>>>
    where
        F: Future + Send + 'static,
        F::Output: Send,
    {
        let mut request = Box::pin(request);
        let number = self.next.swap(0, Ordering::Relaxed);
        if number == 0 || !self.budget.may_poll_request() {
            return Some(request);
        }
        let mut task = Context::from_waker(Waker::noop());
        let polled = tenure_tasks::catch("request", || request.as_mut().poll(&mut task));
        if !matches!(polled, Ok(Poll::Pending)) {
            return None;
        }
        if !self.short.was_last(number) || self.kept.load(Ordering::Relaxed) >= KEPT_MAX {
            return Some(request);
        }
        self.kept.fetch_add(1, Ordering::Relaxed);
        self.begun.lock().push(Box::pin(tenure_tasks::caught("request", request).map(drop)));
        None
    }

    /// Returns the future that drives the connection together with its kept requests.
    pub(crate) fn driver(self: &Arc<Self>) -> Driver {
        Driver { own: Arc::clone(self), kept: FuturesUnordered::new(), woken: Arc::default() }
    }
}

/// The side of the connection's task; see [`OwnRequests::driver`].
pub(crate) struct Driver {
    own: Arc<OwnRequests>,
    /// The kept requests, and one future that never ends. Without that one, the set would wake its
    /// task for nothing each time it has polled all its members.
    kept: FuturesUnordered<Kept>,
    woken: Arc<Woken>,
}

/// Wakes the task of a connection, unless the task is about to poll everything anyway.
#[derive(Default)]
struct Woken {
    task: AtomicWaker,
    /// Whether the task is running, and will poll everything that it drives after it has cleared
    /// this flag.
    is_polled_next: AtomicBool,
}

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // A read-modify-write, not a load. If it comes before the task clears the flag, the polls
        // that follow see the reason of this wake-up.
        if !self.is_polled_next.fetch_or(false, Ordering::AcqRel) {
            self.task.wake();
        }
    }
}

impl Driver {
    /// Polls the connection, and those of its requests that are new or were woken.
    pub(crate) fn poll<C: Future + ?Sized>(
        &mut self,
        task: &mut Context<'_>,
        connection: Pin<&mut C>,
    ) -> Poll<C::Output> {
        self.woken.task.register(task.waker());
        let waker = Waker::from(Arc::clone(&self.woken));
        let mut task = Context::from_waker(&waker);
        // Kept requests come before the connection, which then writes their responses. With each
        // response, the library wakes both the connection and the request. Without the flag, the
        // task would be polled once more for nothing, and another thread woken to check for more
        // work (docs/design/replication.md, "The cost of a request").
        self.woken.is_polled_next.store(true, Ordering::Relaxed);
        self.poll_kept(&mut task);
        self.woken.is_polled_next.swap(false, Ordering::AcqRel);
        let polled = connection.poll(&mut task);
        let begun = std::mem::take(&mut *self.own.begun.lock());
        if !begun.is_empty() && self.kept.is_empty() {
            self.kept.push(Box::pin(std::future::pending()));
        }
        self.kept.extend(begun);
        self.poll_kept(&mut task);
        polled
    }

    fn poll_kept(&mut self, task: &mut Context<'_>) {
        while let Poll::Ready(Some(())) = self.kept.poll_next_unpin(task) {
            self.own.kept.fetch_sub(1, Ordering::Relaxed);
            if !self.own.budget.may_poll_request() {
                task.waker().wake_by_ref();
                break;
            }
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // Breaks a cycle: the requests hold the executor, which holds them.
        self.own.begun.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::sync::oneshot;

    use super::*;
    use crate::service::call::SHORT_BYTES_MAX;
    use tenure_cell::fairness::task_turns::{Turns, fairly};
    use tenure_cell::fairness::usage::TenantUse;

    /// Counts wake-ups.
    #[derive(Default)]
    struct Runtime(AtomicUsize);

    impl Wake for Runtime {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Runs `turn` within a turn of the connection.
    async fn in_a_turn<T>(own: &OwnRequests, turn: impl Future<Output = T>) -> T {
        fairly(Arc::<Turns>::default(), Arc::<TenantUse>::default(), Some(Arc::clone(&own.budget)), turn).await
    }

    fn begin(own: &OwnRequests, request: impl Future<Output = ()> + Send + 'static) -> bool {
        own.number_next(true);
        own.begin(request).is_none()
    }

    /// Returns a function that announces a short response, for the call that begins next.
    fn next_context(own: &OwnRequests) -> impl Fn(usize) + Send + use<> {
        let (short, number) = (own.short.clone(), own.calls.load(Ordering::Relaxed) + 1);
        let context =
            CallContext { short, number, ..CallContext::new(Arc::new(ConnectionIdentity::for_tests("default"))) };
        move |bytes| context.expect_short_response(bytes)
    }

    /// Returns a request that announces a short response, then waits.
    fn short<F: Future + Send>(own: &OwnRequests, waits: F) -> impl Future<Output = ()> + Send + use<F> {
        let say = next_context(own);
        async move {
            say(10);
            drop(waits.await);
        }
    }

    #[test]
    fn what_is_compressed_or_of_any_length_is_a_task() {
        let request = |path: &str| Request::post(path);
        assert!(may_be_short(&request("/etcdserverpb.KV/Put").body(()).unwrap()));
        assert!(!may_be_short(&request("/etcdserverpb.KV/RangeStream").body(()).unwrap()));
        for (encoding, is_short) in [("identity", true), ("gzip", false)] {
            let request = request("/etcdserverpb.KV/Range").header("grpc-encoding", encoding);
            assert_eq!(may_be_short(&request.body(()).unwrap()), is_short, "{encoding}");
        }
    }

    #[tokio::test]
    async fn what_waits_for_nothing_is_done_at_once() {
        let own = OwnRequests::default();
        let (done, mut is_done) = oneshot::channel();
        let at_once = async move { done.send(()).unwrap() };
        assert!(in_a_turn(&own, async { begin(&own, at_once) }).await);
        is_done.try_recv().unwrap();

        let (go_on, waits) = oneshot::channel::<()>();
        own.number_next(true);
        let given_back = in_a_turn(&own, async { own.begin(async { drop(waits.await) }) }).await.unwrap();
        let task = tokio::spawn(given_back);
        go_on.send(()).unwrap();
        task.await.unwrap();
        assert!(!begin(&own, async {}), "outside of a turn no request is polled");
        assert!(in_a_turn(&own, async { own.begin(async {}) }).await.is_some(), "the call was not announced as short");
    }

    #[tokio::test]
    async fn a_turn_ends_when_its_time_is_over() {
        let own = OwnRequests::default();
        let slow = || async { std::thread::sleep(std::time::Duration::from_millis(1)) };
        let begun = in_a_turn(&own, async { (0..100).filter(|_| begin(&own, slow())).count() }).await;
        assert_eq!(begun, 1);
    }

    #[tokio::test]
    async fn what_waits_is_polled_with_its_connection() {
        let own = Arc::<OwnRequests>::default();
        let mut driver = own.driver();
        let (replies, mut waiting): (Vec<_>, Vec<_>) = (0..3).map(|_| oneshot::channel::<()>()).unzip();
        let (answers, answered) = std::sync::mpsc::channel();
        let mut seen = 0;
        let mut connection = std::pin::pin!(poll_fn(|task| {
            if let Some(reply) = waiting.pop() {
                let (answers, waits) = (answers.clone(), short(&own, reply));
                assert!(begin(&own, async move {
                    waits.await;
                    let _ = answers.send(());
                }));
                task.waker().wake_by_ref();
            }
            seen += answered.try_iter().count();
            if seen == 3 { Poll::Ready(()) } else { Poll::Pending }
        }));
        let mut driven = std::pin::pin!(in_a_turn(&own, poll_fn(|task| driver.poll(task, connection.as_mut()))));
        for _ in 0..3 {
            assert!(futures::poll!(driven.as_mut()).is_pending());
        }
        assert_eq!(own.kept.load(Ordering::Relaxed), 3);
        replies.into_iter().for_each(|reply| reply.send(()).unwrap());
        driven.await;
        assert_eq!(own.kept.load(Ordering::Relaxed), 0);
    }

    /// Otherwise the task would be polled twice for each response, and a second thread of the
    /// runtime woken.
    #[tokio::test]
    async fn an_answer_that_the_connection_is_about_to_write_wakes_nobody() {
        let own = Arc::<OwnRequests>::default();
        let mut driver = own.driver();
        let (reply, waits) = oneshot::channel::<()>();
        let woken_by_answer = Arc::new(Mutex::new(None::<Waker>));
        let connection_of = Arc::clone(&woken_by_answer);
        let waits = short(&own, waits);
        let mut request = Some(async move {
            waits.await;
            // As the library does: it wakes the connection, which has to write, and the request,
            // which has to go on.
            connection_of.lock().take().unwrap().wake();
            poll_fn(|task| {
                task.waker().wake_by_ref();
                Poll::Ready(())
            })
            .await;
        });
        let mut connection = std::pin::pin!(poll_fn(|task| {
            request.take().into_iter().for_each(|request| assert!(begin(&own, request)));
            *woken_by_answer.lock() = Some(task.waker().clone());
            Poll::<()>::Pending
        }));
        let runtime = Arc::<Runtime>::default();
        let waker = Waker::from(Arc::clone(&runtime));
        let mut driven = std::pin::pin!(in_a_turn(&own, poll_fn(|task| driver.poll(task, connection.as_mut()))));
        let mut poll = || assert!(driven.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        // The set wakes its task when it has polled all new members.
        poll();
        poll();
        let before = runtime.0.load(Ordering::Relaxed);
        reply.send(()).unwrap();
        assert_eq!(runtime.0.load(Ordering::Relaxed), before + 1, "the reply wakes the task");
        poll();
        assert_eq!(own.kept.load(Ordering::Relaxed), 0);
        assert_eq!(runtime.0.load(Ordering::Relaxed), before + 1);
        woken_by_answer.lock().take().unwrap().wake();
        assert_eq!(runtime.0.load(Ordering::Relaxed), before + 2, "a wake-up between turns reaches the runtime");
    }

    /// A request that wakes itself while kept requests are polled is polled again, although the
    /// runtime did not see that wake-up. So is a request for which the turn had no time.
    #[tokio::test]
    async fn nothing_that_was_woken_in_a_turn_is_forgotten() {
        for is_slow in [false, true] {
            let own = Arc::<OwnRequests>::default();
            let mut driver = own.driver();
            let (replies, waiting): (Vec<_>, Vec<_>) = (0..4).map(|_| oneshot::channel::<()>()).unzip();
            let mut waiting = waiting.into_iter();
            let mut connection = std::pin::pin!(poll_fn(|_| {
                // Only the first request of a turn is kept however slow the machine is.
                if let Some(reply) = waiting.next() {
                    let waits = short(&own, reply);
                    let request = async move {
                        waits.await;
                        if is_slow {
                            std::thread::sleep(std::time::Duration::from_micros(300));
                        }
                        let mut polls = 0;
                        poll_fn(|task| {
                            polls += 1;
                            task.waker().wake_by_ref();
                            if polls > 3 { Poll::Ready(()) } else { Poll::Pending }
                        })
                        .await;
                    };
                    assert!(begin(&own, request));
                }
                Poll::<()>::Pending
            }));
            let runtime = Arc::<Runtime>::default();
            let waker = Waker::from(Arc::clone(&runtime));
            let mut driven = std::pin::pin!(in_a_turn(&own, poll_fn(|task| driver.poll(task, connection.as_mut()))));
            let mut poll = || assert!(driven.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
            (0..5).for_each(|_| poll());
            replies.into_iter().for_each(|reply| reply.send(()).unwrap());
            // As the runtime does: one turn for as long as the task is woken.
            while runtime.0.swap(0, Ordering::Relaxed) > 0 {
                poll();
            }
            assert_eq!(own.kept.load(Ordering::Relaxed), 0, "slow: {is_slow}");
        }
    }

    #[tokio::test]
    async fn only_who_says_that_it_is_short_is_kept() {
        let own = Arc::<OwnRequests>::default();
        for (bytes, is_kept) in [(None, false), (Some(SHORT_BYTES_MAX), true), (Some(SHORT_BYTES_MAX + 1), false)] {
            let say = next_context(&own);
            let request = async move {
                bytes.into_iter().for_each(say);
                std::future::pending().await
            };
            assert_eq!(in_a_turn(&own, async { begin(&own, request) }).await, is_kept, "{bytes:?}");
        }
    }

    #[tokio::test]
    async fn there_is_a_bound_and_what_is_kept_ends_with_the_connection() {
        let own = Arc::<OwnRequests>::default();
        let held = Arc::new(());
        let mut driver = own.driver();
        let holding = || {
            let (pending, held) = (short(&own, std::future::pending::<()>()), Arc::clone(&held));
            async move {
                pending.await;
                drop(held);
            }
        };
        let mut kept = 0;
        for turn in 0..2 * KEPT_MAX {
            let waits = holding();
            let connection = std::pin::pin!(async { begin(&own, waits) });
            let mut connection = Some(connection);
            let driving = poll_fn(|task| driver.poll(task, connection.take().unwrap()));
            kept += usize::from(in_a_turn(&own, driving).await);
            assert_eq!(kept, (turn + 1).min(KEPT_MAX));
        }
        let waits = holding();
        own.kept.store(0, Ordering::Relaxed);
        assert!(in_a_turn(&own, async { begin(&own, waits) }).await);
        assert_eq!(Arc::strong_count(&held), KEPT_MAX + 2);
        drop(driver);
        assert_eq!(Arc::strong_count(&held), 1);
    }

    #[tokio::test]
    async fn a_request_that_panics_ends_alone() {
        let own = Arc::<OwnRequests>::default();
        let mut driver = own.driver();
        for request in [false, true] {
            let waits = short(&own, tokio::task::yield_now());
            let panics = async move {
                if request {
                    waits.await;
                }
                panic!("of a test")
            };
            let mut connection = Some(std::pin::pin!(async { begin(&own, panics) }));
            assert!(in_a_turn(&own, poll_fn(|task| driver.poll(task, connection.take().unwrap()))).await);
        }
        assert_eq!(own.kept.load(Ordering::Relaxed), 0);
    }
}
