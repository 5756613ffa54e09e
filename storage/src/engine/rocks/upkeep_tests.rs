//! Tests of the work that frees dead values: what it drops, what it leaves alone, and its room.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use proptest::prelude::*;

use super::native::Compaction;
use super::tests::incompressible;
use super::*;
use crate::engine::{Cursor, MemoryEngine};

/// Tables have 32 KiB, so that little data makes many of them.
const SMALL: RocksOptions =
    RocksOptions { block_cache_bytes: 8 << 20, write_buffer_bytes: 256 << 10, background_threads: 2 };
const LARGE_BYTES: usize = 20_000;

fn open(dir: &Path, options: &RocksOptions) -> RocksEngine {
    let engine = RocksEngine::open(dir, options).unwrap();
    engine.use_blob_files(true).unwrap();
    engine
}

fn set_kv(engine: &RocksEngine, options: &[(&str, &str)]) {
    let current = engine.current();
    current.db.set_options_cf(current.handle(Family::Kv), options).unwrap();
}

fn key(tenant: u8, number: u16) -> Vec<u8> {
    [&[tenant][..], &number.to_be_bytes()].concat()
}

/// Returns a value that does not compress, and shares no part with that of another name.
fn value(name: &[u8], bytes: usize) -> Bytes {
    let word = |place: usize| BuildHasherDefault::<DefaultHasher>::default().hash_one((name, place)).to_le_bytes();
    (0..bytes / 8).flat_map(word).collect()
}

fn put(engine: &RocksEngine, key: Vec<u8>, bytes: usize) {
    let mut batch = Batch::default();
    batch.put(Family::Kv, key.clone(), value(&key, bytes));
    engine.write(&batch).unwrap();
}

fn reclaim(engine: &RocksEngine, key: Vec<u8>, bytes: usize) {
    let mut batch = Batch::default();
    batch.note_removed(key[..1].to_vec(), bytes as u64);
    batch.delete(Family::Kv, key);
    engine.write(&batch).unwrap();
}

/// Returns an engine whose 20 tenants have written in turn: 2 MB of small values and 8 MB of large
/// ones, which are those with the numbers from 100 on.
fn old_engine(dir: &Path) -> RocksEngine {
    let engine = open(dir, &SMALL);
    for number in 0..120 {
        (0..20).for_each(|tenant| put(&engine, key(tenant, number), if number < 100 { 1_000 } else { LARGE_BYTES }));
    }
    purge(&engine);
    engine
}

fn purge(engine: &RocksEngine) {
    engine.purge(Pace::Full, &|| true).unwrap();
}

/// Returns the size of each table and blob file, by its number.
fn files(engine: &RocksEngine) -> BTreeMap<u64, u64> {
    let current = engine.current();
    let blob_files = current.blob_files().unwrap().into_iter().map(|file| (file.number, file.bytes));
    blob_files.chain(current.levels(Family::Kv).all().iter().map(|table| (table.number, table.bytes))).collect()
}

fn bytes_of_new(before: &BTreeMap<u64, u64>, engine: &RocksEngine) -> u64 {
    files(engine).iter().filter(|(number, _)| !before.contains_key(number)).map(|(_, bytes)| bytes).sum()
}

/// Returns the samples that a table or a blob file has. Each is 16 bytes of a value.
fn found_in(dir: &Path, samples: &BTreeSet<Vec<u8>>) -> BTreeSet<Vec<u8>> {
    let place = |bytes: &[u8]| usize::from(u16::from_le_bytes([bytes[0], bytes[1]]));
    let mut begins_sample = vec![false; 1 << 16];
    samples.iter().for_each(|sample| begins_sample[place(sample)] = true);

    let mut found = BTreeSet::new();
    for file in directory::data_files(dir).unwrap() {
        let bytes = std::fs::read(file.path).unwrap_or_default();
        let candidates = bytes.windows(16).filter(|window| begins_sample[place(window)]);
        found.extend(candidates.filter(|window| samples.contains(*window)).map(<[u8]>::to_vec));
    }
    found
}

fn sample(value: &[u8]) -> Vec<u8> {
    value[100..116].to_vec()
}

fn until(what: &str, is_so: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed().as_secs() < 180, "waited for {what}");
        std::thread::yield_now();
    }
}

#[test]
fn a_purge_rewrites_only_the_files_in_which_something_has_died() {
    let dir = tempfile::tempdir().unwrap();
    let engine = old_engine(dir.path());
    let before = files(&engine);
    purge(&engine);
    assert_eq!(files(&engine), before, "nothing has died");

    // Both ends of the keys, so that one flushed table spans all others.
    let dead = [(key(0, 0), 1_000), (key(19, 119), LARGE_BYTES)];
    let samples = dead.iter().map(|(key, bytes)| sample(&value(key, *bytes))).collect();
    assert_eq!(found_in(dir.path(), &samples).len(), 2);
    dead.into_iter().for_each(|(key, bytes)| reclaim(&engine, key, bytes));
    assert_eq!(engine.backlog().dead_bytes, 21_000);
    purge(&engine);

    until("the dead values to go", || found_in(dir.path(), &samples).is_empty());
    let written_bytes = bytes_of_new(&before, &engine);
    assert!(written_bytes < before.values().sum::<u64>() / 10, "{written_bytes} bytes");
    assert_eq!(engine.backlog().dead_bytes, 0);
}

/// A step writes a whole table again, and so moves its dead values into a new blob file if their
/// tombstones come with a later step.
#[test]
fn a_purge_drops_the_large_values_of_an_older_cluster_version() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    engine.use_blob_files(false).unwrap();
    (0..100).for_each(|number| put(&engine, key(1, number), LARGE_BYTES));
    purge(&engine);

    // Each tombstone gets a table of its own above the last level.
    let current = engine.current();
    for number in [10, 90] {
        reclaim(&engine, key(1, number), LARGE_BYTES);
        engine.flush().unwrap();
        let levels = current.levels(Family::Kv);
        let down =
            Compaction { tables: levels.at(0), output_level: 5, table_bytes_max: 1 << 20, cuts: &[], relocated: &[] };
        set_kv(&engine, &[("disable_auto_compactions", "true")]);
        assert!(down.run(&current.db, current.handle(Family::Kv)).is_ok());
    }

    engine.use_blob_files(true).unwrap();
    purge(&engine);
    let samples = [10, 90].map(|number| sample(&value(&key(1, number), LARGE_BYTES))).into();
    until("the dead values to go", || found_in(dir.path(), &samples).is_empty());
}

#[test]
fn a_full_disk_frees_a_small_tenant_that_is_in_every_file() {
    let dir = tempfile::tempdir().unwrap();
    let engine = old_engine(dir.path());
    let samples = [key(7, 50), key(7, 110)].map(|key| sample(&value(&key, 1_000))).into();
    let before = engine.blob_bytes();
    engine.write(&cleared(&[7], &[8])).unwrap();
    engine.give_back(&[7], &[8]).unwrap();
    assert!(engine.backlog().dead_bytes > 0, "a roomy disk copies nothing for that");

    engine.keep_free(u64::MAX >> 2);
    until("the tenant to go", || engine.blob_bytes() <= before / 20 * 19 && found_in(dir.path(), &samples).is_empty());
    until("the collector to end", || !engine.backlog().can_free);
}

/// RocksDB's own compaction of a range skips the tables after those that it has just written.
#[test]
fn a_tenant_that_goes_on_writing_keeps_no_dead_value_on_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let engine = old_engine(dir.path());
    (0..20).for_each(|tenant| reclaim(&engine, key(tenant, 100), LARGE_BYTES));
    let samples = (0..20).map(|tenant| sample(&value(&key(tenant, 100), LARGE_BYTES))).collect();

    let number = AtomicU64::new(1_000);
    let writes_on = || {
        put(&engine, key(10, number.fetch_add(1, Ordering::Relaxed).try_into().unwrap()), 5_000);
        true
    };
    engine.purge(Pace::Full, &writes_on).unwrap();
    until("the dead values to go", || found_in(dir.path(), &samples).is_empty());
}

#[test]
fn no_step_begins_without_room_and_the_error_says_how_much_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    let engine = old_engine(dir.path());
    reclaim(&engine, key(3, 100), LARGE_BYTES);
    engine.flush().unwrap();
    let before = files(&engine);

    // Upkeep may hold no more, however much this disk has free.
    engine.upkeep.budget.copied_bytes.store(1 << 50, Ordering::Relaxed);
    let error = engine.purge(Pace::Full, &|| true).unwrap_err();
    assert!(matches!(error, PurgeError::NoRoom { missing_bytes: 1.. }), "{error}");
    assert_eq!(files(&engine), before);

    engine.upkeep.budget.copied_bytes.store(0, Ordering::Relaxed);
    purge(&engine);
    assert_eq!(engine.backlog().dead_bytes, 0);
}

#[test]
fn a_deletion_across_two_tables_needs_room_only_for_the_rows_that_stay() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path(), &RocksOptions { write_buffer_bytes: 8 << 20, ..SMALL });
    (0..3_000).for_each(|number| put(&engine, key(0, number), 1_000));
    purge(&engine);
    let before = files(&engine);

    // Keeps the collector from taking the step first. Each table has about a thousand rows.
    let one_step = engine.upkeep.one_step.lock();
    let clear = |lower, upper| {
        let mut batch = Batch::default();
        batch.clear_range(key(0, lower), key(0, upper));
        engine.write(&batch).unwrap();
    };
    clear(300, 1_700);
    engine.flush().unwrap();

    let pass = Pass::new(&engine.upkeep, Pace::Full, &|| true);
    let levels = pass.database.levels(Family::Kv);
    let step = pass.planner(Family::Kv, &levels).merge(&levels.at(0)[0]);
    assert_eq!(step.tables.len(), 3);

    // Without room the step looks closely at its tables.
    engine.upkeep.budget.copied_bytes.store(1 << 50, Ordering::Relaxed);
    let expect = || pass.written_table_bytes(Family::Kv, &step, 0).unwrap().unwrap();
    let expected_bytes = expect();

    // The step lacks a later tombstone, and so would write the rows that this one hides.
    clear(100, 1_700);
    assert!(expect() >= expected_bytes);
    engine.flush().unwrap();
    assert!(expect() >= expected_bytes);

    (100..300).for_each(|number| put(&engine, key(0, number), 1_000));
    engine.upkeep.budget.copied_bytes.store(0, Ordering::Relaxed);
    drop(one_step);

    purge(&engine);
    let written_bytes = bytes_of_new(&before, &engine);
    assert!((written_bytes..written_bytes / 4 * 5).contains(&expected_bytes), "{expected_bytes} for {written_bytes}");
}

#[test]
fn the_collector_takes_over_a_compaction_that_is_too_large() {
    let dir = tempfile::tempdir().unwrap();
    let engine = old_engine(dir.path());
    let current = engine.current();

    // Keeps the collector from raising the limit again.
    let one_step = engine.upkeep.one_step.lock();
    while current.failed_jobs() == 0 {
        current.manager.admit(0);
        [0, 19].into_iter().for_each(|tenant| put(&engine, key(tenant, 0), 1_000));
        engine.flush().unwrap();
    }
    let wide: Vec<_> = current.levels(Family::Kv).at(0).iter().map(|table| table.number).collect();
    drop(one_step);

    until("level 0 to drain", || wide.iter().all(|number| !files(&engine).contains_key(number)));
    until("the last level", || current.levels(Family::Kv).all().iter().all(|table| table.level == levels::LAST_LEVEL));
    put(&engine, key(0, 0), 1_000);
}

/// RocksDB holds a flush back from 35 files on, until one of its own compactions has ended.
#[test]
fn a_purge_relieves_a_crowded_level_0_before_it_flushes() {
    let dir = tempfile::tempdir().unwrap();
    let engine = old_engine(dir.path());
    set_kv(&engine, &[("disable_auto_compactions", "true")]);
    for number in 0..20 {
        put(&engine, key(0, number), 1_000);
        engine.flush().unwrap();
    }

    put(&engine, key(1, 0), 1_008);
    assert!(engine.purge(Pace::Full, &|| engine.current().level0_files() > 0).is_err());
    assert_eq!(engine.current().level0_files(), 0);
    assert_eq!(engine.durable_get(Family::Kv, &key(1, 0)).unwrap().unwrap().len(), 1_000, "nothing is flushed yet");
}

#[test]
fn an_interrupted_purge_copies_no_value_twice() {
    let dir = tempfile::tempdir().unwrap();
    let engine = old_engine(dir.path());
    (100..120)
        .for_each(|number| (0..20).step_by(5).for_each(|tenant| reclaim(&engine, key(tenant, number), LARGE_BYTES)));
    let old = engine.current().blob_files().unwrap().last().unwrap().number;
    let copies = || Vec::from_iter(engine.current().blob_files().unwrap().into_iter().filter(|file| file.number > old));

    let interrupted = engine.purge(Pace::Full, &|| copies().len() < 3);
    assert!(matches!(interrupted, Err(PurgeError::Interrupted)), "{interrupted:?}");
    let first_copies = copies();
    purge(&engine);
    assert_eq!(copies()[..3], first_copies[..]);
    assert_eq!(engine.backlog().dead_bytes, 0);
}

#[test]
fn what_a_view_has_kept_goes_when_the_view_has_ended() {
    let dir = tempfile::tempdir().unwrap();
    let engine = old_engine(dir.path());
    let view = engine.view();
    reclaim(&engine, key(3, 100), LARGE_BYTES);
    engine.keep_free(u64::MAX >> 2);
    assert!(matches!(engine.purge(Pace::Full, &|| true), Err(PurgeError::Views)));
    assert!(engine.backlog().can_free, "nobody has to delete more");
    assert_eq!(view.get(Family::Kv, &key(3, 100)).unwrap(), Some(value(&key(3, 100), LARGE_BYTES)));

    drop(view);
    let samples = [sample(&value(&key(3, 100), LARGE_BYTES))].into();
    until("the dead value to go", || found_in(dir.path(), &samples).is_empty());
}

#[test]
fn files_that_a_copy_keeps_count_as_borrowed() {
    let dir = tempfile::tempdir().unwrap();
    let engine = old_engine(&dir.path().join("state"));
    engine.keep_free(1 << 30);
    until("a quiet engine", || engine.borrowed_bytes() < 100_000);

    engine.checkpoint(&dir.path().join("copy"), Family::Kv, b"").unwrap();
    (100..120).for_each(|number| (0..10).for_each(|tenant| reclaim(&engine, key(tenant, number), LARGE_BYTES)));
    purge(&engine);
    assert!(engine.borrowed_bytes() > 4_000_000);

    std::fs::remove_dir_all(dir.path().join("copy")).unwrap();
    until("the files to go", || engine.borrowed_bytes() < 100_000);
}

/// Otherwise clients would get that room twice, and write far into the reserve.
#[test]
fn the_copies_from_a_file_that_has_gone_are_not_borrowed() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path(), &SMALL);
    // Each tenant has files of its own, so those go one after the other.
    for tenant in 0..20 {
        (0..100).for_each(|number| put(&engine, key(tenant, number), if number < 95 { 1_000 } else { LARGE_BYTES }));
        engine.flush().unwrap();
    }
    purge(&engine);
    (0..20).for_each(|tenant| reclaim(&engine, key(tenant, 99), LARGE_BYTES));

    let most_bytes = AtomicU64::new(0);
    let look = || {
        most_bytes.fetch_max(engine.upkeep.room().held_bytes, Ordering::Relaxed);
        true
    };
    engine.purge(Pace::Full, &look).unwrap();
    assert!(most_bytes.into_inner() < engine.blob_bytes() / 4);
}

/// RocksDB's own wait may end with the earlier flush.
#[test]
fn a_flush_waits_also_while_one_of_other_families_runs() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path(), &RocksOptions::default());
    let write = |rows: &[(Family, &[u8], Bytes)]| {
        let mut batch = Batch::default();
        rows.iter().for_each(|(family, key, value)| batch.put(*family, key.to_vec(), value.clone()));
        engine.write(&batch).unwrap();
    };
    let large = incompressible(1, 8 << 20);

    for round in 0..10u8 {
        // Each family counts its own flushes, and RocksDB compares those of different families.
        for _ in 0..3 {
            write(&[(Family::Meta, b"applied", Bytes::new())]);
            engine.flush().unwrap();
        }
        write(&[(Family::Kv, b"a", large.clone()), (Family::Head, b"a", Bytes::new())]);
        std::thread::scope(|scope| {
            let earlier = scope.spawn(|| engine.flush().unwrap());
            until("the earlier flush", || engine.is_flushing() || earlier.is_finished());
            write(&[(Family::Meta, b"padding", large.clone()), (Family::Meta, b"applied", vec![round].into())]);
            engine.flush().unwrap();
            assert_eq!(engine.durable_get(Family::Meta, b"applied").unwrap(), Some(vec![round].into()));
        });
    }
}

#[derive(Clone, Debug)]
enum Change {
    /// So many keys from this one on, with values of this size.
    Put(u8, u16, u16, usize),
    Reclaim(u8, u16, u16),
    /// A tenant is deleted.
    Clear(u8),
    Flush,
    UseBlobFiles(bool),
    /// A purge that ends after so many looks.
    Interrupt(u32),
    Restart,
}

fn changes() -> impl Strategy<Value = Vec<Change>> {
    let bytes = prop_oneof![Just(200), Just(3_000), Just(5_000), Just(LARGE_BYTES)];
    let change = prop_oneof![
        20 => (0..6u8, 0..100u16, 1..30u16, bytes).prop_map(|(of, first, count, bytes)| Change::Put(of, first, count, bytes)),
        8 => (0..6u8, 0..100u16, 1..40u16).prop_map(|(tenant, first, count)| Change::Reclaim(tenant, first, count)),
        2 => (0..6u8).prop_map(Change::Clear),
        4 => Just(Change::Flush),
        1 => any::<bool>().prop_map(Change::UseBlobFiles),
        3 => (0..12u32).prop_map(Change::Interrupt),
        1 => Just(Change::Restart),
    ];
    prop::collection::vec(change, 10..70)
}

fn rows(engine: &impl Engine) -> Vec<(Vec<u8>, Vec<u8>)> {
    let view = engine.view();
    let mut cursor = view.cursor(Family::Kv, &[], &[u8::MAX]).unwrap();
    let mut rows = Vec::new();
    while let Some((key, value)) = cursor.entry() {
        rows.push((key.to_vec(), value.to_vec()));
        cursor.advance().unwrap();
    }
    rows
}

/// Opens an engine whose own compactions make several levels of little data.
fn open_deep(dir: &Path) -> RocksEngine {
    let engine = open(dir, &SMALL);
    let levels = [("max_bytes_for_level_base", "60000"), ("max_bytes_for_level_multiplier", "2")];
    set_kv(&engine, &levels);
    engine
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 2, max_shrink_iters: 50, ..ProptestConfig::default() })]

    #[test]
    fn a_purge_keeps_every_live_value_and_no_other(changes in changes(), is_full in any::<bool>()) {
        let dir = tempfile::tempdir().unwrap();
        let mut engine = open_deep(dir.path());
        let model = MemoryEngine::default();
        let mut written = BTreeSet::new();
        let mut seeds = 0..;

        for change in changes {
            // The collector of a full disk works all the time.
            engine.keep_free(if is_full { u64::MAX >> 2 } else { 0 });
            engine.collector.look();

            let mut batch = Batch::default();
            match change {
                Change::Put(tenant, first, count, bytes) => {
                    for (number, seed) in (first..first + count).zip(&mut seeds) {
                        let value = value(&u32::to_be_bytes(seed), bytes);
                        written.insert(sample(&value));
                        batch.put(Family::Kv, key(tenant, number), value);
                    }
                }
                Change::Reclaim(tenant, first, count) => {
                    (first..first + count).for_each(|number| batch.delete(Family::Kv, key(tenant, number)));
                    batch.note_removed(vec![tenant], 5_000);
                }
                Change::Clear(tenant) => {
                    batch.clear_range(vec![tenant], vec![tenant + 1]);
                    engine.give_back(&[tenant], &[tenant + 1]).unwrap();
                }
                Change::Flush => engine.flush().unwrap(),
                Change::UseBlobFiles(is_wanted) => engine.use_blob_files(is_wanted).unwrap(),
                Change::Interrupt(looks) => {
                    let left = std::cell::Cell::new(looks);
                    let purged = engine.purge(Pace::Full, &|| left.replace(left.get().saturating_sub(1)) > 0);
                    prop_assert!(matches!(purged, Ok(()) | Err(PurgeError::Interrupted)), "{:?}", purged);
                }
                Change::Restart => {
                    engine.flush().unwrap();
                    drop(engine);
                    engine = open_deep(dir.path());
                }
            }
            engine.write(&batch).and_then(|()| model.write(&batch)).unwrap();
        }

        purge(&engine);
        let live = rows(&model);
        prop_assert!(rows(&engine) == live);
        drop(engine);

        let live_samples: BTreeSet<_> = live.iter().map(|(_, value)| sample(value)).collect();
        let found = found_in(dir.path(), &written);
        prop_assert_eq!(found.difference(&live_samples).count(), 0, "dead values are on the disk");
        prop_assert!(found.len() >= live_samples.len() / 2, "the search finds values");
    }
}
