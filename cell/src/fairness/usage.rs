//! One tenant's use of this member, and the limits on it: requests and bytes per second, open
//! requests and connections.
//!
//! Rates are token buckets that may go into debt.
//!
//! - A request takes its token when it arrives. Without one it waits for its turn, if that comes
//!   within [`WAIT_MAX`]. Otherwise it is refused and takes nothing. The refusal comes after that
//!   time, so that clients which ask again at once do not cause a flood of refusals.
//! - Bytes are taken as they arrive, when it is too late to refuse them. While a tenant is in debt,
//!   its requests are not read further. So a tenant that sends faster than it may is slowed down at
//!   its own sockets, and uses no memory here except for data that is on its way.
//! - Bytes sent to the tenant are slowed down at its sockets too
//!   (`etcd-shim/src/net/io/send_rate.rs`).
//! - Messages on streams (keep-alives, watch requests) count as requests, and slow down their
//!   stream.
//!
//! Everything here belongs to one tenant on one member. A limit that is not set costs a look-up in
//! the tenant's profile.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_storage::{Limit, Profile, TenantId};
use tokio::time::Instant;

use crate::error::CellError;
use crate::fairness::limits::limit_of;
use crate::fairness::pace::TenantPace;
use crate::fairness::recent_cpu::Recent;
use crate::fairness::waits::{Hold, Waits};
use crate::fairness::write_window::WriteLines;

/// Longest wait for a rate. After it, the client is told to try again.
pub const WAIT_MAX: Duration = Duration::from_secs(1);

/// Refused requests of one tenant that are held back at the same time. Further ones are refused at
/// once.
const REFUSALS_HELD_MAX: usize = 1_000;

/// Bytes of one tenant's writes that may wait for the engine. Its lane holds as many.
const WRITES_HELD_BYTES_MAX: u32 = 16 << 20;

/// Longest time that they wait.
const WRITE_WAIT_MAX: Duration = Duration::from_secs(4);

/// Seconds whose tokens a bucket holds after it was not used for a while.
const BURST_SECONDS: f64 = 1.0;

/// Tokens that come back at a rate.
#[derive(Debug, Default)]
pub struct Bucket {
    state: Mutex<Option<Level>>,
}

#[derive(Clone, Copy, Debug)]
struct Level {
    /// Below zero: in debt.
    tokens: f64,
    at: Instant,
}

impl Bucket {
    /// Takes tokens, if need be as a debt. Returns the time until the debt is paid.
    pub fn take(&self, amount: u64, per_second: u64, now: Instant) -> Duration {
        let mut state = self.state.lock();
        let level = Level::at(*state, per_second, now);
        let tokens = level - amount as f64;
        *state = Some(Level { tokens, at: now });
        owed_for(tokens, per_second)
    }

    /// Does the same as [`Bucket::take`], but takes nothing and returns `None` if the debt would
    /// take longer than `longest` to pay.
    pub(crate) fn try_take(&self, amount: u64, per_second: u64, longest: Duration, now: Instant) -> Option<Duration> {
        let mut state = self.state.lock();
        let tokens = Level::at(*state, per_second, now) - amount as f64;
        let wait = owed_for(tokens, per_second);
        if wait > longest {
            return None;
        }
        *state = Some(Level { tokens, at: now });
        Some(wait)
    }
}

/// Tokens that go back into their bucket if the request is cancelled.
struct UnusedTokens<'a>(&'a Bucket, u64);

impl Drop for UnusedTokens<'_> {
    fn drop(&mut self) {
        if let Some(level) = &mut *self.0.state.lock() {
            level.tokens += self.1 as f64;
        }
    }
}

impl Level {
    /// Returns the tokens at `now`, with those that have come back since.
    fn at(before: Option<Level>, per_second: u64, now: Instant) -> f64 {
        let most = per_second as f64 * BURST_SECONDS;
        match before {
            None => most,
            Some(Level { tokens, at }) => {
                let since = now.saturating_duration_since(at).as_secs_f64();
                (tokens + since * per_second as f64).min(most)
            }
        }
    }
}

fn owed_for(tokens: f64, per_second: u64) -> Duration {
    if tokens >= 0.0 || per_second == 0 {
        return Duration::ZERO;
    }
    // A debt may take years to pay. The caller limits the wait.
    Duration::try_from_secs_f64(-tokens / per_second as f64).unwrap_or(Duration::MAX)
}

/// Why a request, a connection or bytes had to wait or were refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    Requests,
    Bytes,
    Streams,
    Connections,
    ResponseBytes,
}

impl Reason {
    pub const ALL: [Reason; 5] =
        [Reason::Requests, Reason::Bytes, Reason::Streams, Reason::Connections, Reason::ResponseBytes];

    /// Returns the value of the metric's label.
    pub fn name(self) -> &'static str {
        match self {
            Reason::Requests => "requests",
            Reason::Bytes => "bytes",
            Reason::Streams => "streams",
            Reason::Connections => "connections",
            Reason::ResponseBytes => "response_bytes",
        }
    }
}

/// One tenant's present use of this member, and how often it was held back.
#[derive(Debug, Default)]
pub struct TenantUse {
    requests: Bucket,
    bytes: Bucket,
    response_bytes: Bucket,
    written_bytes: Bucket,
    bulk_writes: AtomicU64,
    open_requests: AtomicUsize,
    refusals_held: AtomicUsize,
    connections: AtomicUsize,
    /// Those of the connections that are a mirror's.
    mirrors: AtomicUsize,
    held_back: [AtomicU64; Reason::ALL.len()],
    cpu_ns: AtomicU64,
    recent: Recent,
    waits: Waits,
    pub(super) pace: TenantPace,
    pub(crate) write_lines: WriteLines,
    tenant_number: u32,
}

impl TenantUse {
    /// Returns the use of a tenant that has used nothing yet.
    pub fn of(tenant: TenantId) -> Self {
        TenantUse { tenant_number: tenant.0, ..TenantUse::default() }
    }

    /// Returns the tenant's id modulo 16. Nothing in Tenure uses it, but 0.1.0 exports it.
    pub fn slot(&self) -> usize {
        self.tenant_number as usize % 16
    }

    pub(super) fn tenant(&self) -> TenantId {
        TenantId(self.tenant_number)
    }

    /// Notes whether an administrator has exempted the tenant from the pace.
    pub(crate) fn follow_exemption(&self, profile: &Profile) {
        self.pace.follow(profile);
    }

    /// Admits one request, if need be after a wait. It counts as open until the returned value is
    /// dropped.
    ///
    /// # Errors
    /// [`CellError::TooManyRequests`].
    pub async fn begin_request(self: &Arc<Self>, profile: &Profile) -> Result<OpenCount, CellError> {
        self.pace.follow(profile);
        let most = limit_of(profile, Limit::Streams).and_then(|most| usize::try_from(most).ok());
        let open = match self.open(most.unwrap_or(usize::MAX), |of| &of.open_requests) {
            Some(open) => open,
            None => return Err(self.refuse(Reason::Streams)),
        };
        if let Some(per_second) = limit_of(profile, Limit::RequestsPerSecond) {
            match self.requests.try_take(1, per_second, WAIT_MAX, Instant::now()) {
                None => {
                    drop(open);
                    return Err(self.refuse_later(Reason::Requests).await);
                }
                Some(Duration::ZERO) => {}
                Some(wait) => {
                    self.count(Reason::Requests);
                    self.wait(Hold::Limit, wait).await;
                }
            }
        }
        if let Some(per_second) = limit_of(profile, Limit::RequestBytesPerSecond) {
            match self.bytes.try_take(0, per_second, WAIT_MAX, Instant::now()) {
                None => {
                    drop(open);
                    return Err(self.refuse_later(Reason::Bytes).await);
                }
                Some(Duration::ZERO) => {}
                Some(wait) => {
                    self.count(Reason::Bytes);
                    self.wait(Hold::Limit, wait).await;
                }
            }
        }
        Ok(open)
    }

    /// Counts bytes that have arrived, and the messages that they complete after a request's first
    /// one. Returns for how long the request must not be read further.
    pub fn received(&self, profile: &Profile, bytes: usize, messages: u64) -> Duration {
        let now = Instant::now();
        let for_bytes = limit_of(profile, Limit::RequestBytesPerSecond)
            .map_or(Duration::ZERO, |per_second| self.bytes.take(bytes as u64, per_second, now));
        let for_messages = match limit_of(profile, Limit::RequestsPerSecond) {
            Some(per_second) if messages > 0 => self.requests.take(messages, per_second, now),
            Some(_) | None => Duration::ZERO,
        };
        if for_bytes > Duration::ZERO {
            self.count(Reason::Bytes);
        }
        if for_messages > Duration::ZERO {
            self.count(Reason::Requests);
        }
        for_bytes.max(for_messages)
    }

    /// Returns for how long a request must not be read further, by the limits now in force, if
    /// nothing more arrives.
    pub fn owes(&self, profile: &Profile) -> Duration {
        let now = Instant::now();
        let owed = |bucket: &Bucket, limit| {
            limit_of(profile, limit).map_or(Duration::ZERO, |per_second| bucket.take(0, per_second, now))
        };
        owed(&self.bytes, Limit::RequestBytesPerSecond).max(owed(&self.requests, Limit::RequestsPerSecond))
    }

    /// Admits a write at the rate that the engine has for each tenant while it is behind. One that
    /// adds no bytes passes, such as a deletion.
    pub(crate) async fn write_within(&self, bytes: u64, per_second: u64) -> Result<(), CellError> {
        let longest = owed_for(-f64::from(WRITES_HELD_BYTES_MAX), per_second).min(WRITE_WAIT_MAX);
        let wait = self.written_bytes.try_take(bytes, per_second, longest, Instant::now());
        if bytes > 0 && wait != Some(Duration::ZERO) {
            self.bulk_writes.fetch_add(1, Ordering::Relaxed);
            let wait = wait.ok_or(CellError::TooManyRequests)?;
            let mut unused = UnusedTokens(&self.written_bytes, bytes);
            self.wait(Hold::Engine, wait).await;
            unused.1 = 0;
        }
        Ok(())
    }

    /// Returns how many writes have waited for the engine, or were refused for it.
    pub fn bulk_writes(&self) -> u64 {
        self.bulk_writes.load(Ordering::Relaxed)
    }

    /// Returns whether there is a limit on the bytes sent to the tenant.
    pub fn limits_sending(&self, profile: &Profile) -> bool {
        limit_of(profile, Limit::ResponseBytesPerSecond).is_some()
    }

    /// Counts bytes sent to the tenant. Returns how long nothing more may be sent.
    pub fn sent(&self, profile: &Profile, bytes: usize, now: Instant) -> Duration {
        let Some(per_second) = limit_of(profile, Limit::ResponseBytesPerSecond) else { return Duration::ZERO };
        let wait = self.response_bytes.take(bytes as u64, per_second, now);
        if !wait.is_zero() {
            self.count(Reason::ResponseBytes);
        }
        wait
    }

    /// Admits one more connection, if the tenant has fewer than its limit or, without one, than
    /// `most`.
    pub fn connect(self: &Arc<Self>, profile: &Profile, most: usize) -> Option<OpenCount> {
        let limit = limit_of(profile, Limit::Connections);
        let most = limit.map_or(most, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
        let open = self.open(most, |of| &of.connections);
        if open.is_none() {
            self.count(Reason::Connections);
        }
        open
    }

    /// Internal. Counts an admitted connection as a mirror's, until the returned value is dropped.
    #[doc(hidden)]
    pub fn count_as_mirror(self: &Arc<Self>) -> OpenCount {
        self.mirrors.fetch_add(1, Ordering::Relaxed);
        OpenCount { of: Arc::clone(self), counter: |of| &of.mirrors }
    }

    fn open(self: &Arc<Self>, most: usize, counter: fn(&TenantUse) -> &AtomicUsize) -> Option<OpenCount> {
        let added = counter(self).fetch_add(1, Ordering::Relaxed);
        let open = OpenCount { of: Arc::clone(self), counter };
        (added < most).then_some(open)
    }

    async fn refuse_later(self: &Arc<Self>, reason: Reason) -> CellError {
        let held = self.refusals_held.fetch_add(1, Ordering::Relaxed);
        let _held = OpenCount { of: Arc::clone(self), counter: |of| &of.refusals_held };
        if held < REFUSALS_HELD_MAX {
            self.wait(Hold::Limit, WAIT_MAX).await;
        }
        self.refuse(reason)
    }

    async fn wait(&self, hold: Hold, time: Duration) {
        let _holding = self.waits.holding(hold);
        tokio::time::sleep(time).await;
    }

    /// Internal. Returns what the tenant has waited for.
    #[doc(hidden)]
    pub fn waits(&self) -> &Waits {
        &self.waits
    }

    fn refuse(&self, reason: Reason) -> CellError {
        self.count(reason);
        CellError::TooManyRequests
    }

    /// Counts one wait or refusal.
    pub fn count(&self, reason: Reason) {
        self.held_back[reason as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Records that a thread worked for the tenant for this time, until now.
    pub(crate) fn spent(&self, time: Duration, now: std::time::Instant) {
        self.cpu_ns.fetch_add(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
        self.recent.charge(time, now);
    }

    pub(crate) fn recent(&self) -> &Recent {
        &self.recent
    }

    /// Returns how often the tenant was loud and rested for quiet ones.
    pub fn rests(&self) -> u64 {
        self.pace.rests.load(Ordering::Relaxed)
    }

    /// Returns the time that threads which serve connections have worked for the tenant.
    pub fn cpu(&self) -> Duration {
        Duration::from_nanos(self.cpu_ns.load(Ordering::Relaxed))
    }

    /// Returns the connections of clients. A mirror is none, because it would hide their loss.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed).saturating_sub(self.mirrors.load(Ordering::Relaxed))
    }

    /// Returns how often something had to wait or was refused, by reason.
    pub fn held_back(&self) -> impl Iterator<Item = (Reason, u64)> + '_ {
        Reason::ALL.into_iter().map(|reason| (reason, self.held_back[reason as usize].load(Ordering::Relaxed)))
    }
}

/// One open request or connection. Dropping it ends the count.
pub struct OpenCount {
    of: Arc<TenantUse>,
    counter: fn(&TenantUse) -> &AtomicUsize,
}

impl Drop for OpenCount {
    fn drop(&mut self) {
        (self.counter)(&self.of).fetch_sub(1, Ordering::Relaxed);
    }
}

impl std::fmt::Debug for OpenCount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OpenCount")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_bulk_load_waits_for_the_engine_within_a_bound() {
        let (used, began) = (TenantUse::default(), Instant::now());
        let write = async |bytes| used.write_within(bytes, 2 << 20).await.ok().map(|()| began.elapsed().as_secs());
        let ended = futures::future::join_all([2 << 20, 2 << 20, 6 << 20, 1 << 20, 0].map(write)).await;
        assert_eq!((ended, used.bulk_writes()), (vec![Some(0), Some(1), Some(4), None, Some(0)], 3));
        // A write that is given up leaves no debt.
        assert_eq!(futures::FutureExt::now_or_never(write(6 << 20)), None);
        assert_eq!(write(2 << 20).await, Some(5));
    }

    fn limited(limits: &[(Limit, u64)]) -> Profile {
        let mut profile = Profile::default();
        for (limit, value) in limits {
            profile.limits.set(*limit, Some(*value));
        }
        profile
    }

    #[test]
    fn tokens_come_back_at_their_rate() {
        let (bucket, zero) = (Bucket::default(), Instant::now());
        let at = |milliseconds| zero + Duration::from_millis(milliseconds);
        assert_eq!(bucket.take(10, 10, at(0)), Duration::ZERO, "a second's worth at once");
        assert_eq!(bucket.take(1, 10, at(0)), Duration::from_millis(100));
        assert_eq!(bucket.try_take(1, 10, Duration::from_millis(150), at(0)), None);
        assert_eq!(bucket.try_take(1, 10, Duration::from_millis(150), at(100)), Some(Duration::from_millis(100)));
        assert_eq!(bucket.take(10, 10, at(10_000)), Duration::ZERO, "no more than a second's worth is kept");
        assert_eq!(bucket.take(5, 10, at(10_000)), Duration::from_millis(500));
    }

    #[tokio::test(start_paused = true)]
    async fn requests_wait_and_then_are_refused() {
        let (used, profile) = (Arc::new(TenantUse::default()), limited(&[(Limit::RequestsPerSecond, 2)]));
        let begun = Instant::now();
        for _ in 0..4 {
            drop(used.begin_request(&profile).await.unwrap());
        }
        assert!(begun.elapsed() > Duration::from_millis(900), "two at once, then two a second");
        assert_eq!(used.waits().held_by(Hold::Limit), begun.elapsed());
        used.requests.take(1_000, 2, Instant::now());
        let begun = Instant::now();
        assert!(matches!(used.begin_request(&profile).await, Err(CellError::TooManyRequests)));
        assert!(begun.elapsed() >= WAIT_MAX, "the refusal is held back");
        used.refusals_held.store(REFUSALS_HELD_MAX, Ordering::Relaxed);
        assert!(matches!(used.begin_request(&profile).await, Err(CellError::TooManyRequests)));
        let held_back: Vec<_> = used.held_back().filter(|(_, times)| *times > 0).collect();
        assert_eq!(held_back, [(Reason::Requests, 4)]);
        assert_eq!(used.open_requests.load(Ordering::Relaxed), 0);
        assert_eq!(used.refusals_held.load(Ordering::Relaxed), REFUSALS_HELD_MAX);
    }

    #[tokio::test]
    async fn what_is_open_is_counted() {
        let (used, profile) =
            (Arc::new(TenantUse::default()), limited(&[(Limit::Streams, 1), (Limit::Connections, 2)]));
        let open = used.begin_request(&profile).await.unwrap();
        assert!(used.begin_request(&profile).await.is_err());
        drop(open);
        assert!(used.begin_request(&profile).await.is_ok());
        let connections = [(); 3].map(|()| used.connect(&profile, 1));
        assert_eq!(connections.iter().flatten().count(), 2, "the tenant's own limit, not the default");
        drop(connections);
        let connections = [(); 3].map(|()| used.connect(&Profile::default(), 1));
        assert_eq!(connections.iter().flatten().count(), 1);
        drop(connections);
        assert_eq!(used.connections(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn bytes_are_owed() {
        let (used, profile) = (TenantUse::default(), limited(&[(Limit::RequestBytesPerSecond, 1_000)]));
        assert_eq!(used.received(&profile, 1_000, 1), Duration::ZERO);
        assert_eq!(used.received(&profile, 500, 0), Duration::from_millis(500));
        assert_eq!(used.received(&Profile::default(), 1 << 30, 1 << 30), Duration::ZERO);
    }
}
