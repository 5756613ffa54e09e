//! A member that lags too far gets a copy of the state, while members die: the sender, the
//! receiver, and the receiver again while it takes the complete copy over.
//!
//! Why: a copy is many files, which come one after the other. It replaces a state that was whole.
//! An incomplete copy must never be served, and never be in the way of the next one.

use std::path::Path;
use std::time::Instant;

use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_tests::cluster::Cluster;
use tenure_tests::load::{Client, PATIENCE, answer, check_same, leader_of};
use tenure_tests::requests::{noise, put};

/// The first one is `default`.
const TENANTS: usize = 2;

/// Number of values of each tenant. A member sends at most 128 MiB a second, so the copy is on its
/// way for long enough to be interrupted.
const VALUES: u64 = 40;
const VALUE_BYTES: usize = 512 << 10;

/// With this many bytes a copy is under way. At least as many are still to come.
const SOME_BYTES: u64 = 4 << 20;

/// Bytes of incoming copies below a data directory.
fn incoming_bytes(data_dir: &Path) -> u64 {
    let copies = std::fs::read_dir(data_dir.join("snapshot")).into_iter().flatten().flatten();
    let incoming = copies.filter(|copy| copy.file_name().to_string_lossy().starts_with("in-"));
    // A file may be gone by now, because the member is moving it.
    let files = incoming.flat_map(|copy| std::fs::read_dir(copy.path()).into_iter().flatten().flatten());
    files.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
}

/// Waits without a pause, because the awaited moment is short.
fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < PATIENCE, "{what}");
        std::thread::yield_now();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_die_while_a_copy_of_the_state_is_on_its_way_go_on() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--tenant-listen=other=http://127.0.0.1:0", "--snapshot-count=20", "--snapshot-catchup-entries=5"];
    let mut cluster = Cluster::start(3, dir.path(), &flags);
    let behind = (leader_of(&cluster).await + 1) % 3;
    cluster.members[behind].kill();
    let others = [(behind + 1) % 3, (behind + 2) % 3];
    for tenant in 0..TENANTS {
        let mut client = Client::new(cluster.members[others[0]].addresses[tenant]);
        for number in 0..VALUES {
            let put = put(format!("key{number}"), noise(number * 2 + tenant as u64, VALUE_BYTES));
            let _: pb::PutResponse = answer(&mut client, "/etcdserverpb.KV/Put", &put).await;
        }
    }
    let all_bytes = (TENANTS as u64) * VALUES * (VALUE_BYTES as u64);

    // The sender dies. Another member then leads, and sends a copy of its own.
    let is_under_way = |data_dir: &Path| incoming_bytes(data_dir) > SOME_BYTES;
    let data_dir = cluster.members[behind].data_dir.clone();
    let sender = leader_of(&cluster).await;
    cluster.members[behind].spawn_with(&[]);
    wait_until("a copy is under way", || is_under_way(&data_dir));
    cluster.members[sender].kill();
    assert!(incoming_bytes(&data_dir) < all_bytes, "in the middle");

    // The receiver dies, while it receives the first copy or the next one.
    cluster.members[behind].kill();
    cluster.members[sender].start();
    cluster.members[behind].spawn_with(&[]);
    wait_until("what was left over is gone", || !is_under_way(&data_dir));
    wait_until("another copy is under way", || is_under_way(&data_dir));
    cluster.members[behind].kill();
    assert!(incoming_bytes(&data_dir) < all_bytes, "in the middle");

    // The receiver dies while it takes a copy over: the copy has left the directory of incoming
    // copies.
    cluster.members[behind].spawn_with(&[]);
    wait_until("what was left over is gone", || !is_under_way(&data_dir));
    wait_until("another copy is under way", || is_under_way(&data_dir));
    wait_until("it is taken over", || !is_under_way(&data_dir));
    cluster.members[behind].kill();

    cluster.members[behind].start();
    for tenant in 0..TENANTS {
        let mut clients: Vec<Client> =
            cluster.members.iter().map(|member| Client::new(member.addresses[tenant])).collect();
        check_same(&mut clients).await;
    }
}
