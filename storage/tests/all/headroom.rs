//! A full tenant of a shared cell: which writes go on, and that members refuse alike.

use proptest::prelude::*;
use tenure_storage::profile::WHEN_FULL_LABEL;
use tenure_storage::{
    AlarmKind, ArrivalCommand, Command, KeyRange, LeaseId, Pieces, PutRequest, Refusal, Rules, TenantCommand, TenantId,
    TxnOp, TxnRequest,
};

use crate::arrivals::begin;
use crate::cell::Cell;

const LIMIT: u64 = 600_000;

const LEASE: &str = "/registry/leases/kube-system/scheduler";
const NAMESPACE: &str = "/registry/namespaces/shop";
const SETTINGS: &str = "/registry/configmaps/shop/settings";

/// How values begin.
const PLAIN: &str = "{";
const MARKED: &str = r#"{"metadata":{"deletionTimestamp":""#;
const ENCRYPTED: &str = "k8s:enc:aescbc:v1:";

fn put(key: &str, value_bytes: usize) -> Command {
    put_as(PLAIN, key, value_bytes)
}

fn put_as(start: &str, key: &str, value_bytes: usize) -> Command {
    let mut value = start.as_bytes().to_vec();
    value.resize(value_bytes, b'x');
    Command::Txn(TxnRequest { success: vec![TxnOp::Put(PutRequest::new(key, value))], ..TxnRequest::default() })
}

fn delete(prefix: &str) -> Command {
    Command::DeleteRange(KeyRange::prefix(prefix).into())
}

struct Plane {
    cell: Cell,
    id: TenantId,
}

impl Plane {
    fn in_cell(mut cell: Cell, names: &[&str]) -> Plane {
        cell.apply(TenantId(0), Command::Configure { quota_bytes: LIMIT.cast_signed() });
        let ids: Vec<_> = names.iter().map(|name| cell.create(name)).collect();
        let mut plane = Plane { cell, id: ids[0] };
        assert!([LEASE, NAMESPACE, SETTINGS].into_iter().all(|key| plane.takes(put(key, 1_000))));
        plane
    }

    fn shared() -> Plane {
        Plane::in_cell(Cell::new(), &["acme", "globex"])
    }

    fn with_rules(rules: Rules) -> Plane {
        let mut cell = Cell::with_first_rules();
        cell.raise_rules(rules);
        Plane::in_cell(cell, &["acme", "globex"])
    }

    /// Fills the tenant with objects of 1,000 bytes, and returns their keys.
    fn fill(&mut self, folder: &str) -> Vec<String> {
        (0..).map(|number| format!("{folder}{number:04}")).take_while(|key| self.takes(put(key, 1_000))).collect()
    }

    /// Compacts first if there is history, as the leader would.
    fn takes_compacted(&mut self, command: Command) -> bool {
        let usage = self.cell.reader(self.id).state().usage;
        if usage.total_bytes - usage.live_bytes > LIMIT / 50 {
            self.compact();
        }
        self.takes(command)
    }

    fn takes(&mut self, command: Command) -> bool {
        match self.cell.apply(self.id, command).result {
            Ok(_) => true,
            Err(refusal) => {
                assert_eq!(refusal, Refusal::NoSpace);
                false
            }
        }
    }

    /// Puts the keys that `key` names until one is refused. Returns the size in percent of the
    /// limit.
    fn flood(&mut self, key: impl Fn(usize) -> String) -> u64 {
        assert!((0..1_000).any(|number| !self.takes(put(&key(number), 1_000))));
        (self.cell.reader(self.id).db_size_bytes() * 100).div_ceil(LIMIT)
    }

    fn compact(&mut self) {
        let revision = self.cell.reader(self.id).revision();
        self.cell.apply_all(self.id, [Command::Compact { revision }, Command::Reclaim { rows_max: 100_000 }]);
    }

    fn has_alarm(&self) -> bool {
        !self.cell.reader(self.id).state().alarms.is_empty()
    }
}

#[test]
fn each_flood_leaves_room_for_the_ranks_above_it() {
    floods_end_at(Rules::of_number(8).unwrap(), [108, 112, 124]);
    // The live objects have overdrawn just over 2 % by then, and sizes are rounded up.
    floods_end_at(Rules::NEWEST, [110, 115, 199]);
}

fn floods_end_at(rules: Rules, [settings, namespace, lease]: [u64; 3]) {
    let mut plane = Plane::with_rules(rules);
    assert_eq!(plane.flood(|number| format!("/registry/secrets/shop/{number}")), 100);
    assert!(!plane.takes(put(SETTINGS, 10_000)), "an object that grows is like a new one");
    let grown = (0..1_000).take_while(|number| plane.takes(put(&format!("/registry/secrets/shop/{number}"), 3_000)));
    assert!((1..10).contains(&grown.count()), "objects that grow a little stop at 104 %");
    assert_eq!(plane.flood(|_| SETTINGS.to_string()), settings);
    assert_eq!(plane.flood(|_| NAMESPACE.to_string()), namespace);
    assert!(plane.takes(Command::LeaseGrant { id: LeaseId(1), ttl_seconds: 15 }));
    assert_eq!(plane.flood(|_| LEASE.to_string()), lease);
    assert!(plane.takes(put("compact_rev_key", 4)));
    assert!(!plane.has_alarm());
    assert_eq!(plane.cell.reader(plane.id).applied_counts().refused_for_space, [0, 0, 6]);

    assert!(plane.takes(delete("/registry/secrets/")));
    plane.compact();
    assert!(plane.takes(put("/registry/secrets/shop/new", 100_000)));
}

/// Each step is taken for all objects before the next: the mark, two statuses, and the removal of
/// one of two finalizers.
#[test]
fn all_objects_of_a_full_tenant_are_finalized_together() {
    for (folder, start) in [
        ("/registry/example.com/widgets/shop/", MARKED),
        ("/kubernetes.io/pods/shop/", ENCRYPTED),
        ("/clusters/acme/example.com/widgets/shop/", ENCRYPTED),
    ] {
        let mut plane = Plane::shared();
        let keys = plane.fill(folder);
        for bytes in [1_110, 1_450, 1_700, 1_670] {
            assert!(keys.iter().all(|key| plane.takes_compacted(put_as(start, key, bytes))), "{folder} {bytes}");
        }
        assert!(plane.takes(put(SETTINGS, 1_000)) && plane.takes(put_as(start, NAMESPACE, 2_000)));
        assert!(!plane.takes(put(SETTINGS, 1_100)), "it is not being deleted");
        assert!(!plane.takes(put_as(ENCRYPTED, SETTINGS, 1_500)), "it has no status");
        assert!(!plane.takes(put_as(start, &format!("{folder}new"), 100)));
        assert!(plane.takes(delete(folder)));
        assert!(plane.takes(put(LEASE, 1_000)) && plane.takes(put("compact_rev_key", 4)), "before a compaction");
    }
}

#[test]
fn cluster_version_8_has_no_overdraft() {
    const CRD: &str = "/registry/apiextensions.k8s.io/customresourcedefinitions/widgets.example.com";
    for (rules, is_taken) in [(Rules::of_number(8).unwrap(), false), (Rules::NEWEST, true)] {
        let mut plane = Plane::with_rules(rules);
        assert!(plane.takes(put(CRD, 1_000)));
        let keys = plane.fill("/registry/example.com/widgets/shop/");
        assert!(keys.iter().all(|key| plane.takes_compacted(put_as(MARKED, key, 1_060))));
        assert_eq!([plane.takes(put_as(MARKED, &keys[0], 1_400)), plane.takes(put(CRD, 1_400))], [is_taken; 2]);
    }
}

/// The statuses would more than double the objects, and the first has taken all it could before
/// the owner deletes them. The controller tries each step for all objects that are ready for it.
#[test]
fn deletions_finish_when_their_statuses_do_not_fit_together() {
    for (unmarked, marked) in [(PLAIN, MARKED), (ENCRYPTED, ENCRYPTED)] {
        let mut plane = Plane::shared();
        let mut objects = Vec::new();
        for key in plane.fill("/registry/example.com/widgets/shop/") {
            let has_status = plane.takes_compacted(put_as(unmarked, &key, 2_000));
            objects.push((key, vec![2_700, 2_400, if has_status { 2_080 } else { 1_080 }]));
        }
        while !objects.is_empty() {
            let mut advances = false;
            objects.retain_mut(|(key, sizes)| {
                let step = sizes.last().map_or(delete(key), |bytes| put_as(marked, key, *bytes));
                let is_taken = plane.takes_compacted(step);
                advances |= is_taken;
                !is_taken || sizes.pop().is_some()
            });
            assert!(advances, "{} objects are stuck: {marked}", objects.len());
            assert!(plane.takes(put(LEASE, 1_000)));
        }
    }
}

#[test]
fn no_write_takes_a_tenant_to_twice_its_limit() {
    let mut plane = Plane::shared();
    let keys = plane.fill("/registry/pods/shop/");
    for bytes in (1_120..2_500).step_by(120) {
        keys.iter().for_each(|key| _ = plane.takes_compacted(put_as(MARKED, key, bytes)));
    }
    assert_eq!(plane.flood(|_| SETTINGS.to_string()), 187);
    assert_eq!(plane.flood(|_| LEASE.to_string()), 199);
    assert!(plane.takes(put("compact_rev_key", 1_000)));
    assert_eq!(plane.flood(|_| "compact_rev_key".to_string()), 200);
}

#[test]
fn events_beyond_their_share_are_refused_first_and_alone() {
    let mut plane = Plane::shared();
    assert_eq!(plane.flood(|number| format!("/registry/events/shop/{number}")), 67);
    assert!(plane.takes(put("/registry/example.com/events/shop/a", 1_000)));
    assert_eq!(plane.flood(|number| format!("/registry/secrets/shop/{number}")), 100);
    assert!(plane.takes(delete("/registry/events/")));
    plane.compact();
    assert!(plane.takes(put("/registry/secrets/shop/large", 250_000)));
    assert!(plane.takes(put("/registry/events/shop/new", 1_000)), "they are within their share again");
    assert!(!plane.has_alarm());
}

// One member sums the events as they arrive, and another counts them when it starts.
#[test]
fn members_agree_on_the_events_that_have_arrived() {
    let mut from = Plane::shared();
    for number in 0..80 {
        assert!(from.takes(put(&format!("/registry/events/old/{}", number % 60), 1_000)));
    }
    assert!(from.takes(delete("/registry/events/old/1")));
    assert!(from.takes(put("/registry/secrets/shop/large", 300_000)));
    let taken = [0, 1, 2, 3].map(|restart_at| {
        let mut to = Plane::shared();
        let (id, at) = to.cell.arrive(TenantId(0), begin("initech", None)).unwrap();
        let mut pieces = Pieces::new(from.cell.reader(from.id).history().unwrap(), at);
        let writes = std::iter::from_fn(|| pieces.next_piece().unwrap()).map(ArrivalCommand::Write).collect();
        let open = vec![ArrivalCommand::Open { end: pieces.end().unwrap(), relist: false }];
        for (place, commands) in [writes, open, Vec::new()].into_iter().enumerate() {
            if place == restart_at {
                to.cell.restart();
            }
            for command in commands {
                to.cell.arrive(id, command).unwrap();
            }
        }
        to.id = id;
        let taken = to.fill("/registry/events/new/").len();
        assert!(to.takes(put("/registry/secrets/shop/small", 2_000)), "the share has refused, and not the limit");
        taken
    });
    assert!(taken[0] > 0 && taken == [taken[0]; 4], "{taken:?}");
}

#[test]
fn etcds_rule_holds_for_a_tenant_that_is_alone_unless_a_label_says_otherwise() {
    let before_headroom = Rules::of_number(7).unwrap();
    for (rules, names, label, has_alarm) in [
        (Rules::NEWEST, &["default"][..], None, true),
        (Rules::NEWEST, &["default"], Some("heal"), false),
        (Rules::NEWEST, &["acme", "globex"], Some("alarm"), true),
        (before_headroom, &["acme", "globex"], Some("heal"), true),
    ] {
        let mut cell = Cell::with_first_rules();
        cell.raise_rules(rules);
        let mut plane = Plane::in_cell(cell, names);
        let labels = vec![(WHEN_FULL_LABEL.to_string(), label.map(str::to_string))];
        assert!(plane.takes(Command::Tenant(TenantCommand::Update { limits: Vec::new(), labels })));
        assert_eq!(plane.flood(|number| format!("/registry/secrets/shop/{number}")), 100);
        assert_eq!((plane.has_alarm(), plane.takes(put(LEASE, 1_000))), (has_alarm, !has_alarm), "{names:?} {label:?}");
    }
}

#[test]
fn an_alarm_of_a_client_stays() {
    let mut plane = Plane::shared();
    assert!(plane.takes(Command::Alarm { activate: true, member_id: 1, kind: AlarmKind::NOSPACE }));
    plane.compact();
    assert!(plane.has_alarm() && !plane.takes(put(LEASE, 1)));
}

fn any_key() -> impl Strategy<Value = String> {
    let prefix = prop::sample::select(&["/a/", "/a-b/", "/a0/", "/registry/", "//", "/", ""][..]);
    let resource =
        prop::sample::select(&["events/", "events/", "events/", "events", "events0/", "a/", "leases/", "pods/"][..]);
    (prefix, resource, 0..12).prop_map(|(prefix, resource, name)| format!("{prefix}{resource}{name}"))
}

proptest! {
    /// One member counts the events anew after each restart, and the other keeps its count.
    #[test]
    fn members_refuse_alike_and_within_the_bound(
        steps in prop::collection::vec((0..20_u8, any_key(), 0..6_000_usize), 300..600),
    ) {
        let (mut steady, mut restarted) = (Plane::shared(), Plane::shared());
        let mut may_exceed = false;
        for (kind, key, value_bytes) in steps {
            let command = match kind {
                0 => delete(&key),
                1 => {
                    restarted.cell.restart();
                    continue;
                }
                2 if value_bytes < 1_000 => {
                    [&mut steady, &mut restarted].into_iter().for_each(Plane::compact);
                    continue;
                }
                3..6 => put_as(MARKED, &key, value_bytes),
6..9 => put_as(ENCRYPTED, &key, value_bytes),
                _ => put(&key, value_bytes),
            };
            let is_taken = steady.takes(command.clone());
            prop_assert_eq!(restarted.takes(command), is_taken);
            may_exceed = kind == 0 || (may_exceed && !is_taken);
            prop_assert!(may_exceed || steady.cell.reader(steady.id).db_size_bytes() < 2 * LIMIT);
        }
    }
}
