//! Asks the other members for their state.

use futures::future::join_all;
use prost::Message as _;

use super::inner::Inner;
use crate::proto::peer_call::Call;
use crate::proto::{PeerAnswer, PeerCall, StateAsked};

impl Inner {
    /// Returns the state of each other member. `None`: it has not answered.
    pub(crate) async fn ask_others(&self) -> Vec<Option<PeerAnswer>> {
        let membership = self.store.membership();
        let others = membership.members.iter().filter(|other| other.id != self.identity().member_id);
        join_all(others.map(|other| self.state_of(other.id))).await
    }

    async fn state_of(&self, other: u64) -> Option<PeerAnswer> {
        let question = PeerCall { call: Some(Call::State(StateAsked::default())) }.encode_to_vec().into();
        let answer = self.peers.call(other, question, self.request_timeout).await.ok()?;
        PeerAnswer::decode(answer).ok()
    }
}
