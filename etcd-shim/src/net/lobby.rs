//! The order in which waiting clients begin their TLS handshakes.
//!
//! A gRPC client gives up after 20 s and dials again. In a plain queue that is longer than that,
//! each client would get its turn just as it leaves, and nobody would get in. So the turns go to
//! the newest and to the oldest client alternately. The newest has time left, and the oldest cannot
//! be passed for ever.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

/// Lets one client at a time have its turn.
pub(super) struct Lobby {
    /// Holds a permit while nobody has the turn.
    free: Notify,
    is_newest_next: AtomicBool,
}

/// Passes to the next client when it is dropped.
pub(super) struct Turn<'a>(&'a Lobby);

impl Lobby {
    pub(super) fn new() -> Self {
        let free = Notify::new();
        free.notify_one();
        Lobby { free, is_newest_next: AtomicBool::new(false) }
    }

    pub(super) async fn turn(&self) -> Turn<'_> {
        self.free.notified().await;
        Turn(self)
    }
}

impl Turn<'_> {
    /// Ends a turn that was used. After an unused turn, the same end of the queue is next again.
    pub(super) fn used(self) {
        self.0.is_newest_next.fetch_not(Ordering::Relaxed);
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        match self.0.is_newest_next.load(Ordering::Relaxed) {
            true => self.0.free.notify_last(),
            false => self.0.free.notify_one(),
        }
    }
}
