//! Tests of large values in RocksDB's blob files.

use std::os::unix::fs::FileExt as _;

use super::tests::incompressible;
use super::*;
use crate::engine::Cursor;

const VALUE_BYTES: usize = 100_000;

fn open(dir: &Path) -> RocksEngine {
    let engine = RocksEngine::open(dir, &RocksOptions::default()).unwrap();
    engine.use_blob_files(true).unwrap();
    engine
}

fn key(tenant: u8, number: u32) -> Vec<u8> {
    [&[tenant][..], &number.to_be_bytes()].concat()
}

/// Writes large values to files.
fn fill(engine: &RocksEngine, tenant: u8, count: u32) {
    for number in 0..count {
        let mut batch = Batch::default();
        batch.put(Family::Kv, key(tenant, number), incompressible(number, VALUE_BYTES));
        engine.write(&batch).unwrap();
    }
    engine.flush().unwrap();
}

/// Deletes the values of a fill as a reclaim does, except for every `kept`-th.
fn reclaim(engine: &RocksEngine, tenant: u8, count: u32, kept: u32) {
    let mut batch = Batch::default();
    for number in (0..count).filter(|number| number % kept != 0) {
        batch.delete(Family::Kv, key(tenant, number));
        batch.note_removed(vec![tenant], VALUE_BYTES as u64);
    }
    engine.write(&batch).unwrap();
}

fn assert_has(engine: &RocksEngine, tenant: u8, numbers: impl Iterator<Item = u32>) {
    let view = engine.view();
    let mut cursor = view.cursor(Family::Kv, &[tenant], &[tenant + 1]).unwrap();
    for number in numbers {
        assert!(cursor.entry() == Some((&key(tenant, number), &incompressible(number, VALUE_BYTES))), "{number}");
        cursor.advance().unwrap();
    }
    assert!(cursor.entry().is_none());
}

fn blob_paths(dir: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|kind| kind == "blob")).collect()
}

/// Asks the collector until the blob files have no more than so many values.
fn collect_down_to(engine: &RocksEngine, values: u64) {
    let began = Instant::now();
    while engine.blob_bytes() > (values + 1) * VALUE_BYTES as u64 {
        assert!(began.elapsed().as_secs() < 180, "{} bytes stay", engine.blob_bytes());
        engine.collector.look();
        std::thread::yield_now();
    }
}

#[test]
fn blob_files_come_and_go_with_the_cluster_version() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    engine.use_blob_files(false).unwrap();
    fill(&engine, 1, 10);
    engine.compact().unwrap();
    assert_eq!(blob_paths(dir.path()).len(), 0);

    engine.use_blob_files(true).unwrap();
    fill(&engine, 2, 10);
    assert_eq!(blob_paths(dir.path()).len(), 1);
    assert!(engine.disk_bytes() > 20 * VALUE_BYTES as u64);

    // A restart does not forget the files of a version that was lowered just before.
    drop(engine);
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    engine.use_blob_files(false).unwrap();
    collect_down_to(&engine, 0);
    assert_has(&engine, 1, 0..10);
    assert_has(&engine, 2, 0..10);
}

/// The compaction ends above the last level. It writes a blob file, and its last table has only a
/// range tombstone, which covers nothing. RocksDB deletes that table (facebook/rocksdb#14897).
#[test]
fn older_values_move_into_blob_files_beside_a_deleted_tenant() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    let current = engine.current();
    let set = |options: &[(&str, &str)]| current.db.set_options_cf(current.handle(Family::Kv), options).unwrap();
    fill(&engine, 1, 100);
    engine.compact().unwrap();
    set(&[("max_bytes_for_level_base", "4000000"), ("max_compaction_bytes", "1")]);
    fill(&engine, 1, 2);
    engine.write(&cleared(&[5], &[6])).unwrap();
    fill(&engine, 1, 2);

    engine.use_blob_files(true).unwrap();
    set(&[("level0_file_num_compaction_trigger", "2")]);
    while current.of_kv(c"rocksdb.num-files-at-level0") > 0 {
        assert_eq!(engine.failed_jobs(), 0);
        std::thread::yield_now();
    }
    assert!(engine.blob_bytes() > 0);
    fill(&engine, 2, 1);
    assert_has(&engine, 1, 0..100);
}

#[test]
fn an_engine_compaction_copies_no_large_value() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    fill(&engine, 1, 10);
    let before = blob_paths(dir.path());

    engine.compact().unwrap();
    assert_eq!(blob_paths(dir.path()), before);
    assert!(engine.disk_bytes() < 11 * VALUE_BYTES as u64);
}

#[test]
fn reclaimed_values_leave_the_disk_without_further_writes() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    fill(&engine, 1, 1_000);
    reclaim(&engine, 1, 1_000, 50);
    collect_down_to(&engine, 20);
    assert_has(&engine, 1, (0..1_000).step_by(50));
}

#[test]
fn a_defragmentation_leaves_no_garbage_and_a_view_keeps_its_values() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    fill(&engine, 1, 10);
    let view = engine.view();
    reclaim(&engine, 1, 10, 2);
    engine.compact().unwrap();
    assert_eq!(view.get(Family::Kv, &key(1, 1)).unwrap(), Some(incompressible(1, VALUE_BYTES)));

    drop(view);
    engine.compact().unwrap();
    assert!(engine.blob_bytes() < 6 * VALUE_BYTES as u64, "{}", engine.blob_bytes());
    assert_has(&engine, 1, (0..10).step_by(2));
}

/// The tables of such a tenant may be tiny, or large enough to be dropped unread.
#[test]
fn the_values_of_a_deleted_tenant_leave_the_disk() {
    for small_rows in [0, 1_000] {
        let dir = tempfile::tempdir().unwrap();
        let options = RocksOptions { write_buffer_bytes: 1 << 20, ..RocksOptions::default() };
        let engine = RocksEngine::open(dir.path(), &options).unwrap();
        engine.use_blob_files(true).unwrap();
        fill(&engine, 1, 3);
        fill(&engine, 2, 30);
        let mut batch = Batch::default();
        (100..100 + small_rows).for_each(|row| batch.put(Family::Kv, key(2, row), incompressible(row, 1_000)));
        engine.write(&batch).unwrap();
        engine.compact().unwrap();

        engine.write(&cleared(&[2], &[3])).unwrap();
        engine.give_back(&[2], &[3]).unwrap();
        collect_down_to(&engine, 3);
        assert_has(&engine, 1, 0..3);
    }
}

#[test]
fn a_start_removes_unfinished_blob_files_and_no_other_file() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    fill(&engine, 1, 10);
    drop(engine);
    let whole = std::fs::read(&blob_paths(dir.path())[0]).unwrap();

    // A kill leaves the beginning of a file. A power cut may leave zeros, or nothing.
    let zeros_at_end = [&whole[..whole.len() - 8], &[0; 8]].concat();
    let unfinished = [("000003.blob", &whole[..300_000]), ("000900.blob", &zeros_at_end), ("000901.blob", &[])];
    let foreign = ["notes.blob", "000900.blob.saved", "db-notes"];
    unfinished.iter().for_each(|(name, bytes)| std::fs::write(dir.path().join(name), bytes).unwrap());
    foreign.iter().for_each(|name| std::fs::write(dir.path().join(name), "mine").unwrap());

    let engine = open(dir.path());
    assert_eq!(unfinished.map(|(name, _)| dir.path().join(name).exists()), [false; 3]);
    assert_has(&engine, 1, 0..10);

    // The database in this directory goes when a copy replaces it.
    let copy = dir.path().join("copy");
    engine.checkpoint(&copy, Family::Kv, &key(1, 0)).unwrap();
    engine.replace(&copy, &|_| Ok(())).unwrap();
    drop(engine);
    assert_has(&open(dir.path()), 1, 0..10);
    assert_eq!(foreign.map(|name| dir.path().join(name).exists()), [true; 3]);
}

#[test]
fn a_finished_blob_file_stays_for_its_readers() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    fill(&engine, 1, 10);
    blobs::remove_unfinished(&directory::data_files(dir.path()).unwrap(), &[]).unwrap();
    assert_eq!(blob_paths(dir.path()).len(), 1);
}

#[test]
fn a_list_loads_no_older_version_of_a_large_value() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    (1..=3).for_each(|object| fill(&engine, object, 5));

    let view = engine.view();
    let mut cursor = view.cursor(Family::Kv, &[1], &[4]).unwrap();
    for object in 1..=3 {
        assert!(cursor.prefers_seek());
        cursor.seek(&[object + 1]).unwrap();
    }
    let cached_bytes = engine.current().of_kv(c"rocksdb.block-cache-usage");
    assert_eq!(cached_bytes / VALUE_BYTES as u64, 3);
}

#[test]
fn one_list_leaves_most_of_the_cache_alone_and_repeated_lists_fill_it() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    fill(&engine, 1, 64);

    let cached_after_list = || {
        let view = engine.view();
        (0..64).for_each(|number| assert!(view.get_sorted(Family::Kv, &[key(1, number)]).unwrap()[0].is_some()));
        engine.current().of_kv(c"rocksdb.block-cache-usage") / VALUE_BYTES as u64
    };
    assert!(cached_after_list() < 16);
    assert!((0..100).any(|_| cached_after_list() >= 64));
}

#[test]
fn damage_anywhere_in_a_blob_file_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(&dir.path().join("state"));
    fill(&engine, 1, 30);
    let copy = dir.path().join("copy");
    engine.checkpoint(&copy, Family::Kv, &key(1, 0)).unwrap();
    drop(engine);
    verify(&copy, QUICKLY).unwrap();

    let [path] = &blob_paths(&copy)[..] else { panic!("one blob file") };
    let sound = std::fs::read(path).unwrap();
    let file = std::fs::File::options().write(true).open(path).unwrap();
    for at in [0, 40, sound.len() / 2, sound.len() - 1] {
        file.write_all_at(&[sound[at] ^ 1], at as u64).unwrap();
        assert!(verify(&copy, QUICKLY).unwrap_err().is_damage(), "at {at}");
        file.write_all_at(&sound[at..=at], at as u64).unwrap();
    }

    let is_refused = || RocksEngine::open(&copy, &RocksOptions::default()).is_err_and(|fault| fault.is_damage());
    file.set_len(sound.len() as u64 / 2).unwrap();
    assert!(verify(&copy, QUICKLY).unwrap_err().is_damage() && is_refused());
    std::fs::remove_file(path).unwrap();
    assert!(verify(&copy, QUICKLY).unwrap_err().is_damage() && is_refused());
}

#[test]
fn a_read_of_a_rotten_value_is_damage() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    fill(&engine, 1, 1);
    let file = std::fs::File::options().write(true).open(&blob_paths(dir.path())[0]).unwrap();
    file.write_all_at(b"rot", VALUE_BYTES as u64 / 2).unwrap();
    assert!(engine.latest(Family::Kv, &key(1, 0)).unwrap_err().is_damage());
}

#[test]
fn a_copy_brings_its_large_values_to_another_member() {
    let dir = tempfile::tempdir().unwrap();
    let [sender, receiver] = ["sender", "receiver"].map(|name| open(&dir.path().join(name)));
    fill(&sender, 1, 10);
    fill(&receiver, 2, 10);
    let copy = dir.path().join("copy");
    sender.checkpoint(&copy, Family::Kv, &key(1, 0)).unwrap();
    drop(sender);

    receiver.replace(&copy, &|_| Ok(())).unwrap();
    assert_has(&receiver, 1, 0..10);
    assert_eq!(blob_paths(&dir.path().join("receiver")).len(), 0, "the replaced files are gone");
}
