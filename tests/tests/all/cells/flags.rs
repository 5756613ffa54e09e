//! Flags that describe a cell at its beginning, at every later start, and for every new member.

use bytes::Bytes;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_etcd_shim::wire::RangeResponse;
use tenure_tests::client::Connection;
use tenure_tests::cluster::{Cluster, Member, Told};
use tenure_tests::wait::until;

use super::requests::{add_learner, ask, get, id_of, members, promote, put};

// Flags, variables and a configuration file describe a member equally well.
#[tokio::test(flavor = "multi_thread")]
async fn members_are_told_by_variables_and_by_files_too() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new("http", 3, dir.path(), &["--initial-cluster-token=told", "--snapshot-count=1000"]);
    let told = [Told::OnTheCommandLine, Told::InVariables, Told::InAFile];
    for (member, told) in cluster.members.iter_mut().zip(told) {
        member.tell(told);
    }
    cluster.start_all();
    for member in &cluster.members {
        put(member, "k", "v").await;
        assert_eq!(members(member).await, ["m0", "m1", "m2"]);
    }
    for member in &mut cluster.members {
        assert!(member.stop());
        member.start();
        assert_eq!(get(member, "k").await.as_deref(), Some("v"));
    }
}

// Flags that describe the beginning of a member are needed once. After a crash the state may still
// be empty, and the log hold everything.
#[tokio::test(flavor = "multi_thread")]
async fn members_that_crash_early_start_without_the_flags_they_began_with() {
    const BEGIN: &[&str] = &["initial-advertise-peer-urls", "initial-cluster"];
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new("http", 4, dir.path(), &[]);
    let (three, four) = (cluster.initial_cluster(3), cluster.initial_cluster(4));
    let (joining, founders) = cluster.members.split_last_mut().unwrap();
    founders.iter_mut().for_each(|member| member.spawn_with(&[&three]));
    founders.iter_mut().for_each(Member::wait_until_ready);
    put(&founders[0], "k", "v").await;
    let add = pb::MemberAddRequest { peer_ur_ls: vec![joining.peer_url.clone()], is_learner: false };
    let _: pb::MemberAddResponse = ask(&founders[0], "/etcdserverpb.Cluster/MemberAdd", &add).await;
    // Unlike the founders' ids, the id of a member that joins is not derived from its URLs.
    for _ in 0..2 {
        joining.start_with(&[&four, "--initial-cluster-state=existing"]);
        assert_eq!(get(joining, "k").await.as_deref(), Some("v"));
        joining.kill();
    }
    for member in &mut cluster.members {
        member.kill();
        member.forget_flags(BEGIN);
        member.start();
        assert_eq!(get(member, "k").await.as_deref(), Some("v"));
    }
    // A member at a new address reports that address with its flags.
    let url = cluster.members[0].peer_url.clone();
    let id = id_of(&cluster.members[0], &url).await;
    let elsewhere = url.replace("127.0.0.1", "127.0.0.3");
    let update = pb::MemberUpdateRequest { id, peer_ur_ls: vec![elsewhere.clone()] };
    // Another member is asked: the leader may turn to the new address before it has told this one.
    let _: pb::MemberUpdateResponse = ask(&cluster.members[1], "/etcdserverpb.Cluster/MemberUpdate", &update).await;
    let member = &mut cluster.members[0];
    member.kill();
    member.start_with(&[
        &format!("--listen-peer-urls={elsewhere}"),
        &format!("--initial-advertise-peer-urls={elsewhere}"),
        &format!("--initial-cluster=m0={elsewhere}"),
    ]);
    assert_eq!(get(member, "k").await.as_deref(), Some("v"));
    // All start at once, so that each has to find the others by itself.
    cluster.members.iter_mut().for_each(Member::kill);
    let (moved, others) = cluster.members.split_first_mut().unwrap();
    moved.spawn_with(&[&format!("--listen-peer-urls={elsewhere}")]);
    others.iter_mut().for_each(|member| member.spawn_with(&[]));
    moved.wait_until_ready();
    others.iter_mut().for_each(Member::wait_until_ready);
    assert_eq!(get(moved, "k").await.as_deref(), Some("v"));
}

// Charts of hosted control planes set auto-compaction. Old revisions then go on every member, and
// the newest stay.
#[tokio::test(flavor = "multi_thread")]
async fn old_revisions_go_by_themselves() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(3, dir.path(), &["--auto-compaction-retention=100ms"]);
    for value in ["first", "second"] {
        put(&cluster.members[0], "k", value).await;
    }
    for member in &cluster.members {
        let old = pb::RangeRequest { key: Bytes::from("k"), revision: 2, serializable: true, ..Default::default() };
        let connection = Connection::open(member.client).await;
        let refusal = async || connection.unary::<_, RangeResponse>("/etcdserverpb.KV/Range", &old).await.err();
        let status = until("it is compacted", refusal).await;
        assert_eq!(status.message(), "etcdserver: mvcc: required revision has been compacted");
        assert_eq!(get(member, "k").await.as_deref(), Some("second"));
    }
}

// A StatefulSet gives its pods the same flags for ever: those that the cell began with. A pod that
// starts without data must not take part under its old id, because the cell has removed that
// member.
#[tokio::test(flavor = "multi_thread")]
async fn members_are_replaced_and_added_with_the_flags_that_the_cell_began_with() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new("http", 4, dir.path(), &[]);
    let three = cluster.initial_cluster(3);
    let existing: &[&str] = &[&three, "--initial-cluster-state=existing"];
    let [first, second, third, fourth] = &mut cluster.members[..] else { panic!("four members") };
    for member in [&mut *first, &mut *second, &mut *third] {
        member.spawn_with(&[&three]);
    }
    for member in [&mut *first, &mut *second, &mut *third] {
        member.wait_until_ready();
    }
    put(first, "k", "v").await;

    third.kill();
    std::fs::remove_dir_all(&third.data_dir).unwrap();
    for flags in [&[three.as_str()], existing] {
        let refusal = third.refusal(flags);
        assert!(refusal.contains("has already been bootstrapped"), "{refusal}");
    }
    let removal = pb::MemberRemoveRequest { id: id_of(first, &third.peer_url).await };
    let _: pb::MemberRemoveResponse = ask(first, "/etcdserverpb.Cluster/MemberRemove", &removal).await;
    for member in [&mut *third, &mut *fourth] {
        for flags in [&[three.as_str()], existing] {
            let refusal = member.refusal(flags);
            assert!(refusal.contains("has no member with the peer URLs"), "{refusal}");
            assert!(!member.data_dir.exists(), "nothing was made");
        }
    }
    // Both values of `--initial-cluster-state` work.
    for (member, flags) in [(third, &[three.as_str()][..]), (fourth, existing)] {
        add_learner(first, &member.peer_url).await;
        member.start_with(flags);
        promote(first, member).await;
        assert_eq!(get(member, "k").await.as_deref(), Some("v"));
        // It starts again with the data that it has now.
        assert!(member.stop());
        member.start_with(flags);
        assert_eq!(get(member, "k").await.as_deref(), Some("v"));
    }
    assert_eq!(members(second).await, ["m0", "m1", "m2", "m3"]);
    // The new members have votes: they make a quorum without the first.
    first.kill();
    put(second, "k", "without the first").await;
}
