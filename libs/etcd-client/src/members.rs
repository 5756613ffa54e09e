//! Changes of an etcd's members.

use tonic::Status;
use tonic::transport::Channel;

use crate::proto::etcdserverpb as pb;

/// What `etcdctl member` does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EtcdMemberChange {
    AddLearner { peer_url: String },
    Promote { id: u64 },
    Remove { id: u64 },
}

impl EtcdMemberChange {
    /// Asks the member at the other end of `channel` for the change.
    ///
    /// # Errors
    /// The member's refusal, or a lost connection. The list of members says what has happened.
    pub async fn send(self, channel: Channel) -> Result<(), Status> {
        let mut cluster = pb::cluster_client::ClusterClient::new(channel);
        match self {
            Self::AddLearner { peer_url } => cluster
                .member_add(pb::MemberAddRequest { peer_ur_ls: vec![peer_url], is_learner: true })
                .await
                .map(drop),
            Self::Promote { id } => cluster.member_promote(pb::MemberPromoteRequest { id }).await.map(drop),
            Self::Remove { id } => cluster.member_remove(pb::MemberRemoveRequest { id }).await.map(drop),
        }
    }
}
