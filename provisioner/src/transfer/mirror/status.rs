//! How far a mirror is behind, and what its comparisons have found.

use std::collections::VecDeque;

use super::error::MirrorError;

/// Looks at the tenant that are remembered. Further ones are dropped, so the lag seems larger.
const LOOKS_MAX: usize = 600;

/// The tenant's revision at one moment.
#[derive(Clone, Copy, Debug)]
struct Look {
    revision: i64,
    at_ms: i64,
}

/// All times are milliseconds since 1970.
#[derive(Debug)]
pub struct MirrorStatus {
    /// The etcd's revision.
    pub(super) revision: i64,
    /// The etcd has every write that the tenant has acknowledged before this time.
    pub(super) complete_ms: i64,
    /// Looks whose revision the etcd has not reached, the oldest first.
    ahead: VecDeque<Look>,
    /// Comparisons that have found both sides equal, and the time of the last one.
    pub(super) agreements: u64,
    pub(super) agreed_ms: i64,
    pub(super) differs: bool,
    pub(super) is_stopped: bool,
}

impl MirrorStatus {
    /// The lag counts from `now_ms`, until the etcd has told its own.
    pub fn new(now_ms: i64) -> Self {
        MirrorStatus {
            revision: 0,
            complete_ms: now_ms,
            ahead: VecDeque::new(),
            agreements: 0,
            agreed_ms: 0,
            differs: false,
            is_stopped: false,
        }
    }

    /// Begins with what an etcd says at a new connection. It may be another etcd than before.
    pub(super) fn connected(&mut self, revision: i64, stamped_ms: i64) {
        self.revision = revision;
        self.complete_ms = stamped_ms;
        self.ahead.clear();
    }

    pub(super) fn tenant_was_at(&mut self, revision: i64, at_ms: i64) {
        if self.ahead.len() < LOOKS_MAX {
            self.ahead.push_back(Look { revision, at_ms });
        }
        self.etcd_is_at(self.revision);
    }

    pub(super) fn etcd_is_at(&mut self, revision: i64) {
        self.revision = revision;
        while let Some(look) = self.ahead.front().copied()
            && look.revision <= revision
        {
            self.complete_ms = look.at_ms;
            self.ahead.pop_front();
        }
    }

    pub(super) fn agreed(&mut self, now_ms: i64) {
        self.agreements += 1;
        self.agreed_ms = now_ms;
    }

    pub(super) fn stopped(&mut self, error: &MirrorError) {
        self.is_stopped = true;
        self.differs = error.is_difference();
    }

    /// Returns the age of the oldest write that the etcd may lack. It grows during any outage.
    pub(super) fn lag_seconds(&self, now_ms: i64) -> f64 {
        now_ms.saturating_sub(self.complete_ms).max(0) as f64 / 1_000.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_ends_only_when_the_etcd_has_what_the_tenant_had() {
        let mut status = MirrorStatus::new(50_000);
        status.connected(10, 20_000);
        assert_eq!(status.lag_seconds(50_000), 30.0, "a restart hides no lag");

        status.tenant_was_at(15, 51_000);
        status.tenant_was_at(20, 52_000);
        status.etcd_is_at(14);
        assert_eq!(status.lag_seconds(53_000), 33.0);
        status.etcd_is_at(19);
        assert_eq!(status.lag_seconds(53_000), 2.0);

        status.etcd_is_at(20);
        status.tenant_was_at(20, 54_000);
        assert_eq!(status.lag_seconds(54_000), 0.0);
        assert_eq!(status.lag_seconds(99_000), 45.0, "a silent tenant may have later writes");
    }
}
