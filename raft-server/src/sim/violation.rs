//! The violations that a run can find.

use crate::position::Conf;
use crate::status::Stall;

/// A broken promise, with its evidence.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Violation {
    /// An acknowledged write is not in the history at its revision.
    Lost { value: String, revision: i64 },
    /// A tenant lacks more acknowledged writes than its record of missing writes counts.
    LostInSilence { tenant: u32, lost: usize, reported: u64 },
    /// A member has dropped a state with an acknowledged write that the cell lacks.
    NotKept { member: u64, value: String },
    /// A write is in the history twice.
    Twice { value: String, revisions: Vec<i64> },
    /// A write has a lower revision than one that was acknowledged before it was requested.
    OutOfOrder { value: String, revision: i64, acknowledged_before: i64 },
    /// A linearizable read does not show what was acknowledged before it.
    StaleRead { revision: i64, acknowledged_before: i64 },
    /// The histories of two members differ.
    Differ { members: (u64, u64), revision: i64 },
    /// Two members differ in something other than history: leases, or the hash of everything.
    DifferElsewhere { members: (u64, u64) },
    /// Two members that have applied the same entries know different members.
    DifferInMembers { members: (u64, u64), confs: Box<(Conf, Conf)> },
    /// A watcher was sent a revision a second time, or one below the announced progress.
    WatchedTwice { member: u64, revision: i64, next: i64 },
    /// A watcher was sent something else for a revision than the members have.
    WatchDiffers { revision: i64 },
    /// A watcher did not get the newest revisions.
    WatchStuck { next: i64, last: i64 },
    /// The healthy majority does not serve again in time beside a sick member.
    Unserved { member: u64, members: Vec<String> },
    /// A member that cannot serve does not say so, or one that can says that it cannot.
    Misjudged { member: u64, stall: Option<Stall> },
    /// The leader has changed, although no other member is better off.
    NeedlessElection { terms: (u64, u64) },
    /// An assertion of a member failed.
    Panicked(String),
    /// After all trouble has stopped, a request gets no answer.
    Stuck { waiting: usize, members: Vec<String> },
}
