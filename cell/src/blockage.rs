//! What an administrator can do while the cell waits before a fatal command
//! (docs/operations/stopped-tenant.md). Nothing here needs a member that applies its log.

use std::time::Duration;

use tenure_raft_server::{Blockage, SkipRefusal};
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::cell::Cell;

/// The time between two looks at whether an order is applied.
const LOOK_PERIOD: Duration = Duration::from_millis(20);

impl Cell {
    /// Internal. Returns the fatal command before which this member waits.
    #[doc(hidden)]
    pub fn blockage(&self) -> Option<Blockage> {
        self.0.raft.blockage()
    }

    /// Internal. Has all members skip the fatal command of the cell in an entry of the log. This
    /// member must lead. Returns once it is past that command, and whether the cluster version has
    /// risen for the order.
    #[doc(hidden)]
    pub async fn skip_command(&self, index: u64, accepts_loss: bool) -> Result<bool, Status> {
        let waited_at = self.blockage();
        let was_order_known = self.0.store.rules().record_all_skips();
        self.0.raft.skip(index, accepts_loss).await.map_err(|refusal| match refusal {
            SkipRefusal::NotLeader => Status::unavailable(refusal.to_string()),
            SkipRefusal::NotBlocked | SkipRefusal::Survived | SkipRefusal::MembersAway | SkipRefusal::MayLose(_) => {
                Status::failed_precondition(refusal.to_string())
            }
        })?;

        // The entry may have a further fatal command.
        let is_at_another = || self.blockage().is_some_and(|now| Some(now) != waited_at);
        let deadline = Instant::now() + self.0.request_timeout;
        while self.0.raft.status().applied_index < index && !is_at_another() {
            if Instant::now() > deadline {
                return Err(Status::unavailable("the members have not taken the order yet: see tenurectl cell status"));
            }
            sleep(LOOK_PERIOD).await;
        }
        Ok(!was_order_known)
    }
}
