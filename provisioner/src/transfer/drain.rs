//! Empties a cell: marks it so that it gets no new tenants, and moves each that it has.

use std::collections::BTreeSet;

use futures::future::join_all;
use futures::{StreamExt as _, stream};
use tenure_admin_api::v1 as api;

use super::error::TransferError;
use super::moves::{Moved, complete, move_tenant};
use super::progress::{Progress, ProgressEvent, Reporter, Step, TransferNotice};
use crate::cells::{Cell, CellsError, place};
use crate::fleet::placement::{Order, UNSCHEDULABLE_LABEL, choose};
use crate::fleet::{CellClient, retry};

/// The steps for the tenant `default`. The steps of all moves lie between them.
pub const STEPS: [Step; 2] = [Step::Mark, Step::Count];

/// Tenants that move at the same time.
const TENANTS_TOGETHER: usize = 2;

/// A cell after a drain.
#[derive(Debug, Default)]
pub struct Drained {
    pub left: Vec<Left>,
    /// The tenants that it still serves or is about to, each with the reason.
    pub staying: Vec<(String, TransferError)>,
}

/// A tenant that has left the cell.
#[derive(Debug)]
pub struct Left {
    pub name: String,
    pub served_by: Vec<String>,
    /// Connections of its clients that the cell's members still proxy.
    pub connections: u64,
}

/// Moves all tenants but `default` out of a cell: to `to`, also if that was drained before, or else
/// each to the least loaded of `others`, which are all other cells of the fleet.
pub async fn drain(
    from: &mut CellClient,
    others: &[Cell],
    to: Option<&Cell>,
    progress: &dyn Progress,
) -> Result<Drained, TransferError> {
    let report = Reporter(progress, "default");
    if let Some(cell) = to
        && let Ok(reached) = cell.reach().await
        && from.is_same_cell(&reached).await
    {
        return Err(TransferError::SameCell(from.cell.name.clone(), cell.name.clone()));
    }
    report.step(Step::Mark).await;
    let labels = [(UNSCHEDULABLE_LABEL.to_string(), "true".to_string())].into();
    let mark = api::UpdateTenantRequest { name: "default".to_string(), labels, ..Default::default() };
    retry!(from.update_tenant(mark.clone()))?;
    report.event(ProgressEvent::Ended);

    let mut staying = complete_moves(from, others, progress).await?;
    // Such a history would open in the drained cell, or find the tenant that it replaces gone.
    let restores = from.restores().await?.into_iter();
    staying.extend(restores.map(|restore| (restore.name.clone(), TransferError::Receiving(restore.name))));
    let mut tenants = from.tenants(api::ListTenantsRequest::default()).await?;
    tenants.retain(|of| !of.is_elsewhere && of.name != "default" && staying.iter().all(|(name, _)| *name != of.name));
    let from = &*from;
    let leave = |tenant: api::Tenant| async move {
        let left = leave(from.clone(), others, to, &tenant, progress).await;
        progress.event(&tenant.name, ProgressEvent::Ended);
        left.err().map(|error| (tenant.name, error))
    };
    let failed: Vec<_> = stream::iter(tenants).map(leave).buffer_unordered(TENANTS_TOGETHER).collect().await;
    staying.extend(failed.into_iter().flatten());

    report.step(Step::Count).await;
    let mut drained = Drained { left: Vec::new(), staying };
    count(&from.cell, &mut drained).await?;
    Ok(drained)
}

/// Completes the moves out of the cell and into it that ended before their last step. Returns the
/// tenants that may be the cell's although it does not serve them yet.
async fn complete_moves(
    from: &mut CellClient,
    others: &[Cell],
    progress: &dyn Progress,
) -> Result<Vec<(String, TransferError)>, TransferError> {
    let mut away = from.tenants(api::ListTenantsRequest::default()).await?;
    away.retain(|tenant| tenant.is_elsewhere);
    if away.is_empty() {
        return Ok(Vec::new());
    }
    let answers = join_all(others.iter().map(|cell| CellClient::connect(cell, None, from.retry))).await;
    let mut fleet: Vec<_> = answers.into_iter().flatten().chain([from.clone()]).collect();
    let (mut served, mut unfinished) = (BTreeSet::new(), Vec::new());
    for cell in &mut fleet {
        let all = cell.tenants(api::ListTenantsRequest::default()).await?;
        served.extend(all.into_iter().filter(|tenant| !tenant.is_elsewhere).map(|tenant| tenant.name));
    }
    for api::Tenant { name, served_by, .. } in away.into_iter().filter(|tenant| !served.contains(&tenant.name)) {
        let is_served = fleet.len() > others.len() && complete(&mut fleet, &name, progress).await?.is_some();
        progress.event(&name, ProgressEvent::Ended);
        if !is_served && served_by.is_empty() {
            unfinished.push((name, TransferError::Awaited));
        }
    }
    Ok(unfinished)
}

async fn leave(
    mut from: CellClient,
    others: &[Cell],
    to: Option<&Cell>,
    tenant: &api::Tenant,
    progress: &dyn Progress,
) -> Result<(), TransferError> {
    // The cells are asked for each tenant, because the ones before have filled them.
    let (mut reached, mut begun) = (Vec::new(), Vec::new());
    for cell in to.map_or(others, std::slice::from_ref) {
        let mut cell = cell.reach().await?;
        if cell.restores().await?.iter().any(|restore| restore.name == tenant.name) {
            begun.push(cell.clone());
        }
        reached.push(cell);
    }
    let least_loaded = place(reached.clone())?;
    // An interrupted move goes on where it began.
    let mut to = CellClient::from(match choose(begun, Order::FewestBytes).await {
        _ if to.is_some() => least_loaded,
        Ok(begun) => begun,
        Err(_) => choose(reached, Order::FewestBytes).await?,
    });
    to.retry = from.retry;
    let Moved { pause, .. } = move_tenant(&mut from, &mut to, tenant, progress).await?;
    let moved = TransferNotice::Moved { tenant: tenant.name.clone(), cell: to.cell.name.clone(), pause };
    Reporter(progress, &tenant.name).notice(moved);
    Ok(())
}

/// Adds the tenants that have left, with their connections at all members, and those that are new.
async fn count(cell: &Cell, Drained { left, staying }: &mut Drained) -> Result<(), CellsError> {
    for endpoint in &cell.endpoints {
        // Connections to a member that is down are none.
        let Ok(mut member) = (Cell { endpoints: vec![endpoint.clone()], ..cell.clone() }).reach().await else {
            continue;
        };
        for tenant in member.tenants(api::ListTenantsRequest::default()).await? {
            let connections = tenant.usage.as_ref().map_or(0, |usage| usage.connections);
            if let Some(known) = left.iter_mut().find(|known| known.name == tenant.name) {
                known.connections += connections;
            } else if tenant.is_elsewhere {
                left.push(Left { name: tenant.name, served_by: tenant.served_by, connections });
            } else if tenant.name != "default" && staying.iter().all(|(name, _)| *name != tenant.name) {
                staying.push((tenant.name, TransferError::Newcomer));
            }
        }
    }
    Ok(())
}
