//! Which cell has a tenant, and which gets a new one.

use tenure_admin_api::v1 as api;

use super::cell::Reached;
use super::client::CellClient;
use super::error::{CellsError, FailureKind};
use super::member_problems::{DiskRoom, MemberProblems};
use super::residence::Residence;
use super::retry::retry;
use crate::output::shell_word;

/// Label of the tenant `default` in a cell that is cordoned. The label is replicated, so every
/// administrator and the operator see it, whatever version the cell runs.
pub const UNSCHEDULABLE_LABEL: &str = "tenure.dev/unschedulable";

/// Labels of the same tenant with the cell's capacity.
pub(super) const TENANTS_LABEL: &str = "tenure.dev/capacity-tenants";
pub(super) const STORED_BYTES_LABEL: &str = "tenure.dev/capacity-stored-bytes";

/// Whether new tenants are placed in a cell, and up to which load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CellPlacement {
    pub is_cordoned: bool,
    /// See [`hosted`].
    pub tenants: Option<u64>,
    pub stored_bytes: Option<u64>,
}

/// A change of a [`CellPlacement`]. `None` leaves a field as it is, and 0 removes a capacity.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlacementChange {
    pub is_cordoned: Option<bool>,
    pub tenants: Option<u64>,
    pub stored_bytes: Option<u64>,
}

impl CellPlacement {
    pub(super) fn of(default: Option<api::Tenant>) -> Self {
        let labels = default.unwrap_or_default().labels;
        let number = |label: &str| tenure_units::size(labels.get(label)?);
        let is_cordoned = labels.contains_key(UNSCHEDULABLE_LABEL);
        CellPlacement { is_cordoned, tenants: number(TENANTS_LABEL), stored_bytes: number(STORED_BYTES_LABEL) }
    }

    /// Returns why a cell with this placement gets no new tenant.
    pub fn why_closed(self, cell: &Reached) -> Option<String> {
        let name = &cell.cell.name;
        if !has_room(cell) {
            Some(format!("Cell {name} is full"))
        } else if self.is_cordoned {
            Some(format!("Cell {name} is cordoned, until {}", how_to_open(name)))
        } else if self.is_reached_by(&cell.status) {
            Some(format!("Cell {name} is at its capacity: see tenurectl cell capacity {}", shell_word(name)))
        } else {
            None
        }
    }

    pub(super) fn is_reached_by(self, cell: &api::GetCellResponse) -> bool {
        self.tenants.is_some_and(|most| hosted(cell) >= most)
            || self.stored_bytes.is_some_and(|most| cell.stored_bytes >= most)
    }
}

/// Returns the number of a cell's tenants, without `default` and without forwarding records.
pub fn hosted(cell: &api::GetCellResponse) -> u64 {
    cell.tenants.saturating_sub(cell.forwarded_tenants).saturating_sub(1)
}

/// Changes where new tenants are placed, and returns what holds for the cell now.
///
/// # Errors
/// [`CellsError::Call`].
pub async fn change(cell: &mut CellClient, wanted: PlacementChange) -> Result<CellPlacement, CellsError> {
    let mut request = api::UpdateTenantRequest { name: "default".to_string(), ..Default::default() };
    let mark = |is_set: bool| if is_set { Some("true".to_string()) } else { None };
    let capacity = |most: u64| if most > 0 { Some(most.to_string()) } else { None };
    for (label, value) in [
        (UNSCHEDULABLE_LABEL, wanted.is_cordoned.map(mark)),
        (TENANTS_LABEL, wanted.tenants.map(capacity)),
        (STORED_BYTES_LABEL, wanted.stored_bytes.map(capacity)),
    ] {
        match value {
            Some(Some(value)) => _ = request.labels.insert(label.to_string(), value),
            Some(None) => request.remove_labels.push(label.to_string()),
            None => {}
        }
    }

    // A read-only administrator may look.
    if request.labels.is_empty() && request.remove_labels.is_empty() {
        return Ok(CellPlacement::of(retry!(cell, cell.tenant("default").await)?));
    }
    Ok(CellPlacement::of(retry!(cell.update_tenant(request.clone()))?.tenant))
}

/// How full a cell is.
#[derive(Clone, Copy, Debug, Default)]
pub struct CellLoad {
    tenants: u64,
    stored_bytes: u64,
}

impl CellLoad {
    pub fn of(cell: &api::GetCellResponse) -> Self {
        CellLoad { tenants: hosted(cell), stored_bytes: cell.stored_bytes }
    }
}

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

impl PlaceError {
    pub fn kind(&self) -> FailureKind {
        match self {
            PlaceError::Cell(error) => error.kind(),
            PlaceError::Closed(_) => FailureKind::Conflict,
        }
    }
}

/// Returns the least loaded cell that is neither full nor cordoned. Cells with room on their disks
/// come first, and among those the cells with a backup.
///
/// # Errors
/// [`PlaceError`].
pub async fn choose(cells: Vec<Reached>, order: Order) -> Result<Reached, PlaceError> {
    let mut open = Vec::new();
    let mut closed = Vec::new();
    for mut cell in cells {
        if let Some(why) = CellPlacement::of(cell.tenant("default").await?).why_closed(&cell) {
            closed.push(why);
            continue;
        }
        match disk_room(&mut cell).await? {
            DiskRoom::None => closed.push(why_without_room(&cell.cell.name)),
            room @ (DiskRoom::Enough | DiskRoom::Little) => open.push((room, cell)),
        }
    }

    let open = Vec::from_iter(with_room_if_any(open, |(room, _)| *room).into_iter().map(|(_, cell)| cell));
    let mut candidates = Vec::new();
    let has_choice = open.len() > 1;
    for mut cell in open {
        candidates.push((has_choice && lacks_backup(&mut cell).await, cell));
    }
    let preferred = with_backup_if_any(candidates, |(lacks_backup, _)| *lacks_backup);
    let chosen = least_loaded(preferred, order, |(_, cell)| CellLoad::of(&cell.status));
    chosen.map(|(_, cell)| cell).ok_or(PlaceError::Closed(closed))
}

/// Internal. Asks a cell how much room its disks have.
///
/// # Errors
/// [`CellsError::Call`].
#[doc(hidden)]
pub async fn disk_room(cell: &mut Reached) -> Result<DiskRoom, CellsError> {
    let problems = MemberProblems::ask(&mut cell.client).await;
    Ok(problems.map_err(|status| cell.cell.call_error(status))?.disk_room())
}

/// Internal. Returns why a cell with [`DiskRoom::None`] gets no new tenant.
#[doc(hidden)]
pub fn why_without_room(cell: &str) -> String {
    format!("Cell {cell} refuses writes, because its disks are full: see docs/operations/disk-full.md")
}

/// Internal. Returns the cells whose disks have enough room, or else all.
#[doc(hidden)]
pub fn with_room_if_any<T>(cells: Vec<T>, room_of: impl Fn(&T) -> DiskRoom) -> Vec<T> {
    let (with, without): (Vec<T>, Vec<T>) = cells.into_iter().partition(|cell| room_of(cell) == DiskRoom::Enough);
    if with.is_empty() { without } else { with }
}

/// A member that cannot tell is given the benefit of the doubt.
async fn lacks_backup(cell: &mut Reached) -> bool {
    let report = cell.client.get_member_report(api::GetMemberReportRequest {}).await;
    report.is_ok_and(|report| report.get_ref().backup_key_ids.is_empty())
}

/// Internal. Returns the cells that keep a backup, or else all.
#[doc(hidden)]
pub fn with_backup_if_any<T>(cells: Vec<T>, lacks_backup: impl Fn(&T) -> bool) -> Vec<T> {
    let (without, with): (Vec<T>, Vec<T>) = cells.into_iter().partition(lacks_backup);
    if with.is_empty() { without } else { with }
}

/// Returns the cell that gets a tenant, of those that would take it. Among equals that is the
/// first. `tenurectl` and the operator both decide by this function.
pub fn least_loaded<T>(cells: Vec<T>, order: Order, load_of: impl Fn(&T) -> CellLoad) -> Option<T> {
    cells.into_iter().min_by_key(|cell| {
        let CellLoad { tenants, stored_bytes } = load_of(cell);
        match order {
            Order::FewestBytes => (stored_bytes, tenants),
            Order::FewestTenants => (tenants, stored_bytes),
        }
    })
}

/// Returns the command after which a cordoned cell takes new tenants again.
pub fn how_to_open(cell: &str) -> String {
    format!("tenurectl cell uncordon {}", shell_word(cell))
}

/// Returns the cell with the fewest bytes that can take another tenant. It asks no cell, and so it
/// may return a cordoned one, which [`choose`] does not.
///
/// # Errors
/// [`CellsError::NoRoom`].
pub fn place(mut reached: Vec<Reached>) -> Result<Reached, CellsError> {
    reached.retain(has_room);
    least_loaded(reached, Order::FewestBytes, |cell| CellLoad::of(&cell.status)).ok_or(CellsError::NoRoom)
}

fn has_room(cell: &Reached) -> bool {
    cell.status.tenants < cell.status.tenants_max
}

/// Returns whether a cell has a tenant only to proxy its clients.
pub fn has_left(tenant: &api::Tenant) -> bool {
    Residence::of(tenant).has_left()
}

/// Returns whether one cell's tenant is the forwarding record or an unfinished copy of another's.
/// The time of the creation tells, because version 0.1.0 drops a UID on the way.
pub fn is_remnant_of(remnant: &api::Tenant, tenant: &api::Tenant) -> bool {
    !Residence::of(remnant).is_served()
        && (&remnant.name, remnant.created_at_ms) == (&tenant.name, tenant.created_at_ms)
}

/// Returns the tenant of that name and its cell, which must be one of `reached`.
///
/// # Errors
/// [`CellsError::NoTenant`], [`CellsError::TenantInSeveral`], and [`CellsError::Call`] if a call
/// fails for another reason than that.
pub async fn find(reached: Vec<Reached>, tenant: &str) -> Result<(Reached, api::Tenant), CellsError> {
    let mut found = Vec::new();
    for mut cell in reached {
        if let Some(held) = cell.tenant(tenant).await? {
            found.push((cell, held));
        }
    }

    // A tenant that has moved is also known where it was.
    if found.iter().any(|(_, tenant)| Residence::of(tenant).is_served()) {
        found.retain(|(_, tenant)| Residence::of(tenant).is_served());
    }
    if found.len() > 1 {
        let cells = found.iter().map(|(cell, _)| cell.cell.name.as_str()).collect::<Vec<_>>().join(", ");
        return Err(CellsError::TenantInSeveral { tenant: tenant.to_string(), cells });
    }
    found.pop().ok_or_else(|| CellsError::NoTenant(tenant.to_string()))
}
