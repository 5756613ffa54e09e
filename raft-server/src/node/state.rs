//! The state that raft's thread owns.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use raft::{RawNode, StateRole};
use tenure_storage::Fault;
use tokio::sync::oneshot;

use crate::apply_thread::{ApplyHere, ApplySignal};
use crate::config::Config;
use crate::error::ReadError;
use crate::event::{ChangeRequest, NodeEvent};
use crate::fatal::Tenants;
use crate::fatal::verdict::Inquiry;
use crate::health::Health;
use crate::log::{Log, LogWrite, RaftStorage};
use crate::log_thread::WriteQueue;
use crate::position::{Conf, Position};
use crate::proposals::forward::{Intakes, Sending};
use crate::shared::Shared;
use crate::snapshot::{SnapshotOffer, Snapshotter};
use crate::threads::event_queue::EventReceiver;
use crate::transport::{Message, PeerMessage, Transport};

/// See the essay of [`node`](super).
pub(crate) struct Node<R> {
    pub(crate) raw: RawNode<RaftStorage>,
    pub(crate) config: Config,
    pub(crate) shared: Arc<Shared<R>>,
    pub(crate) log: Arc<Log>,
    pub(crate) writes: Arc<WriteQueue>,
    pub(crate) apply: Arc<ApplySignal>,
    /// Lets this thread apply small batches itself; see [`Node::let_apply`].
    pub(crate) applier: Option<Arc<dyn ApplyHere>>,
    pub(crate) transport: Box<dyn Transport>,
    /// Messages of this turn. They are sent together, so that those for one member travel in one
    /// frame.
    pub(crate) outgoing: Vec<PeerMessage>,
    /// The raft state from which the published read role was computed.
    pub(crate) read_role: ReadRoleSource,
    pub(crate) events: EventReceiver<NodeEvent<R>>,
    pub(crate) next_tick: Instant,
    /// Indexes of this member's batches that are under way, oldest first; see
    /// [`Node::forget_arrived`]. While there is one, the next batch waits until it is full.
    pub(crate) underway: VecDeque<u64>,
    /// The last entry with commands of paced lanes that this member has proposed.
    pub(crate) paced_index: u64,
    /// True if batches travel over a slow network; see [`Node::measure_distance`].
    pub(crate) is_far: bool,
    /// End of the log at the last tick.
    pub(crate) ticked_last_index: u64,
    pub(crate) outbox: Outbox,
    /// Changes that raft wants saved without a sync. They go with the next write.
    pub(crate) unsaved: LogWrite,
    pub(crate) conf: Conf,
    /// The change of members that is proposed next, before any batch; see [`Node::advance_change`].
    pub(crate) waiting_change: Option<ChangeRequest<R>>,
    /// The term in which reads may need no round, and the applied index from which on they need
    /// none.
    pub(crate) read_floor: Option<Position>,
    /// True after a write on this thread: there may be more to do, and no event will say so.
    pub(crate) again: bool,
    /// Commands that this member forwards to a leader, and those that it accepts from members as
    /// the leader.
    pub(crate) sending: Sending,
    pub(crate) intakes: Intakes,
    /// The term that this member led at the last turn.
    pub(crate) leads_term: Option<u64>,
    pub(crate) commits: Commits,
    pub(crate) health: Health,
    pub(crate) tenants: Option<Arc<dyn Tenants>>,
    pub(crate) inquiry: Inquiry,
    /// The commit index at the start.
    pub(crate) replay_end: u64,
    /// Ticks at which this member still asks to lead again; see [`Node::lead_again`].
    pub(crate) comeback_ticks: usize,
    /// This member's own reads, the newest first. Each waits for as long as it has a receiver.
    pub(crate) probes: Vec<oneshot::Receiver<Result<u64, ReadError>>>,
    pub(crate) snapshots: Snapshots,
    pub(crate) laggards: Laggards,
}

/// What the members that lag need of the log; see `truncation.rs`.
#[derive(Default)]
pub(crate) struct Laggards {
    /// They need the entries after this index, as the leader has last found. 0: no leader has told.
    pub(super) needed_after: u64,
    /// The same when this member was elected. It stands for members that have not answered since.
    pub(super) at_election: u64,
    /// The last truncation has left entries for them.
    pub(super) hold_log: bool,
    pub(super) ticks: usize,
}

/// The part of raft's state that determines the [`ReadRole`](crate::reads::rounds::ReadRole) for
/// readers. While it is the same, so is the role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReadRoleSource {
    pub(super) term: u64,
    pub(super) leader_id: u64,
    pub(super) is_leader: bool,
    pub(super) has_committed: bool,
    pub(super) conf_index: u64,
}

/// What a leader has told the others about its commit index; see `commit.rs`.
#[derive(Default)]
pub(crate) struct Commits {
    /// The commit index that all have been sent.
    pub(super) told_index: u64,
    /// Members that have forwarded commands since the newest batch.
    pub(super) forwarders: BTreeSet<u64>,
    /// Indexes of the batches that are not on this disk yet, with the members whose clients wait
    /// for them. `inflight_bytes_max` bounds them, because they are not applied either.
    pub(super) awaited: VecDeque<(u64, BTreeSet<u64>)>,
    /// The newest entry that this member has vouched for, by receiver.
    pub(super) vouched: BTreeMap<u64, u64>,
    /// Answers with a read point that is not committed yet, two for each member at most.
    pub(super) read_answers: Vec<Message>,
}

/// Snapshots on their way to or from this member.
pub(crate) struct Snapshots {
    pub(crate) snapshotter: Arc<dyn Snapshotter>,
    /// True while a thread writes a snapshot.
    pub(crate) making: bool,
    /// True if the last one could not be written.
    pub(crate) has_failed: bool,
    pub(crate) made: u64,
    /// Ticks since a member last needed the outgoing snapshot.
    pub(crate) idle_ticks: usize,
    pub(crate) offer_ticks: usize,
    /// The offer that is being fetched, and raft's message that contained it.
    pub(crate) fetching: Option<(SnapshotOffer, Box<Message>)>,
    /// Index and directory of a snapshot that was fetched in part.
    pub(crate) part: Option<(u64, PathBuf)>,
    /// The fetched snapshot of which raft is about to hear.
    pub(crate) fetched: Option<SnapshotOffer>,
    /// The `Ready` that waits for its snapshot to be installed.
    pub(crate) installing: Option<Installing>,
}

/// Messages that wait for the disk. Limit: raft's own windows, since peers stop sending when they
/// get no answer.
#[derive(Default)]
pub(crate) struct Outbox {
    /// Number of the newest `Ready` given to the log thread, and of the newest that is durable.
    pub(super) written: u64,
    pub(super) persisted: u64,
    pub(super) held: VecDeque<Held>,
}

pub(super) struct Held {
    /// Number of the write that must be durable first. It may belong to an earlier `Ready` than the
    /// messages.
    pub(super) after: u64,
    pub(super) ready_number: u64,
    pub(super) messages: Vec<Message>,
}

impl Outbox {
    /// Returns whether everything given to the log thread is durable.
    pub(super) fn is_empty(&self) -> bool {
        self.written == self.persisted
    }
}

/// A `Ready` whose snapshot is being installed. Nothing more is taken from raft meanwhile.
pub(crate) struct Installing {
    pub(super) offer: SnapshotOffer,
    pub(super) ready_number: u64,
    pub(super) write: LogWrite,
    pub(super) promises: Vec<Message>,
}

pub(crate) fn raft_fault(error: raft::Error) -> Fault {
    Fault::Engine(format!("raft: {error}"))
}

impl<R: Send + 'static> Node<R> {
    pub(crate) fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    pub(crate) fn is_sole_voter(&self) -> bool {
        self.conf.state.voters == [self.config.id] && self.conf.state.voters_outgoing.is_empty()
    }

    /// Returns whether this member is alone in the group.
    pub(super) fn is_alone(&self) -> bool {
        self.is_sole_voter() && self.conf.state.learners.is_empty()
    }

    /// Returns whether a snapshot is on its way into the state. Raft then believes that nothing in
    /// the snapshot is applied. A candidate looks for changes of members in everything that is not
    /// applied, in this case in entries that do not exist. So this member must not become a
    /// candidate.
    pub(super) fn lacks_entries(&self) -> bool {
        self.raw.raft.raft_log.applied < self.log.truncated().index
    }

    /// Returns whether this member has more to apply than its log has in memory. Raft would read
    /// all of it on this thread before a candidacy, and a leader that has so much to apply could
    /// serve nobody. The member catches up without a leader too.
    pub(super) fn lags_in_applying(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        let unapplied_bytes = self.log.bytes_after(log.applied).saturating_sub(self.log.bytes_after(log.committed));
        !self.is_leader() && unapplied_bytes > self.config.log_cache_bytes_max as u64
    }

    pub(super) fn append_paused(&self) -> bool {
        self.config.append_paused.load(Ordering::Relaxed)
            || self.shared.allowed_append_bytes.load(Ordering::Relaxed) == 0
    }
}
