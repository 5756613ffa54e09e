//! Limits of commands: a small txn that reads too much is refused as a whole, before it takes much
//! memory.
//!
//! Why: the reads of a txn are collected on the apply thread of every member. A request of
//! kilobytes that names a large key space often enough would take gigabytes there, and again at
//! every replay.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use tenure_storage::apply::ROUND_BYTES;
use tenure_storage::command::cost_bytes;
use tenure_storage::limits::{
    ALARMS_MAX, DELETED_KEYS_MAX, LEASE_KEYS_MAX, ROW_WORK_BYTES, TXN_REPLY_BYTES_MAX, TXN_ROWS_MAX,
    TXN_STORED_BYTES_MAX,
};
use tenure_storage::{
    AlarmKind, Caller, Command, Compare, CompareResult, CompareTarget, DeleteRangeRequest, Envelope, KeyRange, LeaseId,
    PutRequest, RangeRequest, Refusal, Reply, Rules, SortOrder, TenantId, TxnOp, TxnRequest, WatchSpec,
};

use crate::cell::Cell;

impl Cell {
    fn with_tenant() -> (Cell, TenantId) {
        let mut cell = Cell::new();
        let tenant = cell.create("t");
        (cell, tenant)
    }

    fn fill(&mut self, tenant: TenantId, keys: usize, value_bytes: usize) {
        self.fill_in_batches(tenant, keys, value_bytes, 500);
    }

    fn fill_in_batches(&mut self, tenant: TenantId, keys: usize, value_bytes: usize, batch: usize) {
        for start in (0..keys).step_by(batch) {
            let success = (start..keys.min(start + batch)).map(|n| put(&format!("k{n:08}"), value_bytes)).collect();
            let filled = self.apply(tenant, txn(success));
            assert!(filled.result.is_ok(), "{filled:?}");
        }
    }

    /// Checks that a command is refused as too large, and changes nothing.
    #[track_caller]
    fn refuses(&mut self, tenant: TenantId, command: Command) {
        let before = self.reader(tenant).state();
        assert_eq!(self.apply(tenant, command).result, Err(Refusal::TxnTooLarge));
        assert_eq!(self.reader(tenant).state(), before);
    }
}

fn txn(success: Vec<TxnOp>) -> Command {
    Command::Txn(TxnRequest { success, ..TxnRequest::default() })
}

fn put(key: &str, value_bytes: usize) -> TxnOp {
    TxnOp::Put(put_request(key, value_bytes))
}

fn put_request(key: &str, value_bytes: usize) -> PutRequest {
    PutRequest::new(key, vec![b'x'; value_bytes])
}

/// Writes the values of the first keys of [`Cell::fill`] again, without sending them.
fn keep_values(keys: usize) -> Command {
    let kept = |n| PutRequest { ignore_value: true, ..put_request(&format!("k{n:08}"), 0) };
    let success = (0..keys).map(|n| TxnOp::Put(kept(n))).collect();
    txn(success)
}

fn everything() -> KeyRange {
    KeyRange::From(Bytes::from_static(b"k"))
}

fn nested(ops: Vec<TxnOp>) -> TxnOp {
    TxnOp::Txn(TxnRequest { success: ops, ..TxnRequest::default() })
}

#[test]
fn an_answer_that_would_be_too_large_changes_nothing() {
    let (mut machine, tenant) = Cell::with_tenant();
    machine.fill(tenant, 1_000, 1 << 10);

    let reads = TXN_REPLY_BYTES_MAX / (1_000 << 10) + 1;
    let ranges = |n: usize| (0..n).map(|_| TxnOp::Range(RangeRequest::new(everything()))).collect::<Vec<_>>();
    let success = vec![put("new", 1), nested(ranges(reads / 2)), nested(ranges(reads / 2 + 1))];
    machine.refuses(tenant, txn(success));

    let success = vec![put("new", 1), nested(ranges(2))];
    let outcome = machine.apply(tenant, txn(success));
    assert!(outcome.result.is_ok(), "{outcome:?}");
}

#[test]
fn work_is_bounded_even_when_nothing_is_returned() {
    let (mut machine, tenant) = Cell::with_tenant();
    machine.fill(tenant, 20_000, 1);
    let passes = usize::try_from(TXN_ROWS_MAX).unwrap() / 20_000 + 2;

    let mut count = RangeRequest::new(everything());
    count.count_only = true;
    let mut success = vec![put("new", 1)];
    success.extend((0..passes).map(|_| TxnOp::Range(count.clone())));
    machine.refuses(tenant, txn(success));

    let compare = Compare { range: everything(), result: CompareResult::Greater, target: CompareTarget::Version(0) };
    let compares = vec![compare; passes];
    machine.refuses(tenant, Command::Txn(TxnRequest { compares, ..TxnRequest::default() }));
}

// A tenant may have few keys that contain all its bytes. A txn that reads them again and again,
// even to return only one, is as much work as one over many keys.
#[test]
fn work_counts_bytes_too() {
    let (mut machine, tenant) = Cell::with_tenant();
    let (keys, value_bytes) = (64, 1 << 20);
    machine.fill_in_batches(tenant, keys, value_bytes, 8);
    let passes = usize::try_from(TXN_ROWS_MAX * ROW_WORK_BYTES).unwrap() / (keys * value_bytes) + 2;

    let last = RangeRequest { order: SortOrder::Descend, limit: 1, ..RangeRequest::new(everything()) };
    let mut success = vec![put("new", 1)];
    success.extend((0..passes).map(|_| TxnOp::Range(last.clone())));
    machine.refuses(tenant, txn(success));

    let target = CompareTarget::Value(Bytes::from_static(b"a"));
    let compare = Compare { range: everything(), result: CompareResult::Greater, target };
    let compares = vec![compare; passes];
    machine.refuses(tenant, Command::Txn(TxnRequest { compares, ..TxnRequest::default() }));
}

#[test]
fn a_delete_that_would_tell_too_much_deletes_nothing() {
    let (mut machine, tenant) = Cell::with_tenant();
    let keys = TXN_REPLY_BYTES_MAX / (1 << 20) + 1;
    machine.fill_in_batches(tenant, keys, 1 << 20, 8);
    let delete = |prev_kv| Command::DeleteRange(DeleteRangeRequest { range: everything(), prev_kv });
    machine.refuses(tenant, delete(true));
    let Ok(Reply::DeleteRange { deleted, .. }) = machine.apply(tenant, delete(false)).result else { panic!() };
    assert_eq!(deleted, keys as u64);
}

// Every member keeps the keys of a delete in memory while it writes their revision, and again at
// every replay.
#[test]
fn a_delete_of_very_many_keys_deletes_nothing() {
    let (mut machine, tenant) = Cell::with_tenant();
    machine.fill_in_batches(tenant, DELETED_KEYS_MAX + 1, 0, 5_000);
    let delete = |range| DeleteRangeRequest { range, prev_kv: false };
    let start = |n: usize| Bytes::from(format!("k{n:08}"));
    let halves = [
        delete(KeyRange::HalfOpen { start: start(0), end: start(DELETED_KEYS_MAX / 2) }),
        delete(KeyRange::From(start(DELETED_KEYS_MAX / 2))),
    ];
    let success = halves.into_iter().map(TxnOp::DeleteRange).collect();
    for command in [Command::DeleteRange(delete(everything())), txn(success)] {
        machine.refuses(tenant, command);
    }
    let all_but_one = Command::DeleteRange(delete(KeyRange::From(start(1))));
    let Ok(Reply::DeleteRange { deleted, .. }) = machine.apply(tenant, all_but_one).result else { panic!() };
    assert_eq!(deleted, DELETED_KEYS_MAX as u64);
}

// All keys of a lease are deleted in one revision when it ends, and at that time no client is left
// to be refused.
#[test]
fn a_lease_has_so_many_keys_and_no_more() {
    let (mut machine, tenant) = Cell::with_tenant();
    let lease = LeaseId(7);
    assert!(machine.apply(tenant, Command::LeaseGrant { id: lease, ttl_seconds: 60 }).result.is_ok());
    let attached = |n: u64, lease| PutRequest { lease, ..put_request(&format!("k{n:08}"), 0) };
    for first in (0..LEASE_KEYS_MAX).step_by(1_000) {
        let success = (first..first + 1_000).map(|n| TxnOp::Put(attached(n, lease))).collect();
        assert!(machine.apply(tenant, txn(success)).result.is_ok());
    }
    let before = machine.reader(tenant).state();
    let one_more = Command::Put(attached(LEASE_KEYS_MAX, lease));
    assert_eq!(machine.apply(tenant, one_more.clone()).result, Err(Refusal::TooManyLeaseKeys));
    assert_eq!(machine.reader(tenant).state(), before);
    // An attached key may be put again, and a detached key frees its slot.
    assert!(machine.apply(tenant, Command::Put(attached(0, lease))).result.is_ok());
    assert!(machine.apply(tenant, Command::Put(attached(0, LeaseId::NONE))).result.is_ok());
    assert!(machine.apply(tenant, one_more).result.is_ok());
    assert!(machine.apply(tenant, Command::Put(attached(0, lease))).result == Err(Refusal::TooManyLeaseKeys));
    assert!(machine.apply(tenant, Command::LeaseRevoke { id: lease }).result.is_ok());
    let usage = machine.reader(tenant).state().usage;
    assert_eq!((usage.live_keys, usage.leases), (1, 0));
}

// A later release that replays an entry must decide it by the same rules. A release that does not
// know the rules must stop.
#[test]
fn rules_hold_from_where_they_were_raised() {
    let mut machine = Cell::with_first_rules();
    let tenant = machine.create("t");
    assert_eq!(machine.machine.store().rules(), Rules::FIRST);
    let (keys, value_bytes) = (TXN_STORED_BYTES_MAX / (1 << 20) + 1, 1 << 20);
    machine.fill_in_batches(tenant, keys, value_bytes, 8);
    let again = keep_values(keys);
    assert!(machine.apply(tenant, again.clone()).result.is_ok(), "as it was decided before");

    let raise = |number, members| Command::RaiseRules { number, members };
    let other_members = machine.apply(TenantId(0), raise(2, vec![1]));
    assert_eq!(other_members.result, Err(Refusal::MembersChanged));
    machine.raise_rules(Rules::NEWEST);
    assert_eq!(machine.apply(tenant, again.clone()).result, Err(Refusal::TxnTooLarge));
    assert!(machine.apply(TenantId(0), raise(1, Vec::new())).result.is_ok(), "never lowered");
    assert_eq!(machine.apply(tenant, again).result, Err(Refusal::TxnTooLarge));

    let number = Rules::NEWEST.number() + 1;
    let entry = Envelope::new(tenant, 1, raise(number, Vec::new())).encode();
    let stopped = machine.machine.apply(vec![(machine.index + 1, vec![entry])]).unwrap_err().to_string();
    assert!(stopped.contains(&format!("decides by rules {number}, this release knows 1 to")), "{stopped}");
}

// The values that a put keeps are not in its request. A txn of some kilobytes could write all of a
// tenant's bytes again, in one batch.
#[test]
fn puts_that_keep_their_values_are_bounded() {
    let (mut machine, tenant) = Cell::with_tenant();
    let keys = TXN_STORED_BYTES_MAX / (1 << 20) + 1;
    machine.fill_in_batches(tenant, keys, 1 << 20, 8);
    machine.refuses(tenant, keep_values(keys));
    assert!(machine.apply(tenant, keep_values(keys - 2)).result.is_ok());
}

// Clients choose the member ids and kinds of alarms. The row of a tenant, with all its alarms, is
// written with each of its batches.
#[test]
fn alarms_have_a_bound() {
    let (mut machine, tenant) = Cell::with_tenant();
    let alarm = |member_id| Command::Alarm { activate: true, member_id, kind: AlarmKind(7) };
    for member_id in 0..ALARMS_MAX as u64 {
        assert!(machine.apply(tenant, alarm(member_id)).result.is_ok());
    }
    assert_eq!(machine.apply(tenant, alarm(ALARMS_MAX as u64)).result, Err(Refusal::TooManyAlarms));
    assert!(machine.apply(tenant, alarm(3)).result.is_ok(), "one that is set already");
}

/// Entries of a few bytes may copy large values. When they are applied together, each batch must
/// end after a whole entry before it fills the memory. All outcomes must be reported once and in
/// order.
#[test]
fn a_round_ends_when_it_has_changed_much() {
    const VALUE_BYTES: usize = 1 << 20;
    let (mut machine, tenant) = Cell::with_tenant();
    machine.fill(tenant, 1, VALUE_BYTES);
    let again = Command::Put(PutRequest { ignore_value: true, ..put_request("k00000000", 0) });
    let command = Envelope::new(tenant, 1, again).encode();
    assert!(cost_bytes(&command) > VALUE_BYTES, "it counts for what it writes");
    let entries: Vec<_> = (1..=200).map(|n| (machine.index + n, vec![command.clone()])).collect();
    let (mut applied, mut rounds, mut told) = (0, 0, Vec::new());
    while applied < entries.len() {
        let round = machine.machine.apply_round(&entries[applied..], |entry, place, of, outcome| {
            assert_eq!((place, of), (0, tenant));
            told.push((applied + entry, outcome.revision));
        });
        let round = round.unwrap();
        assert!(round * VALUE_BYTES <= ROUND_BYTES + 2 * VALUE_BYTES, "{round} in one");
        (applied, rounds) = (applied + round, rounds + 1);
        assert_eq!(machine.machine.applied_index(), entries[applied - 1].0);
    }
    let first = told[0].1;
    assert_eq!(told, (0..200).zip(first..).collect::<Vec<_>>());
    assert!(rounds >= 3, "{rounds} rounds");
}

/// The cost by which an entry gets only few expensive commands.
#[test]
fn commands_count_for_what_they_do() {
    let cost_of = |command| {
        let encoded = Envelope::new(TenantId(1), 1, command).encode();
        cost_bytes(&encoded) - encoded.len()
    };
    let single = TxnOp::Range(RangeRequest::new(KeyRange::Single(Bytes::from_static(b"k"))));
    let many = TxnOp::Range(RangeRequest::new(everything()));
    assert_eq!(cost_of(txn(vec![put("k", 100), single])), 0);
    let one = cost_of(txn(vec![many.clone()]));
    assert!(one >= 1 << 20);
    assert_eq!(cost_of(txn(vec![put("k", 1), nested(vec![many.clone(), many])])), one, "it is alone with that");
    assert_eq!(cost_of(Command::DeleteRange(DeleteRangeRequest { range: everything(), prev_kv: false })), one);

    // A user must have permission for each key of a lease to which it attaches a key. The cell
    // itself needs none.
    let with_lease = |caller| {
        let command = Command::Put(PutRequest { lease: LeaseId(7), ..put_request("k", 1) });
        Envelope { caller, ..Envelope::new(TenantId(1), 1, command) }.unseen_bytes()
    };
    let user = Caller::User { name: "alice".to_string(), auth_revision: 1 };
    assert_eq!((with_lease(Caller::Cell), with_lease(Caller::Nobody)), (0, 0));
    assert!(with_lease(user) > 20_000);
}

const LEASE: LeaseId = LeaseId(7);

/// Returns a cell at cluster version 8, whose bounds ignore the bytes of keys. The keys have a
/// lease.
fn with_long_keys(keys: usize, key_bytes: usize) -> (Cell, TenantId) {
    let mut cell = Cell::with_first_rules();
    cell.raise_rules(Rules::of_number(8).unwrap());
    let tenant = cell.create("t");
    let put = |n| Command::Put(put_request(&format!("k{n:08}{}", "x".repeat(key_bytes)), 0).with_lease(LEASE));
    cell.apply(tenant, Command::LeaseGrant { id: LEASE, ttl_seconds: 60 });
    assert!(cell.apply_all(tenant, (0..keys).map(put)).iter().all(|outcome| outcome.result.is_ok()));
    (cell, tenant)
}

fn delete_between(start: usize, end: usize) -> DeleteRangeRequest {
    let [start, end] = [start, end].map(|n| Bytes::from(format!("k{n:08}")));
    DeleteRangeRequest { range: KeyRange::HalfOpen { start, end }, prev_kv: false }
}

fn count_all() -> RangeRequest {
    RangeRequest { count_only: true, ..RangeRequest::new(everything()) }
}

#[test]
fn long_keys_count_from_cluster_version_9_on() {
    let (mut cell, tenant) = with_long_keys(64, 1 << 20);
    let counts = txn(vec![TxnOp::Range(count_all()); 40]);
    assert!(cell.apply(tenant, counts.clone()).result.is_ok());
    assert!(cell.apply(tenant, Command::DeleteRange(delete_between(32, 64))).result.is_ok());
    cell.raise_rules(Rules::NEWEST);
    cell.refuses(tenant, counts);
    cell.refuses(tenant, Command::DeleteRange(delete_between(0, 32)));
    cell.refuses(tenant, txn([delete_between(0, 16), delete_between(16, 32)].map(TxnOp::DeleteRange).into()));
    assert!(cell.apply(tenant, Command::DeleteRange(delete_between(0, 16))).result.is_ok());
    assert_eq!(cell.reader(tenant).lease_keys(LEASE).unwrap().len(), 16);
}

#[test]
fn the_sum_of_long_keys_is_bounded_until_they_are_reclaimed() {
    let (mut cell, tenant) = Cell::with_tenant();
    let long = |n: usize| put(&format!("k{n:08}{}", "x".repeat(1 << 20)), 0);
    cell.refuses(tenant, txn(vec![put(&"k".repeat(5 << 20), 0)]));
    for n in 0..15 {
        cell.apply(tenant, txn(vec![long(n)])).result.unwrap();
    }
    cell.refuses(tenant, txn(vec![long(15), long(16)]));
    cell.apply(tenant, txn(vec![long(0)])).result.expect("a refused txn has not counted");
    cell.restart();
    cell.refuses(tenant, txn(vec![long(0)]));
    let neighbour = cell.create("neighbour");
    cell.apply(neighbour, txn(vec![long(0)])).result.unwrap();

    let usual = cell.apply(tenant, txn(vec![put(&"k".repeat(1_024), 0)]));
    usual.result.unwrap();
    cell.apply(tenant, Command::Compact { revision: usual.revision });
    while cell.apply(tenant, Command::Reclaim { rows_max: 200 }).result == Ok(Reply::Reclaim { more: true }) {}
    cell.apply(tenant, txn(vec![long(15)])).result.unwrap();
    cell.refuses(tenant, txn(vec![long(16)]));
}

#[test]
fn a_delete_of_several_steps_is_seen_whole() {
    let (mut cell, tenant) = with_long_keys(2_000, 1_000);
    let reader = cell.reader(tenant);
    let count = || reader.range(&count_all(), &mut |_: &[u8]| ControlFlow::Continue(())).unwrap().count;
    assert_eq!([count(), count(), count()], [2_000; 3], "the range has a counter now");
    let streams = ["a", "k", "k00001800", "k00001999"].map(|prefix| {
        let stream = reader.watch_stream(Arc::new(|| {}));
        stream.create(WatchSpec::new(KeyRange::prefix(prefix), 0));
        stream.pop();
        stream
    });
    let deletes = [delete_between(1, 1_900), delete_between(0, 1_990)].map(Command::DeleteRange);
    let deleted = [1_899, 91].map(|deleted| Ok(Reply::DeleteRange { deleted, prev_kvs: Vec::new() }));
    assert!(cell.apply_all(tenant, deletes).into_iter().map(|outcome| outcome.result).eq(deleted));
    assert_eq!((count(), reader.lease_keys(LEASE).unwrap().len(), reader.applied_counts().deletes), (10, 10, 1_990));
    assert_eq!(streams.map(|stream| stream.needs_replay()), [false, true, true, false], "other watchers stay synced");
}

#[test]
fn a_lease_too_large_for_one_revision_ends_in_several() {
    let (mut cell, tenant) = with_long_keys(32, 1 << 20);
    cell.raise_rules(Rules::NEWEST);
    let mut next = Some(Envelope::new(tenant, 1, Command::LeaseRevoke { id: LEASE }).encode());
    let mut steps = Vec::new();
    while let Some(revoke) = next {
        cell.index += 1;
        let outcome = cell.machine.apply(vec![(cell.index, vec![revoke.clone()])]).unwrap().remove(0).remove(0);
        let (usage, is_alone) = (cell.reader(tenant).state().usage, cost_bytes(&revoke) > 1 << 20);
        steps.push((is_alone, usage.live_keys, usage.leases));
        next = Envelope::rest_of_revoke(&revoke, &outcome);
        cell.restart();
    }
    assert_eq!(steps, [(false, 32, 1), (true, 10, 1), (true, 0, 0)]);
}

#[test]
fn a_reclaim_step_ends_after_few_long_keys() {
    for (rules, expected_steps) in [(8, 1), (9, 8)] {
        let (mut cell, tenant) = with_long_keys(10, 100_000);
        assert_eq!(cell.apply(tenant, Command::LeaseRevoke { id: LEASE }).result, Ok(Reply::LeaseRevoke));
        cell.raise_rules(Rules::of_number(rules).unwrap());
        let revision = cell.apply(tenant, txn(vec![put(&"k".repeat(100_000), 0)])).revision;
        cell.apply(tenant, Command::Compact { revision });
        let mut steps = 1;
        while cell.apply(tenant, Command::Reclaim { rows_max: 200 }).result == Ok(Reply::Reclaim { more: true }) {
            steps += 1;
        }
        assert_eq!((steps, cell.reader(tenant).state().usage.versions), (expected_steps, 1));
    }
}

/// Each of these deletes has a few bytes, and keeps a large value for the watcher.
#[test]
fn replaced_values_count_for_their_round() {
    let (mut cell, tenant) = Cell::with_tenant();
    cell.fill(tenant, 20, 1 << 20);
    let stream = cell.reader(tenant).watch_stream(Arc::new(|| {}));
    stream.create(WatchSpec { prev_kv: true, ..WatchSpec::new(everything(), 0) });
    let delete = |n| vec![Envelope::new(tenant, 1, Command::DeleteRange(delete_between(n, n + 1))).encode()];
    let entries: Vec<_> = (cell.index + 1..).zip((0..20).map(delete)).collect();
    assert_eq!(cell.machine.apply_round(&entries, |_, _, _, _| {}).unwrap(), ROUND_BYTES >> 20);
}
