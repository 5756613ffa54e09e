//! The way to the other members of the group.
//!
//! Life of a message: raft's thread collects the messages of one turn and gives them to its
//! [`Transport`] together. Other threads send single messages about reads ([`SendFromAnywhere`]).
//! The transport of the receiver gives them to [`Handle::deliver_all`](crate::Handle::deliver_all).
//! There, most messages about reads are handled at once, and all others go to raft's thread.
//!
//! There are two transports: [`Network`], inside one process, and [`peers`], over gRPC. Both know a
//! member only through the trait `Local`, so they do not depend on the layers above.
//!
//! What must hold: a transport never blocks raft's thread. It may drop anything. Left out: order,
//! acknowledgements and repetition. Raft repeats messages that get lost, and orders those that
//! arrive twice or late. `forward` does the same for commands.

pub(crate) mod directory;
mod interface;
pub(crate) mod memory;
pub mod peers;
mod wire;

pub(crate) use self::interface::{FetchEnd, Local};
pub use self::interface::{Forward, Forwarded, Message, NoPeers, PeerMessage, SendFromAnywhere, Transport};
pub use self::memory::{Endpoint, Network};
