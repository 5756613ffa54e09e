//! Many watches, and watches whose events no client reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_etcd_shim::proto::etcdserverpb::watch_request::RequestUnion;
use tenure_etcd_shim::wire::WatchResponse;
use tenure_tests::client::{Call, Connection, DEFAULT_WINDOW_BYTES};
use tenure_tests::small_or_full;
use tokio::task::JoinSet;

use super::scene::{DELETE_RANGE, ENGINE_BYTES, MIB, PUT, Scene, WATCH, create, put, settled, soon};
use super::unread::{fill, unread};

#[tokio::test(flavor = "multi_thread")]
async fn a_hundred_thousand_watches_on_one_connection() {
    let watches: i64 = small_or_full(10_000, 100_000);
    let scene = Scene::open().await;
    let acme = Connection::open(scene.acme()).await;
    let Call { mut requests, mut answers } = acme.call(WATCH).await.unwrap();
    let creating = tokio::spawn(async move {
        for number in 0..watches {
            let key = format!("watched/{number:06}");
            let range_end = Bytes::from(format!("watched/{number:06}/"));
            let watch = pb::WatchCreateRequest { key: key.into(), range_end, ..Default::default() };
            requests.send(&create(watch)).await.unwrap();
        }
        requests
    });
    for number in 0..watches {
        let created: WatchResponse = soon("a watch is created", answers.message()).await.unwrap();
        assert_eq!((created.watch_id, created.created, created.canceled), (number, true, false));
    }
    for number in [0, 777, watches - 1] {
        let put = put(format!("watched/{number:06}"), "v");
        acme.unary::<_, pb::PutResponse>(PUT, &put).await.unwrap();
        let event: WatchResponse = soon("the watch tells", answers.message()).await.unwrap();
        assert_eq!((event.watch_id, event.event_count()), (number, 1));
    }
    let mut requests = creating.await.unwrap();
    let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
    requests.send(&pb::WatchRequest { request_union: Some(progress) }).await.unwrap();
    let progress: WatchResponse = soon("progress", answers.message()).await.unwrap();
    assert_eq!((progress.watch_id, progress.header.unwrap().revision), (-1, 4));
    // 2 KiB for each watch: its two keys stand in the watcher, its group and the index of ranges.
    // The third KiB is for the blocks that the allocator keeps after they grew, a share that
    // differs from run to run.
    scene.close(watches.cast_unsigned() * 3072 + 32 * MIB).await;
}

// A kube-apiserver has a stream for each resource, so these are most of a control plane's memory.
#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_idle_watch_streams() {
    let scene = Scene::open().await;
    let (mut connections, mut calls) = (Vec::new(), Vec::new());
    for _ in 0..small_or_full(25, 100) {
        let acme = Connection::open(scene.acme()).await;
        for number in 0..100 {
            let watch = pb::WatchCreateRequest { key: format!("watched/{number}").into(), ..Default::default() };
            calls.push(acme.watch(watch).await.0);
        }
        connections.push(acme);
    }
    scene.close(calls.len() as u64 * (13 << 10)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_are_created_no_faster_than_their_client_reads() {
    let watches: i64 = small_or_full(40_000, 100_000);
    let scene = Scene::open().await;
    // A window that some thousand responses fit into.
    let acme = Connection::open_with_window(scene.acme(), DEFAULT_WINDOW_BYTES).await;
    let Call { mut requests, mut answers } = acme.call(WATCH).await.unwrap();
    let sent = Arc::new(AtomicU64::new(0));
    let counting = Arc::clone(&sent);
    let creating = tokio::spawn(async move {
        for number in 0..watches {
            let watch = pb::WatchCreateRequest { key: format!("{number:0256}").into(), ..Default::default() };
            requests.send(&create(watch)).await.unwrap();
            counting.fetch_add(1, Ordering::Relaxed);
        }
        requests
    });
    // Waits until the server accepts no more for a while. The length of the wait does not matter:
    // in neither case do all requests fit.
    let before = settled(&sent).await;
    assert!(before < watches.cast_unsigned(), "the server stops reading when its answers are not read");
    for number in 0..watches {
        let created: WatchResponse = soon("a watch is created", answers.message()).await.unwrap();
        assert_eq!((created.watch_id, created.created), (number, true));
    }
    drop(creating.await.unwrap());
    // The same bound as in the test above, for keys of 256 bytes.
    scene.close(watches.cast_unsigned() * 3072 + 32 * MIB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_that_nobody_reads_cost_their_queue_and_lose_nothing() {
    const STREAMS: u64 = 16;
    let puts: i64 = small_or_full(48, 256);
    let mut scene = Scene::open().await;
    let writer = Connection::open(scene.acme()).await;
    let mut unread = Vec::new();
    for number in 0..STREAMS {
        let acme = Connection::open_with_window(scene.acme(), DEFAULT_WINDOW_BYTES).await;
        // Each stream has a range of its own, so that it shares nothing with the other streams.
        let range_end = Bytes::from(format!("x{number}"));
        let watch = pb::WatchCreateRequest { key: "w".into(), range_end, prev_kv: true, ..Default::default() };
        unread.push(acme.watch(watch).await.0);
    }
    scene.measure_from_here();
    // The events have twice the bytes that are written, because each carries the previous value.
    for number in 0..puts {
        let value = vec![b'a' + u8::try_from(number % 26).unwrap(); 1 << 20];
        writer.unary::<_, pb::PutResponse>(PUT, &put("w", value)).await.unwrap();
    }
    scene.neighbour.works().await;
    let growth = scene.server.peak_bytes() - scene.resident_before;
    // Each stream may have a queue of 4 MiB and one response on its way in pieces.
    let allowed = STREAMS * (4 + 4) * MIB + ENGINE_BYTES;
    assert!(growth <= allowed, "{} MiB", growth / MIB);
    // A client that reads late still receives everything, in order.
    let mut late = unread.pop().unwrap();
    drop(unread);
    let mut seen = 0;
    while seen < puts {
        let response: WatchResponse = soon("events", late.answers.message()).await.unwrap();
        seen += response.event_count() as i64;
        assert!(response.header.unwrap().revision > seen, "no event is missing in front of it");
    }
    assert_eq!(seen, puts);
    scene.close(allowed).await;
}

/// The same with many streams, each with a first response that is larger than its window.
#[tokio::test(flavor = "multi_thread")]
async fn many_watches_that_nobody_reads_are_bounded_in_bytes() {
    let mut scene = Scene::open().await;
    let unread = unread_watches(&scene, pb::WatchCreateRequest { key: "w".into(), ..Default::default() }, 1_200).await;

    scene.measure_from_here();
    let writer = Connection::open(scene.acme()).await;
    for _ in 0..16 {
        writer.unary::<_, pb::PutResponse>(PUT, &put("w", vec![b'v'; 1 << 20])).await.unwrap();
    }
    scene.neighbour.works().await;
    scene.close(2 * 256 * MIB + ENGINE_BYTES).await;
    drop(unread);
}

/// Events that a watch reads from the past are shared with no other watch. The clients read that
/// their watch was created, and none of its events.
#[tokio::test(flavor = "multi_thread")]
async fn watches_of_the_past_that_nobody_reads_are_bounded_in_bytes() {
    const PUTS: usize = 12;
    let mut scene = Scene::open().await;
    fill(&Connection::open(scene.acme()).await, PUTS).await;
    scene.measure_from_here();
    let everything = pb::WatchCreateRequest { start_revision: 2, ..watch_everything() };
    let mut unread = unread_watches(&scene, everything, 600).await;

    for _ in 0..3 {
        scene.neighbour.works().await;
    }
    let mut late = unread.pop().unwrap();
    drop(unread);
    let mut seen = 0;
    while seen < PUTS {
        let response: WatchResponse = soon("events", late.answers.message()).await.unwrap();
        seen += response.event_count();
    }
    scene.close(2 * 256 * MIB + ENGINE_BYTES).await;
}

/// The events of a watch response. [`WatchResponse`] copies all earlier events for each one that it
/// decodes, which blocks the test's threads for half a minute at 100 MiB.
#[derive(prost::Message)]
struct LargeResponse {
    #[prost(bytes = "bytes", repeated, tag = "11")]
    events: Vec<Bytes>,
}

/// One delete removes all keys of a tenant. Each watcher that wants the previous values has to read
/// them for itself.
#[tokio::test(flavor = "multi_thread")]
async fn watchers_of_a_revision_that_replaced_very_much_are_served_one_after_the_other() {
    const STREAMS: usize = 12;
    let keys = small_or_full(24, 200);
    let mut scene = Scene::open().await;
    let acme = Connection::open(scene.acme()).await;
    fill(&acme, keys).await;
    let unread = unread_watches(&scene, pb::WatchCreateRequest { prev_kv: true, ..watch_everything() }, STREAMS).await;

    scene.measure_from_here();
    let delete = pb::DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: false };
    soon("a delete", acme.unary::<_, pb::DeleteRangeResponse>(DELETE_RANGE, &delete)).await.unwrap();
    for _ in 0..3 {
        scene.neighbour.works().await;
    }
    // A stream that was read makes way for the next one. The order is up to the server.
    let reads = unread.into_iter().map(|mut call| async move {
        let response: LargeResponse = soon("the delete", call.answers.message()).await.unwrap();
        assert_eq!(response.events.len(), keys);
    });
    reads.collect::<JoinSet<()>>().join_all().await;
    scene.neighbour.works().await;
    // Two streams have events on their way, each as events and as bytes. The rest is memory that
    // the allocator has kept from earlier streams. All streams at once would need 12 times 200 MiB.
    scene.close(5 * 256 * MIB + ENGINE_BYTES).await;
}

fn watch_everything() -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() }
}

/// Creates a watch on so many streams, and reads nothing but the confirmations.
async fn unread_watches(scene: &Scene, watch: pb::WatchCreateRequest, streams: usize) -> Vec<Call> {
    let mut unread = unread(scene.acme(), WATCH, &create(watch), streams, false).await;
    for call in &mut unread {
        let created: WatchResponse = soon("a watch", call.answers.message()).await.unwrap();
        assert!(created.created);
    }
    unread
}
