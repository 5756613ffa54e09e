//! Holds back a change that would shut out connected clients, until a person allows it.

use kube::{Resource, ResourceExt as _};
use tenure_provisioner::fleet::CellClient;
use tenure_provisioner::fleet::client_list::some_of;
use tenure_provisioner::fleet::lockout::{AccessChange, shut_out_by};
use tenure_provisioner::fleet::members::Members;

use crate::api::cell::CellObject;
use crate::context::Operator;
use crate::link::CellLink;
use crate::objects::AS_PERSON;
use crate::problem::Problem;
use crate::reason::Reason;

/// Its value names one change, so that a forgotten annotation does not allow all later ones.
const ALLOW_ANNOTATION: &str = "tenure.dev/allow-lockout";

fn is_allowed(object: &impl Resource, change_name: &str) -> bool {
    object.annotations().get(ALLOW_ANNOTATION).is_some_and(|value| value == change_name)
}

/// Fails if a change for this object has to wait.
pub(crate) async fn ask<K: Resource<DynamicType = ()>>(
    cell: &CellClient,
    object: &K,
    change: AccessChange<'_>,
    change_name: &str,
) -> Result<(), Problem> {
    if is_allowed(object, change_name) {
        return Ok(());
    }

    let (clients, _) = shut_out_by(&Members::of_client(cell).await?, change).await?;
    if clients.is_empty() {
        return Ok(());
    }

    let namespace = object.namespace().map(|name| format!(" -n {name}")).unwrap_or_default();
    let message = format!(
        "the change waits, because it would shut out connected clients: {}. {}. To go on regardless, run \
         kubectl{namespace} annotate --overwrite {}.tenure.dev {} {ALLOW_ANNOTATION}={change_name} {AS_PERSON}",
        some_of(&clients),
        change.advice(),
        K::plural(&()),
        object.name_any()
    );
    Err(Problem::new(Reason::WouldShutOut, message))
}

/// Does the same for a change of a whole cell. A cell that does not answer has to wait too.
pub(crate) async fn ask_cell(
    operator: &Operator,
    object: &CellObject,
    change: AccessChange<'_>,
    change_name: &str,
) -> Result<(), Problem> {
    if is_allowed(object, change_name) {
        return Ok(());
    }
    let link = CellLink::open(&operator.own_api(), object).await?;
    ask(&link, object, change, change_name).await
}
