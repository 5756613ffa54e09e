//! Waits for a rare event beside a busy future, on the same task.
//!
//! A connection waits for its listener to stop and for its tenant to change. `select!` would poll
//! those futures in each turn of the connection, and each poll takes a lock that all connections
//! share.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::task::AtomicWaker;

#[derive(Default)]
struct Flag {
    is_waiting: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.is_waiting.store(false, Ordering::Release);
        self.task.wake();
    }
}

/// Polls the future once, and then only after it was woken.
pub(super) fn when_woken<F: Future>(mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let flag = Arc::<Flag>::default();
    poll_fn(move |task| {
        flag.task.register(task.waker());
        if flag.is_waiting.swap(true, Ordering::AcqRel) {
            return Poll::Pending;
        }
        future.as_mut().poll(&mut Context::from_waker(&Waker::from(Arc::clone(&flag))))
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::{FutureExt as _, poll};

    use super::*;

    #[tokio::test]
    async fn a_future_is_polled_at_first_and_after_it_was_woken() {
        let ((sender, mut received), mut polls) = (tokio::sync::oneshot::channel(), 0);
        {
            let counted = pin!(poll_fn(|task| {
                polls += 1;
                received.poll_unpin(task)
            }));
            let mut waiting = pin!(when_woken(counted));
            for _ in 0..5 {
                assert!(poll!(waiting.as_mut()).is_pending());
            }
            tokio::spawn(async { sender.send(7) });
            assert_eq!(waiting.await, Ok(7));
        }
        assert_eq!(polls, 2);
    }
}
