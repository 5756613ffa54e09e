//! Calls that wait, and become tasks of the member only when there is something to do.
//!
//! A put begins on the host's thread, and then waits for the disk. A task that is started at once
//! would wake a thread of the member, only to find that the put still waits. So the call is parked,
//! and whoever wakes it starts the task. That is mostly a thread of the member, which runs it next.
//!
//! On a fast disk, waking two idle processors takes almost as long as the put's sync. So while
//! calls are *brief*, the host's thread *attends* the newest one: that thread stays awake, and
//! polls the call itself. On a slower disk no write is brief, so none is attended.
//!
//! What must hold: [`ParkedCalls`] alone owns a parked call, and its waker does not. So no call
//! outlives the member. The host's thread attends only a call that is younger than [`BRIEF`].

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

/// Longest time of a brief call. It has room for the sync of a local SSD, and not of a cloud disk.
const BRIEF: Duration = Duration::from_micros(400);

/// A brief call earns a point, and a longer one costs several. So calls are attended while nearly
/// all are brief, and one slow sync does not end that.
const POINTS_TO_ATTEND: u64 = 8;
const POINTS_MAX: u64 = 24;
const POINTS_OF_LONG_CALL: u64 = 4;

/// The calls that the host waits for.
pub(crate) struct ParkedCalls {
    runtime: Handle,
    numbers: AtomicU64,
    calls: Mutex<HashMap<u64, CallState>>,
    /// Read-locked by a thread that hands a call to the runtime, and so owns the call for a moment.
    handover: RwLock<()>,
    /// See [`POINTS_TO_ATTEND`]. A lost update does no harm.
    points: AtomicU64,
}

enum CallState {
    /// The host's thread polls it.
    Polled,
    /// It was woken since that thread's last poll began.
    Woken,
    Parked(BoxFuture<'static, ()>),
    Started(AbortHandle),
}

/// Wakes one call.
struct Alarm {
    calls: Weak<ParkedCalls>,
    number: u64,
    began: Instant,
}

/// The host's end of a call. Dropping it ends the call.
pub(crate) struct WaitingCall<T> {
    /// It is closed without an answer if the call has panicked, or the member has ended.
    pub(crate) answer: oneshot::Receiver<T>,
    alarm: Arc<Alarm>,
}

impl ParkedCalls {
    pub(crate) fn new(runtime: Handle) -> Arc<Self> {
        let numbers = AtomicU64::new(0);
        Arc::new(ParkedCalls {
            runtime,
            numbers,
            calls: Mutex::default(),
            handover: RwLock::new(()),
            points: AtomicU64::new(0),
        })
    }

    /// Drops the parked calls. Call it before the runtime ends. Otherwise a thread that wakes a
    /// call could be left as the member's last owner, and raft's thread would wait for itself.
    pub(crate) fn close(&self) {
        let no_handover = self.handover.write();
        let calls = std::mem::take(&mut *self.calls.lock());
        drop(no_handover);
        drop(calls);
    }

    /// Polls a call once, and keeps it until it is woken. Call it in the member's runtime.
    pub(crate) fn park<T: Send + 'static>(self: &Arc<Self>, call: BoxFuture<'static, T>) -> WaitingCall<T> {
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        let alarm = Arc::new(Alarm { calls: Arc::downgrade(self), number, began: Instant::now() });
        let (sender, answer) = oneshot::channel();
        let timed = Arc::clone(&alarm);
        let call = call.map(move |answer| {
            timed.note_end();
            drop(sender.send(answer));
        });

        // Before the poll, so that the call leaves the list if that poll panics.
        let waiting = WaitingCall { answer, alarm };
        self.calls.lock().insert(number, CallState::Woken);
        self.poll_for(Duration::ZERO, call.boxed(), &waiting.alarm);
        waiting
    }

    /// Polls a call on this thread while the call is brief. Call it in the member's runtime.
    pub(crate) fn attend<T>(&self, waiting: &WaitingCall<T>) {
        if let Some(call) = self.take_parked(waiting.alarm.number) {
            self.poll_for(BRIEF, call, &waiting.alarm);
        }
    }

    /// `None`: the call has been woken, and so is a task by now.
    fn take_parked(&self, number: u64) -> Option<BoxFuture<'static, ()>> {
        let mut calls = self.calls.lock();
        let state = calls.get_mut(&number).filter(|state| matches!(state, CallState::Parked(_)))?;
        let CallState::Parked(call) = std::mem::replace(state, CallState::Polled) else { return None };
        Some(call)
    }

    /// Polls a call whenever it was woken, until it ends or has reached this age. Then parks it.
    fn poll_for(&self, age: Duration, mut call: BoxFuture<'static, ()>, alarm: &Arc<Alarm>) {
        let waker = Waker::from(Arc::clone(alarm));
        loop {
            let before = self.calls.lock().insert(alarm.number, CallState::Polled);
            let is_woken = matches!(before, Some(CallState::Woken));
            if is_woken && call.as_mut().poll(&mut Context::from_waker(&waker)) == Poll::Ready(()) {
                return;
            }
            if alarm.began.elapsed() >= age {
                break;
            }
            // The member's threads may need this processor.
            std::thread::yield_now();
        }

        let before = self.calls.lock().insert(alarm.number, CallState::Parked(call));
        if matches!(before, Some(CallState::Woken)) {
            self.wake(alarm.number);
        }
    }

    /// No call is started or dropped under the lock, because either may wake another call.
    fn wake(&self, number: u64) {
        let _handover = self.handover.read_recursive();
        let before = match self.calls.lock().get_mut(&number) {
            Some(state @ (CallState::Polled | CallState::Parked(_))) => std::mem::replace(state, CallState::Woken),
            Some(CallState::Woken | CallState::Started(_)) | None => return,
        };
        let CallState::Parked(call) = before else { return };

        let task = tenure_tasks::spawn_on(&self.runtime, "call", call).abort_handle();
        let is_wanted = self.calls.lock().get_mut(&number).map(|state| *state = CallState::Started(task.clone()));
        if is_wanted.is_none() {
            task.abort();
        }
    }
}

impl Alarm {
    fn note_end(&self) {
        let Some(calls) = self.calls.upgrade() else { return };
        let before = calls.points.load(Ordering::Relaxed);
        let is_brief = self.began.elapsed() < BRIEF;
        let points = if is_brief { before + 1 } else { before.saturating_sub(POINTS_OF_LONG_CALL) };
        calls.points.store(points.min(POINTS_MAX), Ordering::Relaxed);
    }
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        if let Some(calls) = self.calls.upgrade() {
            calls.wake(self.number);
        }
    }
}

impl<T> WaitingCall<T> {
    /// Returns whether this is the newest call, and is likely to be brief.
    pub(crate) fn is_worth_attending(&self) -> bool {
        self.alarm.calls.upgrade().is_some_and(|calls| {
            let is_newest = calls.numbers.load(Ordering::Relaxed) == self.alarm.number + 1;
            is_newest && calls.points.load(Ordering::Relaxed) >= POINTS_TO_ATTEND
        })
    }
}

impl<T> Drop for WaitingCall<T> {
    fn drop(&mut self) {
        let Some(calls) = self.alarm.calls.upgrade() else { return };
        let _handover = calls.handover.read_recursive();
        let state = calls.calls.lock().remove(&self.alarm.number);
        match state {
            Some(CallState::Started(task)) => task.abort(),
            // Only the member's threads drop what a call owns, because that may need the runtime.
            Some(CallState::Parked(call)) => drop(tenure_tasks::spawn_on(&calls.runtime, "call", async { drop(call) })),
            Some(CallState::Polled | CallState::Woken) | None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread::{ThreadId, current};

    use tokio::runtime::{Builder, Runtime};

    use super::*;

    /// Parks a call that waits for the sender, and answers with the thread on which it ends.
    fn parked() -> (Runtime, Arc<ParkedCalls>, oneshot::Sender<()>, WaitingCall<ThreadId>) {
        let runtime = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let calls = ParkedCalls::new(runtime.handle().clone());
        let (sender, receiver) = oneshot::channel();
        let waiting = calls.park(receiver.map(|_| current().id()).boxed());
        (runtime, calls, sender, waiting)
    }

    #[test]
    fn an_attended_call_ends_on_the_thread_of_the_host() {
        let (_runtime, calls, sender, mut waiting) = parked();
        let call = calls.take_parked(waiting.alarm.number).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| sender.send(()));
            calls.poll_for(Duration::MAX, call, &waiting.alarm);
        });
        assert_eq!(waiting.answer.try_recv(), Ok(current().id()));
    }

    #[test]
    fn a_call_that_is_not_brief_frees_that_thread_and_ends_the_attending() {
        let (runtime, calls, sender, mut waiting) = parked();
        calls.points.store(POINTS_TO_ATTEND, Ordering::Relaxed);
        assert!(waiting.is_worth_attending());
        calls.attend(&waiting);

        sender.send(()).unwrap();
        assert_ne!(runtime.block_on(&mut waiting.answer).unwrap(), current().id());
        assert!(!waiting.is_worth_attending());
    }

    #[test]
    fn whoever_still_has_the_closed_list_owns_no_call() {
        let (_runtime, calls, sender, _waiting) = parked();
        calls.close();
        assert!(sender.is_closed());
    }

    #[test]
    fn only_the_newest_call_is_attended() {
        let (_runtime, calls, _sender, older) = parked();
        let newer = calls.park(std::future::pending::<()>().boxed());
        calls.points.store(POINTS_TO_ATTEND, Ordering::Relaxed);
        assert_eq!([older.is_worth_attending(), newer.is_worth_attending()], [false, true]);
    }
}
