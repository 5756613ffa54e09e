//! Whether a cell's clients and members have its present addresses.
//!
//! No member sees a client's list of endpoints. But a client has the address of each member that it
//! has reached, and credentials name the addresses that the cell had when it signed them.

use tenure_admin_api::v1::get_cell_response::Member;
use tenure_admin_api::v1::known_client::Way;

use super::clients::{LIST, RENEW};
use super::finding::Finding;
use super::report::CellReport;
use crate::fleet::address::failure_at;
use crate::fleet::census::{SeenClient, some_of};
use crate::fleet::hosted::OBJECT_NAME_LABEL;

/// A client with this many connections has one to each member that it knows.
const SPREAD_CONNECTIONS: u64 = 8;

/// Time in which gRPC's clients are back at a member that has restarted.
const RETURN_MS: i64 = 180_000;

pub(super) async fn findings(cell: &CellReport) -> Vec<Finding> {
    let mut all = of_credentials(cell);
    for url in &cell.stable_urls {
        all.extend(of_stable_url(cell, url).await);
    }
    for member in cell.members.iter().filter(|member| !member.peer_url_mismatch.is_empty()) {
        let what = format!("member {:?} {}", member.name, member.peer_url_mismatch);
        all.push(Finding::note("member", what, cell.command("cell status")));
    }
    all
}

/// The network may keep this machine from an address that works, so a failure is only a note.
async fn of_stable_url(cell: &CellReport, url: &String) -> Option<Finding> {
    if cell.census.clients.iter().any(|client| client.is_connected() && client.has_called([url])) {
        return None;
    }
    let failure = failure_at(url, url, &cell.status.ca_pem).await?;
    let what = format!("credentials name {url}, by which no client is connected, and which fails from here: {failure}");
    Some(Finding::note("address", what, cell.command("cell access")))
}

/// Finds the clients that lack members. It is a problem if one more loss would cut a client off.
fn of_credentials(cell: &CellReport) -> Vec<Finding> {
    let voters = Vec::from_iter(cell.status.members.iter().filter(|member| !member.is_learner));
    let (recorded, present) = (&cell.census.addresses_since_ms, cell.member_urls());
    let (mut problems, mut notes) = (Vec::new(), Vec::new());
    let mut judge = |who: String, may_be_problem: bool, knows: &dyn Fn(&Member) -> bool| {
        let known = Vec::from_iter(voters.iter().filter(|of| knows(of)).map(|of| of.name.as_str()));
        let list = if known.len() <= 1 && may_be_problem { &mut problems } else { &mut notes };
        match known.len() {
            count if count == voters.len() => {}
            0 => list.push(format!("{who} has the address of no member")),
            _ => list.push(format!("{who} knows only {}", known.join(", "))),
        }
    };
    let has_former = recorded.keys().any(|url| !present.contains(url));
    for tenant in cell.tenants.iter().flatten() {
        let clients = cell.census.clients_of(&tenant.name).iter();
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
        let seen = cell.census.clients_of(&tenant.name);
        judge(format!("{:?}, which has no connection now,", tenant.name), has_former, &|member| {
            newest.not_before_ms >= since_ms(cell, member) || seen.iter().any(|of| of.reached.contains(&member.id))
        });
    }
    let finding = |(is_problem, clients): (bool, Vec<String>)| {
        let what = format!(
            "the members have changed, and {}. {RENEW}, and restart the clients, before another member goes",
            some_of(&clients)
        );
        (!clients.is_empty()).then(|| Finding { kind: "address", is_problem, what, remedy: cell.command(LIST) })
    };
    [(true, problems), (false, notes)].into_iter().filter_map(finding).collect()
}

/// Returns when the cell got a member's address. 0: it has always had it.
fn since_ms(cell: &CellReport, member: &Member) -> i64 {
    member.client_urls.iter().filter_map(|url| cell.census.addresses_since_ms.get(url)).copied().min().unwrap_or(0)
}

fn knows(cell: &CellReport, client: &SeenClient, member: &Member) -> bool {
    let since_ms = since_ms(cell, member);
    if since_ms == 0 || client.reached.contains(&member.id) {
        return true;
    }
    // A kube-apiserver reads a new certificate while it runs, and keeps its old addresses. It is
    // found out because it stays away from a member that has been up for long enough.
    let spreads = client.connected_at.len() > 1 || client.seen.connections >= SPREAD_CONNECTIONS;
    let started_ms = cell.members.iter().find(|of| of.id == member.id).map(|of| of.started_at_ms);
    let would_have_come = started_ms.is_some_and(|at_ms| at_ms <= since_ms || cell.status.now_ms - at_ms > RETURN_MS);
    client.seen.not_before_ms >= since_ms && !(spreads && would_have_come)
}
