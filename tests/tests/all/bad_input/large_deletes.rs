//! The memory of a delete, which `docs/start/sizing.md` bounds.

use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_tests::client::Connection;
use tenure_tests::small_or_full;

use super::scene::{DELETE_RANGE, MIB, Scene, TXN, everything, put};

#[tokio::test(flavor = "multi_thread")]
async fn a_delete_takes_a_kibibyte_for_each_key_of_kubernetes() {
    let (keys, growth_bytes_max) = small_or_full((50_000, 70 * MIB), (250_000, 250 * MIB));
    let mut scene = Scene::open().await;
    let acme = Connection::open(scene.acme()).await;
    for first in (0..keys).step_by(125) {
        let puts = (first..first + 125).map(|key| pb::request_op::Request::RequestPut(put(format!("{key:x<100}"), "")));
        let success = puts.map(|put| pb::RequestOp { request: Some(put) }).collect();
        acme.unary::<_, ()>(TXN, &pb::TxnRequest { success, ..Default::default() }).await.unwrap();
    }
    scene.measure_from_here();
    let pb::RangeRequest { key, range_end, .. } = everything();
    let delete = pb::DeleteRangeRequest { key, range_end, prev_kv: false };
    let response: pb::DeleteRangeResponse = acme.unary(DELETE_RANGE, &delete).await.unwrap();
    assert_eq!(response.deleted, keys);
    scene.close(growth_bytes_max).await;
}
