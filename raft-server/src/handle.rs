//! [`Handle`]: a member as the layers above use it.

use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tenure_storage::Fault;
use tokio::sync::{oneshot, watch};

use crate::error::{ChangeError, ProposeError, ReadError, SkipRefusal};
use crate::event::{ChangeRequest, MembersChange, NodeEvent, SkipRequest};
use crate::metrics::Metrics;
use crate::position::Position;
use crate::proposals::pending::PendingProposal;
use crate::proposals::waiting::{Proposal, Waiter};
use crate::shared::Shared;
use crate::snapshot::{self, Checksums, OutgoingSnapshot, SnapshotOffer};
use crate::status::{Blockage, Leadership, Progress, Stall};
use crate::transport::peers::Peers;
use crate::transport::{FetchEnd, Local, Network, PeerMessage};

/// Time after which a thread that waits for the member checks whether the member has stopped.
const STOP_CHECK: Duration = Duration::from_millis(100);

/// A running member. Cheap to clone. A handle may outlive its member, and then refuses everything.
pub struct Handle<R> {
    shared: Arc<Shared<R>>,
    limits: HandleLimits,
}

/// The settings that concern callers.
#[derive(Clone, Copy)]
pub(crate) struct HandleLimits {
    pub(crate) command_bytes_max: usize,
    pub(crate) cost_bytes: fn(&Bytes) -> usize,
    pub(crate) batch_bytes_max: usize,
    pub(crate) read_waiters_max: u64,
}

/// Status of a member. Each field was right at some moment; see [`Handle::status`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub id: u64,
    pub term: u64,
    /// 0: this member knows of no leader.
    pub leader_id: u64,
    pub is_leader: bool,
    /// Highest index known to be on a quorum of disks.
    pub commit_index: u64,
    /// Highest index whose effects are in this member's state.
    pub applied_index: u64,
    /// Highest index in the state that is known to survive a power loss. The log has the entries
    /// after it.
    pub durable_index: u64,
    /// Highest index in this member's log, committed or not.
    pub last_index: u64,
    /// Commands that wait for a batch or for their reply.
    pub proposals_pending: u64,
    /// Number of voters.
    pub voters: u64,
    /// True if this member is in the group and has no vote.
    pub is_learner: bool,
}

impl<R> Clone for Handle<R> {
    fn clone(&self) -> Self {
        Handle { shared: Arc::clone(&self.shared), limits: self.limits }
    }
}

impl<R: Send + 'static> Handle<R> {
    pub(crate) fn new(shared: Arc<Shared<R>>, limits: HandleLimits) -> Self {
        Handle { shared, limits }
    }

    #[cfg(test)]
    pub(crate) fn shared(&self) -> &Arc<Shared<R>> {
        &self.shared
    }

    /// Returns the id of this member.
    pub fn id(&self) -> u64 {
        self.shared.id
    }

    /// Proposes a command. Resolves with the state machine's reply once the command is committed,
    /// which means durable on a quorum, and applied here. Any member accepts commands; one that
    /// does not lead forwards them. Commands of one lane that are proposed one after the other are
    /// applied in that order, each once.
    ///
    /// Without a leader it waits for one, so the caller should set a time limit. Dropping the
    /// future withdraws the command only if it is not on its way yet.
    ///
    /// # Errors
    /// Each variant says whether the command may still take effect, and what to do.
    pub async fn propose(&self, lane: u32, command: Bytes) -> Result<R, ProposeError> {
        self.enqueue(lane, command, None)?.await
    }

    /// Proposes a command whose cost the caller knows already; see
    /// [`Config::cost_bytes`](crate::Config::cost_bytes).
    ///
    /// # Errors
    /// Same as [`Handle::propose`].
    pub async fn propose_counted(&self, lane: u32, command: Bytes, cost_bytes: usize) -> Result<R, ProposeError> {
        self.enqueue_counted(lane, command, cost_bytes, None)?.await
    }

    /// Proposes a command that only the leader of one term may decide. This member proposes it in
    /// that term, or nobody does.
    ///
    /// # Errors
    /// Same as [`Handle::propose`]; [`ProposeError::OtherTerm`].
    pub async fn propose_in_term(&self, term: u64, lane: u32, command: Bytes) -> Result<R, ProposeError> {
        self.enqueue(lane, command, Some(term))?.await
    }

    /// Proposes a command on a thread without an async runtime, and blocks that thread.
    ///
    /// # Errors
    /// Same as [`Handle::propose`].
    pub fn propose_blocking(&self, lane: u32, command: Bytes) -> Result<R, ProposeError> {
        self.enqueue(lane, command, None)?.blocking_recv()
    }

    pub(crate) fn enqueue(
        &self,
        lane: u32,
        command: Bytes,
        only_in: Option<u64>,
    ) -> Result<PendingProposal<R>, ProposeError> {
        let cost_bytes = (self.limits.cost_bytes)(&command);
        self.enqueue_counted(lane, command, cost_bytes, only_in)
    }

    fn enqueue_counted(
        &self,
        lane: u32,
        command: Bytes,
        cost_bytes: usize,
        only_in: Option<u64>,
    ) -> Result<PendingProposal<R>, ProposeError> {
        let refused = |error| {
            self.shared.metrics.proposals_failed.fetch_add(1, Ordering::Relaxed);
            Err(error)
        };
        if command.len() > self.limits.command_bytes_max {
            return refused(ProposeError::TooLarge);
        }
        if self.shared.stopping() {
            return refused(ProposeError::Stopped);
        }
        let (reply, receiver) = oneshot::channel();
        let bytes = command.len();
        let must_notify = {
            let mut queue = self.shared.queue.lock();
            let before = queue.lanes.cost_bytes();
            let proposal = Proposal { lane, command, cost_bytes, waiter: Waiter::Local(reply), only_in };
            if let Err((error, _)) = queue.lanes.push(lane, bytes, cost_bytes, proposal) {
                drop(queue);
                return refused(error.into());
            }
            self.shared.metrics.proposals_pending.fetch_add(1, Ordering::Relaxed);
            let batch_full = (before..queue.lanes.cost_bytes()).contains(&self.limits.batch_bytes_max);
            !std::mem::replace(&mut queue.will_poll, true) || batch_full
        };
        if must_notify {
            // If the queue is full, raft's thread is awake, and polls the lanes after its events.
            let _ = self.shared.events.try_send(NodeEvent::Proposals);
        }
        Ok(PendingProposal::new(receiver, Arc::clone(&self.shared.metrics)))
    }

    /// Waits for a point from which a local read is linearizable: every write that was acknowledged
    /// anywhere before the call is applied here. Returns an applied index at or after that point.
    ///
    /// One read round serves all waiting readers. A member that is alone needs none, and answers
    /// from memory.
    ///
    /// # Errors
    /// See [`ReadError`]. Nothing was changed, so a retry is always safe.
    pub async fn read_barrier(&self) -> Result<u64, ReadError> {
        match self.read_point_now() {
            Some(applied_index) => Ok(applied_index),
            None => self.wait_for_round().await,
        }
    }

    /// Returns the read point if this member knows it without a read round; see
    /// [`Handle::read_barrier`].
    pub fn read_point_now(&self) -> Option<u64> {
        let status = &self.shared.status;
        // In this order: the index may be read only once it is known to be sufficient.
        status.reads_freely.load(Ordering::Acquire).then(|| status.applied_index.load(Ordering::Acquire))
    }

    async fn wait_for_round(&self) -> Result<u64, ReadError> {
        if self.shared.stopping() {
            return Err(ReadError::Stopped);
        }
        self.shared.reads.wait(self.limits.read_waiters_max).await
    }

    /// Returns the current status, from atomics. Never blocks, and never waits for raft's thread.
    pub fn status(&self) -> Status {
        let cells = &self.shared.status;
        Status {
            id: self.shared.id,
            term: cells.term.load(Ordering::Acquire),
            leader_id: cells.leader_id.load(Ordering::Acquire),
            is_leader: cells.is_leader.load(Ordering::Acquire),
            commit_index: cells.commit_index.load(Ordering::Acquire),
            applied_index: cells.applied_index.load(Ordering::Acquire),
            durable_index: cells.durable_index.load(Ordering::Acquire),
            last_index: cells.last_index.load(Ordering::Acquire),
            proposals_pending: self.shared.metrics.proposals_pending(),
            voters: cells.voters.load(Ordering::Acquire),
            is_learner: cells.is_learner.load(Ordering::Acquire),
        }
    }

    /// Returns the work that this member fails at. `None`: it makes progress, or has nothing to do.
    pub fn stall(&self) -> Option<Stall> {
        let status = &self.shared.status;
        let verdict = *status.verdict.lock();
        if verdict.ends_at.is_some_and(|ends_at| ends_at < Instant::now()) {
            return Some(Stall::Thread);
        }
        let has_ended = match verdict.stall? {
            Stall::Confirm => self.shared.reads.rounds.lock().confirmations().0 > verdict.confirmed_rounds,
            Stall::Log
            | Stall::Apply
            | Stall::Receive
            | Stall::Commit
            | Stall::Space
            | Stall::Snapshot
            | Stall::FatalCommand
            | Stall::FatalCommandOfCell => status.applied_index.load(Ordering::Acquire) > verdict.applied_index,
            Stall::Forward | Stall::Thread => false,
        };
        verdict.stall.filter(|_| !has_ended)
    }

    /// Internal. Returns the fatal command before which this member waits.
    #[doc(hidden)]
    pub fn blockage(&self) -> Option<Blockage> {
        let status = &self.shared.status;
        let last = status.blockage.lock().clone();
        last.filter(|blockage| blockage.index > status.applied_index.load(Ordering::Acquire))
    }

    /// Internal. Has this member, as the leader, order all members to skip the fatal command of the
    /// cell in an entry. Returns the index of the order, which is not committed yet.
    #[doc(hidden)]
    pub async fn skip(&self, index: u64, accepts_loss: bool) -> Result<u64, SkipRefusal> {
        let (reply, receiver) = oneshot::channel();
        let event = NodeEvent::Skip(SkipRequest { index, accepts_loss, reply });
        self.shared.events.try_send(event).map_err(|_| SkipRefusal::NotLeader)?;
        receiver.await.unwrap_or(Err(SkipRefusal::NotLeader))
    }

    /// Reads the applied entries of the log from the disk, which checks them. Blocks.
    ///
    /// # Errors
    /// A [`Fault`] of the log.
    pub fn verify_log(&self) -> Result<(), Fault> {
        let applied_index = self.shared.status.applied_index.load(Ordering::Acquire);
        self.shared.log.upgrade().map_or(Ok(()), |log| log.verify_through(applied_index))
    }

    /// Internal. Lets the log take so many more bytes of a leader's entries. The message that uses
    /// them up is the last: the log is then [paused](crate::Config::append_paused) until the next
    /// call. Without a call there is no limit.
    #[doc(hidden)]
    pub fn allow_appends(&self, bytes: u64) {
        self.shared.allowed_append_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Internal. Tells the size of the state, and the room that the disk can still spare. Both
    /// bound the log that stays for members that lag.
    #[doc(hidden)]
    pub fn note_sizes(&self, state_bytes: u64, spare_bytes: u64) {
        let copy_bytes = state_bytes.saturating_add(snapshot::COPY_OVERHEAD_BYTES);
        self.shared.spilled_bytes_max.store(copy_bytes.min(spare_bytes), Ordering::Relaxed);
    }

    /// Internal. Removes the snapshot that this member offers, because the disk needs the room of
    /// its files. One that is being fetched stays. A member that still needs a snapshot is offered
    /// a new one. Returns whether one was removed. Blocks.
    #[doc(hidden)]
    pub fn withdraw_snapshot(&self) -> bool {
        self.shared.outgoing.withdraw_unread()
    }

    /// Internal. Begins a new file of the log, unless no entry was appended since the last seal of
    /// this run. Returns an index for [`Handle::purge_log`]: the older files hold no entry of the
    /// log after it. That entry need not be committed. Blocks.
    ///
    /// # Errors
    /// The member has stopped, the disk has no room for a file, or the disk fails. The caller may
    /// try again later: a log that cannot go on stops the member at its next write.
    #[doc(hidden)]
    pub fn seal_log(&self) -> Result<u64, Fault> {
        let log = self.shared.log.upgrade().filter(|_| !self.shared.stopping());
        let log = log.ok_or_else(|| Fault::Engine("the member has stopped".to_owned()))?;

        let sealed = log.store().seal()?;
        Ok(sealed.unwrap_or_else(|| log.last_index()))
    }

    /// Internal. Truncates the log through an index that [`Handle::seal_log`] has returned, in this
    /// run or an earlier one. A member that lacks that entry needs a snapshot afterwards. The
    /// caller flushes the state first. Blocks.
    ///
    /// True: no file of the log has a byte of an entry from before that seal, except a `*.rotten`
    /// file. False: the caller tries again later. The state does not have the index durably, a
    /// snapshot is on its way, the disk is full, or the member is overloaded or stops.
    ///
    /// # Errors
    /// The disk fails; see [`Handle::seal_log`].
    #[doc(hidden)]
    pub fn purge_log(&self, through: u64) -> Result<bool, Fault> {
        if let Some(state) = self.shared.durable_probe.get().and_then(Weak::upgrade) {
            state.publish_durable_index()?;
        }
        if !self.truncate_log(through) {
            return Ok(false);
        }

        self.shared.log.upgrade().map_or(Ok(false), |log| log.store().purge())
    }

    /// Has the log truncated through this index, and waits for the disk. Returns whether it was.
    fn truncate_log(&self, through: u64) -> bool {
        let (done, truncated) = mpsc::channel();
        if self.shared.events.try_send(NodeEvent::Truncate { through, done }).is_err() {
            return false;
        }

        // A member that stops may leave the request in a queue.
        while !self.shared.stopping() {
            match truncated.recv_timeout(STOP_CHECK) {
                Ok(()) => return true,
                Err(RecvTimeoutError::Disconnected) => return false,
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
        false
    }

    /// Returns the ids of the voters, ascending.
    pub fn voters(&self) -> Arc<[u64]> {
        Arc::clone(&self.shared.members.read())
    }

    /// Returns a receiver of changes of the leader, for instance to run a leader's timers. It sees
    /// the newest state, not every one in between.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.shared.leadership.subscribe()
    }

    pub fn metrics(&self) -> &Metrics {
        &self.shared.metrics
    }

    /// Returns the progress of each member as of the last tick, if this member leads. Otherwise it
    /// is empty.
    pub fn progress(&self) -> Arc<[Progress]> {
        Arc::clone(&self.shared.progress.read())
    }

    /// Delivers a message from a peer. It is dropped if the event queue is full; the peer repeats
    /// it.
    pub fn deliver(&self, message: PeerMessage) {
        self.deliver_all(vec![message]);
    }

    /// Delivers messages that arrived together, so that they are handled together. For example, a
    /// member's answer to a read round may come with its own question, which should be there when
    /// the next round begins. Most messages about reads are handled here, on the calling thread.
    pub fn deliver_all(&self, messages: Vec<PeerMessage>) {
        let messages = messages.into_iter().filter_map(|message| self.shared.reads.take_message(message));
        let messages = messages.map(|message| NodeEvent::Message(Box::new(message)));
        let dropped = self.shared.events.try_send_all(messages);
        self.shared.metrics.messages_dropped.fetch_add(dropped, Ordering::Relaxed);
    }

    /// Reports that a peer could not be reached. Raft sends it less until it answers.
    pub fn report_unreachable(&self, id: u64) {
        let _ = self.shared.events.try_send(NodeEvent::Unreachable(id));
    }

    /// Returns a snapshot that this member offers, for its transport to send. Its files stay for as
    /// long as the reference is held.
    pub fn outgoing_snapshot(&self, at: Position) -> Option<Arc<OutgoingSnapshot>> {
        self.shared.outgoing.named(at)
    }

    /// Reports the end of [`Transport::fetch`](crate::Transport::fetch): the directory is complete
    /// and durable, or it could not be fetched. Not for async threads, because it reads the whole
    /// directory, and waits for capacity in the event queue.
    pub fn snapshot_fetched(&self, offer: SnapshotOffer, complete: bool) {
        Local::snapshot_fetched(self, offer, complete.then(Checksums::new));
    }

    /// Returns the index of the newest change of members that is in force. Once it is applied here,
    /// the state machine knows the change. 0: there was none yet.
    pub fn conf_index(&self) -> u64 {
        self.shared.status.conf_index.load(Ordering::Acquire)
    }

    /// Changes the members of the group, on the leader, together with the command that records the
    /// change. `seen`: the newest change that the caller's decision is based on
    /// ([`Handle::conf_index`]). If a later one is in force, the change is refused. Resolves as
    /// [`Handle::propose`] does; the change is in force here before that.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn change_members(&self, change: MembersChange, seen: u64, command: Bytes) -> Result<R, ChangeError> {
        let (reply, receiver) = oneshot::channel();
        let event = NodeEvent::Change(ChangeRequest { change, seen, command, reply });
        self.shared.events.try_send(event).map_err(|_| ChangeError::Propose(ProposeError::QueueFull))?;
        let proposed = receiver.await.unwrap_or(Err(ChangeError::Propose(ProposeError::Stopped)))?;
        Ok(proposed.await?)
    }

    /// Asks this member, if it leads, to hand over to the member `to`, or to the one that has the
    /// most entries if `to` is 0. [`Handle::leadership`] shows the result. Raft gives up after an
    /// election timeout.
    pub fn transfer_leadership(&self, to: u64) {
        let _ = self.shared.events.try_send(NodeEvent::Transfer(to));
    }

    /// Returns a receiver that becomes true when this member finds that it was removed from the
    /// group.
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.shared.removed.subscribe()
    }

    /// Reports that a peer refused this member because it was removed from the group.
    pub fn report_removed(&self) {
        self.shared.removed.send_replace(true);
    }

    /// Internal. Returns the supervisor of the member's tasks. Its threads call the fault handler.
    #[doc(hidden)]
    pub fn supervisor(&self) -> &tenure_tasks::Supervisor {
        &self.shared.reads.supervisor
    }

    /// Asks the member to stop; its [`JoinGuard`](crate::JoinGuard) waits for the end. Commands on
    /// their way are answered with `Dropped`, waiting ones with `Stopped`.
    pub fn request_stop(&self) {
        self.shared.request_stop();
    }
}

impl<R: Send + 'static> Local for Handle<R> {
    fn deliver(&self, messages: Vec<PeerMessage>) {
        Handle::deliver_all(self, messages);
    }

    fn outgoing_snapshot(&self, at: Position) -> Option<Arc<OutgoingSnapshot>> {
        Handle::outgoing_snapshot(self, at)
    }

    fn snapshot_fetched(&self, offer: SnapshotOffer, received: Option<Checksums>) -> FetchEnd {
        let complete = self.shared.snapshotter.upgrade().zip(received);
        let verified = complete.map(|(state, received)| snapshot::verify_received(&*state, &offer.path, &received));
        let end = match verified {
            Some(Ok(())) => FetchEnd::Complete,
            None => FetchEnd::GivenUp,
            Some(Err(fault)) => {
                tracing::warn!(
                    from = format!("{:x}", offer.from),
                    %fault,
                    "refuse a snapshot; if that repeats, try another leader with etcdctl move-leader, \
                     and then check this member's disk"
                );
                snapshot::remove(&offer.path);
                FetchEnd::Refused
            }
        };
        let _ = self.shared.events.send(NodeEvent::Fetched { offer, complete: end == FetchEnd::Complete });
        end
    }

    fn snapshot_refused(&self, at: Position) {
        self.shared.outgoing.doubt(at);
    }

    fn report_unreachable(&self, id: u64) {
        Handle::report_unreachable(self, id);
    }

    fn report_removed(&self) {
        Handle::report_removed(self);
    }
}

impl Peers {
    /// Gives this member the messages of others from now on. May be called once.
    pub fn attach<R: Send + 'static>(&self, handle: &Handle<R>) {
        self.attach_local(Arc::new(handle.clone()));
    }
}

impl Network {
    /// Gives messages for the member to this handle from now on. Replaces the handle of an earlier
    /// life.
    pub fn connect<R: Send + 'static>(&self, handle: &Handle<R>) {
        self.connect_local(handle.id(), Arc::new(handle.clone()));
    }
}
