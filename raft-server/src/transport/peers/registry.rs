//! The other members as this one knows them, and the queues of messages to them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use raft::eraftpb::MessageType;
use tenure_tasks::Supervisor;
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;

use super::client;
use super::config::{Calls, PeersConfig};
use super::flow::Flow;
use super::stats::{Copying, PeerStats, heartbeats_late_after};
use crate::log::entry_bytes;
use crate::position::Position;
use crate::threads::shared_task::SharedTask;
use crate::transport::directory::Directory;
use crate::transport::{Local, PeerMessage};

/// Upper limit on the messages that wait for one connection. Further messages are dropped. Raft is
/// notified if they had entries.
pub const QUEUE_MESSAGES_MAX: usize = 4_096;

/// Upper limit on the bytes of those messages. Further messages are dropped likewise. By default
/// twice what raft has on its way to one member.
pub const QUEUE_BYTES_MAX: usize = 64 << 20;

/// Upper limit on the bytes that a sender writes to the socket itself. More would keep raft's
/// thread from its own work for longer than waking the runtime does.
const SENT_HERE_BYTES_MAX: usize = 8 << 10;

/// The other members, with everything that the tasks for them share.
pub(super) struct PeerRegistry {
    pub(super) config: PeersConfig,
    pub(super) runtime: tokio::runtime::Handle,
    pub(super) supervisor: Supervisor,
    /// Always locked before `members`.
    pub(super) directory: Mutex<Directory>,
    pub(super) members: RwLock<HashMap<u64, Arc<Peer>>>,
    /// The latest list of members, encoded, for all members that this one reaches. Empty: there is
    /// none.
    pub(super) announced: watch::Sender<Bytes>,
    /// The member itself. Messages that arrive before it is set are dropped.
    pub(super) local: OnceLock<Arc<dyn Local>>,
    pub(super) calls: OnceLock<Arc<dyn Calls>>,
    pub(super) fetching: Mutex<Option<AbortHandle>>,
    pub(super) copying: Mutex<Option<Copying>>,
    /// [`QUEUE_BYTES_MAX`], or less in a member with little memory.
    pub(super) queue_bytes_max: AtomicUsize,
    /// Bytes of the disk that the fetch of a snapshot leaves free.
    pub(super) kept_free_bytes: AtomicU64,
    /// The last fetch was given up to leave those bytes free.
    pub(super) lacks_room: AtomicBool,
}

impl PeerRegistry {
    pub(super) fn local(&self) -> Option<&Arc<dyn Local>> {
        self.local.get()
    }

    pub(super) fn send(&self, messages: impl IntoIterator<Item = PeerMessage>) {
        let members = self.members.read();
        let late_after = heartbeats_late_after(self.config.timeout);

        let mut turns = Vec::new();
        for message in messages {
            let Some(peer) = members.get(&message.to()) else { continue };
            if peer.is_on_its_way(&message) {
                continue;
            }

            let queue = peer.queue_for(&message);
            if let Some(turn) = queue.connection.try_turn() {
                turns.push((queue, turn));
            }

            let has_entries = is_append(&message);
            let is_queued = peer.send(message, late_after, self.queue_bytes_max.load(Ordering::Relaxed));
            if !is_queued
                && has_entries
                && let Some(local) = self.local()
            {
                // Otherwise raft would consider them sent, and continue with the entries after
                // them.
                local.report_unreachable(peer.id);
            }
        }

        for (queue, turn) in turns {
            if queue.bytes.load(Ordering::Relaxed) <= SENT_HERE_BYTES_MAX {
                turn.poll();
            }
        }
    }

    pub(super) fn name_of(&self, id: u64) -> String {
        self.members.read().get(&id).map(|peer| peer.name.lock().clone()).unwrap_or_default()
    }

    pub(super) fn stats_of(&self, id: u64) -> Option<Arc<PeerStats>> {
        self.members.read().get(&id).map(|peer| Arc::clone(&peer.stats))
    }
}

/// One other member.
pub(super) struct Peer {
    pub(super) id: u64,
    /// Name for the log. Empty while it is unknown.
    pub(super) name: Mutex<String>,
    pub(super) urls: watch::Sender<Vec<String>>,
    /// The first queue has heartbeats, votes and read rounds, the second everything else.
    pub(super) queues: [PeerQueue; 2],
    pub(super) stats: Arc<PeerStats>,
    /// The term of the last message with entries, and the index before its entries.
    pub(super) last_append: Mutex<Position>,
    /// Connection for calls, opened when one is needed, and again after it broke.
    pub(super) caller: client::PeerCaller,
    pub(super) tasks: Mutex<Vec<AbortHandle>>,
}

impl Peer {
    pub(super) fn move_to(&self, urls: Vec<String>) {
        self.urls.send_if_modified(|before| {
            let has_moved = *before != urls;
            if has_moved {
                // These were reported at the old address.
                self.stats.other_cluster.store(false, Ordering::Relaxed);
                self.stats.unreachable.lock().clear();
                *before = urls;
            }
            has_moved
        });
    }

    pub(super) fn end(&self) {
        for task in self.tasks.lock().drain(..) {
            task.abort();
        }
    }

    pub(super) fn bulk(&self) -> &PeerQueue {
        &self.queues[1]
    }

    /// An answer travels with the entries, because one frame for both is cheaper. But it does not
    /// wait behind them for a full link.
    fn queue_for(&self, message: &PeerMessage) -> &PeerQueue {
        let overtakes = is_answer(message) && self.bulk().flow.is_waiting();
        &self.queues[usize::from(is_bulk(message) && !overtakes)]
    }

    /// Returns whether a message repeats the entries for which the link is still full. Raft sends a
    /// probe again at each heartbeat, which would fill a slow link for ever.
    fn is_on_its_way(&self, message: &PeerMessage) -> bool {
        let PeerMessage::Raft(append) = message else { return false };
        if !is_append(message) || append.entries.is_empty() {
            return false;
        }

        let after = Position { index: append.index, term: append.term };
        let is_repeated = std::mem::replace(&mut *self.last_append.lock(), after) == after;
        is_repeated && self.bulk().flow.is_waiting()
    }

    /// Queues a message. Returns whether there was capacity for it.
    pub(super) fn send(&self, message: PeerMessage, late_after: Duration, bytes_max: usize) -> bool {
        let queue = self.queue_for(&message);
        let bytes = size(&message);
        let heartbeat = heartbeat_term(&message);
        if let Some(term) = heartbeat {
            self.stats.observe_heartbeat(term, Instant::now(), late_after);
        }

        let is_queued =
            queue.bytes.fetch_add(bytes, Ordering::Relaxed) <= bytes_max && queue.sender.try_send(message).is_ok();
        if !is_queued {
            queue.bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.stats.sent_failures.fetch_add(1, Ordering::Relaxed);
            self.stats.heartbeats_dropped.fetch_add(u64::from(heartbeat.is_some()), Ordering::Relaxed);
        }
        is_queued
    }
}

pub(super) struct PeerQueue {
    pub(super) sender: mpsc::Sender<PeerMessage>,
    pub(super) bytes: Arc<AtomicUsize>,
    /// The futures of the connection, which empty this queue into the socket.
    pub(super) connection: Arc<SharedTask>,
    pub(super) flow: Arc<Flow>,
}

/// Returns the leader's term, if the message is a heartbeat.
fn heartbeat_term(message: &PeerMessage) -> Option<u64> {
    match message {
        PeerMessage::Raft(message) if message.get_msg_type() == MessageType::MsgHeartbeat => Some(message.term),
        PeerMessage::Raft(_) | PeerMessage::Forward(_) | PeerMessage::Forwarded(_) => None,
    }
}

fn is_append(message: &PeerMessage) -> bool {
    matches!(message, PeerMessage::Raft(message) if message.get_msg_type() == MessageType::MsgAppend)
}

fn is_answer(message: &PeerMessage) -> bool {
    match message {
        PeerMessage::Raft(message) => message.get_msg_type() == MessageType::MsgAppendResponse,
        PeerMessage::Forwarded(_) => true,
        PeerMessage::Forward(_) => false,
    }
}

pub(super) fn is_bulk(message: &PeerMessage) -> bool {
    match message {
        PeerMessage::Raft(message) => {
            matches!(message.get_msg_type(), MessageType::MsgAppend | MessageType::MsgAppendResponse)
        }
        PeerMessage::Forward(_) | PeerMessage::Forwarded(_) => true,
    }
}

/// Returns the bytes that a message counts for in its queue.
pub(super) fn size(message: &PeerMessage) -> usize {
    const AROUND_BYTES: usize = 64;
    let content_bytes: usize = match message {
        PeerMessage::Raft(message) => message.entries.iter().map(entry_bytes).sum(),
        PeerMessage::Forward(message) => message.commands.iter().map(|(_, _, command)| command.len() + 16).sum(),
        PeerMessage::Forwarded(message) => message.refused.len() * 8,
    };
    AROUND_BYTES + content_bytes
}
