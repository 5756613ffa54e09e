//! Budgets for the bytes of responses in memory.
//!
//! A member has three budgets of this kind, which do not count together: for responses on their way
//! to clients, for requests that are not answered yet (`etcd-shim/src/http/request_body.rs`), and
//! for the results of applied commands that have not been fetched (`member/state_machine.rs`). Each
//! has its share of the member's memory ([`MemoryBudget`]).
//!
//! A range has no limit on the size of its response. So a few clients that ask for everything, or
//! that ask and do not read, could fill the memory of all. Therefore every response of some size
//! holds a [`Reservation`], which grows with it and lives until the response has been sent. The
//! service attaches it to the response as a [`ResponsePermit`], and it is dropped together with the
//! response's body (`etcd-shim/src/http/grpc_call.rs`).
//!
//! Small responses are not counted, unless their tenant has many requests open: one connection may
//! have thousands whose responses its client never reads.
//!
//! No request waits while it holds bytes. A read whose reservation cannot grow drops what it has
//! read, and waits without a thread and without bytes until there is space for twice as much. Then
//! it reserves that and reads again. So responses cannot block each other half done, a tenant over
//! its budget occupies no reading thread, and the work done twice is bounded by a factor of two.
//!
//! Events that a watcher gets from history need space too. Their message holds it until it has been
//! sent ([`ReplayRoom`]). Live events are shared by watchers, and are counted when they are about
//! to be sent.
//!
//! What must hold: the reservations of one tenant are at most [`TENANT_BYTES_MAX`] together, and
//! those of all tenants at most [`PROCESS_BYTES_MAX`], or less in a member with little memory.
//! There are four exceptions:
//!
//! - An operator may raise a tenant's limit. That tenant may then use [`InFlight::bytes_max`].
//! - A response that is alone may have any size. A range ends at [`Reservation::range_bytes_max`].
//! - Every tenant may hold up to [`TENANT_FLOOR_BYTES`] beyond the budget of all. A fifth of the
//!   share is kept for that.
//! - [`Reservation::charge`] adds bytes without a check.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_storage::TenantId;
use tenure_storage::watch::{Reached, ReplayRoom};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::error::CellError;
use crate::fairness::allocator::response_grew;
use crate::fairness::limits::TENANT_BYTES_MAX;
use crate::fairness::memory::MemoryBudget;

/// Bytes of responses that all tenants together may have in flight.
pub const PROCESS_BYTES_MAX: usize = 1 << 30;

/// A range of this size is allowed with any memory.
pub const RANGE_BYTES_CERTAIN: usize = 16 << 20;

/// Largest message that etcd sends.
const MESSAGE_BYTES_MAX: usize = i32::MAX as usize;

/// Bytes that a tenant may have in flight even if the others have used up the process's budget. So
/// reads of one tenant cannot stop those of another. A small budget has a lower floor.
pub const TENANT_FLOOR_BYTES: usize = 8 << 20;

/// Smaller responses are not counted while their tenant has few requests open. Counting them would
/// cost every point read a lock.
pub const SMALL_BYTES: usize = 64 << 10;

/// Number of open requests of a tenant that counts as few. It includes the watch streams of a
/// kube-apiserver. With small responses, so many requests hold 32 MiB. A member with little memory
/// counts a lower number as few.
pub const FEW_REQUESTS: usize = 512;

/// Slots for the counts of tenants and for their waits. A tenant's slot is its id modulo this.
const SLOTS: usize = 1024;

/// Smaller responses are never counted, because the request itself takes more.
const TINY_BYTES: usize = 1 << 10;

/// Step in which the reservation of a small response grows, if it is counted.
const SMALL_STEP_BYTES: usize = 16 << 10;

/// Step in which the reservation of a larger response grows.
const STEP_BYTES: usize = 1 << 20;

/// Longest wait for space. After it, the client is told to try again.
pub const WAIT_MAX: Duration = Duration::from_secs(5);

/// Longest wait of a replay. It is short because other watchers of the same stream may need less
/// space.
const REPLAY_WAIT_MAX: Duration = Duration::from_millis(500);

const _: () = assert!(TENANT_FLOOR_BYTES <= TENANT_BYTES_MAX && TENANT_BYTES_MAX <= PROCESS_BYTES_MAX);

/// The limits, in a form that tests can make small.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    pub tenant_bytes: usize,
    pub process_bytes: usize,
    pub tenant_floor_bytes: usize,
    pub wait_max: Duration,
}

impl Default for Budget {
    fn default() -> Self {
        Budget {
            tenant_bytes: TENANT_BYTES_MAX,
            process_bytes: PROCESS_BYTES_MAX,
            tenant_floor_bytes: TENANT_FLOOR_BYTES,
            wait_max: WAIT_MAX,
        }
    }
}

impl Budget {
    /// Returns the budget for responses, with the default engine. Reads some files of the system.
    pub fn of_this_process() -> Self {
        Budget::within(MemoryBudget::of_this_process().responses)
    }

    /// Returns the limits for a share of the memory. It has room for the floors of four tenants.
    fn within(share_bytes: usize) -> Self {
        let process_bytes = without_floors(share_bytes).min(PROCESS_BYTES_MAX);
        Budget {
            tenant_bytes: TENANT_BYTES_MAX.min(process_bytes),
            process_bytes,
            tenant_floor_bytes: TENANT_FLOOR_BYTES.min(process_bytes / 16),
            wait_max: WAIT_MAX,
        }
    }
}

/// Returns the part of a share that is not kept for the tenants' floors, in whole steps.
fn without_floors(share_bytes: usize) -> usize {
    share_bytes / 5 * 4 / STEP_BYTES * STEP_BYTES
}

/// Returns the size of the largest response to one range, with the default engine. Reads some files
/// of the system.
pub fn range_bytes_max() -> usize {
    without_floors(MemoryBudget::of_this_process().responses).min(MESSAGE_BYTES_MAX)
}

/// The bytes in flight now. Cheap to clone; all clones count together.
#[derive(Clone, Debug)]
pub struct InFlight(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    budget: Budget,
    /// Limit on the bytes of all tenants that holds for their floors too.
    share_bytes: usize,
    open: OpenRequests,
    /// A lock and not atomics, because the decision needs both sums. It is held for a few
    /// instructions.
    held: Mutex<Held>,
    /// Notified when a tenant of this slot releases bytes; for waiters stopped by their tenant's
    /// own limit.
    room_of_tenants: Box<[Room]>,
    /// Notified on every release; for waiters stopped by the process-wide limit.
    room_of_all: Room,
}

/// Waiters for released bytes.
#[derive(Debug, Default)]
struct Room {
    given_back: Notify,
    /// Number of waiters. It is mostly 0, and then no notification is needed.
    waiting: AtomicUsize,
}

impl Room {
    fn wake(&self) {
        if self.waiting.load(Ordering::SeqCst) > 0 {
            self.given_back.notify_waiters();
        }
    }
}

/// The budget that has too few bytes left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Short {
    OfTenant,
    OfAll,
}

impl Shared {
    fn room(&self, short: Short, tenant: TenantId) -> &Room {
        match short {
            Short::OfTenant => &self.room_of_tenants[slot_of(tenant)],
            Short::OfAll => &self.room_of_all,
        }
    }
}

fn slot_of(tenant: TenantId) -> usize {
    tenant.0 as usize % SLOTS
}

/// Counts one waiter until it is dropped.
struct Waits<'a>(&'a AtomicUsize);

impl<'a> Waits<'a> {
    fn on(room: &'a Room) -> Self {
        room.waiting.fetch_add(1, Ordering::SeqCst);
        Waits(&room.waiting)
    }
}

impl Drop for Waits<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

#[derive(Debug, Default)]
struct Held {
    process: usize,
    /// Tenants that hold some bytes.
    tenants: HashMap<TenantId, usize>,
}

/// The number of requests that tenants have open.
///
/// Tenants of one slot count together. So small responses of both are counted earlier, which costs
/// a little time and nothing else.
#[derive(Clone, Debug)]
pub struct OpenRequests(Arc<[AtomicUsize; SLOTS]>);

/// One open request. Dropping it ends the count.
#[derive(Debug)]
pub struct OpenOne {
    of: OpenRequests,
    slot: usize,
}

impl Default for OpenRequests {
    fn default() -> Self {
        OpenRequests(Arc::new(std::array::from_fn(|_| AtomicUsize::new(0))))
    }
}

impl OpenRequests {
    /// Counts one more request of this tenant until the result is dropped.
    pub fn open(&self, tenant: TenantId) -> OpenOne {
        let slot = slot_of(tenant);
        self.0[slot].fetch_add(1, Ordering::Relaxed);
        OpenOne { of: self.clone(), slot }
    }

    fn of(&self, tenant: TenantId) -> usize {
        self.0[slot_of(tenant)].load(Ordering::Relaxed)
    }
}

impl Drop for OpenOne {
    fn drop(&mut self) {
        self.of.0[self.slot].fetch_sub(1, Ordering::Relaxed);
    }
}

impl InFlight {
    /// Returns the most bytes that a tenant may hold, however high its limit is.
    pub fn bytes_max(&self) -> usize {
        // In a small member one tenant could fill the budget of all, so a quarter is for others.
        self.0.budget.process_bytes.min(without_floors(self.0.share_bytes) / 4 * 3)
    }

    /// Returns a budget with nothing in flight. `open` has the open requests of network clients,
    /// which the code that admits them counts.
    pub fn new(budget: Budget, open: OpenRequests) -> Self {
        InFlight::with_share(budget, usize::MAX, open)
    }

    /// Does the same for one share of a [`MemoryBudget`].
    pub fn within(share_bytes: usize, open: OpenRequests) -> Self {
        InFlight::with_share(Budget::within(share_bytes), share_bytes, open)
    }

    fn with_share(budget: Budget, share_bytes: usize, open: OpenRequests) -> Self {
        InFlight(Arc::new(Shared {
            budget,
            share_bytes,
            open,
            held: Mutex::default(),
            room_of_tenants: (0..SLOTS).map(|_| Room::default()).collect(),
            room_of_all: Room::default(),
        }))
    }

    /// Returns the count of open requests.
    pub fn open_requests(&self) -> &OpenRequests {
        &self.0.open
    }

    /// Reserves bytes for a response that exists already. Returns `None` if there is no space; then
    /// the response must be dropped. Never blocks.
    pub fn hold(&self, tenant: TenantId, bytes: usize) -> Option<Reservation> {
        let mut reservation = self.reservation(tenant);
        reservation.try_reach(bytes).then(|| {
            reservation.settle(bytes);
            reservation
        })
    }

    /// Returns an empty reservation, for a response that is about to be made.
    pub fn reservation(&self, tenant: TenantId) -> Reservation {
        let tenant_bytes = self.0.budget.tenant_bytes.min(self.bytes_max());
        // What one tenant holds uncounted is an eighth of the share at most.
        let few = FEW_REQUESTS.min(self.0.share_bytes / 8 / SMALL_BYTES);
        let counted_from_bytes = if self.0.open.of(tenant) <= few { SMALL_BYTES } else { TINY_BYTES };
        let shared = Arc::clone(&self.0);
        Reservation { shared, tenant, tenant_bytes, counted_from_bytes, bytes: 0, short: None, deadline: None }
    }

    /// Returns an empty reservation for a tenant that may hold `tenant_bytes`.
    pub fn reservation_within(&self, tenant: TenantId, tenant_bytes: usize) -> Reservation {
        let mut reservation = self.reservation(tenant);
        reservation.tenant_bytes = tenant_bytes.min(self.bytes_max());
        reservation
    }

    /// Returns the number of waiters for bytes that this tenant can use.
    #[doc(hidden)]
    pub fn waiting(&self, tenant: TenantId) -> usize {
        let on = |short| self.0.room(short, tenant).waiting.load(Ordering::SeqCst);
        on(Short::OfTenant) + on(Short::OfAll)
    }

    /// Returns the bytes in flight of all tenants.
    pub fn bytes(&self) -> usize {
        self.0.held.lock().process
    }
}

/// Bytes held for one response. Dropping it releases them.
#[derive(Debug)]
pub struct Reservation {
    shared: Arc<Shared>,
    tenant: TenantId,
    /// Limit on all bytes that the tenant holds.
    tenant_bytes: usize,
    /// A response with fewer bytes is not counted.
    counted_from_bytes: usize,
    bytes: usize,
    /// The budget that stopped the last attempt to grow.
    short: Option<Short>,
    /// Set at the first wait, so that several waits for one response take [`WAIT_MAX`] together.
    deadline: Option<Instant>,
}

impl Reservation {
    /// Grows the reservation for a response that has reached `bytes`. Returns `false` if there is
    /// no space: drop the response and call [`Reservation::wait_for_room`]. Never blocks.
    pub fn try_reach(&mut self, bytes: usize) -> bool {
        if bytes < self.counted_from_bytes || bytes <= self.bytes {
            return true;
        }
        let wanted = bytes.next_multiple_of(if bytes < SMALL_BYTES { SMALL_STEP_BYTES } else { STEP_BYTES });
        self.short = self.try_hold(wanted).or_else(|_| self.try_hold(bytes)).err();
        self.short.is_none()
    }

    /// Returns the size of the largest response to one range. Reads some files of the system,
    /// because the member's memory may have been lowered since its start.
    pub fn range_bytes_max(&self) -> usize {
        without_floors(self.shared.share_bytes).min(range_bytes_max())
    }

    /// Returns the most that a response of unknown size should reserve ahead. That much fits
    /// beside a tenant that holds all that it may.
    pub fn ahead_bytes_max(&self) -> usize {
        self.shared.budget.process_bytes / 8
    }

    fn try_hold(&mut self, wanted: usize) -> Result<(), Short> {
        debug_assert!(wanted >= self.bytes, "a reservation only grows");
        let more = wanted - self.bytes;
        let budget = &self.shared.budget;
        let mut held = self.shared.held.lock();
        let tenant = held.tenants.get(&self.tenant).copied().unwrap_or(0);
        let tenant_fits = tenant.saturating_add(more) <= self.tenant_bytes || tenant == self.bytes;
        let process_fits = held.process + more <= budget.process_bytes
            || held.process == self.bytes
            || (tenant + more <= budget.tenant_floor_bytes && held.process + more <= self.shared.share_bytes);
        match (tenant_fits, process_fits) {
            (false, _) => return Err(Short::OfTenant),
            (true, false) => return Err(Short::OfAll),
            (true, true) => {}
        }
        held.add(self.tenant, more);
        self.bytes = wanted;
        Ok(())
    }

    /// Resolves when bytes are released in the budget that stopped the last
    /// [`Reservation::try_reach`]. Only releases after the first poll count.
    ///
    /// The released bytes may not be enough, so the caller has to try again. To miss no wake-up,
    /// poll once, then try, and only then wait. If another budget stops that try, call this again.
    pub fn room(&self) -> impl Future<Output = ()> + Send + use<> {
        let (shared, tenant, short) = (Arc::clone(&self.shared), self.tenant, self.short.unwrap_or(Short::OfAll));
        async move {
            let room = shared.room(short, tenant);
            let _waits = Waits::on(room);
            room.given_back.notified().await;
        }
    }

    /// Returns the budget that stopped the last [`Reservation::try_reach`].
    pub fn short(&self) -> Option<Short> {
        self.short
    }

    /// Counts a response that exists already and cannot be dropped, without a check. Others wait
    /// longer for it.
    pub fn charge(&mut self, bytes: usize) {
        if bytes >= self.counted_from_bytes && bytes > self.bytes {
            self.shared.held.lock().add(self.tenant, bytes - self.bytes);
            self.bytes = bytes;
        }
    }

    /// Releases everything, then waits until there is space for twice the size of the response that
    /// did not fit, and reserves that.
    ///
    /// # Errors
    /// [`CellError::TimeoutRead`] after [`WAIT_MAX`].
    pub async fn wait_for_room(&mut self, did_not_fit_bytes: usize) -> Result<(), CellError> {
        let twice = did_not_fit_bytes.saturating_mul(2).min(self.tenant_bytes);
        let wait_max = self.shared.budget.wait_max;
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + wait_max);
        self.wait_until(twice.max(did_not_fit_bytes).next_multiple_of(STEP_BYTES), deadline).await
    }

    /// Does the same as [`Reservation::wait_for_room`] for a watcher, which may try as often as it
    /// likes. It waits for a shorter time, half a second at most. It also asks for less: beyond
    /// what did not fit, at most an eighth of the tenant's limit. Otherwise it would have to wait
    /// until its tenant has nothing else in flight.
    ///
    /// # Errors
    /// [`CellError::TimeoutRead`].
    pub async fn wait_for_replay(&mut self, did_not_fit_bytes: usize) -> Result<(), CellError> {
        let more = did_not_fit_bytes.saturating_add(did_not_fit_bytes.min(self.tenant_bytes / 8));
        let wanted = more.next_multiple_of(STEP_BYTES).min(self.tenant_bytes).max(did_not_fit_bytes);
        self.wait_until(wanted, Instant::now() + REPLAY_WAIT_MAX.min(self.shared.budget.wait_max)).await
    }

    async fn wait_until(&mut self, wanted: usize, deadline: Instant) -> Result<(), CellError> {
        self.give_back(self.bytes);
        let shared = Arc::clone(&self.shared);
        let Err(mut short) = self.try_hold(wanted) else { return Ok(()) };
        loop {
            let room = shared.room(short, self.tenant);
            let _waits = Waits::on(room);
            // No release is missed from here on, so the attempt below cannot race with one.
            let given_back = room.given_back.notified();
            match self.try_hold(wanted) {
                Ok(()) => return Ok(()),
                Err(now) if now != short => short = now,
                Err(_) => tokio::time::timeout_at(deadline, given_back).await.map_err(|_| CellError::TimeoutRead)?,
            }
        }
    }

    /// Returns whether nothing is held.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Releases the bytes that the finished response does not need.
    pub fn settle(&mut self, bytes: usize) {
        let needed = if bytes < self.counted_from_bytes { 0 } else { bytes };
        self.give_back(self.bytes.saturating_sub(needed));
    }

    /// Returns the permit to send with the response; `None` if the response is too small to count.
    pub fn into_permit(self) -> Option<ResponsePermit> {
        (self.bytes > 0).then(|| ResponsePermit(Arc::new(self)))
    }

    fn give_back(&mut self, bytes: usize) {
        if bytes > 0 {
            self.shared.held.lock().remove(self.tenant, bytes);
            self.bytes -= bytes;
            self.shared.room(Short::OfTenant, self.tenant).wake();
            self.shared.room_of_all.wake();
        }
    }
}

/// A revision may be larger than everything that a tenant may have in flight. It could be sent only
/// while the tenant does nothing else, and would take several times its size. So it counts as
/// compacted.
impl ReplayRoom for Reservation {
    fn try_reach(&mut self, bytes: usize) -> Reached {
        if bytes > self.tenant_bytes.max(self.shared.budget.tenant_bytes) {
            return Reached::Never;
        }
        response_grew(bytes);
        if self.try_reach(bytes) { Reached::Yes } else { Reached::NotNow }
    }

    fn settle(&mut self, bytes: usize) {
        self.settle(bytes);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.give_back(self.bytes);
    }
}

impl Held {
    fn add(&mut self, tenant: TenantId, bytes: usize) {
        self.process += bytes;
        *self.tenants.entry(tenant).or_default() += bytes;
    }

    fn remove(&mut self, tenant: TenantId, bytes: usize) {
        let held = self.tenants.get_mut(&tenant).expect("only what was added is given back");
        *held -= bytes;
        if *held == 0 {
            self.tenants.remove(&tenant);
        }
        self.process -= bytes;
    }
}

/// Keeps a response's bytes counted for as long as any clone lives. It is part of the response's
/// extensions.
#[derive(Clone, Debug)]
pub struct ResponsePermit(#[expect(dead_code, reason = "held, never looked at")] Arc<Reservation>);

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const A: TenantId = TenantId(1);
    const B: TenantId = TenantId(2);

    #[test]
    fn a_budget_follows_its_share_up_to_the_full_size() {
        let of_mib = |mib: usize| {
            let budget = Budget::within(mib * MIB);
            [budget.tenant_floor_bytes, budget.tenant_bytes, budget.process_bytes].map(|bytes| bytes / MIB)
        };
        assert_eq!([20, 640, 2_560].map(of_mib), [[1, 16, 16], [8, 256, 512], [8, 256, 1_024]]);
    }

    #[test]
    fn a_raised_limit_ends_below_the_budget_of_all() {
        let in_flight = InFlight::within(640 * MIB, OpenRequests::default());
        let _other = in_flight.hold(B, 200 * MIB).unwrap();
        let replay = |limit, bytes| ReplayRoom::try_reach(&mut in_flight.reservation_within(A, limit), bytes);
        assert_eq!(replay(800 * MIB, 300 * MIB), Reached::Yes);
        assert_eq!(replay(800 * MIB, 380 * MIB), Reached::NotNow);
        assert_eq!(replay(usize::MAX, 385 * MIB), Reached::Never);
    }

    // These are the shares for requests and responses of the smallest member.
    #[test]
    fn a_tenant_that_holds_all_that_it_may_leaves_room_for_the_largest_request() {
        for share_mib in [10, 27] {
            let in_flight = InFlight::within(share_mib * MIB, OpenRequests::default());
            let reach = |tenant, bytes| {
                let mut reservation = in_flight.reservation_within(tenant, usize::MAX);
                reservation.try_reach(bytes).then_some(reservation)
            };
            let _greedy: Vec<_> = std::iter::from_fn(|| reach(A, SMALL_BYTES)).collect();
            assert!(reach(B, 3 * MIB / 2).is_some() && reach(B, in_flight.reservation(B).ahead_bytes_max()).is_some());
        }
    }

    #[test]
    fn the_floors_of_many_tenants_stay_within_the_share() {
        let in_flight = InFlight::within(20 * MIB, OpenRequests::default());
        let _all = in_flight.hold(A, 16 * MIB).unwrap();
        let floors: Vec<_> = (2..100).filter_map(|tenant| in_flight.hold(TenantId(tenant), MIB)).collect();
        assert_eq!((floors.len(), in_flight.bytes()), (4, 20 * MIB));
    }

    #[test]
    fn a_small_share_counts_small_responses_sooner() {
        let in_flight = InFlight::within(20 * MIB, OpenRequests::default());
        let held = |_| (in_flight.open_requests().open(A), in_flight.hold(A, SMALL_BYTES - 1).unwrap());
        let held: Vec<_> = (0..100).map(held).collect();
        assert_eq!(held.iter().filter(|(_, held)| held.is_empty()).count(), 40);
    }

    fn small_budget() -> InFlight {
        let budget = Budget {
            tenant_bytes: 8 * MIB,
            process_bytes: 12 * MIB,
            tenant_floor_bytes: 2 * MIB,
            wait_max: Duration::from_millis(50),
        };
        InFlight::new(budget, OpenRequests::default())
    }

    /// One connection may have thousands of requests open whose responses of almost 64 KiB it never
    /// reads.
    #[tokio::test]
    async fn many_small_answers_are_counted() {
        let in_flight = small_budget();
        let open: Vec<_> = (0..=FEW_REQUESTS).map(|_| in_flight.open_requests().open(A)).collect();
        let mut held = Vec::new();
        loop {
            let mut small = in_flight.reservation(A);
            if !small.try_reach(SMALL_BYTES - 1) {
                break;
            }
            small.settle(SMALL_BYTES - 1);
            held.push(small.into_permit().unwrap());
        }
        assert_eq!(held.len(), 8 * MIB / SMALL_BYTES);
        assert!(in_flight.reservation(A).try_reach(0), "an empty response always fits");
        assert!(in_flight.reservation(B).try_reach(SMALL_BYTES - 1));
        drop((open, held));
        assert_eq!(in_flight.bytes(), 0);
        let mut small = in_flight.reservation(A);
        assert!(small.try_reach(SMALL_BYTES - 1) && small.into_permit().is_none());
    }

    #[tokio::test]
    async fn small_answers_are_free() {
        let in_flight = small_budget();
        let mut small = in_flight.reservation(A);
        assert!(small.try_reach(SMALL_BYTES - 1));
        assert_eq!(in_flight.bytes(), 0);
        assert!(small.into_permit().is_none());
    }

    #[tokio::test]
    async fn a_tenant_has_its_budget_and_the_process_has_one() {
        let in_flight = small_budget();
        let mut first = in_flight.reservation(A);
        assert!(first.try_reach(6 * MIB));
        let mut second = in_flight.reservation(A);
        assert!(second.try_reach(2 * MIB));
        assert!(!second.try_reach(3 * MIB), "the tenant's is used up");
        let mut other = in_flight.reservation(B);
        assert!(other.try_reach(4 * MIB), "another tenant has its own");
        assert!(!other.try_reach(5 * MIB), "the process's is used up");
        let mut third = in_flight.reservation(TenantId(3));
        assert!(third.try_reach(2 * MIB), "every tenant has its floor");
        assert!(!third.try_reach(3 * MIB));
        drop((first, second, other, third));
        assert_eq!(in_flight.bytes(), 0);
    }

    #[tokio::test]
    async fn one_that_is_larger_than_the_budget_passes_alone() {
        let in_flight = small_budget();
        let mut large = in_flight.reservation(A);
        assert!(large.try_reach(7 * MIB));
        assert!(large.try_reach(100 * MIB));
        large.settle(90 * MIB + 1);
        assert_eq!(in_flight.bytes(), 90 * MIB + 1);
        let permit = large.into_permit().unwrap();
        let clone = permit.clone();
        drop(permit);
        assert_eq!(in_flight.bytes(), 90 * MIB + 1, "as long as any clone lives");
        drop(clone);
        assert_eq!(in_flight.bytes(), 0);
    }

    #[tokio::test]
    async fn one_that_does_not_fit_waits_without_holding() {
        let in_flight = small_budget();
        let mut first = in_flight.reservation(A);
        assert!(first.try_reach(5 * MIB));
        let mut second = in_flight.reservation(A);
        assert!(second.try_reach(3 * MIB));
        assert!(!second.try_reach(4 * MIB));
        let waiting = tokio::spawn(async move {
            second.wait_for_room(4 * MIB).await.unwrap();
            second
        });
        while in_flight.bytes() != 5 * MIB {
            tokio::task::yield_now().await;
        }
        drop(first);
        assert_eq!(waiting.await.unwrap().bytes, 8 * MIB);
    }

    /// A tenant with a small limit still gets revisions that are larger, when it has nothing else
    /// in flight.
    #[tokio::test]
    async fn a_replay_reaches_what_fits_and_knows_what_never_does() {
        let in_flight = small_budget();
        let mut other = in_flight.reservation(A);
        assert!(other.try_reach(2 * MIB));
        let mut limited = in_flight.reservation(A);
        limited.tenant_bytes = MIB;
        let mut usual = in_flight.reservation(A);
        let reach = |room: &mut dyn ReplayRoom, bytes| room.try_reach(bytes);
        assert_eq!(reach(&mut limited, SMALL_BYTES - 1), Reached::Yes);
        assert_eq!(reach(&mut limited, 8 * MIB), Reached::NotNow);
        assert_eq!(reach(&mut limited, 8 * MIB + 1), Reached::Never);
        assert_eq!([6, 7, 9].map(|mib| reach(&mut usual, mib * MIB)), [Reached::Yes, Reached::NotNow, Reached::Never]);
        drop((other, usual));
        assert_eq!(reach(&mut limited, 8 * MIB), Reached::Yes);
        ReplayRoom::settle(&mut limited, 3 * MIB);
        assert_eq!(in_flight.bytes(), 3 * MIB);
    }

    /// Another tenant releases bytes with every response. They are of no use to a tenant that has
    /// used up its own budget.
    #[tokio::test]
    async fn room_is_waited_for_where_it_is_short() {
        let in_flight = small_budget();
        let [mut own, mut of_b] = [A, B].map(|tenant| in_flight.reservation(tenant));
        assert!(own.try_reach(8 * MIB) && of_b.try_reach(3 * MIB));
        let mut more = in_flight.reservation(A);
        assert!(!more.try_reach(2 * MIB));
        assert_eq!(more.short(), Some(Short::OfTenant));
        let mut room = std::pin::pin!(more.room());
        assert!(futures::poll!(room.as_mut()).is_pending());
        of_b.settle(0);
        assert!(futures::poll!(room.as_mut()).is_pending());
        own.settle(7 * MIB);
        assert!(futures::poll!(room).is_ready());
        let mut of_c = in_flight.reservation(TenantId(3));
        assert!(of_c.try_reach(5 * MIB) && !more.try_reach(MIB + 1));
        assert!(!in_flight.reservation(B).try_reach(3 * MIB));
        own.settle(5 * MIB);
        assert!(more.try_reach(MIB + 1));
    }

    /// Other responses may always use a little of the budget. A revision that fits beside them gets
    /// its turn.
    #[tokio::test]
    async fn a_replay_does_not_wait_until_its_tenant_has_nothing_else() {
        let in_flight = small_budget();
        let mut other = in_flight.reservation(A);
        assert!(other.try_reach(MIB));
        let mut replay = in_flight.reservation(A);
        replay.wait_for_replay(5 * MIB).await.unwrap();
        assert_eq!(replay.bytes, 6 * MIB);
        replay.wait_for_replay(7 * MIB).await.unwrap_err();
        other.settle(0);
        replay.wait_for_replay(8 * MIB).await.unwrap();
        assert_eq!(replay.bytes, 8 * MIB, "no more than the tenant's limit");
        replay.settle(0);
        assert!(other.try_reach(MIB));
        assert!(in_flight.reservation(A).wait_for_room(5 * MIB).await.is_err());
    }

    #[tokio::test]
    async fn waiting_ends() {
        let in_flight = small_budget();
        let mut first = in_flight.reservation(A);
        first.charge(20 * MIB);
        let mut second = in_flight.reservation(A);
        assert!(!second.try_reach(MIB));
        let started = Instant::now();
        assert!(matches!(second.wait_for_room(MIB).await, Err(CellError::TimeoutRead)));
        assert!(started.elapsed() >= in_flight.0.budget.wait_max);
    }
}
