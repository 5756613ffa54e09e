//! The calls that create, list, change and delete tenants, and how a tenant is described.

use std::collections::HashMap;
use std::sync::Arc;

use futures::{StreamExt as _, stream};
use tenure_admin_api::described::to_lineage;
use tenure_admin_api::{FALLEN_BACK_LABEL, fallen_back, v1 as api};
use tenure_cell::error::CellError;
use tenure_cell::fairness::limits::default_limit;
use tenure_cell::{Cell, StatusReason, Tenant, TenantUpdate, may_be_deleted};
use tenure_storage::profile::HAD_CLIENTS_LABEL;
use tenure_storage::{Labels, Limit, Profile, TenantPhase, Transit};
use tonic::Status;

use crate::convert::{hex, limits_of, tenant_limits, to_limits};
use crate::service::{AdminCalls, Messages};

/// Upper limit on the tenants in one page of a list.
const PAGE_MAX: usize = 1_000;

/// Tenants that are looked up together, and that one message of a stream has.
const CHUNK_TENANTS: usize = 100;

/// Upper limit on the bytes of a label's name, and on those of its value.
const LABEL_BYTES_MAX: usize = 253;

pub(super) fn no_tenant(name: &str) -> Status {
    let text = format!("there is no tenant {name:?}: see the list of tenants");
    StatusReason::NoTenant.given_for(Status::not_found(text))
}

fn limit_named(name: &str) -> Result<Limit, Status> {
    Limit::ALL.into_iter().find(|limit| limit.name() == name).ok_or_else(|| {
        let names: Vec<&str> = Limit::ALL.into_iter().map(Limit::name).collect();
        Status::invalid_argument(format!("reset_limits: {name:?}: want one of {}", names.join(", ")))
    })
}

/// Returns the changes of limits in a message: those to reset, then those to set.
pub(super) fn limit_changes(reset: &[String], set: Option<api::Limits>) -> Result<Vec<(Limit, Option<u64>)>, Status> {
    let reset: Vec<Limit> = reset.iter().map(|name| limit_named(name)).collect::<Result<_, _>>()?;
    let set = limits_of(set).map(|(limit, value)| (limit, Some(value)));
    Ok(reset.into_iter().map(|limit| (limit, None)).chain(set).collect())
}

pub(super) fn check_labels<'a>(labels: impl IntoIterator<Item = (&'a String, &'a String)>) -> Result<(), Status> {
    let fits = |text: &String| text.len() <= LABEL_BYTES_MAX && !text.contains(char::is_control);
    match labels.into_iter().find(|(name, value)| name.is_empty() || !fits(name) || !fits(value)) {
        Some((name, _)) => Err(Status::invalid_argument(format!(
            "labels: {name:?}: want names of 1 to {LABEL_BYTES_MAX} bytes and values of up to that, without control characters"
        ))),
        None => Ok(()),
    }
}

pub(super) fn state_of(phase: TenantPhase) -> api::State {
    match phase {
        TenantPhase::Active => api::State::Active,
        TenantPhase::ReadOnly => api::State::ReadOnly,
        TenantPhase::Suspended => api::State::Suspended,
    }
}

fn phase_of(state: api::State) -> Result<TenantPhase, Status> {
    match state {
        api::State::Active => Ok(TenantPhase::Active),
        api::State::ReadOnly => Ok(TenantPhase::ReadOnly),
        api::State::Suspended => Ok(TenantPhase::Suspended),
        api::State::Deleting | api::State::Unspecified => {
            Err(Status::invalid_argument("state: want ACTIVE, READ_ONLY or SUSPENDED"))
        }
    }
}

/// Refuses to let clients into a tenant from which an etcd has taken over.
fn check_one_store(name: &str, profile: &Profile, phase: TenantPhase) -> Result<(), Status> {
    if phase != TenantPhase::Suspended && profile.labels.contains_key(FALLEN_BACK_LABEL) {
        return Err(Status::failed_precondition(fallen_back(name)));
    }
    Ok(())
}

/// Gives the refusal of a cell below cluster version 11 its own words.
fn old_members(error: CellError) -> Status {
    let status = Status::from(error);
    if StatusReason::of(&status) != Some(StatusReason::OldMembers) {
        return status;
    }
    let text = "this call needs cluster version 11: finish the upgrade, or call UpdateTenant and SetTenantState";
    StatusReason::OldMembers.given_for(Status::failed_precondition(text))
}

fn shown_labels(profile: &Profile) -> HashMap<String, String> {
    profile.labels.clone().into_iter().filter(|(name, _)| name != HAD_CLIENTS_LABEL).collect()
}

fn label_changes(set: HashMap<String, String>, removed: Vec<String>) -> Vec<(String, Option<String>)> {
    let mut changes = Vec::from_iter(removed.into_iter().map(|name| (name, None)));
    changes.extend(set.into_iter().map(|(name, value)| (name, Some(value))));
    // The same request must give the same order each time it is tried.
    changes.sort();
    changes
}

/// Returns the tenants whose names come after this one, ordered by name. They are looked up as they
/// are needed, so that a page costs the same in a cell of any size.
fn tenants_after(cell: Cell, mut name: String) -> impl Iterator<Item = Tenant> {
    let chunks = std::iter::from_fn(move || {
        let chunk = cell.store().tenants_after(&name, CHUNK_TENANTS);
        name.clone_from(&chunk.last()?.1);
        Some(Vec::from_iter(chunk.iter().filter_map(|(_, name)| cell.tenant(name))))
    });
    chunks.flatten().fuse()
}

impl AdminCalls {
    /// Returns the tenant of that name, even if another member acknowledged its creation only just
    /// now.
    pub(super) async fn tenant(&self, name: &str) -> Result<Tenant, Status> {
        self.cell.read_barrier().await?;
        self.cell.tenant(name).ok_or_else(|| no_tenant(name))
    }

    /// Returns the tenant as [`AdminCalls::tenant`] does, or says where it is served instead.
    pub(super) async fn served(&self, name: &str) -> Result<Tenant, Status> {
        let tenant = self.tenant(name).await?;
        let text = match &tenant.profile().transit {
            None | Some(Transit::Paused { .. }) => return Ok(tenant),
            Some(Transit::Moved { to }) => {
                format!("tenant {name:?} has moved to the cell at {}: give the command there", to.endpoints.join(","))
            }
            Some(Transit::Awaited { .. }) => {
                format!("the move of tenant {name:?} into this cell is unfinished: repeat that move first")
            }
        };
        Err(Status::failed_precondition(text))
    }

    /// Checks that the tenant of this name is not protected, unless it has the id `own`. `apply`
    /// checks that again.
    pub(super) async fn check_unprotected(&self, name: &str, own: Option<u32>) -> Result<(), Status> {
        self.cell.read_barrier().await?;
        let is_protected =
            self.cell.tenant(name).is_some_and(|of| of.profile().is_protected() && Some(of.id().0) != own);
        if is_protected {
            return Err(Status::failed_precondition(tenure_admin_api::protected(name)));
        }
        Ok(())
    }

    /// Returns the limit in force where this one is set. 0 stays: only the member's bound holds.
    pub(super) fn in_force(&self, limit: Limit, set: Option<u64>) -> u64 {
        let wanted = set.unwrap_or_else(|| default_limit(limit));
        wanted.min(self.highest.get(limit).unwrap_or(u64::MAX))
    }

    pub(super) fn describe(&self, tenant: &Tenant) -> api::Tenant {
        let profile = tenant.profile();
        let quota_bytes = u64::try_from(tenant.quota_bytes()).unwrap_or(0);
        let effective = |limit| {
            Some(if limit == Limit::StoredBytes { quota_bytes } else { self.in_force(limit, profile.limit(limit)) })
        };

        api::Tenant {
            name: tenant.name().to_string(),
            id: tenant.id().0,
            cluster_id: tenant.cluster_id(),
            state: state_of(profile.phase).into(),
            limits: Some(to_limits(|limit| profile.limits.get(limit))),
            effective_limits: Some(to_limits(effective)),
            labels: shown_labels(&profile),
            created_at_ms: profile.created_at_ms,
            usage: Some(self.usage(tenant)),
            credentials_valid_from_ms: profile.credentials_valid_from_ms,
            revoked_serials: profile.revoked.keys().map(|serial| hex(serial)).collect(),
            trusted_ca_pem: profile.trusted_ca.iter().map(|der| certificate_pem(der)).collect(),
            served_by: profile.served_by().map_or_else(Vec::new, |to| to.endpoints.clone()),
            is_elsewhere: tenant.reader().is_elsewhere(),
            is_awaited: matches!(profile.transit, Some(Transit::Awaited { .. })),
            lineage: Some(to_lineage(profile.lineage(tenant.name()))),
        }
    }

    pub(super) async fn create(&self, request: api::CreateTenantRequest) -> Result<api::CreateTenantResponse, Status> {
        check_labels(&request.labels)?;
        let limits = tenant_limits(request.limits);
        let labels: Labels = request.labels.into_iter().collect();
        let (tenant, created) = self.cell.create_tenant_with(&request.name, limits, labels).await?;
        Ok(api::CreateTenantResponse { tenant: Some(self.describe(&tenant)), created })
    }

    pub(super) async fn list(&self, request: api::ListTenantsRequest) -> Result<api::ListTenantsResponse, Status> {
        self.cell.read_barrier().await?;

        let page = match usize::try_from(request.page_size).unwrap_or(PAGE_MAX) {
            0 => PAGE_MAX,
            page => page.min(PAGE_MAX),
        };

        let has_labels = |tenant: &Tenant| {
            let profile = tenant.profile();
            request.labels.iter().all(|(name, value)| profile.labels.get(name) == Some(value))
        };
        let mut wanted = self.candidates(&request).filter(has_labels);
        let mut tenants: Vec<_> = wanted.by_ref().take(page).map(|tenant| self.describe(&tenant)).collect();

        let mut next_page_token = String::new();
        if let (Some(last), Some(_)) = (tenants.last(), wanted.next()) {
            next_page_token.clone_from(&last.name);
        }

        if request.deleting && next_page_token.is_empty() && request.labels.is_empty() {
            let deleted = self.cell.deleted_tenants().into_iter();
            tenants.extend(deleted.map(|(id, name)| api::Tenant {
                name,
                id: id.0,
                state: api::State::Deleting.into(),
                ..api::Tenant::default()
            }));
        }
        Ok(api::ListTenantsResponse { tenants, next_page_token })
    }

    /// Returns the tenants that the page may have, ordered by name.
    fn candidates(&self, request: &api::ListTenantsRequest) -> Box<dyn Iterator<Item = Tenant> + '_> {
        let labels = Vec::from_iter(request.labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let Some(mut names) = self.labels.lock().candidates(&self.cell, &labels) else {
            return Box::new(tenants_after(self.cell.clone(), request.page_token.clone()));
        };

        names.retain(|name| *name > request.page_token);
        Box::new(names.into_iter().filter_map(|name| self.cell.tenant(&name)))
    }

    pub(super) async fn list_all(
        self: &Arc<Self>,
        request: api::ListAllTenantsRequest,
    ) -> Result<Messages<api::ListAllTenantsResponse>, Status> {
        self.cell.read_barrier().await?;

        let calls = Arc::clone(self);
        let describe = move |chunk| Arc::clone(&calls).describe_chunk(chunk, request.only_connected);
        Ok(stream::iter(tenants_after(self.cell.clone(), String::new())).chunks(CHUNK_TENANTS).then(describe).boxed())
    }

    async fn describe_chunk(
        self: Arc<Self>,
        chunk: Vec<Tenant>,
        only_connected: bool,
    ) -> Result<api::ListAllTenantsResponse, Status> {
        // Nothing else in a long list would let the tenants' requests have this thread.
        tokio::task::yield_now().await;

        let mut tenants: Vec<_> = chunk.iter().map(|tenant| self.describe(tenant)).collect();
        if only_connected {
            tenants.retain(|tenant| tenant.usage.as_ref().is_some_and(|usage| usage.connections > 0));
        }
        Ok(api::ListAllTenantsResponse { tenants })
    }

    pub(super) async fn update(&self, request: api::UpdateTenantRequest) -> Result<api::UpdateTenantResponse, Status> {
        check_labels(&request.labels)?;

        let limits = limit_changes(&request.reset_limits, request.limits)?;
        let update = TenantUpdate { limits, labels: label_changes(request.labels, request.remove_labels) };

        let tenant = self.served(&request.name).await?;
        self.cell.update_tenant(&tenant, update).await?;
        Ok(api::UpdateTenantResponse { tenant: Some(self.describe(&tenant)) })
    }

    pub(super) async fn set_state(
        &self,
        request: api::SetTenantStateRequest,
    ) -> Result<api::SetTenantStateResponse, Status> {
        let phase = phase_of(request.state())?;
        let tenant = self.served(&request.name).await?;
        check_one_store(&request.name, &tenant.profile(), phase)?;

        self.cell.set_tenant_phase(&tenant, phase).await?;
        Ok(api::SetTenantStateResponse { tenant: Some(self.describe(&tenant)) })
    }

    pub(super) async fn change_state(
        &self,
        request: api::ChangeTenantStateRequest,
    ) -> Result<api::ChangeTenantStateResponse, Status> {
        let phase = phase_of(request.state())?;
        check_labels(&request.labels)?;

        // The checks judge one profile, and the command holds only for that profile.
        let tenant = self.served(&request.name).await?;
        let profile = tenant.profile();
        let is_as_seen = tenant.id().0 == request.seen_id
            && state_of(profile.phase) == request.seen_state()
            && shown_labels(&profile) == request.seen_labels;

        let mut is_changed = false;
        if is_as_seen {
            check_one_store(&request.name, &profile, phase)?;
            let labels = label_changes(request.labels, request.remove_labels);
            is_changed = self.cell.change_tenant_phase(&tenant, &profile, phase, labels).await.map_err(old_members)?;
        }
        Ok(api::ChangeTenantStateResponse { is_changed, tenant: Some(self.describe(&tenant)) })
    }

    pub(super) async fn facts(
        &self,
        request: api::GetTenantFactsRequest,
    ) -> Result<api::GetTenantFactsResponse, Status> {
        let tenant = self.tenant(&request.name).await?;
        let facts = api::TenantFacts {
            tenant: Some(self.describe(&tenant)),
            has_had_clients: tenant.profile().labels.contains_key(HAD_CLIENTS_LABEL),
        };
        Ok(api::GetTenantFactsResponse { facts: Some(facts) })
    }

    pub(super) async fn delete(&self, request: api::DeleteTenantRequest) -> Result<api::DeleteTenantResponse, Status> {
        if !may_be_deleted(&request.name) {
            let text = format!("tenant {:?} belongs to the cell: suspend it instead", request.name);
            return Err(Status::failed_precondition(text));
        }

        // Without this, a repeated call could find the tenant on a member that has not yet applied
        // its deletion.
        self.cell.read_barrier().await?;
        let tenant = self.cell.tenant(&request.name);
        let Some(tenant) = tenant.filter(|tenant| request.id.is_none_or(|id| id == tenant.id().0)) else {
            return Ok(api::DeleteTenantResponse { deleted: false });
        };

        if tenant.profile().is_protected() {
            return Err(Status::failed_precondition(tenure_admin_api::protected(&request.name)));
        }

        match self.cell.delete_tenant(&tenant).await {
            Ok(()) => Ok(api::DeleteTenantResponse { deleted: true }),
            Err(CellError::Refused(tenure_storage::Refusal::TenantNotFound)) => {
                Ok(api::DeleteTenantResponse { deleted: false })
            }
            Err(error) => Err(error.into()),
        }
    }
}

fn certificate_pem(der: &[u8]) -> String {
    let lines = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    pem::encode_config(&pem::Pem::new("CERTIFICATE", der), lines)
}
