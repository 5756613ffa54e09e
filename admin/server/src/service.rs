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

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::admin_server::{Admin, AdminServer};
use tenure_storage::limits::WATCHERS_PER_TENANT_MAX;
use tenure_storage::{Limit, OtherCell, TenantLimits};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status, Streaming};

use crate::audit::{AuditedCall, AuditedRequest, AuditedResponse};
use crate::issuer::IssuerFiles;
use crate::jobs::Jobs;
use crate::reasons::with_reason;
use tenure_cell::archive::Archiving;
use tenure_cell::fairness::usage::TenantUse;
use tenure_cell::{Cell, Tenant, now_ms};

/// Calls that read changes from the backup at the same time, each with up to 100 MiB of its
/// objects. A further one is refused as one of too many requests.
const BACKUP_SCANS_MAX: usize = 3;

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

    /// Internal. Returns what the member's listeners and flags tell of it.
    #[doc(hidden)]
    fn member(&self, _: &Cell) -> api::GetMemberResponse {
        api::GetMemberResponse::default()
    }

    /// Internal. Returns the clients of a tenant at this member. It verifies their certificates, so
    /// it must not run on an async thread.
    #[doc(hidden)]
    fn clients(&self, _: &Tenant) -> api::TenantClients {
        api::TenantClients::default()
    }

    /// Internal. Returns the number of refused connections by cause.
    #[doc(hidden)]
    fn refusals(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    /// Internal. Returns the hosts that have refused this member's certificate lately.
    #[doc(hidden)]
    fn distrusting_hosts(&self) -> Vec<std::net::IpAddr> {
        Vec::new()
    }
}

/// What the clients of one tenant have done at a member since it started.
pub struct ClientTraffic {
    /// Calls that have ended, whatever their result.
    pub requests: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub used: Arc<TenantUse>,
}

/// When a cell counts as shared (docs/design/tenants.md, "Shared cells"). In one that does not, a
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
    pub(super) highest: TenantLimits,
    pub(super) started_at_ms: i64,
    pub(super) clones: Jobs<api::CloneTenantRequest, Tenant>,
    pub(super) restores: crate::backup_jobs::BackupRestores,
    pub(super) hashes: crate::hash_jobs::HashJobs,
    pub(super) scans: Arc<Semaphore>,
    pub(super) labels: parking_lot::Mutex<crate::label_index::LabelIndex>,
}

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
        if let Some(issuer) = &issuer {
            issuer.warn_of_key();
        }

        let calls = AdminCalls {
            cell,
            host: Box::new(host),
            issuer,
            sharing,
            highest,
            started_at_ms: now_ms(),
            clones: Jobs::default(),
            restores: Default::default(),
            hashes: Default::default(),
            scans: Arc::new(Semaphore::new(BACKUP_SCANS_MAX)),
            labels: Default::default(),
        };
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

    let answered = answer(message).await.map_err(with_reason)?;
    call.note_answered(&answered);
    Ok(Response::new(answered.with_reasons()))
}

/// The least access that an administrator needs for a call.
#[derive(PartialEq)]
pub(super) enum Access {
    /// The call changes nothing and returns no value of a key.
    ReadOnly,
    Full,
}

/// Implements the API. A row has the [`Access`] that a call needs, the call, and the method of
/// [`AdminCalls`] that answers it. A call without a method is written out below the rows.
macro_rules! calls {
    ($($access:ident $call:ident $(($asked:ident) -> $answer:ty = $method:ident)?,)* { $($others:tt)* }) => {
        pub(super) const CALLS: &[(&str, Access)] = &[$((stringify!($call), Access::$access)),*];

        #[tonic::async_trait]
        impl Admin for AdminService {
            $($(async fn $call(&self, request: Request<api::$asked>) -> Result<Response<$answer>, Status> {
                self.respond(request, async |request| self.0.$method(request).await).await
            })?)*
            $($others)*
        }
    };
}

calls! {
    Full create_tenant(CreateTenantRequest) -> api::CreateTenantResponse = create,
    ReadOnly list_tenants(ListTenantsRequest) -> api::ListTenantsResponse = list,
    ReadOnly list_all_tenants(ListAllTenantsRequest) -> Messages<api::ListAllTenantsResponse> = list_all,
    Full update_tenant(UpdateTenantRequest) -> api::UpdateTenantResponse = update,
    Full set_tenant_state(SetTenantStateRequest) -> api::SetTenantStateResponse = set_state,
    Full change_tenant_state(ChangeTenantStateRequest) -> api::ChangeTenantStateResponse = change_state,
    ReadOnly get_tenant_facts(GetTenantFactsRequest) -> api::GetTenantFactsResponse = facts,
    Full delete_tenant(DeleteTenantRequest) -> api::DeleteTenantResponse = delete,
    ReadOnly get_usage(GetUsageRequest) -> api::GetUsageResponse = prefixes,
    Full revoke_credentials(RevokeCredentialsRequest) -> api::RevokeCredentialsResponse = revoke,
    Full update_cell(UpdateCellRequest) -> api::GetCellResponse = update_cell,
    ReadOnly get_cluster_version(GetClusterVersionRequest) -> api::ClusterVersionResponse = get_cluster_version,
    Full finalize_cell(FinalizeCellRequest) -> api::ClusterVersionResponse = finalize_cell,
    Full update_access(UpdateAccessRequest) -> api::GetAccessResponse = update_access,
    ReadOnly list_credentials(ListCredentialsRequest) -> api::ListCredentialsResponse = list_credentials,
    ReadOnly list_many_credentials(ListManyCredentialsRequest) -> Messages<api::ListManyCredentialsResponse> = list_many_credentials,
    Full compact_tenant(CompactTenantRequest) -> api::GetTenantResponse = compact,
    Full disarm_tenant(DisarmTenantRequest) -> api::GetTenantResponse = disarm,
    Full begin_restore(BeginRestoreRequest) -> api::BeginRestoreResponse = begin_restore,
    Full finish_restore(FinishRestoreRequest) -> api::FinishRestoreResponse = finish_restore,
    Full clone_tenant(CloneTenantRequest) -> api::CloneTenantResponse = clone_tenant,
    ReadOnly get_backup(GetBackupRequest) -> api::GetBackupResponse = get_backup,
    ReadOnly list_backup(GetBackupRequest) -> api::GetBackupResponse = list_backup,
    ReadOnly list_backup_keys(ListBackupKeysRequest) -> api::ListBackupKeysResponse = list_backup_keys,
    Full restore_from_backup(RestoreFromBackupRequest) -> api::RestoreFromBackupResponse = restore_from_backup,
    Full finish_whole_restore(FinishWholeRestoreRequest) -> api::FinishWholeRestoreResponse = finish_whole_restore,
    Full shred_tenant(ShredTenantRequest) -> api::ShredTenantResponse = shred_tenant,
    Full restore_stay(RestoreStayRequest) -> api::RestoreFromBackupResponse = restore_stay,
    ReadOnly get_highest_limits(GetHighestLimitsRequest) -> api::GetHighestLimitsResponse = get_highest_limits,
    Full read_folder(ReadFolderRequest) -> Messages<api::ReadBackupResponse> = read_folder,
    Full read_folder_changes(ReadFolderChangesRequest) -> Messages<api::ChangesResponse> = read_folder_changes,
    Full shred_in_folders(ShredInFoldersRequest) -> api::ShredTenantResponse = shred_in_folders,
    ReadOnly list_folders(ListFoldersRequest) -> Messages<api::ListFoldersResponse> = list_folders,
    ReadOnly get_member_report(GetMemberReportRequest) -> api::GetMemberReportResponse = get_member_report,
    ReadOnly get_member(GetMemberRequest) -> api::GetMemberResponse = get_member,
    ReadOnly list_clients(ListClientsRequest) -> api::ListClientsResponse = list_clients,
    ReadOnly get_waits(GetWaitsRequest) -> api::GetWaitsResponse = get_waits,
    ReadOnly get_signed_from(GetSignedFromRequest) -> api::GetSignedFromResponse = get_signed_from,
    Full adopt_cell(AdoptCellRequest) -> api::AdoptCellResponse = adopt_cell,
    Full compact_restore(CompactRestoreRequest) -> api::CompactRestoreResponse = compact_restore,
    Full hash_restore(HashRestoreRequest) -> api::HashTenantResponse = hash_restore,
    Full match_restore(MatchRestoreRequest) -> api::MatchRestoreResponse = match_restore,
    Full hash_tenant(HashTenantRequest) -> api::HashTenantResponse = hash_tenant,
    Full pause_tenant(PauseTenantRequest) -> api::PauseTenantResponse = pause_tenant,
    Full let_tenant_go(LetTenantGoRequest) -> api::LetTenantGoResponse = let_tenant_go,
    Full forward_tenant(ForwardTenantRequest) -> api::ForwardTenantResponse = forward_tenant,
    Full prepare_move(PrepareMoveRequest) -> api::PrepareMoveResponse = prepare_move,
    Full await_tenant(AwaitTenantRequest) -> api::AwaitTenantResponse = await_tenant,
    Full serve_tenant(ServeTenantRequest) -> api::ServeTenantResponse = serve_tenant,
    Full read_key(ReadKeyRequest) -> api::ReadKeyResponse = read_key,
    Full write_keys(WriteKeysRequest) -> api::WriteKeysResponse = write_keys,
    Full read_history(ReadHistoryRequest) -> Self::ReadHistoryStream = read_history,
    ReadOnly list_changes(ChangesRequest) -> Self::ListChangesStream = list_changes,
    Full read_changes(ChangesRequest) -> Self::ReadChangesStream = read_changes,
    ReadOnly list_activity(ListActivityRequest) -> Self::ListActivityStream = list_activity,
    ReadOnly get_tenant,
    ReadOnly top,
    Full issue_credentials,
    Full set_trusted_ca,
    ReadOnly get_access,
    Full issue_read_only_credentials,
    Full write_history,
    Full cancel_restore,
    ReadOnly list_restores,
    Full read_backup,
    ReadOnly get_cell,
    ReadOnly get_cell_status,
    Full downgrade_cell,
    Full skip_command,
    ReadOnly get_cell_problem,
    ReadOnly get_member_problems,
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
                return Err(with_reason(self.0.waits()));
            }

            let call = request.extensions().get::<AuditedCall>().cloned().unwrap_or_default();
            let (written, response) = self.0.write_history(request.into_inner()).await;
            call.note_asked(&written);
            response.map(Response::new).map_err(with_reason)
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
                return Err(with_reason(self.0.waits()));
            }

            let call = request.extensions().get::<AuditedCall>().cloned().unwrap_or_default();
            let source = request.metadata().get(tenure_admin_api::SOURCE_METADATA).cloned();
            let request = request.into_inner();
            call.note_asked(&request);

            let messages = self.0.read_backup(request, source).await.map_err(with_reason)?;
            Ok(Response::new(messages.with_reasons()))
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

        async fn get_cell_problem(
            &self,
            request: Request<api::GetCellProblemRequest>,
        ) -> Result<Response<api::GetCellProblemResponse>, Status> {
            audited(request, async |_| Ok(self.0.cell_problem().await)).await
        }

        async fn get_member_problems(
            &self,
            request: Request<api::GetMemberProblemsRequest>,
        ) -> Result<Response<api::GetMemberProblemsResponse>, Status> {
            audited(request, async |_| Ok(self.0.member_problems().await)).await
        }

        async fn downgrade_cell(
            &self,
            request: Request<api::DowngradeCellRequest>,
        ) -> Result<Response<api::ClusterVersionResponse>, Status> {
            let answer = async |request| self.0.downgrade_cell(request).await;
            if self.0.cell.blockage().is_some() {
                return audited(request, answer).await;
            }
            self.respond(request, answer).await
        }

        async fn skip_command(
            &self,
            request: Request<api::SkipCommandRequest>,
        ) -> Result<Response<api::SkipCommandResponse>, Status> {
            audited(request, async |request: api::SkipCommandRequest| {
                let raises_version = self.0.cell.skip_command(request.entry, request.accept_loss).await?;
                Ok(api::SkipCommandResponse { raises_version })
            })
            .await
        }
    }
}
