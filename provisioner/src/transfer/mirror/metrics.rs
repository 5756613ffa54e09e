//! A mirror's status for Prometheus. Every request gets the metrics, whatever its path is.

use std::convert::Infallible;
use std::fmt::Write as _;
use std::io;
use std::time::Duration;

use chrono::Utc;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::status::MirrorStatus;

/// Connections that are served at the same time. Further ones wait.
const SCRAPES_MAX: usize = 16;

/// Longest time for one connection, and the bytes of its request that are read.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_BYTES_MAX: u64 = 16 << 10;

/// Pause after a connection could not be accepted, as when no file can be opened.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub async fn serve_metrics(listener: TcpListener, tenant: &str, status: &Mutex<MirrorStatus>) -> Infallible {
    let listener = &listener;
    let serve = |_| async move {
        loop {
            match listener.accept().await {
                // A scraper reports its own failures.
                Ok((connection, _)) => drop(timeout(SCRAPE_TIMEOUT, answer(connection, tenant, status)).await),
                Err(_) => sleep(ACCEPT_PAUSE).await,
            }
        }
    };
    stream::iter(0..SCRAPES_MAX).for_each_concurrent(None, serve).await;
    std::future::pending().await
}

async fn answer(mut connection: TcpStream, tenant: &str, status: &Mutex<MirrorStatus>) -> io::Result<()> {
    let mut request = BufReader::new((&mut connection).take(REQUEST_BYTES_MAX)).lines();
    while request.next_line().await?.is_some_and(|line| !line.is_empty()) {}

    let body = text(tenant, &status.lock(), Utc::now().timestamp_millis());
    let head = "HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\nConnection: close";
    connection.write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes()).await
}

fn text(tenant: &str, status: &MirrorStatus, now_ms: i64) -> String {
    let lag = status.lag_seconds(now_ms).to_string();
    let agreed = (status.agreed_ms / 1_000).to_string();
    let metrics = [
        ("lag_seconds", "gauge", "Age of the oldest write that the etcd may lack.", lag),
        ("revision", "gauge", "Revision of the etcd.", status.revision.to_string()),
        ("agreements_total", "counter", "Comparisons that found no difference.", status.agreements.to_string()),
        ("agreed_timestamp_seconds", "gauge", "Time of the last of those comparisons, or 0.", agreed),
        ("differs", "gauge", "1 if the etcd differs from the tenant.", u8::from(status.differs).to_string()),
        ("stopped", "gauge", "1 if the mirror needs a new seed.", u8::from(status.is_stopped).to_string()),
    ];

    let mut text = String::new();
    for (name, kind, help, value) in metrics {
        let name = format!("tenure_mirror_{name}");
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n{name}{{tenant={tenant:?}}} {value}");
    }
    text
}
