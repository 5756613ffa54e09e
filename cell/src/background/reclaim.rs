//! One step of a reclaim on the leader, which leaves alone what the backup does not have yet.

use std::sync::Weak;
use std::sync::atomic::Ordering;

use tenure_storage::limits::RECLAIM_ROWS_MAX;
use tenure_storage::{Command, LifeCommand, Refusal, Reply, TenantId};

use crate::error::CellError;
use crate::member::failure::for_tenant;
use crate::member::inner::Inner;
use crate::member::reclaim::RowsLeft;

/// Proposes a step, which stops at the backup's end.
pub(crate) async fn step(cell: Weak<Inner>, tenant: TenantId) -> Result<RowsLeft, CellError> {
    let cell = cell.upgrade().ok_or(CellError::Stopped)?;
    // Every member knows which tenants have rows left, because any may lead one day. Only the
    // leader proposes.
    if !cell.raft.status().is_leader {
        return Err(CellError::NoLeader);
    }

    // After a panic the tenant waits for its next compaction, because a failure pauses all tenants.
    for_tenant("reclaim", tenant, propose(&cell, tenant)).await.unwrap_or(Ok(RowsLeft::None))
}

async fn propose(cell: &Inner, tenant: TenantId) -> Result<RowsLeft, CellError> {
    let retention = &cell.retention;
    let reached = retention.reached.lock().remove(&tenant);
    let reader = cell.store.reader(tenant).ok_or(Refusal::TenantNotFound)?;
    // A step may be the command that ends members, and the replay may be about to stop the tenant.
    if !cell.is_set_up.load(Ordering::Acquire) {
        return Err(CellError::NoLeader);
    }
    if reader.profile().stopped_because().is_some() {
        return Ok(RowsLeft::None);
    }

    let until = if cell.store.timeline().is_backed_up() { retention.reclaimable(tenant) } else { i64::MAX };
    let command = match until {
        i64::MAX => Command::Reclaim { rows_max: RECLAIM_ROWS_MAX },
        _ => LifeCommand::Reclaim { until, rows_max: RECLAIM_ROWS_MAX }.into(),
    };
    if reached != Some(until) && cell.propose(tenant, command).await?.result? == (Reply::Reclaim { more: true }) {
        return Ok(RowsLeft::Some);
    }
    if until >= reader.state().compact_revision {
        return Ok(RowsLeft::None);
    }

    retention.reached.lock().insert(tenant, until);
    retention.wanted.notify_one();
    Ok(RowsLeft::ForBackup)
}
