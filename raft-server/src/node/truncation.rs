//! How much of the log stays (docs/design/replication.md, "The log for absent members").
//!
//! The log loses what the state has durably, except for its newest entries. One rule keeps more:
//! **the log stays for a member while that is cheaper than a copy, and while the disk has room.**
//! A member that fetches a copy needs the entries after that copy.
//!
//! Only the leader knows what the others have. It tells its followers on each heartbeat, so the
//! next leader has those entries too.
//!
//! What must hold: this file decides only costs. A member whose entries are gone gets a copy.

use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;

use tenure_storage::Fault;

use super::state::Node;
use crate::config::Config;
use crate::log::SPILL_FILE_BYTES_MAX;

impl<R: Send + 'static> Node<R> {
    /// Removes from the log what the state has durably, and spills what other members still need.
    pub(super) fn on_durable(&mut self) -> Result<(), Fault> {
        self.truncate()?;
        // The disk has a file's entries twice for a moment.
        if self.shared.spilled_bytes_max.load(Ordering::Relaxed) >= SPILL_FILE_BYTES_MAX {
            self.log.spill_through(self.unneeded_here());
        }
        Ok(())
    }

    /// Notes what the members need, and truncates entries that none needs any more. A quiet cell
    /// has no flush that would do so.
    pub(super) fn follow_laggards(&mut self) -> Result<(), Fault> {
        if self.is_leader() {
            let matched = self.raw.raft.prs().iter().map(|(_, progress)| progress.matched);
            let known = matched.map(|index| if index == 0 { self.laggards.at_election } else { index });
            self.laggards.needed_after = self.first_worthwhile(known).unwrap_or(self.raw.raft.raft_log.committed);
        }

        self.laggards.ticks += 1;
        if self.laggards.ticks.is_multiple_of(self.config.election_timeout_ticks) && self.laggards.hold_log {
            self.truncate()?;
        }
        Ok(())
    }

    /// A new leader knows nothing of an absent member, except what the leader before has told.
    pub(super) fn inherit_laggards(&mut self) {
        let told = Some(self.laggards.needed_after).filter(|index| *index > 0);
        self.laggards.at_election = told.unwrap_or(self.log.truncated().index);
    }

    fn truncate(&mut self) -> Result<(), Fault> {
        if self.snapshots.making || self.snapshots.installing.is_some() {
            self.laggards.hold_log = true;
            return Ok(());
        }

        // Who asks for a short log gets one.
        let keeps_for_members = self.config.log_catchup_entries >= Config::LOG_CATCHUP_ENTRIES_DEFAULT;
        let of_members = (keeps_for_members && !self.is_alone()).then_some(self.laggards.needed_after);
        let of_copy = self.log.outgoing.at().map(|at| at.index);
        let needed_after = self.first_worthwhile(of_members.into_iter().chain(of_copy));

        let through = self.unneeded_here().min(needed_after.unwrap_or(u64::MAX));
        self.laggards.hold_log = through < self.unneeded_here();
        if through > self.log.truncated().index {
            self.writes.push_truncate(self.log.hide_through(through)?);
        }
        Ok(())
    }

    /// Returns the index through which the log would be truncated if no member lagged.
    fn unneeded_here(&self) -> u64 {
        // The apply thread may be ahead of what raft has heard.
        let applied = self.raw.raft.raft_log.applied;
        let durable = self.shared.status.durable_index.load(Ordering::Acquire).min(applied);
        if self.is_alone() {
            return durable;
        }

        let before_newest = applied.saturating_sub(self.config.log_catchup_entries);
        durable.min(before_newest.max(self.log.index_before_last(self.config.log_catchup_bytes)))
    }

    /// Returns the lowest of these indexes after which the log is whole, and worth keeping.
    fn first_worthwhile(&self, indexes: impl Iterator<Item = u64>) -> Option<u64> {
        let whole_after = self.log.whole_after();
        let own_bytes = self.log.bytes_after(self.unneeded_here());
        let bytes_max = own_bytes.saturating_add(self.shared.spilled_bytes_max.load(Ordering::Relaxed));
        indexes.filter(|index| *index >= whole_after && self.log.bytes_after(*index) <= bytes_max).min()
    }

    /// Truncates the log through this index, or not at all. Keeps nothing for members that lag.
    pub(super) fn truncate_for_purge(&mut self, through: u64, done: Sender<()>) -> Result<(), Fault> {
        if self.snapshots.installing.is_some() {
            return Ok(());
        }

        if through > self.log.truncated().index {
            let durable = self.shared.status.durable_index.load(Ordering::Acquire);
            let is_in_state = through <= durable.min(self.raw.raft.raft_log.applied);
            let is_after_snapshot = self.log.outgoing.at().is_some_and(|at| at.index < through);
            if !is_in_state || is_after_snapshot || self.snapshots.making {
                return Ok(());
            }
            self.log.hide_through(through)?;
        }

        // Also if the log was that short before: its records may still hold a sealed file back.
        self.writes.push_truncate_and_tell(self.log.truncated(), done);
        Ok(())
    }
}
