//! Members whose flags or data do not fit their cell.

use std::path::Path;

use tenure_tests::cluster::{Cluster, Member};

use super::requests::{get, put};

// Each flag and each directory that does not fit is tried alone, so that the one line of the
// refusal tells which it was. A refusal changes no data and creates none.
#[tokio::test(flavor = "multi_thread")]
async fn what_does_not_fit_the_cell_is_refused_in_one_line() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(3, &dir.path().join("ours"), &["--initial-cluster-token=ours"]);
    put(&cluster.members[0], "k", "v").await;
    let [first, second, stray] = &mut cluster.members[..] else { panic!("three members") };
    assert!(stray.stop());

    let at = |data: &Path| format!("--data-dir={}", data.display());
    let of = |name: &str, file: &str, text: &str| {
        let data = dir.path().join(name);
        std::fs::create_dir_all(data.join(file).parent().unwrap()).unwrap();
        std::fs::write(data.join(file), text).unwrap();
        at(&data)
    };
    let (etcds, full) = (of("etcds", "member/wal", ""), of("full", "photo.jpg", ""));
    let damaged = of("damaged", "IDENTITY", "tenure-data 3\nmember 1\n");
    let newer = of("newer", "IDENTITY", "tenure-data 1000\nmember 1\n");

    let empty = dir.path().join("empty");
    let (without, taken) = (at(&empty), at(&first.data_dir));
    let (zero, one, two) = (&first.peer_url, &second.peer_url, &stray.peer_url);
    let cluster_of = |pairs: &[(&str, &String)]| {
        let pairs: Vec<String> = pairs.iter().map(|(name, url)| format!("{name}={url}")).collect();
        format!("--initial-cluster={}", pairs.join(","))
    };
    let nowhere = "http://127.0.0.1:1".to_string();
    let pair = cluster_of(&[("m0", zero), ("m2", two)]);
    let twice = cluster_of(&[("m0", zero), ("m1", zero), ("m2", two)]);
    let elsewhere = cluster_of(&[("m0", zero), ("m1", &nowhere), ("m2", two)]);
    let unreachable = cluster_of(&[("m0", &nowhere), ("m2", two)]);
    let alone = cluster_of(&[("m2", two)]);
    let four = cluster_of(&[("m0", zero), ("m1", one), ("m2", two), ("m3", &nowhere)]);
    let existing = "--initial-cluster-state=existing";
    let advertised = "--initial-advertise-peer-urls=http://127.0.0.1:1";
    let of_first = format!("--initial-advertise-peer-urls={zero}");

    // Flags in addition to the member's own, and a part of the expected refusal.
    let cases: &[(&[&str], &str)] = &[
        // The member has its own data.
        (&["--initial-cluster-token=theirs"], "is of a cluster with --initial-cluster-token \"ours\", not \"theirs\""),
        (&["--name=m0", &of_first], "but --initial-advertise-peer-urls has those of member"),
        // The directory is not one of this member's.
        (&[&taken], "is in use by another process"),
        (&[&etcds], "is a data directory of etcd"),
        (&[&full], "is not empty and is not a data directory of tenured"),
        (&[&damaged], "is damaged"),
        (&[&newer], "has layout version 1000, which this release does not know"),
        // Without data, as a member of a new cell.
        (&[&without, "--name=m9"], "couldn't find local name \"m9\" in the initial cluster configuration"),
        (&[&without, advertised], "for this member but --initial-advertise-peer-urls has http://127.0.0.1:1"),
        (&[&without, &twice], "--initial-cluster has duplicate peer URL"),
        (&[&without], "has already been bootstrapped"),
        (&[&without, "--initial-cluster-token=theirs"], "the members at the URLs of --initial-cluster are of cluster"),
        (&[&without, &pair], "the members at the URLs of --initial-cluster are of cluster"),
        (&[&without, &elsewhere], "the members at the URLs of --initial-cluster are of cluster"),
        // Without data, as a member of an existing cell.
        (&[&without, existing], "has already been bootstrapped"),
        (&[&without, existing, &pair], "member count is unequal: the cluster has 3, --initial-cluster has 2"),
        (&[&without, existing, &four], "member count is unequal: the cluster has 3, --initial-cluster has 4"),
        (&[&without, existing, &elsewhere], "unmatched member while checking PeerURLs (m1=http://127.0.0.1:1)"),
        (&[&without, existing, &unreachable], "could not retrieve cluster information from the given URLs: connect to"),
        (&[&without, existing, &alone], "from the given URLs: there is none but its own"),
    ];
    for (flags, expected) in cases {
        let refusal = stray.refusal(flags);
        assert!(refusal.starts_with("tenured: ") && refusal.contains(expected), "{flags:?}: {refusal}");
        assert!(!empty.exists(), "{flags:?}: nothing was made");
    }

    // Data of another member, intact and not in use. Two members with the same id would both vote.
    assert!(second.stop());
    let (seconds, own) = (at(&second.data_dir), at(&stray.data_dir));
    let refusal = stray.refusal(&[&seconds]);
    assert!(refusal.contains("but --initial-advertise-peer-urls has those of member"), "{refusal}");
    let refusal = second.refusal(&[&own]);
    assert!(refusal.contains("but --initial-advertise-peer-urls has those of member"), "{refusal}");

    second.start();
    stray.start();
    assert_eq!(get(stray, "k").await.as_deref(), Some("v"));
}

// The first member that starts finds no peer to ask. It must learn that it is of another cell when
// the others start, and not vote with them.
#[tokio::test(flavor = "multi_thread")]
async fn data_of_another_cell_is_refused_also_when_the_others_come_later() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(3, &dir.path().join("ours"), &["--initial-cluster-token=ours"]);
    put(&cluster.members[0], "k", "v").await;
    cluster.members.iter_mut().for_each(Member::kill);

    // The same members begin another cell.
    let theirs = |at: usize| {
        [
            "--initial-cluster-token=theirs".to_string(),
            format!("--data-dir={}", dir.path().join(format!("theirs{at}")).display()),
        ]
    };
    for (at, member) in cluster.members.iter_mut().enumerate() {
        member.spawn_with(&theirs(at).each_ref().map(String::as_str));
    }
    put(&cluster.members[2], "k", "theirs").await;
    cluster.members.iter_mut().for_each(Member::kill);

    let [first, second, stray] = &mut cluster.members[..] else { panic!("three members") };
    stray.start_unready(&theirs(2).each_ref().map(String::as_str));
    first.spawn_with(&[]);
    second.start();
    let refusal = stray.failure();
    assert!(refusal.contains("all other members are of another cluster than"), "{refusal}");
    stray.start();
    assert_eq!(get(stray, "k").await.as_deref(), Some("v"));
}
