//! The events that can make raft's thread act.

use std::path::PathBuf;
use std::sync::mpsc::Sender;

use bytes::Bytes;
use tenure_storage::Fault;
use tokio::sync::oneshot;

use crate::error::{ChangeError, SkipRefusal};
use crate::proposals::pending::PendingProposal;
use crate::snapshot::SnapshotOffer;
use crate::transport::PeerMessage;

/// Everything that can make this member act. New causes of work become new variants here.
pub(crate) enum NodeEvent<R> {
    /// A tick of raft's clock is due.
    Tick,
    /// Proposals wait in the lanes.
    Proposals,
    Message(Box<PeerMessage>),
    /// Readers wait for a read round.
    Readers,
    /// The `Ready` with this number and all earlier ones are durable.
    Persisted(u64),
    /// The applied index in the status has grown.
    Applied,
    /// The durable index in the status has grown: the log can be truncated.
    Durable,
    /// The log is to be truncated through this index, with the entries for members that lag. `done`
    /// hears when that is durable, and is dropped if the log cannot go that far now.
    Truncate {
        through: u64,
        done: Sender<()>,
    },
    /// The announced snapshot has become the state.
    Installed,
    /// A snapshot was written, or could not be: its applied index, directory and checksums.
    SnapshotMade(Result<(u64, PathBuf, crate::snapshot::Checksums), Fault>),
    /// The transport has fetched an offered snapshot, or has given up.
    Fetched {
        offer: SnapshotOffer,
        complete: bool,
    },
    Change(ChangeRequest<R>),
    Skip(SkipRequest),
    /// Leadership is to be handed to this member. 0: to the member that has the most entries.
    Transfer(u64),
    /// Messages to this member are not delivered.
    Unreachable(u64),
    /// The stopping flag is set.
    Stop,
}

/// A change of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembersChange {
    /// Adds a voter, or promotes a learner.
    AddVoter(u64),
    AddLearner(u64),
    Remove(u64),
}

/// A caller's request for a change of members.
pub(crate) struct ChangeRequest<R> {
    pub(crate) change: MembersChange,
    /// Index of the change that was the newest when this one was decided.
    pub(crate) seen: u64,
    pub(crate) command: Bytes,
    /// Receives the outcome: first whether the change was proposed, then its reply.
    pub(crate) reply: oneshot::Sender<Result<PendingProposal<R>, ChangeError>>,
}

impl<R> ChangeRequest<R> {
    pub(crate) fn refuse(self, error: ChangeError) {
        let _ = self.reply.send(Err(error));
    }
}

/// An administrator's request to skip the fatal command of the cell in an entry.
pub(crate) struct SkipRequest {
    pub(crate) index: u64,
    pub(crate) accepts_loss: bool,
    /// Receives the index of the order.
    pub(crate) reply: oneshot::Sender<Result<u64, SkipRefusal>>,
}

/// Notice of the apply thread to raft's thread. The indexes themselves are in the status; a notice
/// only says that one has changed.
pub(crate) enum ApplyNotice {
    Applied,
    Durable,
    /// The announced snapshot has become the state, and the log begins after it.
    Installed,
}

impl<R> From<ApplyNotice> for NodeEvent<R> {
    fn from(progress: ApplyNotice) -> Self {
        match progress {
            ApplyNotice::Applied => NodeEvent::Applied,
            ApplyNotice::Durable => NodeEvent::Durable,
            ApplyNotice::Installed => NodeEvent::Installed,
        }
    }
}
