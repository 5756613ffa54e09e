//! Copies the bytes of a proxied connection, and lets its client leave without a failed request.

use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy, split};
use tokio::time::timeout;

use super::ping_guard::Frames;

/// Time that running requests get once this member stops. Watches never end by themselves.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

const BUFFER_BYTES: usize = 8 << 10;

/// Types of frames. The first that a server sends in HTTP/2 has its settings.
const SETTINGS: u8 = 4;
const GOAWAY_TYPE: u8 = 7;

/// GOAWAY on stream 0: last stream 2^31-1, code NO_ERROR.
const GOAWAY: &[u8] = b"\x00\x00\x08\x07\x00\x00\x00\x00\x00\x7f\xff\xff\xff\x00\x00\x00\x00";

/// Copies both ways until the server ends the connection, or until shortly after `leaving` ends. A
/// client of HTTP/2 is then told to send its next requests elsewhere.
pub(crate) async fn relay(
    client: impl AsyncRead + AsyncWrite,
    server: impl AsyncRead + AsyncWrite,
    leaving: impl Future<Output = ()> + Clone,
) -> io::Result<()> {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_server, mut to_server) = split(server);

    let up = async {
        copy(&mut from_client, &mut to_server).await?;
        to_server.shutdown().await?;
        std::future::pending().await
    };

    let mut to_tell = pin!(leaving.clone());
    let down = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        let mut frames = Frames::of_server();
        let mut first = None;
        let mut is_told = false;
        loop {
            let bytes = tokio::select! {
                biased;
                () = &mut to_tell, if !is_told && first == Some(SETTINGS) && frames.is_between_frames() => GOAWAY,
                read = from_server.read(&mut buffer) => match read? {
                    0 => return to_client.shutdown().await,
                    read => &buffer[..read],
                },
            };

            // A client takes a GOAWAY for an error if an earlier one has named a lower stream.
            frames.advance(bytes, &mut |kind, _| {
                first = first.or(Some(kind));
                is_told |= kind == GOAWAY_TYPE;
            });
            to_client.write_all(bytes).await?;
            to_client.flush().await?;
        }
    };

    let mut both = pin!(async {
        tokio::select! { ended = up => ended, ended = down => ended }
    });
    tokio::select! {
        ended = &mut both => ended,
        () = leaving => timeout(LEAVE_TIMEOUT, both).await.unwrap_or(Ok(())),
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::duplex;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_goaway_comes_between_two_frames_and_only_in_http2() {
        let frame = b"\x00\x00\x02\x04\x00\x00\x00\x00\x00ab";
        for (sent, last) in [(&frame[..], GOAWAY), (b"HTTP/1.1 ok", b"")] {
            let ((mut client, of_client), (mut server, of_server)) = (duplex(64), duplex(64));
            let (leave, leaving) = oneshot::channel::<()>();
            let relayed = tokio::spawn(relay(of_client, of_server, leaving.map(drop).shared()));
            let mut got = vec![0; 10];
            server.write_all(&sent[..10]).await.unwrap();
            client.read_exact(&mut got).await.unwrap();
            drop(leave);
            tokio::task::yield_now().await;
            server.write_all(&sent[10..]).await.unwrap();
            client.read_to_end(&mut got).await.unwrap();
            assert_eq!(got, [sent, last].concat());
            relayed.await.unwrap().unwrap();
        }
    }
}
