//! `/healthz` and `/metrics` of the operator.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustix::net::sockopt::set_ipv6_v6only;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Further connections wait in the system's queue.
const CONNECTIONS_MAX: usize = 256;

/// A connection is closed after one response, or after this time.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Listens as Go does: a wildcard address means IPv4 and IPv6, or IPv4 alone on a machine without
/// IPv6.
pub(crate) async fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    if !address.ip().is_unspecified() {
        return TcpListener::bind(address).await;
    }
    let both = TcpSocket::new_v6().and_then(|socket| {
        set_ipv6_v6only(&socket, false)?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv6Addr::UNSPECIFIED, address.port()).into())?;
        socket.listen(1_024)
    });
    // Systems refuse IPv6 with many different errors. Any other cause recurs with IPv4, except a
    // port that is in use for IPv6 alone.
    match both {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        both => both,
    }
}

#[derive(Default)]
pub(crate) struct OperatorMetrics {
    pub(super) is_leader: AtomicBool,
    /// By the kind of object and the result.
    pub(super) reconciles: Mutex<BTreeMap<(String, &'static str), u64>>,
}

impl OperatorMetrics {
    pub(crate) async fn serve(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            if connections.len() >= CONNECTIONS_MAX {
                connections.join_next().await;
            }
            let Ok((stream, _)) = listener.accept().await else {
                sleep(Duration::from_millis(100)).await;
                continue;
            };
            let metrics = Arc::clone(&self);
            let service = service_fn(move |request| std::future::ready(metrics.respond(request.uri().path())));
            let served = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
            connections.spawn(timeout(CONNECTION_TIMEOUT, served));
        }
    }

    fn respond(&self, path: &str) -> hyper::http::Result<Response<String>> {
        let response = Response::builder().header("content-type", "text/plain; version=0.0.4");
        match path {
            "/healthz" => response.body("ok\n".to_string()),
            "/metrics" => response.body(self.text()),
            _ => response.status(StatusCode::NOT_FOUND).body("want /healthz or /metrics\n".to_string()),
        }
    }

    fn text(&self) -> String {
        let mut text = format!(
            "# HELP tenure_operator_is_leader Whether this operator does the work.\n\
             # TYPE tenure_operator_is_leader gauge\n\
             tenure_operator_is_leader {}\n\
             # HELP tenure_operator_reconciles_total Looks at an object. The result is OK or a condition's reason.\n\
             # TYPE tenure_operator_reconciles_total counter\n",
            u8::from(self.is_leader.load(Ordering::Relaxed))
        );
        for ((kind, result), count) in self.reconciles.lock().iter() {
            text += &format!("tenure_operator_reconciles_total{{kind=\"{kind}\",result=\"{result}\"}} {count}\n");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn a_wildcard_address_means_both_families() {
        let any = |port| SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
        let listener = listen(any(0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
        let Ok(other) = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await else { return };
        TcpStream::connect((Ipv6Addr::LOCALHOST, port)).unwrap();
        let taken = listen(any(other.local_addr().unwrap().port())).await;
        assert_eq!(taken.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
