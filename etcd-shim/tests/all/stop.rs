//! The end of a served store: running requests may finish, endless ones are cut, and no
//! acknowledged write is lost.

use std::time::Duration;

use tenure_etcd_shim::Tenure;
use tenure_etcd_shim::proto::etcdserverpb::{PutRequest, PutResponse, WatchCreateRequest};
use tenure_etcd_shim::wire::WatchResponse;
use tenure_tests::client::Connection;
use tokio::time::timeout;

/// Longer than the server lets requests go on. What takes longer than this would never end.
const PATIENCE: Duration = Duration::from_secs(180);

/// Puts until the server refuses. Returns the number of acknowledged puts.
async fn put_on(connection: Connection) -> i64 {
    let put = PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() };
    let mut acknowledged = 0;
    while connection.unary::<_, PutResponse>("/etcdserverpb.KV/Put", &put).await.is_ok() {
        acknowledged += 1;
    }
    acknowledged
}

async fn start(dir: &std::path::Path) -> Tenure {
    // A long election timeout, so that requests wait long enough for a busy disk.
    let builder = Tenure::builder().timing(Duration::from_millis(100), Duration::from_secs(50));
    builder.data_dir(dir).listen("http://127.0.0.1:0").start().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_watch_is_cut_and_the_data_directory_is_free_again() {
    let dir = tempfile::tempdir().unwrap();
    let tenure = start(dir.path()).await;
    let connection = Connection::open(tenure.addresses()[0]).await;
    let (mut watch, _) = connection.watch(WatchCreateRequest { key: "k".into(), ..Default::default() }).await;
    timeout(PATIENCE, tenure.stop()).await.expect("a stream that nobody ends does not hold up the stop");
    let ended = timeout(PATIENCE, watch.answers.message::<WatchResponse>()).await.expect("the client is told");
    assert!(ended.is_err());
    start(dir.path()).await.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_acknowledged_while_it_stopped_is_there() {
    let dir = tempfile::tempdir().unwrap();
    let tenure = start(dir.path()).await;
    let address = tenure.addresses()[0];
    let connections = futures::future::join_all((0..4).map(|_| Connection::open(address))).await;
    let writers: Vec<_> = connections.into_iter().map(put_on).map(tokio::spawn).collect();
    let default = tenure.cell().tenant("default").unwrap();
    while default.reader().revision() < 100 {
        tokio::task::yield_now().await;
    }
    drop(default);
    tenure.stop_hurried_by(async {}).await;
    let mut acknowledged = 0;
    for writer in writers {
        acknowledged += timeout(PATIENCE, writer).await.expect("no request is left hanging").unwrap();
    }
    let tenure = start(dir.path()).await;
    let revision = tenure.cell().tenant("default").unwrap().reader().revision();
    // Revision 1 is the empty store. A write whose response was cut may be applied, too.
    assert!(revision > acknowledged && acknowledged >= 90, "{acknowledged} acknowledged, revision {revision}");
    tenure.stop().await;
}
