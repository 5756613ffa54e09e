//! Internal. What one tenant has waited for at this member, since its start.
//!
//! - The time of its slow calls, by [`Phase`]. Fast calls are left out, so that they cost nothing
//!   here and cannot hide the slow ones.
//! - The time for which the member has held it back on purpose, by [`Hold`].
//! - How far each of its watch streams lags.
//! - Its last list that came near the largest response.
//!
//! `tenurectl top TENANT` works out the cause from these (`provisioner/src/fleet/slowness`).
//!
//! What must hold: a lag is computed by whoever asks, because nothing polls a stream whose client
//! does not read.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A call is slow from this time on. A write on a cloud's disks in three zones takes a fifth of it.
pub const SLOW_CALL: Duration = Duration::from_millis(50);

/// Time for which a large list is remembered.
const LIST_REMEMBERED: Duration = Duration::from_secs(3_600);

/// A part of a call. The parts do not overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Waits for the tenant's limits and for its turn, and receives the request.
    Queue,
    Confirm,
    /// Reads few keys.
    Read,
    /// Reads many keys, or many bytes.
    List,
    Commit,
}

impl Phase {
    pub const ALL: [Phase; 5] = [Phase::Queue, Phase::Confirm, Phase::Read, Phase::List, Phase::Commit];

    /// Returns the value of the metric's label.
    pub fn name(self) -> &'static str {
        match self {
            Phase::Queue => "queue",
            Phase::Confirm => "confirm",
            Phase::Read => "read",
            Phase::List => "list",
            Phase::Commit => "commit",
        }
    }
}

/// What holds a tenant back on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// One of the tenant's rates.
    Limit,
    /// The tenant is noisy beside modest ones.
    Pace,
    /// The engine's compactions are behind.
    Engine,
}

impl Hold {
    pub const ALL: [Hold; 3] = [Hold::Limit, Hold::Pace, Hold::Engine];

    /// Returns the value of the metric's label.
    pub fn name(self) -> &'static str {
        match self {
            Hold::Limit => "limit",
            Hold::Pace => "pace",
            Hold::Engine => "engine",
        }
    }
}

/// A range without a limit, whose response came near the largest one.
#[derive(Clone, Debug)]
pub struct LargeList {
    /// The first key, as it may be printed.
    pub key: String,
    /// Above `bytes_max` the range was refused.
    pub bytes: usize,
    pub bytes_max: usize,
}

#[derive(Debug, Default)]
struct TimeSum(AtomicU64);

impl TimeSum {
    fn add(&self, time: Duration) {
        self.0.fetch_add(micros(time), Ordering::Relaxed);
    }

    fn get(&self) -> Duration {
        Duration::from_micros(self.0.load(Ordering::Relaxed))
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[derive(Debug, Default)]
pub struct Waits {
    slow_calls: AtomicU64,
    slow_time: TimeSum,
    phases: [TimeSum; Phase::ALL.len()],
    holds: [TimeSum; Hold::ALL.len()],
    /// By the address of each. The tenant's limit on streams bounds them.
    watches: Mutex<BTreeMap<usize, Arc<WatchLag>>>,
    large_list: Mutex<Option<(Instant, LargeList)>>,
}

impl Waits {
    /// Counts a call that took at least [`SLOW_CALL`].
    pub fn count_slow_call(&self, took: Duration) {
        self.slow_calls.fetch_add(1, Ordering::Relaxed);
        self.slow_time.add(took);
    }

    /// Returns the number of slow calls, and their time.
    pub fn slow_calls(&self) -> (u64, Duration) {
        (self.slow_calls.load(Ordering::Relaxed), self.slow_time.get())
    }

    pub fn spend(&self, phase: Phase, time: Duration) {
        self.phases[phase as usize].add(time);
    }

    pub fn spent_in(&self, phase: Phase) -> Duration {
        self.phases[phase as usize].get()
    }

    pub fn hold(&self, hold: Hold, time: Duration) {
        self.holds[hold as usize].add(time);
    }

    /// Counts the time until the result is dropped, so also that of a wait which is given up.
    pub(crate) fn holding(&self, hold: Hold) -> Holding<'_> {
        Holding { waits: self, hold, since: tokio::time::Instant::now() }
    }

    pub fn held_by(&self, hold: Hold) -> Duration {
        self.holds[hold as usize].get()
    }

    /// Remembers a list. Returns whether no other was remembered.
    pub fn note_large_list(&self, list: LargeList) -> bool {
        let is_first = self.large_list().is_none();
        *self.large_list.lock() = Some((Instant::now(), list));
        is_first
    }

    pub fn large_list(&self) -> Option<LargeList> {
        let noted = self.large_list.lock();
        noted.as_ref().filter(|(at, _)| at.elapsed() < LIST_REMEMBERED).map(|(_, list)| list.clone())
    }

    pub fn add_watch(&self, lag: &Arc<WatchLag>) {
        self.watches.lock().insert(Arc::as_ptr(lag).addr(), Arc::clone(lag));
    }

    pub fn remove_watch(&self, lag: &Arc<WatchLag>) {
        self.watches.lock().remove(&Arc::as_ptr(lag).addr());
    }

    pub fn most_lagging_watch(&self) -> Option<LaggingWatch> {
        self.watches.lock().values().filter_map(|watch| watch.now()).max_by_key(|watch| watch.lag)
    }
}

/// See [`Waits::holding`].
pub(crate) struct Holding<'a> {
    waits: &'a Waits,
    hold: Hold,
    since: tokio::time::Instant,
}

impl Drop for Holding<'_> {
    fn drop(&mut self) {
        self.waits.hold(self.hold, self.since.elapsed());
    }
}

/// Since when a watch stream has had something to send, without a break.
#[derive(Debug)]
pub struct WatchLag {
    host: Option<IpAddr>,
    /// By [`clock_us`]. 0: the stream has sent everything.
    since_us: AtomicU64,
    /// The connection has asked for a message, and the stream has none ready.
    is_asked: AtomicBool,
}

/// A watch stream that has something to send.
#[derive(Clone, Copy, Debug)]
pub struct LaggingWatch {
    pub lag: Duration,
    /// The client takes nothing. Otherwise the member is late.
    pub is_unread: bool,
    pub host: Option<IpAddr>,
}

impl WatchLag {
    /// `host` is the client's.
    pub fn new(host: Option<IpAddr>) -> Self {
        WatchLag { host, since_us: AtomicU64::new(0), is_asked: AtomicBool::new(false) }
    }

    /// Notes that the stream has something to send.
    pub fn note_work(&self) {
        if self.since_us.load(Ordering::Relaxed) == 0 {
            self.since_us.store(clock_us(), Ordering::Relaxed);
        }
    }

    /// Notes that the connection has taken a message.
    pub fn note_taken(&self) {
        self.is_asked.store(false, Ordering::Relaxed);
    }

    /// Notes that the connection would take a message, which the member has yet to read.
    pub fn note_late(&self) {
        self.note_work();
        self.is_asked.store(true, Ordering::Relaxed);
    }

    /// Notes that the stream has sent everything.
    pub fn note_done(&self) {
        self.since_us.store(0, Ordering::Relaxed);
        self.note_taken();
    }

    fn now(&self) -> Option<LaggingWatch> {
        let since_us = self.since_us.load(Ordering::Relaxed);
        if since_us == 0 {
            return None;
        }

        let lag = Duration::from_micros(clock_us().saturating_sub(since_us));
        Some(LaggingWatch { lag, is_unread: !self.is_asked.load(Ordering::Relaxed), host: self.host })
    }
}

/// Returns the microseconds since the first call, from 1 on.
fn clock_us() -> u64 {
    static ZERO: LazyLock<Instant> = LazyLock::new(Instant::now);
    micros(ZERO.elapsed()).saturating_add(1)
}
