//! The proposals that wait for a batch, and the rule when one is due.

use super::lanes::Lanes;
use super::waiting::Proposal;
use crate::config::Config;

/// See the module's essay.
pub(crate) struct ProposalQueue<R> {
    pub(crate) lanes: Lanes<Proposal<R>>,
    /// True while raft's thread will poll the lanes without another notification: it was notified,
    /// or it waits for the disk first. So one notification serves many proposals.
    pub(crate) will_poll: bool,
}

impl<R> ProposalQueue<R> {
    /// Returns the next batch if there is capacity for one (`has_room`), and if either nothing is
    /// under way or the batch is full. If there is none because of these conditions, raft's thread
    /// polls again without a notification, once the disk, the state machine or the leader has
    /// finished what is under way.
    pub(crate) fn next_batch(
        &mut self,
        has_room: bool,
        is_underway: bool,
        config: &Config,
    ) -> Option<Vec<Proposal<R>>> {
        self.will_poll = is_underway || !has_room;

        let is_due = !is_underway || self.lanes.has_full_batch(config.batch_bytes_max, config.batch_commands_max);
        if !has_room || !is_due || self.lanes.items() == 0 {
            return None;
        }
        Some(self.lanes.take_batch(config.batch_bytes_max, config.batch_commands_max))
    }
}
