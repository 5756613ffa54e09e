//! Whether a cell's clients and members have its present addresses.
//!
//! No member sees a client's list of endpoints. But a client has the address of each member that it
//! has reached, and credentials name the addresses that the cell had when it signed them.

use futures::future::join_all;
use tenure_admin_api::v1::get_cell_response::Member;
use tenure_admin_api::v1::known_client::Way;

use super::clients::LIST;
use super::finding::Diagnosis;
use super::operated::CellChange;
use super::report::CellReport;
use crate::fleet::address::{AddressFailure, failure_at};
use crate::fleet::client_list::{SeenClient, some_of};
use crate::fleet::hosted::OBJECT_NAME_LABEL;

/// A client with this many connections has one to each member that it knows.
const SPREAD_CONNECTIONS: u64 = 8;

pub(super) async fn findings(cell: &CellReport) -> Vec<Diagnosis> {
    let of_members = join_all(cell.status.members.iter().map(|member| of_member_url(cell, member))).await;
    let mut all = Vec::from_iter(of_members.into_iter().flatten());
    // New credentials would name a wrong address too, so that is to be mended first.
    if all.is_empty() {
        all = of_credentials(cell);
    }

    for url in &cell.stable_urls {
        all.extend(of_stable_url(cell, url).await);
    }

    for member in cell.members.iter().filter(|member| !member.peer_url_mismatch.is_empty()) {
        let what = format!("member {:?} {}", member.name, member.peer_url_mismatch);
        all.push(Diagnosis::note("member", what, cell.command("cell status")));
    }
    all
}

/// Tries the new address of a member, unless a client has come by it.
async fn of_member_url(cell: &CellReport, member: &Member) -> Option<Diagnosis> {
    let url = https_url_of(member)?;
    let is_up = cell.members.iter().any(|answering| answering.id == member.id);
    if !is_up || since_ms(cell, member) == 0 || cell.client_list.clients.iter().any(|client| client.has_called([&url]))
    {
        return None;
    }

    let ca_pem = &cell.status.ca_pem;
    let failure = failure_at(&url, &url, ca_pem).await?;

    // The network may keep this machine from all members.
    let others = cell.status.members.iter().filter(|other| other.id != member.id);
    let other_urls = Vec::from_iter(others.filter_map(https_url_of));
    let others_work = join_all(other_urls.iter().map(|url| failure_at(url, url, ca_pem))).await.contains(&None);
    if !others_work {
        return None;
    }

    let what = format!(
        "member {:?} tells clients {url}, which fails although other members' addresses work: {failure}. Correct its \
         --advertise-client-urls or its certificate",
        member.name
    );
    Some(Diagnosis::problem("member", what, cell.command("cell status")))
}

fn https_url_of(member: &Member) -> Option<String> {
    member.client_urls.iter().find(|url| url.starts_with("https://")).cloned()
}

/// The network may keep this machine from an address that works. So silence there is a problem only
/// if clients came by that address, and all have gone.
async fn of_stable_url(cell: &CellReport, url: &String) -> Option<Diagnosis> {
    let clients = || cell.client_list.clients.iter().filter(|client| client.seen.way() != Way::Proxied);
    if clients().any(|client| client.is_connected() && client.has_called([url])) {
        return None;
    }

    let failure = failure_at(url, url, &cell.status.ca_pem).await?;
    // A cell does not see what the clients call that it proxies.
    let users = Vec::from_iter(clients().filter(|client| client.has_called([url]) || client.seen.called.is_empty()));
    let have_gone = !users.is_empty() && !users.iter().any(|client| client.is_connected());

    let (is_problem, step) = match failure {
        AddressFailure::NotNamed => (true, CellChange::AddHost.advice(&cell.status)),
        AddressFailure::NoMember(_) => (have_gone, "Look at its load balancer or DNS record".to_string()),
    };
    let what = format!("credentials name {url}, which fails from here: {failure}. {step}");
    Some(Diagnosis::new("address", is_problem, what, cell.command("cell access")))
}

/// Finds the clients that lack members. It is a problem if one more loss would cut a client off.
fn of_credentials(cell: &CellReport) -> Vec<Diagnosis> {
    let voters = Vec::from_iter(cell.status.members.iter().filter(|member| !member.is_learner));
    let mut problems = Vec::new();
    let mut notes = Vec::new();
    let mut judge = |who: String, may_be_problem: bool, knows: &dyn Fn(&Member) -> bool| {
        let known = Vec::from_iter(voters.iter().filter(|of| knows(of)).map(|of| of.name.as_str()));
        let list = if known.len() <= 1 && may_be_problem { &mut problems } else { &mut notes };
        match known.len() {
            count if count == voters.len() => {}
            0 => list.push(format!("{who} has the address of no member")),
            _ => list.push(format!("{who} knows only {}", known.join(", "))),
        }
    };

    let recorded = &cell.client_list.addresses_since_ms;
    let present = cell.member_urls();
    let has_former = recorded.keys().any(|url| !present.contains(url));
    for tenant in cell.tenants.iter().flatten() {
        let clients = cell.client_list.clients_of(&tenant.name).iter();
        for client in clients.filter(|client| client.is_connected() && client.seen.way() != Way::Proxied) {
            let called = &client.seen.called;
            let calls_member = client.seen.way() == Way::OwnListener
                || client.has_called(recorded.keys().chain(&present))
                || (called.is_empty() && cell.stable_urls.is_empty());
            // A balancer, the operator's Service and the member on the client's own machine need no
            // new addresses. Any other name may be an alias of one member.
            let follows_members = called.is_empty()
                || client.has_called(&cell.stable_urls)
                || tenant.labels.contains_key(OBJECT_NAME_LABEL)
                || ["localhost", "127.0.0.1:", "[::1]"].iter().any(|own| called.starts_with(own));
            if calls_member || !follows_members {
                judge(client.to_string(), calls_member || has_former, &|member| knows(cell, client, member));
            }
        }
    }

    // The operator writes addresses without a new certificate.
    for tenant in cell.served().filter(|of| cell.stable_urls.is_empty() && !of.labels.contains_key(OBJECT_NAME_LABEL)) {
        let Some(newest) = cell.unconnected.get(&tenant.name) else { continue };
        let seen = cell.client_list.clients_of(&tenant.name);
        judge(format!("{:?}, which has no connection now,", tenant.name), has_former, &|member| {
            newest.not_before_ms >= since_ms(cell, member) || seen.iter().any(|of| of.reached.contains_key(&member.id))
        });
    }

    [of_changed_members(cell, &problems, true), of_changed_members(cell, &notes, false)].into_iter().flatten().collect()
}

fn of_changed_members(cell: &CellReport, clients: &[String], is_problem: bool) -> Option<Diagnosis> {
    if clients.is_empty() {
        return None;
    }

    let what = format!(
        "the members have changed, and {}. {}, and restart the clients, before another member goes. \
         After a member's restart, give the clients two minutes to return",
        some_of(clients),
        cell.renewal()
    );
    Some(Diagnosis::new("address", is_problem, what, cell.command(LIST)))
}

/// Returns when the cell got a member's address. 0: it has always had it.
fn since_ms(cell: &CellReport, member: &Member) -> i64 {
    member.client_urls.iter().filter_map(|url| cell.client_list.addresses_since_ms.get(url)).copied().min().unwrap_or(0)
}

fn knows(cell: &CellReport, client: &SeenClient, member: &Member) -> bool {
    let since_ms = since_ms(cell, member);
    let most = client.reached.values().copied().max().unwrap_or(0);
    let spreads = client.connected_at.len() > 1 || most >= SPREAD_CONNECTIONS;
    if since_ms == 0 {
        true
    } else if spreads && cell.members.iter().any(|answering| answering.id == member.id) {
        // A kube-apiserver reads a new certificate while it runs, and keeps its old addresses. And
        // a few connections may be those of an etcdctl with the same files.
        client.reached.get(&member.id).is_some_and(|here| here * SPREAD_CONNECTIONS > most)
    } else {
        client.reached.contains_key(&member.id) || client.seen.not_before_ms >= since_ms
    }
}

#[cfg(test)]
mod tests {
    use tenure_admin_api::v1::GetMemberResponse;

    use super::*;

    #[test]
    fn a_new_certificate_does_not_hide_that_a_kube_apiserver_stays_away() {
        let new = Member { id: 2, client_urls: vec!["https://new:2379".to_string()], ..Member::default() };
        let mut cell = CellReport::default();
        cell.members.push(GetMemberResponse { id: 2, ..Default::default() });
        cell.client_list.addresses_since_ms.insert(new.client_urls[0].clone(), 1_000);
        for (at_old, at_new, wanted) in [(62, 0, false), (62, 1, false), (62, 60, true), (1, 0, true)] {
            let mut client = SeenClient::default();
            client.seen.not_before_ms = 2_000;
            client.reached.extend([(1, at_old), (2, at_new)]);
            assert_eq!(knows(&cell, &client, &new), wanted, "{at_old} {at_new}");
        }
    }
}
