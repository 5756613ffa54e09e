//! The event queue of raft's thread, which sleeps when the queue is empty.
//!
//! The queue is a crossbeam channel. The sleeping is our own, because several events that come
//! together shall wake the thread once. Before it sleeps, the thread lets others run and polls
//! again, [`LOOKS`] times: the events that they send meanwhile make one batch. A thread that sleeps
//! at once is woken by the first proposal of many, and syncs the disk for that one alone
//! (docs/design/replication.md, "The cost of a request").
//!
//! While events are rare, the thread sleeps at once, because no batch would come together. Also, an
//! event does not wake a thread that has yielded, and an engine compaction that got its processor
//! may keep that for milliseconds.
//!
//! What must hold: no event waits while the thread sleeps. The thread announces that it is about to
//! sleep, and then polls once more. A sender puts its event in, and then checks whether the thread
//! sleeps. A fence between the two steps, on both sides, guarantees that at least one of them sees
//! the other.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::thread::Thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, SendError, Sender, TryRecvError, TrySendError};

/// Number of polls before the thread sleeps.
const LOOKS: usize = 4;

/// Longest mean time between events that counts as frequent.
const FREQUENT: Duration = Duration::from_micros(250);

#[derive(Default)]
struct Sleeper {
    asleep: AtomicBool,
    thread: OnceLock<Thread>,
}

impl Sleeper {
    fn wake(&self) {
        fence(Ordering::SeqCst);
        if self.asleep.load(Ordering::Relaxed)
            && self.asleep.swap(false, Ordering::Acquire)
            && let Some(thread) = self.thread.get()
        {
            thread.unpark();
        }
    }
}

/// Returns both ends of a queue of at most `capacity` events.
pub(crate) fn queue<E>(capacity: usize) -> (EventSender<E>, EventReceiver<E>) {
    let (sender, receiver) = crossbeam_channel::bounded(capacity);
    let sleeper = Arc::new(Sleeper::default());
    (
        EventSender { sender, sleeper: Arc::clone(&sleeper) },
        EventReceiver { receiver, sleeper, taken: Cell::new(0), looks: 0 },
    )
}

/// The sending end of the queue.
pub(crate) struct EventSender<E> {
    sender: Sender<E>,
    sleeper: Arc<Sleeper>,
}

impl<E> Clone for EventSender<E> {
    fn clone(&self) -> Self {
        EventSender { sender: self.sender.clone(), sleeper: Arc::clone(&self.sleeper) }
    }
}

impl<E> EventSender<E> {
    /// Sends an event. Never waits.
    ///
    /// # Errors
    /// The queue is full, or its thread has ended.
    pub(crate) fn try_send(&self, event: E) -> Result<(), TrySendError<E>> {
        self.sender.try_send(event)?;
        self.sleeper.wake();
        Ok(())
    }

    /// Sends several events, and wakes the thread once if there are any. Never waits. Returns the
    /// number of events for which there was no capacity.
    pub(crate) fn try_send_all(&self, events: impl Iterator<Item = E>) -> u64 {
        let (mut sent, mut dropped) = (false, 0);
        for event in events {
            match self.sender.try_send(event) {
                Ok(()) => sent = true,
                Err(_) => dropped += 1,
            }
        }
        if sent {
            self.sleeper.wake();
        }
        dropped
    }

    /// Sends an event, and waits for capacity. The thread that receives is awake while there are
    /// events.
    ///
    /// # Errors
    /// The thread has ended.
    pub(crate) fn send(&self, event: E) -> Result<(), SendError<E>> {
        self.sender.send(event)?;
        self.sleeper.wake();
        Ok(())
    }
}

/// The receiving end of the queue, for one thread.
pub(crate) struct EventReceiver<E> {
    receiver: Receiver<E>,
    sleeper: Arc<Sleeper>,
    /// Events since the last tick.
    taken: Cell<u32>,
    looks: usize,
}

impl<E> EventReceiver<E> {
    pub(crate) fn try_recv(&self) -> Result<E, TryRecvError> {
        self.receiver.try_recv().inspect(|_| self.taken.set(self.taken.get().saturating_add(1)))
    }

    /// Decides by the events of the last tick whether to yield during the next.
    pub(crate) fn on_tick(&mut self, tick: Duration) {
        let are_frequent = FREQUENT * self.taken.take() >= tick;
        self.looks = if are_frequent { LOOKS } else { 0 };
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.receiver.is_empty()
    }

    /// Waits for the next event until `deadline`. `None`: there was none.
    pub(crate) fn recv_until(&self, deadline: Instant) -> Option<E> {
        self.sleeper.thread.get_or_init(std::thread::current);
        loop {
            for look in 0..=self.looks {
                if look > 0 {
                    std::thread::yield_now();
                }
                if let Ok(event) = self.try_recv() {
                    return Some(event);
                }
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return None;
            }
            // A sender that sees this also sees `thread`.
            self.sleeper.asleep.store(true, Ordering::Release);
            fence(Ordering::SeqCst);
            if self.receiver.is_empty() {
                std::thread::park_timeout(left);
            }
            self.sleeper.asleep.store(false, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATER: Duration = Duration::from_secs(300);

    #[test]
    fn the_thread_yields_only_after_a_tick_with_many_events() {
        let (sender, mut receiver) = queue(1);
        let looks = [0, 399, 400, 1].map(|events| {
            for _ in 0..events {
                sender.send(()).unwrap();
                receiver.recv_until(Instant::now() + LATER).unwrap();
            }
            receiver.on_tick(Duration::from_millis(100));
            receiver.looks
        });
        assert_eq!(looks, [0, 0, LOOKS, 0]);
    }

    // A lost wake-up would leave the thread asleep until its deadline, and this test with it.
    #[test]
    fn no_event_waits_while_the_thread_sleeps() {
        let (sender, receiver) = queue(4);
        let senders: Vec<_> = (0..3)
            .map(|number| {
                let sender = sender.clone();
                std::thread::spawn(move || {
                    for count in 0..20_000 {
                        sender.send((number, count)).unwrap();
                        if count % 7 == 0 {
                            std::thread::yield_now();
                        }
                    }
                })
            })
            .collect();
        let mut next = [0; 3];
        for _ in 0..60_000 {
            let (number, count) = receiver.recv_until(Instant::now() + LATER).unwrap();
            assert_eq!(count, next[number], "in order");
            next[number] += 1;
        }
        senders.into_iter().for_each(|sender| sender.join().unwrap());
        assert!(receiver.is_empty());
        assert_eq!(receiver.recv_until(Instant::now() + Duration::from_millis(1)), None);
        assert_eq!(sender.try_send_all((0..6).map(|count| (0, count))), 2, "there is room for four");
        assert!(sender.try_send((0, 0)).is_err());
    }
}
