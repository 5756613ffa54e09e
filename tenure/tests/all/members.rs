//! Cells that grow and shrink.

use std::collections::BTreeMap;
use std::time::Duration;

use tempfile::TempDir;
use tenure::{Builder, End, ErrorKind, KeyRange, MemberId, Tenure, Update, WatchOptions};

use crate::kind;

struct Machines(TempDir);

impl Machines {
    fn new() -> Self {
        Machines(tempfile::tempdir().unwrap())
    }

    fn url(&self, name: &str) -> String {
        format!("unix://{}/{name}.sock", self.0.path().display())
    }

    fn alone(&self, name: &str) -> Builder {
        Tenure::builder(self.0.path().join(name))
    }

    fn listing(&self, name: &str, all: &[&str]) -> Builder {
        self.alone(name).cluster(name, &Vec::from_iter(all.iter().map(|name| (name, self.url(name))))).unwrap()
    }

    fn joining(&self, name: &str, seed: &str) -> Builder {
        self.alone(name).join(name, &self.url(name), &[self.url("nobody"), self.url(seed)]).unwrap()
    }
}

/// Returns the names of the members, all of which must vote.
async fn voters(store: &Tenure) -> Vec<String> {
    store.tenants().await.unwrap();
    let members = store.members().await.unwrap();
    assert!(members.iter().all(|member| !member.is_learner), "{members:?}");
    let mut names = Vec::from_iter(members.into_iter().map(|member| member.name));
    names.sort();
    names
}

#[tokio::test]
async fn a_store_that_began_alone_grows_to_three_and_shrinks() {
    let machines = Machines::new();
    machines.alone("m1").start().await.unwrap().create_tenant("acme").await.unwrap().put("k", "v").await.unwrap();
    assert_eq!(kind(machines.listing("m1", &["m1", "m2", "m3"]).start().await), ErrorKind::Invalid);
    assert_eq!(kind(machines.joining("m1", "m2").start().await), ErrorKind::Invalid);

    let m1 = machines.listing("m1", &["m1"]).start().await.unwrap();
    let (m2, m3) =
        tokio::try_join!(machines.joining("m2", "m1").start(), machines.joining("m3", "m2").start()).unwrap();
    assert_eq!(voters(&m3).await, ["m1", "m2", "m3"]);

    m1.leave().await.unwrap();
    assert_eq!(m1.ended().await.end(), Some(End::Removed));
    let mut status = m3.status().unwrap();
    while status.leader.is_none_or(|leader| leader == m1.id()) {
        status = m3.status_change(&status).await.unwrap();
    }
    assert_eq!(machines.listing("m1", &["m1"]).start().await.unwrap_err().end(), Some(End::Removed));
    for _ in 0..2 {
        m3.remove_member(m2.id()).await.unwrap();
    }
    assert_eq!(m2.ended().await.end(), Some(End::Removed));
    assert_eq!(kind(m3.remove_member(MemberId(7)).await), ErrorKind::Invalid);
    assert_eq!(kind(m3.leave().await), ErrorKind::Invalid);
    m3.stop().await;

    for outdated in [machines.joining("m3", "m2"), machines.listing("m3", &["m1", "m2", "m3"])] {
        let m3 = outdated.start().await.unwrap();
        assert_eq!(m3.client("acme").await.unwrap().get("k").await.unwrap().unwrap().value, "v");
    }
}

#[tokio::test]
async fn an_interrupted_join_goes_on_under_the_same_id() {
    // The start fails after the cell has added the member: before it has an identity, and after.
    for (obstacle, has_identity) in [("m2/LOCK", false), ("m2/log", true)] {
        let machines = Machines::new();
        let m1 = machines.listing("m1", &["m1"]).start().await.unwrap();
        let obstacle = machines.0.path().join(obstacle);
        match has_identity {
            false => std::fs::create_dir_all(&obstacle).unwrap(),
            true => {
                std::fs::create_dir(obstacle.parent().unwrap()).unwrap();
                std::os::unix::net::UnixListener::bind(&obstacle).unwrap();
            }
        }
        assert_eq!(kind(machines.joining("m2", "m1").start().await), ErrorKind::Failed);
        assert_eq!(obstacle.with_file_name("IDENTITY").exists(), has_identity);
        let learner = m1.members().await.unwrap().into_iter().find(|member| member.is_learner).unwrap();
        assert!(learner.problem.is_some());

        std::fs::remove_dir(&obstacle).or_else(|_| std::fs::remove_file(&obstacle)).unwrap();
        let m2 = machines.joining("m2", "m1").start().await.unwrap();
        assert_eq!(m2.id(), learner.id);
        assert_eq!(voters(&m1).await, ["m1", "m2"]);
    }
}

#[tokio::test]
async fn a_survivor_forces_a_new_cell_that_others_join() {
    let machines = Machines::new();
    assert_eq!(kind(machines.alone("m1").force_new_cell().start().await), ErrorKind::Invalid);
    let m1 = machines.listing("m1", &["m1"]).start().await.unwrap();
    let m2 = machines.joining("m2", "m1").start().await.unwrap();
    let revision = m1.create_tenant("acme").await.unwrap().put("k", "v").await.unwrap().revision;
    m1.stop().await;
    assert_eq!(kind(machines.listing("m1", &["m1"]).force_new_cell().start().await), ErrorKind::Invalid);
    let m1 = machines.listing("m1", &["m1"]).start().await.unwrap();
    assert_eq!(voters(&m1).await, ["m1", "m2"]);
    m2.stop().await;
    std::fs::remove_dir_all(machines.0.path().join("m2")).unwrap();
    assert_eq!(kind(machines.joining("m2", "m1").start().await), ErrorKind::Invalid, "it must not vote again");
    let mut status = m1.status().unwrap();
    while status.problem.is_none() {
        status = m1.status_change(&status).await.unwrap();
    }
    assert!(m1.members().await.unwrap().iter().all(|member| member.problem.is_some()));
    m1.stop().await;

    let _m1 = machines.listing("m1", &["m1"]).force_new_cell().start().await.unwrap();
    let acme = machines.joining("m2", "m1").start().await.unwrap().client("acme").await.unwrap();
    assert_eq!(acme.get("k").await.unwrap().unwrap().value, "v");
    let mut watcher = acme.watch(WatchOptions::new(KeyRange::key("k")).after(revision)).unwrap();
    assert_eq!(kind(watcher.next().await.unwrap()), ErrorKind::Compacted);
}

#[tokio::test]
async fn a_member_that_the_others_cannot_find_is_refused_and_the_advice_moves_it() {
    let machines = Machines::new();
    let start = |name| machines.listing(name, &["m1", "m2", "m3"]).start();
    let (m1, _m2, m3) = tokio::try_join!(start("m1"), start("m2"), start("m3")).unwrap();
    let id = m3.id();
    m3.stop().await;

    let moved = machines.alone("m3").join("m3", &machines.url("elsewhere"), &[machines.url("m1")]).unwrap();
    for builder in [moved.clone(), machines.alone("m3")] {
        let refusal = builder.start().await.unwrap_err();
        assert!(refusal.kind() == ErrorKind::Invalid && refusal.to_string().contains(&machines.url("m3")), "{refusal}");
    }

    m1.remove_member(id).await.unwrap();
    std::fs::remove_dir_all(machines.0.path().join("m3")).unwrap();
    assert_eq!(voters(&moved.start().await.unwrap()).await, ["m1", "m2", "m3"]);
}

#[tokio::test]
async fn a_member_is_refused_when_its_whole_cell_has_moved() {
    let machines = Machines::new();
    let start = |name| machines.listing(name, &["m1", "m2"]).start();
    let (m1, m2) = tokio::try_join!(start("m1"), start("m2")).unwrap();
    tokio::join!(m1.stop(), m2.stop());

    let moved = ["m1", "m2"].map(|name| (name, machines.url(&format!("new-{name}"))));
    let start = |name| machines.alone(name).cluster(name, &moved).unwrap().start();
    let (m1, m2) = tokio::join!(start("m1"), start("m2"));
    assert_eq!([kind(m1), kind(m2)], [ErrorKind::Invalid; 2]);
}

#[tokio::test]
async fn a_founder_without_its_data_is_told_the_calls_that_bring_it_back() {
    let machines = Machines::new();
    let start = |name| machines.listing(name, &["m1", "m2", "m3"]).start();
    let (m1, m2, m3) = tokio::try_join!(start("m1"), start("m2"), start("m3")).unwrap();
    assert_eq!(voters(&m2).await, ["m1", "m2", "m3"]);
    let id = m3.id();
    m3.stop().await;
    std::fs::remove_dir_all(machines.0.path().join("m3")).unwrap();

    let is_told = async |call| {
        let refusal = start("m3").await.unwrap_err();
        assert!(refusal.end() == Some(End::Refused) && refusal.to_string().contains(call), "{refusal:?}");
    };
    is_told("Tenure::remove_member").await;
    m1.remove_member(id).await.unwrap();
    is_told("Builder::join").await;
    assert_eq!(voters(&machines.joining("m3", "m1").start().await.unwrap()).await, ["m1", "m2", "m3"]);
}

#[tokio::test]
async fn a_member_on_an_older_copy_of_its_data_is_to_be_replaced() {
    let machines = Machines::new();
    let start = |name| machines.listing(name, &["m1", "m2", "m3"]).start();
    let (_m1, _m2, mut m3) = tokio::try_join!(start("m1"), start("m2"), start("m3")).unwrap();
    let [data, copy] = ["m3", "copy"].map(|name| machines.0.path().join(name));
    // A leader that is elected meanwhile does not know what the member had, and lets it catch up.
    for _ in 0..5 {
        m3.stop().await;
        assert!(std::process::Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());
        m3 = start("m3").await.unwrap();
        m3.create_tenant("acme").await.unwrap().put("k", "v").await.unwrap();
        m3.stop().await;

        std::fs::remove_dir_all(&data).unwrap();
        std::fs::rename(&copy, &data).unwrap();
        m3 = match start("m3").await {
            Ok(caught_up) => caught_up,
            Err(refusal) => return assert_eq!(refusal.end(), Some(End::Damaged), "{refusal}"),
        };
    }
    panic!("no leader has noticed the older copy");
}

#[tokio::test]
async fn a_member_serves_its_own_copy_until_the_majority_is_back() {
    let machines = Machines::new();
    let listing = |name| machines.listing(name, &["m1", "m2", "m3"]);
    let (m1, m2, m3) = tokio::try_join!(listing("m1").start(), listing("m2").start(), listing("m3").start()).unwrap();
    m1.create_tenant("acme").await.unwrap().put("k", "old").await.unwrap();
    m1.stop().await;
    let of_m2 = m2.client("acme").await.unwrap();
    while of_m2.put("k", "new").await.is_err() {}
    tokio::join!(m2.stop(), m3.stop());

    let m1 = listing("m1").open_without_majority(Duration::ZERO).start().await.unwrap();
    assert!(m1.status().unwrap().problem.is_some());
    assert_eq!(m1.tenants().await.unwrap(), ["default", "acme"]);
    assert_eq!(m1.members().await.unwrap().len(), 3);
    let acme = m1.client("acme").await.unwrap();
    assert_eq!(acme.range_local(KeyRange::key("k")).await.unwrap().kvs[0].value, "old");
    let (mut mirror, mut copy) = (acme.mirror(KeyRange::key("k")), BTreeMap::new());
    let first = mirror.next().await.unwrap().unwrap();
    assert!(matches!(first, Update::Local(_)));
    first.apply_to(&mut copy);
    assert_eq!(copy[&b"k"[..]].value, "old");
    let (read, written, unknown) = tokio::join!(acme.get("k"), acme.put("k", "refused"), m1.client("globex"));
    assert_eq!([kind(read), kind(written), kind(unknown)], [ErrorKind::Unavailable; 3]);

    let (leader, m2) = tokio::join!(acme.campaign("e", "", Duration::from_secs(60)), listing("m2").start());
    let (_leader, _m2) = (leader.unwrap(), m2.unwrap());
    let Update::Reset(all) = mirror.next().await.unwrap().unwrap() else { panic!("want a reset") };
    assert_eq!(all.kvs[0].value, "new");
    assert_eq!(m1.status().unwrap().problem, None);
}

#[tokio::test]
async fn a_member_without_a_majority_stops_and_tells_of_a_late_refusal() {
    let machines = Machines::new();
    let listing = |name| machines.listing(name, &["m1", "m2"]);
    let (m1, m2) = tokio::try_join!(listing("m1").start(), listing("m2").start()).unwrap();
    tokio::join!(m1.stop(), m2.stop());

    let m1 = listing("m1").open_without_majority(Duration::ZERO).start().await.unwrap();
    let client = m1.client("default").await.unwrap();
    m1.stop().await;
    assert_eq!(kind(client.range_local(KeyRange::key("k")).await), ErrorKind::Stopped);

    let unreachable = machines.alone("m1").open_without_majority(Duration::ZERO).start().await.unwrap();
    assert_eq!(unreachable.ended().await.end(), Some(End::Refused));
}

#[tokio::test]
async fn a_member_without_a_copy_shows_no_empty_store() {
    let machines = Machines::new();
    let m1 = machines.listing("m1", &["m1"]).start().await.unwrap();
    m1.create_tenant("acme").await.unwrap();

    let m2 = machines.joining("m2", "m1").open_without_majority(Duration::ZERO).start().await.unwrap();
    assert_eq!(m2.tenants().await.unwrap(), ["default", "acme"]);
}

#[tokio::test]
async fn a_member_that_has_lost_its_disk_is_not_told_to_start_again() {
    let machines = Machines::new();
    let _m1 = machines.listing("m1", &["m1"]).start().await.unwrap();
    let _m2 = machines.joining("m2", "m1").start().await.unwrap();
    machines.joining("m3", "m1").start().await.unwrap().stop().await;
    std::fs::remove_dir_all(machines.0.path().join("m3")).unwrap();

    let refusal = machines.joining("m3", "m1").start().await.unwrap_err();
    assert_eq!((refusal.kind(), refusal.end()), (ErrorKind::Invalid, Some(End::Refused)));
}

#[tokio::test]
async fn a_member_listens_elsewhere_than_the_others_reach_it() {
    let machines = Machines::new();
    let inner = machines.url("inner");
    assert_eq!(kind(machines.alone("m1").listen_for_members(&inner).start().await), ErrorKind::Invalid);
    let with_tls = machines.listing("m1", &["m1"]).listen_for_members("https://127.0.0.1:0");
    assert_eq!(kind(with_tls.start().await), ErrorKind::Invalid);

    // The link stands for a Service.
    let outer = machines.0.path().join("m1.sock");
    std::os::unix::fs::symlink("inner.sock", &outer).unwrap();
    let _m1 = machines.listing("m1", &["m1"]).listen_for_members(&inner).start().await.unwrap();
    let m2 = machines.joining("m2", "m1").start().await.unwrap();
    assert!(m2.members().await.unwrap().iter().any(|member| member.peer_urls == [machines.url("m1")]));
    assert!(outer.is_symlink());
}
