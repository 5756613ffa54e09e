//! Single values from a server's `/metrics`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::Context as _;

use super::server::Server;

/// Returns the value of a metric without labels. The server must be without TLS.
pub(crate) fn value(server: &Server, name: &str) -> anyhow::Result<f64> {
    let mut stream = TcpStream::connect(server.common_address())?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n")?;
    let mut page = String::new();
    stream.read_to_string(&mut page)?;
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
    value.with_context(|| format!("the server has no metric {name}"))
}
