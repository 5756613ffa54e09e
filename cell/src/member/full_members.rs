//! Which other members have a full disk.
//!
//! A full member still stores what the others write, until its disk has next to nothing left. If a
//! majority came to that, the cell could not even delete. So a member with room refuses clients'
//! writes too while no majority has room.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A full member repeats its word several times within this.
const REMEMBERED: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct FullMembers {
    /// When each last said that it is full.
    told_at: Mutex<HashMap<u64, Instant>>,
    lacks_majority: AtomicBool,
}

impl FullMembers {
    pub(crate) fn note(&self, id: u64, is_full: bool, now: Instant) {
        let mut told_at = self.told_at.lock();
        if is_full {
            told_at.insert(id, now);
        } else {
            told_at.remove(&id);
        }
    }

    /// Decides anew whether a majority of these voters has room.
    pub(crate) fn judge(&self, voters: &[u64], now: Instant) {
        let mut told_at = self.told_at.lock();
        told_at.retain(|_, at| now.saturating_duration_since(*at) < REMEMBERED);
        let full = voters.iter().filter(|id| told_at.contains_key(id)).count();

        let lacks_majority = full > 0 && 2 * full >= voters.len();
        match (self.lacks_majority.swap(lacks_majority, Ordering::Relaxed), lacks_majority) {
            (false, true) => tracing::warn!("the disks of most other members are full: writes are refused here too"),
            (true, false) => tracing::info!("most members have room on their disks again"),
            (false, false) | (true, true) => {}
        }
    }

    pub(crate) fn lacks_majority(&self) -> bool {
        self.lacks_majority.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_need_a_majority_of_voters_with_room() {
        let now = Instant::now();
        let members = FullMembers::default();
        let lacks_majority = |voters: &[u64], at| {
            members.judge(voters, at);
            members.lacks_majority()
        };
        members.note(2, true, now);
        members.note(9, true, now);
        assert!(!lacks_majority(&[1, 2, 3], now), "a learner does not count");
        assert!(lacks_majority(&[1, 2], now));

        members.note(3, true, now);
        assert!(lacks_majority(&[1, 2, 3], now));
        members.note(3, false, now);
        assert!(!lacks_majority(&[1, 2, 3], now));
        assert!(!lacks_majority(&[1, 2], now + REMEMBERED), "a silent member is forgotten");
    }
}
