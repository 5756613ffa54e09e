//! The threads on which large reads run.
//!
//! A range over many keys, a hash or a replay of history may take seconds of disk and processor
//! time. On the threads that serve connections it would hold up everybody's small requests. Without
//! a limit, one tenant's lists would take the whole machine. So these reads run here, on a fixed
//! number of threads, and tenants share the pool fairly:
//!
//! - The next read is one of the tenant that has had the least thread time, not the one that came
//!   first. The cost of a read is known when it has ended, so it is charged then (start-time fair
//!   queueing, Goyal, Vin and Cheng 1996). Each tenant has a *tag*, which is the thread time that
//!   it has had. A tenant that was idle starts at the tag of the others. Time is charged and not
//!   bytes, because a count of a million keys returns ten bytes.
//! - One tenant may run reads on half of the threads. While there are other, modest tenants
//!   (`task_turns.rs`), it may run only as many as half of the processors, because every other
//!   thread of this member needs those too.
//! - One tenant may have `TENANT_QUEUED_MAX` reads waiting, and all together `QUEUED_MAX`. At
//!   either limit the next read is refused with [`CellError::TooManyRequests`]. A tenant's limit is
//!   far below the common one, so that is only reached by many tenants together.
//!
//! A read whose caller has gone is dropped if it has not begun. Once it runs, it runs to its end.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use parking_lot::{Condvar, Mutex};
use tenure_storage::TenantId;
use tenure_tasks::Supervisor;
use tokio::sync::oneshot;

use crate::error::CellError;
use crate::fairness::memory::usable_processors;
use crate::fairness::task_turns::Turns;
use crate::fairness::thread_priority::{READING, step_back};

/// Reads of one tenant that may wait for a thread. The next one is refused.
pub(crate) const TENANT_QUEUED_MAX: usize = 1_000;

/// Reads of all tenants that may wait for a thread. The next one is refused.
pub(crate) const QUEUED_MAX: usize = 20_000;

/// Charged for each read in addition to its time: the cost of handing it to a thread.
const READ_OVERHEAD_NS: u64 = 20_000;

const _: () = assert!(TENANT_QUEUED_MAX * 10 <= QUEUED_MAX, "one tenant does not fill the queue of all");

/// The pool. Dropping it lets running reads end, and drops the waiting ones.
pub(crate) struct ReadPool {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    queue: Mutex<Queue>,
    /// Notified when a thread may find a read, and when the pool stops.
    work: Condvar,
    turns: Arc<Turns>,
    /// Reads of one tenant that may run at the same time.
    tenant_running_max: usize,
    /// The same while there are other, modest tenants.
    tenant_running_beside_quiet_max: usize,
}

#[derive(Default)]
struct Queue {
    /// Tenants with reads that wait or run, and tenants in debt.
    tenants: HashMap<TenantId, TenantReads>,
    /// Turns of the tenants that have reads waiting and may start one now. The tenant with the
    /// smallest tag is first; among equal ones, the one that has waited longest.
    turns: BTreeSet<Turn>,
    /// Idle tenants whose tag the clock has not reached. If they were forgotten, a tenant that asks
    /// for one large read after the other would never pay for any.
    debtors: BTreeSet<(u64, TenantId)>,
    /// The largest tag of a read that was started. Tenants that were idle start there.
    clock_ns: u64,
    turns_given: u64,
    queued: usize,
    stopping: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    tag_ns: u64,
    number: u64,
    tenant: TenantId,
}

#[derive(Default)]
struct TenantReads {
    waiting: VecDeque<Job>,
    running: usize,
    /// Thread time that the tenant has been charged: see the module's essay.
    tag_ns: u64,
    /// The tenant's entry in `Queue::turns`, if it has one.
    turn: Option<Turn>,
}

impl TenantReads {
    fn is_idle(&self) -> bool {
        self.running == 0 && self.waiting.is_empty()
    }
}

/// Runs the read and returns its cost.
type Job = Box<dyn FnOnce() -> u64 + Send>;

impl ReadPool {
    /// Starts two threads for each processor, from 4 to 64 in all. There are more threads than
    /// processors because some wait for the disk. `threads_max` lowers the number.
    ///
    /// # Errors
    /// If the system does not provide the threads.
    pub(crate) fn for_this_machine(
        threads_max: Option<usize>,
        turns: Arc<Turns>,
        supervisor: &Supervisor,
    ) -> std::io::Result<Self> {
        let processors = usable_processors();
        let threads = (2 * processors).clamp(4, 64).min(threads_max.unwrap_or(usize::MAX));
        ReadPool::new(threads, processors / 2, turns, supervisor)
    }

    fn new(threads: usize, beside_quiet: usize, turns: Arc<Turns>, supervisor: &Supervisor) -> std::io::Result<Self> {
        let tenant_running_max = (threads / 2).max(1);
        let shared = Arc::new(Shared {
            queue: Mutex::default(),
            work: Condvar::new(),
            turns,
            tenant_running_max,
            tenant_running_beside_quiet_max: beside_quiet.clamp(1, tenant_running_max),
        });
        let mut pool = ReadPool { shared, threads: Vec::with_capacity(threads) };
        for number in 0..threads {
            let shared = Arc::clone(&pool.shared);
            let run = move || {
                step_back(READING);
                shared.run();
            };
            pool.threads.push(supervisor.needed_thread(&format!("read-{number}"), run)?);
        }
        Ok(pool)
    }

    /// Runs `read` on a thread of the pool.
    ///
    /// # Errors
    /// [`CellError::TooManyRequests`] at the pool's limits; [`CellError::Stopped`] if the pool
    /// stops or `read` panics.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        tenant: TenantId,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, CellError> {
        let (reply, answer) = oneshot::channel();
        let job = Box::new(move || {
            let began = Instant::now();
            if !reply.is_closed() {
                // The caller may have gone just now.
                let _ = reply.send(read());
            }
            u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX)
        });
        self.shared.enqueue(tenant, job)?;
        answer.await.map_err(|_| CellError::Stopped)
    }
}

impl Drop for ReadPool {
    fn drop(&mut self) {
        let mut queue = self.shared.queue.lock();
        queue.stopping = true;
        let waiting = std::mem::take(&mut queue.tenants);
        drop(queue);
        self.shared.work.notify_all();
        drop(waiting);
        let own = std::thread::current().id();
        for thread in self.threads.drain(..) {
            // The last owner of the pool may be one of its own reads.
            if thread.thread().id() != own {
                let _ = thread.join();
            }
        }
    }
}

impl Shared {
    fn enqueue(&self, tenant: TenantId, job: Job) -> Result<(), CellError> {
        let mut queue = self.queue.lock();
        if queue.stopping {
            return Err(CellError::Stopped);
        }
        if queue.queued >= QUEUED_MAX {
            return Err(CellError::TooManyRequests);
        }
        let waiting = queue.tenants.get(&tenant).map_or(0, |reads| reads.waiting.len());
        if waiting >= TENANT_QUEUED_MAX {
            return Err(CellError::TooManyRequests);
        }
        if queue.push(tenant, job, self.running_max(tenant)) {
            drop(queue);
            self.work.notify_one();
        }
        Ok(())
    }

    fn run(&self) {
        while let Some((tenant, job)) = self.next() {
            let cost_ns = tenure_tasks::catch("read", job).unwrap_or_else(|_| {
                tracing::error!(%tenant, "a read panicked");
                0
            });
            let running_max = self.running_max(tenant);
            self.queue.lock().finish(tenant, cost_ns, running_max);
        }
    }

    /// Returns how many reads of a tenant may run now.
    fn running_max(&self, tenant: TenantId) -> usize {
        if self.turns.has_modest_beside(tenant, Instant::now()) {
            self.tenant_running_beside_quiet_max
        } else {
            self.tenant_running_max
        }
    }

    /// Waits for the next read; returns `None` when the pool stops.
    fn next(&self) -> Option<(TenantId, Job)> {
        let mut queue = self.queue.lock();
        loop {
            if queue.stopping {
                return None;
            }
            if let Some(next) = queue.start_next(|tenant| self.running_max(tenant)) {
                if !queue.turns.is_empty() {
                    self.work.notify_one();
                }
                return Some(next);
            }
            self.work.wait(&mut queue);
        }
    }
}

impl Queue {
    /// Adds a read. Returns whether the tenant may start it as soon as there is a thread.
    fn push(&mut self, tenant: TenantId, job: Job, tenant_running_max: usize) -> bool {
        let clock_ns = self.clock_ns;
        let reads =
            self.tenants.entry(tenant).or_insert_with(|| TenantReads { tag_ns: clock_ns, ..Default::default() });
        if reads.is_idle() {
            self.debtors.remove(&(reads.tag_ns, tenant));
        }
        reads.waiting.push_back(job);
        let gets_turn = reads.turn.is_none() && reads.running < tenant_running_max;
        self.queued += 1;
        if gets_turn {
            self.give_turn(tenant);
        }
        gets_turn
    }

    /// Adds a turn for the tenant. A tenant has one turn if it has reads waiting and may start one.
    ///
    /// The number of reads that may run can drop in between. Then the tenant loses its turn when it
    /// comes up, and gets a new one with the next read that arrives or ends.
    fn give_turn(&mut self, tenant: TenantId) {
        let Some(reads) = self.tenants.get_mut(&tenant) else { return };
        reads.tag_ns = reads.tag_ns.max(self.clock_ns);
        self.turns_given += 1;
        let turn = Turn { tag_ns: reads.tag_ns, number: self.turns_given, tenant };
        assert!(reads.turn.replace(turn).is_none(), "one turn at a time");
        self.turns.insert(turn);
    }

    fn start_next(&mut self, running_max: impl Fn(TenantId) -> usize) -> Option<(TenantId, Job)> {
        let (tag_ns, tenant, reads) = loop {
            let Turn { tag_ns, tenant, .. } = self.turns.pop_first()?;
            let reads = self.tenants.get_mut(&tenant)?;
            reads.turn = None;
            if reads.running < running_max(tenant) {
                break (tag_ns, tenant, reads);
            }
        };
        let job = reads.waiting.pop_front()?;
        reads.running += 1;
        self.queued -= 1;
        self.clock_ns = self.clock_ns.max(tag_ns);
        if !reads.waiting.is_empty() && reads.running < running_max(tenant) {
            self.give_turn(tenant);
        }
        while let Some((tag_ns, debtor)) = self.debtors.first().copied()
            && tag_ns <= self.clock_ns
        {
            self.debtors.remove(&(tag_ns, debtor));
            self.tenants.remove(&debtor);
        }
        Some((tenant, job))
    }

    fn finish(&mut self, tenant: TenantId, cost_ns: u64, tenant_running_max: usize) {
        let Some(reads) = self.tenants.get_mut(&tenant) else { return };
        reads.running -= 1;
        reads.tag_ns = reads.tag_ns.saturating_add(READ_OVERHEAD_NS).saturating_add(cost_ns);
        if reads.is_idle() {
            self.debtors.insert((reads.tag_ns, tenant));
        }
        // The cost of the read moves the tenant back in the order. A tenant at its limit had lost
        // its turn.
        let gets_turn = reads.running < tenant_running_max && !reads.waiting.is_empty();
        if let Some(turn) = reads.turn.take() {
            self.turns.remove(&turn);
        }
        if gets_turn {
            self.give_turn(tenant);
        }
        if self.tenants.len() == self.debtors.len() {
            // No read waits or runs, so no tenant owes anything.
            *self = Queue { stopping: self.stopping, ..Queue::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const A: TenantId = TenantId(1);
    const B: TenantId = TenantId(2);

    #[tokio::test]
    async fn reads_answer() {
        let pool = pool_of(2);
        assert_eq!(pool.run(A, || 7).await.unwrap(), 7);
    }

    /// Returns a read that blocks its thread until the sender is dropped or used.
    fn blocking(gate: mpsc::Receiver<()>) -> Job {
        Box::new(move || {
            let _ = gate.recv();
            0
        })
    }

    fn pool_of(threads: usize) -> ReadPool {
        ReadPool::new(threads, 1, Arc::default(), &Supervisor::default()).unwrap()
    }

    // While other tenants are at work, a tenant reads on fewer threads. Its waiting reads must not
    // be forgotten then.
    #[test]
    fn what_may_run_may_change() {
        let mut queue = Queue::default();
        for _ in 0..5 {
            queue.push(A, Box::new(|| MS), 2);
        }
        assert!(queue.start_next(|_| 2).is_some());
        assert!(queue.start_next(|_| 1).is_none(), "A may run only one read now");
        queue.push(A, Box::new(|| MS), 2);
        assert!(queue.start_next(|_| 2).is_some(), "A may run two reads again");
        queue.finish(A, MS, 1);
        assert!(queue.start_next(|_| 1).is_none(), "one of A's reads still runs");
        queue.finish(A, MS, 1);
        let mut read = 2;
        while queue.start_next(|_| 1).is_some() {
            queue.finish(A, MS, 1);
            read += 1;
        }
        assert_eq!(read, 6, "all that were asked for");
        assert!(queue.tenants.is_empty() && queue.turns.is_empty() && queue.queued == 0);
    }

    #[tokio::test]
    async fn one_tenant_leaves_threads_to_another() {
        let pool = pool_of(2);
        let mut gates = Vec::new();
        for _ in 0..10 {
            let (open, gate) = mpsc::channel();
            gates.push(open);
            pool.shared.enqueue(A, blocking(gate)).unwrap();
        }
        // All of A's reads block, and B's goes through.
        assert_eq!(pool.run(B, || "through").await.unwrap(), "through");
        drop(gates);
        assert_eq!(pool.run(A, || "after").await.unwrap(), "after");
    }

    #[tokio::test]
    async fn a_tenant_at_its_bound_is_refused_and_others_are_not() {
        let pool = pool_of(2);
        let (open, gate) = mpsc::channel::<()>();
        let (started, running) = mpsc::channel::<()>();
        pool.shared
            .enqueue(
                A,
                Box::new(move || {
                    drop(started);
                    let _ = gate.recv();
                    0
                }),
            )
            .unwrap();
        assert!(running.recv().is_err(), "running now");
        for _ in 0..TENANT_QUEUED_MAX {
            pool.shared.enqueue(A, Box::new(|| 0)).unwrap();
        }
        assert!(matches!(pool.run(A, || ()).await, Err(CellError::TooManyRequests)));
        pool.run(B, || ()).await.unwrap();
        drop(open);
    }

    /// Returns the order in which one thread runs these reads, if all are there at the start. Each
    /// is given as its tenant and its cost.
    fn order_of(queue: &mut Queue, reads: &[(TenantId, u64)]) -> Vec<TenantId> {
        for (tenant, cost_ns) in reads {
            let cost_ns = *cost_ns;
            queue.push(*tenant, Box::new(move || cost_ns), 2);
        }
        let mut order = Vec::new();
        while let Some((tenant, job)) = queue.start_next(|_| 2) {
            queue.finish(tenant, job(), 2);
            order.push(tenant);
        }
        order
    }

    const MS: u64 = 1_000_000;

    #[test]
    fn tenants_take_turns() {
        let reads = [(A, MS), (A, MS), (A, MS), (B, MS), (B, MS)];
        assert_eq!(order_of(&mut Queue::default(), &reads), [A, B, A, B, A]);
    }

    // A tenant of large reads and one of small ones get the same time, not the same number of
    // reads.
    #[test]
    fn tenants_share_time() {
        let mut reads = vec![(A, 10 * MS); 3];
        reads.extend([(B, MS); 25]);
        let order = order_of(&mut Queue::default(), &reads);
        let of_b = |upto: usize| order.iter().take(upto).filter(|tenant| **tenant == B).count();
        let of_a: Vec<usize> = (0..order.len()).filter(|at| order[*at] == A).map(of_b).collect();
        assert_eq!(of_a, [0, 10, 20], "so many of B's were before each of A's: {order:?}");
    }

    // A tenant that waits for each result before it asks again owes for the last read. A new tenant
    // owes nothing and has saved nothing.
    #[test]
    fn a_tenant_pays_for_what_it_had_and_saves_nothing() {
        let mut queue = Queue::default();
        queue.push(A, Box::new(|| 10 * MS), 2);
        for _ in 0..4 {
            queue.push(B, Box::new(|| MS), 2);
        }
        let mut order = Vec::new();
        for _ in 0..4 {
            let (tenant, job) = queue.start_next(|_| 2).unwrap();
            queue.finish(tenant, job(), 2);
            order.push(tenant);
            if tenant == A {
                queue.push(A, Box::new(|| 10 * MS), 2);
            }
        }
        assert_eq!(order, [A, B, B, B]);
        let newcomer = TenantId(3);
        assert_eq!(order_of(&mut queue, &[(newcomer, MS)]), [newcomer, B, A], "it starts where the others are");
        assert!(queue.tenants.is_empty() && queue.debtors.is_empty() && queue.turns.is_empty(), "and nothing is left");
    }

    #[tokio::test]
    async fn a_panic_costs_one_answer() {
        let pool = pool_of(1);
        assert!(matches!(pool.run(A, || panic!("on purpose")).await, Err::<(), _>(CellError::Stopped)));
        assert_eq!(pool.run(A, || 7).await.unwrap(), 7);
    }

    #[tokio::test]
    async fn stopping_answers_those_who_wait() {
        let pool = pool_of(1);
        let (open, gate) = mpsc::channel();
        pool.shared.enqueue(A, blocking(gate)).unwrap();
        let shared = Arc::clone(&pool.shared);
        let (reply, answer) = oneshot::channel::<()>();
        let waits = move || {
            drop(reply);
            0
        };
        shared.enqueue(A, Box::new(waits)).unwrap();
        drop(open);
        drop(pool);
        assert!(answer.await.is_err());
        assert!(matches!(shared.enqueue(A, Box::new(|| 0)), Err(CellError::Stopped)));
    }
}
