//! Tests of lists that meet removed rows, and of the rewrites that sweep those rows away.

use proptest::prelude::*;

use super::sweep::Swept as _;
use super::tests::incompressible;
use super::*;
use crate::engine::{Cursor, MemoryEngine};

/// Writes 100 versions of 50 keys to a file, and deletes all but the first of each key.
fn litter(engine: &RocksEngine, is_noted: bool) {
    let rows = || (0..50).flat_map(|key| (0..100).map(move |version| vec![b'/', key, version]));
    let mut batch = Batch::default();
    rows().for_each(|row| batch.put(Family::Kv, row, Bytes::from_static(b"value")));
    engine.write(&batch).and_then(|()| engine.flush()).unwrap();
    batch.clear();
    for row in rows().filter(|row| row[2] > 0) {
        batch.delete(Family::Kv, row);
        if is_noted {
            batch.note_removed(b"/".to_vec(), 100);
        }
    }
    engine.write(&batch).unwrap();
}

/// Returns how many keys a list of those keys compares.
fn cost_of_a_list(engine: &RocksEngine, seeks: bool) -> u64 {
    let (view, before) = (engine.view(), cursor::comparisons());
    let mut rows = view.cursor(Family::Kv, b"/", b"0").unwrap();
    for key in 0..50 {
        assert_eq!(rows.entry().unwrap().0, [b'/', key, 0]);
        if seeks && rows.prefers_seek() { rows.seek(&[b'/', key + 1]) } else { rows.advance() }.unwrap();
    }
    cursor::comparisons() - before
}

#[test]
fn a_cursor_prefers_to_seek_past_many_removed_rows_also_below_a_rewrite() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    litter(&engine, false);
    for _ in ["before", "after"] {
        let [stepping, seeking] = [false, true].map(|seeks| cost_of_a_list(&engine, seeks));
        assert!(stepping > 5_000 && seeking < stepping * 2 / 3, "{stepping} and {seeking} comparisons");
        assert!(swept(&engine).rewrite(b"/", b"0", &|| true, &mut |_| true).unwrap());
    }
}

#[test]
fn a_sweep_makes_a_list_cheap_and_leaves_the_files_of_other_tenants_alone() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    let write_neighbours = |value_bytes| {
        let mut batch = Batch::default();
        (b'0'..=b'z').chain(0..b'/').for_each(|key| batch.put(Family::Kv, vec![key], incompressible(7, value_bytes)));
        engine.write(&batch).unwrap();
    };
    write_neighbours(64 << 10);
    engine.compact().unwrap();
    let resting = || Vec::from_iter(engine.current().db.live_files().unwrap().into_iter().map(|file| file.name));
    let before = resting();
    write_neighbours(4);
    litter(&engine, false);
    assert!(cost_of_a_list(&engine, false) > 10_000);
    // A backup always has a view.
    let _view = engine.view();
    litter(&engine, true);
    let began = Instant::now();
    while cost_of_a_list(&engine, false) > 500 {
        assert!(began.elapsed().as_secs() < 180, "{} comparisons stay", cost_of_a_list(&engine, false));
        std::thread::yield_now();
    }
    assert!(!before.is_empty() && before.iter().all(|file| resting().contains(file)), "{before:?}");
}

fn rows_of(reader: &impl Reader) -> Vec<(Vec<u8>, Vec<u8>)> {
    let (mut cursor, mut rows) = (reader.cursor(Family::Kv, b"", &[u8::MAX]).unwrap(), Vec::new());
    while let Some((key, value)) = cursor.entry() {
        rows.push((key.to_vec(), value.to_vec()));
        cursor.advance().unwrap();
    }
    rows
}

fn swept(engine: &RocksEngine) -> Arc<Upkeep> {
    Arc::clone(&engine.upkeep)
}

#[test]
fn the_reserve_of_the_disk_is_no_room_for_a_sweep() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    assert!(swept(&engine).has_room());
    engine.keep_free(1 << 60);
    assert!(!swept(&engine).has_room());
}

#[derive(Clone, Debug)]
enum Change {
    Put(Family, u8, u32),
    Delete(u8),
    Clear(u8, u8),
    Flush,
}

fn changes(most: usize) -> impl Strategy<Value = Vec<Change>> {
    let family = prop_oneof![4 => Just(Family::Kv), 1 => Just(Family::Head)];
    let change = prop_oneof![
        20 => (family, 0..16u8, any::<u32>()).prop_map(|(family, key, seed)| Change::Put(family, key, seed)),
        6 => (0..16u8).prop_map(Change::Delete),
        1 => (0..16u8, 1..4u8).prop_map(|(lower, length)| Change::Clear(lower, lower + length)),
        1 => Just(Change::Flush),
    ];
    prop::collection::vec(change, 0..most)
}

/// Three of the values fill a piece.
fn make(changes: &[Change], engine: &RocksEngine, model: &MemoryEngine) {
    for change in changes {
        let mut batch = Batch::default();
        match *change {
            Change::Put(family, key, seed) => batch.put(family, vec![key], seed.to_be_bytes().repeat(50_000).into()),
            Change::Delete(key) => batch.delete(Family::Kv, vec![key]),
            Change::Clear(lower, upper) => batch.clear_range(vec![lower], vec![upper]),
            Change::Flush => engine.flush().unwrap(),
        }
        engine.write(&batch).and_then(|()| model.write(&batch)).unwrap();
    }
}

proptest! {
    #[test]
    fn a_rewrite_changes_nothing_whatever_is_written_meanwhile(
        before in changes(40),
        meanwhile in prop::collection::vec(changes(6), 12),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let (engine, model) = (RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap(), MemoryEngine::default());
        make(&before, &engine, &model);
        let (view, rows_before) = (engine.view(), rows_of(&model.view()));
        let mut meanwhile = meanwhile.iter();
        let mut wants = |_| {
            make(meanwhile.next().map_or(&[], Vec::as_slice), &engine, &model);
            true
        };
        swept(&engine).rewrite(&[2], &[14], &|| true, &mut wants).unwrap();
        prop_assert!(rows_of(&engine.view()) == rows_of(&model.view()));
        prop_assert!(rows_of(&view) == rows_before);
        drop(view);
        engine.flush().unwrap();
        drop(engine);
        let reopened = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
        prop_assert!(rows_of(&reopened.view()) == rows_of(&model.view()));
    }
}

#[test]
fn rewrites_lose_no_write_of_another_thread() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, model) = (RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap(), MemoryEngine::default());
    let (database, rewrites) = (swept(&engine), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            // Each key is written once, and every other one is deleted later, so that a loss stays.
            for number in (0..200_000u32).take_while(|number| *number < 3_000 || rewrites.load(Ordering::Relaxed) < 20)
            {
                let key = |number: u32| (number.reverse_bits() >> 1).to_be_bytes().to_vec();
                let mut batch = Batch::default();
                batch.put(Family::Kv, key(number), incompressible(number, 8));
                batch.delete(Family::Kv, key((number / 2) | 1));
                engine.write(&batch).and_then(|()| model.write(&batch)).unwrap();
            }
        });
        while !writer.is_finished() {
            database.rewrite(&[0], &[u8::MAX], &|| true, &mut |_| true).unwrap();
            rewrites.fetch_add(1, Ordering::Relaxed);
        }
    });
    assert!(rows_of(&engine.view()) == rows_of(&model.view()));
}

#[test]
fn rows_that_cannot_be_read_are_not_rewritten_away() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap();
    let mut batch = Batch::default();
    (1..10).for_each(|key| batch.put(Family::Kv, vec![key], incompressible(key.into(), 20_000)));
    engine.write(&batch).and_then(|()| engine.flush()).unwrap();
    let file = dir.path().join(engine.current().db.live_files().unwrap()[0].name.trim_start_matches('/'));
    let file = std::fs::OpenOptions::new().write(true).open(file).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, b"rot", 90_000).unwrap();
    let error = swept(&engine).rewrite(&[0], &[20], &|| true, &mut |_| true).unwrap_err();
    assert!(error.is_damage(), "{error}");
    assert!(engine.latest(Family::Kv, &[8]).unwrap().is_some());
}
