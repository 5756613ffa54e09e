//! Answers to the questions of other members (`proto/cell.proto`).
//!
//! These calls come beside raft's messages. Most are for the leader. A member that does not lead
//! answers so, and the caller looks for the leader again.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use prost::Message as _;
use tenure_raft_server::transport::peers::{CallFuture, Calls};
use tenure_storage::{LeaseId, TenantId};
use tokio::time::timeout;
use tonic::Status;

use crate::background::compare_data;
use crate::member::inner::Inner;
use crate::member::lessor::{Remaining, Renewed};
use crate::proto::peer_call::Call;
use crate::proto::{CellMember, CellMembers, Lease, MemberChange, PeerAnswer, PeerCall};

/// How long a joining member waits for the newest list of members.
const NEWEST_WITHIN: Duration = Duration::from_secs(1);

impl Inner {
    fn cell_members(&self) -> CellMembers {
        let membership = self.store.membership();
        let members = membership.members.iter().map(|member| CellMember {
            id: member.id,
            name: member.name.clone(),
            peer_urls: member.peer_urls.clone(),
            is_learner: member.is_learner,
        });
        CellMembers { cluster_id: self.identity().cluster_id, members: members.collect() }
    }
}

/// Answers the questions of other members.
pub(crate) struct Answers(pub(crate) Weak<Inner>);

impl Calls for Answers {
    fn call(&self, from: u64, request: bytes::Bytes) -> CallFuture {
        let cell = self.0.upgrade();
        Box::pin(async move {
            let cell = cell.ok_or_else(|| Status::unavailable("the member is stopping"))?;
            let call = PeerCall::decode(request).map_err(|error| Status::invalid_argument(error.to_string()))?.call;
            let answer = match call {
                Some(Call::LeaseRenew(lease)) => renew(&cell, lease).await,
                Some(Call::LeaseExtend(lease)) => extend(&cell, lease).await,
                Some(Call::LeaseRemaining(lease)) => remaining(&cell, lease).await,
                Some(Call::MemberChange(change)) => change_for(&cell, change).await,
                Some(Call::Rules(_)) => cell.rules_answer(),
                Some(Call::Flush(_)) => cell.flush().await?,
                Some(Call::State(asked)) => cell.state_answer(asked),
                Some(Call::Hash(told)) => compare_data::answer(&cell, from, told),
                Some(Call::Disk(told)) => {
                    cell.full_members.note(from, told.is_full, Instant::now());
                    cell.full_members.judge(&cell.raft.voters(), Instant::now());
                    PeerAnswer::default()
                }
                Some(Call::Admin(call)) => return cell.answer_admin(call).await,
                None => return Err(Status::unimplemented("a question of a newer release")),
            };
            Ok(answer.encode_to_vec().into())
        })
    }

    fn members(&self) -> CallFuture {
        let cell = self.0.upgrade();
        Box::pin(async move {
            let cell = cell.ok_or_else(|| Status::unavailable("the member is stopping"))?;
            // Without a quorum the present list is the newest there is. The joining member may be
            // the one that is missing for a quorum.
            let _ = timeout(NEWEST_WITHIN, cell.read_barrier()).await;
            Ok(cell.cell_members().encode_to_vec().into())
        })
    }

    fn is_removed(&self, id: u64) -> bool {
        self.0.upgrade().is_some_and(|cell| cell.store.membership().removed.binary_search(&id).is_ok())
    }
}

/// Returns whether the lease's tenant exists, as the leader knows it. The caller may have applied
/// more of the log than this member, and so may this member before its last start.
///
/// # Errors
/// The answer of a member that does not lead.
async fn has_tenant(cell: &Inner, tenant: TenantId) -> Result<bool, PeerAnswer> {
    let not_leader = || PeerAnswer { not_leader: true, ..PeerAnswer::default() };
    let term = cell.lessor.led_term().ok_or_else(not_leader)?;
    if cell.store.reader(tenant).is_some() {
        return Ok(true);
    }

    match cell.leads_still(term).await {
        Ok(true) => Ok(cell.store.reader(tenant).is_some()),
        Ok(false) | Err(_) => Err(not_leader()),
    }
}

async fn renew(cell: &Inner, Lease { tenant, id }: Lease) -> PeerAnswer {
    let missing = PeerAnswer { missing: true, ..PeerAnswer::default() };
    match has_tenant(cell, TenantId(tenant)).await {
        Ok(true) => {}
        Ok(false) => return missing,
        Err(answer) => return answer,
    }

    let renewed = cell.renew_lease_as_leader(TenantId(tenant), LeaseId(id));
    match timeout(cell.request_timeout, renewed).await {
        Ok(Ok(Some(0))) => missing,
        Ok(Ok(Some(ttl_seconds))) => PeerAnswer { ttl_seconds, ..PeerAnswer::default() },
        Ok(Ok(None)) | Ok(Err(_)) | Err(_) => PeerAnswer { not_leader: true, ..PeerAnswer::default() },
    }
}

/// Renews a lease that this leader knows, without waiting for its own log or state.
async fn extend(cell: &Inner, Lease { tenant, id }: Lease) -> PeerAnswer {
    let term = cell.lessor.led_term();
    match (term, timeout(cell.request_timeout, cell.lessor.renew(TenantId(tenant), LeaseId(id))).await) {
        (Some(term), Ok(Renewed::For { ttl_seconds })) if cell.lessor.led_term() == Some(term) => {
            PeerAnswer { ttl_seconds, term, ..PeerAnswer::default() }
        }
        (_, Ok(_) | Err(_)) => PeerAnswer { not_leader: true, ..PeerAnswer::default() },
    }
}

async fn remaining(cell: &Inner, Lease { tenant, id }: Lease) -> PeerAnswer {
    let not_leader = PeerAnswer { not_leader: true, ..PeerAnswer::default() };
    let Some(term) = cell.lessor.led_term() else { return not_leader };
    // A lease that the caller knows is applied on some member, but perhaps not on this one.
    if !cell.leads_still(term).await.unwrap_or(false) || cell.lessor.led_term() != Some(term) {
        return not_leader;
    }

    match cell.lessor.remaining(TenantId(tenant), LeaseId(id)) {
        Some(Remaining { seconds, granted_seconds }) => {
            PeerAnswer { ttl_seconds: seconds, granted_seconds, ..PeerAnswer::default() }
        }
        None => PeerAnswer { missing: true, ..PeerAnswer::default() },
    }
}

async fn change_for(cell: &Arc<Inner>, change: MemberChange) -> PeerAnswer {
    if cell.leader_id() != cell.identity().member_id {
        return PeerAnswer { not_leader: true, ..PeerAnswer::default() };
    }
    match cell.change_members_as_leader(change).await {
        Ok(answer) => answer,
        Err(error) => {
            let status = Status::from(error);
            PeerAnswer { code: status.code().into(), text: status.message().to_string(), ..PeerAnswer::default() }
        }
    }
}
