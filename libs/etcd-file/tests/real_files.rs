//! Files that real etcds wrote. `fixtures/make.sh` makes them, and says what is in them.

#![allow(clippy::unwrap_used)]

use std::fs::File;
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;
use prost::Message;
use prost::bytes::Bytes;
use tenure_etcd_file::{Change, ChangeKind, ChangePosition, EtcdFile, FileError, SavedPermission};

/// `mvccpb.KeyValue`.
#[derive(Clone, PartialEq, Message)]
struct Record {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(int64, tag = "2")]
    create_revision: i64,
    #[prost(int64, tag = "3")]
    mod_revision: i64,
    #[prost(int64, tag = "4")]
    version: i64,
    #[prost(string, tag = "5")]
    value: String,
    #[prost(int64, tag = "6")]
    lease: i64,
}

/// Unpacks a fixture below `dir`.
fn unpacked(name: &str, dir: &Path) -> PathBuf {
    let packed = std::env::current_dir().unwrap().join("tests/fixtures").join(format!("{name}.gz"));
    let path = dir.join(name);
    std::io::copy(&mut GzDecoder::new(File::open(packed).unwrap()), &mut File::create(&path).unwrap()).unwrap();
    path
}

fn text(change: &Change) -> String {
    let ChangePosition { main, sub } = change.at;
    let Record { key, create_revision, version, value, .. } = Record::decode(change.record.clone()).unwrap();
    match change.kind {
        ChangeKind::Put => format!("{main}.{sub} put {key}={value} version {version} since {create_revision}"),
        ChangeKind::Tombstone => format!("{main}.{sub} delete {key}"),
        ChangeKind::Nothing => format!("{main}.{sub} nothing"),
    }
}

fn has_everything(file: &EtcdFile) {
    let info = file.info();
    assert_eq!((info.revision, info.compact_revision), (200, 4));
    assert_eq!((info.are_users_enabled, info.auth_revision), (true, 8));
    assert_eq!(file.last_change().unwrap(), Some(ChangePosition { main: 200, sub: 0 }));

    let changes: Vec<Change> = file.changes(None).collect::<Result<_, _>>().unwrap();
    let value = "c".repeat(9_000);
    let first = [
        "3.0 put a=2 version 2 since 2".to_string(),
        "4.0 put b=1 version 1 since 4".to_string(),
        "5.0 put a=3 version 3 since 2".to_string(),
        "5.1 delete b".to_string(),
        format!("6.0 put c={value} version 1 since 6"),
    ];
    let others = (7..=200).map(|number| format!("{number}.0 put key{number}={number} version 1 since {number}"));
    let expected: Vec<String> = first.into_iter().chain(others).collect();
    assert_eq!(changes.iter().map(text).collect::<Vec<_>>(), expected);
    for (number, change) in changes.iter().enumerate() {
        let next = file.changes(Some(change.at)).next().transpose().unwrap();
        assert_eq!(next.as_ref(), changes.get(number + 1), "after {:?}", change.at);
    }

    let leases: Vec<_> = file.leases().collect::<Result<_, _>>().unwrap();
    assert_eq!(leases.iter().map(|lease| lease.ttl_seconds).collect::<Vec<_>>(), [3600]);
    assert_eq!(Record::decode(changes[4].record.clone()).unwrap().lease, leases[0].id);

    let users: Vec<_> = file.users().collect::<Result<_, _>>().unwrap();
    let names: Vec<_> = users.iter().map(|user| (user.name.as_str(), user.roles.join(" "))).collect();
    assert_eq!(names, [("anna", "reader".to_string()), ("root", "root".to_string())]);
    assert_eq!(users[0].password, None);
    assert!(users[1].password.as_ref().unwrap().starts_with(b"$2a$"), "a hash of bcrypt");

    let roles: Vec<_> = file.roles().collect::<Result<_, _>>().unwrap();
    let names: Vec<_> = roles.iter().map(|role| role.name.as_str()).collect();
    assert_eq!(names, ["reader", "root"]);
    let permission = SavedPermission { kind: 0, key: Bytes::from_static(b"a"), range_end: Bytes::from_static(b"c") };
    assert_eq!(roles[0].permissions, [permission]);
}

#[test]
fn files_of_real_etcds() {
    let dir = tempfile::tempdir().unwrap();
    for (release, storage_version) in [("3.4", None), ("3.7", Some("3.7.0"))] {
        for (form, has_hash) in [("db", false), ("snapshot", true)] {
            let file = EtcdFile::open(&unpacked(&format!("etcd-{release}.{form}"), dir.path())).unwrap();
            assert_eq!(file.info().has_hash, has_hash);
            assert_eq!(file.info().storage_version.as_deref(), storage_version);
            has_everything(&file);
        }
    }
}

/// A plain database has no hash, but it says how many pages it has.
#[test]
fn a_short_database_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = unpacked("etcd-3.4.db", dir.path());
    let bytes = path.metadata().unwrap().len();
    File::options().write(true).open(&path).unwrap().set_len(bytes / 2).unwrap();
    assert!(matches!(EtcdFile::open(&path), Err(FileError::Truncated { .. })));
}
