//! The TLS handshakes of one listener, when thousands of clients come at once.
//!
//! A handshake computes for about a millisecond. If all ran as they became ready, a request would
//! wait behind thousands of them. So only as many steps are ready as there are threads, and
//! handshakes that have begun go first.
//!
//! What must hold: no handshake is given up for another, unless the listener has no free slot
//! (`slots.rs`). Then clients get less time, so that a silent crowd cannot keep others out. A
//! client takes a place only once it has spoken, and loses it if it leaves its hello unfinished
//! while others wait. Time in which a client waits for this member does not count against it.
//! A client that has left meanwhile costs no handshake, and no part of the pace.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures::poll;
use tenure_cell::fairness::memory::usable_processors;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use crate::net::lobby::Lobby;
use crate::net::roll::ReturnPace;

/// Time that a client gets to finish its TLS handshake. A kube-apiserver that starts is busy, and
/// gives up by itself after 20 s.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);

/// The same before a client's first byte and after its hello, while it is in nobody's way. On
/// starved cores a whole crowd speaks late, and would only begin anew if it were cut off.
const AMPLE_TIMEOUT: Duration = Duration::from_secs(300);

/// The same without a free slot: for a client that has sent no hello, and for one that has.
const SILENT_TIMEOUT: Duration = Duration::from_secs(1);
const CROWDED_TIMEOUT: Duration = Duration::from_secs(5);

/// Handshakes that are read at once. Each may buffer 64 KiB.
const PLACES: usize = 4_096;

/// The handshakes of one listener.
pub(crate) struct Handshakes {
    lobby: Lobby,
    pace: Mutex<ReturnPace>,
    places: Semaphore,
    /// One permit for each step that is ready to run.
    steps: Semaphore,
    /// Admits one new handshake at a time to the line for those.
    entrance: Semaphore,
    /// The listener waits for a slot.
    pub(super) is_crowded: AtomicBool,
}

impl Handshakes {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Handshakes {
            lobby: Lobby::new(),
            pace: Mutex::new(ReturnPace::new(false)),
            places: Semaphore::new(PLACES),
            steps: Semaphore::new(usable_processors()),
            entrance: Semaphore::new(1),
            is_crowded: AtomicBool::new(false),
        })
    }

    /// Waits until a client's socket is readable. Returns false if that took too long.
    pub(crate) async fn has_spoken(&self, readable: impl Future) -> bool {
        let mut readable = pin!(readable);
        let began = Instant::now();
        while timeout(SILENT_TIMEOUT, readable.as_mut()).await.is_err() {
            if self.is_crowded.load(Ordering::Relaxed) || began.elapsed() >= AMPLE_TIMEOUT {
                return false;
            }
        }
        true
    }

    /// Paces the handshakes for a while from now on, because the member has just started.
    pub(super) async fn begin_pace(&self) {
        *self.pace.lock().await = ReturnPace::new(true);
    }

    /// Waits until a client's handshake can begin. Returns false if the client has left.
    pub(super) async fn may_begin(&self, has_left: impl Fn() -> bool, peers_serve: impl Future<Output = bool>) -> bool {
        let turn = self.lobby.turn().await;
        // The crowd stays in the lobby, so these two plain queues are short.
        drop(self.places.acquire().await);
        drop(self.entrance.acquire().await);

        let mut pace = self.pace.lock().await;
        pace.wait(peers_serve).await;
        if has_left() {
            return false;
        }

        pace.spend();
        turn.used();
        true
    }

    /// Runs a handshake, which sets `has_hello` once the hello is whole. Returns `None` if the
    /// client took too long. It needs a task of its own, because each wake counts as the client's.
    pub(crate) async fn run<T>(&self, handshake: impl Future<Output = T>, has_hello: &AtomicBool) -> Option<T> {
        let _place = self.places.acquire().await;

        let mut handshake = pin!(handshake);
        let mut waited = Duration::ZERO;
        let mut is_woken = true;
        loop {
            // A silent client must not lengthen the line.
            let turn = if is_woken { self.turn(has_hello.load(Ordering::Relaxed)).await } else { None };
            if let Poll::Ready(done) = poll!(handshake.as_mut()) {
                return Some(done);
            }
            drop(turn);

            let patience = match (self.is_crowded.load(Ordering::Relaxed), has_hello.load(Ordering::Relaxed)) {
                (false, false) if self.places.available_permits() == 0 => SILENT_TIMEOUT,
                (false, true) if self.places.available_permits() > 0 => AMPLE_TIMEOUT,
                (false, _) => HANDSHAKE_TIMEOUT,
                (true, false) => SILENT_TIMEOUT,
                (true, true) => CROWDED_TIMEOUT,
            };
            if waited >= patience {
                return None;
            }

            // The socket wakes this task, because the handshake has waited for it.
            let began = Instant::now();
            let _ = timeout(SILENT_TIMEOUT, async { futures::pending!() }).await;
            waited += began.elapsed();
            is_woken = began.elapsed() < SILENT_TIMEOUT;
        }
    }

    async fn turn(&self, has_begun: bool) -> Option<SemaphorePermit<'_>> {
        let entered = if has_begun { None } else { Some(self.entrance.acquire().await) };
        let step = self.steps.acquire().await;
        drop(entered);
        // The requests that are ready run first.
        tokio::task::yield_now().await;
        step.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Returns whether a client that answers after so many seconds gets in.
    async fn gets_in(handshakes: &Arc<Handshakes>, has_hello: bool, seconds: u64) -> bool {
        let (handshakes, answer) = (Arc::clone(handshakes), sleep(Duration::from_secs(seconds)));
        tokio::spawn(async move { handshakes.run(answer, &AtomicBool::new(has_hello)).await }).await.unwrap().is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn slow_clients_make_room_only_when_no_slot_is_free() {
        let handshakes = Handshakes::new();
        let cases = [(false, 2), (true, 2), (true, 200), (true, 302)];
        for (is_crowded, wanted) in [(false, [true, true, true, false]), (true, [false, true, false, false])] {
            handshakes.is_crowded.store(is_crowded, Ordering::Relaxed);
            assert_eq!(join_all(cases.map(|(hello, seconds)| gets_in(&handshakes, hello, seconds))).await, wanted);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn more_slow_clients_than_places_all_get_in() {
        let handshakes = Handshakes::new();
        let slow =
            async || handshakes.has_spoken(sleep(Duration::from_secs(3))).await && gets_in(&handshakes, true, 12).await;
        assert!(join_all((0..2 * PLACES).map(|_| slow())).await.into_iter().all(|got_in| got_in));
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_client_is_given_up_sooner_when_no_slot_is_free() {
        let handshakes = Handshakes::new();
        for (is_crowded, wanted) in [(false, AMPLE_TIMEOUT), (true, SILENT_TIMEOUT)] {
            handshakes.is_crowded.store(is_crowded, Ordering::Relaxed);
            let began = Instant::now();
            assert!(!handshakes.has_spoken(std::future::pending::<()>()).await);
            assert_eq!(began.elapsed().as_secs(), wanted.as_secs());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unfinished_hellos_are_read_in_parts_and_make_room() {
        let (handshakes, began) = (Handshakes::new(), Instant::now());
        let silent =
            (0..2 * PLACES).map(|_| Arc::clone(&handshakes)).map(|of| async move { gets_in(&of, false, 99).await });
        silent.for_each(|client| drop(tokio::spawn(client)));
        sleep(Duration::from_millis(1)).await;
        assert!(gets_in(&handshakes, true, 0).await);
        assert_eq!(began.elapsed().as_secs(), 2);
    }

    #[tokio::test]
    async fn a_request_does_not_wait_behind_a_crowd() {
        let (handshakes, done) = (Handshakes::new(), Arc::new(std::sync::atomic::AtomicUsize::new(0)));
        let threads = handshakes.steps.available_permits();
        let crowd = (0..10 * threads).map(|_| {
            let (handshakes, done) = (Arc::clone(&handshakes), Arc::clone(&done));
            tokio::spawn(async move {
                handshakes.run(async { done.fetch_add(1, Ordering::Relaxed) }, &AtomicBool::new(true)).await
            })
        });
        let crowd: Vec<_> = crowd.collect();
        let before_request = tokio::spawn(async move { done.load(Ordering::Relaxed) }).await.unwrap();
        assert!(before_request <= 2 * threads, "{before_request} handshakes went first");
        assert!(join_all(crowd).await.into_iter().all(|ended| ended.unwrap().is_some()));
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_have_left_take_no_part_of_the_pace() {
        let (handshakes, began) = (Handshakes::new(), Instant::now());
        handshakes.begin_pace().await;
        for _ in 0..10_000 {
            assert!(!handshakes.may_begin(|| true, async { true }).await);
        }
        assert!(handshakes.may_begin(|| false, async { true }).await);
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    // The member manages one handshake a second, and five clients come in that time.
    #[tokio::test(start_paused = true)]
    async fn impatient_clients_keep_getting_in_at_an_overloaded_member() {
        let (handshakes, patience) = (Handshakes::new(), Duration::from_secs(20));
        handshakes.places.forget_permits(PLACES - 1);
        let mut clients = Vec::new();
        for _ in 0..1_000 {
            let (handshakes, came) = (Arc::clone(&handshakes), Instant::now());
            clients.push(tokio::spawn(async move {
                let has_left = || came.elapsed() > patience;
                if handshakes.may_begin(has_left, async { false }).await {
                    handshakes.run(async { sleep(Duration::from_secs(1)).await }, &AtomicBool::new(true)).await;
                }
                !has_left()
            }));
            sleep(Duration::from_millis(200)).await;
        }
        let got_in = join_all(clients).await.into_iter().flatten().filter(|got_in| *got_in).count();
        assert!(got_in >= 100, "{got_in} got in within 200 s");
    }
}
