//! Asks before a managed cell gives up an address that its spec no longer has.

use k8s_openapi::api::core::v1::Service;
use tenure_provisioner::fleet::lockout::AccessChange;
use tenure_x509::Certificate;
use tenure_x509::files::certificates_of;
use tenure_x509::sign::Certified;

use super::scope::ManagedScope;
use crate::lockout;
use crate::problem::Problem;

/// Returns the hosts of the members' `present` certificate that the `next` lacks, if they have to
/// stay, and why.
pub(super) async fn needed_hosts(
    cell: ManagedScope<'_>,
    present: &Certified,
    next: &Certified,
) -> Option<(Vec<String>, Problem)> {
    let present = &first_certificate(present)?;
    let next = &first_certificate(next)?;
    let dropped = Vec::from_iter(present.hosts().into_iter().filter(|host| !next.hosts().contains(host)));
    if dropped.is_empty() {
        return None;
    }

    let problem = objection(cell, AccessChange::DropHosts { present, next }).await?;
    Some((dropped, problem))
}

fn first_certificate(certified: &Certified) -> Option<Certificate> {
    Certificate::read(certificates_of(&certified.pem).ok()?.first()?).ok()
}

/// Returns why the clients' Service has to stay open to the outside of the cluster.
pub(super) async fn needed_service(cell: ManagedScope<'_>) -> Result<Option<Problem>, Problem> {
    let present = cell.operator.own_api::<Service>().get_opt(&cell.names.of("client")).await?;
    let wanted = cell.spec.client_service.as_ref().and_then(|wanted| wanted.type_.clone());
    if reach(wanted) >= reach(present.and_then(|service| service.spec?.type_)) {
        return Ok(None);
    }
    Ok(objection(cell, AccessChange::CloseService).await)
}

/// Orders the types of a Service. Each type has the addresses of those before it.
fn reach(type_: Option<String>) -> Option<usize> {
    ["NodePort", "LoadBalancer"].iter().position(|of| Some(*of) == type_.as_deref())
}

async fn objection(cell: ManagedScope<'_>, change: AccessChange<'_>) -> Option<Problem> {
    let name = format!("generation-{}", cell.object.metadata.generation.unwrap_or(0));
    lockout::ask_cell(cell.operator, cell.object, change, &name).await.err()
}
