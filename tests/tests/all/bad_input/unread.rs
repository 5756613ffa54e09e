//! Responses that no client reads, and small requests that cost much.

use std::net::SocketAddr;

use bytes::Bytes;
use prost::Message;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_etcd_shim::wire::RangeResponse;
use tenure_tests::client::{Call, Connection, DEFAULT_WINDOW_BYTES, framed};
use tenure_tests::small_or_full;
use tonic::Code;

use super::scene::{ENGINE_BYTES, MIB, PUT, RANGE, Scene, TXN, WATCH, everything, put, range, soon};

/// Fills `acme` with this many values of 512 KiB.
pub(crate) async fn fill(acme: &Connection, values: usize) {
    for number in 0..values {
        acme.unary::<_, pb::PutResponse>(PUT, &put(format!("big/{number}"), vec![b'v'; 512 << 10])).await.unwrap();
    }
}

/// Starts this many calls with the same request, on a few connections, and reads no response. `end`
/// tells whether the client closes its side after the request.
pub(crate) async fn unread(
    address: SocketAddr,
    method: &str,
    request: &impl Message,
    calls: usize,
    end: bool,
) -> Vec<Call> {
    const CONNECTIONS: usize = 6;
    let request = framed(&request.encode_to_vec());
    let mut unread = Vec::new();
    for _ in 0..CONNECTIONS {
        let connection = Connection::open_with_window(address, DEFAULT_WINDOW_BYTES).await;
        for _ in 0..calls / CONNECTIONS {
            let mut call = connection.call(method).await.unwrap();
            call.requests.send_bytes(request.clone(), end).await.unwrap();
            unread.push(call);
        }
    }
    unread
}

/// 300 calls of 8 MiB each.
async fn unread_ranges_are_bounded(method: &str) {
    let mut scene = Scene::open().await;
    fill(&Connection::open(scene.acme()).await, 16).await;
    scene.measure_from_here();
    let mut unread = unread(scene.acme(), method, &everything(), 300, true).await;
    // Each call begins its response, or is refused because the other responses leave no capacity.
    let mut refused = 0;
    for call in &mut unread {
        if let Some(status) = soon("an answer", call.answers.started()).await {
            let text = "etcdserver: request timed out";
            assert_eq!((status.code(), status.message()), (Code::Unavailable, text));
            refused += 1;
        }
    }
    assert!(refused > 0, "2.4 GiB do not fit");
    scene.neighbour.works().await;
    // Clients that leave release the bytes of their responses.
    drop(unread);
    let acme = Connection::open(scene.acme()).await;
    let read = soon("a range", acme.unary::<_, RangeResponse>(RANGE, &everything())).await.unwrap();
    assert_eq!(read.count, 16);
    // 256 MiB of responses in flight are the tenant's limit. The second share is for the copy in
    // the connection's output buffer.
    scene.close(2 * 256 * MIB + ENGINE_BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ranges_that_nobody_reads_are_bounded_in_bytes() {
    unread_ranges_are_bounded(RANGE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streamed_ranges_that_nobody_reads_are_bounded_in_bytes() {
    unread_ranges_are_bounded("/etcdserverpb.KV/RangeStream").await;
}

/// Sends a request many times, on a few connections whose client has no window for responses.
/// Returns the open calls and the number of refused ones.
async fn refused_of_many(address: SocketAddr, method: &str, request: &impl Message, calls: usize) -> (Vec<Call>, u64) {
    // Fewer than a connection may have open. Further ones would wait on the client's side.
    const CALLS_OF_ONE: usize = 1_000;
    let request = framed(&request.encode_to_vec());
    let mut unread = Vec::new();
    for _ in 0..calls.div_ceil(CALLS_OF_ONE) {
        let connection = Connection::open_with_window(address, 1 << 10).await;
        for _ in 0..calls.min(CALLS_OF_ONE) {
            let mut call = connection.call(method).await.unwrap();
            call.requests.send_bytes(request.clone(), true).await.unwrap();
            unread.push(call);
        }
    }
    let mut refused = 0;
    for call in &mut unread {
        refused += u64::from(soon("an answer", call.answers.started()).await.is_some());
    }
    (unread, refused)
}

/// A server that was paused for a moment finds hundreds of requests that their clients have
/// cancelled meanwhile. Those clients wait for another response on the same connection.
#[tokio::test(flavor = "multi_thread")]
async fn many_requests_given_up_at_once_end_no_connection() {
    let scene = Scene::open().await;
    let acme = Connection::open(scene.acme()).await;
    acme.unary::<_, pb::PutResponse>(PUT, &put("k", "v")).await.unwrap();
    let watch = acme.call(WATCH).await.unwrap();
    scene.server.pause(true);
    let mut given_up = Vec::new();
    for _ in 0..400 {
        given_up.push(acme.call(RANGE).await.unwrap());
        // The request's headers must be on their way before the client cancels it.
        tokio::task::yield_now().await;
    }
    given_up.iter_mut().for_each(|call| call.requests.reset());
    scene.server.pause(false);
    for _ in 0..10 {
        soon("a put", acme.unary::<_, pb::PutResponse>(PUT, &put("k", "v"))).await.unwrap();
    }
    drop((watch, given_up));
    scene.close(ENGINE_BYTES).await;
}

/// Responses of 60,000 bytes, thousands of times. Each is too small to be counted by itself.
#[tokio::test(flavor = "multi_thread")]
async fn small_answers_that_nobody_reads_are_bounded_in_bytes() {
    let calls: usize = small_or_full(6_000, 16_000);
    let mut scene = Scene::open().await;
    let acme = Connection::open(scene.acme()).await;
    acme.unary::<_, pb::PutResponse>(PUT, &put("k", vec![b'v'; 60_000])).await.unwrap();
    scene.measure_from_here();
    let (unread, refused) = refused_of_many(scene.acme(), RANGE, &range("k"), calls).await;
    assert!(refused > 0, "more than 256 MiB do not fit");
    scene.neighbour.works().await;
    drop(unread);
    soon("a range", acme.unary::<_, RangeResponse>(RANGE, &range("k"))).await.unwrap();
    // The tenant's limit for responses in flight, and what a request costs whatever its size.
    scene.close(256 * MIB + calls as u64 * (12 << 10) + ENGINE_BYTES).await;
}

/// Txns of three hundred bytes with responses of ten million bytes, 2,000 times, through the log.
/// One entry has capacity for all of them.
#[tokio::test(flavor = "multi_thread")]
async fn txns_that_answer_far_more_than_they_say_are_bounded_in_bytes() {
    use pb::request_op::Request;
    let mut scene = Scene::open().await;
    let acme = Connection::open(scene.acme()).await;
    acme.unary::<_, pb::PutResponse>(PUT, &put("k", vec![b'v'; 1_500_000])).await.unwrap();
    scene.measure_from_here();
    let op = |request| pb::RequestOp { request: Some(request) };
    let mut success = vec![op(Request::RequestPut(put("a", "b")))];
    success.extend((0..7).map(|_| op(Request::RequestRange(range("k")))));
    let txn = pb::TxnRequest { success, ..Default::default() };
    let (unread, refused) = refused_of_many(scene.acme(), TXN, &txn, 2_000).await;
    assert!(refused > 0, "20 GiB do not fit");
    scene.neighbour.works().await;
    drop(unread);
    soon("a put", acme.unary::<_, pb::PutResponse>(PUT, &put("k", "v"))).await.unwrap();
    // One share for responses that wait to be fetched, one for those being sent, and one for copies
    // in the connections' output buffers.
    scene.close(3 * 256 * MIB + ENGINE_BYTES).await;
}

/// Puts of few bytes in the log that write a large value again, hundreds of times. Some carry the
/// value. That hands the work from raft's thread to the apply thread, which then lags, so that its
/// batches are as large as they can be.
#[tokio::test(flavor = "multi_thread")]
async fn puts_that_write_more_than_they_carry_are_bounded_in_bytes() {
    let mut scene = Scene::open().await;
    let acme = Connection::open(scene.acme()).await;
    let whole = put("k", vec![b'v'; 1_500_000]);
    acme.unary::<_, pb::PutResponse>(PUT, &whole).await.unwrap();
    scene.measure_from_here();
    let again = pb::PutRequest { key: Bytes::from("k"), ignore_value: true, ..Default::default() };
    let [whole, again] = [whole, again].map(|put| framed(&put.encode_to_vec()));
    let mut calls = Vec::new();
    for number in 0..small_or_full(400, 1_000) {
        let mut call = acme.call(PUT).await.unwrap();
        let request = if number % 200 == 0 { &whole } else { &again };
        call.requests.send_bytes(request.clone(), true).await.unwrap();
        calls.push(call);
    }
    for call in &mut calls {
        let refusal = soon("an answer", call.answers.started()).await;
        assert!(refusal.is_none(), "they wait, for as long as it takes: {refusal:?}");
    }
    scene.neighbour.works().await;
    // The second share is for write buffers that are being flushed, and for apply batches.
    scene.close(ENGINE_BYTES + 128 * MIB).await;
}

/// A txn is small, but its ranges read much. The limit on operations holds for each level of
/// nesting, so that 64 nested txns of 64 ranges are possible. The test uses 16 of 16, to spare the
/// machine if the bound does not hold.
#[tokio::test(flavor = "multi_thread")]
async fn a_txn_of_many_ranges_is_bounded_in_bytes() {
    use pb::request_op::Request;
    let mut scene = Scene::open().await;
    let acme = Connection::open(scene.acme()).await;
    fill(&acme, 16).await;
    scene.measure_from_here();
    let ranges = |n: usize| pb::TxnRequest {
        success: vec![pb::RequestOp { request: Some(Request::RequestRange(everything())) }; n],
        ..Default::default()
    };
    let nested = pb::TxnRequest {
        success: vec![pb::RequestOp { request: Some(Request::RequestTxn(ranges(16))) }; 16],
        ..Default::default()
    };
    // One txn only reads, the other goes through the log. Their responses would be 1 and 2 GiB.
    for txn in [ranges(128), nested] {
        let status = soon("an answer", acme.status_of(TXN, framed(&txn.encode_to_vec()))).await;
        let text = "etcdserver: request is too large";
        assert_eq!((status.code(), status.message()), (Code::InvalidArgument, text));
        scene.neighbour.works().await;
    }
    scene.close(2 * 256 * MIB + ENGINE_BYTES).await;
}
