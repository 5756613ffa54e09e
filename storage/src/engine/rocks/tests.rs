//! Tests of the engine on a real RocksDB.

use super::*;
use crate::engine::removal::REMOVED;
use crate::engine::{Cursor, MemoryEngine};

/// Returns a value that the engine cannot compress. `bytes` is a multiple of four.
pub(super) fn incompressible(seed: u32, bytes: usize) -> Bytes {
    let words = (0..bytes / 4).scan(seed, |state, _| {
        *state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        Some(state.to_be_bytes())
    });
    words.flatten().collect()
}

#[test]
fn flushed_files_count_as_arrears() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    for files in 1..3 {
        let mut batch = Batch::default();
        batch.put(Family::Kv, vec![1], Bytes::new());
        engine.write(&batch).and_then(|()| engine.flush()).unwrap();
        assert_eq!(engine.current().level0_files(), files);
    }
}

#[test]
fn a_row_beside_the_largest_value_is_read_from_its_file_once() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    let mut batch = Batch::default();
    batch.put(Family::Kv, vec![1], Bytes::new());
    batch.put(Family::Kv, vec![2], vec![7; 16 << 20].into());
    engine.write(&batch).and_then(|()| engine.flush()).unwrap();
    let blocks_read = [(); 2].map(|()| {
        engine.latest(Family::Kv, &[1]).unwrap().unwrap();
        rocksdb::PerfContext::default().metric(rocksdb::PerfMetric::BlockReadCount)
    });
    assert!(blocks_read[0] > 0);
    assert_eq!(blocks_read[0], blocks_read[1]);
}

#[test]
fn the_blocks_of_removed_files_leave_the_cache() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    let write = |seed| {
        let mut batch = Batch::default();
        (0..64).for_each(|key| batch.put(Family::Kv, vec![key], incompressible(seed, 16 << 10)));
        engine.write(&batch).and_then(|()| engine.flush()).unwrap();
    };
    let cached_bytes = || engine.current().of_all(c"rocksdb.block-cache-usage")[0];
    write(1);
    (0..64).for_each(|key| drop(engine.current().get(Family::Kv, &[key], &ReadOptions::default()).unwrap()));
    assert!(cached_bytes() > 1 << 20);
    write(2);
    engine.compact().unwrap();
    // A background thread may be the last to let go of the file.
    let began = std::time::Instant::now();
    while cached_bytes() > 1 << 19 {
        assert!(began.elapsed().as_secs() < 60, "{} bytes stay", cached_bytes());
        std::thread::yield_now();
    }
}

/// The files of a cleared range are removed without being read. Data beside the range must
/// stay, and a view must keep its data. Nothing may come back, whatever an attempt that a crash
/// interrupted has left.
#[test]
fn a_cleared_range_gives_its_files_back() {
    let dir = tempfile::tempdir().unwrap();
    let options = RocksOptions { write_buffer_bytes: 64 << 10, ..RocksOptions::default() };
    let engine = RocksEngine::open(dir.path(), &options).unwrap();
    // Files that are being rewritten are not removed. Here there are none.
    let current = engine.current();
    for family in Family::ALL {
        let alone = [("disable_auto_compactions", "true")];
        current.db.set_options_cf(current.handle(family), &alone).unwrap();
    }
    drop(current);
    let key = |tenant: u8, number: u32| [&[tenant][..], &number.to_be_bytes()].concat();
    let value = |number: u32| incompressible(number, 512);
    let fill = |engine: &RocksEngine, tenant: u8| {
        for number in 0..1_000 {
            let mut batch = Batch::default();
            batch.put(Family::Kv, key(tenant, number), value(number));
            batch.put(Family::Head, key(tenant, number), Bytes::from_static(b"head"));
            engine.write(&batch).unwrap();
        }
        engine.flush().unwrap();
    };
    let count = |engine: &RocksEngine, tenant: u8| {
        let view = engine.view();
        let mut cursor = view.cursor(Family::Kv, &[tenant], &[tenant + 1]).unwrap();
        let mut count = 0;
        while let Some((at, found)) = cursor.entry() {
            assert_eq!((at, found), (&key(tenant, count)[..], &value(count)[..]));
            count += 1;
            cursor.advance().unwrap();
        }
        count
    };
    let clear = |tenant: u8| {
        let mut batch = Batch::default();
        batch.clear_range(vec![tenant], vec![tenant + 1]);
        engine.write(&batch).unwrap();
    };
    let live_bytes = || engine.current().db.live_files().unwrap().iter().map(|file| file.size).sum::<usize>();
    // There are old files, some of them with keys of two tenants, and newer ones.
    (1..=3).for_each(|tenant| fill(&engine, tenant));
    engine.compact().unwrap();
    fill(&engine, 2);
    clear(2);
    let held = live_bytes();
    engine.drop_files(&[2], &[3], Duration::ZERO).unwrap();
    assert!(live_bytes() < held - 3 * options.write_buffer_bytes, "{} of {held}", live_bytes());
    assert_eq!([1, 2, 3].map(|tenant| count(&engine, tenant)), [1_000, 0, 1_000]);

    let before = engine.view();
    clear(3);
    engine.flush().unwrap();
    let held = live_bytes();
    engine.drop_files(&[3], &[4], Duration::ZERO).unwrap();
    assert!(live_bytes() >= held, "somebody reads it");
    assert_eq!(before.get(Family::Kv, &key(3, 7)).unwrap(), Some(value(7)));
    drop(before);

    let files = || {
        let live = engine.current().db.live_files().unwrap();
        live.into_iter().map(|file| file.name).collect::<std::collections::BTreeSet<_>>()
    };
    let mut few = Batch::default();
    few.put(Family::Kv, key(4, 0), value(0));
    engine.write(&few).unwrap();
    engine.flush().unwrap();
    clear(4);
    let kept = files();
    engine.give_back(&[4], &[5]).unwrap();
    assert_eq!((files(), count(&engine, 4)), (kept, 0), "a few keys are worth no rewrite");
    let before = files();
    (0..=CLEARED_IN_MEMORY).for_each(|_| engine.give_back(&[4], &[5]).unwrap());
    while files() == before {
        std::thread::yield_now();
    }

    // The state after the record of the cleared range was removed with its file.
    fill(&engine, 2);
    engine.give_back(&[2], &[3]).unwrap();
    drop(engine);
    let engine = RocksEngine::open(dir.path(), &options).unwrap();
    assert_eq!([1, 2, 3].map(|tenant| count(&engine, tenant)), [1_000, 0, 0]);

    engine.stop_compacting();
    (0..=CLEARED_IN_MEMORY).for_each(|_| engine.give_back(&[4], &[5]).unwrap());
}

/// Otherwise each read of a large file would read megabytes from the disk.
#[test]
fn the_index_of_a_large_file_stays_in_the_cache() {
    let dir = tempfile::tempdir().unwrap();
    let options = RocksOptions { block_cache_bytes: 8 << 20, ..RocksOptions::default() };
    let engine = RocksEngine::open(dir.path(), &options).unwrap();
    // Long keys that differ at their end make an index of two megabytes.
    let key = |number: u32| [&[b'k'; 2_000][..], &number.to_be_bytes()].concat();
    for start in (0..4_000).step_by(100) {
        let mut batch = Batch::default();
        for number in start..start + 100 {
            batch.put(Family::Head, key(number), incompressible(number + 1, 4_000));
        }
        engine.write(&batch).unwrap();
    }
    engine.compact().unwrap();
    let view = engine.view();
    let blocks_read = || {
        rocksdb::perf::set_perf_stats(rocksdb::perf::PerfStatsLevel::EnableCount);
        let mut counts = rocksdb::perf::PerfContext::default();
        counts.reset();
        assert!(view.get(Family::Head, &key(1_234)).unwrap().is_some());
        counts.metric(rocksdb::perf::PerfMetric::BlockReadCount)
    };
    assert!(blocks_read() > 0, "the first read needs the disk");
    assert_eq!(blocks_read(), 0, "the second does not");
}

/// A member that receives a snapshot switches to it while clients read. They must see either
/// the old state or the new one. After a restart only the new one exists.
#[test]
fn a_copy_takes_the_place_of_the_data() {
    fn put(engine: &impl Engine, value: &'static [u8]) {
        let mut batch = Batch::default();
        batch.put(Family::Meta, b"k".to_vec(), Bytes::from_static(value));
        engine.write(&batch).unwrap();
    }
    fn check(source: &impl Engine, engine: &impl Engine, dir: &Path) {
        put(source, b"new");
        put(engine, b"old");
        let copied = source.checkpoint(&dir.join("copy"), Family::Meta, b"k").unwrap();
        assert_eq!(copied.as_deref(), Some(&b"new"[..]));
        put(source, b"newer");
        let before = engine.view();
        engine.replace(&dir.join("copy"), &|_| Ok(())).unwrap();
        assert_eq!(before.get(Family::Meta, b"k").unwrap().as_deref(), Some(&b"old"[..]));
        assert_eq!(engine.view().get(Family::Meta, b"k").unwrap().as_deref(), Some(&b"new"[..]));
        assert_eq!(engine.durable_get(Family::Meta, b"k").unwrap().as_deref(), Some(&b"new"[..]));
        put(engine, b"newest");
        engine.flush().unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    let (source, own) = (dir.path().join("source"), dir.path().join("own"));
    let options = RocksOptions::default();
    let source = RocksEngine::open(&source, &options).unwrap();
    for _ in 0..2 {
        let engine = RocksEngine::open(&own, &options).unwrap();
        check(&source, &engine, dir.path());
        drop(engine);
        let names = std::fs::read_dir(&own).unwrap().map(|entry| entry.unwrap().file_name());
        let names = names.filter(|name| name != REMOVED).collect::<Vec<_>>();
        assert_eq!(names.len(), 2, "the old one is gone: {names:?}");
        let engine = RocksEngine::open(&own, &options).unwrap();
        assert_eq!(engine.view().get(Family::Meta, b"k").unwrap().as_deref(), Some(&b"newest"[..]));
    }
    check(&MemoryEngine::default(), &MemoryEngine::default(), dir.path());
}

/// A crash in the middle of a replacement leaves a directory that is not the current one.
#[test]
fn what_is_not_named_is_removed_at_open() {
    let dir = tempfile::tempdir().unwrap();
    let options = RocksOptions::default();
    drop(RocksEngine::open(dir.path(), &options).unwrap());
    std::fs::create_dir(dir.path().join("db-1")).unwrap();
    drop(RocksEngine::open(dir.path(), &options).unwrap());
    assert!(!dir.path().join("db-1").exists() && dir.path().join("CURRENT").exists());
    std::fs::write(dir.path().join("ACTIVE"), "db-").unwrap();
    assert!(matches!(RocksEngine::open(dir.path(), &options), Err(Fault::Corrupt { .. })));
}

/// Apply continues to write while the state is made durable. If a flush covered only some of
/// the families, a crash would leave half a batch. So whatever is durable must be whole.
#[test]
fn a_flush_in_the_background_becomes_durable_whole() {
    fn check(engine: &impl Engine) {
        let mut batch = Batch::default();
        for family in Family::ALL {
            batch.put(family, b"k".to_vec(), Bytes::from_static(b"first"));
        }
        engine.write(&batch).unwrap();
        engine.begin_flush().unwrap();
        let durable = |family| engine.durable_get(family, b"k").unwrap();
        while durable(Family::Meta).is_none() {
            std::thread::yield_now();
        }
        assert!(Family::ALL.into_iter().all(|family| durable(family).is_some()));
        engine.begin_flush().unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    check(&RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap());
    check(&MemoryEngine::default());
}

/// RocksDB stops writes under load. A flush requested at that time must still happen, and must
/// not be a fault.
#[test]
fn a_flush_is_begun_while_writes_are_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let options = RocksOptions::default();
    let engine = RocksEngine::open(dir.path(), &options).unwrap();
    let put = |key: &[u8]| {
        let mut batch = Batch::default();
        batch.put(Family::Meta, key.to_vec(), Bytes::from_static(b"value"));
        engine.write(&batch).unwrap();
    };
    // Level 0 has a file, but too few for a compaction.
    let stop_at_files = |files: &str| {
        let current = engine.current();
        let triggers = [("level0_slowdown_writes_trigger", files), ("level0_stop_writes_trigger", files)];
        current.db.set_options_cf(current.handle(Family::Meta), &triggers).unwrap();
        current.db.property_int_value("rocksdb.is-write-stopped").unwrap()
    };
    put(b"first");
    engine.flush().unwrap();
    let begin_flush: &dyn Fn() = &|| engine.begin_flush().unwrap();
    let leave: &dyn Fn() = &|| engine.leave(options.write_buffer_bytes as u64);
    for (key, begin) in [(b"apply", begin_flush), (b"clear", leave)] {
        put(key);
        assert_eq!(stop_at_files("1"), Some(1));
        begin();
        while engine.durable_get(Family::Meta, key).unwrap().is_none() {
            std::thread::yield_now();
        }
        assert_eq!(stop_at_files("20"), Some(0));
    }
}

#[test]
fn a_compaction_that_fails_counts() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    let mut batch = Batch::default();
    batch.put(Family::Kv, b"key".to_vec(), Bytes::from(vec![7; 100_000]));
    engine.write(&batch).unwrap();
    engine.compact().unwrap();
    assert_eq!(engine.failed_jobs(), 0);
    let database = dir.path().join(&engine.current().files.name);
    for file in std::fs::read_dir(database).unwrap().map(Result::unwrap) {
        if file.path().extension().is_some_and(|extension| extension == "sst") {
            let file = std::fs::OpenOptions::new().write(true).open(file.path()).unwrap();
            std::os::unix::fs::FileExt::write_all_at(&file, &[0; 1_000], 0).unwrap();
        }
    }
    engine.write(&batch).unwrap();
    engine.compact().unwrap();
    assert!(engine.failed_jobs() > 0);
}

/// Apply requests flushes, and all writes wait for apply. So it must not wait for the previous
/// flush.
#[test]
fn a_flush_is_begun_while_another_is_under_way() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    let begin_flush_of = |key: &[u8]| {
        let mut batch = Batch::default();
        batch.put(Family::Kv, key.to_vec(), Bytes::from(vec![0; 1 << 20]));
        engine.write(&batch).unwrap();
        engine.begin_flush().unwrap();
    };
    // A flush may be faster than this thread, but not every time.
    let has_gone_on = (0..100u8).any(|round| {
        begin_flush_of(&[round, 1]);
        begin_flush_of(&[round, 2]);
        engine.durable_get(Family::Kv, &[round, 1]).unwrap().is_none()
    });
    assert!(has_gone_on, "each flush waited for the one before");
}

/// One thread compacts. While it rewrites much for little, the files of all families pile up.
#[test]
fn a_few_rows_cause_no_large_rewrite() {
    let options = RocksOptions { write_buffer_bytes: 4 << 20, ..RocksOptions::default() };
    // One tenant appends to a family that has a single level. Two tenants write at both ends of a
    // larger one.
    for (rows, touched) in [(20_000, [19_998, 19_999]), (80_000, [0, 79_999])] {
        let dir = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(dir.path(), &options).unwrap();
        let put = |numbers: &mut dyn Iterator<Item = u32>, value_bytes: usize| {
            let mut batch = Batch::default();
            for number in numbers {
                batch.put(Family::Rev, number.to_be_bytes().to_vec(), incompressible(number, value_bytes));
            }
            engine.write(&batch).and_then(|()| engine.flush()).unwrap();
        };
        put(&mut (0..rows), 32);
        engine.compact().unwrap();
        let live = || engine.current().db.live_files().unwrap();
        let before = live();

        // These files start a compaction. Tiny ones would only be merged with each other.
        (0..options::LEVEL0_FILES_DUE).for_each(|_| put(&mut touched.into_iter(), 64 << 10));
        let began = Instant::now();
        while live().iter().any(|file| file.level == 0) {
            assert!(began.elapsed() < Duration::from_secs(180), "level 0 stays: {:?}", live());
            std::thread::yield_now();
        }
        let after = live();
        let rewritten = before.iter().filter(|old| after.iter().all(|file| file.name != old.name));
        let rewritten_bytes: usize = rewritten.map(|file| file.size).sum();
        let all_bytes: usize = before.iter().map(|file| file.size).sum();
        assert!(rewritten_bytes < all_bytes / 2, "{rows} rows: {rewritten_bytes} of {all_bytes} bytes");
    }
}

/// RocksDB's own delay would fall to rates at which the requests of all tenants time out.
#[test]
fn writes_pause_while_compactions_are_behind_but_rocksdb_does_not_delay_them() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    let current = engine.current();
    let put = |value: Bytes| {
        let mut batch = Batch::default();
        Family::ALL.into_iter().for_each(|family| batch.put(family, b"k".to_vec(), value.clone()));
        engine.write(&batch).unwrap();
    };
    // RocksDB never delays writes while its compactions are disabled. So they only begin late.
    for family in Family::ALL {
        let late = [("level0_file_num_compaction_trigger", "1000")];
        current.db.set_options_cf(current.handle(family), &late).unwrap();
    }
    for _ in 0..32 {
        put(Bytes::new());
        engine.flush().unwrap();
    }
    assert_eq!(current.level0_files(), 32);
    assert_eq!(current.db.property_int_value("rocksdb.actual-delayed-write-rate").unwrap(), Some(0));

    // A busy machine only adds to this time.
    let began = Instant::now();
    put(Bytes::from(vec![0; 128 << 10]));
    assert!(began.elapsed() > Duration::from_millis(300), "640 KiB at 2 MiB a second");
}

/// Returns how many bytes the disk reads for this thread while `read` runs, with none of `file` in
/// the system's cache. 0 where the system does not count them.
fn bytes_from_disk(file: &std::fs::File, read: impl FnOnce()) -> usize {
    let so_far = || {
        let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
        counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")).map_or(0, |bytes| bytes.parse().unwrap())
    };
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    let before = so_far();
    read();
    so_far() - before
}

/// Plain reads of the same file show how far this system reads ahead, if at all.
#[test]
fn gets_of_consecutive_keys_are_read_ahead() {
    use std::os::unix::fs::FileExt as _;
    const VALUE_BYTES: usize = 16 << 10;
    const READ: std::ops::Range<u8> = 100..108;
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    let mut batch = Batch::default();
    (0..=u8::MAX).for_each(|key| batch.put(Family::Kv, vec![key], incompressible(key.into(), VALUE_BYTES)));
    engine.write(&batch).and_then(|()| engine.flush()).unwrap();
    let get = |key: u8| assert!(engine.latest(Family::Kv, &[key]).unwrap().is_some());
    // Loads the index.
    get(0);
    let current = engine.current();
    let name = current.db.live_files().unwrap().remove(0).name;
    let file = std::fs::File::open(current.db.path().join(name.trim_start_matches('/'))).unwrap();

    let read = |key: u8| file.read_exact_at(&mut [0; VALUE_BYTES], u64::from(key) * VALUE_BYTES as u64).unwrap();
    let plain_bytes = bytes_from_disk(&file, || READ.for_each(read));
    let engine_bytes = bytes_from_disk(&file, || READ.for_each(get));
    let ahead = |bytes: usize| bytes.saturating_sub(READ.len() * VALUE_BYTES);
    assert!(ahead(engine_bytes) >= ahead(plain_bytes) / 4, "{engine_bytes} bytes, and {plain_bytes} of plain reads");
}

// A file below level 0 has data, and an index and a filter in parts. RocksDB's own verification
// skips the parts of the filter.
#[test]
fn a_flipped_bit_is_found_in_any_block_of_a_copy() {
    use std::os::unix::fs::FileExt as _;
    let dir = tempfile::tempdir().unwrap();
    let (engine, mut batch) =
        (RocksEngine::open(&dir.path().join("state"), &RocksOptions::default()).unwrap(), Batch::default());
    for number in 0..2_000u32 {
        batch.put(Family::Meta, number.to_be_bytes().to_vec(), Bytes::from_static(b"v"));
    }
    engine.write(&batch).unwrap();
    engine.compact().unwrap();
    let copy = dir.path().join("copy");
    engine.checkpoint(&copy, Family::Meta, b"k").unwrap();
    engine.verify_copy(&copy).unwrap();
    let files = std::fs::read_dir(&copy).unwrap().map(|entry| entry.unwrap().path());
    let table = files.into_iter().find(|path| path.extension().is_some_and(|kind| kind == "sst")).unwrap();
    let (bytes, file) = (std::fs::read(&table).unwrap(), std::fs::OpenOptions::new().write(true).open(&table).unwrap());
    for at in (0..bytes.len()).step_by(bytes.len() / 60) {
        file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
        let found = engine.verify_copy(&copy);
        assert!(found.as_ref().is_err_and(Fault::is_damage), "byte {at} of {}: {found:?}", bytes.len());
        file.write_all_at(&bytes[at..=at], at as u64).unwrap();
    }
}

#[test]
fn a_copy_records_the_checksum_of_each_table_and_blob_file() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(&dir.path().join("state"), &RocksOptions::default()).unwrap();
    engine.use_blob_files(true).unwrap();
    let mut batch = Batch::default();
    batch.put(Family::Meta, b"small".to_vec(), Bytes::from_static(b"v"));
    batch.put(Family::Kv, b"large".to_vec(), Bytes::from(vec![7; 10_000]));
    engine.write(&batch).unwrap();
    let copy = dir.path().join("copy");
    engine.checkpoint(&copy, Family::Meta, b"k").unwrap();

    let checksums = RocksEngine::verify_unsummed(&copy).unwrap();
    assert_eq!(checksums.len(), 3, "{checksums:?}");
    for (name, checksum) in checksums {
        assert_eq!(crc32c::crc32c(&std::fs::read(copy.join(&name)).unwrap()), checksum, "{name}");
    }
}
