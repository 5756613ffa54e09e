//! What is done before a `Tenant` goes. Kubernetes deletes its Secret afterwards.

use kube::runtime::events::EventType;
use tenure_admin_api::v1 as api;

use super::{kamaji, placement};
use crate::api::tenant::{DeletionPolicy, TenantObject, TenantObjectStatus};
use crate::context::Operator;
use crate::problem::Problem;

pub(super) async fn clean_up(
    operator: &Operator,
    object: &TenantObject,
    status: &TenantObjectStatus,
) -> Result<(), Problem> {
    let Some(cell) = &status.cell else { return Ok(()) };
    if object.spec.kamaji.is_some() {
        kamaji::withdraw(operator, object).await?;
    }
    let name = object.name_in_cell();
    let (reason, message) = match object.spec.deletion_policy {
        DeletionPolicy::Delete => {
            delete(operator, object, status).await.map_err(|problem| {
                Problem::new(problem.reason, problem.message + "; with deletionPolicy Keep the object goes at once")
            })?;
            ("Deleted", format!("deleted {name} and its data"))
        }
        DeletionPolicy::Keep => {
            // Half a copy is of no use. A cell that is gone must not hold the object back.
            if status.name_in_cell.is_none()
                && let Ok(mut link) = operator.link(cell).await
            {
                link.client.cancel_restore(api::CancelRestoreRequest { name: name.clone() }).await?;
            }
            ("Kept", format!("Cell {cell} keeps the data as {name}"))
        }
    };
    operator.event(object, EventType::Normal, reason, &message).await;
    Ok(())
}

async fn delete(operator: &Operator, object: &TenantObject, status: &TenantObjectStatus) -> Result<(), Problem> {
    let (mut link, name) = (placement::cell_of(operator, object, status).await?, object.name_in_cell());
    link.client.cancel_restore(api::CancelRestoreRequest { name: name.clone() }).await?;
    if let Some(tenant) = link.tenant(&name).await? {
        let id = Some(placement::check_served(tenant)?.id);
        link.client.delete_tenant(api::DeleteTenantRequest { name, id }).await?;
    }
    Ok(())
}
