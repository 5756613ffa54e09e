//! A store of one member, in which a worker holds a lock for as long as it works.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use std::time::Duration;

use tenure::{Client, Compare, KeyRange, PutRequest, Tenure, TxnOp, TxnRequest};

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let data_dir = tempfile::tempdir()?;
    let store = Tenure::builder(&data_dir).keep_history(Duration::from_secs(300)).start().await?;
    let client = store.client("default").await?;
    let mut locks = client.watch(KeyRange::prefix("/locks/"))?;

    // The lock has a lease, so that it is released even if the worker dies.
    let lease = client.grant_lease(Duration::from_secs(10)).await?;
    let lock = PutRequest::new("/locks/jobs", "worker 1").with_lease(lease);
    let locked = client.txn(TxnRequest::when([Compare::absent("/locks/jobs")]).then(TxnOp::Put(lock))).await?;
    assert!(locked.succeeded);
    tokio::select! {
        lost = client.keep_alive(lease) => return Err(lost.into()),
        done = work(&client) => done?,
    }
    client.revoke_lease(lease).await?;
    assert_eq!(client.get("/locks/jobs").await?, None);

    // The watcher has seen the lock come and go.
    let mut events = Vec::new();
    while events.len() < 2 {
        events.extend(locks.next().await.ok_or("the watch has ended")??);
    }
    for event in events {
        println!("revision {}: {:?} of {:?}", event.kv.mod_revision, event.kind, event.kv.key);
    }

    store.stop().await;
    Ok(())
}

async fn work(client: &Client) -> tenure::Result<()> {
    for job in 1..=3 {
        client.put(format!("/jobs/{job}"), "done").await?;
    }
    for job in client.range(KeyRange::prefix("/jobs/")).await?.kvs {
        println!("{:?} is {:?}", job.key, job.value);
    }
    Ok(())
}
