//! Commands that move tenants to another cell while they serve.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use serde_json::{Value, json};
use tenure_provisioner::cells::{Cell, CellsError};
use tenure_provisioner::fleet::CellClient;
use tenure_provisioner::fleet::placement::how_to_open;
use tenure_provisioner::output::{self, Format};
use tenure_provisioner::transfer::drain::{self, Drained, Left};
use tenure_provisioner::transfer::moves::{Moved, complete, move_tenant};

use crate::commands::print::{print_as, print_tenant, warn_of_quota};
use crate::commands::terminal::Terminal;
use crate::target::Target;

pub(super) async fn run(target: &Target, format: Format, name: &str, to_cell: &str) -> anyhow::Result<()> {
    let mut to = CellClient::from(target.known_cells()?.named(to_cell)?.reach().await?);
    let mut found = target.tenant(name).await;
    // No cell serves a tenant whose move ended before its last step.
    if found.as_ref().map_or_else(is_in_several, |(_, tenant)| tenant.is_elsewhere) {
        let mut fleet = Vec::new();
        for cell in target.known_cells()?.cells {
            fleet.push(CellClient::from(cell.reach().await?));
        }
        if let Some((at, tenant)) = complete(&mut fleet, name, &Terminal::default()).await? {
            found = Ok(((*fleet[at]).clone(), tenant));
        }
    }
    let (from, tenant) = found?;
    let old = from.cell.name.clone();
    if old == to_cell {
        eprintln!("tenurectl: {name:?} is in cell {to_cell:?} already");
        return print_tenant(format, &to.cell, Some(tenant));
    }
    let moved = move_tenant(&mut from.into(), &mut to, &tenant, &Terminal::default()).await;
    let Moved { tenant, pause } = moved.with_context(|| format!("move {name:?} to {to_cell:?}"))?;
    warn_of_quota(&tenant);
    eprintln!(
        "tenurectl: {name:?} is served by {to_cell:?}; its writes waited {} ms. Cell {old:?} passes its clients on until they have \
         new credentials: tenurectl tenant credentials {name} --out DIR, with a new DIR, then restart them with its flags",
        pause.as_millis()
    );
    print_tenant(format, &to.cell, Some(tenant))
}

fn is_in_several(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(CellsError::TenantInSeveral { .. }))
}

/// Moves all tenants out of a cell. Then shows which clients still come to it.
pub(super) async fn drain(target: &Target, format: Format, name: &str, to_cell: Option<&str>) -> anyhow::Result<()> {
    let cells = target.known_cells()?;
    let mut from = CellClient::from(cells.named(name)?.reach().await?);
    let others: Vec<Cell> = cells.cells.iter().filter(|cell| cell.name != name).cloned().collect();
    let to = to_cell.map(|to_cell| cells.named(to_cell)).transpose()?;
    let Drained { left, staying } = drain::drain(&mut from, &others, to, &Terminal::default()).await?;
    eprintln!("tenurectl: no new tenant is placed in cell {name:?}, until {}", how_to_open(name));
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
    let mut by_reason: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (tenant, error) in &staying {
        by_reason.entry(error.to_string()).or_default().push(format!("{tenant:?}"));
    }
    let errors: Vec<_> = by_reason.iter().map(|(why, tenants)| format!("move {}: {why}", tenants.join(", "))).collect();
    if !errors.is_empty() {
        bail!("{} tenants stay, and the same command goes on: {}", staying.len(), errors.join("; "));
    }
    match left.iter().map(|of| of.connections).sum::<u64>() {
        0 => eprintln!("tenurectl: nobody uses cell {name:?} any more"),
        some => eprintln!(
            "tenurectl: {some} connections still come through cell {name:?}: give those clients new credentials"
        ),
    }
    Ok(())
}
