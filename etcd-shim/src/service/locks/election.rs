//! `v3electionpb.Election`: elections for clients that have no code of their own for them
//! (docs/etcd-behaviour.md, "Lock and Election").
//!
//! etcdctl and etcd's Go client hold their elections themselves, with the same keys
//! (`queue.rs`). The oldest key below an election's name leads, and its value is what the
//! leader proclaims.

use std::collections::VecDeque;

use bytes::Bytes;
use futures::stream::try_unfold;
use prost::Message as _;
use tenure_storage::EventKind;
use tonic::{Response, Status};

use super::queue::{queue_for, refused, to_proto};
use crate::proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ProclaimResponse,
    ResignRequest, ResignResponse,
};
use crate::service::call::Call;
use crate::service::{Context, Responses, header, respond, wants_leader, while_led};
use tenure_cell::Tenant;
use tenure_cell::client::{KeyValue, Watcher};
use tenure_cell::fairness::answer_bytes::{InFlight, Reservation};
use tenure_cell::queue::{LockQueue, Place};

/// The Election service.
#[derive(Clone)]
pub(crate) struct ElectionService {
    context: Context,
}

impl ElectionService {
    pub(crate) fn new(context: Context) -> Self {
        ElectionService { context }
    }
}

fn not_leader() -> Status {
    refused("election: not leader")
}

/// Puts the candidate's key and value. If the key of its lease exists already, puts the value into
/// it, unless it has that value.
async fn enter(queue: &LockQueue, request: CampaignRequest) -> Result<Place, Status> {
    let CampaignRequest { lease, value, .. } = request;
    let mut place = queue.join(lease, value.clone()).await?;
    if place.found.take().is_none_or(|found| found == value) {
        return Ok(place);
    }
    let (key, create_revision) = (place.key.clone(), place.create_revision);
    match queue.write(key.clone(), create_revision, place.lease.0, value).await {
        Ok(Some(_)) => Ok(place),
        refused => {
            let left = queue.leave(key, create_revision).await;
            Err(refused.err().or(left.err()).map_or_else(not_leader, Status::from))
        }
    }
}

/// Returns the key that a request names.
fn given(leader: Option<LeaderKey>) -> Result<LeaderKey, Status> {
    leader.ok_or_else(|| refused("\"leader\" field must be provided"))
}

impl ElectionService {
    /// Returns when the key of the client's lease leads.
    pub(crate) async fn campaign(
        &self,
        call: Call,
        request: CampaignRequest,
    ) -> Result<Response<CampaignResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let queue = queue_for(&self.context, &tenant, &request, &request.name)?;
        // Copied, so that a waiting call does not keep the whole request in memory.
        let name = Bytes::copy_from_slice(&request.name);
        let place = enter(&queue, request).await?;
        if !place.is_first {
            queue.wait(&place).await?.ok_or_else(not_leader)?;
        }
        let leader = LeaderKey { name, key: place.key, rev: place.create_revision, lease: place.lease.0 };
        Ok(Response::new(CampaignResponse { header: Some(header(&tenant, place.revision)), leader: Some(leader) }))
    }

    pub(crate) async fn proclaim(
        &self,
        call: Call,
        request: ProclaimRequest,
    ) -> Result<Response<ProclaimResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let queue = queue_for(&self.context, &tenant, &request, b"")?;
        let LeaderKey { key, rev, lease, .. } = given(request.leader)?;
        let revision = queue.write(key, rev, lease, request.value).await?.ok_or_else(not_leader)?;
        Ok(Response::new(ProclaimResponse { header: Some(header(&tenant, revision)) }))
    }

    pub(crate) async fn leader(&self, call: Call, request: LeaderRequest) -> Result<Response<LeaderResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let (leader, revision) = queue_for(&self.context, &tenant, &request, &request.name)?.holder().await?;
        let leader = leader.ok_or_else(|| refused("election: no leader"))?;
        let leader = LeaderResponse { header: Some(header(&tenant, revision)), kv: Some(to_proto(&leader)) };
        Ok(respond(leader, tenant.reservation(&self.context.in_flight))?)
    }

    pub(crate) async fn observe(
        &self,
        call: Call,
        request: LeaderRequest,
    ) -> Result<Response<Responses<LeaderResponse>>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let insists_on_leader = wants_leader(call.metadata());
        let queue = queue_for(&self.context, &tenant, &request, &request.name)?;
        let in_flight = self.context.in_flight.clone();
        let observed = Observed {
            tenant: tenant.clone(),
            queue,
            in_flight,
            watcher: None,
            leads: false,
            seen: VecDeque::new(),
            on_its_way: None,
        };
        let leaders = try_unfold(observed, |mut observed| async move {
            let leader = observed.next().await?;
            Ok(Some((leader, observed)))
        });
        Ok(Response::new(if insists_on_leader { while_led(tenant, leaders) } else { Box::pin(leaders) }))
    }

    pub(crate) async fn resign(&self, call: Call, request: ResignRequest) -> Result<Response<ResignResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let queue = queue_for(&self.context, &tenant, &request, b"")?;
        let LeaderKey { key, rev, .. } = given(request.leader)?;
        let revision = queue.leave(key, rev).await?;
        Ok(Response::new(ResignResponse { header: Some(header(&tenant, revision)) }))
    }
}

/// The state of one Observe call.
struct Observed {
    tenant: Tenant,
    queue: LockQueue,
    in_flight: InFlight,
    /// Watches the leading key. Without a leader, watches for the next key.
    watcher: Option<Watcher>,
    leads: bool,
    /// Changes that were seen together and are sent one by one.
    seen: VecDeque<(KeyValue, i64)>,
    /// The reservation of the last response. That response may not have left until the next one is
    /// asked for.
    on_its_way: Option<Reservation>,
}

impl Observed {
    /// Returns the leader, and on further calls each change of it.
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        self.on_its_way = None;
        let (leader, revision) = self.see().await?;
        let leader = LeaderResponse { header: Some(header(&self.tenant, revision)), kv: Some(to_proto(&leader)) };
        let mut reservation = self.tenant.reservation(&self.in_flight);
        while !reservation.try_reach(leader.encoded_len()) {
            reservation.wait_for_room(leader.encoded_len()).await?;
        }
        self.on_its_way = Some(reservation);
        Ok(leader)
    }

    async fn see(&mut self) -> Result<(KeyValue, i64), Status> {
        loop {
            if let Some(next) = self.seen.pop_front() {
                return Ok(next);
            }
            let Some(watcher) = &mut self.watcher else {
                let (leader, revision) = self.queue.holder().await?;
                self.watcher = self.queue.watch(leader.as_ref(), revision)?;
                self.leads = leader.is_some();
                self.seen.extend(leader.map(|leader| (leader, revision)));
                continue;
            };
            let events = LockQueue::next(watcher).await?;
            // If nobody leads, the next key does. If events are compacted, the leader is looked up
            // again.
            if !self.leads || events.is_none() {
                self.watcher = None;
                continue;
            }
            for event in events.into_iter().flatten() {
                if event.kind == EventKind::Delete {
                    self.watcher = None;
                    break;
                }
                let revision = event.kv.mod_revision;
                self.seen.push_back((event.kv, revision));
            }
        }
    }
}
