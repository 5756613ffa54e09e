//! One step of a reclaim on the leader, which leaves alone what the backup does not have yet.

use std::sync::atomic::Ordering;

use tenure_storage::limits::RECLAIM_ROWS_MAX;
use tenure_storage::{Command, LifeCommand, Refusal, Reply, TenantId};

use crate::error::CellError;
use crate::member::failure::for_tenant;
use crate::member::inner::Inner;

/// Proposes `command`, or a step that stops at the backup's end.
pub(crate) async fn step(cell: &Inner, tenant: TenantId, command: Command) -> Result<Reply, CellError> {
    // After a panic the tenant waits for its next compaction, because a failure pauses all tenants.
    for_tenant("reclaim", tenant, propose(cell, tenant, command)).await.unwrap_or(Ok(Reply::Reclaim { more: false }))
}

async fn propose(cell: &Inner, tenant: TenantId, command: Command) -> Result<Reply, CellError> {
    let retention = &cell.retention;
    let reached = retention.reached.lock().remove(&tenant);
    let reader = cell.store.reader(tenant).ok_or(Refusal::TenantNotFound)?;
    // A step may be the command that ends members, and the replay may be about to stop the tenant.
    if !cell.is_set_up.load(Ordering::Acquire) {
        return Err(CellError::NoLeader);
    }
    if reader.profile().stopped_because().is_some() {
        return Ok(Reply::Reclaim { more: false });
    }
    let until = if cell.store.timeline().is_backed_up() { retention.reclaimable(tenant) } else { i64::MAX };
    let command =
        if until == i64::MAX { command } else { LifeCommand::Reclaim { until, rows_max: RECLAIM_ROWS_MAX }.into() };
    let more = reached != Some(until) && cell.propose(tenant, command).await?.result? == Reply::Reclaim { more: true };
    let state = reader.state();
    let waits = !more && until < state.compact_revision;
    if waits {
        retention.reached.lock().insert(tenant, until);
        retention.wanted.notify_one();
    }
    Ok(Reply::Reclaim { more: more || waits })
}
