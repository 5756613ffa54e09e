//! A server with two tenants: `acme` for the bad client, `globex` for a well-behaved neighbour.

use std::future::Future;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_etcd_shim::wire::RangeResponse;
use tenure_tests::child::{program, raise_files_limit};
use tenure_tests::client::Connection;
pub(crate) use tenure_tests::requests::{create, everything, put, range};
use tenure_tests::server::{PATIENT, Server};
use tenure_tests::small_or_full;
use tokio::task::JoinHandle;

pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(crate) const PUT: &str = "/etcdserverpb.KV/Put";
pub(crate) const DELETE_RANGE: &str = "/etcdserverpb.KV/DeleteRange";
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// Value of `--max-request-bytes`. The server receives messages that are up to 512 KiB larger.
const REQUEST_BYTES_MAX: usize = 1_572_864;
pub(crate) const RECEIVE_BYTES_MAX: usize = REQUEST_BYTES_MAX + (512 << 10);

/// Memory that the server needs for any use, without any fault of the client: RocksDB's write
/// buffers (64 MiB), its block cache (128 MiB), and the newest entries, which the raft log keeps in
/// memory.
pub(crate) const ENGINE_BYTES: u64 = 256 << 20;

/// Upper limit of a wait for something that must happen. No test is expected to come near it.
const PATIENCE: Duration = Duration::from_secs(180);
pub(crate) const MIB: u64 = 1 << 20;

pub(crate) async fn soon<T>(what: &str, event: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, event).await.unwrap_or_else(|_| panic!("waited in vain: {what}"))
}

/// Returns a count once it has not changed for a second: the server accepts no more, or there is no
/// more to send.
pub(crate) async fn settled(count: &AtomicU64) -> u64 {
    let mut before = u64::MAX;
    while before != count.load(Ordering::Relaxed) {
        before = count.load(Ordering::Relaxed);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    before
}

/// A well-behaved client of the other tenant.
pub(crate) struct Neighbour {
    stop: Arc<AtomicBool>,
    rounds: Arc<AtomicU64>,
    work: JoinHandle<()>,
}

impl Neighbour {
    fn at(address: SocketAddr) -> Neighbour {
        let (stop, rounds) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (stopping, counted) = (Arc::clone(&stop), Arc::clone(&rounds));
        let work = tokio::spawn(async move {
            // A neighbour without pauses takes a processor for as long as the test waits.
            let mut pace = tokio::time::interval(small_or_full(Duration::from_millis(20), Duration::from_micros(1)));
            while !stopping.load(Ordering::Relaxed) {
                // The neighbour connects again now and then, as a new client would.
                let connection = soon("the neighbour connects", Connection::open(address)).await;
                for _ in 0..20 {
                    pace.tick().await;
                    let value = counted.load(Ordering::Relaxed).to_string();
                    let write = put("neighbour", value.clone());
                    let write = connection.unary::<_, pb::PutResponse>(PUT, &write);
                    soon("the neighbour writes", write).await.unwrap();
                    let read = range("neighbour");
                    let read = connection.unary::<_, RangeResponse>(RANGE, &read);
                    let read = soon("the neighbour reads", read).await.unwrap();
                    let kv = read.kvs.iter().next().unwrap().to_vec();
                    assert!(kv.ends_with(value.as_bytes()), "the neighbour reads what it wrote");
                    assert_eq!(read.count, 1);
                    counted.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        Neighbour { stop, rounds, work }
    }

    /// Returns when the neighbour has completed some more rounds of its work.
    pub(crate) async fn works(&mut self) {
        let until = self.rounds.load(Ordering::Relaxed) + 5;
        let working = async {
            while self.rounds.load(Ordering::Relaxed) < until && !self.work.is_finished() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        soon("the neighbour works", working).await;
        if self.work.is_finished() {
            (&mut self.work).await.unwrap();
        }
    }

    pub(crate) async fn stops(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.work.await.unwrap();
    }
}

pub(crate) struct Scene {
    pub(crate) server: Server,
    pub(crate) neighbour: Neighbour,
    pub(crate) resident_before: u64,
    _data: tempfile::TempDir,
}

impl Scene {
    pub(crate) async fn open() -> Scene {
        Self::open_on(|data_dir| Server::start(data_dir, &["acme", "globex"])).await
    }

    /// Opens a server that returns freed pages at once. Otherwise its peak includes what it has
    /// freed in the last ten seconds, which depends on the machine's speed.
    pub(crate) async fn open_without_freed_pages() -> Scene {
        let mut command = Command::new(program("tenured"));
        command.arg(PATIENT).env("MALLOC_CONF", "dirty_decay_ms:0");
        Self::open_on(|data_dir| Server::spawn(command, data_dir, &["acme", "globex"])).await
    }

    pub(crate) async fn open_on(start: impl FnOnce(&Path) -> Server) -> Scene {
        raise_files_limit();
        let data = tempfile::tempdir().unwrap();
        let server = start(&data.path().join("d"));
        let mut neighbour = Neighbour::at(server.address(1));
        neighbour.works().await;
        let mut scene = Scene { server, neighbour, resident_before: 0, _data: data };
        scene.measure_from_here();
        scene
    }

    pub(crate) fn acme(&self) -> SocketAddr {
        self.server.address(0)
    }

    /// Starts the measurement of memory here, after the test's own preparation.
    pub(crate) fn measure_from_here(&mut self) {
        self.server.forget_peak();
        self.resident_before = self.server.resident_bytes();
    }

    /// Checks that the neighbour still works, and that the server's memory never grew by more than
    /// this.
    pub(crate) async fn close(mut self, growth_bytes_max: u64) {
        self.neighbour.works().await;
        self.neighbour.stops().await;
        assert!(self.server.is_alive());
        let growth = self.server.peak_bytes().saturating_sub(self.resident_before);
        eprintln!("memory grew by {} of {} MiB allowed", growth / MIB, growth_bytes_max / MIB);
        assert!(growth <= growth_bytes_max, "memory grew by {} MiB", growth / MIB);
    }
}
