//! Tells a slow link from a dead one (docs/design/replication.md, "Slow links").
//!
//! A socket takes only [`UNSENT_BYTES_MAX`] that it has not sent yet. So a write that had to wait
//! ends only if the other end has acknowledged bytes. That shows a living link as an answer does,
//! and it cannot queue behind megabytes.
//!
//! A full link also drops packets, and TCP then lets one connection wait for seconds while others
//! deliver. So a silent connection gets more time while the member is heard on another one.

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

/// Further timeouts for a silent connection whose member is heard. A connection that is dead by
/// itself thus ends before its member would report a stall.
const EXCUSED_TIMEOUTS_MAX: u32 = 3;

/// Counts the signs of life on all connections with one member.
#[derive(Clone, Debug, Default)]
pub(super) struct Signs(Arc<AtomicU64>);

impl Signs {
    fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Returns the part of a connection that is opened now.
    pub(super) fn witness(&self, timeout: Duration) -> Witness {
        Witness { signs: self.clone(), counts_from: Instant::now() + 2 * timeout }
    }
}

/// One connection's part in [`Signs`]. A new connection says nothing about the older ones, because
/// a firewall may have forgotten them all. So its signs count only once those would have ended.
pub(super) struct Witness {
    signs: Signs,
    counts_from: Instant,
}

impl Witness {
    pub(super) fn note_life(&self, now: Instant) {
        if now >= self.counts_from {
            self.signs.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// How the writes of a stream fare, over all its connections.
#[derive(Debug, Default)]
pub(super) struct Flow {
    is_waiting: AtomicBool,
    ended_waits: AtomicU64,
    pub(super) signs: Signs,
}

impl Flow {
    pub(super) fn new(signs: Signs) -> Self {
        Flow { signs, ..Flow::default() }
    }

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
    /// While there is one, the timer is set to the end of the answer's time. That time counts from
    /// the moment at which the ping was due here, so a pause of this process ends no connection.
    ping: Option<Ping>,
    timer: Pin<Box<Sleep>>,
    witness: Witness,
}

/// A ping that waits for its answer.
#[derive(Clone, Copy)]
struct Ping {
    /// The member's count when the timer was set.
    signs: u64,
    excused_timeouts: u32,
}

impl Silence {
    pub(super) fn new(timeout: Duration, signs: &Signs) -> Self {
        let timer = Box::pin(sleep(timeout / 2));
        Silence { timeout, alive_at: Instant::now(), ping: None, timer, witness: signs.witness(timeout) }
    }

    pub(super) fn note_life(&mut self) {
        self.alive_at = Instant::now();
        self.witness.note_life(self.alive_at);
        if self.ping.take().is_some() {
            self.timer.as_mut().reset(self.alive_at + self.timeout / 2);
        }
    }

    /// Is ready once the other end counts as gone.
    pub(super) fn poll_end(&mut self, context: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.timer.as_mut().poll(context));

            let now = Instant::now();
            let ping_at = self.alive_at + self.timeout / 2;
            if now < ping_at {
                self.timer.as_mut().reset(ping_at);
                continue;
            }

            let signs = self.witness.signs.count();
            let excused_timeouts = match self.ping {
                None => 0,
                Some(ping) if signs > ping.signs && ping.excused_timeouts < EXCUSED_TIMEOUTS_MAX => {
                    ping.excused_timeouts + 1
                }
                Some(_) => return Poll::Ready(()),
            };
            self.ping = Some(Ping { signs, excused_timeouts });
            self.timer.as_mut().reset(now + self.timeout);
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
        let mut silence = Silence::new(TIMEOUT, &Signs::default());
        for ms in [100, 700, 1_400, 300] {
            assert!(!ends_within(&mut silence, ms).await);
            silence.note_life();
        }
        assert!(!ends_within(&mut silence, 1_490).await);
        assert!(ends_within(&mut silence, 20).await);
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_pause_of_this_process_the_other_end_has_its_time() {
        let mut silence = Silence::new(TIMEOUT, &Signs::default());
        advance(10 * TIMEOUT).await;
        assert!(!ends_within(&mut silence, 990).await);
    }

    /// Returns the tenths of a timeout after which a silent connection ends, while another one of
    /// this age is heard for so many tenths.
    async fn tenths_beside(age: Duration, heard_tenths: u32) -> u32 {
        let signs = Signs::default();
        let other = signs.witness(TIMEOUT);
        advance(age).await;

        let mut silence = Silence::new(TIMEOUT, &signs);
        let mut tenths = 1;
        while !ends_within(&mut silence, 100).await {
            if tenths < heard_tenths {
                other.note_life(Instant::now());
            }
            tenths += 1;
        }
        tenths
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_connection_stays_longer_while_its_member_is_heard_on_an_old_one() {
        assert_eq!(tenths_beside(10 * TIMEOUT, 100).await, 45, "one connection is dead, or backs off");
        assert_eq!(tenths_beside(10 * TIMEOUT, 4).await, 15, "the link is dead");
        assert_eq!(tenths_beside(Duration::ZERO, 100).await, 15, "all old connections are dead");
    }
}
