//! Values of real size: many at once, and across a change of the cluster version.

use std::net::SocketAddr;
use std::path::Path;

use futures::future::join_all;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_etcd_shim::storage::Rules;
use tenure_etcd_shim::storage::key_value::KeyValue;
use tenure_etcd_shim::wire::RangeResponse;
use tenure_tests::client::Connection;
use tenure_tests::cluster::Cluster;
use tenure_tests::requests::{everything, noise, put};
use tenure_tests::server::{PATIENT, Server};
use tenure_tests::wait::until;

use super::held::{change, reaches};

const PUT: &str = "/etcdserverpb.KV/Put";

/// Sends so many puts at once.
async fn put_all(address: SocketAddr, count: u64, bytes: usize) {
    let connection = Connection::open(address).await;
    let requests = Vec::from_iter((0..count).map(|number| put(format!("key{number:03}"), noise(number, bytes))));
    for answer in join_all(requests.iter().map(|request| connection.unary::<_, pb::PutResponse>(PUT, request))).await {
        answer.unwrap();
    }
}

fn blob_files(data_dir: &Path) -> usize {
    let paths = std::fs::read_dir(data_dir.join("state")).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|kind| kind == "blob")).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn more_large_writes_than_a_lane_holds_are_all_taken() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start_with_flags(&[PATIENT], dir.path(), &["default"]);
    put_all(server.address(0), 60, 1_000_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_downgrade_ends_only_when_no_member_has_blob_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(3, dir.path(), &[]);
    for member in &cluster.members {
        reaches(member, Rules::NEWEST).await;
    }
    put_all(cluster.members[0].client, 20, 50_000).await;
    // A stop flushes.
    assert!(cluster.members[0].stop());
    assert!(blob_files(&cluster.members[0].data_dir) > 0);
    cluster.members[0].start();

    change(&cluster.members[0], "cell downgrade --to 9", Rules::CONTAINED);
    for member in &cluster.members {
        until("the files are removed", async || (blob_files(&member.data_dir) == 0).then_some(())).await;

        let connection = Connection::open(member.client).await;
        let all: RangeResponse = connection.unary("/etcdserverpb.KV/Range", &everything()).await.unwrap();
        let values = all.kvs.iter().map(|stored| KeyValue::decode(stored).unwrap().value.to_vec());
        assert!(values.eq((0..20).map(|number| noise(number, 50_000))));
    }
}
