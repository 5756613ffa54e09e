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

use crate::loads::CellLoads;

/// Further connections wait in the system's queue.
const CONNECTIONS_MAX: usize = 256;

/// A connection is closed after one response, or after this time.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

const BUCKET_SECONDS: [f64; 11] = [0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 60.0, f64::INFINITY];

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
    reconciles: Mutex<BTreeMap<(String, &'static str), u64>>,
    /// By the kind of object: the reconciles within each of [`BUCKET_SECONDS`], and their time.
    durations: Mutex<BTreeMap<String, ([u64; BUCKET_SECONDS.len()], Duration)>>,
    loads: Arc<CellLoads>,
}

impl OperatorMetrics {
    pub(crate) fn of(loads: Arc<CellLoads>) -> Self {
        OperatorMetrics { loads, ..OperatorMetrics::default() }
    }

    pub(super) fn count(&self, kind: String, result: &'static str, took: Duration) {
        *self.reconciles.lock().entry((kind.clone(), result)).or_default() += 1;

        let mut durations = self.durations.lock();
        let (buckets, sum) = durations.entry(kind).or_default();
        *sum += took;
        for (count, most) in buckets.iter_mut().zip(BUCKET_SECONDS) {
            *count += u64::from(took.as_secs_f64() <= most);
        }
    }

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
            tenure_tasks::spawn_in(&mut connections, "metrics-request", timeout(CONNECTION_TIMEOUT, served));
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

        const NAME: &str = "tenure_operator_reconcile_duration_seconds";
        text += &format!("# HELP {NAME} Time of a reconcile, without the copies and moves that it starts.\n");
        text += &format!("# TYPE {NAME} histogram\n");
        for (kind, (buckets, sum)) in self.durations.lock().iter() {
            for (count, most) in buckets.iter().zip(BUCKET_SECONDS) {
                let most = if most.is_finite() { most.to_string() } else { "+Inf".to_string() };
                text += &format!("{NAME}_bucket{{kind=\"{kind}\",le=\"{most}\"}} {count}\n");
            }
            let sum = sum.as_secs_f64();
            let [.., count] = buckets;
            text += &format!("{NAME}_sum{{kind=\"{kind}\"}} {sum}\n{NAME}_count{{kind=\"{kind}\"}} {count}\n");
        }

        text + &self.loads.text()
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    #[test]
    fn a_bucket_counts_all_shorter_reconciles() {
        let metrics = OperatorMetrics::default();
        for millis in [20, 70_000] {
            metrics.count("Cell".to_string(), "OK", Duration::from_millis(millis));
        }
        for line in ["\"0.01\"} 0\n", "\"0.025\"} 1\n", "\"60\"} 1\n", "\"+Inf\"} 2\n", "sum{kind=\"Cell\"} 70.02\n"] {
            assert!(metrics.text().contains(line), "{line}");
        }
    }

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
