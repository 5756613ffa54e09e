//! Large ranges at a member whose allocations fail beyond 1,200 MiB.

use prost::Message;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_etcd_shim::wire::RangeResponse;
use tenure_tests::client::{Connection, DEFAULT_WINDOW_BYTES, framed};
use tenure_tests::server::Server;
use tonic::Code;

use super::scene::{MIB, RANGE, Scene, everything, soon};
use super::unread::fill;

const MEMORY_BYTES: u64 = 1_200 * MIB;

async fn open() -> Scene {
    let limit = format!("-d {}", MEMORY_BYTES >> 10);
    Scene::open_on(|data_dir| Server::start_within(&limit, data_dir, &["acme", "globex", "initech"])).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_too_large_is_refused_again_and_again_and_its_pages_are_served() {
    let scene = open().await;
    let acme = Connection::open(scene.acme()).await;
    fill(&acme, 400).await;
    let sorted = pb::RangeRequest { sort_target: pb::range_request::SortTarget::Value.into(), ..everything() };
    // The reading threads take turns, and each has an arena of its own at first.
    for all in [everything(), sorted].iter().cycle().take(8) {
        let refusal = acme.unary::<_, RangeResponse>(RANGE, all).await.map(drop).unwrap_err();
        assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
        assert!(refusal.message().contains("vs. 157286400): read the range in pages, with a limit"), "{refusal}");
    }
    let page: RangeResponse = acme.unary(RANGE, &pb::RangeRequest { limit: 10, ..everything() }).await.unwrap();
    assert_eq!((page.kvs.iter().count(), page.count), (10, 400));
    scene.close(MEMORY_BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_too_large_has_fewer_keys_and_more() {
    let scene = open().await;
    let acme = Connection::open(scene.acme()).await;
    fill(&acme, 400).await;

    let plain = pb::RangeRequest { limit: 10_000, ..everything() };
    let sorted = pb::RangeRequest { sort_target: pb::range_request::SortTarget::Value.into(), ..plain.clone() };
    for request in [plain, sorted] {
        let page: RangeResponse = acme.unary(RANGE, &request).await.unwrap();
        assert!((1..300).contains(&page.kvs.iter().count()), "{request:?}");
        assert_eq!((page.more, page.count), (true, 400), "{request:?}");
    }
    scene.close(MEMORY_BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_responses_of_all_tenants_stay_within_their_share_of_the_memory() {
    let scene = open().await;
    let acme = Connection::open_with_window(scene.acme(), DEFAULT_WINDOW_BYTES).await;
    let initech = Connection::open(scene.server.address(2)).await;
    // Each tenant has 100 MiB.
    fill(&acme, 200).await;
    fill(&initech, 200).await;
    let mut unread = acme.call(RANGE).await.unwrap();
    unread.requests.send_bytes(framed(&everything().encode_to_vec()), true).await.unwrap();
    assert!(soon("the response begins", unread.answers.started()).await.is_none());

    let refusal = initech.unary::<_, RangeResponse>(RANGE, &everything()).await.map(drop).unwrap_err();
    assert_eq!(refusal.code(), Code::Unavailable, "{refusal}");
    unread.requests.reset();
    let all: RangeResponse = initech.unary(RANGE, &everything()).await.unwrap();
    assert_eq!(all.kvs.iter().count(), 200);
    scene.close(MEMORY_BYTES).await;
}
