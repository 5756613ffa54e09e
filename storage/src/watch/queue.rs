//! Bounded queue of messages to one client.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use parking_lot::Mutex;

use super::message::WatchMessage;
use super::room::LIVE_EVENTS;
use crate::limits::{WATCH_QUEUE_BYTES_MAX, WATCH_QUEUE_RESPONSES_MAX};

/// Called when a stream has something to do. The thread that applies calls it too, so it must do no
/// more than signal.
pub(super) type Waker = Arc<dyn Fn() + Send + Sync>;

/// Messages that wait to be sent to one client.
pub(super) struct Queue {
    waiting: Mutex<Waiting>,
    /// Number of the stream's watchers that need replay.
    pub(super) unsynced: AtomicUsize,
    /// True if progress of a tick is still due to some watchers.
    pub(super) owes_progress: AtomicBool,
    waker: Waker,
}

/// Part of the queue that its lock guards.
#[derive(Default)]
struct Waiting {
    /// A replayed message, which is sent before all others. See [`super`].
    replayed: Option<WatchMessage>,
    messages: VecDeque<WatchMessage>,
    /// Bytes of events in `messages`.
    bytes: usize,
    /// Number of messages ever taken out of `messages`.
    popped: u64,
}

impl Queue {
    pub(super) fn new(waker: Waker) -> Self {
        Queue { waiting: Mutex::default(), unsynced: AtomicUsize::new(0), owes_progress: AtomicBool::new(false), waker }
    }

    /// Wakes the task that serves the stream.
    pub(super) fn wake(&self) {
        (self.waker)();
    }

    pub(super) fn pop(&self) -> Option<WatchMessage> {
        let mut waiting = self.waiting.lock();
        if let Some(replayed) = waiting.replayed.take() {
            return Some(replayed);
        }

        let message = waiting.messages.pop_front()?;
        waiting.bytes -= message.size_bytes();
        waiting.popped += 1;
        Some(message)
    }

    /// Returns the bytes of memory that the next message still needs. A replayed message has its
    /// memory already.
    pub(super) fn next_bytes(&self) -> Option<usize> {
        let waiting = self.waiting.lock();
        match waiting.replayed {
            Some(_) => Some(0),
            None => waiting.messages.front().map(WatchMessage::size_bytes),
        }
    }

    /// Returns true at a limit. Then no further events are queued, and the stream reads no further
    /// requests.
    pub(super) fn is_full(&self) -> bool {
        self.waiting.lock().is_full()
    }

    /// Returns true if this queue has capacity for further events, and all queues together have.
    pub(super) fn takes_live_events(&self) -> bool {
        let waiting = self.waiting.lock();
        !waiting.is_full() && LIVE_EVENTS.has_room(waiting.bytes)
    }

    /// Returns the number of messages taken out so far, or `None` if no replayed message can be
    /// added now.
    pub(super) fn taken_for_replay(&self) -> Option<u64> {
        let waiting = self.waiting.lock();
        if waiting.replayed.is_some() || waiting.is_full() {
            return None;
        }
        Some(waiting.popped)
    }

    /// Queues a message. Returns the number of messages queued so far, including this one and
    /// without replayed ones.
    pub(super) fn push(&self, message: WatchMessage) -> u64 {
        let mut waiting = self.waiting.lock();
        waiting.bytes += message.size_bytes();
        waiting.messages.push_back(message);
        let pushed = waiting.popped + waiting.messages.len() as u64;

        drop(waiting);
        (self.waker)();
        pushed
    }

    pub(super) fn has_replayed(&self) -> bool {
        self.waiting.lock().replayed.is_some()
    }

    pub(super) fn push_replayed(&self, message: WatchMessage) {
        let before = self.waiting.lock().replayed.replace(message);
        assert!(before.is_none(), "one at a time is replayed");
        (self.waker)();
    }
}

impl Waiting {
    fn is_full(&self) -> bool {
        self.messages.len() >= WATCH_QUEUE_RESPONSES_MAX || self.bytes >= WATCH_QUEUE_BYTES_MAX
    }
}
