//! The state that a member publishes. Anybody may read it, without waiting. Callers get it as a
//! [`Status`](crate::Status) (`handle.rs`).

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

/// The leader, as this member knows it. Sent whenever a field changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    /// 0: this member knows of no leader.
    pub leader_id: u64,
    pub is_leader: bool,
}

/// Progress of one member, as the leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    pub id: u64,
    /// Highest index that is known to be on the member's disk.
    pub matched_index: u64,
    /// True if the leader heard from the member within the last election timeout.
    pub is_active: bool,
    pub is_learner: bool,
}

/// Work that a member has failed at for several election timeouts, so that it cannot serve its
/// clients. The text follows the member's name, and says where to look. Later releases add kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Stall {
    #[error("cannot write its log: check the disk of its log")]
    Log,
    #[error("cannot apply its log: check the disk of its data directory")]
    Apply,
    #[error("cannot confirm reads: check its connections to the other members, in both directions")]
    Confirm,
    #[error("cannot receive entries: check that large packets reach it, and what it and the leader log")]
    Receive,
    #[error("cannot send writes to the leader: check that large packets reach the leader from it")]
    Forward,
    #[error("cannot commit as the leader: check the other members, and the network to them")]
    Commit,
    #[error("cannot accept entries: free space on its disk")]
    Space,
    /// It always ends without help.
    #[error("cannot serve until it has fetched a snapshot")]
    Snapshot,
    #[error("cannot run its replication: check its disks, and whatever takes its log lines")]
    Thread,
    #[error(
        "cannot pass a tenant's command that has ended it twice: see its log, and docs/operations/stopped-tenant.md"
    )]
    FatalCommand,
    #[error("cannot pass a command of the cell that has failed twice: run tenurectl check")]
    FatalCommandOfCell,
}

/// Internal. The fatal command before which this member waits.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blockage {
    pub index: u64,
    /// `None` for a command of the cell.
    pub tenant: Option<String>,
    /// The call, key and size.
    pub request: String,
    /// The highest cluster version to which a committed command from this entry on raises the cell,
    /// or 0.
    pub raised_rules: u32,
}

/// The text follows the member's name.
impl fmt::Display for Blockage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Blockage { index, tenant, request, .. } = self;
        match tenant {
            Some(tenant) => write!(
                f,
                "waits before entry {index} of the log, whose command of tenant {tenant:?} ({request}) has failed \
                 twice: start all members, and the cell gets past it"
            )?,
            None => write!(
                f,
                "waits before entry {index} of the log, whose command of the cell ({request}) has failed twice: if \
                 no member gets past it, and the cluster version is held, try the older release. Otherwise stop \
                 whatever repeats the command, such as the operator, and run tenurectl cell skip --entry {index}"
            )?,
        }
        f.write_str(" (docs/operations/stopped-tenant.md)")
    }
}

/// The health of this member at the last tick.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Verdict {
    pub(crate) stall: Option<Stall>,
    /// How far the member had come, so that a reader sees progress before the next tick.
    pub(crate) applied_index: u64,
    pub(crate) confirmed_rounds: u64,
    /// Raft's thread hangs if no later verdict has come by then.
    pub(crate) ends_at: Option<Instant>,
}

/// Status written by the member's threads. Each field was right at some moment; together they need
/// not be of the same moment.
#[derive(Default)]
pub(crate) struct StatusCells {
    pub(crate) term: AtomicU64,
    pub(crate) leader_id: AtomicU64,
    pub(crate) is_leader: AtomicBool,
    pub(crate) commit_index: AtomicU64,
    /// Index that covers every acknowledged write, if this member leads: the commit index, or a
    /// later entry that this member has vouched for (`node/commit.rs`).
    pub(crate) read_point: AtomicU64,
    pub(crate) applied_index: AtomicU64,
    pub(crate) durable_index: AtomicU64,
    pub(crate) last_index: AtomicU64,
    pub(crate) voters: AtomicU64,
    /// Index of the newest change of members.
    pub(crate) conf_index: AtomicU64,
    pub(crate) is_learner: AtomicBool,
    /// True while a read needs no round, because what is applied is what was acknowledged. The
    /// member is then alone in its group and leads it. It has applied everything that an earlier
    /// incarnation of its own, or a member that is gone, may have acknowledged.
    pub(crate) reads_freely: AtomicBool,
    pub(crate) verdict: Mutex<Verdict>,
    /// The last fatal command before which the apply thread has waited.
    pub(crate) blockage: Mutex<Option<Blockage>>,
}

impl StatusCells {
    pub(crate) fn raise_commit_index(&self, index: u64) {
        self.read_point.fetch_max(index, Ordering::AcqRel);
        self.commit_index.fetch_max(index, Ordering::AcqRel);
    }
}
