//! Counts of ranges: a response with a limit, or with the count alone, has the number of keys in
//! the whole range at its revision. It must not matter how that was found: by reading, from a
//! remembered page, or from a counter that follows the writes.
//!
//! Why: one thread updates the counters, and others read them, each with a view of a different age.
//! A count that is off by one makes a kube-apiserver's list end too early or never, and no other
//! test would show it.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use proptest::prelude::*;
use tenure_storage::{
    Command, DeleteRangeRequest, KeyRange, MemoryEngine, PutRequest, RangeRequest, TenantId, TenantReader,
};

use crate::cell::Cell;

const TENANT: TenantId = TenantId(1);

/// Enough keys for a range to get a counter.
const KEYS: u16 = 120;

fn filled() -> Cell {
    let mut cell = Cell::with_first_rules();
    cell.create("acme");
    cell.apply_all(TENANT, (0..KEYS).map(put));
    cell
}

fn key(number: u16) -> Bytes {
    Bytes::from(format!("key{number:03}"))
}

fn put(number: u16) -> Command {
    Command::Put(PutRequest::new(key(number), ""))
}

fn delete(from: u16, to: u16) -> Command {
    Command::DeleteRange(DeleteRangeRequest {
        range: KeyRange::HalfOpen { start: key(from), end: key(to) },
        prev_kv: false,
    })
}

/// Returns one of a few ranges, which nest, overlap and touch, so that each is counted often.
fn range(which: u8) -> KeyRange {
    match which {
        0 => KeyRange::From(Bytes::from_static(b"\0")),
        1 => KeyRange::HalfOpen { start: key(0), end: key(60) },
        2 => KeyRange::HalfOpen { start: key(40), end: key(110) },
        _ => KeyRange::HalfOpen { start: key(60), end: Bytes::from_static(b"l") },
    }
}

/// Requests a count in one of the possible ways, and compares it with the number of keys at the
/// same revision.
fn check(reader: &TenantReader<MemoryEngine>, which: u8, limit: u64) {
    let request = RangeRequest { limit, count_only: limit == 0, ..RangeRequest::new(range(which)) };
    let summary = reader.range(&request, &mut |_: &[u8]| ControlFlow::Continue(())).unwrap();
    let mut keys = 0;
    let at = RangeRequest { revision: Some(summary.read_revision), ..RangeRequest::new(range(which)) };
    reader
        .range(&at, &mut |_: &[u8]| {
            keys += 1;
            ControlFlow::Continue(())
        })
        .unwrap();
    assert_eq!(summary.count, keys, "range {which} at revision {}", summary.read_revision);
    assert_eq!(summary.more, limit > 0 && keys > limit);
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Put(u16),
    /// First key, and number of keys.
    Delete(u16, u16),
    Ask(u8, u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0..KEYS + 40).prop_map(Step::Put),
        2 => (0..KEYS, 0u16..4).prop_map(|(from, keys)| Step::Delete(from, keys)),
        4 => (0u8..4, 0u64..3).prop_map(|(which, limit)| Step::Ask(which, limit)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::size::small_or_full(16, 64)))]
    #[test]
    fn counts_follow_the_writes(steps in prop::collection::vec(step(), 1..150)) {
        let mut machine = filled();
        let reader = machine.reader(TENANT);
        for step in steps {
            match step {
                Step::Put(number) => drop(machine.apply_all(TENANT, [put(number), put(number)])),
                Step::Delete(from, keys) => drop(machine.apply_all(TENANT, [delete(from, from + keys), put(from)])),
                Step::Ask(which, limit) => check(&reader, which, limit),
            }
        }
    }
}

#[test]
fn readers_of_all_ages_count_right_while_keys_come_and_go() {
    let mut machine = filled();
    let reader = machine.reader(TENANT);
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for which in 0..4 {
            let (reader, done) = (&reader, &done);
            scope.spawn(move || {
                while !done.load(Ordering::Relaxed) {
                    check(reader, which, u64::from(which % 2));
                }
            });
        }
        for round in 0..4_000u16 {
            let from = round.wrapping_mul(37) % KEYS;
            machine.apply_all(TENANT, [delete(from, from + 3), put(from + 1), put(KEYS + round % 20)]);
        }
        done.store(true, Ordering::Relaxed);
    });
    // Now from the counters in their current state.
    (0..4).for_each(|which| check(&reader, which, 0));
}
