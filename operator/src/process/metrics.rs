//! `/healthz` and `/metrics` of the operator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Further connections wait in the system's queue.
const CONNECTIONS_MAX: usize = 256;

/// A connection is closed after one response, or after this time.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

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
