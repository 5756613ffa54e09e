//! Tenants whose history arrives from elsewhere: they must be equal to the ones they come from.
//!
//! Why: the rows of an arriving version are written by other code than those of a client's put. A
//! tenant that looks right may still hash differently, lose a lease's key, or break at its next
//! compaction.

#![allow(clippy::cast_possible_truncation)]

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use tenure_storage::limits::{LEASES_MAX, USER_PERMISSIONS_MAX};
use tenure_storage::{
    ArrivalCommand, ArrivalRefusal, Auth, AuthCommand, AuthRefusal, Command, DeleteRangeRequest, HistoryEnd, KeyRange,
    Labels, LeaseId, Limit, MemoryEngine, MoveRefusal, OtherCell, PastChange, PermissionKind, Piece, Pieces, Profile,
    PutRequest, RangeRequest, Refusal, Reply, Revision, TenantCommand, TenantId, TenantLimits, TenantReader, Transit,
    TxnOp, TxnRequest, WatchMessage, WatchSpec,
};

use crate::cell::Cell;

impl Cell {
    pub(crate) fn arrive(
        &mut self,
        tenant: TenantId,
        command: ArrivalCommand,
    ) -> Result<(TenantId, Revision), Refusal> {
        let reply = self.apply(tenant, Command::Arrival(command)).result?;
        let Reply::Arrival { id, after, .. } = reply else { panic!("{reply:?}") };
        Ok((id, after))
    }

    fn reclaim(&mut self, tenant: TenantId) {
        while self.apply(tenant, Command::Reclaim { rows_max: 3 }).result == Ok(Reply::Reclaim { more: true }) {}
    }
}

pub(crate) fn begin(name: &str, replaces: Option<TenantId>) -> ArrivalCommand {
    ArrivalCommand::Begin {
        name: name.to_string(),
        source: Bytes::from_static(b"source"),
        limits: TenantLimits::default(),
        labels: Labels::default(),
        created_at_ms: 1,
        replaces,
    }
}

fn put(key: &[u8], value: u8, lease: i64) -> PutRequest {
    PutRequest::new(key, [value; 3]).with_lease(LeaseId(lease))
}

/// Returns everything that clients can see of a tenant.
fn seen(reader: &TenantReader<MemoryEngine>) -> Vec<String> {
    let state = reader.state();
    let everything = KeyRange::From(Bytes::from_static(b"\0"));
    let mut seen = vec![format!("{} {}", state.revision, state.compact_revision)];
    for revision in state.compact_revision.max(1)..=state.revision {
        let mut keys = Vec::new();
        let request = RangeRequest { revision: Some(revision), ..RangeRequest::new(everything.clone()) };
        let mut take = |kv: &[u8]| {
            keys.push(kv.to_vec());
            ControlFlow::Continue(())
        };
        let summary = reader.range(&request, &mut take).unwrap();
        seen.push(format!("{revision}: {} {keys:?}", summary.count));
        seen.push(format!("{:?}", reader.hash_kv(revision).unwrap()));
    }
    for (id, ttl_seconds) in reader.leases().unwrap() {
        seen.push(format!("{id} {ttl_seconds} {:?}", reader.lease_keys(id).unwrap()));
    }
    seen.push(format!("{:?}", reader.auth()));
    seen
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop_oneof![Just(0u8), Just(b'a'), Just(b'b')], 1..3)
}

/// Commands of a tenant's clients. Refused ones do no harm.
fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        6 => (key(), any::<u8>(), 0i64..3).prop_map(|(key, value, lease)| Command::Put(put(&key, value, lease))),
        2 => (key(), key()).prop_map(|(start, end)| {
            let range = KeyRange::HalfOpen { start: start.into(), end: end.into() };
            Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false })
        }),
        1 => prop::collection::btree_map(key(), any::<u8>(), 1..4).prop_map(|puts| {
            let success = puts.into_iter().map(|(key, value)| TxnOp::Put(put(&key, value, 0))).collect();
            Command::Txn(TxnRequest { success, ..TxnRequest::default() })
        }),
        1 => (1i64..3).prop_map(|id| Command::LeaseGrant { id: LeaseId(id), ttl_seconds: 60 + id }),
        1 => (1i64..3).prop_map(|id| Command::LeaseRevoke { id: LeaseId(id) }),
        1 => (1i64..30).prop_map(|revision| Command::Compact { revision }),
        1 => Just(Command::Reclaim { rows_max: 2 }),
        1 => Just(Command::Auth(AuthCommand::AddRole { name: "reader".to_string() })),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(192))]

    #[test]
    fn what_arrives_is_what_was_sent(
        before in prop::collection::vec(command(), 0..60), after in prop::collection::vec(command(), 0..30),
        restarts in any::<prop::sample::Index>(),
    ) {
        let (mut from, mut to) = (Cell::new(), Cell::new());
        let sent = from.create("acme");
        for command in before {
            from.apply(sent, command);
        }
        to.create("other");
        let (id, mut at) = to.arrive(TenantId(0), begin("acme", None)).unwrap();
        prop_assert!(to.machine.store().reader(id).is_none(), "nobody can use what arrives");

        // Small pieces, one of which is sent twice, before and after a restart of the receiver.
        let mut pieces = Pieces::new(from.reader(sent).history().unwrap(), at);
        let mut small = Vec::new();
        while let Some(Piece { mut after, leases, changes }) = pieces.next_piece().unwrap() {
            small.push(Piece { after, leases, changes: Vec::new() });
            for changes in changes.chunks(2).map(<[PastChange]>::to_vec) {
                let piece = Piece { after, leases: Vec::new(), changes };
                after = piece.last();
                small.push(piece);
            }
        }
        let restarts = if small.is_empty() { 0 } else { restarts.index(small.len()) };
        for (place, piece) in small.into_iter().enumerate() {
            let last = piece.last();
            at = to.arrive(id, ArrivalCommand::Write(piece.clone())).unwrap().1;
            prop_assert_eq!(at, last);
            if place == restarts {
                to.restart();
                prop_assert_eq!(to.arrive(TenantId(0), begin("acme", None)), Ok((id, at)));
                if piece.after != at {
                    let again = to.arrive(id, ArrivalCommand::Write(piece));
                    prop_assert_eq!(again, Err(ArrivalRefusal::NotNext { after: at }.into()));
                }
            }
        }
        let end = pieces.end().unwrap();
        to.arrive(id, ArrivalCommand::Open { end, relist: false }).unwrap();
        // As in etcd, some hashes depend on what a compaction has not removed yet.
        from.reclaim(sent);
        prop_assert_eq!(seen(&to.reader(id)), seen(&from.reader(sent)));

        for command in after {
            let (left, right) = (from.apply(sent, command.clone()), to.apply(id, command));
            prop_assert_eq!(left.revision, right.revision);
            // How much is left to reclaim depends on what was reclaimed before.
            if !matches!(left.result, Ok(Reply::Reclaim { .. })) {
                prop_assert_eq!(left.result, right.result);
            }
        }
        from.reclaim(sent);
        to.reclaim(id);
        to.restart();
        prop_assert_eq!(seen(&to.reader(id)), seen(&from.reader(sent)));
        prop_assert_eq!(to.reader(id).state(), from.reader(sent).state(), "the counters too");
    }
}

fn change(main: i64, key: &[u8], value: u8) -> PastChange {
    let kv = tenure_storage::key_value::KeyValue {
        key,
        create_revision: main,
        mod_revision: main,
        version: 1,
        value: &[value],
        lease: 0,
    };
    PastChange { at: Revision { main, sub: 0 }, is_tombstone: false, stored: kv.encode() }
}

fn piece(after: i64, changes: Vec<PastChange>) -> ArrivalCommand {
    ArrivalCommand::Write(Piece { after: Revision { main: after, sub: 0 }, leases: Vec::new(), changes })
}

pub(crate) fn end(revision: i64) -> HistoryEnd {
    HistoryEnd { revision, compact_revision: -1, auth: None }
}

/// The old state serves until the new one is whole. Then clients must notice that they have to read
/// again: no revision that they know may still be watched from.
#[test]
fn a_tenant_is_replaced_at_once() {
    let mut cell = Cell::new();
    let old = cell.create("acme");
    let limits = vec![(tenure_storage::Limit::Watchers, Some(7))];
    cell.apply(old, Command::Tenant(TenantCommand::Update { limits, labels: Vec::new() })).result.unwrap();
    for value in 0..9 {
        cell.apply(old, Command::Put(put(b"old", value, 0)));
    }
    assert_eq!(cell.arrive(TenantId(0), begin("acme", None)), Err(ArrivalRefusal::TenantExists.into()));
    assert_eq!(cell.arrive(TenantId(0), begin("other", Some(old))), Err(Refusal::TenantNotFound));
    let (new, _) = cell.arrive(TenantId(0), begin("acme", Some(old))).unwrap();
    cell.arrive(new, piece(0, vec![change(2, b"new", 1)])).unwrap();
    assert_eq!(cell.machine.store().tenant_id("acme"), Some(old));

    cell.arrive(new, ArrivalCommand::Open { end: end(2), relist: true }).unwrap();
    let store = cell.machine.store();
    assert_eq!(store.tenant_id("acme"), Some(new));
    assert!(store.reader(old).is_none() && store.is_deleted(old));
    let reader = cell.reader(new);
    let state = reader.state();
    assert_eq!((state.revision, state.compact_revision), (12, 12), "the old tenant had 10");
    let watches = reader.watch_stream(Arc::new(|| {}));
    watches.create(WatchSpec::new(KeyRange::From(Bytes::from_static(b"\0")), 11));
    let mut messages: Vec<_> = std::iter::from_fn(|| watches.pop()).collect();
    while watches.needs_replay() {
        watches.replay_step().unwrap();
        messages.extend(std::iter::from_fn(|| watches.pop()));
    }
    let is_told = |message: &WatchMessage| matches!(message, WatchMessage::Compacted { compact_revision: 12, .. });
    assert!(messages.iter().any(is_told), "a watcher that had seen everything reads again: {messages:?}");
    assert_eq!(reader.profile().limit(tenure_storage::Limit::Watchers), Some(7), "the settings stay");
    let next = cell.apply(new, Command::Put(put(b"new", 2, 0)));
    assert_eq!(next.revision, 13);
}

#[test]
fn what_no_etcd_writes_is_refused_whole() {
    let mut cell = Cell::new();
    let (id, start) = cell.arrive(TenantId(0), begin("acme", None)).unwrap();
    let foreign = |at: PastChange| {
        let unsound = ArrivalRefusal::Unsound { at: at.at };
        (piece(0, vec![change(2, b"a", 1), at]), Err(Refusal::Arrival(unsound)))
    };
    let lied = PastChange { at: Revision { main: 4, sub: 0 }, ..change(3, b"b", 1) };
    let cut = PastChange { stored: change(3, b"b", 1).stored.slice(..4), ..change(3, b"b", 1) };
    let long_varint =
        PastChange { stored: Bytes::from_static(b"\x0a\x01b\x10\x83\x00\x18\x03\x20\x01"), ..change(3, b"b", 1) };
    let rewritten = tenure_storage::key_value::KeyValue {
        key: b"b",
        create_revision: 3,
        mod_revision: 3,
        version: i64::MAX,
        value: b"",
        lease: 0,
    };
    let rewritten = PastChange { stored: rewritten.encode(), ..change(3, b"b", 1) };
    let nameless = PastChange { is_tombstone: true, stored: Bytes::new(), ..change(3, b"b", 1) };
    let last_sub = PastChange { at: Revision { main: 3, sub: u32::MAX }, ..change(3, b"b", 1) };
    let foreigners = [lied, cut, long_varint, rewritten, nameless, last_sub, change(2, b"b", 1)];
    for (command, refusal) in foreigners.map(foreign) {
        assert_eq!(cell.arrive(id, command), refusal);
    }
    assert_eq!(cell.arrive(TenantId(0), begin("acme", None)), Ok((id, start)), "nothing was kept");
    cell.arrive(id, piece(0, vec![change(5, b"a", 1)])).unwrap();
    let open = |revision| ArrivalCommand::Open { end: end(revision), relist: false };
    // After the highest revision there is none for the next write.
    for wrong in [4, i64::MAX] {
        assert_eq!(cell.arrive(id, open(wrong)), Err(ArrivalRefusal::WrongEnd.into()));
    }

    cell.arrive(id, ArrivalCommand::Cancel).unwrap();
    assert_eq!(cell.arrive(id, open(5)), Err(ArrivalRefusal::NotFound.into()));
    assert!(cell.machine.store().is_deleted(id) && cell.machine.store().arrivals().is_empty());
    cell.restart();
    cell.create("acme");
}

/// The permissions of a user are combined for each of its writes, in front of all tenants.
#[test]
fn users_arrive_with_no_more_permissions_than_they_may_be_granted() {
    let auth = |permissions: usize| {
        let permission = |number: usize| (Bytes::from(format!("{number:04}")), Bytes::new(), PermissionKind::READ);
        let role = ("reader".to_string(), (0..permissions).map(permission).collect());
        Auth::arrived(false, 1, [("alice".to_string(), None, ["reader".to_string()].into())], [role])
    };
    assert!(auth(USER_PERMISSIONS_MAX).is_ok());
    assert_eq!(auth(USER_PERMISSIONS_MAX + 1), Err(AuthRefusal::TooMany));
}

/// One command at the old cell decides a move. Whatever comes before it or after it, one cell
/// serves the tenant.
#[test]
fn a_tenant_is_served_by_one_cell_while_it_moves() {
    let to = |name: &'static str| OtherCell {
        endpoints: vec![name.to_string()],
        trusted_ca: String::new(),
        certificate: String::new(),
        key: String::new(),
    };
    let (mut west, mut east) = (Cell::new(), Cell::new());
    let acme = west.create("acme");
    let write = |cell: &mut Cell, tenant| cell.apply(tenant, Command::Put(put(b"k", 1, 0))).result.err();
    let change = |cell: &mut Cell, tenant, command| cell.apply(tenant, Command::Tenant(command)).result.err();
    let leave = |number, name| TenantCommand::Leave { number, to: Box::new(to(name)) };
    assert_eq!(write(&mut west, acme), None);

    // Given up, and decided too late.
    let given_up = Some(MoveRefusal::GivenUp.into());
    assert_eq!(change(&mut west, acme, leave(1, "east")), given_up);
    assert_eq!(change(&mut west, acme, TenantCommand::Pause { number: 1 }), None);
    assert_eq!(change(&mut west, acme, TenantCommand::Pause { number: 2 }), Some(MoveRefusal::Other.into()));
    assert_eq!(write(&mut west, acme), Some(Refusal::Paused));
    assert_eq!(change(&mut west, acme, TenantCommand::Resume { number: 2 }), None);
    assert_eq!(write(&mut west, acme), Some(Refusal::Paused), "another move was given up");
    assert_eq!(change(&mut west, acme, TenantCommand::Resume { number: 1 }), None);
    assert_eq!(write(&mut west, acme), None);
    assert_eq!(change(&mut west, acme, leave(1, "east")), given_up);

    let moved = |from: &mut Cell, tenant, into: &mut Cell, replaces, name: &'static str| {
        assert_eq!(change(from, tenant, TenantCommand::Pause { number: 3 }), None);
        let (id, at) = into.arrive(TenantId(0), begin("acme", replaces)).unwrap();
        let mut pieces = Pieces::new(from.reader(tenant).history().unwrap(), at);
        while let Some(piece) = pieces.next_piece().unwrap() {
            into.arrive(id, ArrivalCommand::Write(piece)).unwrap();
        }
        let profile = Box::new(Profile::clone(&from.reader(tenant).profile()));
        into.arrive(id, ArrivalCommand::Await { end: pieces.end().unwrap(), profile }).unwrap();
        assert_eq!((write(from, tenant), write(into, id)), (Some(Refusal::Paused), Some(Refusal::Moved)), "undecided");
        for _ in 0..2 {
            assert_eq!(change(from, tenant, leave(3, name)), None);
        }
        for _ in 0..2 {
            assert_eq!(change(into, id, TenantCommand::Serve), None);
        }
        assert_eq!((write(from, tenant), write(into, id)), (Some(Refusal::Moved), None), "decided");
        assert_eq!(change(from, tenant, TenantCommand::Serve), Some(Refusal::Moved), "not by mistake");
        id
    };
    let in_east = moved(&mut west, acme, &mut east, None, "east");
    west.restart();
    assert_eq!(west.reader(acme).profile().transit, Some(Transit::Moved { to: to("east") }));
    // A backup must not bring back what has left.
    let (id, _) = west.arrive(TenantId(0), begin("acme", Some(acme))).unwrap();
    let end = HistoryEnd { revision: 9, compact_revision: -1, auth: None };
    assert_eq!(west.arrive(id, ArrivalCommand::Open { end, relist: true }), Err(Refusal::Moved));
    west.arrive(id, ArrivalCommand::Cancel).unwrap();
    moved(&mut east, in_east, &mut west, Some(acme), "west");
}

/// A client of the admin API may send a piece of any size.
#[test]
fn a_piece_of_very_many_rows_arrives_in_parts() {
    let mut cell = Cell::new();
    let (id, after) = cell.arrive(TenantId(0), begin("acme", None)).unwrap();
    let changes = (2..10_003).map(|main| change(main, b"k", 0)).collect();
    let parts = Piece { after, leases: vec![(LeaseId(1), 60)], changes }.admitted();
    assert_eq!(parts.len(), 3);
    for part in parts {
        cell.arrive(id, ArrivalCommand::Write(part)).unwrap();
    }
    cell.arrive(id, ArrivalCommand::Open { end: end(10_002), relist: false }).unwrap();
    let usage = cell.reader(id).state().usage;
    assert_eq!((usage.versions, usage.leases), (10_001, 1));
}

#[test]
fn a_history_opens_only_with_as_many_leases_as_a_limit_allows() {
    let mut cell = Cell::new();
    let (id, after) = cell.arrive(TenantId(0), begin("acme", None)).unwrap();
    let leases = (0..=LEASES_MAX.cast_signed()).map(|id| (LeaseId(id + 1), 60)).collect();
    cell.arrive(id, ArrivalCommand::Write(Piece { after, leases, changes: Vec::new() })).unwrap();
    let open = || ArrivalCommand::Open { end: end(1), relist: false };
    assert_eq!(cell.arrive(id, open()), Err(Refusal::TooManyLeases));
    let limits = vec![(Limit::Leases, Some(LEASES_MAX + 1))];
    cell.apply(TenantId(0), Command::SetDefaults { limits }).result.unwrap();
    cell.arrive(id, open()).unwrap();
}
