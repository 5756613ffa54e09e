//! The controller of `Cell`s. Of an external cell it only reports.
//!
//! One look at a managed cell (`managed`):
//!
//! 1. Its certificates are made or renewed (`certificates`).
//! 2. Pods, volumes and members are read (`survey`), and its objects are applied (`manifests`).
//! 3. One step is chosen (`plan`) and taken (`steps`). The next look sees what became of it.
//!
//! The volumes and the CA outlive the object. A new object of its name serves their data again.

mod certificates;
mod managed;
mod manifests;
mod plan;
mod report;
mod steps;
mod survey;

use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt as _;
use kube::api::ListParams;
use kube::core::PartialObjectMeta;

pub(crate) use self::manifests::CELL_LABEL;
use crate::api::cell::CellObject;
use crate::api::tenant::TenantObject;
use crate::context::{Operator, set_condition, set_finalizer, write_status};
use crate::problem::{OUTDATED, Problem};

const PROGRESSING: &str = "Progressing";

/// Time between two looks at a cell that changes.
const STEP_PERIOD: Duration = Duration::from_secs(2);

/// Looks at one object. Returns the longest time until the next look.
pub(crate) async fn reconcile(
    operator: Arc<Operator>,
    seen: Arc<PartialObjectMeta<CellObject>>,
) -> Result<Duration, Problem> {
    let (objects, name) = (operator.cluster_api::<CellObject>(), seen.name_any());
    let Some(mut object) = objects.get_opt(&name).await? else { return Ok(Duration::MAX) };
    let mut deleted = Ok(());
    if object.metadata.deletion_timestamp.is_none() {
        set_finalizer(&objects, &mut object, true).await?;
    } else if let Some(tenant) = any_tenant(&operator, &name).await? {
        deleted =
            Err(Problem::new("CellInUse", format!("the cell serves until its Tenants are deleted, such as {tenant}")));
    } else {
        managed::dismantle(&operator, &object).await?;
        set_finalizer(&objects, &mut object, false).await?;
        return Ok(Duration::MAX);
    }

    let (mut status, mut pause) = (object.status.clone().unwrap_or_default(), Duration::MAX);
    let outcome = match &object.spec.managed {
        Some(spec) if !spec.paused => {
            let advanced = managed::advance(&operator, &object, spec, &mut status).await;
            let (is_progressing, reason, message) = match &advanced {
                Ok(None) => (false, "Settled", "the cell is as its spec says"),
                Ok(Some(step)) | Err(step) => (true, step.reason, step.message.as_str()),
            };
            if reason != OUTDATED {
                set_condition(&object, &mut status.conditions, (PROGRESSING, is_progressing), reason, message);
            }
            if is_progressing {
                pause = STEP_PERIOD;
            }
            advanced.map(drop)
        }
        spec => {
            if spec.is_some() {
                set_condition(
                    &object,
                    &mut status.conditions,
                    (PROGRESSING, false),
                    "Paused",
                    "the operator changes nothing",
                );
            }
            report::ask(&operator, &object, &mut status).await.map(drop)
        }
    };
    let outcome = outcome.and(deleted);
    operator.set_ready(&object, &mut status.conditions, outcome.as_ref().map(|()| "Serving")).await;
    write_status(&objects, &mut object, &status).await?;
    outcome.map(|()| pause)
}

/// Returns namespace and name of a `Tenant` in the cell.
async fn any_tenant(operator: &Operator, cell: &str) -> Result<Option<String>, Problem> {
    let placed = ListParams::default().fields(&format!("status.cell={cell}"));
    let tenants = operator.cluster_api::<TenantObject>().list_metadata(&placed).await?;
    Ok(tenants.items.first().map(|tenant| format!("{}/{}", tenant.namespace().unwrap_or_default(), tenant.name_any())))
}
