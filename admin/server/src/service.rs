//! The service `tenure.admin.v1`: creating, changing and deleting tenants, and looking at the cell.
//! Its `.proto` describes the calls.
//!
//! It has listeners of its own. Administrators are clients with a certificate that has the URI
//! [`ADMIN_URI`](tenure_admin_api::ADMIN_URI), and users who may open the member's admin socket.
//!
//! Life of a call:
//!
//! 1. The connection has checked that the caller is an administrator (`net/connection.rs`).
//! 2. The request is checked and becomes commands of the [`Cell`] (`cell/src/administration.rs`).
//! 3. The response is made from applied state.
//! 4. One line goes to the audit log, whatever the result (`audit.rs`).
//!
//! What must hold:
//!
//! - A repeated call changes nothing more and returns the present state. Only issuing a certificate
//!   makes another one each time.
//! - No call that a read-only administrator may make returns a value of a key.
//!
//! Limits: requests have a few kilobytes. `GetUsage` reads all keys of a tenant on the reading
//! threads, as a range of the tenant itself would, and counts at most [`PREFIXES_MAX`] prefixes.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use tenure_admin_api::v1::admin_server::{Admin, AdminServer};
use tenure_admin_api::v1::{self as api, get_cell_response, get_usage_response, top_response};
use tenure_storage::key_value::KeyValue;
use tenure_storage::limits::{TENANTS_MAX, WATCHERS_PER_TENANT_MAX};
use tenure_storage::{
    AlarmKind, KeyRange, Labels, Limit, OtherCell, Profile, RangeRequest, TenantId, TenantLimits, TenantPhase, Transit,
};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status, Streaming};

use crate::audit::{AuditedCall, AuditedRequest, AuditedResponse};
use crate::convert::{hex, limits_of, tenant_limits, to_limits, to_lineage, to_timeline};
use crate::issuer::IssuerFiles;
use crate::jobs::Jobs;
use tenure_cell::archive::Archiving;
use tenure_cell::error::CellError;
use tenure_cell::fairness::limits::default_limit;
use tenure_cell::fairness::usage::TenantUse;
use tenure_cell::{Cell, MemberState, Stall, Tenant, TenantUpdate, majority_lost, may_be_deleted, now_ms};

/// Number of prefixes that are counted separately. The keys of all others count as "other".
pub(crate) const PREFIXES_MAX: usize = 1_000;

/// Upper limit on the bytes of a prefix that is counted separately. Tenants choose their keys, and
/// these must not fill the response.
pub(crate) const PREFIX_BYTES_MAX: usize = 128;

/// Calls that read changes from the backup at the same time, each with up to 100 MiB of its
/// objects. A further one is refused as one of too many requests.
const BACKUP_SCANS_MAX: usize = 3;

/// Upper limit on the tenants in one page of a list.
const PAGE_MAX: usize = 1_000;

/// Number of tenants that `Top` returns if the request names none.
const TOP_DEFAULT: usize = 100;

/// Upper limit on the bytes of a label's name, and on those of its value.
const LABEL_BYTES_MAX: usize = 253;

/// What the service needs of the member that serves it.
pub trait Host: Send + Sync + 'static {
    /// Returns what the clients of a tenant have done at this member. `None`: there were none.
    fn traffic(&self, tenant: &Tenant) -> Option<ClientTraffic>;

    /// Returns the cell's backup, if it keeps one.
    fn archiving(&self) -> Option<&Arc<Archiving>>;

    /// Returns for each file when the first certificate ends that is in use from it; 0 if none is.
    fn certificates_not_after_seconds(&self) -> Vec<(String, i64)>;

    /// Checks that these CAs would open the tenant and nothing else. The error says why not.
    fn check_separate(&self, cell: &Cell, tenant: &str, authorities: &[Bytes]) -> Result<(), String>;

    /// Connects to another cell as this member does for a client that it proxies.
    fn reach(&self, to: OtherCell) -> BoxFuture<'static, std::io::Result<()>>;
}

/// What the clients of one tenant have done at a member since it started.
pub struct ClientTraffic {
    /// Calls that have ended, whatever their result.
    pub requests: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub used: Arc<TenantUse>,
}

/// When a cell counts as shared (docs/decisions/0016-shared-cells.md). In one that does not, a
/// certificate of the cell's CA that names nobody is `default`, as an etcd would let it in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sharing {
    /// When its replicated state says so.
    #[default]
    AsRecorded,
    /// Before that too: `--shared-cell`.
    Always,
}

impl Sharing {
    pub fn is_on(self, cell: &Cell) -> bool {
        self == Sharing::Always || cell.store().is_shared()
    }
}

/// The response of a call that streams.
pub(super) type Messages<T> = BoxStream<'static, Result<T, Status>>;

/// The service. Cheap to clone.
#[derive(Clone)]
pub struct AdminService(Arc<AdminCalls>);

pub(super) struct AdminCalls {
    pub(super) cell: Cell,
    pub(super) host: Box<dyn Host>,
    pub(super) issuer: Option<IssuerFiles>,
    pub(super) sharing: Sharing,
    /// This member allows no more, whatever is set for a tenant.
    highest: TenantLimits,
    started_at_ms: i64,
    pub(super) clones: Jobs<api::CloneTenantRequest, Tenant>,
    pub(super) restores: crate::backup_jobs::BackupRestores,
    pub(super) scans: Arc<Semaphore>,
}

/// Error for administrators while the member has not found a majority since it started.
const WAITS: &str = "the member waits for a majority of the cell: tenurectl cell status shows who is down";

impl AdminService {
    /// Creates the service. Without an issuer it signs no certificates.
    pub fn server(cell: Cell, host: impl Host, issuer: Option<IssuerFiles>, sharing: Sharing) -> AdminServer<Self> {
        Self::server_within(cell, host, issuer, sharing, TenantLimits::default())
    }

    /// Does the same for a member that allows no tenant more than `highest`.
    pub fn server_within(
        cell: Cell,
        host: impl Host,
        issuer: Option<IssuerFiles>,
        sharing: Sharing,
        mut highest: TenantLimits,
    ) -> AdminServer<Self> {
        highest.set(Limit::Watchers, Some(WATCHERS_PER_TENANT_MAX as u64));
        issuer.iter().for_each(IssuerFiles::warn_of_key);
        let (host, (clones, restores)) = (Box::new(host), Default::default());
        let scans = Arc::new(Semaphore::new(BACKUP_SCANS_MAX));
        let calls =
            AdminCalls { cell, host, issuer, sharing, highest, started_at_ms: now_ms(), clones, restores, scans };
        AdminServer::new(AdminService(Arc::new(calls))).max_decoding_message_size(tenure_admin_api::MESSAGE_BYTES_MAX)
    }

    /// Answers a call as [`audited`] does, once the member serves. Until then a call could overtake
    /// the member that is still setting up a new cell.
    async fn respond<Q: AuditedRequest, A: AuditedResponse>(
        &self,
        request: Request<Q>,
        answer: impl AsyncFnOnce(Q) -> Result<A, Status>,
    ) -> Result<Response<A>, Status> {
        if self.0.cell.is_set_up() {
            return audited(request, answer).await;
        }
        audited(request, async |_| Err(self.0.waits())).await
    }
}

/// Answers a call, and notes the request and the response for the audit log.
async fn audited<Q: AuditedRequest, A: AuditedResponse>(
    request: Request<Q>,
    answer: impl AsyncFnOnce(Q) -> Result<A, Status>,
) -> Result<Response<A>, Status> {
    let call = request.extensions().get::<AuditedCall>().cloned().unwrap_or_default();
    let message = request.into_inner();
    call.note_asked(&message);
    let answered = answer(message).await?;
    call.note_answered(&answered);
    Ok(Response::new(answered))
}

pub(super) fn no_tenant(name: &str) -> Status {
    Status::not_found(format!("there is no tenant {name:?}: see the list of tenants"))
}

fn limit_named(name: &str) -> Result<Limit, Status> {
    Limit::ALL.into_iter().find(|limit| limit.name() == name).ok_or_else(|| {
        let names: Vec<&str> = Limit::ALL.into_iter().map(Limit::name).collect();
        Status::invalid_argument(format!("reset_limits: {name:?}: want one of {}", names.join(", ")))
    })
}

/// Returns the changes of limits in a message: those to reset, then those to set.
fn limit_changes(reset: &[String], set: Option<api::Limits>) -> Result<Vec<(Limit, Option<u64>)>, Status> {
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

fn state_of(phase: TenantPhase) -> api::State {
    match phase {
        TenantPhase::Active => api::State::Active,
        TenantPhase::ReadOnly => api::State::ReadOnly,
        TenantPhase::Suspended => api::State::Suspended,
    }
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
        match self.cell.tenant(name).is_some_and(|of| of.profile().is_protected() && Some(of.id().0) != own) {
            true => Err(Status::failed_precondition(tenure_admin_api::protected(name))),
            false => Ok(()),
        }
    }

    /// Returns the limit in force where this one is set. 0 stays: only the member's bound holds.
    fn in_force(&self, limit: Limit, set: Option<u64>) -> u64 {
        set.unwrap_or_else(|| default_limit(limit)).min(self.highest.get(limit).unwrap_or(u64::MAX))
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
            labels: profile.labels.clone().into_iter().collect(),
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

    fn usage(&self, tenant: &Tenant) -> api::Usage {
        let state = tenant.reader().state();
        let name_of = |kind| match kind {
            AlarmKind::NOSPACE => "NOSPACE".to_string(),
            AlarmKind::CORRUPT => "CORRUPT".to_string(),
            AlarmKind(number) => number.to_string(),
        };
        let mut alarms: Vec<String> = state.alarms.iter().map(|alarm| name_of(alarm.kind)).collect();
        alarms.dedup();
        api::Usage {
            keys: state.usage.live_keys,
            stored_bytes: state.db_size_bytes(),
            live_bytes: state.db_in_use_bytes(),
            versions: state.usage.versions,
            leases: state.usage.leases,
            revision: state.revision,
            compact_revision: state.compact_revision,
            alarms,
            watchers: tenant.reader().watch_counts().1 as u64,
            connections: self.host.traffic(tenant).map_or(0, |traffic| traffic.used.connections() as u64),
        }
    }

    async fn create(&self, request: api::CreateTenantRequest) -> Result<api::CreateTenantResponse, Status> {
        check_labels(&request.labels)?;
        let limits = tenant_limits(request.limits);
        let labels: Labels = request.labels.into_iter().collect();
        let (tenant, created) = self.cell.create_tenant_with(&request.name, limits, labels).await?;
        Ok(api::CreateTenantResponse { tenant: Some(self.describe(&tenant)), created })
    }

    async fn list(&self, request: api::ListTenantsRequest) -> Result<api::ListTenantsResponse, Status> {
        self.cell.read_barrier().await?;
        let page = match usize::try_from(request.page_size).unwrap_or(PAGE_MAX) {
            0 => PAGE_MAX,
            page => page.min(PAGE_MAX),
        };
        let mut names = self.cell.tenant_names();
        names.sort_unstable();
        let wanted = |profile: &Profile| {
            request.labels.iter().all(|(name, value)| profile.labels.get(name).is_some_and(|of| of == value))
        };
        let mut tenants = Vec::new();
        let mut next_page_token = String::new();
        for name in names.into_iter().filter(|name| *name > request.page_token) {
            let Some(tenant) = self.cell.tenant(&name).filter(|tenant| wanted(&tenant.profile())) else { continue };
            if tenants.len() == page {
                next_page_token = tenants.last().map_or_else(String::new, |last: &api::Tenant| last.name.clone());
                break;
            }
            tenants.push(self.describe(&tenant));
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

    async fn update(&self, request: api::UpdateTenantRequest) -> Result<api::UpdateTenantResponse, Status> {
        check_labels(&request.labels)?;
        let limits = limit_changes(&request.reset_limits, request.limits)?;
        let mut update = TenantUpdate { limits, ..TenantUpdate::default() };
        update.labels.extend(request.remove_labels.into_iter().map(|name| (name, None)));
        update.labels.extend(request.labels.into_iter().map(|(name, value)| (name, Some(value))));
        // The same request must give the same order each time it is tried.
        update.labels.sort();
        let tenant = self.served(&request.name).await?;
        self.cell.update_tenant(&tenant, update).await?;
        Ok(api::UpdateTenantResponse { tenant: Some(self.describe(&tenant)) })
    }

    async fn set_state(&self, request: api::SetTenantStateRequest) -> Result<api::SetTenantStateResponse, Status> {
        let phase = match request.state() {
            api::State::Active => TenantPhase::Active,
            api::State::ReadOnly => TenantPhase::ReadOnly,
            api::State::Suspended => TenantPhase::Suspended,
            api::State::Deleting | api::State::Unspecified => {
                return Err(Status::invalid_argument("state: want ACTIVE, READ_ONLY or SUSPENDED"));
            }
        };
        let tenant = self.served(&request.name).await?;
        self.cell.set_tenant_phase(&tenant, phase).await?;
        Ok(api::SetTenantStateResponse { tenant: Some(self.describe(&tenant)) })
    }

    async fn delete(&self, request: api::DeleteTenantRequest) -> Result<api::DeleteTenantResponse, Status> {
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

    async fn prefixes(&self, request: api::GetUsageRequest) -> Result<api::GetUsageResponse, Status> {
        let tenant = self.tenant(&request.name).await?;
        let prefixes = tenant
            .read(|reader| {
                let mut prefixes = BTreeMap::<Bytes, (u64, u64)>::new();
                let mut other = (0, 0);
                let everything = RangeRequest::new(KeyRange::From(Bytes::from_static(b"\0")));
                let mut bad = None;
                reader.range_uncounted(&everything, &mut |stored: &[u8]| {
                    let KeyValue { key, value, .. } = match KeyValue::decode(stored) {
                        Ok(kv) => kv,
                        Err(fault) => {
                            bad = Some(fault);
                            return ControlFlow::Break(());
                        }
                    };
                    let bytes = (key.len() + value.len()) as u64;
                    let prefix = &key[..prefix_len(key)];
                    let is_kept = prefixes.len() < PREFIXES_MAX && prefix.len() <= PREFIX_BYTES_MAX;
                    if is_kept && !prefixes.contains_key(prefix) {
                        prefixes.insert(Bytes::copy_from_slice(prefix), (0, 0));
                    }
                    let count = prefixes.get_mut(prefix).unwrap_or(&mut other);
                    *count = (count.0 + 1, count.1 + bytes);
                    ControlFlow::Continue(())
                })?;
                match bad {
                    Some(fault) => Err(fault.into()),
                    None => Ok::<_, tenure_storage::ReadError>((prefixes, other)),
                }
            })
            .await?;
        let (prefixes, other) = tenant.answered(prefixes)?;
        let row = |prefix: &[u8], (keys, bytes)| get_usage_response::Prefix {
            prefix: String::from_utf8_lossy(prefix).into_owned(),
            keys,
            bytes,
        };
        let mut rows: Vec<_> = prefixes.iter().map(|(prefix, count)| row(prefix, *count)).collect();
        if other.0 > 0 {
            rows.push(row(b"other", other));
        }
        Ok(api::GetUsageResponse { usage: Some(self.usage(&tenant)), prefixes: rows })
    }

    fn top(&self, request: api::TopRequest) -> api::TopResponse {
        let limit = match usize::try_from(request.limit).unwrap_or(TOP_DEFAULT) {
            0 => TOP_DEFAULT,
            limit => limit,
        };
        let names = self.cell.tenant_names();
        let tenants = names.iter().filter_map(|name| self.cell.tenant(name));
        let mut rows: Vec<top_response::Row> = tenants.map(|tenant| self.row(&tenant)).collect();
        rows.sort_by(|a, b| b.requests.cmp(&a.requests).then_with(|| a.tenant.cmp(&b.tenant)));
        rows.truncate(limit);
        let own = self.cell.member_id();
        let name = self.cell.membership().member(own).map(|member| member.name.clone());
        api::TopResponse {
            rows,
            member: name.unwrap_or_else(|| format!("{own:x}")),
            since_ms: self.started_at_ms,
            now_ms: now_ms(),
        }
    }

    fn row(&self, tenant: &Tenant) -> top_response::Row {
        let state = tenant.reader().state();
        let traffic = self.host.traffic(tenant);
        let used = traffic.as_ref().map(|traffic| &traffic.used);
        let cpu = used.map_or(Duration::ZERO, |used| used.cpu()) + tenant.read_time();
        top_response::Row {
            tenant: tenant.name().to_string(),
            requests: traffic.as_ref().map_or(0, |traffic| traffic.requests),
            received_bytes: traffic.as_ref().map_or(0, |traffic| traffic.received_bytes),
            sent_bytes: traffic.as_ref().map_or(0, |traffic| traffic.sent_bytes),
            throttled: used.map_or(0, |used| used.held_back().map(|(_, times)| times).sum()),
            cpu_us: u64::try_from(cpu.as_micros()).unwrap_or(u64::MAX),
            watchers: tenant.reader().watch_counts().1 as u64,
            connections: used.map_or(0, |used| used.connections() as u64),
            keys: state.usage.live_keys,
            stored_bytes: state.db_size_bytes(),
            state: state_of(tenant.profile().phase).into(),
            is_elsewhere: tenant.reader().is_elsewhere(),
        }
    }

    async fn update_cell(&self, request: api::UpdateCellRequest) -> Result<api::GetCellResponse, Status> {
        let limits = limit_changes(&request.reset_limits, request.default_limits)?;
        if !limits.is_empty() {
            self.cell.update_defaults(limits).await?;
        }
        Ok(self.cell())
    }

    fn cell(&self) -> api::GetCellResponse {
        let leader = self.cell.leader_id();
        let membership = self.cell.membership();
        let members = membership.members.iter().map(|member| get_cell_response::Member {
            id: member.id,
            name: member.name.clone(),
            client_urls: member.client_urls.clone(),
            is_leader: member.id == leader,
            is_learner: member.is_learner,
            peer_urls: member.peer_urls.clone(),
            health: None,
            differing_tenants: Vec::new(),
        });
        let names = self.cell.tenant_names();
        let tenants = || names.iter().filter_map(|name| self.cell.tenant(name));
        let (defaults, quota_bytes) = (self.cell.store().defaults(), self.cell.store().quota_bytes());
        let quota_bytes = u64::try_from(quota_bytes).unwrap_or(0);
        let quota = |limit| (limit == Limit::StoredBytes).then_some(quota_bytes);
        let default = |limit| Some(self.in_force(limit, defaults.get(limit).or(quota(limit))));
        api::GetCellResponse {
            cluster_id: self.cell.cluster_id(),
            members: members.collect(),
            tenants: names.len() as u64,
            tenants_max: TENANTS_MAX as u64,
            forwarded_tenants: tenants().filter(|of| of.profile().has_left()).count() as u64,
            stored_bytes: tenants().map(|of| of.reader().db_size_bytes()).sum(),
            disk_free_bytes: self.cell.disk().free_bytes(),
            version: env!("CARGO_PKG_VERSION").to_string(),
            ca_pem: self.issuer.as_ref().and_then(|issuer| issuer.ca_pem().ok()).unwrap_or_default(),
            issues_credentials: self.issuer.is_some(),
            default_limits: Some(to_limits(default)),
            now_ms: now_ms(),
            problem: String::new(),
            timeline: to_timeline(self.cell.store().timeline().id),
            certificates_not_after_seconds: Default::default(),
            compared_at_ms: 0,
        }
    }

    /// Describes the cell as [`AdminCalls::cell`] does, with the health that its members report.
    async fn cell_status(&self) -> api::GetCellResponse {
        let health = self.cell.health().await;
        let (mut cell, agreement) = (self.cell(), self.cell.agreement());
        cell.compared_at_ms = agreement.whole_at_ms;
        for member in &mut cell.members {
            let name = |id: TenantId| self.cell.store().reader(id).map_or(id.to_string(), |of| of.name().to_string());
            let differing = agreement.differing.iter().filter(|(of, _)| *of == member.id);
            member.differing_tenants = differing.map(|(_, id)| name(*id)).collect();
            let of = health.iter().find(|of| of.member.id == member.id);
            member.health = of.map(|of| health_of(&of.state));
        }
        cell.certificates_not_after_seconds.extend(self.host.certificates_not_after_seconds());
        cell.problem = majority_lost(&health).or_else(|| self.awaits_backup()).unwrap_or_default();
        cell
    }

    /// Refuses while this member has stalled, so that a client turns to the next one. A member that
    /// only lacks a leader waits for one.
    fn check_progress(&self) -> Result<(), Status> {
        let Some(stall) = self.cell.stall().filter(|stall| *stall != Stall::Confirm) else { return Ok(()) };
        let name = self.cell.membership().member(self.cell.member_id()).map(|own| own.name.clone()).unwrap_or_default();
        Err(Status::unavailable(format!("member {name:?} {stall}")))
    }

    /// Returns why a forced member does not serve yet, if that is so.
    fn awaits_backup(&self) -> Option<String> {
        let cause = self.host.archiving().filter(|_| !self.cell.is_set_up())?.progress().error;
        Some(format!(
            "{}, which may have revocations that the cell has lost ({}); to serve without them, start it without --backup",
            tenure_admin_api::AWAITS_BACKUP,
            cause.as_deref().unwrap_or("the store has not answered yet")
        ))
    }

    /// Returns the error for a call before the member serves.
    fn waits(&self) -> Status {
        Status::unavailable(self.awaits_backup().unwrap_or_else(|| WAITS.to_string()))
    }
}

fn health_of(state: &MemberState) -> get_cell_response::Health {
    match state {
        MemberState::Up { entries_behind } => {
            get_cell_response::Health { is_up: true, reason: String::new(), entries_behind: *entries_behind }
        }
        MemberState::Down { reason } => {
            get_cell_response::Health { is_up: false, reason: reason.clone(), entries_behind: None }
        }
    }
}

fn certificate_pem(der: &[u8]) -> String {
    let lines = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    pem::encode_config(&pem::Pem::new("CERTIFICATE", der), lines)
}

/// Returns the length of a key's prefix: up to and including the third slash, or the last one if
/// there are fewer. For "/registry/pods/default/a" the prefix is "/registry/pods/".
fn prefix_len(key: &[u8]) -> usize {
    let slashes = key.iter().enumerate().filter(|(_, byte)| **byte == b'/').map(|(at, _)| at + 1);
    slashes.take(3).last().unwrap_or(0)
}

/// Implements the API. A row names a call and the method of [`AdminCalls`] that answers it.
macro_rules! calls {
    ($($call:ident($asked:ident) -> $answer:ty = $method:ident,)* { $($others:tt)* }) => {
        #[tonic::async_trait]
        impl Admin for AdminService {
            $(async fn $call(&self, request: Request<api::$asked>) -> Result<Response<$answer>, Status> {
                self.respond(request, async |request| self.0.$method(request).await).await
            })*
            $($others)*
        }
    };
}

calls! {
    create_tenant(CreateTenantRequest) -> api::CreateTenantResponse = create,
    list_tenants(ListTenantsRequest) -> api::ListTenantsResponse = list,
    update_tenant(UpdateTenantRequest) -> api::UpdateTenantResponse = update,
    set_tenant_state(SetTenantStateRequest) -> api::SetTenantStateResponse = set_state,
    delete_tenant(DeleteTenantRequest) -> api::DeleteTenantResponse = delete,
    get_usage(GetUsageRequest) -> api::GetUsageResponse = prefixes,
    revoke_credentials(RevokeCredentialsRequest) -> api::RevokeCredentialsResponse = revoke,
    update_cell(UpdateCellRequest) -> api::GetCellResponse = update_cell,
    update_access(UpdateAccessRequest) -> api::GetAccessResponse = update_access,
    list_credentials(ListCredentialsRequest) -> api::ListCredentialsResponse = list_credentials,
    compact_tenant(CompactTenantRequest) -> api::GetTenantResponse = compact,
    disarm_tenant(DisarmTenantRequest) -> api::GetTenantResponse = disarm,
    begin_restore(BeginRestoreRequest) -> api::BeginRestoreResponse = begin_restore,
    finish_restore(FinishRestoreRequest) -> api::FinishRestoreResponse = finish_restore,
    clone_tenant(CloneTenantRequest) -> api::CloneTenantResponse = clone_tenant,
    get_backup(GetBackupRequest) -> api::GetBackupResponse = get_backup,
    list_backup(GetBackupRequest) -> api::GetBackupResponse = list_backup,
    list_backup_keys(ListBackupKeysRequest) -> api::ListBackupKeysResponse = list_backup_keys,
    restore_from_backup(RestoreFromBackupRequest) -> api::RestoreFromBackupResponse = restore_from_backup,
    finish_whole_restore(FinishWholeRestoreRequest) -> api::FinishWholeRestoreResponse = finish_whole_restore,
    shred_tenant(ShredTenantRequest) -> api::ShredTenantResponse = shred_tenant,
    restore_stay(RestoreStayRequest) -> api::RestoreFromBackupResponse = restore_stay,
    shred_in_folders(ShredInFoldersRequest) -> api::ShredTenantResponse = shred_in_folders,
    list_folders(ListFoldersRequest) -> Messages<api::ListFoldersResponse> = list_folders,
    get_member_report(GetMemberReportRequest) -> api::GetMemberReportResponse = get_member_report,
    get_signed_from(GetSignedFromRequest) -> api::GetSignedFromResponse = get_signed_from,
    adopt_cell(AdoptCellRequest) -> api::AdoptCellResponse = adopt_cell,
    hash_restore(HashRestoreRequest) -> api::HashTenantResponse = hash_restore,
    hash_tenant(HashTenantRequest) -> api::HashTenantResponse = hash_tenant,
    pause_tenant(PauseTenantRequest) -> api::PauseTenantResponse = pause_tenant,
    let_tenant_go(LetTenantGoRequest) -> api::LetTenantGoResponse = let_tenant_go,
    forward_tenant(ForwardTenantRequest) -> api::ForwardTenantResponse = forward_tenant,
    prepare_move(PrepareMoveRequest) -> api::PrepareMoveResponse = prepare_move,
    await_tenant(AwaitTenantRequest) -> api::AwaitTenantResponse = await_tenant,
    serve_tenant(ServeTenantRequest) -> api::ServeTenantResponse = serve_tenant,
    write_keys(WriteKeysRequest) -> api::WriteKeysResponse = write_keys,
    read_history(ReadHistoryRequest) -> Self::ReadHistoryStream = read_history,
    list_changes(ChangesRequest) -> Self::ListChangesStream = list_changes,
    read_changes(ChangesRequest) -> Self::ReadChangesStream = read_changes,
    list_activity(ListActivityRequest) -> Self::ListActivityStream = list_activity,
    {
        type ReadHistoryStream = Messages<api::ReadHistoryResponse>;
        type ListChangesStream = Messages<api::ChangesResponse>;
        type ReadChangesStream = Messages<api::ChangesResponse>;
        type ListActivityStream = Messages<api::ListActivityResponse>;

        async fn get_tenant(
            &self,
            request: Request<api::GetTenantRequest>,
        ) -> Result<Response<api::GetTenantResponse>, Status> {
            self.respond(request, async |request: api::GetTenantRequest| {
                let tenant = self.0.tenant(&request.name).await?;
                Ok(api::GetTenantResponse { tenant: Some(self.0.describe(&tenant)) })
            })
            .await
        }

        async fn top(&self, request: Request<api::TopRequest>) -> Result<Response<api::TopResponse>, Status> {
            self.respond(request, async |request| Ok(self.0.top(request))).await
        }

        async fn issue_credentials(
            &self,
            request: Request<api::IssueCredentialsRequest>,
        ) -> Result<Response<api::IssueCredentialsResponse>, Status> {
            self.respond(request, async |request| self.0.issue(request, false).await).await
        }

        async fn set_trusted_ca(
            &self,
            request: Request<api::SetTrustedCaRequest>,
        ) -> Result<Response<api::SetTrustedCaResponse>, Status> {
            let is_restored = request.metadata().contains_key(tenure_admin_api::RESTORED_METADATA);
            self.respond(request, async |request| self.0.trust(request, is_restored).await).await
        }

        async fn get_access(
            &self,
            request: Request<api::GetAccessRequest>,
        ) -> Result<Response<api::GetAccessResponse>, Status> {
            self.respond(request, async |_| self.0.access().await).await
        }

        async fn issue_read_only_credentials(
            &self,
            request: Request<api::IssueCredentialsRequest>,
        ) -> Result<Response<api::IssueCredentialsResponse>, Status> {
            self.respond(request, async |request| self.0.issue(request, true).await).await
        }

        async fn write_history(
            &self,
            request: Request<Streaming<api::WriteHistoryRequest>>,
        ) -> Result<Response<api::WriteHistoryResponse>, Status> {
            if !self.0.cell.is_set_up() {
                return Err(self.0.waits());
            }
            let call = request.extensions().get::<AuditedCall>().cloned().unwrap_or_default();
            let (written, response) = self.0.write_history(request.into_inner()).await;
            call.note_asked(&written);
            response.map(Response::new)
        }

        async fn cancel_restore(
            &self,
            request: Request<api::CancelRestoreRequest>,
        ) -> Result<Response<api::CancelRestoreResponse>, Status> {
            let id = request.metadata().get(tenure_admin_api::RESTORE_ID_METADATA).cloned();
            self.respond(request, async |request| self.0.cancel_restore(request, id).await).await
        }

        async fn list_restores(
            &self,
            request: Request<api::ListRestoresRequest>,
        ) -> Result<Response<api::ListRestoresResponse>, Status> {
            self.respond(request, async |_| {
                self.0.cell.read_barrier().await?;
                Ok(self.0.restores())
            })
            .await
        }

        type ReadBackupStream = BoxStream<'static, Result<api::ReadBackupResponse, Status>>;

        async fn read_backup(
            &self,
            request: Request<api::ReadBackupRequest>,
        ) -> Result<Response<Self::ReadBackupStream>, Status> {
            if !self.0.cell.is_set_up() {
                return Err(self.0.waits());
            }
            let call = request.extensions().get::<AuditedCall>().cloned().unwrap_or_default();
            let source = request.metadata().get(tenure_admin_api::SOURCE_METADATA).cloned();
            let request = request.into_inner();
            call.note_asked(&request);
            self.0.read_backup(request, source).await.map(Response::new)
        }

        async fn get_cell(&self, request: Request<api::GetCellRequest>) -> Result<Response<api::GetCellResponse>, Status> {
            self.respond(request, async |_| {
                self.0.check_progress()?;
                self.0.cell.read_barrier().await?;
                self.0.cell.expect_timeline().await;
                Ok(self.0.cell())
            })
            .await
        }

        async fn get_cell_status(
            &self,
            request: Request<api::GetCellStatusRequest>,
        ) -> Result<Response<api::GetCellResponse>, Status> {
            audited(request, async |_| Ok(self.0.cell_status().await)).await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert::from_hex;

    #[test]
    fn keys_are_told_apart_as_kubernetes_does() {
        for (key, prefix) in [
            ("/registry/pods/default/a", "/registry/pods/"),
            ("/registry/pods", "/registry/"),
            ("compact_rev_key", ""),
            ("a/b", "a/"),
            ("", ""),
        ] {
            assert_eq!(&key[..prefix_len(key.as_bytes())], prefix, "{key}");
        }
    }

    #[test]
    fn serials_are_read_as_tools_write_them() {
        assert_eq!(from_hex("00AB:cd"), Some(vec![0xab, 0xcd]));
        assert_eq!(from_hex("abc"), Some(vec![0x0a, 0xbc]));
        assert_eq!(from_hex(&hex(&[1, 2, 255])), Some(vec![1, 2, 255]));
        for bad in ["", "0", "xy", "é", "aé"] {
            assert_eq!(from_hex(bad), None, "{bad}");
        }
    }

    #[test]
    fn limits_are_what_is_set() {
        let message = api::Limits { leases: Some(0), watchers: Some(7), ..api::Limits::default() };
        let set: Vec<_> = limits_of(Some(message)).collect();
        assert_eq!(set, [(Limit::Watchers, 7), (Limit::Leases, 0)]);
        let of = |limit| set.iter().find(|(of, _)| *of == limit).map(|(_, value)| *value);
        assert_eq!(to_limits(of), message);
        assert_eq!(limits_of(None).count(), 0);
    }
}
