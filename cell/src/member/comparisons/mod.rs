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

pub(crate) struct Comparisons {
    waiting: mpsc::Sender<ToHash>,
    /// By index and member.
    hashes: Mutex<BTreeMap<u64, BTreeMap<u64, DataHash>>>,
    pub(crate) agreement: Mutex<Agreement>,
}

impl Comparisons {
    pub(crate) fn new() -> (Self, mpsc::Receiver<ToHash>) {
        let (waiting, to_hash) = mpsc::channel(WAITING_MAX);
        (Comparisons { waiting, hashes: Mutex::default(), agreement: Mutex::default() }, to_hash)
    }

    /// Takes part in a comparison, unless too many wait. Never blocks.
    pub(crate) fn begin(&self, view: ToHash) {
        let (mut hashes, index) = (self.hashes.lock(), view.0);
        if self.waiting.try_send(view).is_ok() {
            hashes.insert(index, BTreeMap::new());
            if hashes.len() > KEPT_MAX {
                hashes.pop_first();
            }
        }
    }

    /// Adds the hash of a member. Returns all of that index, unless this member takes no part.
    pub(crate) fn add(&self, index: u64, member: u64, hash: DataHash) -> Option<BTreeMap<u64, DataHash>> {
        let mut hashes = self.hashes.lock();
        let of_index = hashes.get_mut(&index)?;
        of_index.insert(member, hash);
        Some(of_index.clone())
    }
}
