//! Calls that wait, and become tasks of the member only when there is something to do.
//!
//! A put begins on the host's thread, and then waits for the disk. A task that is started at once
//! would wake a thread of the member, only to find that the put still waits. So the call is parked,
//! and whoever wakes it starts the task. That is mostly a thread of the member, which runs it next.
//!
//! What must hold: [`ParkedCalls`] alone owns a parked call, and its waker does not. So no call
//! outlives the member.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

/// The calls that the host waits for. Dropping it drops those that are parked.
pub(crate) struct ParkedCalls {
    runtime: Handle,
    numbers: AtomicU64,
    calls: Mutex<HashMap<u64, CallState>>,
}

enum CallState {
    /// The host's thread polls it.
    Polled,
    /// It was woken during that poll.
    Woken,
    Parked(BoxFuture<'static, ()>),
    Started(AbortHandle),
}

/// Wakes one call.
struct Alarm {
    calls: Weak<ParkedCalls>,
    number: u64,
}

/// The host's end of a call. Dropping it ends the call.
pub(crate) struct WaitingCall<T> {
    /// It is closed without an answer if the call has panicked, or the member has ended.
    pub(crate) answer: oneshot::Receiver<T>,
    alarm: Arc<Alarm>,
}

impl ParkedCalls {
    pub(crate) fn new(runtime: Handle) -> Arc<Self> {
        Arc::new(ParkedCalls { runtime, numbers: AtomicU64::new(0), calls: Mutex::default() })
    }

    /// Polls a call once, and keeps it until it is woken. Call it in the member's runtime.
    pub(crate) fn park<T: Send + 'static>(self: &Arc<Self>, call: BoxFuture<'static, T>) -> WaitingCall<T> {
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        let waiting = WaitingCall { answer, alarm: Arc::new(Alarm { calls: Arc::downgrade(self), number }) };
        let mut call = call.map(|answer| drop(sender.send(answer))).boxed();

        self.calls.lock().insert(number, CallState::Polled);
        let waker = Waker::from(Arc::clone(&waiting.alarm));
        if call.as_mut().poll(&mut Context::from_waker(&waker)) == Poll::Ready(()) {
            return waiting;
        }

        let before = self.calls.lock().insert(number, CallState::Parked(call));
        if matches!(before, Some(CallState::Woken)) {
            self.wake(number);
        }
        waiting
    }

    /// No call is started or dropped under the lock, because either may wake another call.
    fn wake(&self, number: u64) {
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

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        if let Some(calls) = self.calls.upgrade() {
            calls.wake(self.number);
        }
    }
}

impl<T> Drop for WaitingCall<T> {
    fn drop(&mut self) {
        let Some(calls) = self.alarm.calls.upgrade() else { return };
        let state = calls.calls.lock().remove(&self.alarm.number);
        match state {
            Some(CallState::Started(task)) => task.abort(),
            // Only the member's threads drop what a call owns, because that may need the runtime.
            Some(CallState::Parked(call)) => drop(tenure_tasks::spawn_on(&calls.runtime, "call", async { drop(call) })),
            Some(CallState::Polled | CallState::Woken) | None => {}
        }
    }
}
