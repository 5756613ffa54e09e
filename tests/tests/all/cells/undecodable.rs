//! A row that passes its checksum and cannot be decoded fails its own tenant alone.

use std::path::Path;
use std::process::Command;

use bytes::Bytes;
use rustix::process::Signal;
use tenure_etcd_shim::cell::now_ms;
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_etcd_shim::wire::RangeResponse;
use tenure_provisioner::output::moment;
use tenure_storage::engine::{Batch, Cursor as _, Engine as _, Family, Reader as _};
use tenure_storage::{RocksEngine, RocksOptions};
use tenure_tests::child::program;
use tenure_tests::load::{Client, answer};
use tenure_tests::requests::{put, range};
use tenure_tests::server::Server;
use tenure_tests::wait::until;

/// The tenant `acme` is created after `default`.
const ACME: u32 = 2;

/// The manual's ways back.
const RESTORE: [&str; 2] = ["tenant restore acme --at BEFORE", "tenant resume acme"];
const UNDELETE: [&str; 2] = ["tenant delete acme --yes", "tenant undelete acme"];

/// Changes or deletes the rows of `acme` in a family, or only those with this tag, as a bug could.
fn spoil(data: &Path, family: Family, tag: &[u8], change: fn(&[u8]) -> Option<Bytes>) {
    let (engine, mut batch) =
        (RocksEngine::open(&data.join("state"), &RocksOptions::default()).unwrap(), Batch::default());
    let (view, prefix) = (engine.view(), [&ACME.to_be_bytes()[..], tag].concat());
    let mut cursor = view.cursor(family, &prefix, &(ACME + 1).to_be_bytes()).unwrap();
    while let Some((key, value)) = cursor.entry().filter(|(key, _)| key.starts_with(&prefix)) {
        match change(value) {
            Some(value) => batch.put(family, key.to_vec(), value),
            None => batch.delete(family, key.to_vec()),
        }
        cursor.advance().unwrap();
    }
    engine.write(&batch).unwrap();
    engine.flush().unwrap();
}

fn lengthen(value: &[u8]) -> Option<Bytes> {
    Some([value, &[0xff; 12]].concat().into())
}

/// Returns what `tenurectl` has printed, as an error unless it has exited with 0.
fn tenurectl(data: &Path, line: &str) -> Result<String, String> {
    let endpoint = format!("--endpoint=unix:{}/admin.sock", data.display());
    let output = Command::new(program("tenurectl")).args(line.split(' ')).arg(endpoint).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    eprintln!("{line}: {said}");
    if output.status.success() { Ok(said) } else { Err(said) }
}

async fn write(server: &Server, tenant: usize) -> i64 {
    let mut client = Client::new(server.address(tenant));
    let put: pb::PutResponse = answer(&mut client, "/etcdserverpb.KV/Put", &put("key", "value")).await;
    put.header.unwrap().revision
}

async fn keys_of_acme(server: &Server) -> Option<usize> {
    let read = Client::new(server.address(0)).ask::<_, RangeResponse>("/etcdserverpb.KV/Range", &range("key")).await;
    read.ok().map(|range| range.kvs.iter().count())
}

async fn succeed(data: &Path, line: &str) {
    until(line, async || tenurectl(data, line).ok()).await;
}

async fn fails_alone_and_is_restored(spoil: fn(&Path), finding: &str, remedy: [&str; 2]) {
    let dir = tempfile::tempdir().unwrap();
    let (data, base) = (dir.path().join("data"), dir.path().display());
    std::fs::write(dir.path().join("key"), [b'a'; 64]).unwrap();
    std::fs::create_dir(dir.path().join("store")).unwrap();
    let flags = [format!("--backup=file://{base}/store"), format!("--backup-key-file={base}/key")];
    let start = |flags: &[&str]| Server::start_with_flags(flags, &data, &["acme", "globex"]);
    let stop = |mut server: Server| {
        server.signal(Signal::TERM);
        assert!(server.ends_well());
    };
    let with_backup = [&flags[0], &flags[1], "--backup-interval=1s"];
    let server = start(&with_backup);
    write(&server, 0).await;
    succeed(&data, "tenant labels acme has=profile").await;
    succeed(&data, "backup status").await;
    let before = moment(now_ms() + 2_000);
    succeed(&data, &format!("tenant restore acme --at {before} --as proof")).await;
    stop(server);
    // The backup lacks this change, and meets the spoiled row when it catches up.
    let server = start(&[]);
    write(&server, 0).await;
    stop(server);
    spoil(&data);

    let server = start(&with_backup);
    assert_eq!(keys_of_acme(&server).await, None);
    let of_neighbour = write(&server, 1).await;
    succeed(&data, &format!("tenant restore globex --at-revision {of_neighbour} --as copy")).await;
    until("a finding", async || tenurectl(&data, "check").err().filter(|said| said.contains(finding))).await;

    let names_acme = |said: &String| said.contains("[\"acme\"] cannot be copied");
    until("a red backup", async || tenurectl(&data, "backup status").err().filter(names_acme)).await;

    for line in remedy {
        tenurectl(&data, &line.replace("BEFORE", &before)).unwrap();
    }
    assert_eq!(keys_of_acme(&server).await, Some(1));
    succeed(&data, "check").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn undecodable_counters_stop_their_tenant() {
    fails_alone_and_is_restored(|data| spoil(data, Family::Meta, &[1], lengthen), "\"acme\" is stopped", RESTORE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn undecodable_settings_stop_their_tenant() {
    fails_alone_and_is_restored(|data| spoil(data, Family::Meta, &[5], lengthen), "\"acme\" is stopped", UNDELETE)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_versions_fail_reads_and_leave_the_others_their_backup() {
    fails_alone_and_is_restored(|data| spoil(data, Family::Kv, &[], |_| None), "[\"acme\"] cannot be copied", RESTORE)
        .await;
}
