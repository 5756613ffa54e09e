//! Joins the writes of one turn of a connection into one system call.
//!
//! The HTTP/2 library writes out what it has collected before each frame of a KiB or more, and
//! writes such a frame in two parts. Each write is a system call and a packet: three of each for
//! one object of some KiB. So [`Cork`] holds writes of up to [`HELD_BYTES_MAX`] together. They go
//! to the system when the connection's task has been polled ([`Uncork::around`]), or together with
//! the next larger write. A flush by the library has no effect, because the library also flushes
//! after each such frame.
//!
//! What must hold: before the task sleeps, either all held bytes are written, or the task will be
//! woken when the system accepts more. So all reads and writes of the connection must happen within
//! that task. A shutdown writes the held bytes first.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Most bytes that are held: three whole frames of HTTP/2, which go out together with the fourth.
/// Copying a frame costs far less than a system call of its own.
const HELD_BYTES_MAX: usize = 50 << 10;

/// The usual size of a whole frame of HTTP/2.
const FRAME_BYTES: usize = 16 << 10;

/// Largest buffer that an idle connection keeps.
const KEPT_BYTES_MAX: usize = 1 << 10;

/// The HTTP library's side of the connection.
pub(crate) struct Cork<S>(Arc<Mutex<Corked<S>>>);

/// The side of the connection's task.
pub(crate) struct Uncork<S>(Arc<Mutex<Corked<S>>>);

struct Corked<S> {
    stream: S,
    held: Vec<u8>,
    /// Whether something was written since the stream was last flushed.
    is_written: bool,
}

/// Returns both sides of a connection.
pub(crate) fn cork<S>(stream: S) -> (Cork<S>, Uncork<S>) {
    let corked = Arc::new(Mutex::new(Corked { stream, held: Vec::new(), is_written: false }));
    (Cork(Arc::clone(&corked)), Uncork(corked))
}

impl<S: AsyncWrite + Unpin> Corked<S> {
    /// Writes the held bytes and, in the same call, as much of `bytes` as the system accepts.
    /// Returns how many of `bytes` were written.
    fn poll_write_with(&mut self, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            let slices = [IoSlice::new(&self.held), IoSlice::new(bytes)];
            let stream = Pin::new(&mut self.stream);
            let written = match (self.held.is_empty(), bytes.is_empty()) {
                (true, _) => ready!(stream.poll_write(task, bytes))?,
                (false, true) => ready!(stream.poll_write(task, &self.held))?,
                (false, false) => ready!(stream.poll_write_vectored(task, &slices))?,
            };
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.is_written = true;
            let of_held = written.min(self.held.len());
            self.held.drain(..of_held);
            if self.held.is_empty() && (written > of_held || bytes.is_empty()) {
                return Poll::Ready(Ok(written - of_held));
            }
        }
    }

    fn poll_write(&mut self, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.held.len() + bytes.len() > HELD_BYTES_MAX {
            return self.poll_write_with(task, bytes);
        }
        // Growing frame by frame would copy the held frames again each time.
        if bytes.len() >= FRAME_BYTES {
            self.held.reserve_exact(HELD_BYTES_MAX - self.held.len());
        }
        self.held.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_uncork(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.held.is_empty() {
            ready!(self.poll_write_with(task, &[]))?;
        }
        if self.held.capacity() > KEPT_BYTES_MAX {
            self.held = Vec::new();
        }
        if self.is_written {
            ready!(Pin::new(&mut self.stream).poll_flush(task))?;
            self.is_written = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Cork<S> {
    fn poll_read(self: Pin<&mut Self>, task: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(task, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Cork<S> {
    fn poll_write(self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.lock().poll_write(task, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut corked = self.0.lock();
        ready!(corked.poll_uncork(task))?;
        Pin::new(&mut corked.stream).poll_shutdown(task)
    }
}

impl<S: AsyncWrite + Unpin> Uncork<S> {
    /// Runs the future that reads from and writes to the other side. After each poll, writes the
    /// held bytes.
    ///
    /// # Errors
    /// The held bytes could not be written, because the connection is broken.
    pub(crate) async fn around<F: Future>(self, connection: F) -> io::Result<F::Output> {
        let mut connection = std::pin::pin!(connection);
        std::future::poll_fn(|task| {
            let polled = connection.as_mut().poll(task);
            match (polled, self.0.lock().poll_uncork(task)) {
                (Poll::Ready(ended), _) => Poll::Ready(Ok(ended)),
                (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(error)),
                (Poll::Pending, Poll::Ready(Ok(())) | Poll::Pending) => Poll::Pending,
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Records the size of each write. Accepts `room` bytes, then is full once.
    struct Noted {
        writes: Arc<Mutex<Vec<usize>>>,
        room: usize,
    }

    impl AsyncWrite for Noted {
        fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            if self.room == 0 {
                self.room = usize::MAX;
                task.waker().wake_by_ref();
                return Poll::Pending;
            }
            let written = bytes.len().min(self.room);
            self.room -= written;
            self.writes.lock().push(written);
            Poll::Ready(Ok(written))
        }

        fn poll_write_vectored(
            self: Pin<&mut Self>,
            task: &mut Context<'_>,
            slices: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            self.poll_write(task, &slices.iter().flat_map(|slice| slice.iter().copied()).collect::<Vec<_>>())
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    async fn noted(room: usize, pieces: &[usize]) -> Vec<usize> {
        let writes = Arc::default();
        let (mut cork, uncork) = cork(Noted { writes: Arc::clone(&writes), room });
        let connection = async {
            for bytes in pieces {
                cork.write_all(&vec![b'.'; *bytes]).await.unwrap();
                cork.flush().await.unwrap();
            }
            // The next write belongs to another turn.
            tokio::task::yield_now().await;
            cork.write_all(b"more").await.unwrap();
        };
        uncork.around(connection).await.unwrap();
        writes.lock().clone()
    }

    #[tokio::test]
    async fn small_writes_of_a_turn_are_one() {
        assert_eq!(noted(usize::MAX, &[10, 1_000, 3_000, 20]).await, [4_030, 4]);
        let large = HELD_BYTES_MAX + 1;
        assert_eq!(noted(usize::MAX, &[100, large, large, 10]).await, [100 + large, large, 10, 4]);
        assert_eq!(noted(usize::MAX, &[HELD_BYTES_MAX, 1]).await, [HELD_BYTES_MAX + 1, 4]);
    }

    #[tokio::test]
    async fn four_frames_of_a_large_response_are_one_write() {
        let frame = 9 + (16 << 10);
        assert_eq!(noted(usize::MAX, &[frame; 8]).await, [4 * frame, 4 * frame, 4]);
    }

    #[tokio::test]
    async fn nothing_is_lost_or_changed_when_the_system_takes_a_part() {
        for room in [1, 150, 5_000, 9_000] {
            let written = noted(room, &[100, 8_100, 10_000]).await;
            assert_eq!((written[0], written.iter().sum::<usize>()), (room.min(written[0]), 18_204), "{written:?}");
        }
        let (client, server) = tokio::io::duplex(700);
        let (mut cork, uncork) = cork(server);
        let all: Vec<u8> = (0..100_000_u32).map(|number| (number % 251) as u8).collect();
        let writing = uncork.around(async {
            for (piece, bytes) in all.chunks(3_333).enumerate() {
                cork.write_all(bytes).await.unwrap();
                if piece % 5 == 0 {
                    tokio::task::yield_now().await;
                }
            }
            cork.shutdown().await.unwrap();
        });
        let reading = async {
            let mut read = Vec::new();
            let mut client = client;
            client.read_to_end(&mut read).await.unwrap();
            read
        };
        let (ended, read) = tokio::join!(writing, reading);
        ended.unwrap();
        assert!(read == all);
    }

    #[tokio::test]
    async fn a_connection_that_cannot_be_written_to_ends() {
        let (client, server) = tokio::io::duplex(700);
        drop(client);
        let (mut cork, uncork) = cork(server);
        let connection = async {
            cork.write_all(b"an answer").await.unwrap();
            std::future::pending::<()>().await;
        };
        assert_eq!(uncork.around(connection).await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
