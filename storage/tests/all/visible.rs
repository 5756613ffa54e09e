//! Order in which applied changes become visible.
//!
//! Why: a client that has seen the deletion of a lease's key may look up the lease at once. It must
//! not find the lease alive. And a connection that looks for its tenant while that is replaced must
//! not find none.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tenure_storage::{
    ArrivalCommand, Command, Envelope, HistoryEnd, KeyRange, Labels, LeaseId, Membership, MemoryEngine, Observer,
    PutRequest, Reply, Rules, StateMachine, TenantChange, TenantCommand, TenantId, TenantLimits, WatchSpec,
};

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
    let mut machine = StateMachine::open(Arc::new(MemoryEngine::new()), Arc::new(seen.clone())).unwrap();
    let mut index = 0;
    let mut apply = |machine: &mut StateMachine<_>, tenant, commands: Vec<Command>| {
        index += 1;
        let entry = commands.into_iter().map(|command| Envelope::new(tenant, 1, command).encode()).collect();
        machine.apply(vec![(index, entry)]).unwrap().remove(0)
    };
    let created = apply(&mut machine, TenantId(0), vec![Command::Tenant(TenantCommand::create("t"))]).remove(0);
    let Ok(Reply::Tenant { id: tenant, .. }) = created.result else { panic!("{created:?}") };
    let lease = LeaseId(7);
    let put = Command::Put(PutRequest::new("k", "v").with_lease(lease));
    apply(&mut machine, tenant, vec![Command::LeaseGrant { id: lease, ttl_seconds: 60 }, put]);
    seen.take();
    let watches = {
        let seen = seen.clone();
        machine.store().reader(tenant).unwrap().watch_stream(Arc::new(move || seen.note("event")))
    };
    let range = KeyRange::Single(Bytes::from_static(b"k"));
    watches.create(WatchSpec {
        range,
        start_revision: 0,
        prev_kv: false,
        no_put: false,
        no_delete: false,
        progress_notify: false,
        fragment: false,
        watch_id: 0,
    });
    seen.take();
    apply(&mut machine, tenant, vec![Command::LeaseRevoke { id: lease }]);
    assert_eq!(seen.take(), ["revoked", "event"]);
}

#[test]
fn a_tenant_comes_before_the_one_that_it_replaces_goes() {
    let seen = Seen::default();
    let mut machine = StateMachine::open(Arc::new(MemoryEngine::new()), Arc::new(seen.clone())).unwrap();
    let mut index = 0;
    let mut apply = |tenant, command| {
        index += 1;
        let entry = Envelope::new(tenant, 1, command).encode();
        machine.apply(vec![(index, vec![entry])]).unwrap().remove(0).remove(0).result.unwrap()
    };
    apply(TenantId(0), Command::RaiseRules { number: Rules::NEWEST.number(), members: Vec::new() });
    let created = apply(TenantId(0), Command::Tenant(TenantCommand::create("t")));
    let Reply::Tenant { id: replaced, .. } = created else { panic!("{created:?}") };
    let begin = ArrivalCommand::Begin {
        name: "t".to_string(),
        source: Bytes::new(),
        limits: TenantLimits::default(),
        labels: Labels::default(),
        created_at_ms: 1,
        replaces: Some(replaced),
    };
    let begun = apply(TenantId(0), Command::Arrival(begin));
    let Reply::Arrival { id, .. } = begun else { panic!("{begun:?}") };
    seen.take();
    let end = HistoryEnd { revision: 9, compact_revision: -1, auth: None };
    apply(id, Command::Arrival(ArrivalCommand::Open { end, relist: false }));
    assert_eq!(seen.take(), ["created", "deleted"]);
}
