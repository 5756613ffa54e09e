//! Members compare their data, and one that differs from the majority stops for good.

use std::path::Path;
use std::process::Command;

use bytes::Bytes;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_storage::engine::{Batch, Cursor as _, Engine as _, Family, Reader as _};
use tenure_storage::{RocksEngine, RocksOptions};
use tenure_tests::cluster::Cluster;
use tenure_tests::load::{Client, answer, leader_of};
use tenure_tests::wait::until;

/// Changes the last byte of each row of the tenant `default` in a family, as a bug could.
fn change_rows(data_dir: &Path, family: Family) {
    let (engine, mut batch) =
        (RocksEngine::open(&data_dir.join("state"), &RocksOptions::default()).unwrap(), Batch::default());
    let view = engine.view();
    let mut cursor = view.cursor(family, &1u32.to_be_bytes(), &2u32.to_be_bytes()).unwrap();
    while let Some((key, value)) = cursor.entry() {
        let mut value = value.to_vec();
        value.last_mut().into_iter().for_each(|byte| *byte ^= 1);
        batch.put(family, key.to_vec(), Bytes::from(value));
        cursor.advance().unwrap();
    }
    engine.write(&batch).unwrap();
    engine.flush().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_a_changed_value_stops_and_stays_down() {
    for (flag, leads) in
        [("--corrupt-check-time=1s", true), ("--feature-gates=A=false, InitialCorruptCheck=true", false)]
    {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = Cluster::start(3, dir.path(), &[flag]);
        let odd = (leader_of(&cluster).await + usize::from(!leads)) % 3;
        let (other, put) = ((odd + 1) % 3, pb::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() });
        let _: pb::PutResponse =
            answer(&mut Client::new(cluster.members[odd].client), "/etcdserverpb.KV/Put", &put).await;
        assert!(cluster.members[odd].stop());
        change_rows(&cluster.members[odd].data_dir, Family::Kv);

        cluster.members[odd].spawn_with(&[]);
        let failure = cluster.members[odd].failure();
        assert!(failure.contains("tenant \"default\" differs from that of the majority"), "{failure}");
        let refusal = cluster.members[odd].refusal(&[]);
        assert!(refusal.contains("DIFFERS") && refusal.contains("replace the member"), "{refusal}");

        let other = &cluster.members[other];
        until("the metric", async || (other.metric("tenure_data_differences") == 1.0).then_some(())).await;
        let mut check = Command::new(tenure_tests::child::program("tenurectl"));
        let said =
            check.args(["check", "--endpoint", &format!("unix:{}/admin.sock", other.data_dir.display())]).output();
        let said = String::from_utf8(said.unwrap().stdout).unwrap();
        assert!(said.contains("has other data of default"), "{said}");
        let _: pb::PutResponse = answer(&mut Client::new(other.client), "/etcdserverpb.KV/Put", &put).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compaction_has_a_tenant_compared() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(3, dir.path(), &["--corrupt-check-time=0s", "--compact-hash-check-time=200ms"]);
    let mut client = Client::new(cluster.members[0].client);
    // A member learns a tenant's compact revision at its first look, so a compaction may be early.
    until("a comparison", async || {
        let put = pb::PutRequest { key: "k".into(), ..Default::default() };
        let put: pb::PutResponse = answer(&mut client, "/etcdserverpb.KV/Put", &put).await;
        let compact = pb::CompactionRequest { revision: put.header.unwrap().revision, physical: false };
        let _: pb::CompactionResponse = answer(&mut client, "/etcdserverpb.KV/Compact", &compact).await;
        cluster.members.iter().all(|of| of.metric("tenure_data_comparisons_total") > 0.0).then_some(())
    })
    .await;
    assert!(cluster.members.iter().all(|of| of.metric("tenure_data_differences") == 0.0));
}
