//! Tells a slow link from a dead one (docs/design/replication.md, "Slow links").
//!
//! A socket takes only [`UNSENT_BYTES_MAX`] that it has not sent yet. So a write that had to wait
//! ends only if the other end has acknowledged bytes. That shows a living link as an answer does,
//! and it cannot queue behind megabytes.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// A ping also waits behind no more than this.
pub(super) const UNSENT_BYTES_MAX: u32 = 256 << 10;

/// How the writes of a stream fare, over all its connections.
#[derive(Debug, Default)]
pub(super) struct Flow {
    is_waiting: AtomicBool,
    ended_waits: AtomicU64,
}

impl Flow {
    /// Returns whether a write waits for the link now.
    pub(super) fn is_waiting(&self) -> bool {
        self.is_waiting.load(Ordering::Relaxed)
    }

    /// Returns a number that grows while the link is full and delivers.
    pub(super) fn ended_waits(&self) -> u64 {
        self.ended_waits.load(Ordering::Relaxed)
    }

    fn note<T>(&self, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        let had_waited = self.is_waiting.swap(written.is_pending(), Ordering::Relaxed);
        if had_waited && matches!(written, Poll::Ready(Ok(_))) {
            self.ended_waits.fetch_add(1, Ordering::Relaxed);
        }
        written
    }
}

/// A socket that notes its writes in a [`Flow`]. It lies below TLS, whose buffer also takes bytes
/// for a dead link.
pub(super) struct Metered<S> {
    pub(super) socket: S,
    pub(super) flow: Arc<Flow>,
}

impl<S> Drop for Metered<S> {
    fn drop(&mut self) {
        self.flow.is_waiting.store(false, Ordering::Relaxed);
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Metered<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(context, bytes);
        self.flow.note(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(context, buffers);
        self.flow.note(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

/// Waits for the end of a connection that shows no life. HTTP/2 sends a ping after half the
/// timeout, and the answer has the whole timeout.
pub(super) struct Silence {
    timeout: Duration,
    alive_at: Instant,
    /// The timer is set to the end of the answer's time. That time counts from the moment at which
    /// the ping was due here, so a pause of this process ends no connection.
    is_pinged: bool,
    timer: Pin<Box<Sleep>>,
}

impl Silence {
    pub(super) fn new(timeout: Duration) -> Self {
        Silence { timeout, alive_at: Instant::now(), is_pinged: false, timer: Box::pin(sleep(timeout / 2)) }
    }

    pub(super) fn note_life(&mut self) {
        self.alive_at = Instant::now();
        if std::mem::take(&mut self.is_pinged) {
            self.timer.as_mut().reset(self.alive_at + self.timeout / 2);
        }
    }

    /// Is ready once the other end counts as gone.
    pub(super) fn poll_end(&mut self, context: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.timer.as_mut().poll(context));
            if self.is_pinged {
                return Poll::Ready(());
            }

            let now = Instant::now();
            let ping_at = self.alive_at + self.timeout / 2;
            self.is_pinged = now >= ping_at;
            self.timer.as_mut().reset(if self.is_pinged { now + self.timeout } else { ping_at });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::time::{advance, timeout};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    async fn ends_within(silence: &mut Silence, ms: u64) -> bool {
        timeout(Duration::from_millis(ms), poll_fn(|context| silence.poll_end(context))).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_ends_one_and_a_half_timeouts_after_its_last_life() {
        let mut silence = Silence::new(TIMEOUT);
        for ms in [100, 700, 1_400, 300] {
            assert!(!ends_within(&mut silence, ms).await);
            silence.note_life();
        }
        assert!(!ends_within(&mut silence, 1_490).await);
        assert!(ends_within(&mut silence, 20).await);
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_pause_of_this_process_the_other_end_has_its_time() {
        let mut silence = Silence::new(TIMEOUT);
        advance(10 * TIMEOUT).await;
        assert!(!ends_within(&mut silence, 990).await);
    }
}
