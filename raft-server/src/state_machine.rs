//! The contract of the replicated state, which the layer above provides.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use tenure_storage::Fault;
use tenure_storage::command::Skip;

use crate::fatal::Tenants;
use crate::snapshot::Snapshotter;

/// One committed raft entry as the state machine sees it: its index, and the commands batched in
/// it, in order. A change of members carries the one command that belongs to it. Raft's own
/// entries, such as the first of a term, carry none. The indexes of all of them count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedEntry {
    pub index: u64,
    pub commands: Vec<Bytes>,
    /// For each command, whether a caller at this member waits for its reply. Other replies may be
    /// dropped as soon as they are made. After a restart, and on most members, nobody waits.
    pub wanted: Vec<bool>,
}

/// The replicated state. The apply thread uses it, or raft's thread where the member is alone, but
/// never both at a time.
pub trait StateMachine: Send + 'static {
    /// Reply that the proposer of a command gets.
    type Reply: Send + 'static;

    /// Returns the highest index whose effects are in the state, durable or not. 0: the state is
    /// empty.
    fn applied_index(&self) -> u64;

    /// Applies entries in order, in one atomic step with the new applied index. It may apply only
    /// the first few, at least one, if it has no capacity for more; it gets the others again. The
    /// indexes continue from [`StateMachine::applied_index`] without a gap. `replies[i][j]` answers
    /// `entries[i].commands[j]`; `None` stands for a reply that is not wanted, or for which there
    /// was no memory.
    ///
    /// # Errors
    /// A [`Fault`] stops the member: it could not go on without diverging from its peers.
    fn apply(&mut self, entries: Vec<CommittedEntry>) -> Result<Vec<Vec<Option<Self::Reply>>>, Fault>;

    /// Returns the highest applied index that would survive a power loss now. Never ahead of
    /// [`StateMachine::applied_index`]. Must be cheap.
    ///
    /// # Errors
    /// Same as [`StateMachine::apply`].
    fn durable_index(&self) -> Result<u64, Fault>;

    /// Makes everything applied so far durable, and returns the durable index.
    ///
    /// # Errors
    /// Same as [`StateMachine::apply`].
    fn flush(&mut self) -> Result<u64, Fault>;

    /// Starts to make everything applied so far durable, and returns at once.
    /// [`StateMachine::durable_index`] shows when it is done. A state machine that cannot do this
    /// in the background does it now.
    ///
    /// # Errors
    /// Same as [`StateMachine::apply`].
    fn begin_flush(&mut self) -> Result<(), Fault> {
        self.flush().map(drop)
    }

    /// Returns an object that copies this state for other members, from any thread.
    fn snapshotter(&self) -> Arc<dyn Snapshotter>;

    /// Replaces the whole state by the one in `dir`, and takes the directory over. A
    /// [`Snapshotter`] of another member wrote it after it had applied `index`. Durable on return,
    /// and atomic: after a crash the state is the old or the new one.
    ///
    /// # Errors
    /// Same as [`StateMachine::apply`]. A directory that does not contain what was offered is
    /// refused before anything is replaced.
    fn install(&mut self, dir: &Path, index: u64) -> Result<(), Fault>;

    /// Internal. With `None`, a command that ends the member does so at every start.
    #[doc(hidden)]
    fn tenants(&self) -> Option<Arc<dyn Tenants>> {
        None
    }

    /// Internal. Begins a skip with the next entry. An order further on in the log says so.
    #[doc(hidden)]
    fn skip_from_next_entry(&mut self, _: Skip) {}

    /// Internal. Returns to the state before a batch of these commands, in which
    /// [`StateMachine::apply`] has failed. Returns false if it cannot.
    #[doc(hidden)]
    fn discard_batch(&mut self, _commands: &[Bytes]) -> Result<bool, Fault> {
        Ok(false)
    }

    /// Internal. Returns the name of the tenant whose commands took longest in the last
    /// [`StateMachine::apply`], and how long they took.
    #[doc(hidden)]
    fn slowest_tenant(&self) -> Option<(String, std::time::Duration)> {
        None
    }
}
