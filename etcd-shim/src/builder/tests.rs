//! Members that are started from a builder.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::Tenure;
use tenure_cell::DEFAULT_TENANT;
use tenure_cell::error::{CellError, MembershipError};

async fn get(address: SocketAddr, path: &str) -> String {
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_store_serves_the_network_and_its_program() {
    let dir = tempfile::tempdir().unwrap();
    let tenure = Tenure::builder()
        .data_dir(dir.path())
        .listen("http://127.0.0.1:0")
        .tenant_listen("acme", "http://127.0.0.1:0")
        .start()
        .await
        .unwrap();
    let [first, of_acme] = *tenure.addresses() else { panic!("two listeners") };
    assert!(get(first, "/health").await.ends_with(r#"{"health":"true","reason":""}"#));
    tenure.client("acme").unwrap().put("k", "v").await.unwrap();
    let revision = "etcd_debugging_mvcc_current_revision";
    assert!(get(of_acme, "/metrics").await.contains(&format!("{revision} 2")));
    assert!(get(first, "/metrics").await.contains(&format!("{revision} 1")), "another tenant's");
    tenure.stop().await;
    assert!(tokio::net::TcpStream::connect(first).await.is_err(), "closed");
}

#[tokio::test]
async fn what_cannot_be_served_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let start = async |url: &str| {
        let started = Tenure::builder().data_dir(dir.path().join("d")).listen(url).start().await;
        started.err().map(|error| error.to_string()).unwrap_or_default()
    };
    assert!(start("nonsense").await.starts_with("listen on \"nonsense\":"));
    assert!(start("https://127.0.0.1:0").await.contains("TLS needs a certificate"));
    assert!(start("http://256.0.0.1:0").await.starts_with("listen on"));
    assert!(!dir.path().join("d").exists(), "nothing was made");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_unspecified_address_serves_both_families() {
    let dir = tempfile::tempdir().unwrap();
    let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
    let answers = async |port| {
        for host in ["127.0.0.1"].into_iter().chain(has_ipv6.then_some("[::1]")) {
            assert!(get(format!("{host}:{port}").parse().unwrap(), "/version").await.contains("etcdserver"));
        }
    };
    let tenure = Tenure::builder().data_dir(dir.path()).listen("http://0.0.0.0:0").start().await.unwrap();
    let port = tenure.addresses()[0].port();
    assert_eq!(tenure.addresses()[0].to_string(), format!("0.0.0.0:{port}"));
    answers(port).await;
    tenure.stop().await;
    if has_ipv6 {
        // Another listener may have the port on an address of IPv6.
        let dir = tempfile::tempdir().unwrap();
        let builder = Tenure::builder().data_dir(dir.path()).listen(format!("http://0.0.0.0:{port}"));
        let tenure = builder.listen(format!("http://[::1]:{port}")).start().await.unwrap();
        answers(port).await;
        tenure.stop().await;
    }
}

/// A port that belongs to the test, where nobody listens.
fn nobody() -> (tokio::net::TcpSocket, String) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    let url = format!("http://{}", socket.local_addr().unwrap());
    (socket, url)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cell_that_listens_for_no_members_adds_none() {
    let dir = tempfile::tempdir().unwrap();
    let tenure = Tenure::builder().data_dir(dir.path()).start().await.unwrap();
    let (_port, url) = nobody();
    for is_learner in [false, true] {
        let refused = tenure.cell().add_member(vec![url.clone()], is_learner).await.unwrap_err().to_string();
        assert!(refused.contains("start it with --listen-peer-urls"), "{refused}");
    }
    tenure.client(DEFAULT_TENANT).unwrap().put("k", "v").await.unwrap();
    tenure.stop().await;
}

// The new member takes the quorum away until it runs, and whatever needs one waits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_a_new_member_is_down_further_ones_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let tenure = Tenure::builder().data_dir(dir.path()).peer_listen("http://127.0.0.1:0").start().await.unwrap();
    let [(_port, down), (_other_port, further)] = [nobody(), nobody()];
    tenure.cell().add_member(vec![down], false).await.unwrap();
    for (is_learner, refusal) in [(false, MembershipError::NotEnoughStarted), (true, MembershipError::Unhealthy)] {
        let refused = tenure.cell().add_member(vec![further.clone()], is_learner).await.unwrap_err();
        assert!(matches!(&refused, CellError::Membership(error) if *error == refusal), "{refused:?}");
    }
    tenure.stop().await;
}
