//! Internal. The clients of a cell, as all its members together know them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use futures::future::try_join_all;
use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::known_client::Risk;

use super::cell::Reached;
use super::error::CellsError;
use super::features::empty_if_unknown;
use super::hosted::has_fallen_back;
use super::members::{Members, connections};
use super::retry::call;
use crate::output::moment;

/// The most items that a message names.
const NAMED_MAX: usize = 5;

/// One host with one certificate.
#[derive(Clone, Debug, Default)]
pub struct SeenClient {
    pub tenant: String,
    /// Counts are sums, times are the latest, and the risk is the worst at any member.
    pub seen: api::KnownClient,
    /// The names of the members at which it is connected.
    pub connected_at: BTreeSet<String>,
    /// Its connections at each member that it has reached, by the member's id.
    pub(super) reached: BTreeMap<u64, u64>,
    /// The names of the members that refuse it, or would.
    refused_by: BTreeSet<String>,
}

impl SeenClient {
    pub fn is_connected(&self) -> bool {
        self.seen.connections > 0
    }

    /// Returns whether an administrator has to act. A client that has left may never come back.
    pub fn is_at_risk(&self) -> bool {
        self.seen.risk() == Risk::Refused || (self.is_connected() && self.seen.risk() != Risk::None)
    }

    /// Returns whether the client has called one of these URLs.
    pub(super) fn has_called<'a>(&self, urls: impl IntoIterator<Item = &'a String>) -> bool {
        let called = &self.seen.called;
        let mut addresses = urls.into_iter().filter_map(|url| Some(url.split_once("://")?.1));
        addresses.any(|address| {
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            called.eq_ignore_ascii_case(address) || called.eq_ignore_ascii_case(host)
        })
    }

    /// Returns the risk in words that follow the client.
    pub fn risk(&self) -> String {
        let mut reason = self.seen.reason.clone();
        if !self.connected_at.is_subset(&self.refused_by) {
            let members = Vec::from_iter(self.refused_by.clone()).join(", ");
            reason += &format!(" (only at {members}: compare the files, flags and clocks of the members)");
        }

        match self.seen.risk() {
            Risk::None => String::new(),
            Risk::LacksNextCa => "has credentials from before the cell's next CA".to_string(),
            Risk::OldCa => "has a certificate of the cell's old CA".to_string(),
            Risk::UntriedCa => "has not connected since a member got a certificate of another CA".to_string(),
            Risk::EndsSoon => format!("has a certificate that ends {}", moment(self.seen.not_after_ms)),
            Risk::CannotReconnect | Risk::HostNotNamed => format!("cannot connect again, because {reason}"),
            Risk::Refused => format!("is refused, because {reason}"),
        }
    }

    fn add(&mut self, member: &api::GetMemberResponse, said: api::KnownClient) {
        self.reached.insert(member.id, said.connections);
        if said.risk() >= Risk::CannotReconnect {
            self.refused_by.insert(member.name.clone());
        }
        if said.connections > 0 {
            self.connected_at.insert(member.name.clone());
        }

        let rank = |of: &api::KnownClient| (of.risk, of.connections > 0, !of.called.is_empty(), of.admitted_at_ms);
        let mut other = said;
        if rank(&other) >= rank(&self.seen) {
            std::mem::swap(&mut other, &mut self.seen);
        }

        let seen = &mut self.seen;
        seen.connections += other.connections;
        seen.refusals += other.refusals;
        seen.admitted_at_ms = seen.admitted_at_ms.max(other.admitted_at_ms);
        let since = [seen.connected_since_ms, other.connected_since_ms].into_iter();
        seen.connected_since_ms = since.filter(|since_ms| *since_ms != 0).min().unwrap_or(0);

        if other.refused_at_ms > seen.refused_at_ms {
            seen.refused_at_ms = other.refused_at_ms;
            seen.refusal_cause = other.refusal_cause;
        }
        if seen.chain.is_empty() {
            seen.chain = other.chain;
        }
    }
}

impl fmt::Display for SeenClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let api::KnownClient { user, host, serial, .. } = &self.seen;
        let from = if host.is_empty() { String::new() } else { format!(" at {host}") };
        match serial.as_str() {
            "" => write!(f, "a client of {:?}{from}", self.tenant),
            _ => write!(f, "user {user:?} of {:?}{from} (serial {serial})", self.tenant),
        }
    }
}

/// What the members that answer have said.
#[derive(Debug, Default)]
pub struct ClientList {
    /// Ordered by tenant.
    pub clients: Vec<SeenClient>,
    /// By name, without their clients.
    pub tenants: BTreeMap<String, api::TenantClients>,
    /// Refused connections since the members' starts, by cause.
    pub refusals: BTreeMap<String, u64>,
    pub distrusting_hosts: BTreeSet<String>,
    pub(super) addresses_since_ms: BTreeMap<String, i64>,
    /// Members that run version 0.3.0 or older, which does not know its clients.
    pub older_members: usize,
}

impl ClientList {
    /// Asks for the clients of one tenant, with their chains, or of all if the name is empty.
    pub async fn of(members: &Members, tenant: &str) -> Result<Self, CellsError> {
        let ask = |mut member: Reached| async move {
            empty_if_unknown(call!(member.list_clients(api::ListClientsRequest { tenant: tenant.to_string() })))
        };
        let answers = try_join_all(members.reached.clone().into_iter().map(ask)).await?;

        let mut client_list = ClientList::default();
        let mut clients = BTreeMap::<_, SeenClient>::new();
        for (member, answer) in members.described.iter().zip(answers) {
            client_list.addresses_since_ms.extend(answer.addresses_since_ms);
            client_list.distrusting_hosts.extend(answer.distrusting_hosts);
            for (cause, count) in answer.refusals {
                *client_list.refusals.entry(cause).or_default() += count;
            }

            for mut of in answer.tenants {
                for said in std::mem::take(&mut of.clients) {
                    let who = [&of.tenant, &said.user, &said.host, &said.serial].map(String::clone);
                    let new = || SeenClient { tenant: of.tenant.clone(), ..SeenClient::default() };
                    clients.entry((who, said.way, said.proxy_cluster_id)).or_insert_with(new).add(member, said);
                }
                if let Some(before) = client_list.tenants.get(&of.tenant) {
                    of.is_partial |= before.is_partial;
                    of.expects_clients |= before.expects_clients;
                }
                client_list.tenants.insert(of.tenant.clone(), of);
            }
        }

        let started = members.reached[0].status.members.iter().filter(|member| !member.name.is_empty()).count();
        let told = members.described.iter().filter(|member| member.id != 0).count();
        let older_members = started.saturating_sub(told + members.unanswered.len());

        let mut clients = Vec::from_iter(clients.into_values());
        clients.chunk_by_mut(have_same_user_and_host).for_each(clear_if_back);
        Ok(ClientList { clients, older_members, ..client_list })
    }

    /// Returns whether a tenant should have a connection, and has none. `tenant` has the
    /// connections of all members. After a fall-back its clients belong to the etcd.
    pub fn has_lost_clients(&self, tenant: &api::Tenant) -> bool {
        let expects_clients = self.tenants.get(&tenant.name).is_some_and(|of| of.expects_clients);
        expects_clients && connections(tenant) == 0 && !has_fallen_back(tenant)
    }

    pub fn clients_of(&self, tenant: &str) -> &[SeenClient] {
        let rest = &self.clients[self.clients.partition_point(|client| client.tenant.as_str() < tenant)..];
        &rest[..rest.partition_point(|client| client.tenant == tenant)]
    }
}

fn have_same_user_and_host(one: &SeenClient, other: &SeenClient) -> bool {
    one.tenant == other.tenant && one.seen.user == other.seen.user && one.seen.host == other.seen.host
}

/// Ends the refusals of one user at one host, if it has connected since with another certificate.
/// The member that has refused it may not have seen that.
fn clear_if_back(clients: &mut [SeenClient]) {
    let back_at_ms = clients.iter().map(|of| of.seen.connected_since_ms).max();
    for client in clients.iter_mut().filter(|of| !of.is_connected() && of.seen.risk() == Risk::Refused) {
        if back_at_ms > Some(client.seen.refused_at_ms) {
            client.seen.set_risk(Risk::None);
        }
    }
}

/// Lists the first few items, and says how many others there are.
pub fn some_of(items: &[impl ToString]) -> String {
    let first = Vec::from_iter(items.iter().take(NAMED_MAX).map(ToString::to_string)).join("; ");
    match items.len().saturating_sub(NAMED_MAX) {
        0 => first,
        more => format!("{first}; and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_that_has_fallen_back_misses_no_clients() {
        let known = api::TenantClients { expects_clients: true, ..Default::default() };
        let client_list = ClientList { tenants: [("acme".to_string(), known)].into(), ..ClientList::default() };
        let mut tenant = api::Tenant { name: "acme".to_string(), ..Default::default() };
        assert!(client_list.has_lost_clients(&tenant));

        tenant.labels.insert(tenure_admin_api::FALLEN_BACK_LABEL.to_string(), String::new());
        assert!(!client_list.has_lost_clients(&tenant));
    }
}
