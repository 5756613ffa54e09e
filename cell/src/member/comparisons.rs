//! The hashes of a tenant that members have computed at the same points of the log.
//!
//! `apply` adds each point, and `background/compare_data.rs` the hashes.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use tenure_storage::{Capture, Engine, RocksEngine, TenantId};
use tokio::sync::mpsc;

/// Views that wait to be hashed. Each keeps old data on the disk, so this member takes no part in a
/// comparison that comes beyond them.
const WAITING_MAX: usize = 4;

/// Points of the log whose hashes are kept for members that ask late. The oldest goes first.
const KEPT_MAX: usize = 64;

pub(crate) type DataHash = [u8; 32];

/// A tenant, in a view of the state at an index of the log.
pub(crate) type ToHash = (u64, TenantId, Capture<<RocksEngine as Engine>::View<'static>>);

/// What this member has found since it started.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Agreement {
    /// Comparisons in which all members took part.
    pub whole: u64,
    /// When the last of them ended, in milliseconds since 1970.
    pub whole_at_ms: i64,
    /// The members whose last hash of a tenant was another than this member's.
    pub differing: BTreeSet<(u64, TenantId)>,
}

/// What members have told of one point of the log.
#[derive(Clone)]
pub(crate) struct HashRound {
    pub(crate) tenant: TenantId,
    pub(crate) hashes: BTreeMap<u64, DataHash>,
    /// The number of hashes that this member has judged. `None`: it is still asking for them.
    judged: Option<usize>,
}

impl HashRound {
    fn new(tenant: TenantId) -> Self {
        HashRound { tenant, hashes: BTreeMap::new(), judged: None }
    }

    /// Returns whether a verdict is due: once this member `has_asked` all others, and then again
    /// for each hash that comes late.
    fn takes_verdict(&mut self, has_asked: bool) -> bool {
        let is_due = self.judged.map_or(has_asked, |judged| judged < self.hashes.len());
        if is_due {
            self.judged = Some(self.hashes.len());
        }
        is_due
    }
}

pub(crate) struct Comparisons {
    waiting: mpsc::Sender<ToHash>,
    /// By index.
    hashes: Mutex<BTreeMap<u64, HashRound>>,
    pub(crate) agreement: Mutex<Agreement>,
}

impl Comparisons {
    pub(crate) fn new() -> (Self, mpsc::Receiver<ToHash>) {
        let (waiting, to_hash) = mpsc::channel(WAITING_MAX);
        (Comparisons { waiting, hashes: Mutex::default(), agreement: Mutex::default() }, to_hash)
    }

    /// Takes part in a comparison, unless too many wait. Never blocks.
    pub(crate) fn begin(&self, view: ToHash) {
        let (index, tenant, _) = view;
        let mut hashes = self.hashes.lock();
        if self.waiting.try_send(view).is_ok() {
            hashes.insert(index, HashRound::new(tenant));
            if hashes.len() > KEPT_MAX {
                hashes.pop_first();
            }
        }
    }

    /// Adds the hash of a member. Returns all of that index, unless this member takes no part.
    pub(crate) fn add(&self, index: u64, member: u64, hash: DataHash) -> Option<BTreeMap<u64, DataHash>> {
        let mut hashes = self.hashes.lock();
        let of_index = &mut hashes.get_mut(&index)?.hashes;
        of_index.insert(member, hash);
        Some(of_index.clone())
    }

    /// Returns a comparison if its verdict is due.
    pub(crate) fn to_judge(&self, index: u64, has_asked: bool) -> Option<HashRound> {
        let mut hashes = self.hashes.lock();
        let comparison = hashes.get_mut(&index)?;
        if comparison.takes_verdict(has_asked) { Some(comparison.clone()) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_that_comes_after_the_verdict_is_judged_once() {
        let mut comparison = HashRound::new(TenantId(1));
        let mut told = |member, has_asked| {
            comparison.hashes.insert(member, [0; 32]);
            comparison.takes_verdict(has_asked)
        };
        assert_eq!(
            [told(1, false), told(2, true), told(2, false), told(3, false), told(3, false)],
            [false, true, false, true, false]
        );
    }
}
