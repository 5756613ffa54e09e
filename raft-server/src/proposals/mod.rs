//! Commands on their way from a caller to their reply.
//!
//! Life of a command:
//!
//! 1. It waits in the queue of its lane ([`lanes`]) until a batch is due ([`queue`]).
//! 2. A leader proposes the batch as one entry ([`frame`]). Any other member sends it to the leader
//!    and numbers its commands ([`forward`]).
//! 3. Until the entry is applied here, [`waiting`] knows which caller waits for which command. It
//!    also knows when a command is lost for certain and may be proposed again.
//! 4. The caller holds a [`pending::PendingProposal`], which counts the command for as long as it
//!    waits.
//!
//! What must hold:
//!
//! - Commands of one lane that were proposed one after the other are applied in that order, each
//!   once, whatever becomes of leaders and connections.
//! - No lane can use up the capacity of the others.
//! - A command belongs to one term: only the leader of that term proposes it, in that term or
//!   never.
//!
//! Left out: transactions over several commands, and priorities among lanes that are not paced.

pub(crate) mod forward;
pub(crate) mod frame;
pub(crate) mod lanes;
pub(crate) mod pending;
pub(crate) mod queue;
pub(crate) mod waiting;
