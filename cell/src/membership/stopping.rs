//! A member that is about to stop does not lead (docs/design/replication.md, "Health").
//!
//! It may still serve for long, and its service manager may kill it meanwhile. That must not cost
//! an election.
//!
//! What must hold: leadership goes only to a member that serves and is not about to stop. So it
//! does not move in a circle when all members stop.

use std::convert::Infallible;

use crate::cell::Cell;

/// Election timeouts between two attempts. One that fails holds writes up for one such timeout.
const PAUSE_TIMEOUTS: u32 = 5;

impl Cell {
    /// Internal. Hands leadership over if this member leads, and another one can keep it. Takes at
    /// most a second and two election timeouts.
    #[doc(hidden)]
    pub async fn give_up_leadership(&self) {
        if !self.0.raft.status().is_leader {
            return;
        }
        let Some(successor) = self.successor().await else { return };
        if self.0.hand_over(successor).await {
            tracing::info!(to = format!("{:x}", self.leader_id()), "handed leadership over before the stop");
        } else {
            tracing::warn!("nobody took over the leadership in time");
        }
    }

    /// Internal. Gives leadership up whenever this member has it. It may win an election, or a
    /// successor may have been missing before.
    #[doc(hidden)]
    pub async fn stay_follower(&self) -> Infallible {
        loop {
            tokio::time::sleep(PAUSE_TIMEOUTS * self.0.election_timeout).await;
            self.give_up_leadership().await;
        }
    }

    /// Returns whom to hand over to. 0: any voter will do, so raft chooses the fittest.
    async fn successor(&self) -> Option<u64> {
        let others = self.other_voters().await;
        let serving: Vec<_> = others.iter().filter(|other| other.serves).collect();
        let furthest = serving.iter().max_by_key(|other| other.applied_index)?;
        Some(if serving.len() == others.len() { 0 } else { furthest.id })
    }
}
