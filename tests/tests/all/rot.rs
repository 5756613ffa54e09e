//! A raft log that rots on the disk. The member reports it and does not start, or ends. It must not
//! go on without commands that it had acknowledged, nor with commands that it had not.
//!
//! Why: everything behind a broken entry is out of reach. A member that took the broken entry for
//! the end of its log would forget writes and votes. A cell of one member would lose them silently.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use prost::Message as _;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_etcd_shim::wire::RangeResponse;
use tenure_tests::client::Connection;
use tenure_tests::cluster::Cluster;
use tenure_tests::load::{Client, answer, check_same, leader_of};
use tenure_tests::server::Server;

/// The newest file of the raft log below a data directory.
fn newest_log_file(dir: &Path) -> PathBuf {
    let (dirs, files): (Vec<PathBuf>, Vec<PathBuf>) =
        std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).partition(|path| path.is_dir());
    let newest = files.into_iter().filter(|path| path.extension().is_some_and(|kind| kind == "raftlog")).max();
    newest
        .or_else(|| dirs.iter().filter(|dir| dir.join("synced").exists()).map(|dir| newest_log_file(dir)).next())
        .unwrap()
}

fn put(number: u32) -> pb::PutRequest {
    pb::PutRequest { key: format!("rotten-{number}").into(), value: "v".into(), ..Default::default() }
}

/// Counts the keys of [`put`].
fn count() -> pb::RangeRequest {
    pb::RangeRequest { key: "rotten-".into(), range_end: "rotten.".into(), count_only: true, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_log_has_rotted_does_not_start() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let server = Server::start(&data, &["default"]);
    let connection = Connection::open(server.address(0)).await;
    for number in 0..100 {
        let answer: pb::PutResponse = connection.unary("/etcdserverpb.KV/Put", &put(number)).await.unwrap();
        assert!(answer.encoded_len() > 0);
    }
    server.kill();

    let file = newest_log_file(&data);
    let whole = std::fs::read(&file).unwrap();
    let of_key = |key: &[u8]| whole.windows(key.len()).position(|bytes| bytes == key).unwrap();
    let (one, next) = (of_key(b"rotten-50"), of_key(b"rotten-51"));
    // In the first case one byte of an entry differs. In the second a batch and everything behind
    // it is unreadable.
    let flipped = [&whole[..one], b"R", &whole[one + 1..]].concat();
    let mut garbled = whole.clone();
    garbled[one..next].fill(0xee);
    for damaged in [flipped, garbled] {
        std::fs::write(&file, &damaged).unwrap();
        let said = Server::refusal(&data);
        let said: Vec<&str> = said.lines().filter(|line| !line.starts_with('{')).collect();
        assert_eq!(said.len(), 1, "one line says why: {said:?}");
        assert!(said[0].contains("corrupt raft log") || said[0].contains("raft log: Corruption"), "{said:?}");
        assert!(said[0].starts_with("tenured: this member's data is damaged"), "{said:?}");
        // Damage that is found while the log is replayed leaves a mark.
        let _ = std::fs::remove_file(data.join("DAMAGED"));
    }

    // With its log repaired from a copy, the member has everything.
    std::fs::write(&file, &whole).unwrap();
    let server = Server::start(&data, &["default"]);
    let connection = Connection::open(server.address(0)).await;
    let answer: RangeResponse = connection.unary("/etcdserverpb.KV/Range", &count()).await.unwrap();
    assert_eq!(answer.count, 100);
}

// The operator replaces a member that says that its data is damaged.
#[test]
fn a_wrong_path_is_no_damage_whatever_its_name() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for name in ["Corruption: test", "corrupt raft log"] {
        let said = Server::refusal(&file.path().join(name));
        assert!(said.contains("Not a directory") && !said.contains("damaged"), "{said}");
    }
}

// A leader reads old entries from its disk for a lagging member. A damaged entry must not reach
// that member's log, which would apply it. So the leader ends and gives the reason, and the lagging
// member catches up from another one.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_log_rots_while_it_runs_ends_before_it_spreads() {
    let dir = tempfile::tempdir().unwrap();
    // The timeout is long, so that the leader still leads when the member comes back.
    let mut cluster = Cluster::start(3, dir.path(), &["--election-timeout=2000"]);
    let away = (leader_of(&cluster).await + 1) % 3;
    cluster.members[away].kill();
    let rest = [(away + 1) % 3, (away + 2) % 3];
    let mut client = Client::new(cluster.members[rest[0]].client);
    for number in 0..100 {
        let _: pb::PutResponse = answer(&mut client, "/etcdserverpb.KV/Put", &put(number)).await;
    }
    // After a start the log is on the disk only.
    rest.iter().for_each(|at| cluster.members[*at].kill());
    rest.iter().for_each(|at| cluster.members[*at].spawn_with(&[]));
    rest.iter().for_each(|at| cluster.members[*at].wait_until_ready());
    let leader = leader_of(&cluster).await;
    let file = newest_log_file(&cluster.members[leader].data_dir);
    let whole = std::fs::read(&file).unwrap();
    let place = whole.windows(9).position(|bytes| bytes == b"rotten-50").expect("the entry is in the newest file");
    std::fs::OpenOptions::new().write(true).open(file).unwrap().write_all_at(b"R", place as u64).unwrap();

    cluster.members[away].start();
    let failure = cluster.members[leader].failure();
    assert!(failure.starts_with("tenured: this member's data is damaged"), "{failure}");
    assert!(failure.contains("raft log: Corruption"), "{failure}");

    cluster.members.remove(leader);
    let mut clients: Vec<Client> = cluster.members.iter().map(|member| Client::new(member.client)).collect();
    for client in &mut clients {
        let found: RangeResponse = answer(client, "/etcdserverpb.KV/Range", &count()).await;
        assert_eq!(found.count, 100);
    }
    check_same(&mut clients).await;
}
