//! The harness must measure a slow server as slow, and count only what was done.
//!
//! Two floors serve side by side, and one waits a millisecond before each response. That is a lower
//! bound for each of its calls, whatever else the machine does. There is no upper bound, because a
//! shared machine may slow down every call; so a test that needs a quick call repeats its run.

use std::time::Duration;

use tenure_benches::load::keyspace::Keyspace;
use tenure_benches::load::{self, Load, Measured, Target, Workload};
use tenure_benches::report;
use tenure_benches::servers::floor::Floor;
use tenure_etcd_shim::proto::etcdserverpb::compare::TargetUnion;
use tenure_etcd_shim::proto::etcdserverpb::kv_server::{Kv, KvServer};
use tenure_etcd_shim::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeStreamResponse, ResponseHeader, TxnRequest, TxnResponse,
};
use tenure_etcd_shim::wire::{KvRope, RangeResponse};
use tenure_storage::key_value::KeyValue;
use tonic::{Request, Response, Status};

use crate::small_or_full;

/// The planted delay, in microseconds.
const DELAY_US: u64 = 1_000;

/// Repetitions of a run until it has the wanted property. Each is longer than the one before.
const RUNS_MAX: u32 = 8;

/// Serves on a thread of its own. Returns the address.
fn serve<S: Future<Output = ()>>(server: impl FnOnce(tokio::net::TcpListener) -> S + Send + 'static) -> String {
    let (sender, address) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(async {
            let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            sender.send(socket.local_addr().unwrap().to_string()).unwrap();
            server(socket).await;
        });
    });
    address.recv().unwrap()
}

fn floor(delay: Duration) -> String {
    serve(move |socket| async move { Floor { delay }.serve(socket).await.unwrap() })
}

/// Repeats a run until it has the wanted property.
fn measure_until(load: &Load, address: &str, wanted: impl Fn(&Measured) -> bool) -> Measured {
    for run in 1..=RUNS_MAX {
        let load = Load { duration: run * load.duration, ..load.clone() };
        let measured = measure(&load, address);
        if wanted(&measured) {
            return measured;
        }
    }
    panic!("no run in {RUNS_MAX} is as wanted");
}

fn measure(load: &Load, address: &str) -> Measured {
    let target = Target { pids: vec![std::process::id()], ..Target::at("floor", address) };
    load::block_on(load::run(&target, load, &|_, _| {})).unwrap()
}

fn puts(rate: Option<f64>) -> Load {
    Load {
        workload: Workload::Put,
        clients: 4,
        connections: 2,
        keys: 100,
        value_bytes: small_or_full(100, 100_000),
        values: None,
        page_keys: 10,
        rate,
        tenants: 1,
        zipf: 1.0,
        watchers: 0,
        warm_up: Duration::from_millis(small_or_full(50, 200)),
        duration: Duration::from_millis(small_or_full(200, 800)),
        prefix: "/bench/".to_string(),
        requests: None,
        cut: None,
    }
}

#[test]
fn a_millisecond_is_seen() {
    let (quick, slow) = (floor(Duration::ZERO), floor(Duration::from_micros(DELAY_US)));
    for rate in [None, Some(200.0)] {
        let load = puts(rate);
        // A call below the delay shows that the delay of the slow floor is not the harness' own.
        let is_quick = |measured: &Measured| measured.operations > 0 && measured.latency_us.min() < DELAY_US;
        let quick = measure_until(&load, &quick, is_quick);
        let slow = measure_until(&load, &slow, |measured| measured.operations > 0);
        assert_eq!((quick.errors, slow.errors), (0, 0), "{:?} {:?}", quick.error, slow.error);
        assert!(slow.latency_us.min() >= DELAY_US, "no call is quicker than the delay: {}", slow.latency_us.min());
        let report = report::json(Workload::Put, "floor", &slow);
        for figure in ["p50_us", "p99_us", "p999_us", "max_us"] {
            let reported = report["latency"][figure].as_u64().unwrap();
            assert!(reported >= DELAY_US, "{figure} is reported as {reported}");
        }
        // Four clients that each wait a millisecond for a response finish at most four operations a
        // millisecond, and four more were open at the beginning.
        let most = 4.0 * (slow.seconds * 1e6 / DELAY_US as f64) + 4.0;
        assert!(slow.operations as f64 <= most, "{} operations in {} s", slow.operations, slow.seconds);
    }
}

/// A refused request is an error and no operation.
#[test]
fn what_is_not_done_is_an_error() {
    let load = Load {
        workload: Workload::LeaseGrant,
        clients: 1,
        connections: 1,
        keys: 10,
        value_bytes: 10,
        warm_up: Duration::ZERO,
        duration: Duration::from_millis(100),
        ..puts(None)
    };
    let measured = measure_until(&load, &floor(Duration::ZERO), |measured| {
        assert_eq!((measured.operations, measured.units), (0, 0));
        measured.errors > 0
    });
    assert!(measured.error.unwrap().contains("code 12"));
}

/// Clients know the revisions of their keys before the measurement begins, however long the list
/// takes.
#[test]
fn a_slow_list_of_revisions_fails_no_update() {
    let address = serve(|socket| async move {
        let incoming = tonic::transport::server::TcpIncoming::from(socket);
        let server = tonic::transport::Server::builder().add_service(KvServer::new(SlowList));
        server.serve_with_incoming(incoming).await.unwrap();
    });
    let load = Load {
        workload: Workload::KubeTxn,
        keys: KEYS,
        value_bytes: 10,
        warm_up: Duration::ZERO,
        duration: Duration::from_millis(100),
        ..puts(None)
    };
    for rate in [None, Some(1000.0)] {
        measure_until(&Load { rate, ..load.clone() }, &address, |measured| {
            assert_eq!(measured.errors, 0, "{:?}", measured.error);
            measured.operations > 0
        });
    }
}

const KEYS: u64 = 4;

/// The mod revision of every key of [`SlowList`], always.
const REVISION: i64 = 7;

/// A server whose lists are slow. Updates succeed if they compare with the right revision.
struct SlowList;

#[tonic::async_trait]
impl Kv for SlowList {
    async fn range(&self, _: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let space = Keyspace::new("/bench/", KEYS, 0, 1, 1, 1.0);
        let mut kvs = KvRope::default();
        for number in 0..KEYS {
            kvs.push(&KeyValue { key: &space.key(0, number), mod_revision: REVISION, ..KeyValue::default() }.encode());
        }
        Ok(Response::new(RangeResponse { kvs, ..RangeResponse::default() }))
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let compares = request.into_inner().compare;
        let succeeded = compares.iter().all(|compare| compare.target_union == Some(TargetUnion::ModRevision(REVISION)));
        let header = Some(ResponseHeader { revision: REVISION, ..ResponseHeader::default() });
        Ok(Response::new(TxnResponse { header, succeeded, ..TxnResponse::default() }))
    }

    async fn put(&self, _: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        Err(Status::unimplemented("put"))
    }

    type RangeStreamStream = tonic::codegen::tokio_stream::Empty<Result<RangeStreamResponse, Status>>;

    async fn range_stream(&self, _: Request<RangeRequest>) -> Result<Response<Self::RangeStreamStream>, Status> {
        Err(Status::unimplemented("range stream"))
    }

    async fn delete_range(&self, _: Request<DeleteRangeRequest>) -> Result<Response<DeleteRangeResponse>, Status> {
        Err(Status::unimplemented("delete range"))
    }

    async fn compact(&self, _: Request<CompactionRequest>) -> Result<Response<CompactionResponse>, Status> {
        Err(Status::unimplemented("compact"))
    }
}
