//! One connection of a run: its HTTP/2 state, and the step that moves bytes to and from the socket.

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, BytesMut};
use tokio::io::ReadBuf;

use crate::wire::http2::Http2;
use crate::wire::socket::Socket;

pub(crate) struct Connection {
    pub(crate) http2: RefCell<Http2>,
    waker: RefCell<Option<Waker>>,
}

impl Connection {
    pub(crate) fn new(scheme: &str, address: &str) -> Self {
        Connection { http2: RefCell::new(Http2::new(scheme, address)), waker: RefCell::new(None) }
    }

    /// Wakes the connection's task, which writes the requests that were added.
    pub(crate) fn wake(&self) {
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Writes the output that there is, then reads into `input` by way of `scratch`. Returns the
    /// number of bytes read. `flushed`: no written byte waits in the socket's own buffer.
    pub(crate) fn poll(
        &self,
        socket: &mut Pin<Box<dyn Socket>>,
        input: &mut BytesMut,
        flushed: &mut bool,
        scratch: &mut [u8],
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let mut http2 = self.http2.borrow_mut();
        let output = http2.output();
        while !output.is_empty() {
            match socket.as_mut().poll_write(context, output)? {
                Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(written) => output.advance(written),
                Poll::Pending => break,
            }
            *flushed = false;
        }
        if !*flushed {
            *flushed = socket.as_mut().poll_flush(context)?.is_ready();
        }
        *self.waker.borrow_mut() = Some(context.waker().clone());
        let mut buffer = ReadBuf::new(scratch);
        socket.as_mut().poll_read(context, &mut buffer).map_ok(|()| {
            input.extend_from_slice(buffer.filled());
            buffer.filled().len()
        })
    }
}
