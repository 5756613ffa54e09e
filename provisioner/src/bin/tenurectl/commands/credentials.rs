//! Commands that issue, renew and revoke certificates, and set the CA that a tenant trusts.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde_json::json;
use tenure_admin_api::v1 as api;
use tenure_provisioner::advice;
use tenure_provisioner::cells::{Reached, find};
use tenure_provisioner::credentials::{self, CA_CERT, Credentials, FLAGS};
use tenure_provisioner::fleet::Residence;
use tenure_provisioner::fleet::client_list::{ClientList, some_of};
use tenure_provisioner::fleet::hosted::OBJECT_NAME_LABEL;
use tenure_provisioner::fleet::lockout::{AccessChange, is_ca, left_behind};
use tenure_provisioner::fleet::members::Members;
use tenure_provisioner::fleet::occupant::only_a_record;
use tenure_provisioner::fleet::placement::{has_left, is_remnant_of};
use tenure_provisioner::output::{self, Format};
use tenure_provisioner::transfer::moves::forwarding::remnants;
use tenure_x509::files::{certificates_of, explain, only_certificates, read_pem};
use tenure_x509::sign::by_holder;

use crate::args::{AdminCredentialsArgs, CredentialsArgs, moment};
use crate::commands::lockout;
use crate::commands::moves::settle_records;
use crate::commands::print::{print, print_tenant};
use crate::target::{Mistake, Target};

const DAY_SECONDS: u64 = 24 * 3600;

pub(crate) async fn issue_admin(target: &Target, format: Format, args: &AdminCredentialsArgs) -> anyhow::Result<()> {
    let AdminCredentialsArgs { out, user, days, read_only, force } = args;
    let mut reached = target.only_cell().await?;
    credentials::check_free(out, &credentials::ADMIN_FILES, *force)?;

    let ttl_seconds = days.saturating_mul(DAY_SECONDS);
    let issued = if *read_only {
        credentials::issue_read_only_admin(&mut reached, user, ttl_seconds).await?
    } else {
        credentials::issue_admin(&mut reached, user, ttl_seconds).await?
    };
    issued.write_admin(out)?;

    let dir = out.display();
    let until = output::moment(issued.not_after_ms);
    eprintln!(
        "tenurectl: administrator's certificate {} of cell {:?} in {dir}, valid until {until}",
        issued.serial, issued.cell
    );
    if format != Format::Table {
        let data = json!({ "cell": issued.cell, "dir": out, "serial": issued.serial, "not_after": until });
        print(&output::data(format, &data))?;
    }
    Ok(())
}

pub(crate) async fn issue(
    target: &Target,
    format: Format,
    name: &str,
    to: &CredentialsArgs,
    force: bool,
) -> anyhow::Result<()> {
    let (_, issued, _) = signed(target, name, to).await?;
    deliver(format, &issued, to, if force { Existing::Replaceable } else { Existing::Nothing })
}

pub(crate) async fn rotate(
    target: &Target,
    format: Format,
    name: &str,
    mut to: CredentialsArgs,
    revoke_old: bool,
) -> anyhow::Result<()> {
    let dir = to.out.as_deref().context("--out DIR: where are the credentials that are to be renewed?")?;
    let credentials::Current { serial: old, user } = credentials::of_tenant_in(dir, name)?;
    if revoke_old && to.format.is_some() {
        bail!(
            "--revoke-old would refuse the certificate that pods have until the Secret is applied: leave it out, apply, then \
             tenurectl tenant revoke {name} --serial {old}"
        );
    }

    if revoke_old {
        let (mut home, _) = target.tenant(name).await?;
        // Version 0.1.0 has no stable address.
        let access = home.client.get_access(api::GetAccessRequest {}).await;
        let stable_urls = &access.map(|access| access.into_inner().client_urls).unwrap_or_default();
        let change = AccessChange::RevokeRenewed { tenant: name, serial: &old, stable_urls };
        lockout::ask(target, &home.cell, change).await?;
    }

    if to.user.is_empty() {
        to.user = user.unwrap_or_default();
    }
    let flags = read_or_empty(&dir.join(FLAGS))?;
    let ca_pem = read_or_empty(&dir.join(CA_CERT))?;

    let (mut cell, issued, works_there) = signed(target, name, &to).await?;
    let has_moved = flags.contains("--etcd-servers") && !issued.endpoints.iter().any(|url| flags.contains(url));
    if has_moved && !works_there {
        bail!(
            "clients that run with these files would be locked out, because a cell on their way has a member of version \
             0.1.0: upgrade it first, or restart them with those of tenurectl tenant credentials {name} --out NEW-DIR"
        );
    }

    deliver(format, &issued, &to, Existing::Renewed)?;
    if has_moved {
        let new = certificates_of(&issued.ca_pem).unwrap_or_default();
        let is_proxied = certificates_of(&ca_pem).unwrap_or_default().iter().all(|old| new.contains(old));
        let when = if is_proxied { "when it suits you" } else { "now, because no known cell proxies the old ones" };
        eprintln!("tenurectl: the tenant has other addresses: restart its clients with the new flags {when}");
    } else if flags.contains("--etcd-servers") && issued.endpoints.iter().any(|url| !flags.contains(url)) {
        eprintln!("tenurectl: the cell has new members: restart the tenant's clients with the new flags");
    }

    let known = certificates_of(&ca_pem).unwrap_or_default();
    let has_next_ca =
        !has_moved && certificates_of(&issued.ca_pem).is_ok_and(|all| all.iter().any(|ca| !known.contains(ca)));
    if !revoke_old && has_next_ca {
        eprintln!(
            "tenurectl: ca.crt has a new CA: restart the tenant's clients. Do not revoke certificate {old} before \
             that, because it shows who has not restarted"
        );
        return Ok(());
    }
    if !revoke_old {
        eprintln!("tenurectl: when nobody uses the old one any more: tenurectl tenant revoke {name} --serial {old}");
        return Ok(());
    }

    // The serial number stood only in the file that was just replaced, so the error must name it.
    let undone = || {
        format!(
            "the new credentials are in place, certificate {old} may NOT be revoked: \
             tenurectl tenant revoke {name} --serial {old}"
        )
    };

    let mut watched = None;
    if !target.allow_lockout {
        let members = Members::of(&cell.cell).await.with_context(undone)?;
        let mut connected = ClientList::of(&members, name).await.with_context(undone)?.clients;
        connected.retain(|client| client.is_connected() && client.seen.serial == old);
        watched = Some((members, connected));
    }

    revoke(&mut cell, name.to_string(), old.clone()).await.with_context(undone)?;
    eprintln!("tenurectl: certificate {old} is revoked");

    let Some((members, connected)) = watched else { return Ok(()) };
    let out = left_behind(&members, &connected, &issued.serial).await?;
    if !out.is_empty() {
        bail!(
            "not back with the new certificate: {}. A client that does not read the files in {} again is shut out: \
             give it those files, and restart it",
            some_of(&out),
            dir.display()
        );
    }
    Ok(())
}

fn read_or_empty(file: &Path) -> anyhow::Result<String> {
    match read_pem(file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
        read => read.with_context(|| format!("read {}", file.display())),
    }
}

/// Returns the serving cell, new credentials, and whether they work at the cells that proxy too.
async fn signed(target: &Target, name: &str, to: &CredentialsArgs) -> anyhow::Result<(Reached, Credentials, bool)> {
    let (mut cell, tenant) = target.tenant(name).await?;
    if to.out.is_none() && to.format.is_none() {
        bail!(Mistake("where to? --out DIR, or --format kubernetes".to_string()));
    }

    let earlier = remnants(target.beside(&cell).await, &tenant).await?;
    let ttl_seconds = to.days.unwrap_or(365).saturating_mul(DAY_SECONDS);
    let mut issued = credentials::issue(&mut cell, name, &to.user, ttl_seconds).await?;
    // A client that still has the addresses of an earlier cell has to trust that cell's servers.
    for (Reached { status, .. }, _) in earlier.iter().filter(|(_, record)| Residence::of(record).is_proxied()) {
        if let Ok(pem) = only_certificates(&status.ca_pem)
            && !issued.ca_pem.contains(&pem)
        {
            issued.ca_pem.push_str(&pem);
        }
    }

    if let Some(url) = issued.endpoints.iter().find(|url| url.contains("//0.0.0.0:") || url.contains("//[::]:")) {
        eprintln!(
            "tenurectl: warning: no other machine reaches {url}: start the members with --advertise-client-urls, or \
             tenurectl cell access --address HOST"
        );
    }

    let works_there = earlier
        .iter()
        .all(|(old, _)| old.features().verifies_proxied_clients && cell.features().verifies_proxied_clients);
    Ok((cell, issued, works_there))
}

/// What exists before credentials are delivered.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Existing {
    /// No credentials. Files with their names are an error.
    Nothing,
    /// Files that may be replaced.
    Replaceable,
    /// Credentials that the new ones replace. The kube-apiserver has its flags already.
    Renewed,
}

fn deliver(format: Format, issued: &Credentials, to: &CredentialsArgs, existing: Existing) -> anyhow::Result<()> {
    if let Some(dir) = &to.out {
        issued.write(dir, existing != Existing::Nothing)?;
        report(issued, dir);
        if to.format.is_none() && format != Format::Table {
            let data = json!({
                "cell": issued.cell,
                "tenant": issued.tenant,
                "dir": dir,
                "serial": issued.serial,
                "not_after": output::moment(issued.not_after_ms),
                "endpoints": issued.endpoints,
            });
            print(&output::data(format, &data))?;
        }
    }
    if to.format.is_some() {
        print(&manifest(format, issued, to, existing))?;
    }
    Ok(())
}

/// Returns the Secret and, unless a Deployment uses it already, the patch that makes it do so.
fn manifest(format: Format, issued: &Credentials, to: &CredentialsArgs, existing: Existing) -> String {
    let secret = to.secret_name.clone().unwrap_or_else(|| format!("{}-etcd", issued.tenant));
    let [secret, patch] = issued.kubernetes(&to.namespace, &secret);
    match (format, existing) {
        (Format::Json, Existing::Renewed) => output::data(format, &json!({ "cell": issued.cell, "secret": secret })),
        (Format::Json, Existing::Nothing | Existing::Replaceable) => {
            output::data(format, &json!({ "cell": issued.cell, "secret": secret, "patch": patch }))
        }
        (Format::Table | Format::Yaml, Existing::Renewed) => output::data(Format::Yaml, &secret),
        (Format::Table | Format::Yaml, Existing::Nothing | Existing::Replaceable) => {
            let secret = output::data(Format::Yaml, &secret);
            let patch = output::data(Format::Yaml, &patch);
            format!(
                "{secret}---\n# kubectl patch deployment NAME --type json --patch-file FILE, with what follows\n{patch}"
            )
        }
    }
}

fn report(issued: &Credentials, dir: &Path) {
    let word = |path: &Path| output::shell_word(&path.display().to_string());
    let flags = word(&dir.join("apiserver-flags"));
    // The paths in the file have quotes if they need them, and $(…) would not take these off.
    let has_quotes = std::path::absolute(dir).is_ok_and(|dir| word(&dir).starts_with('\''));
    let start = if has_quotes {
        format!("xargs kube-apiserver … < {flags}")
    } else {
        format!("kube-apiserver $(cat {flags}) …")
    };

    let dir = dir.display();
    let until = output::moment(issued.not_after_ms);
    eprintln!(
        "tenurectl: certificate {} of cell {:?} in {dir}, valid until {until}: {start}",
        issued.serial, issued.cell
    );
}

pub(crate) async fn revoke_one(target: &Target, format: Format, name: String, serial: String) -> anyhow::Result<()> {
    let (mut cell, _) = target.tenant(&name).await?;
    let asked = async { ClientList::of(&Members::of(&cell.cell).await?, &name).await };
    // Nothing may hold a revocation up.
    let before =
        tokio::time::timeout(Duration::from_secs(2), asked).await.ok().and_then(Result::ok).unwrap_or_default();

    let tenant = revoke(&mut cell, name, serial).await?;
    let revoked = tenant.as_ref().map_or(&[][..], |tenant| &tenant.revoked_serials);
    let closed =
        Vec::from_iter(before.clients.iter().filter(|of| of.is_connected() && revoked.contains(&of.seen.serial)));
    if !closed.is_empty() {
        eprintln!("tenurectl: this closes the connections of {}", some_of(&closed));
    }

    if let Some(tenant) = &tenant {
        warn_of_mounts(tenant);
    }
    print_tenant(format, &cell.cell, tenant)
}

fn warn_of_mounts(tenant: &api::Tenant) {
    if tenant.labels.contains_key(OBJECT_NAME_LABEL) {
        eprintln!(
            "tenurectl: a pod with a revoked certificate is shut out until the operator has renewed the Tenant's Secret \
             and the kubelet has brought it, which can take three minutes: see operator-certificates.md"
        );
    }
}

async fn revoke(cell: &mut Reached, name: String, serial: String) -> anyhow::Result<Option<api::Tenant>> {
    let request = api::RevokeCredentialsRequest { tenant: name, serial, ..Default::default() };
    let answer = cell.client.revoke_credentials(request).await.map_err(|status| cell.cell.call_error(status))?;
    Ok(answer.into_inner().tenant)
}

/// Revokes all certificates issued before a time. The default is now by the cell's clock, because
/// this machine's may differ.
pub(crate) async fn revoke_all(
    target: &Target,
    format: Format,
    name: String,
    before: Option<&str>,
) -> anyhow::Result<()> {
    let read = |text| moment::milliseconds(text).map_err(|error| Mistake(format!("--before {text:?}: {error}")));
    let before = before.map(read).transpose()?;

    let (mut cell, tenant) = target.tenant(&name).await?;
    // The operator renews the forwarding records of its tenants.
    if !tenant.labels.contains_key(OBJECT_NAME_LABEL) && !target.allow_lockout {
        let proxies = remnants(target.beside(&cell).await, &tenant).await?;
        let renewed_proxies = &Vec::from_iter(proxies.iter().map(|(proxy, _)| proxy.status.cluster_id));
        lockout::ask(target, &cell.cell, AccessChange::RevokeAll { tenant: &name, renewed_proxies }).await?;
    }

    let before_ms = before.unwrap_or(cell.status.now_ms);
    let request = api::RevokeCredentialsRequest { tenant: name.clone(), all: true, before_ms, ..Default::default() };
    match cell.client.revoke_credentials(request).await {
        Ok(answer) => {
            warn_of_mounts(&tenant);
            // The certificates by which earlier cells proxy clients are revoked too.
            settle_records(target, &cell, &name).await;
            print_tenant(format, &cell.cell, answer.into_inner().tenant)
        }
        Err(status) => {
            // A member of an older release does not report its time, so there is none to repeat. It
            // uses its own time in each call.
            let moment = output::moment(before_ms);
            let again = if moment.is_empty() { None } else { advice::revoke_again(&status, &moment) };

            let error = cell.cell.call_error(status);
            let line = again.map_or_else(|| error.to_string(), |again| format!("{error}, {again}"));
            Err(anyhow::Error::new(error).context(line))
        }
    }
}

/// Reads the certificates of a file. The CA's key may be in it too, and must stay on this machine.
fn read_ca(file: &Path) -> anyhow::Result<String> {
    let text = read_pem(file).with_context(|| format!("read {}", file.display()))?;
    only_certificates(&text).map_err(|error| {
        let file = file.display();
        let why = explain(&error);
        Mistake(format!("--file {file}: {why}: name a CA's certificate, or say --of-cell for the cell's CA")).into()
    })
}

pub(crate) async fn set_trusted_ca(
    target: &Target,
    format: Format,
    name: String,
    file: Option<&Path>,
) -> anyhow::Result<()> {
    let ca_pem = file.map(read_ca).transpose()?.unwrap_or_default();
    let fleet = target.reached_for(&name).await?;
    let (mut cell, tenant) = find(fleet.clone(), &name).await?;
    if has_left(&tenant) {
        return Err(only_a_record(&cell.cell, &tenant).into());
    }

    let change = match file {
        Some(_) => AccessChange::Trust { tenant: &name, ca_pem: &ca_pem },
        None => AccessChange::TrustCell { tenant: &name, ca_pem: &cell.status.ca_pem },
    };
    if certificates_of(&ca_pem).ok() != certificates_of(&tenant.trusted_ca_pem).ok() {
        lockout::ask(target, &cell.cell, change).await?;
    }

    let mut request = api::SetTrustedCaRequest { tenant: name.clone(), ca_pem };
    let answer = cell.client.set_trusted_ca(request.clone()).await.map_err(|status| cell.cell.call_error(status))?;

    // Version 0.1.0 leaves the verdict to the cell that proxies, which has to know the CA too.
    // Version 0.3.0 takes no client's certificate.
    let each = by_holder(&request.ca_pem).unwrap_or_default().into_iter().map(|(_, pem)| pem);
    request.ca_pem = each.filter(|pem| certificates_of(pem).is_ok_and(|one| one.iter().all(is_ca))).collect();

    let mut failures = Vec::new();
    for mut other in fleet.into_iter().filter(|other| other.cell.name != cell.cell.name) {
        let set = async {
            if other.tenant(&name).await?.is_some_and(|of| has_left(&of) && is_remnant_of(&of, &tenant)) {
                other.client.set_trusted_ca(request.clone()).await.map_err(|status| other.cell.call_error(status))?;
            }
            anyhow::Ok(())
        };
        if let Err(error) = set.await {
            failures.push(error.to_string());
        }
    }

    if !failures.is_empty() {
        bail!("the CA is set, but not in all cells that proxy the tenant's clients: {}", failures.join("; "));
    }
    print_tenant(format, &cell.cell, answer.into_inner().tenant)
}
