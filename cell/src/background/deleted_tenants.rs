//! Release of the space of deleted tenants.
//!
//! A cell that keeps a backup first keeps the tenant's rows, until the backup has its last changes.
//!
//! Each member has its engine release the space on its own disk, one tenant after the other. Once
//! that is done on the leader, the leader proposes to forget the tenant. Then nothing is known of
//! it any more, except that its id is not used again.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tenure_storage::{LifeCommand, Refusal, TenantCommand, TenantId};

use crate::error::CellError;
use crate::member::inner::Inner;
use crate::member::tenant_changes::TenantChanges;

/// Pause before this member checks again whether the tenant is forgotten, or whether it leads and
/// may propose that.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// A sweep of [`Inner::tenants`] looks at all of them. So it waits until it has one deletion for so
/// many.
const SWEPT_PER_DELETION: usize = 100;

/// Releases the space of deleted tenants on this member's disk, one after the other, for ever.
pub(crate) async fn clear(cell: Weak<Inner>, changes: Arc<TenantChanges>) {
    let mut unswept = 0;
    loop {
        let tenant = changes.next_deleted().await;
        let Some(for_disk) = cell.upgrade() else { return };

        unswept += 1;
        if unswept * SWEPT_PER_DELETION >= for_disk.tenants.read().len() {
            for_disk.tenants.write().retain(|_, parts| !parts.reader.is_deleted());
            unswept = 0;
        }

        if for_disk.store.is_retired(tenant).map_err(|fault| for_disk.report(fault)).unwrap_or(false) {
            // The tenant joins the queue again when its rows are dropped.
            tenure_tasks::spawn("release-tenant", release(cell.clone(), tenant));
            continue;
        }

        let compacting = Arc::clone(&for_disk.compacting).read_owned().await;
        let cleared = tenure_tasks::spawn_blocking("clear-tenant", move || {
            let cleared = for_disk.store.compact_tenant(tenant).map_err(|fault| for_disk.report(fault)).is_ok();
            drop(for_disk);
            drop(compacting);
            cleared
        });

        // A tenant that is not forgotten is cleared again at the next start.
        if matches!(cleared.await, Ok(true)) {
            tenure_tasks::spawn("forget-tenant", forget(cell.clone(), tenant));
        }
    }
}

/// Waits until the rows of a tenant are dropped. Proposes it if this member leads, and the backup
/// has the tenant's end.
async fn release(cell: Weak<Inner>, tenant: TenantId) {
    if let Some(cell) = cell.upgrade() {
        cell.retention.waiting_tenants.fetch_add(1, Ordering::Relaxed);
    }
    while let Some(cell) = cell.upgrade().filter(|cell| cell.store.is_retired(tenant).unwrap_or(false)) {
        if cell.raft.status().is_leader && cell.retention.may_release(tenant) {
            if let Err(error) = cell.propose(tenant, LifeCommand::Release.into()).await {
                tracing::debug!(%tenant, %error, "drop the rows of a deleted tenant");
            }
        } else {
            cell.retention.wanted.notify_one();
        }
        drop(cell);
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    if let Some(cell) = cell.upgrade() {
        cell.retention.waiting_tenants.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Waits until the tenant is forgotten. Proposes it if this member leads.
async fn forget(cell: Weak<Inner>, tenant: TenantId) {
    loop {
        {
            let Some(cell) = cell.upgrade() else { return };
            if !cell.store.is_deleted(tenant) {
                return;
            }
            if cell.raft.status().is_leader {
                match cell.change_tenant(tenant, TenantCommand::Forget).await {
                    Ok(_) | Err(CellError::Refused(Refusal::TenantNotFound) | CellError::Stopped) => return,
                    Err(error) => tracing::debug!(%tenant, %error, "forget a deleted tenant"),
                }
            }
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}
