//! The controller of `Cell`s. Of an external cell it only reports.
//!
//! One look at a managed cell (`managed`):
//!
//! 1. Its certificates are made or renewed (`certificates`), with a CA that is replaced in stages
//!    (`authority`, `clients`).
//! 2. Pods, volumes and members are read (`survey`), and its objects are applied (`workload`).
//! 3. A cell without data is founded (`founding`), and one without a majority goes on with the
//!    member that a person names (`survivor`).
//! 4. Otherwise one step is chosen (`plan`) and taken (`steps`). The next look sees what became of
//!    it. A volume is given up only for a `successor`, and a wait names its `hindrance`.
//!
//! The volumes, the CA and the backup's keys outlive the object. A new object of its name serves
//! their data again. The volume of a damaged member outlives its claim too, until a person deletes
//! it.

mod addresses;
mod authority;
mod backup_secrets;
mod bootstrap;
mod capacity;
mod certificates;
mod client_list;
mod clients;
mod founding;
mod grace;
mod hindrance;
mod managed;
mod manifests;
mod plan;
mod rank;
mod report;
mod scope;
mod steps;
mod successor;
mod survey;
mod survivor;
mod workload;
mod zones;

use std::sync::Arc;
use std::time::Duration;

use kube::api::ListParams;
use kube::core::PartialObjectMeta;
use kube::{Api, ResourceExt as _};
use tenure_provisioner::fleet::members::Members;
use tenure_provisioner::fleet::placement::has_left;
use tenure_x509::files::only_certificates;

use self::certificates::REPLACING_CA;
pub(crate) use self::manifests::CELL_LABEL;
use self::scope::ManagedScope;
use crate::api::cell::{BACKUP_CURRENT, CellNames, CellObject, CellObjectStatus, ClientSettings, FOUNDED, PROGRESSING};
use crate::api::tenant::{NAME_LABEL, NAMESPACE_LABEL, TenantObject};
use crate::context::{Operator, READY, is_false, set_condition, set_finalizer, write_status};
use crate::kept;
use crate::link::CellLink;
use crate::problem::Problem;
use crate::reason::Reason;

/// Time between two looks at a cell that changes.
const STEP_PERIOD: Duration = Duration::from_secs(2);

/// Looks at one object. Returns the longest time until the next look.
pub(crate) async fn reconcile(
    operator: Arc<Operator>,
    seen: Arc<PartialObjectMeta<CellObject>>,
) -> Result<Duration, Problem> {
    let objects = operator.cluster_api::<CellObject>();
    let name = seen.name_any();
    let Some(mut object) = objects.get_opt(&name).await? else { return Ok(Duration::MAX) };
    let names = &CellNames::new(&name, &operator.namespace);

    let mut deleted = Ok(());
    if object.metadata.deletion_timestamp.is_none() {
        set_finalizer(&objects, &mut object, true).await?;
    } else if let Some(message) = in_use(&operator, &object).await? {
        deleted = Err(Problem::new(Reason::CellInUse, message));
    } else {
        kept::note_cell(&operator, &name).await?;
        if let Some(spec) = &object.spec.managed {
            managed::dismantle(ManagedScope { operator: &operator, object: &object, spec, names }).await?;
        }

        set_finalizer(&objects, &mut object, false).await?;
        operator.listings.forget(&name);
        operator.loads.forget(&name);
        operator.cell_changed(&name);
        return Ok(Duration::MAX);
    }

    let mut status = object.status.clone().unwrap_or_default();
    let advanced = match &object.spec.managed {
        Some(spec) if !spec.paused => {
            let in_force = &bootstrap::without_used(spec, &mut status);
            let cell = ManagedScope { operator: &operator, object: &object, spec: in_force, names };
            let advanced = managed::advance(cell, &mut status).await;
            if advanced.is_ok() && !is_false(&status.conditions, FOUNDED) {
                bootstrap::use_up(spec, &mut status);
            }

            let (is_progressing, reason, message) = match &advanced {
                Ok((_, None)) => (false, "Settled", "the cell is as its spec says"),
                Ok((_, Some(step))) | Err(step) => (true, step.reason.as_str(), step.message.as_str()),
            };
            if reason != Reason::Outdated.as_str() {
                set_condition(&object, &mut status.conditions, (PROGRESSING, is_progressing), reason, message);
            }
            advanced
        }
        spec => {
            // Every Cell has the condition, so that `kubectl wait cells --all` ends.
            let reason = if spec.is_some() { "Paused" } else { "External" };
            let message = "the operator changes nothing";
            set_condition(&object, &mut status.conditions, (PROGRESSING, false), reason, message);
            observe(&operator, &object, &mut status).await.map(|link| (link, None))
        }
    };

    let (outcome, pending) = match advanced {
        Ok((mut link, step)) => {
            let inspected = report::inspect(&operator, &object, &mut status, &mut link).await;
            let of_zones = zones::report(&operator, &object, &mut status, &mut link).await.err();
            (deleted, step.or(inspected.unwrap_or_else(Some)).or(of_zones))
        }
        Err(mut problem) => {
            if problem.reason != Reason::Outdated {
                report::doubt(&object, &mut status);
            }
            survivor::explain_used(&object, &mut problem);
            if let Err(in_use) = deleted {
                problem.message = format!("{}; {}", in_use.message, problem.message);
            }
            (Err(problem), None)
        }
    };

    let before = object.status.as_ref().map(concerning_tenants);
    let ready = outcome.as_ref().map(|()| "Serving");
    operator
        .conclude(&object, (&mut status.conditions, &mut status.observed_generation), ready, pending.as_ref())
        .await;
    write_status(&objects, &mut object, &status).await?;
    if before != Some(concerning_tenants(&status)) {
        operator.cell_changed(&name);
    }

    let replacing = status.conditions.iter().find(|condition| condition.type_ == REPLACING_CA);
    match (outcome, pending, replacing) {
        // These are steps, although the cell does not serve.
        (Err(step), ..) if matches!(step.reason, Reason::MarkingVolume | Reason::Recovering | Reason::Restoring) => {
            Ok(STEP_PERIOD)
        }
        (Err(problem), ..) => Err(problem),
        // These may wait for a person. So they get a backoff, and count for the alert.
        (_, Some(wait), _)
            if wait.reason.is_stalled() || matches!(wait.reason, Reason::Draining | Reason::ExpandingVolume) =>
        {
            Err(wait)
        }
        (_, Some(_), _) => Ok(STEP_PERIOD),
        (_, None, Some(stage)) => Err(Problem::new(Reason::ReplacingCa, &stage.message)),
        (Ok(()), None, None) => Ok(Duration::MAX),
    }
}

/// Returns the parts of a status whose change the cell's `Tenant`s have to see.
fn concerning_tenants(status: &CellObjectStatus) -> impl PartialEq + use<> {
    let are_false = [FOUNDED, READY, BACKUP_CURRENT].map(|type_| is_false(&status.conditions, type_));
    (status.observed_generation, status.clients.clone(), status.applied.clone(), are_false)
}

/// Reports on a cell that the operator does not change.
async fn observe(operator: &Operator, object: &CellObject, status: &mut CellObjectStatus) -> Result<CellLink, Problem> {
    let (link, _) = report::ask(operator, object, status).await?;
    if let Ok(ca_bundle) = only_certificates(&link.status.ca_pem) {
        let wanted = ClientSettings { ca_bundle, ..status.clients.clone().unwrap_or_default() };
        clients::publish(&link, status, wanted, None).await;
    }
    Ok(link)
}

/// Returns why a cell whose object is being deleted has to go on.
async fn in_use(operator: &Operator, object: &CellObject) -> Result<Option<String>, Problem> {
    if let Some(tenant) = any_tenant(operator, &object.name_any()).await? {
        return Ok(Some(format!("the cell serves until its Tenants are deleted or have moved, such as {tenant}")));
    }

    // A cell that is down proxies nobody.
    let Ok(link) = CellLink::open(&operator.own_api(), object).await else { return Ok(None) };
    let mut tenants = Members::of_client(&link).await?.tenants().await?;
    if let Some(problem) = report::proxied(&tenants) {
        return Ok(Some(problem.message));
    }

    tenants.retain(|tenant| !has_left(tenant));
    // A move may have brought a tenant that its Tenant's status does not show here yet. An external
    // cell goes on, and may have a second object.
    if object.spec.managed.is_some() {
        for tenant in &tenants {
            let Some(namespace) = tenant.labels.get(NAMESPACE_LABEL) else { continue };
            let Some(name) = tenant.labels.get(NAME_LABEL) else { continue };
            let owner = Api::<TenantObject>::namespaced(operator.client.clone(), namespace).get_opt(name).await?;
            if owner.is_some_and(|owner| owner.name_in_cell() == tenant.name) {
                return Ok(Some(format!("the cell has {}, of Tenant {namespace}/{name}", tenant.name)));
            }
        }
    }

    operator.listings.replace(&link.name, &tenants);
    Ok(None)
}

/// Returns namespace and name of a `Tenant` in the cell.
async fn any_tenant(operator: &Operator, cell: &str) -> Result<Option<String>, Problem> {
    let placed = ListParams::default().fields(&format!("status.cell={cell}"));
    let tenants = operator.cluster_api::<TenantObject>().list_metadata(&placed).await?;
    Ok(tenants.items.first().map(|tenant| format!("{}/{}", tenant.namespace().unwrap_or_default(), tenant.name_any())))
}
