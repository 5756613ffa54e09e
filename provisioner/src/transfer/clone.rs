//! Copies a tenant within its cell. A member makes the copy, and goes on if nobody waits for it.

use std::time::Duration;

use tenure_admin_api::v1 as api;

use super::error::TransferError;
use super::progress::{Progress, Reporter, Step, warn_of_sharing};
use super::writer::NewTenant;
use crate::fleet::{CellClient, retry};

pub const STEPS: [Step; 2] = [Step::Check, Step::Write];

/// Pause between two requests for how far the copy is.
const POLL_PERIOD: Duration = Duration::from_secs(1);

/// Copies `from` as it was at a revision, or as it is if that is 0. Waits until the copy is whole.
pub async fn clone_tenant(
    cell: &mut CellClient,
    from: &api::Tenant,
    at_revision: i64,
    new: NewTenant,
    progress: &dyn Progress,
) -> Result<api::Tenant, TransferError> {
    let NewTenant { name, limits, labels, replace } = new;
    let report = Reporter(progress, &name);
    let total = from.usage.as_ref().map_or(0, |usage| usage.stored_bytes);

    report.step(Step::Check).await;
    warn_of_sharing(cell, &name, progress).await;

    report.step(Step::Write).await;
    let mut asked = cell.clone();
    let request = api::CloneTenantRequest {
        from: from.name.clone(),
        name: name.clone(),
        at_revision,
        limits: Some(limits),
        labels,
        replace,
    };
    let copy = async {
        loop {
            if let Some(tenant) = retry!(cell.clone_tenant(request.clone()))?.tenant {
                return Ok(tenant);
            }
        }
    };

    let poll = async {
        loop {
            tokio::time::sleep(POLL_PERIOD).await;
            match asked.restores().await {
                Ok(all) => {
                    for restore in all.iter().filter(|restore| restore.name == name) {
                        report.bytes(restore.stored_bytes, total);
                    }
                }
                Err(_) => asked.reconnect().await,
            }
        }
    };

    tokio::select! {
        copied = copy => copied,
        never = poll => never,
    }
}
