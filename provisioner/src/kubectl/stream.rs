//! Internal. Members that run as pods, reached through their cluster's API server.
//!
//! A connection is a `kubectl exec` of `tenurectl cell relay`, which joins its standard streams to
//! the member's admin socket. So logins, proxies and RBAC are those of `kubectl`, no key of the
//! cell leaves the cluster, and this crate needs no Kubernetes client.
//!
//! What must hold: an endpoint names its kubeconfig and its context, so that a change of the
//! current ones leads no command to another cluster.

use std::fmt;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::process::{Child, Command};
use std::task::{Context, Poll};

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;

/// What the endpoint of a pod begins with.
pub const SCHEME: &str = "kubectl:";

/// What the relay prints once it has reached the member.
pub const GREETING: &str = "tenure relay 1\n";

/// What is read of the complaints of `kubectl`. The rest is dropped.
const COMPLAINT_BYTES_MAX: u64 = 16 << 10;

/// Characters with a meaning in an endpoint, or in a list of endpoints.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%').add(b'&').add(b',').add(b'#').add(b'@').add(b' ');

/// A namespace of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kubectl {
    /// The value of `KUBECONFIG`. Empty: `~/.kube/config`.
    pub kubeconfig: String,
    pub context: String,
    pub namespace: String,
}

impl Kubectl {
    /// Returns a command that still lacks its verb.
    pub fn command(&self) -> Command {
        let mut command = Command::new("kubectl");
        command.env("KUBECONFIG", &self.kubeconfig);
        command.args([format!("--context={}", self.context), format!("--namespace={}", self.namespace)]);
        command
    }
}

/// The endpoint `kubectl:NAMESPACE/POD?context=NAME[&kubeconfig=PATH]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodEndpoint {
    pub kubectl: Kubectl,
    pub pod: String,
}

impl PodEndpoint {
    pub fn parse(endpoint: &str) -> Option<Self> {
        let (path, cluster) = endpoint.strip_prefix(SCHEME)?.split_once("?context=")?;
        let (namespace, pod) = path.split_once('/')?;
        let (context, kubeconfig) = cluster.split_once("&kubeconfig=").unwrap_or((cluster, ""));
        let [context, kubeconfig] =
            [context, kubeconfig].map(|text| percent_decode_str(text).decode_utf8_lossy().into_owned());
        let kubectl = Kubectl { kubeconfig, context, namespace: namespace.to_string() };
        Some(PodEndpoint { kubectl, pod: pod.to_string() })
    }

    /// Returns a stream to the member's admin socket, or the last complaint of `kubectl`.
    pub(crate) async fn dial(self) -> io::Result<PodStream> {
        let ((stream, far_stream), (complaints, far_complaints)) = (socket_pair()?, socket_pair()?);
        // The command is dropped at once, so that the far ends close when kubectl exits.
        let kubectl = self
            .kubectl
            .command()
            .args(["exec", "--stdin", "--container=tenured", &format!("pod/{}", self.pod)])
            .args(["--", "tenurectl", "cell", "relay"])
            .stdin(far_stream.try_clone()?)
            .stdout(far_stream)
            .stderr(far_complaints)
            .spawn()
            .map_err(|error| io::Error::other(format!("run kubectl, which must be on the PATH: {error}")))?;
        let mut relay = PodStream { stream, complaints, kubectl };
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
}

impl fmt::Display for PodEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Kubectl { kubeconfig, context, namespace } = &self.kubectl;
        write!(f, "{SCHEME}{namespace}/{}?context={}", self.pod, utf8_percent_encode(context, ESCAPED))?;
        if !kubeconfig.is_empty() {
            write!(f, "&kubeconfig={}", utf8_percent_encode(kubeconfig, ESCAPED))?;
        }
        Ok(())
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
    io::Error::new(
        if is_denied { ErrorKind::PermissionDenied } else { ErrorKind::Other },
        line.unwrap_or("kubectl has ended"),
    )
}

/// Returns the next step after a pod was not reached.
pub(crate) fn advice(kind: Option<ErrorKind>) -> &'static str {
    if kind == Some(ErrorKind::PermissionDenied) {
        "log in as a user who may get pods and create pods/exec in that namespace"
    } else if kind == Some(ErrorKind::TimedOut) {
        "see that kubectl get pods works in that context, because it may wait for a login"
    } else {
        "kubectl describe cell says why a pod does not run; after a change of Cells run tenurectl cell discover"
    }
}

/// A connection to a member. Its `kubectl` ends with it.
pub(crate) struct PodStream {
    stream: UnixStream,
    /// Stays open, so that a late warning does not end `kubectl`.
    complaints: UnixStream,
    kubectl: Child,
}

impl Drop for PodStream {
    fn drop(&mut self) {
        if self.kubectl.kill().is_ok() {
            let _ = self.kubectl.wait();
        }
    }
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
