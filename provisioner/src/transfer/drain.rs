//! The command that empties a cell.

use anyhow::{Context as _, bail};
use futures::{StreamExt as _, stream};
use indicatif::MultiProgress;
use serde_json::{Value, json};
use tenure_admin_api::v1 as api;
use tenure_provisioner::cells::{Cell, Reached, place};
use tenure_provisioner::output::{self, Format};

use super::{Moved, move_tenant};
use crate::commands::print::print_as;
use crate::commands::restore::bar;
use crate::target::Target;

/// Tenants that move at the same time.
const TENANTS_TOGETHER: usize = 2;

/// A tenant that the cell has, or had.
struct Left {
    name: String,
    served_by: Vec<String>,
    /// Connections of its clients that this cell still passes on.
    connections: u64,
}

/// Moves all tenants of a cell to another one, or each to the least loaded. Then shows which
/// clients still come here.
pub(crate) async fn drain(target: &Target, format: Format, name: &str, to_cell: Option<&str>) -> anyhow::Result<()> {
    let cells = target.known_cells()?;
    let from = cells.named(name)?.reach().await?;
    let others: Vec<Cell> = match to_cell {
        Some(to_cell) => vec![cells.named(to_cell)?.clone()],
        None => cells.cells.iter().filter(|cell| cell.name != name).cloned().collect(),
    };
    let tenants: Vec<api::Tenant> = tenants_of(from.clone()).await?;
    let tenants = tenants.into_iter().filter(|tenant| !tenant.is_elsewhere && tenant.name != "default");
    let bars = MultiProgress::new();
    let moving = stream::iter(tenants).map(|tenant| {
        let (mut from, others, bar) = (from.clone(), &others, bars.add(bar()));
        async move {
            let name = tenant.name.clone();
            let moved = async {
                // Asked for each tenant, because the ones before have filled the cells.
                let mut reached = Vec::new();
                for cell in others {
                    reached.push(cell.reach().await?);
                }
                let mut to: Reached = place(reached)?;
                let Moved { pause, .. } = move_tenant(&mut from, &mut to, &tenant, &bar).await?;
                eprintln!(
                    "tenurectl: {name:?} is served by {:?}; its writes waited {} ms",
                    to.cell.name,
                    pause.as_millis()
                );
                anyhow::Ok(())
            };
            let moved = moved.await;
            bar.finish_and_clear();
            moved.with_context(|| format!("move {name:?}"))
        }
    });
    let moved: Vec<anyhow::Result<()>> = moving.buffer_unordered(TENANTS_TOGETHER).collect().await;
    let errors: Vec<String> = moved.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();

    let left = left_in(cells.named(name)?).await?;
    let row = |of: &Left| vec![name.to_string(), of.name.clone(), of.served_by.join(","), of.connections.to_string()];
    let data = |of: &Left| json!({ "name": of.name, "served_by": of.served_by, "connections": of.connections });
    print_as(
        format,
        || {
            output::table(
                &["CELL", "TENANT", "SERVED BY", "CONNECTIONS HERE"],
                &left.iter().map(row).collect::<Vec<_>>(),
            )
        },
        || json!({ "cell": name, "tenants": Value::Array(left.iter().map(data).collect()) }),
    )?;
    if !errors.is_empty() {
        bail!("{} tenants stay, and the same command goes on: {}", errors.len(), errors.join("; "));
    }
    match left.iter().map(|of| of.connections).sum::<u64>() {
        0 => eprintln!("tenurectl: nobody uses cell {name:?} any more"),
        some => eprintln!(
            "tenurectl: {some} connections still come through cell {name:?}: give those clients new credentials"
        ),
    }
    Ok(())
}

async fn tenants_of(mut cell: Reached) -> anyhow::Result<Vec<api::Tenant>> {
    Ok(cell.tenants(api::ListTenantsRequest::default()).await?)
}

/// Returns the tenants that have left the cell, with their connections at all of its members.
async fn left_in(cell: &Cell) -> anyhow::Result<Vec<Left>> {
    let mut left: Vec<Left> = Vec::new();
    for endpoint in &cell.endpoints {
        // Connections to a member that is down are none.
        let Ok(member) = (Cell { endpoints: vec![endpoint.clone()], ..cell.clone() }).reach().await else { continue };
        for tenant in tenants_of(member).await?.into_iter().filter(|tenant| tenant.is_elsewhere) {
            let connections = tenant.usage.as_ref().map_or(0, |usage| usage.connections);
            match left.iter_mut().find(|known| known.name == tenant.name) {
                Some(known) => known.connections += connections,
                None => left.push(Left { name: tenant.name, served_by: tenant.served_by, connections }),
            }
        }
    }
    Ok(left)
}
