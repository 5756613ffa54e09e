//! What a cell's members have seen of their clients, as a problem for each tenant that has one.

use std::collections::HashMap;

use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::known_client::Risk;
use tenure_provisioner::fleet::client_list::{ClientList, some_of};
use tenure_provisioner::fleet::labels::IDLE_LABEL;
use tenure_provisioner::fleet::members::Members;

use crate::problem::Problem;
use crate::reason::Reason;

pub(super) async fn client_problems(
    members: &Members,
    tenants: &[api::Tenant],
) -> Result<HashMap<String, Problem>, Problem> {
    let client_list = ClientList::of(members, "").await?;
    let crowded = members.crowded().next().map(|member| {
        let message =
            format!("member {} has nearly all the connections that it can take: run tenurectl check", member.name);
        Problem::new(Reason::ConnectionsUsedUp, message)
    });

    let of_tenant = |tenant: &api::Tenant| {
        let own = of_clients(&client_list, &tenant.name).or_else(|| of_lost_clients(&client_list, tenant));
        Some((tenant.name.clone(), own.or_else(|| crowded.clone())?))
    };
    Ok(tenants.iter().filter_map(of_tenant).collect())
}

fn of_lost_clients(client_list: &ClientList, tenant: &api::Tenant) -> Option<Problem> {
    if !client_list.has_lost_clients(tenant) {
        return None;
    }

    let message = format!(
        "the tenant has had clients, and none is connected: see that they run and reach the cell, and restart them \
         with the present Secret. If the tenant needs none, add {IDLE_LABEL}: \"true\" to spec.labels"
    );
    Some(Problem::new(Reason::ClientsLost, message))
}

fn of_clients(client_list: &ClientList, tenant: &str) -> Option<Problem> {
    let at_risk = || client_list.clients_of(tenant).iter().filter(|client| client.is_at_risk());
    let worst = at_risk().map(|client| client.seen.risk()).max()?;
    let reason = if worst == Risk::Refused { Reason::ClientsRefused } else { Reason::CertificateEnds };

    let clients = Vec::from_iter(at_risk().map(|client| format!("{client} {}", client.risk())));
    let message =
        format!("{}. If a client has an old certificate, restart it with the present Secret", some_of(&clients));
    Some(Problem::new(reason, message))
}
