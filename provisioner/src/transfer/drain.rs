//! Empties a cell: marks it so that it gets no new tenants, and moves each that it has.

use futures::{StreamExt as _, stream};
use tenure_admin_api::v1 as api;

use super::error::TransferError;
use super::moves::{Moved, is_decided, move_tenant, serve};
use super::progress::{Event, Notice, Progress, Reporter, Step};
use crate::cells::{Cell, CellsError, place};
use crate::fleet::placement::{Order, UNSCHEDULABLE_LABEL, choose};
use crate::fleet::{CellClient, retry};

/// The steps for the tenant `default`. The steps of all moves lie between them.
pub const STEPS: [Step; 2] = [Step::Mark, Step::Count];

/// Tenants that move at the same time.
const TENANTS_TOGETHER: usize = 2;

/// Where the tenants go.
#[derive(Clone, Copy)]
pub enum DrainTo<'a> {
    /// All to this cell, also if it was drained before.
    Cell(&'a Cell),
    /// Each to the least loaded of these.
    AnyOf(&'a [Cell]),
}

/// A cell after a drain.
#[derive(Debug, Default)]
pub struct Drained {
    pub left: Vec<Left>,
    /// The tenants that it still serves, each with the reason.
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

/// Moves all tenants but `default` out of a cell.
pub async fn drain(from: &mut CellClient, to: DrainTo<'_>, progress: &dyn Progress) -> Result<Drained, TransferError> {
    let report = Reporter(progress, "default");
    if let DrainTo::Cell(cell) = to
        && let Ok(reached) = cell.reach().await
        && from.is_same_cell(&reached).await
    {
        return Err(TransferError::SameCell(from.cell.name.clone(), cell.name.clone()));
    }
    report.step(Step::Mark).await;
    let labels = [(UNSCHEDULABLE_LABEL.to_string(), "true".to_string())].into();
    let mark = api::UpdateTenantRequest { name: "default".to_string(), labels, ..Default::default() };
    retry!(from.update_tenant(mark.clone()))?;
    report.event(Event::Ended);

    let tenants = from.tenants(api::ListTenantsRequest::default()).await?;
    let from = &*from;
    let leave = |tenant: api::Tenant| async move {
        let left = leave(from.clone(), to, &tenant, progress).await;
        progress.event(&tenant.name, Event::Ended);
        left.err().map(|error| (tenant.name, error))
    };
    let tenants = stream::iter(tenants.into_iter().filter(|tenant| tenant.name != "default").collect::<Vec<_>>());
    let failed: Vec<_> = tenants.map(leave).buffer_unordered(TENANTS_TOGETHER).collect().await;

    report.step(Step::Count).await;
    let mut drained = Drained { left: Vec::new(), staying: failed.into_iter().flatten().collect() };
    count(&from.cell, &mut drained).await?;
    Ok(drained)
}

async fn leave(
    mut from: CellClient,
    to: DrainTo<'_>,
    tenant: &api::Tenant,
    progress: &dyn Progress,
) -> Result<(), TransferError> {
    let (report, policy) = (Reporter(progress, &tenant.name), from.retry);
    let cells = match to {
        DrainTo::Cell(cell) => std::slice::from_ref(cell),
        DrainTo::AnyOf(cells) => cells,
    };
    // The cells are asked for each tenant, because the ones before have filled them.
    let (mut reached, mut begun) = (Vec::new(), None);
    for cell in cells {
        let mut cell = match CellClient::connect(cell, None, policy).await {
            Err(_) if tenant.is_elsewhere => continue,
            cell => cell.map_err(CellsError::from)?,
        };
        if is_decided(&from, &mut cell, tenant).await? {
            return Ok(serve(&mut cell, report).await.map(drop)?);
        }
        if !tenant.is_elsewhere && cell.restores().await?.iter().any(|restore| restore.name == tenant.name) {
            begun = Some((*cell).clone());
        }
        reached.push((*cell).clone());
    }
    if tenant.is_elsewhere {
        return Ok(());
    }
    let least_loaded = place(reached.clone())?;
    let mut to = CellClient::from(match to {
        DrainTo::Cell(_) => least_loaded,
        // An interrupted move goes on where it began, although that has made its cell fuller.
        DrainTo::AnyOf(_) => match choose(Vec::from_iter(begun), Order::FewestBytes).await {
            Ok(begun) => begun,
            Err(_) => choose(reached, Order::FewestBytes).await?,
        },
    });
    to.retry = policy;
    let Moved { pause, .. } = move_tenant(&mut from, &mut to, tenant, progress).await?;
    report.notice(Notice::Moved { tenant: tenant.name.clone(), cell: to.cell.name.clone(), pause });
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
