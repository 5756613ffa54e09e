//! Connects to the cell that serves a tenant which has left this one.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rand::seq::SliceRandom as _;
use rustls::ClientConfig;
use tenure_storage::OtherCell;
use tenure_x509::Roots;
use tenure_x509::dial::Dialer;
use tenure_x509::files::certificates_of;
use tenure_x509::sign::{Certified, PrivateKey};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::client::TlsStream;
use url::Url;

/// Time for one member of the other cell to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Pause after no member has accepted a connection.
const PAUSE: Duration = Duration::from_millis(100);

/// Connects to any member of the other cell. All may be away for a moment, or not know yet that the
/// tenant has arrived, so it tries again until `patience` has passed.
pub(crate) async fn reach(to: &OtherCell, patience: Duration) -> io::Result<TlsStream<TcpStream>> {
    let config = Arc::new(client_config(to).map_err(io::Error::other)?);
    let mut endpoints = to.endpoints.clone();
    endpoints.shuffle(&mut rand::rng());

    let began = Instant::now();
    loop {
        let mut last = io::Error::other("the other cell has no address");
        for endpoint in &endpoints {
            match timeout(CONNECT_TIMEOUT, connect(endpoint, &config)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => last = error,
                Err(_) => last = io::ErrorKind::TimedOut.into(),
            }
        }

        if began.elapsed() >= patience {
            return Err(last);
        }
        sleep(PAUSE).await;
    }
}

/// Checks that the other cell accepts this one. With TLS 1.3 a client's handshake ends before the
/// server has judged its certificate, so a refusal comes only with the first read.
pub(crate) async fn check_accepted(to: &OtherCell, patience: Duration) -> io::Result<()> {
    let mut stream = reach(to, patience).await?;
    let _ = stream.shutdown().await;
    match timeout(CONNECT_TIMEOUT, stream.read(&mut [0])).await {
        Ok(Err(error)) if is_alert(&error) => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Returns whether the other end of a connection has sent an alert of TLS.
pub(crate) fn is_alert(error: &io::Error) -> bool {
    matches!(error.get_ref().and_then(|cause| cause.downcast_ref()), Some(rustls::Error::AlertReceived(_)))
}

async fn connect(endpoint: &str, config: &Arc<ClientConfig>) -> io::Result<TlsStream<TcpStream>> {
    let url = Url::parse(endpoint).map_err(io::Error::other)?;
    let address = format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or(2379));
    let dialer = Dialer::new(&address).ok_or_else(|| io::Error::other(format!("{endpoint} names no host")))?;
    dialer.tls(Arc::clone(config)).await
}

fn client_config(to: &OtherCell) -> Result<ClientConfig, Box<dyn std::error::Error + Send + Sync>> {
    let roots = Roots::new(certificates_of(&to.trusted_ca)?)?;
    let (_, own) = Certified::new(&to.certificate, PrivateKey::from_pem(&to.key)?)?.for_tls()?;
    Ok(tenure_x509::client_config(roots, Some(own)))
}
