//! A bit flips in a table or a blob file. The member that has it stops, and no other member
//! or copy takes the damage over.

use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_etcd_shim::storage::Rules;
use tenure_tests::child::program;
use tenure_tests::cluster::{Cluster, Member};
use tenure_tests::load::{Client, answer, check_same, leader_of};
use tenure_tests::requests::{noise, put};
use tenure_tests::wait::until;

use super::held::reaches;

const DAMAGED: &str = "tenured: this member's data is damaged";

/// Writes small and large values, and has them flushed into tables and blob files.
async fn fill(member: &Member) {
    reaches(member, Rules::NEWEST).await;
    let mut client = Client::new(member.client);
    for number in 0..100 {
        let value = noise(number, if number % 2 == 0 { 1 << 10 } else { 20 << 10 });
        let _: pb::PutResponse = answer(&mut client, "/etcdserverpb.KV/Put", &put(format!("key{number}"), value)).await;
    }
    let _: pb::DefragmentResponse =
        answer(&mut client, "/etcdserverpb.Maintenance/Defragment", &pb::DefragmentRequest::default()).await;

    // That has emptied the log.
    let _: pb::PutResponse = answer(&mut client, "/etcdserverpb.KV/Put", &put("key50", noise(50, 1 << 10))).await;
}

/// Flips a bit in the largest file of a directory with this extension. A second call
/// mends the file.
fn flip_a_bit(directory: &Path, extension: &str, place: fn(&[u8]) -> usize) {
    let files = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|found| found == extension));
    let path = files.max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let bytes = std::fs::read(&path).unwrap();
    let at = place(&bytes);
    std::fs::OpenOptions::new().write(true).open(path).unwrap().write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
}

fn rot_state(data_dir: &Path) {
    flip_a_bit(&data_dir.join("state"), "sst", |bytes| bytes.len() / 2);
}

fn rot_blob(data_dir: &Path) {
    flip_a_bit(&data_dir.join("state"), "blob", |bytes| bytes.len() / 2);
}

fn rot_log(data_dir: &Path) {
    let in_a_value = |bytes: &[u8]| bytes.windows(5).position(|key| key == b"key50").unwrap() + 100;
    flip_a_bit(&data_dir.join("log"), "raftlog", in_a_value);
}

/// Returns the exit code and the output of `tenured`.
fn tenured(arguments: &[&str], directory: &Path) -> (Option<i32>, String) {
    let ended = Command::new(program("tenured")).args(arguments).arg(directory).output().unwrap();
    (ended.status.code(), String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_stops_before_its_snapshot_spreads_the_damage() {
    rot_does_not_spread(rot_state).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_stops_before_its_snapshot_spreads_a_damaged_large_value() {
    rot_does_not_spread(rot_blob).await;
}

async fn rot_does_not_spread(rot: fn(&Path)) {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--snapshot-count=20", "--snapshot-catchup-entries=5", "--election-timeout=2000"];
    let mut cluster = Cluster::start(3, dir.path(), &flags);
    let leader = leader_of(&cluster).await;
    let away = (leader + 1) % 3;
    // The cluster version rises only while all members are up.
    reaches(&cluster.members[leader], Rules::NEWEST).await;
    cluster.members[away].kill();
    fill(&cluster.members[leader]).await;
    rot(&cluster.members[leader].data_dir);

    cluster.members[away].start();
    let failure = cluster.members[leader].failure();
    assert!(failure.starts_with(DAMAGED) && failure.contains("checksum mismatch"), "{failure}");
    let refusal = cluster.members[leader].refusal(&[]);
    assert!(refusal.starts_with(DAMAGED) && refusal.contains("DAMAGED"), "{refusal}");

    cluster.members.remove(leader);
    check_same(&mut cluster.members.iter().map(|member| Client::new(member.client)).collect::<Vec<_>>()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cell_of_one_finds_rot_that_nobody_reads() {
    for rot in [rot_state, rot_blob, rot_log] {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = Cluster::start(1, dir.path(), &[]);
        let member = &mut cluster.members[0];
        fill(member).await;
        assert!(member.stop());
        member.start_with(&["--corrupt-check-time=400ms"]);
        until("a check that passes", async || member.data_dir.join("VERIFIED").exists().then_some(())).await;
        rot(&member.data_dir);
        let failure = member.failure();
        assert!(failure.starts_with(DAMAGED) && failure.contains("damaged-data.md"), "{failure}");
        let (code, said) = tenured(&["--listen-client-urls=http://127.0.0.1:0", "--data-dir"], &member.data_dir);
        assert_eq!(code, Some(4), "{said}");
        // The disk returns the right bytes again.
        rot(&member.data_dir);
        member.start();
        assert!(!member.data_dir.join("DAMAGED").exists());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_counts_only_once_it_is_verified() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(1, dir.path(), &[]);
    let member = &mut cluster.members[0];
    fill(member).await;
    let copy = member.data_dir.clone();
    let refused = |cause: &str| {
        let (code, said) = tenured(&["verify"], &copy);
        assert!(code == Some(1) && said.contains(cause), "{said}");
    };
    refused("in use");
    assert!(member.stop());
    let files = || Command::new("find").arg(&copy).args(["-printf", "%p %s %T@\n"]).output().unwrap().stdout;
    let before = files();
    assert_eq!(tenured(&["verify"], &copy).0, Some(0));
    assert!(files() == before, "the copy is unchanged");
    assert_eq!(tenured(&["verify"], &copy.join("missing")).0, Some(1));
    let (code, said) = tenured(&["verify"], copy.parent().unwrap());
    assert!(code == Some(1) && said.contains("name the directory that has") && !said.contains("remove"), "{said}");

    rot_log(&copy);
    refused("its log");
    rot_log(&copy);
    rot_blob(&copy);
    refused("its state");
    rot_blob(&copy);
    rot_state(&copy);
    refused("its state");
    let refusal = member.refusal(&["--force-new-cluster=true"]);
    assert!(refusal.starts_with(DAMAGED), "{refusal}");
    // The way to save what is left of the last copy.
    member.start_with(&["--force-new-cluster=true", "--corrupt-check-time=0"]);
}
