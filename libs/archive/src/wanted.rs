//! What a reader asks of a backup in any format, and what it gets.

use futures::stream::BoxStream;
use tenure_storage::{CellRecord, HistoryEnd, PastChange, Piece, Profile};

use crate::error::ArchiveError;

/// The least that a tenant's revision rises by when it goes back in time, and neither a live tenant
/// nor the clock tells how far its clients have come. etcd's guide to recovery names the same.
pub const RAISED_REVISIONS: u32 = tenure_storage::rise::RISE_BEYOND_THE_CLOCK;

/// Seconds by which two timelines of one cell may overlap, because clocks differ.
pub const OVERLAP_SECONDS: i64 = 5;

/// The copy that a verification makes has this in its name, and this label. A backup leaves it out,
/// because it would keep the tenant's data under another salt.
pub const COPY_INFIX: &str = "-tenure-verify-";
pub const COPY_LABEL: &str = "tenure.dev/verifies";

/// Bytes of records after which a command ends.
const BATCH_BYTES: usize = 256 << 10;

/// Divides the records of a cell into as many as fit one command.
pub fn batches(records: Vec<CellRecord>) -> Vec<Vec<CellRecord>> {
    let mut batches: Vec<Vec<CellRecord>> = Vec::new();
    let mut bytes = BATCH_BYTES;
    for record in records {
        if bytes >= BATCH_BYTES {
            bytes = 0;
            batches.push(Vec::new());
        }
        bytes += record.encode().len();
        batches.last_mut().expect("there is one").push(record);
    }
    batches
}

/// Up to where a tenant's history is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// As far as the archive goes.
    Newest,
    /// As the tenant was at this second since 1970.
    Seconds(i64),
    Revision(i64),
}

/// What completes a history, and the tenant's settings then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastEnd {
    pub end: HistoryEnd,
    pub profile: Profile,
}

/// A part of a history. The end comes last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PastPart {
    Piece(Piece),
    End(Box<PastEnd>),
}

/// A tenant as it was. After an error the history cannot be completed.
pub type PastParts = BoxStream<'static, Result<PastPart, ArchiveError>>;

/// Changes in their order, each with the second in which it was made, or 0 if that is not known.
/// The tenant's state at that second lacks the change.
pub type TimedChanges = Vec<(i64, PastChange)>;

/// A part of the changes between two states. The end comes last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimedPart {
    Changes(TimedChanges),
    End(ChangesEnd),
}

pub type TimedParts = BoxStream<'static, Result<TimedPart, ArchiveError>>;

/// Changes with the name of their tenant.
pub type NamedChanges = BoxStream<'static, Result<(String, TimedChanges), ArchiveError>>;

/// Which changes were read, and how far they could be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangesEnd {
    /// The revisions after which they begin, and with which they end.
    pub from_revision: i64,
    pub revision: i64,
    /// `None` if they reach the wanted second or revision. Else the second at which they end,
    /// before a gap, a restore, a move, a deletion, or the end of the folder.
    pub cut_seconds: Option<i64>,
    /// The folder and the tenant's id, if the tenant's changes can be followed to the folder's end.
    pub goes_on_in: Option<(String, u32)>,
}

/// What stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keep {
    /// Every moment of so many last seconds can be restored.
    pub seconds: i64,
    /// So many copies of each tenant stay, however old they are.
    pub copies: usize,
}

/// Under an hour nobody notices a mistake before its past is gone. Such a retention is for tests.
const SHORT_RETENTION_SECONDS: i64 = 60 * 60;

/// Returns the warning for a retention that is probably a mistake, such as `1m` for a month.
pub fn short_retention(seconds: i64) -> Option<String> {
    if seconds >= SHORT_RETENTION_SECONDS {
        return None;
    }
    Some(format!(
        "the backup keeps only the last {seconds} s, and deletes all earlier moments and deleted tenants: \
         unless you mean that, raise --backup-retention, such as to 7d"
    ))
}
