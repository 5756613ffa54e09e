//! The command that asks whom a new file of CAs would shut out, before members get that file.

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use tenure_admin_api::v1::known_client::Way;
use tenure_provisioner::cells::Reached;
use tenure_provisioner::fleet::client_list::{ClientList, SeenClient, some_of};
use tenure_provisioner::fleet::lockout::{AccessChange, shut_out_by};
use tenure_provisioner::fleet::members::Members;
use tenure_x509::files::{certificates_of, explain, only_certificates, read_pem};
use tenure_x509::{Certificate, KeyDigest, Roots};

use crate::commands::renewal::renew_records;
use crate::target::{Mistake, Target};

pub(super) async fn check(target: &Target, file: &Path) -> anyhow::Result<()> {
    let path = file.display();
    let text = read_pem(file).with_context(|| format!("read {path}"))?;
    let mistake = |why: String| Mistake(format!("--file {path}: {why}"));
    let next_pem = only_certificates(&text).map_err(|error| mistake(explain(&error)))?;
    let signer = Roots::new(certificates_of(&next_pem)?.into_iter().take(1)).map_err(|why| mistake(why.to_string()))?;
    signer.check_all_may_sign().and_then(|()| signer.check_not_all_expired()).map_err(mistake)?;

    let cell = target.only_cell().await?;
    let members = Members::of(&cell.cell).await?;
    let name = &cell.cell.name;
    ensure!(members.unanswered.is_empty(), "not all members can be asked: {}", some_of(&members.unanswered));

    // Members differ while a step is half done.
    let present = members.authorities();
    ensure!(!present.contains_key(""), "a member of cell {name:?} has no --issuer-cert-file, so its CAs are not known");
    for change in present.iter().flat_map(|(present_pem, since_ms)| changes(present_pem, *since_ms, &next_pem)) {
        let (clients, unasked) = shut_out_by(&members, change).await?;
        if !clients.is_empty() {
            let whom = some_of(&clients);
            let advice = change.advice();
            bail!("do not install {path} yet: it would shut out connected clients of cell {name:?}: {whom}. {advice}");
        }
        ensure!(unasked == 0, "{unasked} members of cell {name:?} are too old to know their clients: upgrade them");
    }

    let ClientList { clients, distrusting_hosts, .. } = ClientList::of(&members, "").await?;
    if !distrusting_hosts.is_empty() {
        eprintln!(
            "tenurectl: warning: clients at these hosts refuse the members' certificate already: {}. If they are \
             yours, restart them with the present ca.crt",
            some_of(&Vec::from_iter(distrusting_hosts))
        );
    }

    prepare_proxies(target, &cell, &members, clients, &next_pem)
        .await
        .with_context(|| format!("do not install {path} yet"))?;
    eprintln!("tenurectl: {path} shuts out no client that is connected to cell {name:?}");
    Ok(())
}

/// A cell that proxies clients has this cell's CAs and a certificate of it in a forwarding record.
/// Members do not see how old those are, so the records are renewed.
async fn prepare_proxies(
    target: &Target,
    cell: &Reached,
    members: &Members,
    clients: Vec<SeenClient>,
    next_pem: &str,
) -> anyhow::Result<()> {
    let mut proxied = clients;
    proxied.retain(|client| client.is_connected() && client.seen.way() == Way::Proxied);
    if proxied.is_empty() {
        return Ok(());
    }

    ensure!(
        members.authorities().keys().all(|present| trusts(present, next_pem) && trusts(next_pem, present)),
        "it skips a step of certificates.md, which would shut out the proxies of {}",
        some_of(&proxied)
    );

    let mut fleet = target.beside(cell).await;
    // A proxy of an older release does not say which cell it is.
    let is_reached = |id: u64| fleet.iter().any(|other| id == 0 || id == other.status.cluster_id);
    proxied.retain(|client| !is_reached(client.seen.proxy_cluster_id));
    ensure!(proxied.is_empty(), "first run tenurectl cell add for the cells that proxy {}", some_of(&proxied));

    fleet.push(cell.clone());
    renew_records(target, &fleet).await
}

/// Returns whether a file of CAs has the one that signs in another file.
fn trusts(pem: &str, other_pem: &str) -> bool {
    keys_of(other_pem).first().is_some_and(|signer| keys_of(pem).contains(signer))
}

/// Returns what changes at a member. The first CA of a file signs.
fn changes<'a>(present_pem: &'a str, since_ms: i64, next_pem: &'a str) -> Vec<AccessChange<'a>> {
    let present = keys_of(present_pem);
    let next = keys_of(next_pem);

    let mut all = vec![AccessChange::DropCa { present_pem, next_pem, renewed_at_ms: 0 }];
    match present.iter().position(|key| Some(key) == next.first()) {
        Some(0) => {}
        Some(_) => all.push(AccessChange::SignWithNextCa { present_pem, offered_at_ms: since_ms }),
        None => all.push(AccessChange::SignWithNextCa { present_pem, offered_at_ms: i64::MAX }),
    }
    all
}

fn keys_of(pem: &str) -> Vec<KeyDigest> {
    let all = certificates_of(pem).unwrap_or_default();
    all.iter().flat_map(|der| Certificate::read(der)).map(|ca| ca.key_digest()).collect()
}
