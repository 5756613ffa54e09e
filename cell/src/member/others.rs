//! What a member knows of the other members, or asks them.

use futures::future::join_all;
use prost::Message as _;

use super::inner::Inner;
use crate::proto::peer_call::Call;
use crate::proto::{PeerAnswer, PeerCall, StateAsked};

impl Inner {
    /// Returns the state of each other member. `None`: it has not answered.
    pub(crate) async fn ask_others(&self) -> Vec<Option<PeerAnswer>> {
        join_all(self.other_ids().into_iter().map(|other| self.state_of(other))).await
    }

    pub(crate) fn other_ids(&self) -> Vec<u64> {
        let membership = self.store.membership();
        membership.members.iter().map(|other| other.id).filter(|id| *id != self.identity().member_id).collect()
    }

    /// Returns whether writes that need space are refused, for this member's disk or the others'.
    pub(crate) fn lacks_room(&self) -> bool {
        self.disk.is_full() || self.full_members.lacks_majority()
    }

    async fn state_of(&self, other: u64) -> Option<PeerAnswer> {
        let question = PeerCall { call: Some(Call::State(StateAsked::default())) }.encode_to_vec().into();
        let answer = self.peers.call(other, question, self.request_timeout).await.ok()?;
        PeerAnswer::decode(answer).ok()
    }
}
