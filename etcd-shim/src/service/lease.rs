//! `etcdserverpb.Lease` (docs/etcd-behaviour.md, "Lease").
//!
//! `apply` decides which leases exist. The [`lessor`](tenure_cell::member::lessor) of the leader
//! decides when they end, so a renewal and a question for the remaining time go to the leader.
//!
//! If a tenant has users, a lease may be renewed or looked at only by a user that may write or read
//! all its keys.

use bytes::Bytes;
use futures::StreamExt;
use tenure_storage::apply::LEASE_COST_BYTES;
use tenure_storage::{KeyRange, LeaseId, Need};
use tonic::{Response, Status, Streaming};

use crate::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use crate::service::call::Call;
use crate::service::{Context, Responses, check_user, header, respond, wants_leader, while_led};
use crate::wire::check;
use crate::wire::status::in_etcds_words;
use tenure_cell::Tenant;
use tenure_cell::error::CellError;
use tenure_cell::fairness::answer_bytes::Reservation;
use tenure_cell::member::lessor::Remaining;

/// Bytes that a lease takes in a list of leases, in memory and encoded together.
const LISTED_LEASE_BYTES: usize = 32;

/// The remaining time of a lease that does not exist.
const TTL_OF_MISSING: i64 = -1;

/// The Lease service.
#[derive(Clone)]
pub(crate) struct LeaseService {
    context: Context,
}

impl LeaseService {
    pub(crate) fn new(context: Context) -> Self {
        LeaseService { context }
    }

    /// Returns the keys of a lease, and the reservation for them. If there was no space for them,
    /// they are read again, as ranges are.
    async fn attached_keys(&self, tenant: &Tenant, id: LeaseId) -> Result<(Vec<Bytes>, Reservation), Status> {
        let mut reservation = tenant.reservation(&self.context.in_flight);
        loop {
            let read = tenant.read(move |reader| {
                let (mut keys, mut bytes) = (Some(Vec::new()), 0);
                let read = reader.for_each_lease_key(id, |key| {
                    bytes += key.len() + size_of::<Bytes>();
                    match &mut keys {
                        Some(keys) if reservation.try_reach(bytes) => keys.push(Bytes::copy_from_slice(key)),
                        Some(_) | None => keys = None,
                    }
                });
                read.map(|()| (keys, bytes, reservation))
            });
            let (keys, bytes);
            (keys, bytes, reservation) = read.await?.map_err(|fault| tenant.report(fault))?;
            if let Some(keys) = keys {
                return Ok((keys, reservation));
            }
            reservation.wait_for_room(bytes).await?;
        }
    }
}

/// Checks that the caller has a permission for all of these keys.
async fn check_keys(tenant: &Tenant, keys: &[Bytes], need: fn(&KeyRange) -> Need<'_>) -> Result<(), Status> {
    let allowed = tenant.permit_by(|auth, caller| {
        let rights = auth.rights(caller);
        keys.iter().try_for_each(|key| rights.check(need(&KeyRange::Single(key.clone()))))
    });
    Ok(tenant.confirm(allowed.await?).await?)
}

/// Checks the same for all keys of a lease.
async fn check_lease(tenant: &Tenant, id: LeaseId, need: fn(&KeyRange) -> Need<'_>) -> Result<(), Status> {
    check_user(tenant).await?;
    if tenant.enabled_auth().is_none() || tenant.permit(Need::Root).await.is_ok() {
        return Ok(());
    }
    let permit = tenant.permit(Need::User).await?;
    let caller = tenant.caller().await?;
    let Some(auth) = tenant.enabled_auth() else { return Ok(()) };
    // The keys may not fit into memory. So each is checked as it is read.
    let allowed = tenant.read(move |reader| {
        let (rights, mut allowed) = (auth.rights(&caller), Ok(()));
        let read = reader
            .for_each_lease_key(id, |key| allowed = allowed.and_then(|()| rights.check(need(&KeyRange::key(key)))));
        read.map(|()| allowed)
    });
    let allowed = allowed.await?.map_err(|fault| tenant.report(fault))?;
    allowed.map_err(|refusal| CellError::Refused(refusal.into()))?;
    Ok(tenant.confirm(permit).await?)
}

/// Renews one lease. As in etcd, the header is made before that, so its revision may be older than
/// the renewal.
async fn keep_alive(tenant: &Tenant, request: LeaseKeepAliveRequest) -> Result<LeaseKeepAliveResponse, Status> {
    check_lease(tenant, LeaseId(request.id), |key| Need::Write(key)).await?;
    let header = header(tenant, tenant.reader().revision());
    let ttl = tenant.renew_lease(LeaseId(request.id)).await?;
    Ok(LeaseKeepAliveResponse { header: Some(header), id: request.id, ttl })
}

/// Only the leader knows how long a lease lasts. Without a leader, etcd reports that instead of a
/// timeout.
fn leader_is_missing(error: CellError) -> CellError {
    if matches!(error, CellError::TimeoutRead) { CellError::NoLeader } else { error }
}

impl LeaseService {
    pub(crate) async fn lease_grant(
        &self,
        call: Call,
        request: LeaseGrantRequest,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        self.context.check_quota(&tenant, LEASE_COST_BYTES).await?;
        check_user(&tenant).await?;
        check::lease_grant(&request)?;
        call.expect_short_response(0);
        let granted = tenant.grant_lease(LeaseId(request.id), request.ttl).await?;
        Ok(Response::new(LeaseGrantResponse {
            header: Some(header(&tenant, granted.revision)),
            id: granted.id.0,
            ttl: granted.ttl_seconds,
            error: String::new(),
        }))
    }

    pub(crate) async fn lease_revoke(
        &self,
        call: Call,
        request: LeaseRevokeRequest,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let id = LeaseId(request.id);
        call.expect_short_response(0);
        let revision = tenant.revoke_lease(id).await?;
        Ok(Response::new(LeaseRevokeResponse { header: Some(header(&tenant, revision)) }))
    }

    /// Answers one request after the other. The next one is read when the client has taken the
    /// response. So, as in etcd, a request for an expired lease delays those behind it until the
    /// lease is revoked.
    pub(crate) async fn lease_keep_alive(
        &self,
        call: Call,
        request: Streaming<LeaseKeepAliveRequest>,
    ) -> Result<Response<Responses<LeaseKeepAliveResponse>>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let insists_on_leader = wants_leader(call.metadata());
        let of_renewals = tenant.clone();
        let answers = request.then(move |request| {
            let tenant = of_renewals.clone();
            async move { keep_alive(&tenant, request.map_err(in_etcds_words)?).await }
        });
        Ok(Response::new(if insists_on_leader { while_led(tenant, answers) } else { Box::pin(answers) }))
    }

    pub(crate) async fn lease_time_to_live(
        &self,
        call: Call,
        request: LeaseTimeToLiveRequest,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let LeaseTimeToLiveRequest { id, keys } = request;
        tenant.read_barrier().await.map_err(leader_is_missing)?;
        check_user(&tenant).await?;
        let revision = tenant.reader().revision();
        let mut response = LeaseTimeToLiveResponse {
            header: Some(header(&tenant, revision)),
            id,
            ttl: TTL_OF_MISSING,
            granted_ttl: 0,
            keys: Vec::new(),
        };
        if let Some(Remaining { seconds, granted_seconds }) = tenant.lease_remaining(LeaseId(id)).await? {
            response.ttl = seconds;
            response.granted_ttl = granted_seconds;
            if keys {
                let (keys, reservation) = self.attached_keys(&tenant, LeaseId(id)).await?;
                check_keys(&tenant, &keys, |key| Need::Read(key)).await?;
                response.keys = keys;
                return Ok(respond(response, reservation)?);
            }
        }
        Ok(Response::new(response))
    }

    pub(crate) async fn lease_leases(
        &self,
        call: Call,
        _: LeaseLeasesRequest,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let header = header(&tenant, tenant.reader().revision());
        let count = usize::try_from(tenant.reader().state().usage.leases).unwrap_or(usize::MAX);
        let reservation = self.context.reserve(&tenant, count.saturating_mul(LISTED_LEASE_BYTES)).await?;
        let of_tenant = tenant.clone();
        // On a reading thread, because there may be a million leases to sort.
        let leases = tenant.read(move |_| of_tenant.leases()).await?;
        check_user(&tenant).await?;
        if tenant.enabled_auth().is_some() && tenant.permit(Need::Root).await.is_err() {
            for id in &leases {
                check_lease(&tenant, *id, |key| Need::Read(key)).await?;
            }
        }
        let leases = leases.into_iter().map(|id| LeaseStatus { id: id.0 }).collect();
        Ok(respond(LeaseLeasesResponse { header: Some(header), leases }, reservation)?)
    }
}

#[cfg(test)]
mod tests;
