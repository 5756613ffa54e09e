//! Single calls and idle connections, for everything around a measurement.

use std::pin::Pin;

use anyhow::{Context as _, bail};
use bytes::BytesMut;
use tenure_etcd_shim::proto::etcdserverpb::watch_request::RequestUnion;
use tenure_etcd_shim::proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, sink};

use super::target::Target;
use crate::wire::http2::{Http2, Incoming};
use crate::wire::socket::{Socket, connect};

/// Makes one call on a connection of its own. Returns the last message of the response.
///
/// # Errors
/// If the call does not end with OK.
pub async fn call(target: &Target, path: &'static str, request: &impl prost::Message) -> anyhow::Result<Vec<u8>> {
    let address = target.addresses.last().context("an address")?;
    let scheme = if target.tls.is_empty() { "http" } else { "https" };
    let mut socket = connect(address, target.tls.last().cloned()).await?;
    let mut http2 = Http2::new(scheme, address);
    http2.open(path, 0, request, true);
    let (mut input, mut response, mut ended) = (BytesMut::new(), Vec::new(), None);
    while ended.is_none() {
        exchange(&mut socket, &mut http2, &mut input).await?;
        http2.receive(&mut input, |incoming| match incoming {
            Incoming::Message { message, .. } => response = message.to_vec(),
            Incoming::End { status, .. } => ended = Some(status.clone()),
        })?;
    }
    match ended {
        Some(status) if status.code == 0 => Ok(response),
        status => bail!("{path}: {status:?}"),
    }
}

/// Writes all output, then reads once.
async fn exchange(socket: &mut Pin<Box<dyn Socket>>, http2: &mut Http2, input: &mut BytesMut) -> anyhow::Result<()> {
    let output = http2.output().split();
    socket.write_all(&output).await?;
    socket.flush().await?;
    input.reserve(64 << 10);
    if socket.read_buf(input).await? == 0 {
        bail!("the server closed the connection");
    }
    Ok(())
}

/// Connections with a watch each, held open until the server closes them.
pub struct Held(Vec<Pin<Box<dyn Socket>>>);

impl Held {
    /// Opens `number` connections for the first tenant of the target. On return the server has
    /// confirmed each watch.
    ///
    /// # Errors
    /// If the server refuses one of them.
    pub async fn open(target: &Target, number: usize) -> anyhow::Result<Held> {
        let address = target.addresses.first().context("an address")?;
        let scheme = if target.tls.is_empty() { "http" } else { "https" };
        let range = WatchCreateRequest { key: "held".into(), ..WatchCreateRequest::default() };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(range)) };
        let mut held = Vec::new();
        for _ in 0..number {
            let mut socket = connect(address, target.tls.first().cloned()).await?;
            let mut http2 = Http2::new(scheme, address);
            http2.open("/etcdserverpb.Watch/Watch", 0, &create, false);
            let (mut input, mut confirmed) = (BytesMut::new(), false);
            while !confirmed {
                exchange(&mut socket, &mut http2, &mut input).await?;
                let mut ended = false;
                http2.receive(&mut input, |incoming| match incoming {
                    Incoming::Message { .. } => confirmed = true,
                    Incoming::End { .. } => ended = true,
                })?;
                if ended {
                    bail!("the server ended the watch");
                }
            }
            held.push(socket);
        }
        Ok(Held(held))
    }

    /// Waits until the server has closed all of them.
    pub async fn closed(self) {
        // An error ends a connection as well.
        let closing = self.0.into_iter().map(async |mut socket| tokio::io::copy(&mut socket, &mut sink()).await);
        futures::future::join_all(closing).await;
    }
}
