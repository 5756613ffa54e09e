//! `etcdserverpb.Maintenance`: Alarm, Status, Defragment, Hash and HashKV. Snapshot is in
//! `backup/snapshot.rs`.
//!
//! All of it is about one tenant. Sizes are those of what the tenant stores, and alarms are its
//! own. The raft indexes in Status are the tenant's revision, because those of the log count the
//! writes of all tenants.
//!
//! Left out: Downgrade.

use std::sync::Arc;
use tenure_storage::{Alarm, AlarmKind, Command, ReadError, Reply, RocksEngine, TenantReader};
use tonic::{Response, Status};

use crate::proto::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, DefragmentRequest, DefragmentResponse, DowngradeInfo, DowngradeRequest,
    DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest, MoveLeaderResponse,
    SnapshotRequest, StatusRequest, StatusResponse,
};
use crate::service::backup;
use crate::service::backup::snapshot::{self, SnapshotStream};
use crate::service::call::Call;
use crate::service::{Context, ETCD_VERSION, STORAGE_VERSION, check_root, check_user, header, write};
use crate::wire::check::CheckError;
use crate::wire::status::{mismatched_reply, not_built};
use crate::wire::to_proto;
use tenure_cell::error::CellError;
use tenure_cell::{DEFAULT_TENANT, Tenant};

const NOT_REWRITTEN: &str = "etcdserver: some files could not be rewritten";

/// The Maintenance service.
#[derive(Clone)]
pub(crate) struct MaintenanceService {
    context: Context,
}

impl MaintenanceService {
    pub(crate) fn new(context: Context) -> Self {
        MaintenanceService { context }
    }
}

/// Returns the alarms that a request changed or asked for, with the header.
async fn alarms(tenant: &Tenant, request: AlarmRequest) -> Result<AlarmResponse, Status> {
    let action = AlarmAction::try_from(request.action).map_err(|_| CheckError::UnknownAlarmAction)?;
    let kind = AlarmKind(request.alarm);
    let activate = match action {
        AlarmAction::Get => {
            check_user(tenant).await?;
            return alarms_of(tenant, kind).await;
        }
        AlarmAction::Activate => true,
        AlarmAction::Deactivate => false,
    };
    check_root(tenant).await?;
    if kind == AlarmKind::NONE {
        let header = header(tenant, tenant.reader().revision());
        return Ok(AlarmResponse { header: Some(header), alarms: vec![] });
    }
    let (header, reply) = write(tenant, Command::Alarm { activate, member_id: request.member_id, kind }).await?;
    let Reply::Alarm { alarms } = reply else { return Err(mismatched_reply("Alarm")) };
    Ok(AlarmResponse { header: Some(header), alarms: alarms.iter().map(to_proto::alarm).collect() })
}

/// Returns the active alarms of a kind, of all members; for [`AlarmKind::NONE`], all alarms.
async fn alarms_of(tenant: &Tenant, kind: AlarmKind) -> Result<AlarmResponse, Status> {
    // In etcd this call goes through the log, so its errors are those of a write.
    let of_write = |error| if matches!(error, CellError::TimeoutRead) { CellError::TimeoutWrite } else { error };
    tenant.read_barrier().await.map_err(of_write)?;
    let state = tenant.reader().state();
    let wanted = |alarm: &&Alarm| kind == AlarmKind::NONE || alarm.kind == kind;
    Ok(AlarmResponse {
        header: Some(header(tenant, state.revision)),
        alarms: state.alarms.iter().filter(wanted).map(to_proto::alarm).collect(),
    })
}

/// Runs a long read that asks whether its result is still wanted. It is as long as the call lasts:
/// until the client is gone or the member stops.
async fn while_asked<T: Send + 'static>(
    tenant: &Tenant,
    read: impl FnOnce(&TenantReader<RocksEngine>, &dyn Fn() -> bool) -> Result<Option<T>, ReadError> + Send + 'static,
) -> Result<T, CellError> {
    let call = Arc::new(());
    let asked = Arc::downgrade(&call);
    let read = tenant.read(move |reader| read(reader, &|| asked.strong_count() > 0)).await?;
    Ok(tenant.answered(read)?.expect("the call lasts"))
}

/// Returns an alarm in the words of Status.
fn alarm_text(alarm: &Alarm) -> String {
    let kind = match alarm.kind {
        AlarmKind::NOSPACE => "NOSPACE".to_string(),
        AlarmKind::CORRUPT => "CORRUPT".to_string(),
        AlarmKind(number) => number.to_string(),
    };
    format!("memberID:{} alarm:{kind}", alarm.member_id)
}

impl MaintenanceService {
    pub(crate) async fn alarm(&self, call: Call, request: AlarmRequest) -> Result<Response<AlarmResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        alarms(&tenant, request).await.map(Response::new)
    }

    pub(crate) async fn status(&self, call: Call, _: StatusRequest) -> Result<Response<StatusResponse>, Status> {
        let tenant = self.context.tenant_of_any(&call)?;
        check_user(&tenant).await?;
        let state = tenant.reader().state();
        let leader = tenant.leader_id();
        let mut errors = Vec::new();
        if leader == 0 {
            errors.push("etcdserver: no leader".to_string());
        }
        errors.extend(self.context.cell.cell_health().await.problems());
        if self.context.cell.disk().is_full() {
            errors.push("etcdserver: the disk of this member is full".to_string());
        } else if tenant.is_disk_full() {
            errors.push("etcdserver: the disks of most other members are full".to_string());
        }
        errors.extend(state.alarms.iter().map(alarm_text));
        let index = state.revision.unsigned_abs();
        Ok(Response::new(StatusResponse {
            header: Some(header(&tenant, state.revision)),
            version: ETCD_VERSION.to_string(),
            db_size: to_proto::count(state.db_size_bytes()),
            leader,
            raft_index: index,
            raft_term: tenant.raft_term(),
            raft_applied_index: index,
            errors,
            db_size_in_use: to_proto::count(state.db_in_use_bytes()),
            is_learner: tenant.is_learner(),
            storage_version: STORAGE_VERSION.to_string(),
            db_size_quota: tenant.quota_bytes(),
            downgrade_info: Some(DowngradeInfo::default()),
        }))
    }

    pub(crate) async fn defragment(
        &self,
        call: Call,
        _: DefragmentRequest,
    ) -> Result<Response<DefragmentResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        check_root(&tenant).await?;
        // All tenants share the files. Only the operator's tenant may have them rewritten, because
        // others could do so as often as they like. They would gain nothing by it: compacted data
        // does not count against their quota.
        if tenant.name() == DEFAULT_TENANT
            && let Err(cause) = tenant.purge().await?
        {
            return Err(Status::internal(format!("{NOT_REWRITTEN}: {cause}")));
        }
        Ok(Response::new(DefragmentResponse { header: None }))
    }

    pub(crate) async fn hash(&self, call: Call, _: HashRequest) -> Result<Response<HashResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        check_root(&tenant).await?;
        let hash = while_asked(&tenant, backup::hash).await?;
        Ok(Response::new(HashResponse { header: Some(header(&tenant, tenant.reader().revision())), hash }))
    }

    pub(crate) async fn hash_kv(&self, call: Call, request: HashKvRequest) -> Result<Response<HashKvResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        check_root(&tenant).await?;
        let HashKvRequest { revision } = request;
        let hash = while_asked(&tenant, move |reader, is_wanted| reader.hash_kv_while(revision, is_wanted)).await?;
        Ok(Response::new(HashKvResponse {
            header: Some(header(&tenant, hash.revision)),
            hash: hash.hash,
            compact_revision: hash.compact_revision,
            hash_revision: hash.hash_revision,
        }))
    }

    pub(crate) async fn snapshot(&self, call: Call, _: SnapshotRequest) -> Result<Response<SnapshotStream>, Status> {
        let tenant = self.context.tenant_of_any(&call)?;
        check_root(&tenant).await?;
        Ok(Response::new(snapshot::open(tenant).await?))
    }

    pub(crate) async fn move_leader(
        &self,
        call: Call,
        request: MoveLeaderRequest,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        self.context.check_operator(&tenant).await?;
        tracing::info!(tenant = tenant.name(), "move the leader");
        self.context.cell.move_leader(request.target_id).await?;
        Ok(Response::new(MoveLeaderResponse { header: None }))
    }

    pub(crate) async fn downgrade(
        &self,
        call: Call,
        _: DowngradeRequest,
    ) -> Result<Response<DowngradeResponse>, Status> {
        check_root(&self.context.tenant_of(&call)?).await?;
        Err(not_built("Downgrade"))
    }
}
