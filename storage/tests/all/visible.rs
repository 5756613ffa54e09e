//! Order in which applied changes become visible.
//!
//! Why: a client that has seen the deletion of a lease's key may look up the lease at once. It must
//! not find the lease alive. And a connection that looks for its tenant while that is replaced must
//! not find none.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tenure_storage::{
    ArrivalCommand, Command, KeyRange, LeaseId, Membership, Observer, PutRequest, Rules, TenantChange, TenantId,
    WatchSpec,
};

use crate::arrivals::{begin, end};
use crate::cell::Cell;

/// Observations, in order.
#[derive(Clone, Default)]
struct Seen(Arc<Mutex<Vec<&'static str>>>);

impl Seen {
    fn note(&self, what: &'static str) {
        self.0.lock().unwrap().push(what);
    }

    fn take(&self) -> Vec<&'static str> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

impl Observer for Seen {
    fn lease_granted(&self, _: TenantId, _: LeaseId, _: i64) {
        self.note("granted");
    }

    fn lease_revoked(&self, _: TenantId, _: LeaseId) {
        self.note("revoked");
    }

    fn reclaim_pending(&self, _: TenantId) {}
    fn reclaimed(&self, _: TenantId) {}

    fn delivery_pending(&self, _: TenantId) {}

    fn tenant_changed(&self, _: TenantId, change: TenantChange) {
        self.note(match change {
            TenantChange::Created => "created",
            TenantChange::Profile => "changed",
            TenantChange::Deleted => "deleted",
            TenantChange::Forgotten => "forgotten",
        });
    }

    fn logged_in(&self, _: TenantId, _: &str, _: u64, _: &Bytes) {}
    fn state_replaced(&self) {}

    fn members_changed(&self, _: &Membership) {}
}

#[test]
fn a_lease_is_gone_before_its_events_are_seen() {
    let seen = Seen::default();
    let mut cell = Cell::observed_by(seen.clone());
    let tenant = cell.create("t");
    let lease = LeaseId(7);
    let put = Command::Put(PutRequest::new("k", "v").with_lease(lease));
    cell.apply_all(tenant, [Command::LeaseGrant { id: lease, ttl_seconds: 60 }, put]);
    seen.take();
    let watches = {
        let seen = seen.clone();
        cell.reader(tenant).watch_stream(Arc::new(move || seen.note("event")))
    };
    let range = KeyRange::Single(Bytes::from_static(b"k"));
    watches.create(WatchSpec::new(range, 0));
    seen.take();
    cell.apply_all(tenant, [Command::LeaseRevoke { id: lease }]);
    assert_eq!(seen.take(), ["revoked", "event"]);
}

#[test]
fn a_tenant_comes_before_the_one_that_it_replaces_goes() {
    let seen = Seen::default();
    let mut cell = Cell::observed_by(seen.clone());
    cell.raise_rules(Rules::NEWEST);
    let replaced = cell.create("t");
    let (id, _) = cell.arrive(TenantId(0), begin("t", Some(replaced))).unwrap();
    seen.take();
    cell.arrive(id, ArrivalCommand::Open { end: end(9), relist: false }).unwrap();
    assert_eq!(seen.take(), ["created", "deleted"]);
}
