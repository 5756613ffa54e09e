//! The state that a member's threads and its handles share: waiting proposals, the published
//! status, and the way to stop.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::{Mutex, RwLock};
use tenure_storage::Fault;
use tokio::sync::watch;

use crate::error::ProposeError;
use crate::event::NodeEvent;
use crate::log::Log;
use crate::metrics::Metrics;
use crate::proposals::queue::ProposalQueue;
use crate::proposals::waiting::{Proposal, ReplySender, Waiter, Waiting};
use crate::reads::exchange::{Reads, send_reads};
use crate::reads::rounds::ReadSender;
use crate::snapshot::{Outgoing, Snapshotter};
use crate::status::{Leadership, Progress, StatusCells};
use crate::threads::event_queue::EventSender;
use crate::threads::replies::Replies;

pub(crate) struct Shared<R> {
    pub(crate) id: u64,
    /// Random number that tells this life of the member from others. Never 0.
    pub(crate) life: u64,
    pub(crate) outgoing: Arc<Outgoing>,
    /// Weak, because a handle may outlive its member, whose files must be closed then.
    pub(crate) log: Weak<Log>,
    pub(crate) snapshotter: Weak<dyn Snapshotter>,
    /// Set when the threads start.
    pub(crate) durable_probe: OnceLock<Weak<dyn DurableProbe>>,
    pub(crate) queue: Mutex<ProposalQueue<R>>,
    pub(crate) waiting: Waiting<R>,
    pub(crate) reads: Arc<Reads<R>>,
    pub(crate) status: Arc<StatusCells>,
    pub(crate) members: RwLock<Arc<[u64]>>,
    /// Progress of every member if this one leads, otherwise empty.
    pub(crate) progress: RwLock<Arc<[Progress]>>,
    /// Becomes true when this member was in the group and was removed.
    pub(crate) removed: watch::Sender<bool>,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) events: EventSender<NodeEvent<R>>,
    pub(crate) stopping: AtomicBool,
    pub(crate) faulted: AtomicBool,
    /// Bytes of a leader's entries that the log may still take. At 0 the log is paused.
    pub(crate) allowed_append_bytes: AtomicU64,
    /// Bytes of old entries that are worth keeping for other members.
    pub(crate) spilled_bytes_max: AtomicU64,
    pub(crate) replies: Replies,
}

/// The state, as a handle asks it about flushes that this crate has not caused.
pub(crate) trait DurableProbe: Send + Sync {
    /// Brings the durable index in the status up to date. Waits for a batch that is being applied.
    ///
    /// # Errors
    /// A fault of the state machine.
    fn publish_durable_index(&self) -> Result<(), Fault>;
}

/// Replies, each with its channel.
pub(crate) type Answered<R> = Vec<(ReplySender<R>, Result<R, ProposeError>)>;

/// Sends replies. Returns the number of callers that have gone away.
fn send_replies<R>(answered: Answered<R>) -> i64 {
    answered.into_iter().map(|(sender, reply)| i64::from(sender.send(reply).is_err())).sum()
}

impl<R: Send + 'static> Shared<R> {
    pub(crate) fn faulted(&self) -> bool {
        self.faulted.load(Ordering::Acquire)
    }

    pub(crate) fn stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Asks raft's thread to end. Its loop checks the flag after every event, so a full queue needs
    /// no event.
    pub(crate) fn request_stop(&self) {
        self.stopping.store(true, Ordering::Release);
        let _ = self.events.try_send(NodeEvent::Stop);
    }

    /// Sends the replies of applied proposals. At most one reply for each waiting caller waits on
    /// the runtime.
    pub(crate) fn complete(&self, answered: Answered<R>) {
        // Before the callers get their replies. Callers that went away have counted themselves.
        self.metrics.proposals_pending.fetch_sub(answered.len().cast_signed() as i64, Ordering::Relaxed);
        let metrics = Arc::clone(&self.metrics);
        self.replies.give(answered.len(), move || {
            let gone = send_replies(answered);
            metrics.proposals_pending.fetch_add(gone, Ordering::Relaxed);
        });
    }

    /// Lets readers read what is applied up to this index. `read_waiters_max` limits how many wait
    /// on the runtime.
    pub(crate) fn allow_reads(&self, readers: Vec<ReadSender>, applied_index: u64) {
        self.replies.give(readers.len(), move || send_reads(readers, applied_index));
    }

    /// Refuses proposals. Proposals of other members are refused there.
    pub(crate) fn refuse(&self, proposals: impl IntoIterator<Item = Proposal<R>>, error: ProposeError) {
        for proposal in proposals {
            if let Waiter::Local(reply) = proposal.waiter {
                // Before the caller gets the refusal. A caller that went away has counted itself.
                self.metrics.proposals_pending.fetch_sub(1, Ordering::Relaxed);
                match reply.send(Err(error)) {
                    Ok(()) => drop(self.metrics.proposals_failed.fetch_add(1, Ordering::Relaxed)),
                    Err(_) => drop(self.metrics.proposals_pending.fetch_add(1, Ordering::Relaxed)),
                }
            }
        }
    }

    /// Returns proposals to the lanes that were certainly not applied. Other members propose their
    /// own again.
    pub(crate) fn requeue(&self, proposals: Vec<Proposal<R>>) {
        let mut refused = Vec::new();
        {
            let mut queue = self.queue.lock();
            for proposal in proposals.into_iter().filter(|proposal| matches!(proposal.waiter, Waiter::Local(_))) {
                if proposal.only_in.is_some() {
                    refused.push((proposal, ProposeError::OtherTerm));
                    continue;
                }
                let (lane, bytes, cost_bytes) = (proposal.lane, proposal.command.len(), proposal.cost_bytes);
                if let Err((full, proposal)) = queue.lanes.push(lane, bytes, cost_bytes, proposal) {
                    refused.push((proposal, ProposeError::from(full)));
                }
            }
        }
        for (proposal, error) in refused {
            self.refuse([proposal], error);
        }
        let _ = self.events.try_send(NodeEvent::Proposals);
    }

    /// Refuses everything that waits, and everything that comes.
    pub(crate) fn close(&self) {
        let queued = self.queue.lock().lanes.close();
        self.refuse(queued, ProposeError::Stopped);
        self.refuse(self.waiting.take_all(), ProposeError::Dropped);
        self.reads.rounds.lock().close();
        self.status.is_leader.store(false, Ordering::Release);
        self.status.reads_freely.store(false, Ordering::Release);
    }
}
