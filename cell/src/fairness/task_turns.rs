//! Turns of tenants on the threads that serve connections.
//!
//! The runtime polls tasks in the order in which they became ready. A tenant may have hundreds of
//! connections that are always ready. Each task of a quiet tenant would then wait behind all of
//! them, several times per request. So the tasks of tenants that have used more than a little
//! processor time lately become ready only a few at a time ([`fairly`]):
//!
//! 1. [`Turns`] has a few places. A task that is woken while none is free waits outside the
//!    runtime.
//! 2. When a task in a place was polled, the place goes to a waiting task, first to one whose
//!    tenant has used less.
//!
//! Tasks of quiet tenants need no place and are never held back. So they find at most those few
//! tasks before them. While no quiet tenant does anything, no task is held back.
//!
//! A tenant's use is the time that threads have worked for it. Half of it is forgotten every
//! `HALF_LIFE` (`recent_cpu.rs`). It falls into one of `LEVELS` classes, each four times as much as
//! the one before. A tenant that is held back uses less, so its next tasks are soon of a lower
//! class. One place in `TO_LONGEST_EVERY` goes to the task that has waited longest, whatever its
//! class. So no task waits for ever.
//!
//! A turn is short: [`TurnBudget`] bounds the work of a connection in one turn. A loud tenant also
//! rests between its turns (`pace.rs`).
//!
//! What must hold: while a task waits, all places are taken. Each place is passed on when its task
//! was polled or dropped. Only existing tasks can wait, and the limits on connections and streams
//! bound their number.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure_storage::TenantId;
use tokio::sync::OwnedSemaphorePermit;

use crate::fairness::apply_times::ApplyTimes;
use crate::fairness::flush_wait::Flushes;
use crate::fairness::last_active::LastActive;
use crate::fairness::memory::usable_processors;
use crate::fairness::open_writes::{OpenWrite, OpenWrites};
use crate::fairness::pace::{Allowance, Company};
use crate::fairness::recent_cpu::{LEVELS, MODEST_LEVEL};
use crate::fairness::turn_budget::TurnBudget;
use crate::fairness::usage::TenantUse;
use crate::fairness::waits::Hold;
use crate::fairness::write_pace::{WRITER_ACTIVE_FOR, WriteCost, WritePace};
use crate::fairness::write_window::{InWindow, WriteLines, WriteWindow};

/// Time for which others are held back after a quiet tenant did something.
const HELD_FOR: Duration = Duration::from_secs(1);

/// Places for each polling thread: one for the task that is polled, and one for the task that is
/// ready next.
const PLACES_PER_THREAD: usize = 2;

/// One place in this many goes to the task that has waited longest. Otherwise a task of a high
/// class would wait for as long as lower classes have enough to do.
const TO_LONGEST_EVERY: u64 = 16;

/// The places of one member, and the tasks that wait for one.
#[derive(Debug)]
pub struct Turns {
    places: usize,
    allowance: Allowance,
    started: Instant,
    /// Last time that a quiet tenant did something, in milliseconds since `started`, plus one.
    /// 0: never.
    quiet_at_ms: AtomicU64,
    /// Modest tenants that had a turn, and those that wrote through this member.
    modest_turns: LastActive,
    modest_writes: LastActive,
    writes: WritePace,
    pub(crate) apply_times: ApplyTimes,
    window: WriteWindow,
    unpaced_large: OpenWrites,
    held: Mutex<Held>,
}

#[derive(Debug, Default)]
struct Held {
    /// Number of places that are taken.
    taken: usize,
    /// Number of places that were passed on.
    given: u64,
    /// Number of tasks that ever had to wait.
    numbered: u64,
    /// Waiting tasks by class, from class 1 on, with their numbers. A lower number has waited
    /// longer.
    waiting: [VecDeque<(u64, Arc<Woken>)>; LEVELS - 1],
}

impl Held {
    fn next(&mut self) -> Option<Arc<Woken>> {
        self.given = self.given.wrapping_add(1);

        let mut waiting = self.waiting.iter_mut().filter(|class| !class.is_empty());
        let class = match self.given % TO_LONGEST_EVERY {
            0 => waiting.min_by_key(|class| class.front().map(|(number, _)| *number)),
            _ => waiting.next(),
        };
        Some(class?.pop_front()?.1)
    }
}

impl Default for Turns {
    fn default() -> Self {
        Turns::with_places(PLACES_PER_THREAD * usable_processors())
    }
}

impl Turns {
    fn with_places(places: usize) -> Self {
        Turns {
            places,
            allowance: Allowance::of(usable_processors()),
            started: Instant::now(),
            quiet_at_ms: AtomicU64::new(0),
            modest_turns: LastActive::default(),
            modest_writes: LastActive::default(),
            writes: WritePace::default(),
            apply_times: ApplyTimes::default(),
            window: WriteWindow::default(),
            unpaced_large: OpenWrites::default(),
            held: Mutex::default(),
        }
    }

    fn ms(&self, now: Instant) -> u64 {
        u64::try_from(now.saturating_duration_since(self.started).as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns whether a task of a tenant of this class may become ready without a place. Notes the
    /// time if the tenant is quiet or modest.
    fn lets_in(&self, used: &TenantUse, level: u8, now: Instant) -> bool {
        if self.is_modest(used, level, now) {
            self.modest_turns.note(used.tenant(), now);
        }

        let now_ms = self.ms(now);
        let quiet_at_ms = self.quiet_at_ms.load(Ordering::Relaxed);
        if level == 0 {
            if quiet_at_ms != now_ms + 1 {
                self.quiet_at_ms.store(now_ms + 1, Ordering::Relaxed);
            }
            return true;
        }
        !lately(quiet_at_ms, now_ms, HELD_FOR)
    }

    /// Returns whether the paces protect a tenant of this class.
    fn is_modest(&self, used: &TenantUse, level: u8, now: Instant) -> bool {
        level <= MODEST_LEVEL && !used.pace.is_noisy(&self.allowance, now)
    }

    /// Returns whether another tenant, which is modest, did something lately.
    pub(crate) fn has_modest_beside(&self, tenant: TenantId, now: Instant) -> bool {
        self.modest_turns.has_other_than(tenant, HELD_FOR, now)
    }

    /// Returns whether a tenant's time holds up a modest tenant now.
    fn company(&self, used: &TenantUse, now: Instant) -> Company {
        if used.pace.is_exempt() {
            return Company::Alone;
        }

        let has_neighbour = self.modest_turns.has_other_than(used.tenant(), self.allowance.active_for, now)
            || self.modest_writes.has_other_than(used.tenant(), WRITER_ACTIVE_FOR, now);
        if has_neighbour { Company::BesideModest } else { Company::Alone }
    }

    /// Charges a tenant for the time of a reading thread.
    pub(crate) fn charge_read(&self, used: &TenantUse, time: Duration) {
        let now = Instant::now();
        used.pace.charge(&self.allowance, time, self.company(used, now), now);
    }

    /// Charges the commands of one apply batch.
    pub(crate) fn charge_writes(&self, costs: &[WriteCost], now: Instant) {
        self.writes.charge(costs, self.window.speed(now), now);
    }

    /// Notes a client's write. Returns whether the write must wait for the window of noisy writers.
    pub(crate) fn paces_write(&self, used: &TenantUse, bytes: usize, now: Instant) -> bool {
        let uncharged_bytes = self.unpaced_beside(used, bytes).bytes() + bytes;
        if !self.writes.is_noisy(used.tenant(), uncharged_bytes, self.window.speed(now), now) {
            if self.is_modest(used, used.recent().level(now), now) {
                self.modest_writes.note(used.tenant(), now);
            }
            return false;
        }

        used.pace.note_flood(&self.allowance, now);
        let has_neighbour = self.writes.has_modest_writer_beside(used.tenant(), now)
            || self.company(used, now) == Company::BesideModest;
        has_neighbour && !used.pace.is_exempt()
    }

    /// Counts a write that is proposed without the window, until the result is dropped.
    pub(crate) fn count_unpaced<'a>(&'a self, used: &'a TenantUse, bytes: usize) -> Option<OpenWrite<'a>> {
        (!used.pace.is_exempt()).then(|| self.unpaced_beside(used, bytes).count(bytes))
    }

    /// Returns the unpaced writes that share a burst with this one. Large ones of all tenants do,
    /// because many tenants may begin at once. Small ones must not wait for other tenants.
    fn unpaced_beside<'a>(&'a self, used: &'a TenantUse, bytes: usize) -> &'a OpenWrites {
        if WriteLines::is_large(bytes) { &self.unpaced_large } else { &used.write_lines.unpaced_small }
    }

    /// Waits until such a write may be proposed.
    pub(crate) async fn line_up_write<'a>(
        &'a self,
        used: &'a TenantUse,
        bytes: usize,
        cost_bytes: usize,
        engine: &impl Flushes,
    ) -> InWindow<'a> {
        used.pace.rests.fetch_add(1, Ordering::Relaxed);
        let _holding = used.waits().holding(Hold::Pace);
        self.window.enter(&used.write_lines, bytes, cost_bytes, engine).await
    }

    /// Takes a place for a task that needs nothing else to become ready. If none is free, the task
    /// waits for one.
    fn take(&self, task: &Arc<Woken>, from: u8, level: u8) -> Taken {
        let mut held = self.held.lock();
        let is_free = held.taken < self.places;
        let to = if is_free { PLACED } else { HELD };
        if task.state.compare_exchange(from, to, Ordering::AcqRel, Ordering::Relaxed).is_err() {
            return Taken::Nothing;
        }

        if is_free {
            held.taken += 1;
            return Taken::Place;
        }

        let class = usize::from(level).clamp(1, LEVELS - 1) - 1;
        held.numbered += 1;
        let number = held.numbered;
        held.waiting[class].push_back((number, Arc::clone(task)));
        Taken::Turn
    }

    /// Passes a place on to a waiting task. If none waits, the place is free.
    fn give(&self) {
        let next = {
            let mut held = self.held.lock();
            loop {
                let Some(next) = held.next() else {
                    held.taken -= 1;
                    break None;
                };
                if next.state.compare_exchange(HELD, PLACED, Ordering::AcqRel, Ordering::Relaxed).is_ok() {
                    break Some(next);
                }
            }
        };
        if let Some(next) = next {
            next.wake_task();
        }
    }
}

/// Returns whether `quiet_at_ms`, as in [`Turns`], is at most `time` ago.
fn lately(quiet_at_ms: u64, now_ms: u64, time: Duration) -> bool {
    quiet_at_ms > 0 && u128::from((now_ms + 1).saturating_sub(quiet_at_ms)) <= time.as_millis()
}

/// The result of [`Turns::take`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Taken {
    Place,
    /// The task waits for a place.
    Turn,
    /// Another thread has woken the task meanwhile, or the task is gone.
    Nothing,
}

// States of a task.
/// It was never polled.
const NEW: u8 = 0;
/// It is not ready, or is being polled.
const WAITS: u8 = 1;
/// It is ready, without a place.
const READY: u8 = 2;
/// It is ready, in a place.
const PLACED: u8 = 3;
/// It would be ready, but waits for a place.
const HELD: u8 = 4;
const GONE: u8 = 5;

/// The side of a task that is woken.
#[derive(Debug)]
struct Woken {
    turns: Arc<Turns>,
    used: Arc<TenantUse>,
    state: AtomicU8,
    /// The runtime's waker of the task.
    task: Mutex<Option<Waker>>,
}

impl Woken {
    fn wake_task(&self) {
        if let Some(task) = &*self.task.lock() {
            task.wake_by_ref();
        }
    }
}

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // Not a mere load: the next poll must see the event for which the task was woken, even if
        // another thread has woken the task already.
        if self.state.fetch_or(0, Ordering::AcqRel) != WAITS {
            return;
        }

        let now = Instant::now();
        let level = self.used.recent().level(now);
        if self.turns.lets_in(&self.used, level, now) {
            if self.state.compare_exchange(WAITS, READY, Ordering::AcqRel, Ordering::Relaxed).is_ok() {
                self.wake_task();
            }
        } else if self.turns.take(self, WAITS, level) == Taken::Place {
            self.wake_task();
        }
    }
}

/// The side of a task that is polled.
struct Turn {
    woken: Arc<Woken>,
    waker: Waker,
    /// The runtime's waker of the last poll.
    task: Option<Waker>,
    budget: Option<Arc<TurnBudget>>,
    /// The task's wait in the line of a loud tenant.
    in_line: Option<BoxFuture<'static, OwnedSemaphorePermit>>,
}

impl Drop for Turn {
    fn drop(&mut self) {
        if self.woken.state.swap(GONE, Ordering::AcqRel) == PLACED {
            self.woken.turns.give();
        }
    }
}

/// A place while its task is polled. Passes the place on when it is dropped.
struct Place<'a>(&'a Turns);

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.0.give();
    }
}

impl Turn {
    fn new(turns: &Arc<Turns>, used: &Arc<TenantUse>, budget: Option<Arc<TurnBudget>>) -> Self {
        let turns = Arc::clone(turns);
        let used = Arc::clone(used);
        let woken = Arc::new(Woken { turns, used, state: AtomicU8::new(NEW), task: Mutex::new(None) });
        Turn { waker: Waker::from(Arc::clone(&woken)), woken, task: None, budget, in_line: None }
    }

    fn poll<F: Future + ?Sized>(&mut self, task: &Context<'_>, future: Pin<&mut F>) -> Poll<F::Output> {
        let woken = &self.woken;
        if self.task.as_ref().is_none_or(|known| !known.will_wake(task.waker())) {
            self.task = Some(task.waker().clone());
            woken.task.lock().clone_from(&self.task);
        }

        let began = Instant::now();
        let is_in = match woken.state.load(Ordering::Acquire) {
            NEW => {
                let level = woken.used.recent().level(began);
                woken.turns.lets_in(&woken.used, level, began) || woken.turns.take(woken, NEW, level) == Taken::Place
            }
            // The task may be polled without having been woken, for example because its connection
            // has to close. Then its place comes later.
            _ => true,
        };
        if !is_in {
            return Poll::Pending;
        }

        let change = |state| if state == HELD { None } else { Some(WAITS) };
        let before = woken.state.fetch_update(Ordering::AcqRel, Ordering::Acquire, change);
        let place = if before == Ok(PLACED) { Some(Place(&woken.turns)) } else { None };

        let turns = &woken.turns;
        let pace = &woken.used.pace;
        let mut own = Context::from_waker(&self.waker);
        let company = turns.company(&woken.used, began);
        let is_paced = company == Company::BesideModest;
        if is_paced && self.in_line.is_none() && pace.is_loud(&turns.allowance, began) {
            let woken = Arc::clone(woken);
            self.in_line = Some(Box::pin(async move {
                let _holding = woken.used.waits().holding(Hold::Pace);
                woken.used.pace.line_up(&woken.turns.allowance).await
            }));
        }
        let _first_in_line = match &mut self.in_line {
            Some(in_line) if is_paced => Some(ready!(in_line.as_mut().poll(&mut own))),
            Some(_) | None => None,
        };
        self.in_line = None;

        let turn = self.budget.as_deref().map(|budget| budget.begin_turn(began));
        let polled = future.poll(&mut own);
        drop(turn);
        drop(place);

        let now = Instant::now();
        let spent = now.saturating_duration_since(began);
        woken.used.spent(spent, now);
        pace.charge_turn(&turns.allowance, spent, company, now);
        polled
    }
}

/// Runs a task of a tenant in its turns, and charges the tenant for the time. The future must be
/// the whole task, or the part for which the task waits most of the time.
///
/// `budget`: the limits of a connection's task on its writes and requests in one turn.
pub async fn fairly<F: Future>(
    turns: Arc<Turns>,
    used: Arc<TenantUse>,
    budget: Option<Arc<TurnBudget>>,
    future: F,
) -> F::Output {
    let mut turn = Turn::new(&turns, &used, budget);
    let mut future = std::pin::pin!(future);
    std::future::poll_fn(|task| turn.poll(task, future.as_mut())).await
}

#[cfg(test)]
pub mod tests {
    use std::sync::atomic::AtomicUsize;

    use tenure_storage::{Limit, Profile, TenantId};
    use tokio::sync::oneshot;

    use super::*;
    use crate::fairness::recent_cpu::QUIET_NS;
    use crate::testing::TestCell;

    /// Counts wakes.
    #[derive(Default)]
    pub struct Runtime(pub(crate) AtomicUsize);

    impl Wake for Runtime {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// A task that is polled by hand.
    struct Task {
        turn: Turn,
        runtime: Arc<Runtime>,
        polled: usize,
    }

    impl Task {
        fn of(turns: &Arc<Turns>, used: &Arc<TenantUse>) -> Self {
            Task { turn: Turn::new(turns, used, None), runtime: Arc::default(), polled: 0 }
        }

        /// Returns a polled task of a quiet tenant. A poll that the kernel interrupts counts as
        /// use, so another tenant takes the place of that one.
        fn quiet(turns: &Arc<Turns>) -> Self {
            loop {
                let used = Arc::default();
                let mut task = Task::of(turns, &used);
                task.poll();
                if used.recent().level(Instant::now()) == 0 {
                    return task;
                }
            }
        }

        fn poll(&mut self) {
            let polled = &mut self.polled;
            let work = std::pin::pin!(std::future::poll_fn(|_| {
                *polled += 1;
                Poll::<()>::Pending
            }));
            let waker = Waker::from(Arc::clone(&self.runtime));
            assert!(self.turn.poll(&Context::from_waker(&waker), work).is_pending());
        }

        fn woken(&self) -> usize {
            self.runtime.0.load(Ordering::Relaxed)
        }
    }

    fn that_used(time: Duration) -> Arc<TenantUse> {
        let used = Arc::new(TenantUse::default());
        used.spent(time, Instant::now());
        used
    }

    /// A tenant that was busy may have tasks that are still held back. Tasks of lower classes must
    /// not pass them for ever.
    #[test]
    fn what_was_held_in_a_high_class_comes_to_its_turn() {
        let turns = Arc::new(Turns::with_places(1));
        let (busiest, busy) = (that_used(Duration::from_secs(1_000)), that_used(Duration::from_nanos(2 * QUIET_NS)));
        let busier = that_used(Duration::from_nanos(12 * QUIET_NS));
        let mut quiet = Task::of(&turns, &Arc::default());
        quiet.poll();
        quiet.turn.waker.wake_by_ref();
        quiet.poll();
        let held = |used| {
            let mut task = Task::of(&turns, used);
            task.poll();
            task.turn.waker.wake_by_ref();
            task
        };
        // The second class is between the lowest and the highest.
        for class in [&busiest, &busier] {
            let mut placed = held(&busiest);
            let waits = held(class);
            let mut others = Vec::new();
            for turns_taken in 0.. {
                others.push(held(&busiest));
                let next = held(&busy);
                placed.poll();
                if waits.woken() > 0 {
                    break;
                }
                assert!(turns_taken < 2 * TO_LONGEST_EVERY, "it is passed again and again");
                placed = if next.woken() > 0 { next } else { others.remove(0) };
            }
            drop((placed, waits, others));
            assert_eq!(turns.held.lock().taken, 0);
        }
    }

    #[test]
    fn busy_tenants_are_let_in_a_few_at_a_time_while_there_are_quiet_ones() {
        let turns = Arc::new(Turns::with_places(1));
        let busy = that_used(Duration::from_secs(1_000));
        let mut tasks: Vec<Task> = (0..3).map(|_| Task::of(&turns, &busy)).collect();
        tasks.iter_mut().for_each(Task::poll);
        tasks.iter().for_each(|task| task.turn.waker.wake_by_ref());
        assert_eq!(tasks.iter().map(Task::woken).collect::<Vec<_>>(), [1, 1, 1], "there is nobody else");
        tasks.iter_mut().for_each(Task::poll);

        let quiet = Task::quiet(&turns);
        tasks.iter().for_each(|task| task.turn.waker.wake_by_ref());
        assert_eq!(tasks.iter().map(Task::woken).collect::<Vec<_>>(), [2, 1, 1], "one place");
        quiet.turn.waker.wake_by_ref();
        assert_eq!(quiet.woken(), 1, "it needs none");
        tasks[0].poll();
        assert_eq!(tasks.iter().map(Task::woken).collect::<Vec<_>>(), [2, 2, 1], "given on");
        // A dropped task passes its place on, and gets none.
        drop(tasks.remove(1));
        assert_eq!(tasks.iter().map(Task::woken).collect::<Vec<_>>(), [2, 2]);
        tasks[0].turn.waker.wake_by_ref();
        drop(tasks.remove(0));
        tasks[0].poll();
        assert_eq!((tasks[0].polled, turns.held.lock().taken), (3, 0));
    }

    #[test]
    fn who_used_less_is_let_in_first_and_new_tasks_wait_too() {
        let turns = Arc::new(Turns::with_places(1));
        let mut quiet = Task::of(&turns, &Arc::default());
        quiet.poll();
        let [busiest, busy] = [1_000, 1].map(|seconds| that_used(seconds * Duration::from_millis(20)));
        let mut first = Task::of(&turns, &busiest);
        first.poll();
        assert_eq!(first.polled, 1, "the place was free");
        first.turn.waker.wake_by_ref();
        let mut tasks = [Task::of(&turns, &busiest), Task::of(&turns, &busy)];
        tasks.iter_mut().for_each(Task::poll);
        assert_eq!(tasks.each_ref().map(|task| task.polled), [0, 0], "it is taken");
        first.poll();
        assert_eq!(tasks.each_ref().map(Task::woken), [0, 1]);
        // A task that is polled for another reason does not lose its turn.
        tasks[0].poll();
        assert_eq!(tasks[0].polled, 1);
        tasks[1].poll();
        assert_eq!(tasks.each_ref().map(Task::woken), [1, 1]);
        tasks.iter_mut().for_each(Task::poll);
        assert_eq!(turns.held.lock().taken, 0);
    }

    /// Returns how many of 100 polls become turns for a tenant that has just read much, and for its
    /// neighbour. The runtime's clock stands still, and the allowance earns next to nothing.
    async fn turns_of_loud_and_quiet(profile: &Profile, has_neighbour: bool) -> [usize; 2] {
        let allowance = Allowance { processors: 1e-6, active_for: Duration::MAX, ..Allowance::of(2) };
        let turns = Arc::new(Turns { allowance, ..Turns::with_places(4) });
        let [mut loud, mut quiet] = [1, 17].map(|id| Task::of(&turns, &Arc::new(TenantUse::of(TenantId(id)))));
        drop(loud.turn.woken.used.begin_request(profile).await.unwrap());
        if has_neighbour {
            Task::of(&turns, &quiet.turn.woken.used).poll();
        }
        turns.charge_read(&loud.turn.woken.used, Duration::from_secs(1));
        for _ in 0..100 {
            loud.poll();
            if has_neighbour {
                quiet.poll();
            }
        }
        let counted = [loud.polled, quiet.polled];
        assert_eq!(loud.turn.woken.used.rests(), u64::from(loud.polled == 0));
        drop(quiet);
        tokio::time::advance(Duration::from_millis(50)).await;
        loud.poll();
        assert_eq!(loud.polled, counted[0] + 1, "every rest ends");
        counted
    }

    #[tokio::test(start_paused = true)]
    async fn a_loud_tenant_rests_beside_a_quiet_one_unless_an_operator_has_lifted_a_rate() {
        assert_eq!(turns_of_loud_and_quiet(&Profile::default(), true).await, [0, 100]);
        assert_eq!(turns_of_loud_and_quiet(&Profile::default(), false).await, [100, 0]);
        for (limit, value, turns) in
            [(Limit::RequestsPerSecond, 0, 100), (Limit::ResponseBytesPerSecond, 1 << 20, 0), (Limit::Watchers, 5, 0)]
        {
            let mut profile = Profile::default();
            profile.limits.set(limit, Some(value));
            assert_eq!(turns_of_loud_and_quiet(&profile, true).await, [turns, 100], "{limit:?}");
        }
    }

    /// Returns whether tenant 1 waits once it has written 100 MiB, if this neighbour has written.
    fn is_flood_paced(neighbour: Option<(u32, usize)>, profile: &Profile) -> bool {
        let (turns, flood) = (Turns::with_places(4), TenantUse::of(TenantId(1)));
        flood.pace.follow(profile);
        for (id, bytes) in [(1, 100 << 20)].into_iter().chain(neighbour) {
            let cost =
                WriteCost { tenant: TenantId(id), bytes, writes: 1, apply_time: Duration::ZERO, is_reclaim: false };
            turns.charge_writes(&[cost], turns.started);
        }
        turns.paces_write(&flood, 1 << 20, turns.started)
    }

    #[test]
    fn a_flood_of_writes_waits_only_beside_a_modest_tenant() {
        let mut profile = Profile::default();
        assert!(is_flood_paced(Some((2, 100)), &profile));
        assert!(is_flood_paced(Some((17, 100)), &profile));
        assert!(!is_flood_paced(None, &profile));
        assert!(!is_flood_paced(Some((2, 100 << 20)), &profile), "another flood");

        profile.limits.set(Limit::RequestsPerSecond, Some(0));
        assert!(!is_flood_paced(Some((2, 100)), &profile));
    }

    #[test]
    fn tenants_that_begin_at_once_share_one_burst_of_large_writes() {
        let turns = Turns::with_places(4);
        let [quiet, tenants @ ..] = [1, 2, 3, 4, 5].map(|id| TenantUse::of(TenantId(id)));
        assert!(!turns.paces_write(&quiet, 2_000, turns.started));

        let passes = |used: &&TenantUse| !turns.paces_write(used, 100_000, turns.started);
        let unpaced: Vec<_> = tenants.iter().filter(passes).map(|used| turns.count_unpaced(used, 100_000)).collect();
        assert_eq!(unpaced.len(), 2);
        assert!(!turns.paces_write(&quiet, 20_000, turns.started));
    }

    #[tokio::test]
    async fn a_read_is_charged_even_if_its_client_has_gone() {
        let test = TestCell::open().await;
        let used = Arc::new(TenantUse::of(TenantId(1)));
        let tenant = test.tenant("other").charged_to(Arc::clone(&used));
        let [(begin, begun), (leave, left), (result, dropped)] = [(); 3].map(|()| oneshot::channel::<()>());
        let read = tenant.read(move |_| {
            begin.send(()).unwrap();
            left.blocking_recv().unwrap();
            result
        });
        tokio::select! {
            _ = read => panic!("the read has not waited"),
            _ = begun => {}
        }
        leave.send(()).unwrap();
        dropped.await.unwrap_err();
        assert!(used.pace.was_charged());
        test.cell().stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn every_task_comes_to_its_end() {
        let turns = Arc::new(Turns::with_places(1));
        let tenants =
            [that_used(Duration::ZERO), that_used(Duration::from_secs(10)), that_used(Duration::from_secs(1_000))];
        let tasks = (0..300).map(|number: usize| {
            let task = async move {
                for _ in 0..100 {
                    tokio::task::yield_now().await;
                }
                number
            };
            tokio::spawn(fairly(Arc::clone(&turns), Arc::clone(&tenants[number % 3]), None, task))
        });
        for (number, task) in tasks.enumerate().collect::<Vec<_>>() {
            if number % 10 == 9 {
                task.abort();
            } else {
                assert_eq!(task.await.unwrap(), number);
            }
        }
        let mut held = turns.held.lock();
        while held.taken > 0 {
            // An aborted task is dropped on its own thread.
            parking_lot::MutexGuard::unlocked(&mut held, std::thread::yield_now);
        }
        assert!(held.waiting.iter().all(VecDeque::is_empty));
        assert!(tenants[0].cpu() > Duration::ZERO);
    }
}
