//! Connections that are silent, half-used, too many, or speak no HTTP/2.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_tests::client::{Connection, frame_header, grpc_request};
use tenure_tests::requests::noise;
use tenure_tests::server::Server;
use tenure_tests::small_or_full;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tonic::{Code, Status};

use super::scene::{ENGINE_BYTES, MIB, PUT, RANGE, RECEIVE_BYTES_MAX, Scene, put, settled, soon};

/// Sends bytes on a connection of their own and reads until the server ends it.
async fn answer_to(address: SocketAddr, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).await.unwrap();
    // The server may end the connection before it has read everything.
    let _ = stream.write_all(bytes).await;
    let _ = stream.shutdown().await;
    let mut answer = Vec::new();
    let _ = soon("the server ends the connection", stream.read_to_end(&mut answer)).await;
    answer
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_on_the_port_ends_its_connection_only() {
    let scene = Scene::open().await;
    let acme = scene.acme();
    for length in [1, 3, 24, 100, 10_000, 1 << 20] {
        let bytes = noise(length as u64, length);
        answer_to(acme, &bytes).await;
        // The same bytes where the server expects HTTP/2 frames.
        answer_to(acme, &[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &bytes[..]].concat()).await;
    }
    // A TLS client at the wrong port, half a preface, and an HTTP/2 frame of 16 MiB.
    answer_to(acme, b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03").await;
    answer_to(acme, b"PRI * HTTP/2.0\r\n\r\nS").await;
    let huge_frame =
        [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\xff\xff\xff\0\0\0\0\0\x01", &[0; 1 << 16][..]];
    answer_to(acme, &huge_frame.concat()).await;

    let bad_request = async |bytes: &[u8]| {
        let answer = answer_to(acme, bytes).await;
        let answer = String::from_utf8_lossy(&answer).to_string();
        assert!(
            answer.starts_with("HTTP/1.1 4"),
            "{:?}: {answer:?}",
            String::from_utf8_lossy(&bytes[..40.min(bytes.len())])
        );
    };
    bad_request(b"GET\r\n\r\n").await;
    bad_request(b"GET / HTTP/1.1\r\nno colon\r\n\r\n").await;
    bad_request(&[b"GET /", &[b'a'; 1 << 20][..], b" HTTP/1.1\r\n\r\n"].concat()).await;
    bad_request(&[b"GET / HTTP/1.1\r\nx: ", &[b'a'; 1 << 20][..], b"\r\n\r\n"].concat()).await;
    bad_request(&[b"GET / HTTP/1.1\r\n", &b"x: y\r\n".repeat(100_000)[..], b"\r\n"].concat()).await;
    bad_request(b"POST /health HTTP/1.1\r\nHost: h\r\nContent-Length: 99999999999999999999999\r\n\r\n").await;
    bad_request(b"POST /health HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n").await;
    scene.close(ENGINE_BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_that_say_nothing_cost_little() {
    const EACH: usize = 150;
    let mut scene = Scene::open().await;
    let beginnings: [&[u8]; 5] = [
        b"",
        b"PRI * HTTP/2.0\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0",
        // A HEADERS frame that announces more bytes than it has.
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\x20\0\x01\x04\0\0\0\x01\x82",
        b"GET /health HTT",
    ];
    let mut silent = Vec::new();
    for beginning in beginnings {
        for _ in 0..EACH {
            let mut stream = TcpStream::connect(scene.acme()).await.unwrap();
            stream.write_all(beginning).await.unwrap();
            silent.push(stream);
        }
    }
    scene.neighbour.works().await;
    let acme = Connection::open(scene.acme()).await;
    acme.unary::<_, pb::PutResponse>(PUT, &put("k", "v")).await.unwrap();
    // 64 KiB for each connection: several times the buffers that HTTP begins with.
    scene.close((EACH * beginnings.len()) as u64 * (64 << 10) + 32 * MIB).await;
    drop(silent);
}

/// More connections than the process may have files open. Meanwhile the neighbour makes new
/// connections, and the store opens files.
#[tokio::test(flavor = "multi_thread")]
async fn connections_of_one_tenant_leave_room_for_the_others() {
    const FILES_MAX: u32 = 512;
    let (limit, tenants) = (format!("-n {FILES_MAX}"), ["acme", "globex", "default"]);
    let mut scene = Scene::open_on(|data_dir| Server::start_within(&limit, data_dir, &tenants)).await;
    let mut silent = JoinSet::new();
    let connected = Arc::new(AtomicU64::new(0));
    for _ in 0..FILES_MAX + 100 {
        let (address, connected) = (scene.acme(), Arc::clone(&connected));
        silent.spawn(async move {
            let _stream = TcpStream::connect(address).await.unwrap();
            connected.fetch_add(1, Ordering::Relaxed);
            std::future::pending::<()>().await;
        });
    }
    // Waits until the listener accepts no more connections, or has accepted all.
    settled(&connected).await;
    // The neighbour makes a connection every 20 rounds.
    for _ in 0..10 {
        scene.neighbour.works().await;
    }
    let operator = Connection::open(scene.server.address(2)).await;
    let defragment = pb::DefragmentRequest {};
    let method = "/etcdserverpb.Maintenance/Defragment";
    let done = operator.unary::<_, pb::DefragmentResponse>(method, &defragment);
    soon("the store rewrites its files", done).await.unwrap();
    // Connections that end release their slots.
    drop(silent);
    let acme = soon("a connection", Connection::open(scene.acme())).await;
    soon("a put", acme.unary::<_, pb::PutResponse>(PUT, &put("k", "v"))).await.unwrap();
    scene.close(ENGINE_BYTES).await;
}

/// Requests that never become complete: 600 of almost 2 MiB each, on a few connections.
#[tokio::test(flavor = "multi_thread")]
async fn half_requests_are_bounded_in_bytes() {
    const PIECE_BYTES: usize = 64 << 10;
    let mut scene = Scene::open_without_freed_pages().await;
    let piece = Bytes::from(vec![0; PIECE_BYTES]);
    let mut sending = JoinSet::new();
    let sent = Arc::new(AtomicU64::new(0));
    for _ in 0..6 {
        let acme = Connection::open(scene.acme()).await;
        for _ in 0..100 {
            let (acme, piece, sent) = (acme.clone(), piece.clone(), Arc::clone(&sent));
            sending.spawn(async move {
                let mut call = acme.call(PUT).await.unwrap();
                let header = Bytes::copy_from_slice(&frame_header(0, RECEIVE_BYTES_MAX));
                let mut taken = call.requests.send_bytes(header, false).await;
                for _ in 1..RECEIVE_BYTES_MAX / PIECE_BYTES {
                    if taken.is_err() {
                        // A refusal is as good as any other bound.
                        break;
                    }
                    taken = call.requests.send_bytes(piece.clone(), false).await;
                    sent.fetch_add(1, Ordering::Relaxed);
                }
                std::future::pending::<()>().await;
                drop(call);
            });
        }
    }
    // Waits until the server accepts no more for a while: it has received everything, or is at its
    // limit.
    let taken = settled(&sent).await;
    eprintln!("{} MiB taken of half requests", taken * PIECE_BYTES as u64 / MIB);
    scene.neighbour.works().await;
    // As for responses: the tenant's limit of 256 MiB, and as much for buffers larger than their
    // content.
    scene.close(2 * 256 * MIB + ENGINE_BYTES).await;
    drop(sending);
}

#[tokio::test(flavor = "multi_thread")]
async fn floods_of_streams_end_their_connection_only() {
    let mut scene = Scene::open().await;
    // Requests that the client cancels at once ("rapid reset").
    let acme = Connection::open(scene.acme()).await;
    let mut made = 0;
    for _ in 0..small_or_full(10_000, 100_000) {
        let Ok(mut call) = acme.call(RANGE).await else { break };
        call.requests.reset();
        made += 1;
    }
    eprintln!("{made} requests made and taken back");
    scene.neighbour.works().await;

    // Headers without end.
    let acme = Connection::open(scene.acme()).await;
    let mut huge = grpc_request(RANGE);
    for number in 0..1_000 {
        let name: http::HeaderName = format!("x-{number}").parse().unwrap();
        huge.headers_mut().insert(name, "v".repeat(1_000).parse().unwrap());
    }
    let status = match acme.call_with(huge).await {
        Ok(call) => call.answers.status().await,
        Err(error) => Status::unavailable(error.to_string()),
    };
    assert_ne!(status.code(), Code::Ok);

    // Many streams that stay open and send nothing.
    let acme = Connection::open(scene.acme()).await;
    let mut open = Vec::new();
    for _ in 0..20_000 {
        match acme.call(PUT).await {
            Ok(call) => open.push(call),
            Err(_) => break,
        }
    }
    scene.neighbour.works().await;
    // 16 KiB for each stream: its HTTP/2 state and the task that waits for its request.
    scene.close(20_000 * (16 << 10) + 32 * MIB).await;
    drop(open);
}
