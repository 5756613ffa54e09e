//! Cells after the loss of a majority, and cells from a backup.

use std::process::Command;

use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_tests::client::Connection;
use tenure_tests::cluster::{Cluster, Member};

use super::requests::{add_learner, ask, get, list, members, promote, put};

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_majority_is_recovered_by_force() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(3, dir.path(), &[]);
    put(&cluster.members[2], "k", "before").await;
    // A linearizable read waits until this member has the write.
    assert_eq!(get(&cluster.members[0], "k").await.as_deref(), Some("before"));
    cluster.members.iter_mut().for_each(Member::kill);
    let [survivor, lost, gone] = &mut cluster.members[..] else { panic!("three members") };
    std::fs::remove_dir_all(&gone.data_dir).unwrap();

    survivor.start_with(&["--force-new-cluster"]);
    assert_eq!(get(survivor, "k").await.as_deref(), Some("before"));
    assert_eq!(members(survivor).await, ["m0"]);
    put(survivor, "k", "after").await;
    assert!(survivor.stop());
    survivor.start();
    assert_eq!((get(survivor, "k").await.as_deref(), members(survivor).await.len()), (Some("after"), 1));

    // Another member comes back after all. It learns that it was removed, and must not form a
    // majority with the data it has.
    let refusal = lost.refusal(&[]);
    assert!(
        refusal
            .ends_with("the member has been permanently removed from the cluster; its data directory must be removed")
    );

    // A new member takes its place.
    let request = pb::MemberAddRequest { peer_ur_ls: vec![lost.peer_url.clone()], is_learner: false };
    let connection = Connection::open(survivor.client).await;
    let _: pb::MemberAddResponse = connection.unary("/etcdserverpb.Cluster/MemberAdd", &request).await.unwrap();
    std::fs::remove_dir_all(&lost.data_dir).unwrap();
    let both = format!("--initial-cluster=m0={},m1={}", survivor.peer_url, lost.peer_url);
    lost.start_with(&[&both, "--initial-cluster-state=existing"]);
    assert_eq!(get(lost, "k").await.as_deref(), Some("after"));
    assert_eq!(members(lost).await, ["m0", "m1"]);

    // A member without data is refused too if it has the flags that the cell began with. It must
    // not begin another cell beside this one.
    let refusal = gone.refusal(&[]);
    assert!(refusal.contains("has no member with the peer URLs"), "{refusal}");
    add_learner(survivor, &gone.peer_url).await;
    gone.start();
    promote(survivor, gone).await;
    assert_eq!(get(gone, "k").await.as_deref(), Some("after"));
    assert_eq!(members(gone).await, ["m0", "m1", "m2"]);
}

// A backup is the directory of a stopped member, best of one without a vote. The copy becomes a
// cell of its own, at other addresses.
#[tokio::test(flavor = "multi_thread")]
async fn a_cell_is_restored_from_the_copy_of_a_learner() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new("http", 5, dir.path(), &[]);
    let three = cluster.initial_cluster(3);
    let (founders, [learner, restored]) = cluster.members.split_at_mut(3) else { panic!("five members") };
    founders.iter_mut().for_each(|member| member.spawn_with(&[&three]));
    founders.iter_mut().for_each(Member::wait_until_ready);
    put(&founders[0], "k", "before").await;
    add_learner(&founders[0], &learner.peer_url).await;
    // A member that is ready has what was acknowledged before its start.
    learner.start_with(&[&three]);
    assert!(learner.stop());
    assert!(Command::new("cp").arg("-a").args([&learner.data_dir, &restored.data_dir]).status().unwrap().success());
    learner.start_with(&[&three]);
    put(&founders[0], "k", "after").await;
    cluster.members.iter_mut().for_each(Member::kill);

    let [.., restored] = &mut cluster.members[..] else { panic!("five members") };
    restored.start_with(&["--force-new-cluster"]);
    assert_eq!(get(restored, "k").await.as_deref(), Some("before"));
    assert_eq!(members(restored).await, ["m4"]);
    // The list of members still has the old address, and other members find this one by that list.
    let id = list(restored).await[0].id;
    let update = pb::MemberUpdateRequest { id, peer_ur_ls: vec![restored.peer_url.clone()] };
    let _: pb::MemberUpdateResponse = ask(restored, "/etcdserverpb.Cluster/MemberUpdate", &update).await;
    assert!(restored.stop());
    restored.start();
    let [next, .., restored] = &mut cluster.members[..] else { panic!("five members") };
    std::fs::remove_dir_all(&next.data_dir).unwrap();
    add_learner(restored, &next.peer_url).await;
    let both = format!("--initial-cluster=m0={},m4={}", next.peer_url, restored.peer_url);
    next.start_with(&[&both, "--initial-cluster-state=existing"]);
    promote(restored, next).await;
    assert_eq!(get(next, "k").await.as_deref(), Some("before"));
}
