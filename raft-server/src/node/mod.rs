//! Raft's thread: the one thread that owns raft, with one loop over a closed set of
//! [`NodeEvent`](crate::event::NodeEvent)s.
//!
//! Each turn takes the events that are there, and then does everything that they may have made
//! possible ([`event_loop`]): propose the next batch ([`propose`]), begin a read round ([`reads`]),
//! carry out what raft is ready for ([`ready`]), and publish the state ([`publish`]). Each tick
//! also looks for work that stands still ([`health`]).
//!
//! # Batches
//!
//! While no batch of this member is on its way, all waiting commands are proposed at once, so a
//! single client has no delay. While one is, the next batch is proposed only when it is full.
//! Otherwise it keeps filling until the first has arrived: on this disk, or on a quorum of disks if
//! there are other voters. So a small load costs one sync per batch, and a large load keeps the
//! disks busy. The same rule holds for commands that are forwarded to a leader; they have arrived
//! when the leader says so.
//!
//! Between members that are far from each other, that wait would add a round trip to a write. There
//! a batch waits only for the leader's disk, and several travel behind each other.
//!
//! # Life of an entry with several voters
//!
//! 1. The leader proposes a batch ([`propose`]). Another member sends its batch to the leader,
//!    which puts the commands into its own lanes.
//! 2. Raft hands the entry out in a `Ready` ([`ready`]). The leader sends it to the others at once.
//!    Meanwhile the log thread writes it.
//! 3. A follower receives it ([`messages`]) and has it written in the same way. The acknowledgement
//!    waits until the disk has the entry ([`state::Outbox`]).
//! 4. With the acknowledgements of a quorum the leader commits the entry. The others learn that
//!    with the next batch or from a message of its own. In a group of three, a follower whose
//!    clients wait need not wait for that ([`commit`]).
//! 5. On each member, a later `Ready` has the committed entry, and the apply thread is told to
//!    apply it.
//!
//! # A sole voter
//!
//! A sole voter writes its log on this thread. If it has no learners either, it applies small
//! batches here too, and its reads need no round. No messages of other voters wait here, so it can
//! spare two changes of threads for each sync (docs/design/replication.md, "The cost of a
//! request"). Meanwhile the next batch fills, as it would anyway.
//!
//! # What must hold
//!
//! - This thread never waits for another thread, so the others may wait for it. Writes go into a
//!   queue that the log thread empties whole, the apply thread follows a watermark, and transports
//!   drop what they cannot send.
//! - A promise about the disk leaves this member only after the disk has kept it
//!   ([`state::Outbox`]).
//! - The read role is published before any message is sent; see the essay of
//!   [`reads`](crate::reads).
//!
//! Left out: more than one raft group in a process.

mod comeback;
mod commit;
mod event_loop;
mod fatal;
mod health;
mod members;
mod messages;
mod propose;
mod publish;
pub(crate) mod raft_logger;
mod reads;
mod ready;
mod snapshots;
pub(crate) mod state;
mod truncation;
