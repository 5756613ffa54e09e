//! Requests that are malformed, too large, or for methods that do not exist.

use std::io::Write as _;

use bytes::Bytes;
use prost::Message;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_tests::client::{Connection, frame_header, framed, grpc_request};
use tonic::{Code, Status};

use super::scene::{DELETE_RANGE, ENGINE_BYTES, PUT, RANGE, RECEIVE_BYTES_MAX, Scene, TXN, WATCH, put, range};

#[tokio::test(flavor = "multi_thread")]
async fn malformed_requests_have_etcds_answer() {
    let scene = Scene::open().await;
    let acme = Connection::open(scene.acme()).await;
    // Field 1, length-delimited, 100 bytes, of which none follow.
    let cut_off = framed(&[0x0a, 100]);
    // Wire type 7 does not exist.
    let no_protobuf = framed(&[0x0f, 0xff, 0xff]);
    let unary = [
        RANGE,
        PUT,
        DELETE_RANGE,
        TXN,
        "/etcdserverpb.KV/Compact",
        "/etcdserverpb.KV/RangeStream",
        "/etcdserverpb.Lease/LeaseGrant",
        "/etcdserverpb.Lease/LeaseRevoke",
        "/etcdserverpb.Lease/LeaseTimeToLive",
        "/etcdserverpb.Maintenance/Alarm",
        "/etcdserverpb.Maintenance/HashKV",
        "/etcdserverpb.Cluster/MemberList",
    ];
    for method in unary.into_iter().chain([WATCH, "/etcdserverpb.Lease/LeaseKeepAlive"]) {
        for body in [&cut_off, &no_protobuf] {
            let status = acme.status_of(method, body.clone()).await;
            assert_eq!(status.code(), Code::Internal, "{method}: {status:?}");
            assert!(status.message().starts_with("grpc: error unmarshalling request: "), "{method}: {status:?}");
        }
    }
    // Txns nested deeper than any protobuf library decodes.
    let mut nested = Vec::new();
    for _ in 0..10_000 {
        nested = pb_field(2, &pb_field(4, &nested));
    }
    let status = acme.status_of(TXN, framed(&nested)).await;
    assert_eq!(status.code(), Code::Internal, "{status:?}");
    scene.close(ENGINE_BYTES).await;
}

/// Encodes a length-delimited protobuf field.
fn pb_field(number: u32, body: &[u8]) -> Vec<u8> {
    let mut field = Vec::with_capacity(body.len() + 6);
    prost::encoding::encode_key(number, prost::encoding::WireType::LengthDelimited, &mut field);
    prost::encoding::encode_varint(body.len() as u64, &mut field);
    field.extend_from_slice(body);
    field
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_framing_has_etcds_answer() {
    let scene = Scene::open().await;
    let acme = Connection::open(scene.acme()).await;
    let frame = |flag: u8, length: usize, body: &[u8]| Bytes::from([&frame_header(flag, length), body].concat());
    let too_large = |length: usize| {
        let text = format!("grpc: received message larger than max ({length} vs. {RECEIVE_BYTES_MAX})");
        (Code::ResourceExhausted, text)
    };
    for method in [RANGE, PUT, TXN, WATCH] {
        // The length alone is enough for a refusal: the message never comes.
        for length in [RECEIVE_BYTES_MAX + 1, 1 << 30, u32::MAX as usize] {
            let status = acme.status_of(method, frame(0, length, b"")).await;
            assert_eq!((status.code(), status.message().to_string()), too_large(length), "{method}");
        }
        // Flags that mean neither "plain" nor "compressed". The last case says "compressed", but
        // names no algorithm.
        for flag in [2, 255, 1] {
            let status = acme.status_of(method, frame(flag, 3, b"abc")).await;
            assert_eq!(status.code(), Code::Internal, "{method}, flag {flag}: {status:?}");
        }
        // The request ends inside a frame header, or inside a message.
        for body in [&b"\0\0\0"[..], b"\0\0\0\0\x09abc"] {
            let status = acme.status_of(method, Bytes::from_static(body)).await;
            assert_eq!(status.code(), Code::Internal, "{method}, {body:?}: {status:?}");
        }
    }
    scene.close(ENGINE_BYTES).await;
}

/// 2 GiB of zeros, compressed to 2 MiB.
fn bomb() -> Vec<u8> {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    let zeros = vec![0; 1 << 20];
    while gzip.get_ref().len() < RECEIVE_BYTES_MAX - (64 << 10) {
        gzip.write_all(&zeros).unwrap();
    }
    gzip.finish().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn compression_is_known_and_bounded() {
    let scene = Scene::open().await;
    let acme = Connection::open(scene.acme()).await;
    let compressed = async |encoding: &str, body: &[u8]| {
        let mut request = grpc_request(PUT);
        request.headers_mut().insert("grpc-encoding", encoding.parse().unwrap());
        let mut call = acme.call_with(request).await.unwrap();
        let _ = call.requests.send_bytes([&frame_header(1, body.len()), body].concat().into(), true).await;
        call.answers.status().await
    };
    for unknown in ["zstd", "snappy", "no such thing"] {
        let status = compressed(unknown, b"abc").await;
        let text = format!("grpc: Decompressor is not installed for grpc-encoding \"{unknown}\"");
        assert_eq!((status.code(), status.message()), (Code::Unimplemented, text.as_str()));
    }
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&put("k", "v").encode_to_vec()).unwrap();
    assert_eq!(compressed("gzip", &gzip.finish().unwrap()).await.code(), Code::Ok);
    assert_eq!(compressed("gzip", b"this is not gzip").await.code(), Code::Internal);
    // The server unpacks no more than the largest message.
    let bomb = bomb();
    for _ in 0..8 {
        let status = compressed("gzip", &bomb).await;
        assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
    }
    scene.close(ENGINE_BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_does_not_exist_is_said_not_to() {
    let scene = Scene::open().await;
    let acme = Connection::open(scene.acme()).await;
    for (method, text) in [
        ("/etcdserverpb.KV/Nope", "unknown method Nope for service etcdserverpb.KV"),
        ("/etcdserverpb.Watch/", "unknown method  for service etcdserverpb.Watch"),
        ("/no.Such/Range", "unknown service no.Such"),
    ] {
        let status = acme.status_of(method, framed(b"")).await;
        assert_eq!((status.code(), status.message()), (Code::Unimplemented, text), "{method}");
    }
    let mut wrong = grpc_request(RANGE);
    wrong.headers_mut().insert("content-type", "text/plain".parse().unwrap());
    let status = acme.call_with(wrong).await.unwrap().answers.status().await;
    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    let mut wrong = grpc_request(RANGE);
    *wrong.method_mut() = http::Method::GET;
    let status = acme.call_with(wrong).await.unwrap().answers.status().await;
    assert_eq!(status.code(), Code::Internal, "{status:?}");
    scene.close(ENGINE_BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_beyond_the_limits_have_etcds_answer() {
    let scene = Scene::open().await;
    let acme = Connection::open(scene.acme()).await;
    async fn status(acme: &Connection, method: &str, message: &impl Message) -> Status {
        acme.status_of(method, framed(&message.encode_to_vec())).await
    }
    let is = |status: Status, code: Code, text: &str| assert_eq!((status.code(), status.message()), (code, text));

    let op = |request| pb::RequestOp { request: Some(request) };
    use pb::request_op::Request;
    let no_key = "etcdserver: key is not provided";
    let compare_nothing = pb::TxnRequest { compare: vec![pb::Compare::default()], ..Default::default() };
    let put_nothing = op(Request::RequestPut(put("", "v")));
    let txn_nothing = pb::TxnRequest { failure: vec![put_nothing], ..Default::default() };
    is(status(&acme, RANGE, &range("")).await, Code::InvalidArgument, no_key);
    is(status(&acme, "/etcdserverpb.KV/RangeStream", &range("")).await, Code::InvalidArgument, no_key);
    is(status(&acme, PUT, &put("", "v")).await, Code::InvalidArgument, no_key);
    is(status(&acme, DELETE_RANGE, &pb::DeleteRangeRequest::default()).await, Code::InvalidArgument, no_key);
    is(status(&acme, TXN, &compare_nothing).await, Code::InvalidArgument, no_key);
    is(status(&acme, TXN, &txn_nothing).await, Code::InvalidArgument, no_key);
    let empty_op = pb::TxnRequest { success: vec![pb::RequestOp::default()], ..Default::default() };
    is(status(&acme, TXN, &empty_op).await, Code::InvalidArgument, "etcdserver: key not found");

    // 128 operations pass. A nested txn may have that many, less those of the txn around it.
    let puts = |n: usize| (0..n).map(|n| op(Request::RequestPut(put(format!("op{n}"), "v")))).collect::<Vec<_>>();
    let txn = |success| pb::TxnRequest { success, ..Default::default() };
    let too_many = "etcdserver: too many operations in txn request";
    is(status(&acme, TXN, &txn(puts(128))).await, Code::Ok, "");
    is(status(&acme, TXN, &txn(puts(129))).await, Code::InvalidArgument, too_many);
    let nested = |inner| txn(vec![op(Request::RequestTxn(txn(puts(inner))))]);
    is(status(&acme, TXN, &nested(127)).await, Code::Ok, "");
    is(status(&acme, TXN, &nested(128)).await, Code::InvalidArgument, too_many);
    let twice = [puts(1), puts(1)].concat();
    is(status(&acme, TXN, &txn(twice)).await, Code::InvalidArgument, "etcdserver: duplicate key given in txn request");
    // 80,000 operations in nested txns, each of which stays below the limit.
    let mut many = txn(vec![]);
    for group in 0..1_000 {
        let puts = (0..80).map(|n| op(Request::RequestPut(put(format!("{group}/{n}"), "")))).collect();
        many.success.push(op(Request::RequestTxn(txn(puts))));
    }
    is(status(&acme, TXN, &many).await, Code::InvalidArgument, too_many);

    // The largest put that etcd accepts, and one byte more.
    let sized = |bytes: usize| {
        // Seven bytes are the key's field and the tag and length of the value's.
        let request = put("k", vec![b'v'; bytes - 7]);
        assert_eq!(request.encoded_len(), bytes);
        request
    };
    is(status(&acme, PUT, &sized(1_572_847)).await, Code::Ok, "");
    for bytes in [1_572_848, RECEIVE_BYTES_MAX] {
        is(status(&acme, PUT, &sized(bytes)).await, Code::InvalidArgument, "etcdserver: request is too large");
    }
    let text = format!("grpc: received message larger than max ({} vs. {RECEIVE_BYTES_MAX})", RECEIVE_BYTES_MAX + 1);
    is(status(&acme, PUT, &sized(RECEIVE_BYTES_MAX + 1)).await, Code::ResourceExhausted, &text);

    let grant = pb::LeaseGrantRequest { ttl: 9_000_000_001, id: 0 };
    is(
        status(&acme, "/etcdserverpb.Lease/LeaseGrant", &grant).await,
        Code::OutOfRange,
        "etcdserver: too large lease TTL",
    );
    scene.close(ENGINE_BYTES).await;
}
