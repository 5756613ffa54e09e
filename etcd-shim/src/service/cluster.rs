//! `etcdserverpb.Cluster`: the members of the cell, and changes of them (docs/etcd-behaviour.md,
//! "Cluster").
//!
//! All tenants have the same members. But some clients switch to the URLs of the list, so each
//! client gets those of the way by which it came: its tenant's own listeners, the cell's stable
//! address, or the cell that proxies it. Only the tenant `default` may change members, because that
//! is the operator's business.
//!
//! Headers of this service carry no revision.

use tenure_storage::Member as CellMember;
use tonic::{Response, Status};

use crate::known_client::{ClientWay, Entrance};
use crate::proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest, MemberUpdateResponse,
};
use crate::service::call::Call;
use crate::service::{Context, check_user, header};
use tenure_cell::urls::has_port;
use tenure_cell::{Cell, Tenant};

/// The Cluster service.
#[derive(Clone)]
pub(crate) struct ClusterService {
    context: Context,
}

impl ClusterService {
    pub(crate) fn new(context: Context) -> Self {
        ClusterService { context }
    }

    /// Returns all members, by id, as clients of a tenant see them.
    fn members(&self, tenant: &Tenant) -> Vec<Member> {
        self.context.cell.membership().members.iter().map(|member| as_seen_by(tenant.name(), member)).collect()
    }

    /// Returns the URLs that a client has to use in place of the members' own, if there are any.
    fn other_urls(&self, call: &Call) -> Vec<String> {
        let called = call.called().map(|called| format!("https://{}", called.to_ascii_lowercase()));
        // A client of HTTP leaves the default port out.
        let is_called =
            |url: &String| called.iter().any(|called| url == called || url.strip_suffix(":443") == Some(called));
        let client = call.identity().and_then(|identity| identity.client.as_ref());
        let Some(ClientWay::Proxied(entrance)) = client.map(|client| &client.id.way) else {
            let stable_urls = self.context.cell.store().access().client_urls;
            let is_member = self.context.cell.membership().members.iter().flat_map(|of| &of.client_urls).any(is_called);
            return if !is_member && stable_urls.iter().any(is_called) { stable_urls } else { Vec::new() };
        };
        if entrance.stable_urls.iter().any(is_called) {
            entrance.stable_urls.clone()
        } else if entrance.member_urls.is_empty() {
            // The proxy is of an older release.
            Vec::from_iter(called.filter(|called| has_port(called)))
        } else {
            entrance.member_urls.clone()
        }
    }
}

/// Gives the members that have started these URLs in turn, until each member and each URL is used.
fn share_out(urls: &[String], members: &mut [Member]) {
    let started = Vec::from_iter(members.iter_mut().filter(|member| !member.client_ur_ls.is_empty()));
    let count = started.len();
    for (at, member) in started.into_iter().enumerate().filter(|_| !urls.is_empty()) {
        member.client_ur_ls = urls.iter().skip(at % urls.len()).step_by(count).cloned().collect();
    }
}

/// Describes this cell for one to which it proxies a client of this tenant.
pub(crate) fn entrance_of(cell: &Cell, tenant: &str) -> Entrance {
    let membership = cell.membership();
    let voters = membership.members.iter().filter(|member| !member.is_learner);
    Entrance {
        cluster_id: cell.cluster_id(),
        member_urls: voters.flat_map(|member| as_seen_by(tenant, member).client_ur_ls).collect(),
        stable_urls: cell.store().access().client_urls,
    }
}

fn as_seen_by(tenant: &str, member: &CellMember) -> Member {
    let own = member.tenant_urls.iter().filter(|(of, _)| of == tenant).map(|(_, url)| url.clone());
    let own: Vec<String> = own.collect();
    Member {
        id: member.id,
        name: member.name.clone(),
        peer_ur_ls: member.peer_urls.clone(),
        client_ur_ls: if own.is_empty() { member.client_urls.clone() } else { own },
        is_learner: member.is_learner,
    }
}

impl ClusterService {
    pub(crate) async fn member_list(
        &self,
        call: Call,
        request: MemberListRequest,
    ) -> Result<Response<MemberListResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        check_user(&tenant).await?;
        if request.linearizable {
            tenant.read_barrier().await?;
        }
        let mut members = self.members(&tenant);
        share_out(&self.other_urls(&call), &mut members);
        Ok(Response::new(MemberListResponse { header: Some(header(&tenant, 0)), members }))
    }

    pub(crate) async fn member_add(
        &self,
        call: Call,
        request: MemberAddRequest,
    ) -> Result<Response<MemberAddResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        self.context.check_operator(&tenant).await?;
        let MemberAddRequest { peer_ur_ls, is_learner } = request;
        let id = self.context.cell.add_member(peer_ur_ls, is_learner).await?;
        self.context.cell.wait_for_membership(|now| now.member(id).is_some()).await;
        let members = self.members(&tenant);
        let member = members.iter().find(|member| member.id == id).cloned();
        Ok(Response::new(MemberAddResponse { header: Some(header(&tenant, 0)), member, members }))
    }

    pub(crate) async fn member_remove(
        &self,
        call: Call,
        request: MemberRemoveRequest,
    ) -> Result<Response<MemberRemoveResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        self.context.check_operator(&tenant).await?;
        let id = request.id;
        self.context.cell.remove_member(id).await?;
        // A member that has removed itself gets no further entries, and would wait in vain.
        if id != tenant.member_id() {
            self.context.cell.wait_for_membership(|now| now.member(id).is_none()).await;
        }
        let members = self.members(&tenant).into_iter().filter(|member| member.id != id).collect();
        Ok(Response::new(MemberRemoveResponse { header: Some(header(&tenant, 0)), members }))
    }

    pub(crate) async fn member_update(
        &self,
        call: Call,
        request: MemberUpdateRequest,
    ) -> Result<Response<MemberUpdateResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        self.context.check_operator(&tenant).await?;
        let MemberUpdateRequest { id, peer_ur_ls } = request;
        self.context.cell.set_peer_urls(id, peer_ur_ls).await?;
        Ok(Response::new(MemberUpdateResponse { header: Some(header(&tenant, 0)), members: self.members(&tenant) }))
    }

    pub(crate) async fn member_promote(
        &self,
        call: Call,
        request: MemberPromoteRequest,
    ) -> Result<Response<MemberPromoteResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        self.context.check_operator(&tenant).await?;
        let id = request.id;
        self.context.cell.promote_member(id).await?;
        self.context.cell.wait_for_membership(|now| now.member(id).is_none_or(|member| !member.is_learner)).await;
        Ok(Response::new(MemberPromoteResponse { header: Some(header(&tenant, 0)), members: self.members(&tenant) }))
    }
}
