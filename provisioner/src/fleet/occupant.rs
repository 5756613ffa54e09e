//! Internal. Refusals because of what a cell has under a tenant's name.

use tenure_admin_api::v1 as api;
use tenure_storage::profile::PROTECTED_LABEL;

use super::cell::Cell;
use super::error::CellsError;
use super::residence::Residence;
use crate::output;

/// Refuses a command that needs a tenant or its name, if only its forwarding record was found.
pub fn only_a_record(cell: &Cell, record: &api::Tenant) -> CellsError {
    let name = &record.name;
    let urls = Residence::of(record).proxied_to().join(",");
    let cell_name = output::shell_word(&cell.name);
    cell.call_error(tonic::Status::failed_precondition(format!(
        "the tenant is served by another cell, at {urls}: give the command there, or restore that cell if it is lost. \
         If the tenant is gone for good there, tenurectl tenant delete {name} --cell {cell_name} frees the name"
    )))
}

/// Refuses a protected tenant as its cell would, before anything is asked or planned.
pub fn check_unprotected(cell: &Cell, tenant: &api::Tenant) -> Result<(), CellsError> {
    if tenant.labels.contains_key(PROTECTED_LABEL) && Residence::of(tenant).is_served() {
        return Err(cell.call_error(tonic::Status::failed_precondition(tenure_admin_api::protected(&tenant.name))));
    }
    Ok(())
}
