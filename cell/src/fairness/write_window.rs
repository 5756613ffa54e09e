//! Where writes wait before they are proposed (docs/design/fairness.md, "The pace of writes").
//!
//! All tenants share one log and one `apply`. A write that is in the log cannot be overtaken, so
//! fair lanes alone would leave a quiet write behind megabytes of a flood. Therefore all noisy
//! writers share one *window* of writes that are under way:
//!
//! - The window grows while its writes take at most twice as long as the fastest one did. So it is
//!   small on a fast disk, and large where a write mostly waits for other members.
//! - A pause follows each write, in proportion to its time and to its part of the window. So many
//!   quiet writes find the log idle.
//! - A large write also waits while the engine flushes (`flush_wait.rs`).
//!
//! The window's writes also show the [`Speed`] of the cell's bottleneck, be it the processors, a
//! disk or a link. That speed decides who is a noisy writer (`write_pace.rs`).
//!
//! What must hold: noisy writers take turns, however many writes each has waiting. A tenant's small
//! writes, such as the renewals of its leases, never queue behind its own large ones.

use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_storage::{Command, TxnOp, TxnRequest};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::fairness::flush_wait::{FlushWait, Flushes};
use crate::fairness::open_writes::{OpenWrite, OpenWrites};
use crate::fairness::write_speed::{MeasuredSpeed, Speed};

/// The least and the largest window. A write that is larger than the window goes alone.
const WINDOW_BYTES_MIN: f64 = (64 << 10) as f64;
const WINDOW_BYTES_MAX: f64 = (512 << 10) as f64;

/// A write takes the part of these permits that its bytes are of the window.
const PERMITS: u32 = 1 << 16;

/// What each write counts beside its bytes.
const WRITE_BYTES: usize = 1 << 10;

/// A write of more bytes is *large*.
const SMALL_BYTES_MAX: usize = 4 << 10;

/// Bytes of one tenant's large writes that are under way, even if it is alone. That keeps the log
/// busy. And the tenant's lane takes so much from each of three members, so it refuses nothing.
const LARGE_BYTES_MAX: u32 = 5 << 20;

/// How much a whole window of writes changes its size, if they were slow and if they were fast.
const SHRINKING: f64 = 0.2;
const GROWTH: f64 = 0.1;

/// Time after which the window begins small again, because the disk or the leader may have changed.
const FASTEST_KEPT_FOR: Duration = Duration::from_secs(10);

/// The size of a write whose pause is as long as its work.
const EVEN_PAUSE_BYTES: f64 = (32 << 10) as f64;

/// Most time of a write that counts. A write that took longer has met an election or a stall.
const WORK_MAX: Duration = Duration::from_millis(200);

/// The precision of timers. The next pause makes up for a timer that was so late.
const TIMER_STEP: Duration = Duration::from_millis(2);

/// The window of all noisy writers of a member.
#[derive(Debug)]
pub(crate) struct WriteWindow {
    permits: Semaphore,
    pace: Mutex<Pace>,
    flush_wait: FlushWait,
    open: OpenWrites,
    speed: MeasuredSpeed,
}

#[derive(Debug)]
struct Pace {
    window_bytes: f64,
    /// The time of the fastest write since `began_at`.
    fastest: Duration,
    began_at: Instant,
    paused_until: Instant,
}

/// One tenant's waiting writes. The budget of requests bounds them.
#[derive(Debug, Default)]
pub(crate) struct WriteLines {
    /// The small writes that this member has proposed without the window.
    pub(super) unpaced_small: OpenWrites,
    lines: OnceLock<Box<Lines>>,
}

#[derive(Debug)]
struct Lines {
    large_bytes: Semaphore,
    /// Each lets one window of writes go on to the common window.
    small_to_window: Semaphore,
    large_to_window: Semaphore,
}

impl WriteLines {
    /// Returns whether a write of this length must pass [`WriteLines::admit_large`].
    pub(crate) fn is_large(bytes: usize) -> bool {
        bytes > SMALL_BYTES_MAX
    }

    /// Waits until the tenant has few enough large writes under way.
    pub(crate) async fn admit_large(&self, bytes: usize) -> SemaphorePermit<'_> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(LARGE_BYTES_MAX);
        self.lines().large_bytes.acquire_many(bytes).await.expect("a line is never closed")
    }

    fn lines(&self) -> &Lines {
        self.lines.get_or_init(|| {
            Box::new(Lines {
                large_bytes: Semaphore::new(LARGE_BYTES_MAX as usize),
                small_to_window: Semaphore::new(PERMITS as usize),
                large_to_window: Semaphore::new(PERMITS as usize),
            })
        })
    }
}

impl Default for WriteWindow {
    fn default() -> Self {
        WriteWindow {
            permits: Semaphore::new(PERMITS as usize),
            pace: Mutex::new(Pace::begin(Instant::now())),
            flush_wait: FlushWait::default(),
            open: OpenWrites::default(),
            speed: MeasuredSpeed::default(),
        }
    }
}

impl WriteWindow {
    /// Waits until a noisy write of this length and cost may be proposed.
    pub(crate) async fn enter<'a>(
        &'a self,
        lines: &'a WriteLines,
        bytes: usize,
        cost_bytes: usize,
        engine: &impl Flushes,
    ) -> InWindow<'a> {
        let lines = lines.lines();
        let is_large = WriteLines::is_large(cost_bytes);
        let line = if is_large { &lines.large_to_window } else { &lines.small_to_window };
        let share = self.pace.lock().share_of(cost_bytes);
        #[expect(clippy::cast_possible_truncation, reason = "the share is at most 1")]
        let permits = (share * f64::from(PERMITS)) as u32;

        let of_line = line.acquire_many(permits).await.expect("a line is never closed");
        let of_window = self.permits.acquire_many(permits).await.expect("the window is never closed");

        // Writes that end meanwhile make the pause longer.
        while let Some(end) = self.end_of_pause() {
            tokio::time::sleep_until(end).await;
        }

        if is_large {
            self.flush_wait.wait(engine).await;
        }

        InWindow {
            window: self,
            share,
            cycle: cycle_of(cost_bytes),
            _open: self.open.count(bytes),
            open_bytes: self.open.bytes(),
            entered_at: Instant::now(),
            _of_window: of_window,
            _of_line: of_line,
        }
    }

    pub(super) fn speed(&self, now: std::time::Instant) -> Speed {
        self.speed.at(now)
    }

    fn end_of_pause(&self) -> Option<Instant> {
        let end = self.pace.lock().paused_until;
        if end > Instant::now() { Some(end) } else { None }
    }
}

/// Returns what the further operations of a txn count. A txn of a hundred small puts holds up a
/// quiet write for about as long as a hundred single puts.
pub(crate) fn further_operations_bytes(command: &Command) -> usize {
    let Command::Txn(txn) = command else { return 0 };
    operations_of(txn).saturating_sub(1) * WRITE_BYTES
}

/// Returns the operations of the longer branch.
fn operations_of(txn: &TxnRequest) -> usize {
    let of_one = |operation: &TxnOp| if let TxnOp::Txn(inner) = operation { operations_of(inner) } else { 1 };
    let of_success: usize = txn.success.iter().map(of_one).sum();
    let of_failure: usize = txn.failure.iter().map(of_one).sum();
    of_success.max(of_failure)
}

/// Returns the time from one window of such writes to the next, in times that the window took.
///
/// Larger writes make better use of their time, so they pause longer. The pause is a third of the
/// work at 256 B, and three times the work at 1 MB. So a flood keeps about a quarter of its speed.
fn cycle_of(cost_bytes: usize) -> f64 {
    let counted_bytes = cost_bytes.saturating_add(WRITE_BYTES) as f64;
    1.0 + (counted_bytes / EVEN_PAUSE_BYTES).cbrt()
}

impl Pace {
    fn begin(now: Instant) -> Self {
        Pace { window_bytes: WINDOW_BYTES_MIN, fastest: Duration::MAX, began_at: now, paused_until: now }
    }

    fn share_of(&self, cost_bytes: usize) -> f64 {
        (cost_bytes.saturating_add(WRITE_BYTES) as f64 / self.window_bytes).min(1.0)
    }

    /// Learns from a write that has ended, and begins its pause.
    fn after_write(&mut self, share: f64, cycle: f64, entered_at: Instant, now: Instant) {
        if now >= self.began_at + FASTEST_KEPT_FOR {
            *self = Pace::begin(now);
        }

        let work = (now - entered_at).min(WORK_MAX);
        self.fastest = self.fastest.min(work);
        let change = if work > 2 * self.fastest { -SHRINKING } else { GROWTH };
        self.window_bytes = (self.window_bytes * (1.0 + change * share)).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);

        let from = self.paused_until.max(entered_at - TIMER_STEP);
        self.paused_until = from + work.mul_f64(cycle * share);
    }
}

/// A noisy write that is under way. Dropping it begins its pause.
pub(crate) struct InWindow<'a> {
    window: &'a WriteWindow,
    /// The part of the window that the write has.
    share: f64,
    cycle: f64,
    /// The bytes that share the write's time, its own included.
    open_bytes: usize,
    entered_at: Instant,
    _open: OpenWrite<'a>,
    _of_window: SemaphorePermit<'a>,
    _of_line: SemaphorePermit<'a>,
}

impl Drop for InWindow<'_> {
    fn drop(&mut self) {
        let now = Instant::now();
        self.window.pace.lock().after_write(self.share, self.cycle, self.entered_at, now);

        // Fewer bytes show only the time of a sync and of a round trip.
        if self.open_bytes as f64 >= WINDOW_BYTES_MIN / 2.0 {
            let seen = Speed::of(self.open_bytes as f64, now - self.entered_at);
            self.window.speed.learn(seen, self.share, now.into_std());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;
    use crate::fairness::flush_wait::tests::Flushing;

    const MIB: usize = 1 << 20;
    const STEP: Duration = Duration::from_millis(10);

    /// Sends these writes at once, each a tenant and its bytes. Returns them in the order in which
    /// they were proposed, each with the bytes that were under way then.
    async fn flood(writes: &[(usize, usize)], time_of: fn(usize) -> Duration) -> Vec<(usize, usize, usize)> {
        let (window, lines) = (WriteWindow::default(), <[WriteLines; 3]>::default());
        let (under_way, proposed) = (Cell::new(0), RefCell::new(Vec::new()));
        let write = async |&(tenant, bytes): &(usize, usize)| {
            let _in_window = window.enter(&lines[tenant], bytes, bytes, &Flushing::during(Duration::ZERO)).await;
            under_way.update(|under_way| under_way + bytes);
            proposed.borrow_mut().push((tenant, bytes, under_way.get()));
            sleep(time_of(under_way.get())).await;
            under_way.update(|under_way| under_way - bytes);
        };
        join_all(writes.iter().map(write)).await;
        proposed.take()
    }

    #[test]
    fn each_operation_of_a_txn_counts_as_a_write() {
        let put = TxnOp::Put(tenure_storage::PutRequest::new("k", "v"));
        let txn = |success, failure| TxnRequest { compares: Vec::new(), success, failure };
        let counted = |txn| further_operations_bytes(&Command::Txn(txn));

        assert_eq!(counted(txn(vec![put.clone()], vec![put.clone()])), 0, "a kube-apiserver's update");
        let inner = TxnOp::Txn(txn(Vec::new(), vec![put.clone(); 99]));
        assert_eq!(counted(txn(vec![put, inner], Vec::new())), 99 * WRITE_BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn floods_take_turns_and_leave_the_log_idle_for_most_of_the_time() {
        let began = Instant::now();
        let proposed = flood(&[&[(0, MIB); 20][..], &[(1, MIB); 4], &[(2, MIB); 4]].concat(), |_| STEP).await;

        assert!(proposed.iter().all(|(_, _, under_way)| *under_way == MIB));
        assert!(proposed[14..].iter().all(|(tenant, ..)| *tenant == 0), "{proposed:?}");
        assert!((28 * 2 * STEP..28 * 5 * STEP).contains(&began.elapsed()), "{:?}", began.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_heartbeat_passes_its_own_tenants_flood() {
        let proposed = flood(&[&[(0, MIB); 20][..], &[(0, 500)]].concat(), |_| STEP).await;
        assert!(proposed[..3].iter().any(|(_, bytes, _)| *bytes == 500), "{proposed:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_large_write_waits_for_a_flush() {
        let (window, lines, began) = (WriteWindow::default(), WriteLines::default(), Instant::now());
        let engine = Flushing::during(STEP);
        drop(window.enter(&lines, 500, 500, &engine).await);
        assert_eq!(began.elapsed(), Duration::ZERO);

        drop(window.enter(&lines, MIB, MIB, &engine).await);
        assert!(!engine.is_flushing());
    }

    #[tokio::test(start_paused = true)]
    async fn only_real_bytes_in_a_filled_window_show_the_speed() {
        let has_learned = async |bytes: usize, cost_bytes: usize| {
            let (window, lines) = (WriteWindow::default(), WriteLines::default());
            let before = window.speed(Instant::now().into_std());
            let in_window = window.enter(&lines, bytes, cost_bytes, &Flushing::during(Duration::ZERO)).await;
            sleep(STEP).await;
            drop(in_window);
            window.speed(Instant::now().into_std()) != before
        };
        assert!(has_learned(MIB, MIB).await);
        assert!(!has_learned(20_000, 20_000).await, "one pod");
        assert!(!has_learned(100, MIB).await, "a delete of a range");
    }

    #[test]
    fn the_window_grows_only_while_that_does_not_slow_its_writes() {
        let settled_kib = |time_of: fn(f64) -> Duration| {
            let now = Instant::now();
            let mut pace = Pace::begin(now);
            (0..100).for_each(|_| pace.after_write(1.0, 2.0, now, now + time_of(pace.window_bytes)));
            pace.window_bytes / 1024.0
        };
        assert_eq!(settled_kib(|_| STEP), 512.0, "a far leader");
        assert!(settled_kib(|bytes| STEP.mul_f64(bytes / WINDOW_BYTES_MIN)) < 150.0, "a slow disk");
    }
}
