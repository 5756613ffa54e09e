//! Proxies that delay all bytes, as a network between members does.

use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use crate::load::timer::Timer;

/// Reads that are on their way in one direction. At the limit the sender waits.
const READS_MAX: usize = 1_024;

/// Proxies on one thread. They end when this is dropped.
pub(crate) struct DelayingProxies {
    runtime: Runtime,
    one_way: Duration,
}

impl DelayingProxies {
    pub(crate) fn new(round_trip: Duration) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        Ok(DelayingProxies { runtime, one_way: round_trip / 2 })
    }

    /// Returns a port that leads to this one. Without a delay it is the same.
    pub(crate) fn before(&self, port: u16) -> io::Result<u16> {
        let one_way = self.one_way;
        if one_way.is_zero() {
            return Ok(port);
        }
        let listener = self.runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
        let front = listener.local_addr()?.port();
        self.runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(connect(client, port, one_way));
            }
        });
        Ok(front)
    }
}

async fn connect(mut client: TcpStream, port: u16, one_way: Duration) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    tokio::try_join!(carry(from_client, to_server, one_way), carry(from_server, to_client, one_way)).map(drop)
}

async fn carry(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, one_way: Duration) -> io::Result<()> {
    let (sender, mut underway) = tokio::sync::mpsc::channel(READS_MAX);
    let read = async move {
        let mut buffer = vec![0; 64 << 10];
        while let length @ 1.. = from.read(&mut buffer).await? {
            let _ = sender.send((Instant::now() + one_way, Bytes::copy_from_slice(&buffer[..length]))).await;
        }
        Ok(())
    };
    let write = async {
        let timer = Timer::new();
        while let Some((due, bytes)) = underway.recv().await {
            while Instant::now() < due {
                timer.wait_until(due).await;
            }
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use super::*;

    #[test]
    fn an_echo_takes_a_round_trip_at_least() {
        let round_trip = Duration::from_millis(20);
        let echo = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let proxies = DelayingProxies::new(round_trip).unwrap();
        let port = proxies.before(echo.local_addr().unwrap().port()).unwrap();
        let (mut client, began) = (std::net::TcpStream::connect(("127.0.0.1", port)).unwrap(), Instant::now());
        client.write_all(b"ping").unwrap();
        client.shutdown(std::net::Shutdown::Write).unwrap();
        let (server, _) = echo.accept().unwrap();
        io::copy(&mut &server, &mut &server).unwrap();
        drop(server);
        let mut echoed = String::new();
        client.read_to_string(&mut echoed).unwrap();
        assert_eq!(echoed, "ping");
        assert!(began.elapsed() >= round_trip);
    }
}
