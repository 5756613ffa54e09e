//! Counters of the connections to each other member.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::flow::Signs;
use super::log_once::LoggedLines;
use crate::metrics::{RoundTripHistogram, SnapshotHistogram};

/// Counters and state of the connections to one other member.
#[derive(Debug, Default)]
pub struct PeerStats {
    /// `etcd_network_peer_sent_failures_total`: messages that were dropped, and connections that
    /// broke.
    pub(super) sent_failures: AtomicU64,
    pub(super) sent_bytes: AtomicU64,
    pub(super) received_bytes: AtomicU64,
    /// `etcd_network_peer_received_failures_total`: streams from the member that ended with an
    /// error, or that contained an invalid message.
    pub(super) received_failures: AtomicU64,
    /// `etcd_network_disconnected_peers_total`.
    pub(super) disconnections: AtomicU64,
    pub(super) heartbeats_dropped: AtomicU64,
    pub(super) heartbeats_late: AtomicU64,
    /// Term and time of the last heartbeat sent to the member.
    pub(super) heartbeat: Mutex<Option<(u64, Instant)>>,
    pub(super) connected: AtomicBool,
    pub(super) connected_since: Mutex<Option<Instant>>,
    pub(super) round_trip: RoundTripHistogram,
    /// Since the streams were last connected.
    pub(super) shortest_round_trip: Mutex<Option<Duration>>,
    /// Reasons why the member cannot be reached, by the URL that was tried.
    pub(super) unreachable: Mutex<BTreeMap<String, String>>,
    pub(super) logged: LoggedLines,
    pub(super) signs: Signs,
    /// True if the member last said that it belongs to another cluster.
    pub(super) other_cluster: AtomicBool,
    /// Snapshots sent to the member, and received from it.
    pub sent_snapshots: SnapshotStats,
    pub received_snapshots: SnapshotStats,
}

impl PeerStats {
    pub fn sent_failures(&self) -> u64 {
        self.sent_failures.load(Ordering::Relaxed)
    }

    pub fn sent_bytes(&self) -> u64 {
        self.sent_bytes.load(Ordering::Relaxed)
    }

    pub fn received_bytes(&self) -> u64 {
        self.received_bytes.load(Ordering::Relaxed)
    }

    pub fn received_failures(&self) -> u64 {
        self.received_failures.load(Ordering::Relaxed)
    }

    /// Returns how often the streams to the member broke.
    pub fn disconnections(&self) -> u64 {
        self.disconnections.load(Ordering::Relaxed)
    }

    /// Returns the heartbeats that were dropped before they were sent, one part of
    /// `etcd_server_heartbeat_send_failures_total`.
    pub fn heartbeats_dropped(&self) -> u64 {
        self.heartbeats_dropped.load(Ordering::Relaxed)
    }

    /// Returns the heartbeats that were sent too late after the previous one, the other part.
    pub fn heartbeats_late(&self) -> u64 {
        self.heartbeats_late.load(Ordering::Relaxed)
    }

    /// Counts a heartbeat of this term that is sent now. The heartbeats of one leader follow each
    /// other.
    pub(super) fn observe_heartbeat(&self, term: u64, now: Instant, late_after: Duration) {
        let before = self.heartbeat.lock().replace((term, now));
        let is_late = before.is_some_and(|(led, sent)| led == term && now.saturating_duration_since(sent) > late_after);
        self.heartbeats_late.fetch_add(u64::from(is_late), Ordering::Relaxed);
    }

    /// Returns whether the member last said that it belongs to another cluster.
    pub fn is_of_other_cluster(&self) -> bool {
        self.other_cluster.load(Ordering::Relaxed)
    }

    /// Returns how long the streams to the member have been connected, from its first answer on.
    /// `None`: they are not.
    pub fn connected_for(&self) -> Option<Duration> {
        self.connected_since.lock().map(|since| since.elapsed())
    }

    /// Returns why this member cannot reach the other one now, in words that name the URL. `None`:
    /// it can, or has not tried yet.
    pub fn unreachable_reason(&self) -> Option<String> {
        let reasons = self.unreachable.lock();
        if reasons.is_empty() {
            return None;
        }
        Some(reasons.values().cloned().collect::<Vec<_>>().join("; "))
    }

    pub(super) fn set_unreachable(&self, url: String, why: String) {
        self.unreachable.lock().insert(url, why);
    }

    pub(super) fn set_reached(&self) {
        self.unreachable.lock().clear();
    }

    pub fn round_trip(&self) -> &RoundTripHistogram {
        &self.round_trip
    }

    /// Keeps a round trip if it is the shortest. Longer ones have waited for a processor too.
    pub(super) fn note_round_trip(&self, took: Duration) {
        let mut shortest = self.shortest_round_trip.lock();
        *shortest = Some(shortest.map_or(took, |before| before.min(took)));
    }

    pub(super) fn set_connected(&self, connected: bool) {
        let mut since = self.connected_since.lock();
        if connected != self.connected.swap(connected, Ordering::Relaxed) {
            *since = if connected { Some(Instant::now()) } else { None };
            *self.shortest_round_trip.lock() = None;
            self.disconnections.fetch_add(u64::from(!connected), Ordering::Relaxed);
        }
    }
}

/// Counters of snapshots in one direction: `etcd_network_snapshot_*`.
#[derive(Debug, Default)]
pub struct SnapshotStats {
    succeeded: AtomicU64,
    failed: AtomicU64,
    began: Mutex<Option<Instant>>,
    duration: SnapshotHistogram,
}

impl SnapshotStats {
    pub fn succeeded(&self) -> u64 {
        self.succeeded.load(Ordering::Relaxed)
    }

    pub fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    pub fn is_inflight(&self) -> bool {
        self.began.lock().is_some()
    }

    pub fn duration(&self) -> &SnapshotHistogram {
        &self.duration
    }

    /// Marks the beginning of a transfer. One that has already begun goes on.
    pub(super) fn begin(&self) {
        self.began.lock().get_or_insert_with(Instant::now);
    }

    pub(super) fn end(&self, complete: bool) {
        if let Some(began) = self.began.lock().take() {
            self.duration.observe(began.elapsed());
            let count = if complete { &self.succeeded } else { &self.failed };
            count.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Internal. How far the snapshot has come that this member fetches.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct Copying {
    pub whole_bytes: u64,
    pub rest_bytes: u64,
    /// When this attempt began, and what it has fetched.
    began: Instant,
    fetched_bytes: u64,
}

impl Copying {
    pub(super) fn begin(whole_bytes: u64, rest_bytes: u64) -> Self {
        Copying { whole_bytes, rest_bytes, began: Instant::now(), fetched_bytes: 0 }
    }

    pub(super) fn count(&mut self, bytes: u64) {
        self.fetched_bytes += bytes;
        self.rest_bytes = self.rest_bytes.saturating_sub(bytes);
    }

    /// Returns the time that the rest takes at the rate so far. `None`: nothing has arrived.
    pub fn time_left(&self) -> Option<Duration> {
        let seconds_per_byte = self.began.elapsed().as_secs_f64() / self.fetched_bytes as f64;
        Duration::try_from_secs_f64(seconds_per_byte * self.rest_bytes as f64).ok()
    }
}

/// Returns the interval after which a heartbeat is late. `timeout`: time for an election. etcd
/// takes two heartbeat intervals. An election takes at least five of them, so this is never less.
pub(super) fn heartbeats_late_after(timeout: Duration) -> Duration {
    timeout * 2 / 5
}

#[cfg(test)]
mod tests {
    use super::*;

    // A leader whose disk or processors are too slow for its heartbeats is about to lose its
    // followers.
    #[test]
    fn late_heartbeats_are_counted_while_one_leader_sends_them() {
        let (stats, start) = (PeerStats::default(), Instant::now());
        let late_after = heartbeats_late_after(Duration::from_secs(1));
        let mut at = start;
        for (term, after_ms, late) in
            [(3, 0, 0), (3, 100, 0), (3, 400, 0), (3, 401, 1), (5, 9_000, 1), (5, 100, 1), (5, 500, 2)]
        {
            at += Duration::from_millis(after_ms);
            stats.observe_heartbeat(term, at, late_after);
            assert_eq!(stats.heartbeats_late(), late, "{after_ms} ms later, in term {term}");
        }
    }
}
