//! What storage does about a command that fails.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use tenure_storage::command::{StopNote, StopOrder};
use tenure_storage::limits::LABELS_MAX;
use tenure_storage::missing::MissingWrites;
use tenure_storage::{Command, Envelope, LeaseId, Observer, PutRequest, Rules, TenantChange, TenantCommand, TenantId};

use crate::cell::Cell;

/// Panics at a command with the text `fatal`, or else when a lease's grant is published.
struct Buggy;

impl Observer for Buggy {
    fn working_for(&self, _: Option<TenantId>, command: Option<(usize, &[u8])>) {
        assert!(!command.is_some_and(|(_, bytes)| bytes.ends_with(b"fatal")), "a bug");
    }

    fn lease_granted(&self, _: TenantId, _: LeaseId, _: i64) {
        panic!("a bug");
    }

    fn lease_revoked(&self, _: TenantId, _: LeaseId) {}
    fn reclaim_pending(&self, _: TenantId) {}
    fn reclaimed(&self, _: TenantId) {}
    fn delivery_pending(&self, _: TenantId) {}
    fn logged_in(&self, _: TenantId, _: &str, _: u64, _: &Bytes) {}
    fn tenant_changed(&self, _: TenantId, _: TenantChange) {}
    fn state_replaced(&self) {}
}

fn put(value: &'static str) -> Command {
    Command::Put(PutRequest::new("key", value))
}

/// Applies an entry that panics. Returns whether it is discarded.
fn fail(cell: &mut Cell, tenant: TenantId, commands: Vec<Command>) -> bool {
    let entry: Vec<Bytes> = commands.into_iter().map(|command| Envelope::new(tenant, 1, command).encode()).collect();
    assert!(catch_unwind(AssertUnwindSafe(|| cell.machine.apply(vec![(cell.index + 1, entry.clone())]))).is_err());
    cell.machine.discard_batch(&entry).unwrap()
}

#[test]
fn a_discarded_batch_leaves_no_trace() {
    let mut cell = Cell::observed_by(Buggy);
    let acme = cell.create("acme");

    let create = Command::Tenant(TenantCommand::create("globex"));
    assert!(fail(&mut cell, acme, vec![put("first"), create, put("fatal")]));

    assert_eq!(cell.machine.applied_index(), cell.index);
    assert_eq!(cell.apply(acme, put("second")).revision, 2);
    assert_eq!(cell.create("initech"), TenantId(acme.0 + 1));
    assert_eq!(cell.machine.store().tenant_id("globex"), None);
}

#[test]
fn a_batch_that_is_written_cannot_be_discarded() {
    let mut cell = Cell::observed_by(Buggy);
    let acme = cell.create("acme");
    assert!(!fail(&mut cell, acme, vec![Command::LeaseGrant { id: LeaseId(1), ttl_seconds: 60 }]));
}

#[test]
fn the_record_of_missing_writes_reaches_a_tenant_that_moves_and_has_no_room_for_labels() {
    // The release before would refuse it, so a cell that holds its rules does too.
    for (rules, is_recorded) in [(Rules::NEWEST, true), (Rules::CONTAINED, false)] {
        let mut cell = Cell::with_first_rules();
        cell.raise_rules(rules);
        let acme = cell.create("acme");
        let labels = (0..LABELS_MAX).map(|number| (number.to_string(), Some(String::new()))).collect();
        for command in [TenantCommand::Update { limits: Vec::new(), labels }, TenantCommand::Pause { number: 1 }] {
            cell.apply(acme, Command::Tenant(command)).result.unwrap();
        }

        let missing = MissingWrites { writes: 3, index: 2, last_index: 4, away: Vec::new() };
        let order = StopOrder { tenant: acme, index: 2, skips: true };
        let note = order.encode_note(1, &StopNote { missing: Some(missing.clone()), ..StopNote::default() });
        assert_eq!(StopNote::missing_in(&[order.encode(1), note.clone()], acme), Some(missing.clone()));
        cell.machine.apply(vec![(cell.index + 1, vec![note])]).unwrap();
        assert_eq!(MissingWrites::of(&cell.reader(acme).profile()), is_recorded.then_some(missing));
    }
}
