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

/// What a member has under way when it asks for the next batch.
#[derive(Clone, Copy)]
pub(crate) struct Underway {
    /// Another batch may start.
    pub(crate) has_room: bool,
    /// The next batch waits for the last one, unless it is full.
    pub(crate) is_awaited: bool,
    /// An entry with commands of paced lanes is not committed yet.
    pub(crate) has_paced: bool,
}

impl<R> ProposalQueue<R> {
    /// Returns the next batch if there is capacity for one, and if either nothing is awaited or the
    /// batch is full. If there is none because of what is under way, raft's thread polls again
    /// without a notification, once the disk, the state machine or the leader has finished that.
    pub(crate) fn next_batch(&mut self, underway: Underway, config: &Config) -> Option<Vec<Proposal<R>>> {
        let Underway { has_room, is_awaited, has_paced } = underway;
        self.will_poll = is_awaited || !has_room;

        // Paced commands that must wait fill no batch.
        let is_full = !has_paced && self.lanes.has_full_batch(config.batch_bytes_max, config.batch_commands_max);
        let is_due = !is_awaited || is_full;
        if !has_room || !is_due || self.lanes.items() == 0 {
            return None;
        }

        let take = if has_paced { Lanes::take_unpaced_batch } else { Lanes::take_batch };
        let batch = take(&mut self.lanes, config.batch_bytes_max, config.batch_commands_max);
        (!batch.is_empty()).then_some(batch)
    }
}
