//! The controller of `Tenant`s.
//!
//! Life of a tenant:
//!
//! 1. The object gets its finalizer, and its status names a cell (`placement`). Only then is the
//!    tenant created, empty or as a copy (`source`). So no tenant is made in two cells, and none is
//!    forgotten.
//! 2. Each look sets right its state, limits and labels (`settings`), its Secret (`credentials`),
//!    and its DataStore (`kamaji`).
//! 3. When the object is deleted, its policy decides about the data (`deletion`).
//!
//! A tenant that has vanished is not created again: its control plane would take an empty store
//! for the truth.

mod credentials;
mod deletion;
mod kamaji;
mod placement;
mod settings;
mod source;

use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt as _;
use kube::core::PartialObjectMeta;
use kube::runtime::events::EventType;
use tenure_admin_api::v1 as api;

use crate::api::amount::limits_of;
use crate::api::tenant::{ReportedUsage, TenantObject, TenantObjectStatus};
use crate::context::{Operator, READY, has_finalizer, now_seconds, set_condition, set_finalizer, write_status};
use crate::link::CellLink;
use crate::problem::{Problem, UNREACHABLE};

/// Looks at one object. Returns the longest time until the next look.
pub(crate) async fn reconcile(
    operator: Arc<Operator>,
    seen: Arc<PartialObjectMeta<TenantObject>>,
) -> Result<Duration, Problem> {
    let objects = operator.api_beside::<TenantObject>(&*seen);
    let Some(mut object) = objects.get_opt(&seen.name_any()).await? else { return Ok(Duration::MAX) };
    let mut status = object.status.clone().unwrap_or_default();
    let outcome = if object.metadata.deletion_timestamp.is_none() {
        set_finalizer(&objects, &mut object, true).await?;
        match serve(&operator, &mut object, &mut status).await {
            // The loss of one member is no news for a tenant.
            Err(problem) if problem.reason == UNREACHABLE => {
                operator.links.forget(status.cell.as_deref().unwrap_or_default());
                serve(&operator, &mut object, &mut status).await
            }
            outcome => outcome,
        }
    } else if has_finalizer(&object)
        && let Err(problem) = deletion::clean_up(&operator, &object, &status).await
    {
        if problem.reason == kamaji::IN_USE && status.name_in_cell.is_some() {
            // The control plane still needs compactions. The condition tells of the deletion.
            let _ = serve(&operator, &mut object, &mut status).await;
        }
        Err(problem)
    } else {
        set_finalizer(&objects, &mut object, false).await?;
        return Ok(Duration::MAX);
    };
    let state = format!("{:?}", object.spec.state);
    operator.set_ready(&object, &mut status.conditions, outcome.as_ref().map(|()| state.as_str())).await;
    write_status(&objects, &mut object, &status).await?;
    outcome?;
    let renewal_seconds = status.renewal_time.map_or(i64::MAX, |time| time.0.as_second() - now_seconds());
    Ok(Duration::from_secs(renewal_seconds.max(1).unsigned_abs()))
}

async fn serve(operator: &Operator, object: &mut TenantObject, status: &mut TenantObjectStatus) -> Result<(), Problem> {
    let mut link = placement::cell_of(operator, object, status).await?;
    let tenant = find_or_create(operator, object, status, &mut link).await?;
    let usage = tenant.usage.clone().unwrap_or_default();
    let [keys, stored_bytes, leases] = [usage.keys, usage.stored_bytes, usage.leases].map(u64::cast_signed);
    status.usage = Some(ReportedUsage { keys, stored_bytes, leases, revision: usage.revision });

    // One failure must not hold up the others: a wrong limit would let the certificate expire.
    let settled = settings::settle(operator, object, &mut link, &tenant).await;
    let offered = match &object.spec.kamaji {
        None => credentials::write(operator, object, status, &mut link, &tenant, None).await,
        Some(offer) => {
            let compacted = kamaji::compact(offer, status, &mut link, &tenant).await;
            kamaji::offer(operator, object, status, &mut link, &tenant).await.and(compacted)
        }
    };
    settled.and(offered)?;

    let name = &tenant.name;
    if let Some(wanted) = object.spec.cell.as_ref().filter(|wanted| **wanted != link.name) {
        let message = format!("Cell {} has the tenant: run tenurectl tenant move {name} --to-cell {wanted}", link.name);
        return Err(Problem::new("NotMoved", message));
    }
    match usage.alarms.first() {
        Some(alarm) => {
            Err(Problem::new("Alarm", format!("{alarm}: end its cause, then run tenurectl tenant disarm {name}")))
        }
        None => Ok(()),
    }
}

async fn find_or_create(
    operator: &Operator,
    object: &mut TenantObject,
    status: &mut TenantObjectStatus,
    link: &mut CellLink,
) -> Result<api::Tenant, Problem> {
    let (name, objects) = (object.name_in_cell(), operator.api_beside(object));
    let tenant = match link.tenant(&name).await? {
        Some(tenant) => placement::check_served(tenant)?,
        None if status.name_in_cell.is_some() => {
            let message =
                format!("Cell {} has no tenant {name} any more: restore or create it with tenurectl", link.name);
            return Err(Problem::new("Lost", message));
        }
        None => {
            let limits = limits_of(&object.spec.limits)?;
            let origin = source::find(operator, object, link).await?;
            placement::check_shared(link)?;
            status.cell = Some(link.name.clone());
            if status.conditions.is_empty() {
                set_condition(object, &mut status.conditions, (READY, false), "Creating", "the tenant is being made");
            }
            write_status(&objects, object, status).await?;
            let tenant = source::create(object, link, origin, limits).await?;
            operator
                .event(object, EventType::Normal, "Created", &format!("created {name} in Cell {}", link.name))
                .await;
            tenant
        }
    };
    // This is recorded before any client gets credentials.
    (status.cell, status.name_in_cell) = (Some(link.name.clone()), Some(name));
    write_status(&objects, object, status).await?;
    Ok(tenant)
}
