//! The hot paths of a busy member, one by one: a batch of kube txns is applied, the response of a
//! range is assembled, an event is encoded for its watchers, a key is escaped, commands are
//! appended to the log and pass through a member.
//!
//! `cargo bench -p tenure-benches --bench hot`. Data goes to `TENURE_BENCH_DIR` (default: the
//! temporary directory). Use it to compare two commits on one machine, and `make bench` to compare
//! servers.

use std::hint::black_box;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use tenure_etcd_shim::wire::{KvRope, RangeResponse, encode_events};
use tenure_raft_server::{
    BOOTSTRAP_INDEX, CommittedEntry, Conf, Config, EngineLog, LogStore, LogWrite, NoPeers, Position, Snapshotter,
};
use tenure_storage::fuzz::{escape, unescape};
use tenure_storage::key_value::KeyValue;
use tenure_storage::{
    Command, Compare, CompareResult, CompareTarget, Envelope, Event, EventKind, Fault, KeyRange, NoObserver,
    PutRequest, RangeRequest, RocksEngine, RocksOptions, StateMachine, TenantCommand, TenantId, TxnOp, TxnRequest,
};

const KEYS: usize = 10_000;
const VALUE_BYTES: usize = 1 << 10;
/// Commands in an apply batch of a busy member.
const BATCH: usize = 64;
const TENANT: TenantId = TenantId(1);

fn bench_dir() -> tempfile::TempDir {
    let root = std::env::var_os("TENURE_BENCH_DIR").map_or_else(std::env::temp_dir, PathBuf::from);
    tempfile::tempdir_in(root).expect("a directory for the bench")
}

fn key(number: usize) -> Bytes {
    format!("/registry/pods/namespace/pod-{number:08}").into()
}

fn put(number: usize) -> PutRequest {
    let value = vec![u8::try_from(number % 251).unwrap_or(0); VALUE_BYTES];
    PutRequest::new(key(number), value)
}

fn envelope(command: Command) -> Bytes {
    Envelope::new(TENANT, 1, command).encode()
}

/// An update of kube-apiserver, but with a compare that holds for any revision of the key.
fn kube_txn(number: usize) -> Bytes {
    let compare =
        Compare { range: KeyRange::Single(key(number)), target: CompareTarget::Mod(0), result: CompareResult::Greater };
    envelope(Command::Txn(TxnRequest {
        compares: vec![compare],
        success: vec![TxnOp::Put(put(number))],
        failure: vec![TxnOp::Range(RangeRequest::new(KeyRange::Single(key(number))))],
    }))
}

/// A store with one tenant and [`KEYS`] keys.
fn filled(dir: &Path) -> StateMachine<RocksEngine> {
    let engine = RocksEngine::open(dir, &RocksOptions::default()).expect("open");
    let mut state = StateMachine::open(Arc::new(engine), Arc::new(NoObserver)).expect("open");
    let create = envelope(Command::Tenant(TenantCommand::create("bench")));
    let puts = (0..KEYS).map(|number| envelope(Command::Put(put(number))));
    state.apply(vec![(1, [create].into_iter().chain(puts).collect())]).expect("fill");
    state
}

fn apply(criterion: &mut Criterion) {
    let dir = bench_dir();
    let mut state = filled(dir.path());
    let mut next = 0;
    let mut group = criterion.benchmark_group("apply");
    group.throughput(Throughput::Elements(BATCH as u64));
    group.bench_function("64 kube txns", |bencher| {
        bencher.iter_batched(
            || {
                next += BATCH;
                (next - BATCH..next).map(|number| kube_txn(number % KEYS)).collect::<Vec<_>>()
            },
            |commands| {
                let index = state.applied_index() + 1;
                black_box(state.apply(vec![(index, commands)]).expect("apply"))
            },
            BatchSize::SmallInput,
        );
    });
}

fn range(criterion: &mut Criterion) {
    let dir = bench_dir();
    let state = filled(dir.path());
    let reader = state.store().reader(TENANT).expect("the tenant");
    let mut group = criterion.benchmark_group("range");
    for (name, limit) in [("10,000 keys of 1 KiB", 0), ("a page of 500 of them", 500)] {
        let all = KeyRange::From(Bytes::from_static(b"\0"));
        let request = RangeRequest { limit, ..RangeRequest::new(all) };
        group.throughput(Throughput::Elements(if limit == 0 { KEYS as u64 } else { limit }));
        group.bench_function(name, |bencher| {
            bencher.iter(|| {
                let mut kvs = KvRope::default();
                let take = &mut |stored: &[u8]| {
                    kvs.push(stored);
                    ControlFlow::Continue(())
                };
                reader.range(&request, take).expect("range");
                let mut answer = RangeResponse { kvs, ..RangeResponse::default() };
                let mut out = BytesMut::new();
                answer.encode_draining(&mut out);
                black_box(out.len())
            });
        });
    }
}

/// Reads that step over uncompacted history: each key has five versions, in the engine's files.
fn history(criterion: &mut Criterion) {
    let dir = bench_dir();
    let mut state = filled(dir.path());
    for index in 2..=5 {
        state.apply(vec![(index, (0..KEYS).map(kube_txn).collect())]).expect("overwrite");
    }
    state.store().compact_engine().expect("compact");
    let reader = state.store().reader(TENANT).expect("the tenant");
    let all = RangeRequest::new(KeyRange::From(Bytes::from_static(b"\0")));
    let older = reader.state().revision - i64::try_from(KEYS).expect("few keys");
    let mut group = criterion.benchmark_group("five versions");
    group.throughput(Throughput::Elements(KEYS as u64));
    for (name, request) in [
        ("list", all.clone()),
        ("list at an older revision", RangeRequest { revision: Some(older), ..all.clone() }),
        ("count", RangeRequest { count_only: true, ..all }),
    ] {
        group.bench_function(name, |bencher| {
            bencher.iter(|| reader.range(&request, &mut |_: &[u8]| ControlFlow::Continue(())).expect("range"));
        });
    }
}

fn events(criterion: &mut Criterion) {
    let stored = |number: i64| {
        let kv = KeyValue {
            mod_revision: number,
            version: number,
            create_revision: 1,
            value: &[7; VALUE_BYTES],
            ..KeyValue::default()
        };
        KeyValue { key: &key(1), ..kv }.encode()
    };
    let event = Event { kind: EventKind::Put, key: key(1), kv: stored(3), prev_kv: Some(stored(2)) };
    criterion.bench_function("encode an event with its previous value", |bencher| {
        bencher.iter(|| black_box(encode_events(std::slice::from_ref(black_box(&event)))));
    });
}

fn keys(criterion: &mut Criterion) {
    let key = key(1);
    criterion.bench_function("escape and unescape a key", |bencher| {
        bencher.iter(|| {
            let escaped = escape(black_box(&key));
            black_box(unescape(&escaped))
        });
    });
}

fn log(criterion: &mut Criterion) {
    let dir = bench_dir();
    let log = EngineLog::open(dir.path(), 64 << 20).expect("open");
    log.bootstrap(1, Position { index: BOOTSTRAP_INDEX, term: 1 }, &Conf::default()).expect("bootstrap");
    let commands: Vec<Bytes> = (0..BATCH).map(kube_txn).collect();
    let mut index = BOOTSTRAP_INDEX;
    let mut group = criterion.benchmark_group("log");
    group.throughput(Throughput::Elements(BATCH as u64));
    group.bench_function("append and sync 64 kube txns", |bencher| {
        bencher.iter(|| {
            index += 1;
            let write = LogWrite::of_commands(Position { index, term: 1 }, &commands);
            log.append(&write).expect("append");
            if index.is_multiple_of(1_000) {
                log.truncate(Position { index: index - 1, term: 1 }).expect("truncate");
            }
        });
    });
}

/// A state machine that keeps only its applied index, so that the member's own cost is measured.
struct Nothing(u64);

impl tenure_raft_server::StateMachine for Nothing {
    type Reply = ();

    fn applied_index(&self) -> u64 {
        self.0
    }

    fn apply(&mut self, entries: Vec<CommittedEntry>) -> Result<Vec<Vec<Option<()>>>, Fault> {
        self.0 = entries.last().expect("one at least").index;
        Ok(entries.iter().map(|entry| vec![Some(()); entry.commands.len()]).collect())
    }

    fn durable_index(&self) -> Result<u64, Fault> {
        Ok(self.0)
    }

    fn flush(&mut self) -> Result<u64, Fault> {
        Ok(self.0)
    }

    fn snapshotter(&self) -> Arc<dyn Snapshotter> {
        Arc::new(Nothing(self.0))
    }

    fn install(&mut self, _: &Path, _: u64) -> Result<(), Fault> {
        Err(Fault::Engine("a member of one voter gets no snapshot".to_owned()))
    }
}

impl Snapshotter for Nothing {
    fn write_to(&self, _: &Path) -> Result<u64, Fault> {
        Err(Fault::Engine("a member of one voter sends no snapshot".to_owned()))
    }
}

/// Time from proposal to reply in a member of one voter.
fn propose(criterion: &mut Criterion) {
    let (dir, runtime) = (bench_dir(), tokio::runtime::Runtime::new().expect("runtime"));
    let (member, _guard) = tenure_raft_server::start(Config::new(1, dir.path()), Nothing(0), NoPeers).expect("start");
    let command = kube_txn(0);
    let mut group = criterion.benchmark_group("propose");
    for clients in [1_u32, 100, 1_000] {
        group.throughput(Throughput::Elements(clients.into()));
        group.bench_function(format!("{clients} at once"), |bencher| {
            bencher.iter(|| {
                let proposals = (0..clients).map(|client| member.propose(client % 16, command.clone()));
                runtime.block_on(futures::future::try_join_all(proposals)).expect("replies")
            });
        });
    }
}

criterion_group!(benches, apply, range, history, events, keys, log, propose);
criterion_main!(benches);
