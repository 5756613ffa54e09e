//! What a cell says of itself, as the status of its object.

use tenure_admin_api::v1 as api;

use crate::api::cell::{CellCapacity, CellObject, CellObjectStatus, ListedMember};
use crate::context::Operator;
use crate::link::CellLink;
use crate::problem::Problem;

/// Returns the members with their health, and fills the status.
pub(super) async fn ask(
    operator: &Operator,
    object: &CellObject,
    status: &mut CellObjectStatus,
) -> Result<api::GetCellResponse, Problem> {
    (status.leader, status.voters_up) = (None, None);
    status.members.iter_mut().for_each(|member| member.up = false);
    // The member has just served a linearizable read, so it knows every earlier change of members.
    let mut link = CellLink::open(&operator.own_api(), object).await?;
    let cell = link.client.get_cell_status(api::GetCellStatusRequest {}).await?.into_inner();

    let listed = |member: &api::get_cell_response::Member| ListedMember {
        name: member.name.clone(),
        id: format!("{:x}", member.id),
        learner: member.is_learner,
        up: member.health.as_ref().is_some_and(|health| health.is_up),
    };
    status.members = cell.members.iter().map(listed).collect();
    status.members.sort_by(|a, b| a.name.cmp(&b.name));
    let voters = status.members.iter().filter(|member| !member.learner);
    status.voters_up = Some(format!("{}/{}", voters.clone().filter(|member| member.up).count(), voters.count()));
    status.leader = cell.members.iter().find(|member| member.is_leader).map(|member| member.name.clone());
    status.version = Some(cell.version.clone());

    let [tenants, tenants_max, stored_bytes, free] =
        [cell.tenants, cell.tenants_max, cell.stored_bytes, cell.disk_free_bytes].map(u64::cast_signed);
    // Free space changes a little all the time, which is not worth a write.
    let known = status.capacity.as_ref().map(|capacity| capacity.disk_free_bytes);
    let disk_free_bytes = known.filter(|known| known.abs_diff(free) < cell.disk_free_bytes / 20).unwrap_or(free);
    status.capacity = Some(CellCapacity { tenants, tenants_max, stored_bytes, disk_free_bytes });
    Ok(cell)
}
