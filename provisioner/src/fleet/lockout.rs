//! Internal. The one question before a change: whom does this shut out?
//!
//! Only side effects count. A client whose certificate an administrator revokes by its serial
//! number is shut out on purpose.

use std::collections::BTreeSet;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use tenure_admin_api::v1::known_client::{Risk, Way};
use tenure_x509::files::certificates_of;
use tenure_x509::{Certificate, Purpose, Roots};

use super::client_list::{ClientList, SeenClient};
use super::error::CellsError;
use super::members::Members;

/// Looks for a client whose connections were closed. A kube-apiserver is back at once.
const RETURN_LOOKS: u32 = 75;
const RETURN_PAUSE: Duration = Duration::from_millis(200);

/// A change in one cell.
#[derive(Clone, Copy, Debug)]
pub enum AccessChange<'a> {
    /// The cell becomes a shared one.
    Share,
    /// The cell gives up these URLs of its stable address.
    DropAddress(&'a [String]),
    /// The cell gets an address at which it does not answer, and which all credentials will name.
    DeadAddress,
    /// The cell can be reached only from inside its Kubernetes cluster, or at another address.
    CloseService,
    /// The members show the `next` certificate, which may lack hosts of the `present` one.
    DropHosts { present: &'a Certificate, next: &'a Certificate },
    /// The members show certificates of a CA that credentials have had since this time.
    SignWithNextCa { present_pem: &'a str, offered_at_ms: i64 },
    /// The members trust the CAs of `next_pem` in place of those of `present_pem`. A client that
    /// last got in before `renewed_at_ms` is taken to have newer files than its connections show.
    DropCa { present_pem: &'a str, next_pem: &'a str, renewed_at_ms: i64 },
    /// The tenant trusts only the CAs in this PEM text.
    Trust { tenant: &'a str, ca_pem: &'a str },
    /// The tenant returns to the cell's CAs, which are in this PEM text.
    TrustCell { tenant: &'a str, ca_pem: &'a str },
    /// A certificate is revoked whose successor is only in a directory of this machine.
    RevokeRenewed { tenant: &'a str, serial: &'a str, stable_urls: &'a [String] },
    /// All certificates are revoked, and only the cells with these ids get new ones for proxying.
    RevokeAll { tenant: &'a str, renewed_proxies: &'a [u64] },
    /// The tenant moves, which closes its connections. An empty name stands for all that can move.
    Move { tenant: &'a str },
}

/// Returns the connected clients that would not get in after a change, and the number of members
/// that cannot tell.
pub async fn shut_out_by(members: &Members, change: AccessChange<'_>) -> Result<(Vec<SeenClient>, usize), CellsError> {
    let ClientList { mut clients, older_members, .. } = ClientList::of(members, change.tenant()).await?;
    if matches!(change, AccessChange::SignWithNextCa { .. } | AccessChange::DropCa { .. }) {
        // Members send chains for only one tenant at a time.
        clients.retain(SeenClient::is_connected);
        for tenant in BTreeSet::from_iter(std::mem::take(&mut clients).into_iter().map(|client| client.tenant)) {
            clients.extend(ClientList::of(members, &tenant).await?.clients);
        }
    }

    clients.retain(|client| client.is_connected() && change.shuts_out(client));
    Ok((clients, older_members + members.unanswered.len()))
}

/// Watches the clients that were `connected` with a certificate that is now revoked. Returns those
/// that are not back with its `successor`, because they may read other files.
pub async fn left_behind(
    members: &Members,
    connected: &[SeenClient],
    successor: &str,
) -> Result<Vec<SeenClient>, CellsError> {
    let Some(SeenClient { tenant, seen: revoked, .. }) = connected.first() else { return Ok(Vec::new()) };

    let mut missing = Vec::new();
    for _ in 0..RETURN_LOOKS {
        tokio::time::sleep(RETURN_PAUSE).await;
        let now = ClientList::of(members, tenant).await?.clients;

        let refused = now.iter().filter(|of| of.seen.serial == revoked.serial && of.seen.refusal_cause == "revoked");
        let refused = Vec::from_iter(refused.cloned());
        missing = connected.iter().filter(|before| !is_back(before, &now, successor)).cloned().collect();
        if !refused.is_empty() || missing.is_empty() {
            return Ok(refused);
        }
    }
    Ok(missing)
}

/// Programs on one host may share a certificate, so their connections are counted. A tenth may be
/// missing, because a kube-apiserver opens some connections only for a moment.
fn is_back(before: &SeenClient, now: &[SeenClient], successor: &str) -> bool {
    let connections = |serial: &str| -> u64 {
        let same = now.iter().filter(|of| of.seen.serial == serial && of.seen.host == before.seen.host);
        same.map(|of| of.seen.connections).sum()
    };
    connections(&before.seen.serial) == 0 && connections(successor) * 10 >= before.seen.connections * 9
}

impl AccessChange<'_> {
    fn tenant(&self) -> &str {
        match self {
            Self::Share
            | Self::DropAddress(_)
            | Self::DeadAddress
            | Self::CloseService
            | Self::DropHosts { .. }
            | Self::SignWithNextCa { .. }
            | Self::DropCa { .. } => "",
            Self::Trust { tenant, .. }
            | Self::TrustCell { tenant, .. }
            | Self::RevokeRenewed { tenant, .. }
            | Self::RevokeAll { tenant, .. }
            | Self::Move { tenant } => tenant,
        }
    }

    fn shuts_out(self, client: &SeenClient) -> bool {
        let seen = &client.seen;
        match self {
            Self::Share => seen.way() == Way::Nameless,
            Self::DropAddress(urls) => client.has_called(urls),
            Self::DeadAddress => seen.way() == Way::Direct,
            Self::CloseService => {
                let is_inside = [".svc", "localhost", "127.0.0.1"].iter().any(|part| seen.called.contains(part));
                seen.way() != Way::Proxied && !seen.called.is_empty() && !is_inside
            }
            Self::DropHosts { present, next } => {
                let host = seen.called.rsplit_once(':').map_or(seen.called.as_str(), |(host, _)| host);
                let host = host.trim_matches(['[', ']']);
                seen.way() != Way::Proxied && present.is_for(host) && !next.is_for(host)
            }
            Self::SignWithNextCa { present_pem, offered_at_ms } => {
                // The cell's certificates come with its CAs. Other clients can only show a restart.
                let is_of_cell = is_signed(&seen.chain, present_pem);
                let started_ms = if is_of_cell { seen.not_before_ms } else { seen.connected_since_ms };
                seen.way() != Way::Proxied && !seen.serial.is_empty() && started_ms < offered_at_ms
            }
            Self::DropCa { present_pem, next_pem, renewed_at_ms } => {
                seen.admitted_at_ms >= renewed_at_ms
                    && is_signed(&seen.chain, present_pem)
                    && !is_signed(&seen.chain, next_pem)
            }
            Self::Trust { ca_pem, .. } | Self::TrustCell { ca_pem, .. } => !is_signed(&seen.chain, ca_pem),
            // A balancer hides where its clients are.
            Self::RevokeRenewed { serial, stable_urls, .. } => {
                seen.serial == serial && (!is_this_machine(&seen.host) || client.has_called(stable_urls))
            }
            Self::RevokeAll { renewed_proxies, .. } => {
                // A proxy of an older release does not say which cell it is.
                let is_its_proxy = |id: &u64| seen.proxy_cluster_id == 0 || *id == seen.proxy_cluster_id;
                seen.way() == Way::Proxied && !renewed_proxies.iter().any(is_its_proxy)
            }
            Self::Move { .. } => {
                let is_invalid = seen.risk() >= Risk::CannotReconnect && seen.refusal_cause != "too_many_connections";
                is_invalid && client.tenant != "default"
            }
        }
    }

    /// Returns why the change shuts clients out, and what to do first.
    pub fn advice(self) -> &'static str {
        match self {
            Self::Share => {
                "The cell would become a shared one, which refuses certificates that name no tenant. First give such \
                 clients a listener of their own, with --tenant-listen default=URL in place of --listen-client-urls \
                 URL, or use another cell"
            }
            Self::DropAddress(_) | Self::CloseService => {
                "They use the address that the cell would give up. Set both addresses, renew the credentials, and \
                 restart the clients first"
            }
            Self::DeadAddress => {
                "Their next credentials would name that address. First make it lead to the members, and add its host \
                 to their certificates with tenurectl cell init --add-members"
            }
            Self::DropHosts { .. } => {
                "They call a host that the members' certificate would no longer name. First restart them with another \
                 address"
            }
            Self::SignWithNextCa { .. } => {
                "They may not trust the new CA yet. Once the members have both CAs, renew the credentials, or copy \
                 both CAs into the ca.crt of a tenant with its own CA. Then restart the clients"
            }
            Self::DropCa { .. } => {
                "Their certificates are of a CA that would no longer count. Keep that CA until the new one signs, and \
                 until the clients have restarted with renewed credentials"
            }
            Self::Trust { .. } => {
                "The new CAs do not accept their certificates. Add each client's present client.crt to --file, or the \
                 tenant's former own CA. Then restart the clients with new certificates, and repeat the command with \
                 the new CA alone. If a client.crt was renewed since its client connected, restart that client first"
            }
            Self::TrustCell { .. } => {
                "The cell signs for a tenant only after this step, so the clients need a pause. Stop them, repeat the \
                 command, and start them with the files of tenurectl tenant credentials"
            }
            Self::RevokeRenewed { .. } => {
                "They run on other machines, which do not have the new files yet. Leave --revoke-old out, copy the \
                 files, and then run tenurectl tenant revoke --serial"
            }
            Self::RevokeAll { .. } => {
                "They come through a cell that is not known or not reached, and whose certificate is revoked too, so \
                 new credentials would not help them. Add that cell with tenurectl cell add first"
            }
            Self::Move { .. } => {
                "A move closes their connections, and they cannot connect again: tenurectl tenant clients says why. \
                 Renew their credentials, and restart them, first"
            }
        }
    }
}

/// Tells a tenant's CA from a client's certificate that the tenant trusts beside its CAs.
pub fn is_ca(der: &CertificateDer<'static>) -> bool {
    Roots::new([der.clone()]).is_ok_and(|one| one.check_all_may_sign().is_ok())
}

fn is_signed(chain: &[Vec<u8>], ca_pem: &str) -> bool {
    let chain = Vec::from_iter(chain.iter().map(|der| CertificateDer::from(der.as_slice())));
    let Some((leaf, between)) = chain.split_first() else { return false };
    let roots = Roots::new(certificates_of(ca_pem).unwrap_or_default());
    roots.and_then(|roots| roots.verify(leaf, between, Purpose::Client, UnixTime::now())).is_ok()
}

/// A socket can only be bound to an address of this machine. Nothing is sent.
fn is_this_machine(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok_and(|address| UdpSocket::bind((address, 0)).is_ok())
}

#[cfg(test)]
mod tests {
    use tenure_admin_api::v1::KnownClient;

    use super::*;

    #[test]
    fn one_program_of_a_host_does_not_come_back_for_another() {
        let client = |serial: &str, connections| {
            let mut client = SeenClient::default();
            (client.seen.serial, client.seen.connections) = (serial.into(), connections);
            client
        };
        for (old, new, wanted) in [(0, 0, false), (0, 60, false), (1, 119, false), (0, 119, true)] {
            let now = [client("0a", old), client("0b", new)];
            assert_eq!(is_back(&client("0a", 120), &now, "0b"), wanted, "{old} {new}");
        }
    }

    #[test]
    fn a_renewal_reaches_only_the_clients_of_this_machine() {
        for (serial, host, is_out) in [("0a", "127.0.0.1", false), ("0a", "", true), ("0b", "", false)] {
            let mut client = SeenClient::default();
            client.seen = KnownClient { serial: serial.into(), host: host.into(), ..KnownClient::default() };
            let change = AccessChange::RevokeRenewed { tenant: "acme", serial: "0a", stable_urls: &[] };
            assert_eq!(change.shuts_out(&client), is_out, "{serial} {host}");
        }
    }
}
