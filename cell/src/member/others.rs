//! What a member knows of the other members, or asks them.

use futures::future::join_all;

use super::inner::Inner;
use crate::proto::{PeerAnswer, StateAsked};

impl Inner {
    /// Returns the state of each other member. `None`: it has not answered.
    pub(crate) async fn ask_others(&self) -> Vec<Option<PeerAnswer>> {
        join_all(self.other_ids().into_iter().map(|other| self.answer_of(other, StateAsked::default()))).await
    }

    pub(crate) fn other_ids(&self) -> Vec<u64> {
        let membership = self.store.membership();
        membership.members.iter().map(|other| other.id).filter(|id| *id != self.identity().member_id).collect()
    }

    /// Returns whether writes that need space are refused, for this member's disk or the others'.
    pub(crate) fn lacks_room(&self) -> bool {
        self.disk.is_full() || self.full_members.lacks_majority()
    }
}
