//! Tests of the levels that RocksDB builds in each shape.

use super::tests::incompressible;
use super::*;

const WRITE_BUFFER_BYTES: usize = 4 << 20;

/// Flushes rows with scattered keys, and waits for the compactions that follow.
fn flush_rows(engine: &RocksEngine, numbers: std::ops::Range<u32>) {
    let mut batch = Batch::default();
    for number in numbers {
        let key = number.wrapping_mul(0x9e37_79b9).to_be_bytes().to_vec();
        batch.put(Family::Kv, key, incompressible(number, 100));
    }
    engine.write(&batch).and_then(|()| engine.flush()).unwrap();

    let database = engine.current();
    database.fit_levels(WRITE_BUFFER_BYTES).unwrap();
    while database.of_kv(c"rocksdb.compaction-pending") > 0 || database.has_running_jobs() {
        std::thread::yield_now();
    }
}

/// Returns RocksDB's count of how often each flushed byte was written.
fn write_amplification(engine: &RocksEngine) -> f64 {
    let database = engine.current();
    let name = "rocksdb.cfstats-no-file-histogram";
    let stats = database.db.property_value_cf(database.handle(Family::Kv), name).unwrap().unwrap();
    let row = |first: &str| stats.lines().find(|line| line.trim_start().starts_with(first)).unwrap();
    let column = row("Level").split_whitespace().position(|name| name == "W-Amp").unwrap();
    // The column of the size has a number and a unit.
    row("Sum").split_whitespace().nth(column + 1).unwrap().parse().unwrap()
}

#[test]
fn small_flushes_get_more_levels_until_large_ones_come() {
    let dir = tempfile::tempdir().unwrap();
    let options = RocksOptions { write_buffer_bytes: WRITE_BUFFER_BYTES, ..RocksOptions::default() };
    let engine = RocksEngine::open(dir.path(), &options).unwrap();

    for flush in 0..400 {
        flush_rows(&engine, flush * 50..(flush + 1) * 50);
    }
    let writes_of_a_row = write_amplification(&engine);
    // The usual shape writes a row 14 times.
    assert!(writes_of_a_row < 11.0, "{writes_of_a_row}");

    for flush in 20..30 {
        flush_rows(&engine, flush * 1_000..(flush + 1) * 1_000);
    }
    let levels = engine.current().levels(Family::Kv);
    assert!(levels.all().iter().all(|table| table.level == 0 || table.level == 6), "{:?}", levels.all());
}
