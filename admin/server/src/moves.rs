//! Moves of tenants between cells: the steps at either cell.
//!
//! `tenurectl tenant move` takes them in their order. `storage/src/tenant/transit.rs` says what
//! each step decides.

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tenure_admin_api::{MOVE_NAME_PREFIX, PASSES_ON_URI_PREFIX, v1 as api};
use tenure_cell::may_be_deleted;
use tenure_cell::transfer::{HistoryPart, HistoryReader};
use tenure_storage::{HistoryEnd, OtherCell, Profile, Revision, TenantId};
use tonic::Status;

use crate::issuer::{IssueError, TTL_MAX};
use crate::service::AdminCalls;
use crate::tenants::no_tenant;

fn other_cell(request: api::LetTenantGoRequest) -> OtherCell {
    let api::LetTenantGoRequest { endpoints, ca_pem, certificate_pem, key_pem, .. } = request;
    OtherCell { endpoints, trusted_ca: ca_pem, certificate: certificate_pem, key: key_pem }
}

impl AdminCalls {
    pub(super) async fn read_history(
        &self,
        request: api::ReadHistoryRequest,
    ) -> Result<BoxStream<'static, Result<api::ReadHistoryResponse, Status>>, Status> {
        let tenant = self.tenant(&request.name).await?;
        let after = request.after.unwrap_or_default();
        let reader = HistoryReader::open(&tenant, Revision { main: after.revision, sub: after.sub }).await?;

        let messages = stream::unfold(Some(reader), async |reader| {
            let mut reader = reader?;
            match reader.next().await {
                Ok(HistoryPart::Piece(piece)) => {
                    let message = api::ReadHistoryResponse { piece: piece.encode().into(), ..Default::default() };
                    Some((Ok(message), Some(reader)))
                }
                Ok(HistoryPart::End(end, profile)) => {
                    let end = end.encode().into();
                    let whole_profile = profile.encode().into();
                    let profile = Profile::clone(&profile).without_lineage().encode().into();
                    Some((Ok(api::ReadHistoryResponse { piece: Vec::new(), end, profile, whole_profile }), None))
                }
                Err(error) => Some((Err(error.into()), None)),
            }
        });
        Ok(messages.boxed())
    }

    pub(super) async fn pause_tenant(
        &self,
        request: api::PauseTenantRequest,
    ) -> Result<api::PauseTenantResponse, Status> {
        if !may_be_deleted(&request.name) {
            let text = format!("tenant {:?} belongs to the cell, and stays in it", request.name);
            return Err(Status::failed_precondition(text));
        }

        let tenant = self.tenant(&request.name).await?;
        if request.resume {
            self.cell.resume_tenant(&tenant, request.number).await?;
        } else {
            self.cell.pause_tenant(&tenant, request.number).await?;
        }
        Ok(api::PauseTenantResponse { tenant: Some(self.describe(&tenant)) })
    }

    pub(super) async fn let_tenant_go(
        &self,
        request: api::LetTenantGoRequest,
    ) -> Result<api::LetTenantGoResponse, Status> {
        let tenant = self.tenant(&request.name).await?;
        self.cell.let_tenant_go(&tenant, request.number, other_cell(request)).await?;
        Ok(api::LetTenantGoResponse { tenant: Some(self.describe(&tenant)) })
    }

    pub(super) async fn forward_tenant(
        &self,
        request: api::ForwardTenantRequest,
    ) -> Result<api::ForwardTenantResponse, Status> {
        let api::ForwardTenantRequest { name, id, to, drop_data, dry_run } = request;
        let to = to.map(other_cell);
        if let Some(to) = &to {
            let urls = to.endpoints.join(",");
            let unreached = |error| Status::failed_precondition(format!("a member does not reach {urls}: {error}"));
            self.host.reach(to.clone()).await.map_err(unreached)?;
        }

        if !dry_run {
            let tenant = self.tenant(&name).await?;
            if tenant.id().0 != id {
                return Err(no_tenant(&name));
            }
            if !tenant.reader().is_elsewhere() {
                return Err(Status::failed_precondition(format!("this cell serves tenant {name:?}: move it first")));
            }
            self.cell.forward_tenant(tenant.id(), to, drop_data).await?;
        }
        Ok(api::ForwardTenantResponse {})
    }

    pub(super) async fn prepare_move(
        &self,
        request: api::PrepareMoveRequest,
    ) -> Result<api::PrepareMoveResponse, Status> {
        let issuer = self.issuer()?;
        let api::PrepareMoveRequest { name, csr_der } = request;
        let endpoints = self.endpoints(&name);
        if !endpoints.iter().any(|url| url.starts_with("https://")) {
            let text = "the clients of this cell do not use TLS, so no other cell can pass clients on to it";
            return Err(Status::failed_precondition(text));
        }

        self.cell.read_barrier().await?;
        let arrival = self.cell.arrivals().into_iter().find(|arrival| arrival.name == name).map(|arrival| arrival.id);
        // A caller may prepare after `AwaitTenant`, or before `BeginRestore`, when no id is known.
        // The id of a tenant that is served keeps the certificate from completing a later move.
        let id = arrival.or_else(|| self.cell.tenant(&name).filter(|of| !of.profile().has_left()).map(|of| of.id()));

        let uri = format!("{PASSES_ON_URI_PREFIX}{name}");
        let holder = id.map_or(name, |id| format!("{MOVE_NAME_PREFIX}{}", id.0));
        let signed = tenure_tasks::spawn_blocking("sign", move || {
            Ok::<_, IssueError>((issuer.sign(&csr_der, uri, holder, TTL_MAX)?.0, issuer.ca_pem()?))
        });
        let (certificate_pem, ca_pem) = signed.await.map_err(|_| Status::internal("signing failed"))??;
        Ok(api::PrepareMoveResponse { certificate_pem, ca_pem, endpoints })
    }

    pub(super) async fn await_tenant(
        &self,
        request: api::AwaitTenantRequest,
    ) -> Result<api::AwaitTenantResponse, Status> {
        let api::AwaitTenantRequest { name, id, end, profile } = request;
        let end = HistoryEnd::decode(&end.into()).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let profile = Profile::decode(Bytes::from(profile));
        let profile = profile.map_err(|_| Status::invalid_argument("profile: want that of ReadHistory"))?;

        let tenant = self.cell.await_tenant(&name, TenantId(id), end, profile).await?;
        Ok(api::AwaitTenantResponse { tenant: Some(self.describe(&tenant)) })
    }

    pub(super) async fn serve_tenant(
        &self,
        request: api::ServeTenantRequest,
    ) -> Result<api::ServeTenantResponse, Status> {
        let tenant = self.tenant(&request.name).await?;
        self.cell.serve_tenant(&tenant).await?;
        Ok(api::ServeTenantResponse { tenant: Some(self.describe(&tenant)) })
    }
}
