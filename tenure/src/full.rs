//! The ways out for a tenant that has reached its quota.
//!
//! A tenant that is alone in its cell keeps etcd's rule: it gets an alarm, and takes no put until
//! that is disarmed. Other tenants have headroom instead (docs/design/tenants.md, "Full tenants").

use tenure_cell::error::CellError;
use tenure_cell::{Cell, Tenant, TenantUpdate};
use tenure_storage::profile::WHEN_FULL_LABEL;
use tenure_storage::{AlarmKind, Command, Refusal};

use crate::error::{Error, ErrorKind, Result};
use crate::waits::saying_why;

pub(crate) async fn resume_writes(tenant: Tenant) -> Result<(), CellError> {
    tenant.read_barrier().await?;
    if tenant.is_deleted() {
        return Err(Refusal::TenantNotFound.into());
    }
    // The next write would reach the quota again while compacted history still counts.
    let reclaimed = tenant.reclaim(tenant.reader().state().compact_revision);
    let why = "resume_writes waits until the compacted history is in the backup and freed: see Tenure::backup_status";
    saying_why(reclaimed, || tracing::warn!(tenant = tenant.name(), "{why}")).await?;
    disarm(&tenant).await
}

/// Makes a write of a candidate. If etcd's rule refuses it, the tenant gets headroom, because the
/// candidate may be the controller that would clean up.
pub(crate) async fn with_headroom<T, F>(cell: &Cell, tenant: &Tenant, write: impl Fn() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    match write().await {
        Err(error) if error.kind() == ErrorKind::Exhausted => {}
        written => return written,
    }
    replace_alarm(cell, tenant).await.map_err(Error::of)?;
    write().await
}

/// Leaves a tenant alone whose administrator has asked for the alarm.
async fn replace_alarm(cell: &Cell, tenant: &Tenant) -> Result<(), CellError> {
    let wants_alarm = tenant.profile().labels.get(WHEN_FULL_LABEL).is_some_and(|rule| rule == "alarm");
    let has_alarm = tenant.reader().state().alarms.iter().any(|alarm| alarm.kind == AlarmKind::NOSPACE);
    if wants_alarm || !has_alarm {
        return Ok(());
    }

    tracing::warn!(tenant = tenant.name(), "the tenant is full, and gets {WHEN_FULL_LABEL}=heal for its election");
    let labels = vec![(WHEN_FULL_LABEL.to_string(), Some("heal".to_string()))];
    cell.update_tenant(tenant, TenantUpdate { limits: Vec::new(), labels }).await?;
    disarm(tenant).await
}

async fn disarm(tenant: &Tenant) -> Result<(), CellError> {
    for alarm in tenant.reader().state().alarms.iter().filter(|it| it.kind == AlarmKind::NOSPACE) {
        let disarm = Command::Alarm { activate: false, member_id: alarm.member_id, kind: alarm.kind };
        tenant.propose(disarm).await?.result?;
    }
    Ok(())
}
