//! The pace at which a member gives up its connections, and takes them back, when it restarts.
//!
//! Each client that changes its member costs a handshake, or a watch that begins anew. Thousands at
//! once would take the processors from the writes of all tenants. So both happen at
//! [`PER_PROCESSOR`] connections a second, as long as other members serve these clients. A large
//! crowd leaves more slowly, if `--shutdown-timeout` gives the member the time ([`StopTimes`]).

use std::time::Duration;

use futures::future::join_all;
use tenure_admin_api::STOP_BEYOND_DELAY;
use tenure_cell::Cell;
use tenure_cell::fairness::memory::{usable_memory_bytes, usable_processors};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

/// Connections a second for each processor. Their handshakes take a tenth of the processor.
const PER_PROCESSOR: u32 = 75;

/// Time without new connections that counts as saved up. So a client waits only within a crowd.
const SAVED_MAX: Duration = Duration::from_millis(250);

/// Time after the start for which handshakes are paced. A gRPC client tries again within it.
const RETURN_WITHIN: Duration = Duration::from_secs(150);

/// Time between two questions whether other members serve. The clients of a member that stops
/// wait this long at most.
const ASK_PERIOD: Duration = Duration::from_millis(250);

/// Time over which any stop may be spread. It is a part of [`STOP_BEYOND_DELAY`].
const ASSURED_SPREAD: Duration = Duration::from_secs(10);

/// A stop that is spread over so long says so, because it would look like a hang.
const LOGGED_SPREAD_MIN: Duration = Duration::from_secs(1);

/// Time that each connection of a large crowd gets, on a member with one core. The other members
/// then spend about a tenth of a core on the handshakes.
const TIME_ON_ONE_CORE: Duration = Duration::from_millis(5);

/// Memory that docs/start/sizing.md plans for each core. A pod sees all processors of its node, but
/// a busy node grants only the pod's request. So a member counts on one core, or with less memory
/// on a part of one.
const BYTES_PER_CORE: usize = 4 << 30;

/// Time that running requests get to end once their connection is told to leave. etcd's own.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(7);

/// The connections of a listener leave in so many groups.
const GROUPS: u32 = 64;

/// Default of `--shutdown-delay` in a cell that has one address.
const BALANCER_DELAY: Duration = Duration::from_secs(5);

/// Default of `--shutdown-timeout`: the time that Kubernetes gives a pod by default.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

const _: () = assert!(ASSURED_SPREAD.as_secs() + DRAIN_TIMEOUT.as_secs() < STOP_BEYOND_DELAY.as_secs());
const _: () = assert!(BALANCER_DELAY.as_secs() + STOP_BEYOND_DELAY.as_secs() <= SHUTDOWN_TIMEOUT.as_secs());

/// The times of a stop, as the flags give them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StopTimes {
    pub(crate) delay: Option<Duration>,
    pub(crate) timeout: Duration,
}

impl StopTimes {
    /// Returns a warning if the member may be killed before its stop is complete.
    pub(crate) fn warning(self) -> Option<String> {
        let needed = self.delay.unwrap_or(BALANCER_DELAY).saturating_add(STOP_BEYOND_DELAY);
        if needed <= self.timeout {
            return None;
        }

        let seconds = needed.as_millis().div_ceil(1_000);
        Some(format!(
            "with its --shutdown-delay this member needs {seconds} s to stop, but it is killed after {} s, which cuts \
             its clients off: set the unit's TimeoutStopSec or the pod's terminationGracePeriodSeconds to {seconds}, \
             and --shutdown-timeout to {seconds}s",
            self.timeout.as_secs()
        ))
    }

    /// Returns the time that a stop may take for a large crowd, beyond [`ASSURED_SPREAD`].
    fn spare(self) -> Duration {
        let delay = self.delay.unwrap_or_default().max(BALANCER_DELAY);
        self.timeout.saturating_sub(delay).saturating_sub(STOP_BEYOND_DELAY)
    }

    /// Returns the time over which so many connections leave a member of this size.
    fn spread(self, connections: u32, size: MemberSize) -> Duration {
        let usual = size.time_per_connection().saturating_mul(connections).min(ASSURED_SPREAD);
        let needed = size.time_in_a_crowd().saturating_mul(connections);
        let further = needed.saturating_sub(ASSURED_SPREAD).min(self.spare());
        usual + further
    }
}

/// What a member has. The other members are taken to have the same.
#[derive(Clone, Copy)]
struct MemberSize {
    processors: u32,
    memory_bytes: usize,
}

impl MemberSize {
    fn own() -> Self {
        let processors = u32::try_from(usable_processors()).unwrap_or(u32::MAX);
        MemberSize { processors, memory_bytes: usable_memory_bytes().unwrap_or(usize::MAX) }
    }

    fn time_per_connection(self) -> Duration {
        Duration::from_secs(1) / PER_PROCESSOR.saturating_mul(self.processors)
    }

    fn time_in_a_crowd(self) -> Duration {
        let millicores = u32::try_from(self.memory_bytes / (BYTES_PER_CORE / 1_000)).unwrap_or(u32::MAX);
        TIME_ON_ONE_CORE * 1_000 / millicores.clamp(1, 1_000)
    }
}

/// Returns how long the ports stay open once the member is unready. Zero: there is no balancer.
pub(crate) fn time_for_balancers(cell: &Cell, shutdown_delay: Option<Duration>) -> Duration {
    match shutdown_delay {
        _ if cell.raft_status().voters <= 1 => Duration::ZERO,
        Some(delay) => delay,
        None if cell.store().access().client_urls.is_empty() => Duration::ZERO,
        None => BALANCER_DELAY,
    }
}

/// Returns whether new clients have a working connection to another member. Behind a balancer, the
/// clients of any member that stops or fails come here without one.
pub(super) async fn can_clients_wait(cell: &Cell, shutdown_delay: Option<Duration>) -> bool {
    let has_balancer = !time_for_balancers(cell, shutdown_delay).is_zero();
    (!has_balancer || cell.do_all_peers_serve().await) && cell.has_serving_peer().await
}

/// Paces the handshakes of a listener after the member's start.
pub(super) struct ReturnPace {
    each: Duration,
    /// `None`: the pace has ended.
    until: Option<Instant>,
    due: Instant,
    ask_at: Instant,
}

impl ReturnPace {
    pub(super) fn new(is_paced: bool) -> Self {
        let now = Instant::now();
        let until = if is_paced { Some(now + RETURN_WITHIN) } else { None };
        let due = now.checked_sub(SAVED_MAX).unwrap_or(now);
        ReturnPace { each: MemberSize::own().time_per_connection(), until, due, ask_at: now }
    }

    /// Waits until the next handshake may begin.
    pub(super) async fn wait(&mut self, peers_serve: impl Future<Output = bool>) {
        let now = Instant::now();
        if self.until.is_none_or(|until| now >= until) {
            return;
        }

        self.due = self.due.max(now.checked_sub(SAVED_MAX).unwrap_or(now));
        if self.due <= now {
            return;
        }

        if now >= self.ask_at {
            if !peers_serve.await {
                self.until = None;
                return;
            }
            self.ask_at = now + ASK_PERIOD;
        }
        sleep_until(self.due).await;
    }

    /// Counts a handshake that begins.
    pub(super) fn spend(&mut self) {
        self.due += self.each;
    }
}

/// The connections of a listener, in the groups in which they leave.
pub(super) struct Departures {
    groups: Vec<Group>,
    next: usize,
}

/// Each signal becomes true once. Each connection's task holds a receiver of both.
#[derive(Default)]
struct Group {
    drain: watch::Sender<bool>,
    cut: watch::Sender<bool>,
}

impl Departures {
    pub(super) fn new() -> Self {
        Departures { groups: (0..GROUPS).map(|_| Group::default()).collect(), next: 0 }
    }

    /// Returns a new connection's signals: to take no further requests, and to cut running ones.
    pub(super) fn join(&mut self) -> (watch::Receiver<bool>, watch::Receiver<bool>) {
        self.next = (self.next + 1) % self.groups.len();
        let group = &self.groups[self.next];
        (group.drain.subscribe(), group.cut.subscribe())
    }

    /// Returns the time over which the connections leave. A member that is alone sends them away at
    /// once, because its clients wait for its next start. A large crowd gets more time only if
    /// another member serves it, because this one may be cut off.
    pub(super) async fn spread(&self, cell: &Cell, times: StopTimes) -> Duration {
        let connections: usize = self.groups.iter().map(|group| group.cut.receiver_count()).sum();
        let connections = if cell.raft_status().voters > 1 { connections } else { 0 };
        let spread = times.spread(u32::try_from(connections).unwrap_or(u32::MAX), MemberSize::own());

        let is_cut_off = spread > ASSURED_SPREAD && !cell.does_any_peer_serve().await;
        let spread = if is_cut_off { ASSURED_SPREAD } else { spread };

        if spread >= LOGGED_SPREAD_MIN {
            let seconds_max = (spread + DRAIN_TIMEOUT).as_secs();
            tracing::info!(connections, seconds_max, "send the clients away gradually; a second signal cuts them off");
        }
        spread
    }

    /// Sends one group after the other away. Returns when each has left or is cut.
    pub(super) async fn send_away(&self, spread: Duration) {
        let leaving = self.groups.iter().zip(0..).map(|(group, place)| async move {
            if group.drain.is_closed() {
                return;
            }

            sleep(spread * place / GROUPS).await;
            group.drain.send_replace(true);
            let _ = tokio::time::timeout(DRAIN_TIMEOUT, group.drain.closed()).await;
            group.cut.send_replace(true);
        });
        join_all(leaving).await;
    }

    pub(super) fn cut_all(&self) {
        for group in &self.groups {
            group.drain.send_replace(true);
            group.cut.send_replace(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_fits_if_the_rest_of_the_stop_does() {
        let seconds = Duration::from_secs;
        let too_long_a_stop = |delay, timeout| StopTimes { delay, timeout }.warning();
        assert_eq!(too_long_a_stop(None, SHUTDOWN_TIMEOUT), None);
        assert_eq!(too_long_a_stop(Some(seconds(5)), SHUTDOWN_TIMEOUT), None);
        assert_eq!(too_long_a_stop(Some(seconds(25)), seconds(50)), None);
        assert!(too_long_a_stop(Some(seconds(25)), seconds(49)).unwrap().ends_with("--shutdown-timeout to 50s"));
        assert!(too_long_a_stop(Some(Duration::MAX), SHUTDOWN_TIMEOUT).is_some());
    }

    /// The chart's member on a large node.
    const POD: MemberSize = MemberSize { processors: 8, memory_bytes: 4 << 30 };

    fn spread_ms(connections: u32, size: MemberSize, (delay, timeout): (u64, u64)) -> u128 {
        let times = StopTimes { delay: Some(Duration::from_secs(delay)), timeout: Duration::from_secs(timeout) };
        times.spread(connections, size).as_millis()
    }

    #[test]
    fn a_large_crowd_gets_its_time_within_the_timeout() {
        assert_eq!(spread_ms(10_600, POD, (5, 90)), 53_000);
        assert_eq!(spread_ms(21_200, POD, (5, 90)), 70_000);
        assert_eq!(spread_ms(21_200, POD, (20, 90)), 55_000);
        assert_eq!(spread_ms(u32::MAX, MemberSize { processors: 1, memory_bytes: 0 }, (5, 90)), 70_000);

        // A pod without limits sees its whole node, and may still get only one core.
        assert_eq!(spread_ms(10_600, MemberSize { processors: 8, memory_bytes: 64 << 30 }, (5, 90)), 53_000);
        assert_eq!(spread_ms(2_650, MemberSize { processors: 1, memory_bytes: 1 << 30 }, (5, 90)), 53_000);
    }

    #[test]
    fn more_time_does_not_slow_a_small_cell_down() {
        for connections in [0, 70, 2_000] {
            assert_eq!(spread_ms(connections, POD, (5, 90)), spread_ms(connections, POD, (5, 30)));
        }
    }

    #[test]
    fn without_more_time_any_crowd_leaves_within_ten_seconds() {
        for times in [(0, 30), (5, 30), (60, 85), (60, 30), (0, 0)] {
            assert_eq!(spread_ms(21_200, POD, times), 10_000, "{times:?}");
            assert_eq!(spread_ms(3_000, POD, times), 4_999, "{times:?}");
        }
    }

    /// Returns the seconds that the connections of ten seconds take.
    async fn seconds_of_a_crowd(pace: &mut ReturnPace, peers_serve_for: Duration) -> u64 {
        let began = Instant::now();
        for _ in 0..Duration::from_secs(10).as_nanos() / pace.each.as_nanos() {
            pace.wait(async { began.elapsed() < peers_serve_for }).await;
            pace.spend();
        }
        (began.elapsed() + 2 * SAVED_MAX).as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_crowd_is_paced_only_while_peers_serve_and_only_after_the_start() {
        let (always, mut pace) = (Duration::MAX, ReturnPace::new(true));
        assert_eq!(seconds_of_a_crowd(&mut pace, always).await, 10);
        sleep(RETURN_WITHIN).await;
        assert_eq!(seconds_of_a_crowd(&mut pace, always).await, 0);
        assert_eq!(seconds_of_a_crowd(&mut ReturnPace::new(true), Duration::ZERO).await, 0);
        assert_eq!(seconds_of_a_crowd(&mut ReturnPace::new(true), Duration::from_millis(3_000)).await, 3);
        assert_eq!(seconds_of_a_crowd(&mut ReturnPace::new(false), always).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn connections_leave_evenly_and_each_has_its_time_to_drain() {
        let (mut departures, began) = (Departures::new(), Instant::now());
        let connections = Vec::from_iter((0..10 * GROUPS).map(|_| departures.join()));
        let times = connections.into_iter().map(|(mut drain, mut cut)| async move {
            drain.wait_for(|is_due| *is_due).await.unwrap();
            let drained = began.elapsed();
            cut.wait_for(|is_due| *is_due).await.unwrap();
            assert_eq!((began.elapsed() - drained).as_secs(), DRAIN_TIMEOUT.as_secs());
            drained.as_secs()
        });
        let (seconds, ()) = tokio::join!(join_all(times), departures.send_away(Duration::from_secs(8)));
        for second in 0..8 {
            assert_eq!(seconds.iter().filter(|at| **at == second).count(), 80, "second {second}");
        }
    }
}
