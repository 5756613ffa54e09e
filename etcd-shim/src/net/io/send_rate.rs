//! A tenant's limit on the bytes that this member sends it per second, applied at its sockets.
//!
//! The size of a response is known only once the response exists, which is too late to refuse it.
//! So each write takes its bytes from the tenant's bucket afterwards, and a tenant that has
//! overdrawn its bucket writes nothing until it has caught up. Its responses and events take
//! longer, and none is lost. What waits meanwhile is limited by `response_bytes_in_flight`, by how
//! far a watcher may lag, and by flow control.
//!
//! A limited tenant writes [`WRITE_BYTES_MAX`] at a time. Before each write, the bucket is checked,
//! which all connections of the tenant share.
//!
//! Small writes that keep a connection alive do not wait. Otherwise, what other connections of the
//! tenant were sent would delay the answer to a ping on a connection that has sent nothing.
//!
//! The limit may change while a connection lasts. It is looked up on each write, and every
//! [`LOOK_AGAIN`] while a write waits. A tenant without a limit pays for that look-up alone.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

use tenure_cell::Tenant;
use tenure_cell::fairness::usage::TenantUse;
use tenure_cell::fairness::waits::Hold;

/// Most bytes that a limited tenant sends in one write.
const WRITE_BYTES_MAX: usize = 64 << 10;

/// Writes up to this size are counted, but do not wait. They answer a ping or settings, or give the
/// client's streams more window. Responses and events are larger.
const CONTROL_BYTES_MAX: usize = 48;

/// Longest wait before the bucket is checked again.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// The tenant that a connection sends to.
#[derive(Clone)]
pub(crate) struct Receiver {
    pub(crate) tenant: Tenant,
    pub(crate) used: Arc<TenantUse>,
}

impl Receiver {
    fn is_limited(&self) -> bool {
        self.used.limits_sending(&self.tenant.profile())
    }

    /// Counts sent bytes. Returns when to check again whether the connection may write; `None`: it
    /// may write now.
    fn sent(&self, bytes: usize) -> Option<Instant> {
        let now = Instant::now();
        let wait = self.used.sent(&self.tenant.profile(), bytes, now);
        (!wait.is_zero()).then(|| now + wait.min(LOOK_AGAIN))
    }
}

/// A connection that writes no faster than its tenant's limit allows.
pub(crate) struct SendRate<S> {
    stream: S,
    receiver: Option<Receiver>,
    waits: Option<Pin<Box<Sleep>>>,
}

impl<S> SendRate<S> {
    /// Without a receiver there is no limit.
    pub(crate) fn new(stream: S, receiver: Option<Receiver>) -> Self {
        SendRate { stream, receiver, waits: None }
    }
}

impl<S: AsyncWrite + Unpin> SendRate<S> {
    fn write(
        &mut self,
        task: &mut Context<'_>,
        bytes: usize,
        write: impl FnOnce(Pin<&mut S>, &mut Context<'_>, usize) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        loop {
            let Some(receiver) = self.receiver.as_ref().filter(|receiver| receiver.is_limited()) else {
                return write(Pin::new(&mut self.stream), task, usize::MAX);
            };
            if bytes <= CONTROL_BYTES_MAX {
                break;
            }
            if let Some(waits) = &mut self.waits {
                ready!(waits.as_mut().poll(task));
                self.waits = None;
            }
            let Some(until) = receiver.sent(0) else { break };
            receiver.used.waits().hold(Hold::Limit, until.saturating_duration_since(Instant::now()));
            self.waits = Some(Box::pin(sleep_until(until)));
        }
        let written = ready!(write(Pin::new(&mut self.stream), task, WRITE_BYTES_MAX))?;
        if let Some(receiver) = &self.receiver {
            receiver.sent(written);
        }
        Poll::Ready(Ok(written))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for SendRate<S> {
    fn poll_read(mut self: Pin<&mut Self>, task: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(task, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for SendRate<S> {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.write(task, bytes.len(), |stream, task, most| stream.poll_write(task, &bytes[..bytes.len().min(most)]))
    }

    // Under a limit, only the first slice is written. The others would have to be cut somewhere in
    // the middle.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        self.write(task, bytes, |stream, task, most| {
            if bytes <= most {
                return stream.poll_write_vectored(task, slices);
            }
            let first = slices.iter().find(|slice| !slice.is_empty()).map_or(&[][..], |slice| slice);
            stream.poll_write(task, &first[..first.len().min(most)])
        })
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(task)
    }
}

#[cfg(test)]
mod tests {
    use tenure_storage::Limit;

    use super::*;
    use crate::service::testing::TestCell;
    use tenure_cell::TenantUpdate;

    /// A client that gets no answer to its ping takes the connection for dead. So the answer must
    /// not wait for what another connection of the tenant was sent.
    #[tokio::test]
    async fn what_is_owed_does_not_hold_the_answer_to_a_ping() {
        let cell = TestCell::open().await;
        let tenant = cell.tenant("other");
        let limits = vec![(Limit::ResponseBytesPerSecond, Some(1))];
        cell.context().cell.update_tenant(&tenant, TenantUpdate { limits, ..Default::default() }).await.unwrap();
        let receiver = Receiver { tenant, used: Arc::default() };
        let mut list = SendRate::new(Vec::new(), Some(receiver.clone()));
        let mut watch = SendRate::new(Vec::new(), Some(receiver));
        let write = async |stream: &mut SendRate<Vec<u8>>, bytes| {
            let bytes = vec![0; bytes];
            let written = std::future::poll_fn(|task| Pin::new(&mut *stream).poll_write(task, &bytes));
            matches!(futures::poll!(std::pin::pin!(written)), Poll::Ready(Ok(_)))
        };
        assert!(write(&mut list, 1 << 20).await);
        assert!(!write(&mut list, 1 << 20).await && !write(&mut watch, 100).await, "both wait");
        assert!(write(&mut watch, 17).await && write(&mut watch, 17).await);
        assert!(!write(&mut watch, 100).await);
    }
}
