//! Questions to the leader, from a member that does not lead.
//!
//! Only questions that may be repeated go this way. A change of members may not: see `changes.rs`.

use std::time::Duration;

use prost::Message as _;
use tokio::time::sleep;

use crate::member::inner::Inner;
use crate::proto::peer_call::Call;
use crate::proto::{PeerAnswer, PeerCall};

/// Pause before the leader is asked again.
pub(crate) const ASK_AGAIN: Duration = Duration::from_millis(50);

impl Inner {
    /// Asks the leader, if that is another member. Returns `None` after a moment if no member
    /// answered, if the one asked does not lead, or if another leads meanwhile. The caller may then
    /// ask again.
    pub(crate) async fn ask_leader(&self, call: Call) -> Option<PeerAnswer> {
        let leader = self.leader_id();
        if leader != 0 && leader != self.identity().member_id {
            let request = PeerCall { call: Some(call) }.encode_to_vec().into();
            let mut leadership = self.leadership.clone();
            let answer = tokio::select! {
                answer = self.peers.call(leader, request, self.request_timeout) => answer.ok(),
                Ok(_) = leadership.wait_for(|now| ![0, leader].contains(&now.leader_id)) => None,
            };
            let answer = answer.and_then(|answer| PeerAnswer::decode(answer).ok()).filter(|answer| !answer.not_leader);
            if answer.is_some() {
                return answer;
            }
        }
        sleep(ASK_AGAIN).await;
        None
    }
}
