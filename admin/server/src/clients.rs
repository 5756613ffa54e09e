//! The calls that describe this member and its clients.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use tenure_admin_api::OBJECT_NAME_LABEL;
use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::known_client::Risk;
use tenure_cell::Tenant;
use tenure_x509::{Certificate, files};
use tonic::Status;

use crate::issuer::IssuerFiles;
use crate::service::AdminCalls;

impl AdminCalls {
    pub(super) async fn get_member(&self, _: api::GetMemberRequest) -> Result<api::GetMemberResponse, Status> {
        let id = self.cell.member_id();
        let name = self.cell.membership().member(id).map(|own| own.name.clone()).unwrap_or_default();

        let issuer_failure = self.issuer.as_ref().and_then(|issuer| issuer.authority().err());
        let issuer_failure = issuer_failure.map(|error| error.to_string()).unwrap_or_default();
        let issuer_written_at_ms = self.issuer.as_ref().and_then(CaReplacement::of).map_or(0, |of| of.written_at_ms);

        Ok(api::GetMemberResponse { id, name, issuer_failure, issuer_written_at_ms, ..self.host.member(&self.cell) })
    }

    pub(super) async fn list_clients(
        self: &Arc<Self>,
        request: api::ListClientsRequest,
    ) -> Result<api::ListClientsResponse, Status> {
        let calls = Arc::clone(self);
        let is_of_one = !request.tenant.is_empty();
        let names = if is_of_one { vec![request.tenant] } else { self.cell.tenant_names() };

        let listed = tenure_tasks::spawn_blocking("list-clients", move || {
            let replacement = calls.issuer.as_ref().and_then(CaReplacement::of);
            let tenants = names.iter().filter_map(|name| calls.cell.tenant(name));
            tenants.map(|tenant| calls.clients_of(&tenant, replacement.as_ref(), is_of_one)).collect()
        });

        Ok(api::ListClientsResponse {
            tenants: listed.await.map_err(|_| Status::internal("listing the clients failed"))?,
            refusals: self.host.refusals().into_iter().map(|(cause, count)| (cause.to_string(), count)).collect(),
            distrusting_hosts: self.host.distrusting_hosts().iter().map(ToString::to_string).collect(),
            addresses_since_ms: self.cell.addresses_since_ms().into_iter().collect(),
        })
    }

    fn clients_of(
        &self,
        tenant: &Tenant,
        replacement: Option<&CaReplacement>,
        with_chains: bool,
    ) -> api::TenantClients {
        let name = tenant.name();
        let mut listed = self.host.clients(tenant);

        // The operator sees for itself whether pods have got the CAs.
        let replacement = match replacement {
            Some(_) if tenant.profile().labels.contains_key(OBJECT_NAME_LABEL) => None,
            other => other,
        };
        for client in &mut listed.clients {
            if let Some(risk) = replacement.and_then(|replacement| replacement.risk_of(client)) {
                client.set_risk(risk.max(client.risk()));
            }
            if !with_chains {
                client.chain.clear();
            }
        }

        let endpoints = self.stable_endpoints(name);
        let member_endpoints = self.endpoints(name);
        let expects_clients = tenant.expects_clients();
        api::TenantClients { tenant: name.to_string(), endpoints, member_endpoints, expects_clients, ..listed }
    }
}

/// The CAs of an issuer's file that has more than the signing one and its parents.
struct CaReplacement {
    signing: Certificate,
    others: Vec<Certificate>,
    written_at_ms: i64,
}

impl CaReplacement {
    fn of(issuer: &IssuerFiles) -> Option<Self> {
        let file = files::certificates(&issuer.cert_file).ok()?;
        let read = || file.iter().filter_map(|der| Certificate::read(der).ok());
        let is_parent = |ca: &Certificate| read().any(|of| of.key_digest() != ca.key_digest() && of.is_signed_by(ca));
        let signing = read().next()?;
        let others = Vec::from_iter(read().filter(|ca| ca.key_digest() != signing.key_digest() && !is_parent(ca)));

        let written_at = issuer.cert_file.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
        // A certificate has whole seconds.
        let written_at_ms = written_at.as_secs().cast_signed() * 1_000;

        if others.is_empty() {
            return None;
        }
        Some(CaReplacement { signing, others, written_at_ms })
    }

    /// Returns why the next step of the replacement would shut a connected client out.
    fn risk_of(&self, client: &api::KnownClient) -> Option<Risk> {
        let leaf = Certificate::read(client.chain.first()?).ok()?;
        let is_next = |ca: &Certificate| ca.not_before() > self.signing.not_before();

        if leaf.is_signed_by(&self.signing) {
            let lacks_next = self.others.iter().any(is_next) && client.not_before_ms < self.written_at_ms;
            return if lacks_next { Some(Risk::LacksNextCa) } else { None };
        }

        let is_of_old_ca = self.others.iter().any(|ca| !is_next(ca) && leaf.is_signed_by(ca));
        if is_of_old_ca { Some(Risk::OldCa) } else { None }
    }
}
