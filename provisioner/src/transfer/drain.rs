//! Empties a cell: cordons it so that it gets no new tenants, and moves each that it has.

use std::collections::BTreeSet;

use futures::future::{join_all, try_join_all};
use futures::{StreamExt as _, stream};
use tenure_admin_api::v1 as api;

use super::error::TransferError;
use super::moves::forwarding::settle;
use super::moves::{Moved, complete, move_tenant};
use super::preflight::{MoveOptions, check};
use super::progress::{Progress, ProgressEvent, Reporter, Step, TransferNotice};
use crate::cells::{Cell, CellsError, Reached, place};
use crate::fleet::members::Members;
use crate::fleet::placement::{Order, PlaceError, PlacementChange, change, choose, has_left};
use crate::fleet::{CellClient, Residence};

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
    options: MoveOptions,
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
    change(from, PlacementChange { is_cordoned: Some(true), ..PlacementChange::default() }).await?;
    report.event(ProgressEvent::Ended);

    let mut staying = complete_moves(from, others, progress).await?;
    // Such a history would open in the drained cell, or find the tenant that it replaces gone.
    let restores = from.restores().await?.into_iter();
    staying.extend(restores.map(|restore| (restore.name.clone(), TransferError::Receiving(restore.name))));

    let mut tenants = from.tenants(api::ListTenantsRequest::default()).await?;
    tenants.retain(|tenant| can_leave(tenant) && staying.iter().all(|(name, _)| *name != tenant.name));
    let from = &*from;
    let leave = |tenant: api::Tenant| async move {
        let left = leave(from.clone(), others, to, &tenant, options, progress).await;
        progress.event(&tenant.name, ProgressEvent::Ended);
        left.err().map(|error| (tenant.name, error))
    };
    let failed: Vec<_> = stream::iter(tenants).map(leave).buffer_unordered(TENANTS_TOGETHER).collect().await;
    staying.extend(failed.into_iter().flatten());

    let left = from.clone().tenants(api::ListTenantsRequest::default()).await?;
    let left: Vec<_> = left.into_iter().filter(has_left).map(|tenant| tenant.name).collect();
    settle(&fleet_of(from, others).await, &left, progress).await;

    report.step(Step::Count).await;
    let mut drained = Drained { left: Vec::new(), staying };
    count(&from.cell, &mut drained).await?;
    Ok(drained)
}

/// Returns the cells that answer.
async fn fleet_of(from: &CellClient, others: &[Cell]) -> Vec<CellClient> {
    let answers = join_all(others.iter().map(|cell| CellClient::connect(cell, None, from.retry))).await;
    answers.into_iter().flatten().chain([from.clone()]).collect()
}

/// Completes the moves out of the cell and into it that ended before their last step. Returns the
/// tenants that may be the cell's although it does not serve them yet.
async fn complete_moves(
    from: &mut CellClient,
    others: &[Cell],
    progress: &dyn Progress,
) -> Result<Vec<(String, TransferError)>, TransferError> {
    let mut away = from.tenants(api::ListTenantsRequest::default()).await?;
    away.retain(|tenant| !Residence::of(tenant).is_served());
    if away.is_empty() {
        return Ok(Vec::new());
    }

    let mut fleet = fleet_of(from, others).await;
    let mut served = BTreeSet::new();
    for cell in &mut fleet {
        let all = cell.tenants(api::ListTenantsRequest::default()).await?;
        served.extend(all.into_iter().filter(|tenant| Residence::of(tenant).is_served()).map(|tenant| tenant.name));
    }

    let mut unfinished = Vec::new();
    for tenant in away.into_iter().filter(|tenant| !served.contains(&tenant.name)) {
        let is_served = fleet.len() > others.len() && complete(&mut fleet, &tenant.name, progress).await?.is_some();
        progress.event(&tenant.name, ProgressEvent::Ended);
        if !is_served && !has_left(&tenant) {
            unfinished.push((tenant.name, TransferError::Awaited));
        }
    }
    Ok(unfinished)
}

async fn leave(
    mut from: CellClient,
    others: &[Cell],
    to: Option<&Cell>,
    tenant: &api::Tenant,
    options: MoveOptions,
    progress: &dyn Progress,
) -> Result<(), TransferError> {
    // The cells are asked for each tenant, because the ones before have filled them.
    let cells = reach(to.map_or(others, std::slice::from_ref)).await?;
    let mut to = destination(&mut from, cells, to.is_some(), tenant, options).await?;

    let Moved { pause, .. } = move_tenant(&mut from, &mut to, tenant, options, progress).await?;
    let moved = TransferNotice::Moved { tenant: tenant.name.clone(), cell: to.cell.name.clone(), pause };
    Reporter(progress, &tenant.name).notice(moved);
    Ok(())
}

/// Returns each tenant that [`drain`] would move, with its new cell or why it would stay. Changes
/// nothing.
pub async fn plan(
    from: &mut CellClient,
    others: &[Cell],
    to: Option<&Cell>,
    options: MoveOptions,
) -> Result<Vec<(api::Tenant, Result<String, TransferError>)>, TransferError> {
    let mut cells = reach(to.map_or(others, std::slice::from_ref)).await?;
    let tenants = from.tenants(api::ListTenantsRequest::default()).await?;

    let mut plan = Vec::new();
    for tenant in tenants.into_iter().filter(can_leave) {
        let chosen = destination(from, cells.clone(), to.is_some(), &tenant, options).await;
        let chosen = chosen.map(|to| to.cell.name.clone());

        let bytes = tenant.usage.as_ref().map_or(0, |of| of.stored_bytes);
        for Reached { status, .. } in cells.iter_mut().filter(|of| chosen.as_ref().ok() == Some(&of.cell.name)) {
            status.tenants += 1;
            status.stored_bytes += bytes;
            status.disk_free_bytes = status.disk_free_bytes.saturating_sub(bytes);
        }
        plan.push((tenant, chosen));
    }
    Ok(plan)
}

async fn reach(cells: &[Cell]) -> Result<Vec<Reached>, CellsError> {
    try_join_all(cells.iter().map(Cell::reach)).await
}

/// Chooses the cell that gets a tenant. One that `is_named` takes it although it is cordoned.
async fn destination(
    from: &mut CellClient,
    cells: Vec<Reached>,
    is_named: bool,
    tenant: &api::Tenant,
    options: MoveOptions,
) -> Result<CellClient, TransferError> {
    place(cells.clone())?;

    let retry = from.retry;
    let client = |cell: Reached| {
        let mut cell = CellClient::from(cell);
        cell.retry = retry;
        cell
    };

    let mut fit = Vec::new();
    let mut begun = Vec::new();
    let mut unfit = Vec::new();
    for mut cell in cells {
        match check(from, &mut client(cell.clone()), tenant, options).await {
            Ok(()) if is_named => return Ok(client(cell)),
            Ok(()) if cell.restores().await?.iter().any(|restore| restore.name == tenant.name) => begun.push(cell),
            Ok(()) if cell.tenant(&tenant.name).await?.is_some_and(|copy| Residence::of(&copy).is_arriving()) => {
                begun.push(cell)
            }
            Ok(()) => fit.push(cell),
            Err(error) if is_named || error.status().is_some() => return Err(error),
            Err(error) => unfit.push(error.to_string()),
        }
    }

    // An interrupted move goes on where it began.
    for cells in [begun, fit] {
        match choose(cells, Order::FewestBytes).await {
            Ok(cell) => return Ok(client(cell)),
            Err(PlaceError::Closed(reasons)) => unfit.extend(reasons),
            Err(error) => return Err(error.into()),
        }
    }
    Err(PlaceError::Closed(unfit).into())
}

fn can_leave(tenant: &api::Tenant) -> bool {
    Residence::of(tenant).is_served() && tenant.name != "default"
}

/// Adds the tenants that have left, with their connections at all members, and those that are new.
async fn count(cell: &Cell, Drained { left, staying }: &mut Drained) -> Result<(), CellsError> {
    for tenant in Members::of(cell).await?.tenants().await? {
        let residence = Residence::of(&tenant);
        let api::Tenant { name, usage, .. } = tenant;
        if !residence.is_served() {
            let served_by = residence.proxied_to().to_vec();
            left.push(Left { connections: usage.unwrap_or_default().connections, name, served_by });
        } else if name != "default" && staying.iter().all(|(of, _)| *of != name) {
            staying.push((name, TransferError::Newcomer));
        }
    }
    Ok(())
}
