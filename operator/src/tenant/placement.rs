//! Which cell has a tenant, or gets it.

use kube::ResourceExt as _;
use kube::api::ListParams;
use kube::core::Selector;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::placement::{self, Order, PlaceError};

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
            match current(operator, &name).await {
                Ok(link) => open.push((**link).clone()),
                Err(problem) => closed.push(problem.message),
            }
        }
    }
    match placement::choose(open, Order::FewestTenants).await {
        Ok(chosen) => return operator.link(&chosen.cell.name).await,
        Err(PlaceError::Cell(error)) => return Err(error.into()),
        Err(PlaceError::Closed(reasons)) => closed.extend(reasons),
    }
    if closed.is_empty() {
        closed.push("no Cell matches: create one, or change cellSelector".to_string());
    }
    Err(Problem::new("NoCell", closed.join("; ")))
}

/// Connects to a shared cell, and reads how full it is now.
async fn current(operator: &Operator, name: &str) -> Result<CellLink, Problem> {
    let mut link = operator.link(name).await?;
    check_shared(&link)?;
    link.refresh().await?;
    Ok(link)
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
