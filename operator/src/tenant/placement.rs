//! Which cell has a tenant, or gets it.

use kube::ResourceExt as _;
use kube::api::ListParams;
use kube::core::Selector;
use tenure_admin_api::v1 as api;

use super::source::source_object;
use crate::api::cell::CellObject;
use crate::api::tenant::{TenantObject, TenantObjectStatus};
use crate::context::Operator;
use crate::link::CellLink;
use crate::problem::Problem;

/// Connects to the tenant's cell.
pub(super) async fn cell_of(
    operator: &Operator,
    object: &TenantObject,
    status: &TenantObjectStatus,
) -> Result<CellLink, Problem> {
    match (&status.cell, &object.spec.cell) {
        (Some(placed), Some(wanted)) if placed != wanted => {
            // A person has moved the tenant there, or restored it there.
            if let Ok(mut link) = operator.link(wanted).await
                && link.tenant(&object.name_in_cell()).await?.is_some_and(|tenant| !tenant.is_elsewhere)
            {
                return Ok(link);
            }
            operator.link(placed).await
        }
        (Some(cell), _) | (None, Some(cell)) => operator.link(cell).await,
        (None, None) => choose(operator, object).await,
    }
}

/// Returns the matching cell with the fewest tenants. For a copy only its source's cell matches.
async fn choose(operator: &Operator, object: &TenantObject) -> Result<CellLink, Problem> {
    let selector = Selector::try_from(object.spec.cell_selector.clone().unwrap_or_default());
    let selector = selector.map_err(|error| Problem::new("NoCell", format!("cellSelector: {error}")))?;
    let of_source = source_object(operator, object).await?.and_then(|source| source.status?.cell);
    let cells =
        operator.cluster_api::<CellObject>().list_metadata(&ListParams::default().labels_from(&selector)).await?;
    let (mut open, mut closed) = (Vec::new(), Vec::new());
    for cell in cells {
        let name = cell.name_any();
        if cell.metadata.deletion_timestamp.is_none() && of_source.as_ref().is_none_or(|wanted| *wanted == name) {
            match with_capacity(operator, &name).await {
                Ok(link) => open.push(link),
                Err(problem) => closed.push(problem.message),
            }
        }
    }
    if closed.is_empty() {
        closed.push("no Cell matches: create one, or change cellSelector".to_string());
    }
    let emptiest = open.into_iter().min_by_key(|link| (link.cell.tenants, link.cell.stored_bytes));
    emptiest.ok_or_else(|| Problem::new("NoCell", closed.join("; ")))
}

async fn with_capacity(operator: &Operator, name: &str) -> Result<CellLink, Problem> {
    let mut link = operator.link(name).await?;
    check_shared(&link)?;
    let cell = link.refresh().await?;
    if cell.tenants < cell.tenants_max { Ok(link) } else { Err(Problem::new("NoCell", format!("Cell {name} is full"))) }
}

/// Refuses a cell whose present clients a second tenant would shut out.
pub(super) fn check_shared(link: &CellLink) -> Result<(), Problem> {
    if link.access.is_shared {
        return Ok(());
    }
    let cell = &link.name;
    let message = format!(
        "a tenant in Cell {cell} would shut out certificates that name none: run tenurectl cell access --shared"
    );
    Err(Problem::new("CellNotShared", message))
}

/// Refuses a tenant that has moved on. The operator does not follow it unasked: a running
/// kube-apiserver would show the new cell's certificate to the old cell.
pub(super) fn check_served(tenant: api::Tenant) -> Result<api::Tenant, Problem> {
    if !tenant.is_elsewhere {
        return Ok(tenant);
    }
    let urls = tenant.served_by.join(",");
    Err(Problem::new("Moved", format!("{urls} serves the tenant: set spec.cell, then restart its kube-apiservers")))
}
