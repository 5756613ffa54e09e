//! Carries calls of the admin API to another member, so that any member answers for the cell. Calls
//! and answers are bytes here.

use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use tenure_raft_server::transport::peers::CallError;
use tonic::Status;

use crate::cell::Cell;
use crate::member::inner::{AdminAnswers, Inner};
use crate::proto::PeerCall;
use crate::proto::peer_call::Call;

/// As long as `tenurectl` waits for a call.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);

impl Cell {
    /// Internal. Sets who answers the relayed calls, once.
    #[doc(hidden)]
    pub fn answer_admin_with(&self, answers: Weak<dyn AdminAnswers>) {
        let _ = self.0.admin.set(answers);
    }

    /// Internal. Has a member answer a call. One of an older release answers `Unimplemented`.
    #[doc(hidden)]
    pub async fn call_admin(&self, member_id: u64, call: Vec<u8>) -> Result<Bytes, Status> {
        if member_id == self.member_id() {
            return self.0.answer_admin(call).await;
        }
        let question = PeerCall { call: Some(Call::Admin(call)) }.encode_to_vec().into();
        self.0.peers.call(member_id, question, ANSWER_WITHIN).await.map_err(|error| match error {
            CallError::Refused(status) => status,
            CallError::Unreachable(why) => Status::unavailable(why),
        })
    }
}

impl Inner {
    pub(crate) async fn answer_admin(&self, call: Vec<u8>) -> Result<Bytes, Status> {
        let answer = self.admin.get().and_then(Weak::upgrade).map(|answers| answers.answer(call));
        answer.ok_or_else(|| Status::unavailable("the member serves no admin API now"))?.await
    }
}
