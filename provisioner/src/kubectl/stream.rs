//! A connection to a member's admin socket, through `kubectl exec`.

use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;

use super::child::TiedChild;
use super::endpoint::PodEndpoint;
use super::session;

/// What the relay prints once it has reached the member.
pub const GREETING: &str = "tenure relay 1\n";

/// What is read of the complaints of `kubectl`. The rest is dropped.
const COMPLAINT_BYTES_MAX: u64 = 16 << 10;

/// Returns a stream to the member's admin socket, or the last complaint of `kubectl`.
pub(crate) async fn dial(pod: PodEndpoint) -> io::Result<PodStream> {
    session::prepare_dial(&pod.kubectl).await?;

    let (stream, far_stream) = socket_pair()?;
    let (complaints, far_complaints) = socket_pair()?;
    let mut command = pod.kubectl.command();
    command.args(["exec", "--stdin", "--container=tenured", &format!("pod/{}", pod.pod)]);
    command.args(["--", "tenurectl", "cell", "relay"]);
    command.stdin(far_stream.try_clone()?).stdout(far_stream).stderr(far_complaints);
    let mut relay = PodStream { stream, complaints, _kubectl: TiedChild::spawn(command)? };

    let mut greeting = [0; GREETING.len()];
    match relay.stream.read_exact(&mut greeting).await {
        Ok(_) if greeting == GREETING.as_bytes() => Ok(relay),
        Ok(_) => {
            Err(io::Error::other(format!("kubectl prints \"{}\" before the pod's output", greeting.escape_ascii())))
        }
        Err(_) => {
            let mut said = Vec::new();
            (&mut relay.complaints).take(COMPLAINT_BYTES_MAX).read_to_end(&mut said).await?;
            Err(failure(&String::from_utf8_lossy(&said)))
        }
    }
}

/// Returns an end for this process, and a blocking one for a child.
fn socket_pair() -> io::Result<(UnixStream, OwnedFd)> {
    let (near, far) = std::os::unix::net::UnixStream::pair()?;
    near.set_nonblocking(true)?;
    Ok((UnixStream::from_std(near)?, far.into()))
}

fn failure(said: &str) -> io::Error {
    if said.contains("unrecognized subcommand") {
        return io::Error::other("the member runs 0.3.0 or older: run tenurectl in its pod, with kubectl exec");
    }

    let line = said.lines().rfind(|line| !line.is_empty() && !line.starts_with("command terminated"));
    let is_denied = said.contains("forbidden") || said.contains("must be logged in");
    let kind = if is_denied { ErrorKind::PermissionDenied } else { ErrorKind::Other };
    io::Error::new(kind, line.unwrap_or("kubectl has ended"))
}

/// Returns the next step after a pod was not reached.
pub(crate) fn advice(kind: Option<ErrorKind>) -> &'static str {
    if kind == Some(ErrorKind::PermissionDenied) {
        "log in as a user who may get pods and create pods/exec in that namespace"
    } else if kind == Some(ErrorKind::NotConnected) {
        "see that kubectl get pods works in that context and namespace"
    } else if kind == Some(ErrorKind::TimedOut) {
        "see that kubectl exec works for that pod, whose node may be down"
    } else {
        "kubectl describe cell says why a pod does not run; if its Cell is deleted, run tenurectl cell remove"
    }
}

/// A connection to a member. Its `kubectl` ends with it.
pub(crate) struct PodStream {
    stream: UnixStream,
    /// Stays open, so that a late warning does not end `kubectl`.
    complaints: UnixStream,
    _kubectl: TiedChild,
}

impl AsyncRead for PodStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for PodStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
