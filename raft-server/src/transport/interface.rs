//! The interface between a member and its transport.

use std::sync::Arc;
use std::time::Duration;

use crate::position::Position;
use crate::snapshot::{Checksums, OutgoingSnapshot, SnapshotOffer};

pub use raft::eraftpb::Message;

pub use crate::proposals::forward::{Forward, Forwarded};

/// A message between members.
#[derive(Clone, Debug, PartialEq)]
pub enum PeerMessage {
    Raft(Box<Message>),
    Forward(Forward),
    Forwarded(Forwarded),
}

impl PeerMessage {
    pub fn to(&self) -> u64 {
        match self {
            PeerMessage::Raft(message) => message.to,
            PeerMessage::Forward(message) => message.to,
            PeerMessage::Forwarded(message) => message.to,
        }
    }

    pub fn from(&self) -> u64 {
        match self {
            PeerMessage::Raft(message) => message.from,
            PeerMessage::Forward(message) => message.from,
            PeerMessage::Forwarded(message) => message.from,
        }
    }
}

/// Sends messages to the other members. Owned by raft's thread.
pub trait Transport: Send {
    /// Sends each message to its receiver. Must not block. May drop messages, at a limit of its
    /// own.
    fn send(&mut self, messages: Vec<PeerMessage>);

    /// Returns a sender for any thread. `None`: raft's thread has to handle all questions and
    /// answers for readers.
    fn sender(&self) -> Option<Arc<dyn SendFromAnywhere>> {
        None
    }

    /// Returns the shortest round trip to a member. `None`: it is not known, and counts as short.
    fn round_trip(&self, _member_id: u64) -> Option<Duration> {
        None
    }

    /// Internal. Returns a number that grows while the link to a member is full and delivers.
    #[doc(hidden)]
    fn flow_to(&self, _member_id: u64) -> u64 {
        0
    }

    /// Internal. Returns whether the disk had no room for the snapshot that was last fetched.
    #[doc(hidden)]
    fn lacks_room_to_fetch(&self) -> bool {
        false
    }

    /// Starts to fetch a snapshot, and reports the end with
    /// [`Handle::snapshot_fetched`](crate::Handle::snapshot_fetched). Of several offers the last
    /// one counts. Must not block.
    fn fetch(&mut self, offer: SnapshotOffer);
}

/// Sends messages from any thread; see [`Transport::sender`].
pub trait SendFromAnywhere: Send + Sync {
    /// Sends one message, as [`Transport::send`] does. Messages of several threads have no order.
    fn send(&self, message: PeerMessage);
}

/// Transport of a group of one, which has nobody to send to.
pub struct NoPeers;

impl Transport for NoPeers {
    fn send(&mut self, messages: Vec<PeerMessage>) {
        debug_assert!(messages.is_empty(), "a single voter has no peers");
    }

    fn fetch(&mut self, _: SnapshotOffer) {
        debug_assert!(false, "a single voter has no peers");
    }
}

/// How the transfer of a snapshot has ended. The numbers go over the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchEnd {
    Complete = 1,
    GivenUp = 2,
    /// It arrived, and failed its verification.
    Refused = 3,
}

/// A member as its transport sees it, whatever the type of its replies.
pub(crate) trait Local: Send + Sync {
    fn deliver(&self, messages: Vec<PeerMessage>);
    fn outgoing_snapshot(&self, at: Position) -> Option<Arc<OutgoingSnapshot>>;
    /// Verifies a complete snapshot, and passes the result on to raft. Blocks. `received` has the
    /// checksums that the transport knows. `None`: the snapshot is not complete.
    fn snapshot_fetched(&self, offer: SnapshotOffer, received: Option<Checksums>) -> FetchEnd;
    /// Withdraws a snapshot that has failed a check at either end. The next one is verified whole,
    /// so this member finds out whether the damage is its own.
    fn snapshot_refused(&self, at: Position);
    fn report_unreachable(&self, id: u64);
    fn report_removed(&self);
}
