//! What shows only in a whole process: its exit and its threads. Each host is a child of its test.

use std::process::{Command, Output};
use std::time::Duration;

use tenure::{KeyRange, PutRequest, Tenure, TxnOp, TxnRequest};

use crate::start;

/// Tells a test that it is the host, and has the host's data directory.
const DIRECTORY: &str = "TENURE_TEST_HOST_DIRECTORY";
const ROUND: &str = "TENURE_TEST_HOST_ROUND";

const EXIT_CODE: i32 = 42;

/// Runs a test of this file as a host.
fn run_host(test: &str, dir: &tempfile::TempDir, round: u64) -> Output {
    let mut host = Command::new(std::env::current_exe().unwrap());
    host.args(["--exact", &format!("exits::{test}"), "--nocapture"]);
    host.env(DIRECTORY, dir.path()).env(ROUND, round.to_string());
    // glibc then overwrites what is freed.
    host.env("MALLOC_PERTURB_", "165").output().unwrap()
}

/// Returns the data directory and the round, if this process is a host.
fn as_host() -> Option<(String, u64)> {
    Some((std::env::var(DIRECTORY).ok()?, std::env::var(ROUND).ok()?.parse().ok()?))
}

/// Stands for the host's other libraries, so that threads go on for a moment after the engine's
/// static objects are destroyed.
fn exit_slowly() {
    extern "C" fn linger() {
        std::thread::sleep(Duration::from_millis(100));
    }
    // SAFETY: the handler is a function that takes nothing.
    assert_eq!(unsafe { libc::atexit(linger) }, 0);
}

async fn filled_directory() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let (store, client) = start(&dir).await;
    for first in (0..4_000).step_by(500) {
        let put = |number| TxnOp::Put(PutRequest::new(format!("{number:04}"), [7; 1_000]));
        let success = (first..first + 500).map(put).collect();
        client.txn(TxnRequest { success, ..TxnRequest::default() }).await.unwrap();
    }
    store.stop().await;
    dir
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exit_among_lists_and_writes_keeps_its_code_and_the_data() {
    if let Some((dir, round)) = as_host() {
        exit_slowly();
        let client = Tenure::builder(dir).start().await.unwrap().client("acme").await.unwrap();
        let (lister, writer) = (client.clone(), client.clone());
        tokio::spawn(async move { while lister.range(KeyRange::prefix("")).await.is_ok() {} });
        tokio::spawn(async move { while writer.put("busy", [7; 5_000]).await.is_ok() {} });
        client.put(format!("round/{round}"), "").await.unwrap();
        std::process::exit(EXIT_CODE);
    }

    let dir = filled_directory().await;
    for round in 0..5 {
        let ended = run_host("an_exit_among_lists_and_writes_keeps_its_code_and_the_data", &dir, round);
        assert_eq!(ended.status.code(), Some(EXIT_CODE), "{ended:?}");
    }
    assert_eq!(start(&dir).await.1.range(KeyRange::prefix("round/")).await.unwrap().count, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exit_at_any_moment_of_a_later_start_keeps_its_code_and_the_data() {
    if let Some((dir, round)) = as_host() {
        exit_slowly();
        Tenure::builder(&dir).start().await.unwrap().stop().await;
        let started = tokio::spawn(Tenure::builder(dir).start());
        let _store = tokio::time::timeout(Duration::from_millis(round * round), started).await;
        std::process::exit(EXIT_CODE);
    }

    let dir = filled_directory().await;
    for round in 0..12 {
        let ended = run_host("an_exit_at_any_moment_of_a_later_start_keeps_its_code_and_the_data", &dir, round);
        assert_eq!(ended.status.code(), Some(EXIT_CODE), "round {round}: {ended:?}");
    }
    assert_eq!(start(&dir).await.1.range(KeyRange::prefix("")).await.unwrap().count, 4_000);
}

// RocksDB makes its static objects within the first milliseconds.
#[tokio::test(flavor = "multi_thread")]
async fn an_exit_at_any_moment_of_the_first_start_keeps_its_code() {
    if let Some((dir, round)) = as_host() {
        exit_slowly();
        tokio::spawn(Tenure::builder(dir).start());
        std::thread::sleep(Duration::from_micros(round * round));
        std::process::exit(EXIT_CODE);
    }

    let dir = tempfile::tempdir().unwrap();
    for round in 0..100 {
        let ended = run_host("an_exit_at_any_moment_of_the_first_start_keeps_its_code", &dir, round);
        assert_eq!(ended.status.code(), Some(EXIT_CODE), "round {round}: {ended:?}");
    }
    start(&dir).await.1.put("key", "").await.unwrap();
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_reading_threads_have_a_bound() {
    if let Some((dir, _)) = as_host() {
        let store = Tenure::builder(dir).reading_threads(1).start().await.unwrap();
        store.client("default").await.unwrap().range(KeyRange::prefix("")).await.unwrap();
        let threads = std::fs::read_dir("/proc/self/task").unwrap().flatten();
        let names = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("comm")).ok());
        assert_eq!(Vec::from_iter(names.filter(|name| name.starts_with("read-"))), ["read-0\n"]);
        std::process::exit(EXIT_CODE);
    }

    let dir = tempfile::tempdir().unwrap();
    assert!(Tenure::builder(&dir).reading_threads(0).start().await.is_err());
    let ended = run_host("the_reading_threads_have_a_bound", &dir, 0);
    assert_eq!(ended.status.code(), Some(EXIT_CODE), "{ended:?}");
}
