//! The time at which leases end.
//!
//! Which leases exist is replicated state. *When* one ends is known on the leader alone. Time
//! enters the state machine only as the [`Command::LeaseRevoke`] that the leader proposes, so
//! nothing here is written to disk. A new leader gives every lease its full TTL again and one
//! election timeout more, because a client may have renewed the lease just before the change. So a
//! lease may live longer than its TTL but never shorter, and none ends while there is no leader.
//!
//! Life of a lease:
//!
//! 1. `apply` grants it, and the [`Observer`](tenure_storage::Observer) calls [`Lessor::granted`].
//! 2. Keep-alives move its deadline.
//! 3. When the deadline passes, [`Lessor::take_expired`] returns the lease to the task that
//!    proposes the revoke (`background/expired_leases.rs`).
//! 4. `apply` revokes it, and [`Lessor::revoked`] removes it here.
//!
//! Between deadline and revoke the lease is *expired*: it and its keys exist, but it can no longer
//! be renewed. A keep-alive waits for the revoke then. So no client is told that a lease lives
//! which is about to end.
//!
//! Renewal is lazy: it changes the lease's deadline but not its place in the queue. When the old
//! deadline comes up, the lease is queued again for the new one. So a keep-alive costs one hash
//! look-up, and the queue holds one entry for each lease.
//!
//! Tenants do not wait for each other. Each has a queue of its own. One poll revokes up to
//! [`TENANT_EXPIRED_MAX`] leases of one tenant and [`POLL_EXPIRED_MAX`] of all tenants; the tenants
//! whose leases have been due longest go first. A tenant without leases has no entry here.
//!
//! Time comes in as an argument, counted from any moment that the caller chooses.
//!
//! [`Command::LeaseRevoke`]: tenure_storage::Command::LeaseRevoke

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap, HashSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_storage::{LeaseId, TenantId};
use tokio::sync::watch;

/// Longest TTL of a lease in seconds, about 285 years: etcd's own limit.
pub const LEASE_TTL_SECONDS_MAX: i64 = 9_000_000_000;

/// How often the lessor is polled for expired leases: etcd's own period.
pub const POLL_PERIOD: Duration = Duration::from_millis(500);

/// Leases of one tenant that one poll revokes: etcd's own number. The rest waits for the next poll.
pub const TENANT_EXPIRED_MAX: usize = 500;

/// Leases of all tenants that one poll revokes. Those that have been due longest go first; the rest
/// waits.
pub const POLL_EXPIRED_MAX: usize = 10_000;

/// An expired lease that still exists after this time is returned again, because its revoke was
/// lost.
const RETRY_AFTER: Duration = Duration::from_secs(3);

/// A point in time, as the time since the lessor was made.
pub type Moment = Duration;

/// The deadlines of all leases on one member, in the time of this process.
pub struct Lessor {
    zero: Instant,
    /// One lock for all tenants. It is held for a look-up, or while one poll collects what is due.
    table: Mutex<LeaseTable>,
    /// The term that this member leads; `None` if it does not. Follows `LeaseTable::leading`.
    leading: watch::Sender<Option<u64>>,
}

/// The result of a keep-alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewed {
    /// The lease lives for another full TTL.
    For { ttl_seconds: i64 },
    /// There is no such lease, or it was revoked.
    Missing,
    /// This member does not lead, so it cannot know.
    NotLeader,
}

/// The time that a lease has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remaining {
    /// Whole seconds, rounded down; 0 for an expired lease that is not revoked yet.
    pub seconds: i64,
    pub granted_seconds: i64,
}

impl Lessor {
    /// Returns a lessor that knows no leases and does not lead. A new leader adds `extension` to
    /// every TTL.
    pub fn new(extension: Duration) -> Self {
        let table = Mutex::new(LeaseTable::new(extension));
        Lessor { zero: Instant::now(), table, leading: watch::Sender::new(None) }
    }

    fn now(&self) -> Moment {
        self.zero.elapsed()
    }

    /// Replaces everything after the state was replaced. `leases` are all that exist, as (tenant,
    /// lease, TTL in seconds); `suspended` are all suspended tenants. No other call sees a part of
    /// the change.
    pub fn replace(&self, leases: &[(TenantId, LeaseId, i64)], suspended: &[TenantId]) {
        let mut table = self.table.lock();
        let now = self.now();
        table.tenants.clear();
        table.due.clear();
        table.suspended.clear();
        for (tenant, id, ttl_seconds) in leases {
            table.granted(*tenant, *id, *ttl_seconds, now);
        }
        suspended.iter().for_each(|tenant| table.suspend(*tenant));
    }

    /// Keeps all leases of the tenant from ending until [`Lessor::resume`].
    pub fn suspend(&self, tenant: TenantId) {
        self.table.lock().suspend(tenant);
    }

    /// Starts the TTLs of the tenant's leases anew, if the tenant was suspended.
    pub fn resume(&self, tenant: TenantId) {
        self.table.lock().resume(tenant, self.now());
    }

    /// Removes a deleted tenant with all its leases.
    pub fn forget(&self, tenant: TenantId) {
        self.table.lock().forget(tenant);
    }

    /// Adds a new lease. Its TTL starts now.
    pub fn granted(&self, tenant: TenantId, id: LeaseId, ttl_seconds: i64) {
        self.table.lock().granted(tenant, id, ttl_seconds, self.now());
    }

    /// Removes a revoked lease, and wakes the keep-alives that wait for that.
    pub fn revoked(&self, tenant: TenantId, id: LeaseId) {
        self.table.lock().revoked(tenant, id);
    }

    /// Makes this member decide about leases as the leader of `term`. All TTLs start anew.
    pub fn promote(&self, term: u64) {
        self.table.lock().promote(self.now());
        self.leading.send_replace(Some(term));
    }

    /// Gives all leases their whole time again, if this member leads.
    pub(crate) fn start_over(&self) {
        let mut table = self.table.lock();
        if table.leading {
            table.promote(self.now());
        }
    }

    /// Makes this member decide no longer, because it does not lead. No lease expires here until it
    /// leads again.
    pub fn demote(&self) {
        self.table.lock().demote();
        self.leading.send_replace(None);
    }

    /// Returns whether this member decides about leases.
    pub fn leads(&self) -> bool {
        self.led_term().is_some()
    }

    /// Returns the term in which this member decides about leases. Its decisions hold in that term
    /// alone. A member that was stopped for a while may not know yet that another one leads. It
    /// must not end leases that the new leader lets live, nor promise time on leases that the new
    /// leader ends.
    pub fn led_term(&self) -> Option<u64> {
        *self.leading.borrow()
    }

    /// Returns expired leases that are to be revoked. A lease that still exists some time later is
    /// returned again.
    pub fn take_expired(&self) -> Vec<(TenantId, LeaseId)> {
        self.table.lock().take_expired(self.now())
    }

    /// Returns whether a lease that [`Lessor::take_expired`] returned is still to be revoked.
    pub fn is_expired(&self, tenant: TenantId, id: LeaseId) -> bool {
        self.table.lock().is_expired(tenant, id, self.now())
    }

    /// Moves a lease's deadline. Waits while the lease is expired and not yet revoked, so give the
    /// call a timeout. May be cancelled at any time.
    pub async fn renew(&self, tenant: TenantId, id: LeaseId) -> Renewed {
        loop {
            let mut gone = match self.table.lock().renew(tenant, id, self.now()) {
                Attempt::Done(renewed) => return renewed,
                Attempt::Expired(gone) => gone,
            };
            // Ends when the sender is dropped: with the lease, or when this member stops leading.
            while gone.changed().await.is_ok() {}
        }
    }

    /// Returns the time that a lease has left; `None` if there is no such lease.
    pub fn remaining(&self, tenant: TenantId, id: LeaseId) -> Option<Remaining> {
        self.table.lock().remaining(tenant, id, self.now())
    }

    /// Returns the tenant's leases in the order in which they end.
    pub fn list(&self, tenant: TenantId) -> Vec<LeaseId> {
        let mut leases = self.table.lock().deadlines(tenant);
        leases.sort_unstable();
        leases.into_iter().map(|(_, id)| id).collect()
    }
}

/// The deadlines themselves. It knows no clock.
struct LeaseTable {
    extension: Duration,
    leading: bool,
    /// Tenants that have leases.
    tenants: HashMap<TenantId, TenantLeases>,
    /// Time of the first queue entry of every tenant with a queue. Empty while another member
    /// leads.
    due: BTreeSet<(Moment, TenantId)>,
    /// Suspended tenants. Their leases do not end, and they have no queue.
    suspended: HashSet<TenantId>,
}

#[derive(Default)]
struct TenantLeases {
    leases: HashMap<LeaseId, Lease>,
    /// When to check which lease. May name leases that are gone, and deadlines that have moved.
    queue: BinaryHeap<Reverse<(Moment, LeaseId)>>,
}

struct Lease {
    ttl_seconds: i64,
    /// Meaningless while another member leads.
    deadline: Moment,
    /// Made by the first keep-alive that waits for the revoke. Dropping it wakes all of them.
    gone: Option<watch::Sender<()>>,
}

enum Attempt {
    Done(Renewed),
    Expired(watch::Receiver<()>),
}

fn seconds(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

impl TenantLeases {
    fn due(&self) -> Option<Moment> {
        self.queue.peek().map(|Reverse((at, _))| *at)
    }

    /// Gives every lease its full TTL and the extension, from now on.
    fn start_over(&mut self, now: Moment, extension: Duration) {
        for lease in self.leases.values_mut() {
            lease.deadline = now.saturating_add(seconds(lease.ttl_seconds)).saturating_add(extension);
            lease.gone = None;
        }
        self.queue = self.leases.iter().map(|(id, lease)| Reverse((lease.deadline, *id))).collect();
    }
}

impl LeaseTable {
    fn new(extension: Duration) -> Self {
        LeaseTable {
            extension,
            leading: false,
            tenants: HashMap::new(),
            due: BTreeSet::new(),
            suspended: HashSet::new(),
        }
    }

    fn granted(&mut self, tenant: TenantId, id: LeaseId, ttl_seconds: i64, now: Moment) {
        let of_tenant = self.tenants.entry(tenant).or_default();
        let deadline = now.saturating_add(seconds(ttl_seconds));
        of_tenant.leases.insert(id, Lease { ttl_seconds, deadline, gone: None });
        if self.leading && !self.suspended.contains(&tenant) {
            let before = of_tenant.due();
            of_tenant.queue.push(Reverse((deadline, id)));
            let after = of_tenant.due();
            self.move_due(tenant, before, after);
        }
    }

    fn is_expired(&self, tenant: TenantId, id: LeaseId, now: Moment) -> bool {
        let lease = self.tenants.get(&tenant).and_then(|of| of.leases.get(&id));
        self.leading && !self.suspended.contains(&tenant) && lease.is_some_and(|lease| lease.deadline <= now)
    }

    fn revoked(&mut self, tenant: TenantId, id: LeaseId) {
        let Some(of_tenant) = self.tenants.get_mut(&tenant) else { return };
        of_tenant.leases.remove(&id);
        // A revoked lease leaves its entry in the queue until the entry is due, which may take
        // long. A queue that is mostly such entries is built anew. That costs each revoke a
        // constant time on average.
        let before = of_tenant.due();
        if of_tenant.queue.len() > 2 * of_tenant.leases.len() + 16 || of_tenant.leases.is_empty() {
            let TenantLeases { leases, queue } = of_tenant;
            queue.retain(|Reverse((_, id))| leases.contains_key(id));
            queue.shrink_to_fit();
        }
        let after = of_tenant.due();
        if of_tenant.leases.is_empty() {
            self.tenants.remove(&tenant);
        }
        self.move_due(tenant, before, after);
    }

    fn move_due(&mut self, tenant: TenantId, before: Option<Moment>, after: Option<Moment>) {
        if before != after {
            if let Some(at) = before {
                self.due.remove(&(at, tenant));
            }
            if let Some(at) = after {
                self.due.insert((at, tenant));
            }
        }
    }

    fn promote(&mut self, now: Moment) {
        self.leading = true;
        self.due.clear();
        for (tenant, of_tenant) in &mut self.tenants {
            if !self.suspended.contains(tenant) {
                of_tenant.start_over(now, self.extension);
                self.due.extend(of_tenant.due().map(|at| (at, *tenant)));
            }
        }
    }

    fn suspend(&mut self, tenant: TenantId) {
        self.suspended.insert(tenant);
        if let Some(of_tenant) = self.tenants.get_mut(&tenant) {
            let before = of_tenant.due();
            of_tenant.queue = BinaryHeap::new();
            self.move_due(tenant, before, None);
        }
    }

    fn resume(&mut self, tenant: TenantId, now: Moment) {
        if self.suspended.remove(&tenant)
            && self.leading
            && let Some(of_tenant) = self.tenants.get_mut(&tenant)
        {
            of_tenant.start_over(now, self.extension);
            let after = of_tenant.due();
            self.move_due(tenant, None, after);
        }
    }

    fn forget(&mut self, tenant: TenantId) {
        self.suspended.remove(&tenant);
        if let Some(of_tenant) = self.tenants.remove(&tenant) {
            self.move_due(tenant, of_tenant.due(), None);
        }
    }

    fn demote(&mut self) {
        self.leading = false;
        self.due.clear();
        for of_tenant in self.tenants.values_mut() {
            of_tenant.queue = BinaryHeap::new();
            for lease in of_tenant.leases.values_mut() {
                lease.gone = None;
            }
        }
    }

    fn take_expired(&mut self, now: Moment) -> Vec<(TenantId, LeaseId)> {
        let mut expired = Vec::new();
        let mut served = Vec::new();
        while expired.len() < POLL_EXPIRED_MAX {
            let Some((at, tenant)) = self.due.first().copied().filter(|(at, _)| *at <= now) else { break };
            self.due.remove(&(at, tenant));
            let Some(of_tenant) = self.tenants.get_mut(&tenant) else { continue };
            let room = (POLL_EXPIRED_MAX - expired.len()).min(TENANT_EXPIRED_MAX);
            expired.extend(of_tenant.take_expired(now, room).into_iter().map(|id| (tenant, id)));
            // Added after the loop, so that the rest of this tenant waits for the next poll.
            served.extend(of_tenant.due().map(|at| (at, tenant)));
        }
        self.due.extend(served);
        expired
    }

    fn renew(&mut self, tenant: TenantId, id: LeaseId, now: Moment) -> Attempt {
        if !self.leading {
            return Attempt::Done(Renewed::NotLeader);
        }
        let Some(lease) = self.tenants.get_mut(&tenant).and_then(|of_tenant| of_tenant.leases.get_mut(&id)) else {
            return Attempt::Done(Renewed::Missing);
        };
        // No revoke would come for a suspended tenant.
        if lease.deadline <= now && !self.suspended.contains(&tenant) {
            return Attempt::Expired(lease.gone.get_or_insert_with(|| watch::Sender::new(())).subscribe());
        }
        lease.deadline = now.saturating_add(seconds(lease.ttl_seconds));
        Attempt::Done(Renewed::For { ttl_seconds: lease.ttl_seconds })
    }

    fn remaining(&self, tenant: TenantId, id: LeaseId, now: Moment) -> Option<Remaining> {
        let lease = self.tenants.get(&tenant)?.leases.get(&id)?;
        let left = lease.deadline.saturating_sub(now).as_secs();
        let seconds = i64::try_from(left).unwrap_or(i64::MAX);
        Some(Remaining { seconds, granted_seconds: lease.ttl_seconds })
    }

    fn deadlines(&self, tenant: TenantId) -> Vec<(Moment, LeaseId)> {
        let leases = self.tenants.get(&tenant).map(|of_tenant| &of_tenant.leases);
        leases.into_iter().flatten().map(|(id, lease)| (lease.deadline, *id)).collect()
    }
}

impl TenantLeases {
    /// Returns at most `max` leases whose deadline has passed. They stay in the queue for another
    /// attempt.
    fn take_expired(&mut self, now: Moment, max: usize) -> Vec<LeaseId> {
        let mut expired = Vec::new();
        while expired.len() < max {
            let Some(Reverse((_, id))) = self.queue.peek().copied().filter(|Reverse((at, _))| *at <= now) else {
                break;
            };
            self.queue.pop();
            match self.leases.get(&id) {
                None => {}
                Some(lease) if lease.deadline > now => self.queue.push(Reverse((lease.deadline, id))),
                Some(_) => {
                    self.queue.push(Reverse((now.saturating_add(RETRY_AFTER), id)));
                    expired.push(id);
                }
            }
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: TenantId = TenantId(1);
    const B: TenantId = TenantId(2);

    fn at(milliseconds: u64) -> Moment {
        Duration::from_millis(milliseconds)
    }

    fn leading() -> LeaseTable {
        let mut table = LeaseTable::new(at(1_000));
        table.promote(at(0));
        table
    }

    fn renewed(attempt: Attempt) -> Renewed {
        match attempt {
            Attempt::Done(renewed) => renewed,
            Attempt::Expired(_) => panic!("the lease is expired"),
        }
    }

    #[test]
    fn a_lease_ends_at_its_deadline_and_not_before() {
        let mut table = leading();
        table.granted(A, LeaseId(7), 2, at(100));
        assert_eq!(table.take_expired(at(2_099)), []);
        assert_eq!(table.take_expired(at(2_100)), [(A, LeaseId(7))]);
        table.revoked(A, LeaseId(7));
        assert_eq!(table.remaining(A, LeaseId(7), at(2_100)), None);
        assert!(table.tenants.is_empty() && table.due.is_empty(), "a tenant without leases costs nothing");
    }

    #[test]
    fn renewal_moves_the_deadline() {
        let mut table = leading();
        table.granted(A, LeaseId(7), 2, at(0));
        assert_eq!(renewed(table.renew(A, LeaseId(7), at(1_500))), Renewed::For { ttl_seconds: 2 });
        assert_eq!(table.take_expired(at(2_000)), [], "renewed, so it is queued again");
        assert_eq!(table.take_expired(at(3_499)), []);
        assert_eq!(table.take_expired(at(3_500)), [(A, LeaseId(7))]);
        assert_eq!(renewed(table.renew(A, LeaseId(8), at(0))), Renewed::Missing);
        assert_eq!(renewed(table.renew(B, LeaseId(7), at(0))), Renewed::Missing, "another tenant's");
    }

    #[test]
    fn a_lease_of_a_suspended_tenant_is_renewed_after_its_deadline() {
        let mut table = leading();
        table.granted(A, LeaseId(7), 2, at(0));
        table.suspend(A);
        assert!(matches!(table.renew(A, LeaseId(7), at(10_000)), Attempt::Done(Renewed::For { ttl_seconds: 2 })));
    }

    #[test]
    fn leases_of_a_suspended_tenant_do_not_end_and_start_over() {
        let mut table = leading();
        table.granted(A, LeaseId(7), 2, at(0));
        table.granted(B, LeaseId(7), 2, at(0));
        table.suspend(A);
        assert_eq!(table.take_expired(at(10_000)), [(B, LeaseId(7))]);
        table.demote();
        table.promote(at(20_000));
        table.granted(A, LeaseId(8), 1, at(20_000));
        assert_eq!(table.take_expired(at(40_000)), [(B, LeaseId(7))], "another leader does not end them either");
        table.resume(A, at(40_000));
        assert_eq!(table.take_expired(at(41_999)), []);
        assert_eq!(table.take_expired(at(42_000)), [(A, LeaseId(8))]);
        assert_eq!(table.remaining(A, LeaseId(7), at(42_000)), Some(Remaining { seconds: 1, granted_seconds: 2 }));
        table.forget(A);
        table.forget(B);
        assert!(table.tenants.is_empty() && table.due.is_empty() && table.suspended.is_empty());
    }

    #[test]
    fn an_expired_lease_cannot_be_renewed() {
        let mut table = leading();
        table.granted(A, LeaseId(7), 2, at(0));
        let Attempt::Expired(gone) = table.renew(A, LeaseId(7), at(2_000)) else { panic!("not renewed") };
        assert_eq!(table.remaining(A, LeaseId(7), at(2_000)), Some(Remaining { seconds: 0, granted_seconds: 2 }));
        assert!(gone.has_changed().is_ok(), "still waiting");
        table.revoked(A, LeaseId(7));
        assert!(gone.has_changed().is_err(), "woken");
    }

    #[test]
    fn a_lost_revoke_is_handed_out_again() {
        let mut table = leading();
        table.granted(A, LeaseId(7), 2, at(0));
        assert_eq!(table.take_expired(at(2_000)), [(A, LeaseId(7))]);
        assert_eq!(table.take_expired(at(4_999)), []);
        assert_eq!(table.take_expired(at(5_000)), [(A, LeaseId(7))]);
    }

    #[test]
    fn a_new_leader_gives_full_ttls_and_an_election_timeout() {
        let mut table = LeaseTable::new(at(1_000));
        table.granted(A, LeaseId(7), 2, at(0));
        assert_eq!(table.take_expired(at(60_000)), [], "nothing ends while another member leads");
        assert_eq!(renewed(table.renew(A, LeaseId(7), at(60_000))), Renewed::NotLeader);
        table.promote(at(60_000));
        assert_eq!(table.remaining(A, LeaseId(7), at(60_000)), Some(Remaining { seconds: 3, granted_seconds: 2 }));
        assert_eq!(table.take_expired(at(62_999)), []);
        let Attempt::Expired(gone) = table.renew(A, LeaseId(7), at(63_000)) else { panic!("expired") };
        table.demote();
        assert!(gone.has_changed().is_err(), "the keep-alive has to ask the new leader");
        assert_eq!(table.take_expired(at(99_000)), []);
    }

    #[test]
    fn a_tenant_with_many_expired_leases_does_not_hold_up_another() {
        let mut table = leading();
        for id in 1..=20_000 {
            table.granted(A, LeaseId(id), 2, at(0));
        }
        table.granted(B, LeaseId(1), 2, at(10));
        let taken = table.take_expired(at(2_500));
        assert_eq!(taken.iter().filter(|(tenant, _)| *tenant == A).count(), TENANT_EXPIRED_MAX);
        assert!(taken.contains(&(B, LeaseId(1))));
        let taken = table.take_expired(at(3_000));
        assert_eq!(taken.len(), TENANT_EXPIRED_MAX);
    }

    #[test]
    fn many_tenants_are_served_within_the_bound_of_a_poll() {
        let mut table = leading();
        for tenant in 0..100 {
            for id in 0..200 {
                table.granted(TenantId(tenant), LeaseId(id + 1), 2, at(u64::from(tenant)));
            }
        }
        let mut all = table.take_expired(at(5_000));
        assert_eq!(all.len(), POLL_EXPIRED_MAX);
        all.extend(table.take_expired(at(5_500)));
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), 20_000);
    }

    #[test]
    fn revoked_leases_leave_nothing_behind() {
        let mut table = leading();
        for id in 1..=10_000 {
            table.granted(A, LeaseId(id), 1_000_000, at(0));
        }
        for id in 2..=10_000 {
            table.revoked(A, LeaseId(id));
        }
        assert!(table.tenants[&A].queue.len() < 64);
        assert_eq!(table.due.len(), 1);
    }

    #[test]
    fn the_list_is_in_order_of_what_is_left() {
        let lessor = Lessor::new(Duration::ZERO);
        lessor.promote(1);
        for (id, ttl_seconds) in [(1, 50), (2, 9_000_000_000), (3, 3), (-7, 10)] {
            lessor.granted(A, LeaseId(id), ttl_seconds);
        }
        assert_eq!(lessor.list(A), [3, -7, 1, 2].map(LeaseId));
        assert_eq!(lessor.list(B), []);
    }

    #[tokio::test]
    async fn waiting_for_a_revoke_ends_with_it() {
        let lessor = std::sync::Arc::new(Lessor::new(Duration::ZERO));
        lessor.promote(1);
        // A TTL of 0 expires at once. Clients cannot get one: grants raise a TTL to the shortest
        // allowed.
        lessor.granted(A, LeaseId(7), 0);
        let waiting = tokio::spawn({
            let lessor = std::sync::Arc::clone(&lessor);
            async move { lessor.renew(A, LeaseId(7)).await }
        });
        while lessor.table.lock().tenants[&A].leases[&LeaseId(7)].gone.is_none() {
            tokio::task::yield_now().await;
        }
        lessor.revoked(A, LeaseId(7));
        assert_eq!(waiting.await.unwrap(), Renewed::Missing);
    }
}
