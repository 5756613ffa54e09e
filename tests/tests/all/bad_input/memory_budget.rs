//! A member with the least memory delays or refuses, and its peak stays below that memory.
//!
//! The member learns its memory from `ulimit -d`. That limit counts address space too, so the test
//! lifts it after the start and reads the resident peak instead.

use std::net::SocketAddr;
use std::process::Command;

use bytes::Bytes;
use futures::future::join_all;
use prost::Message as _;
use rustix::process::{Pid, Resource, getrlimit, prlimit};
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_etcd_shim::wire::{RangeResponse, WatchResponse};
use tenure_tests::client::{Call, Connection, DEFAULT_WINDOW_BYTES, framed};
use tenure_tests::server::Server;
use tenure_tests::{child, small_or_full};
use tonic::Code;

use super::scene::{MIB, PUT, RANGE, Scene, TXN, WATCH, create, everything, put, range, soon};
use super::unread::{fill, unread};

const LEAST_MIB: u64 = 256;

async fn open(memory_mib: u64) -> Scene {
    Scene::open_on(|data_dir| {
        let pid_file = data_dir.with_extension("pid");
        let script = format!("echo $$ > \"$0\" && ulimit -S -d {} && exec \"$@\"", memory_mib << 10);
        let mut command = Command::new("sh");
        command.args(["-c", &script]).arg(&pid_file).arg(child::program("tenured")).arg("--election-timeout=50000");
        let server = Server::spawn(command, data_dir, &["acme", "globex", "initech"]);
        let pid = std::fs::read_to_string(pid_file).unwrap().trim().parse().unwrap();
        prlimit(Pid::from_raw(pid), Resource::Data, getrlimit(Resource::Data)).unwrap();
        server
    })
    .await
}

async fn close(scene: Scene, memory_mib: u64) {
    let left_bytes = memory_mib * MIB - scene.resident_before;
    scene.close(left_bytes).await;
}

fn watch(key: impl Into<Bytes>) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: key.into(), ..Default::default() }
}

/// Sends so many puts of 1 MiB at once. Returns how many were applied; the others were refused.
async fn flood(address: SocketAddr, puts: usize) -> usize {
    let request = framed(&put("flood", vec![b'v'; 1 << 20]).encode_to_vec());
    let one = async |_| {
        let status = Connection::open(address).await.status_of(PUT, request.clone()).await;
        let is_refused =
            (status.code(), status.message()) == (Code::ResourceExhausted, "etcdserver: too many requests");
        assert!(is_refused || status.code() == Code::Ok, "{status}");
        usize::from(!is_refused)
    };
    soon("all puts are answered", join_all((0..puts).map(one))).await.into_iter().sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_lists_and_watches_and_a_flood_of_puts_fit_together() {
    for memory_mib in small_or_full(&[LEAST_MIB][..], &[LEAST_MIB, 512, 1_024]).iter().copied() {
        let scene = open(memory_mib).await;
        let (tenants, mut held) = ([scene.acme(), scene.server.address(2)], Vec::new());
        for address in tenants {
            fill(&Connection::open(address).await, 32).await;
        }
        let history = create(pb::WatchCreateRequest { range_end: "\0".into(), start_revision: 2, ..watch("\0") });
        for address in tenants {
            held.extend(unread(address, RANGE, &everything(), 30, true).await);
            held.extend(unread(address, WATCH, &history, 180, false).await);
        }
        let applied = join_all(tenants.map(|address| flood(address, 150))).await;
        assert!(applied.iter().sum::<usize>() > 0);

        drop(held);
        let (acme, page) = (Connection::open(scene.acme()).await, pb::RangeRequest { limit: 16, ..everything() });
        let page: RangeResponse = soon("a list", acme.unary(RANGE, &page)).await.unwrap();
        assert_eq!(page.kvs.keys(), 16);
        close(scene, memory_mib).await;
    }
}

/// Each stream watches a key of its own, so that the queues share nothing.
#[tokio::test(flavor = "multi_thread")]
async fn the_queues_of_all_watch_streams_share_one_limit_and_lose_nothing() {
    const STREAMS: usize = 64;
    const PUTS: usize = 5;
    let scene = open(LEAST_MIB).await;
    let (writer, mut calls) = (Connection::open(scene.acme()).await, Vec::new());
    for number in 0..STREAMS {
        let acme = Connection::open_with_window(scene.acme(), DEFAULT_WINDOW_BYTES).await;
        calls.push(acme.watch(pb::WatchCreateRequest { prev_kv: true, ..watch(number.to_string()) }).await.0);
    }
    let value = Bytes::from(vec![b'v'; 512 << 10]);
    for number in (0..STREAMS).cycle().take(STREAMS * PUTS) {
        writer.unary::<_, pb::PutResponse>(PUT, &put(number.to_string(), value.clone())).await.unwrap();
    }
    soon("all events", join_all(calls.iter_mut().map(|call| read_events(call, PUTS)))).await;
    close(scene, LEAST_MIB).await;
}

async fn read_events(call: &mut Call, events: usize) {
    let mut seen = 0;
    while seen < events {
        seen += call.answers.message::<WatchResponse>().await.unwrap().event_count();
    }
    assert_eq!(seen, events);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_stream_keeps_nothing_of_a_large_event_that_it_has_sent() {
    let scene = open(LEAST_MIB).await;
    let (acme, mut calls) = (Connection::open(scene.acme()).await, Vec::new());
    for _ in 0..300 {
        calls.push(acme.watch(watch("w")).await.0);
    }
    // The large event follows a small one, which the encoder may still have.
    for bytes in [1, 1 << 20, 1] {
        acme.unary::<_, pb::PutResponse>(PUT, &put("w", vec![b'v'; bytes])).await.unwrap();
    }
    soon("all events", join_all(calls.iter_mut().map(|call| read_events(call, 3)))).await;
    close(scene, LEAST_MIB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn open_requests_are_refused_beyond_their_share() {
    let mut scene = open(LEAST_MIB).await;
    let request = create(watch("idle")).encode_to_vec();
    let (acme, mut calls) = (Connection::open(scene.acme()).await, Vec::new());
    let refusal = loop {
        assert!(calls.len() < 1_500, "so many do not fit");
        let mut call = acme.call(WATCH).await.unwrap();
        // The refusal may come first.
        let _ = call.requests.send_bytes(framed(&request), false).await;
        match soon("an answer", call.answers.started()).await {
            Some(refusal) => break refusal,
            None => calls.push(call),
        }
    };
    assert_eq!((refusal.code(), refusal.message()), (Code::ResourceExhausted, "etcdserver: too many requests"));
    scene.neighbour.works().await;
    close(scene, LEAST_MIB).await;
}

/// The response of such a txn may be larger than the whole budget for responses.
#[tokio::test(flavor = "multi_thread")]
async fn a_txn_with_a_range_does_not_wait_until_nothing_else_is_in_flight() {
    let scene = open(LEAST_MIB).await;
    let acme = Connection::open(scene.acme()).await;
    fill(&acme, 4).await;
    let slow = Connection::open_with_window(scene.acme(), DEFAULT_WINDOW_BYTES).await;
    let mut list = slow.send(RANGE, &everything().encode_to_vec()).await.unwrap();
    assert!(soon("the response begins", list.answers.started()).await.is_none());

    let locks = pb::RangeRequest { range_end: "lock0".into(), ..range("lock/") };
    let success = vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(locks)) }];
    acme.unary::<_, pb::TxnResponse>(TXN, &pb::TxnRequest { success, ..Default::default() }).await.unwrap();
    close(scene, LEAST_MIB).await;
}
