//! Which cell has a tenant, and which gets a new one.

use tenure_admin_api::v1 as api;

use super::cell::Reached;
use super::error::CellsError;

/// Label of the tenant `default` in a cell that is drained. The label is replicated, so every
/// administrator and the operator see it, whatever version the cell runs.
pub const UNSCHEDULABLE_LABEL: &str = "tenure.dev/unschedulable";

/// What makes one cell less loaded than another. The other figure decides between equals.
#[derive(Clone, Copy, Debug)]
pub enum Order {
    FewestBytes,
    FewestTenants,
}

/// Why a new tenant has no place.
#[derive(Debug, thiserror::Error)]
pub enum PlaceError {
    #[error(transparent)]
    Cell(#[from] CellsError),
    /// One reason for each cell.
    #[error("{}", .0.join("; "))]
    Closed(Vec<String>),
}

/// Returns the least loaded cell that is neither full nor drained.
///
/// # Errors
/// [`PlaceError`].
pub async fn choose(cells: Vec<Reached>, order: Order) -> Result<Reached, PlaceError> {
    let (mut open, mut closed) = (Vec::new(), Vec::new());
    for mut cell in cells {
        let name = cell.cell.name.clone();
        if !has_room(&cell) {
            closed.push(format!("Cell {name} is full"));
        } else if cell.tenant("default").await?.is_some_and(|own| own.labels.contains_key(UNSCHEDULABLE_LABEL)) {
            closed.push(format!("Cell {name} is drained, until {}", how_to_open(&name)));
        } else {
            open.push(cell);
        }
    }
    least_loaded(open, order).ok_or(PlaceError::Closed(closed))
}

/// Returns the command after which a drained cell takes new tenants again.
pub fn how_to_open(cell: &str) -> String {
    format!("tenurectl tenant labels default --cell {} {UNSCHEDULABLE_LABEL}-", crate::output::shell_word(cell))
}

/// Returns the cell with the fewest bytes that can take another tenant. It asks no cell, and so it
/// may return a drained one, which [`choose`] does not.
///
/// # Errors
/// [`CellsError::NoRoom`].
pub fn place(reached: Vec<Reached>) -> Result<Reached, CellsError> {
    least_loaded(reached, Order::FewestBytes).ok_or(CellsError::NoRoom)
}

fn has_room(cell: &Reached) -> bool {
    cell.status.tenants < cell.status.tenants_max
}

fn least_loaded(cells: Vec<Reached>, order: Order) -> Option<Reached> {
    cells.into_iter().filter(has_room).min_by_key(|Reached { status, .. }| match order {
        Order::FewestBytes => (status.stored_bytes, status.tenants),
        Order::FewestTenants => (status.tenants, status.stored_bytes),
    })
}

/// Returns the tenant of that name and its cell, which must be one of `reached`.
///
/// # Errors
/// [`CellsError::NoTenant`], [`CellsError::TenantInSeveral`], and [`CellsError::Call`] if a call
/// fails for another reason than that.
pub async fn find(reached: Vec<Reached>, tenant: &str) -> Result<(Reached, api::Tenant), CellsError> {
    let mut found = Vec::new();
    for mut cell in reached {
        found.extend(cell.tenant(tenant).await?.map(|tenant| (cell, tenant)));
    }
    // A tenant that has moved is also known where it was.
    if found.iter().any(|(_, tenant)| !tenant.is_elsewhere) {
        found.retain(|(_, tenant)| !tenant.is_elsewhere);
    }
    if found.len() > 1 {
        let cells = found.iter().map(|(cell, _)| cell.cell.name.as_str()).collect::<Vec<_>>().join(", ");
        return Err(CellsError::TenantInSeveral { tenant: tenant.to_string(), cells });
    }
    found.pop().ok_or_else(|| CellsError::NoTenant(tenant.to_string()))
}
