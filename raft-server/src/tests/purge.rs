//! Purges of a member's log, and what holds them back.

use super::*;
use crate::position::{Conf, Position};
use crate::snapshot::OutgoingSnapshot;

const SECRET: Bytes = Bytes::from_static(b"a deleted secret");

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_does_not_pass_the_durable_index() {
    let (dir, probe) = (tempfile::tempdir().unwrap(), Probe::default());
    let (handle, guard) = start_single(config(1, dir.path()), &probe).await;
    handle.propose(1, SECRET).await.unwrap();
    let through = handle.seal_log().unwrap();
    assert!(!handle.purge_log(through).unwrap(), "nothing is flushed");

    guard.stop();
    assert!(handle.seal_log().is_err());
    assert!(!handle.purge_log(through).unwrap());

    let (handle, _guard) = start_single(config(1, dir.path()), &probe).await;
    read_point(&handle).await;
    assert_eq!(probe.commands(), [SECRET], "the log still had it");

    flush_aside(&probe);
    assert!(!handle.purge_log(u64::MAX).unwrap());
    assert!(!files_with(&log_dir(dir.path()), &SECRET).is_empty());
    assert!(handle.purge_log(through).unwrap(), "with the seal of the run before");
    assert_eq!(files_with(&log_dir(dir.path()), &SECRET), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_keeps_the_entries_after_an_offered_snapshot() {
    let (dir, probe) = (tempfile::tempdir().unwrap(), Probe::default());
    // So slow that the snapshot is not dropped for being idle.
    let config = Config { tick_ms: 1_000, ..config(1, dir.path()) };
    let (handle, _guard) = start_single(config, &probe).await;
    handle.propose(1, SECRET).await.unwrap();
    let through = handle.seal_log().unwrap();
    flush_aside(&probe);

    let offer = |index| {
        let (at, path) = (Position { index, term: 1 }, dir.path().join("out"));
        handle.shared().outgoing.set(Some(OutgoingSnapshot {
            read_at: None.into(),
            at,
            conf: Conf::default(),
            path,
            checksums: Default::default(),
        }));
    };
    offer(through - 1);
    assert!(!handle.purge_log(through).unwrap());
    offer(through);
    assert!(handle.purge_log(through).unwrap());
}

// Only the log's records hold the sealed file back then.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_was_truncated_before_the_seal_is_purged() {
    let (dir, probe) = (tempfile::tempdir().unwrap(), Probe::default());
    let (handle, guard) = start_single(Config { flush_entries: 1, ..config(1, dir.path()) }, &probe).await;
    handle.propose(1, SECRET).await.unwrap();
    let last_index = handle.status().applied_index;
    until(|| handle.shared().log.upgrade().unwrap().truncated().index == last_index).await;
    // The log thread writes what it was given before it ends.
    guard.stop();

    // Before the start, because a member that is elected appends an entry.
    let store = crate::EngineLog::open(&log_dir(dir.path()), 64 << 20).unwrap();
    assert_eq!(crate::LogStore::seal(&store).unwrap(), Some(last_index));
    drop(store);

    let (handle, _guard) = start_single(config(1, dir.path()), &probe).await;
    assert!(handle.purge_log(last_index).unwrap());
    assert_eq!(files_with(&log_dir(dir.path()), &SECRET), [""; 0]);
}
