//! Commands about how clients reach a cell: whether it is shared, its address, and the certificates
//! that it has signed.

use std::net::Ipv6Addr;

use anyhow::Context as _;
use futures::future::join_all;
use serde_json::json;
use tenure_admin_api::v1::list_credentials_response::Certificate;
use tenure_admin_api::{ADMIN_URI, READ_ONLY_ADMIN_URI, v1 as api};
use tenure_provisioner::cells::Reached;
use tenure_provisioner::fleet::address::{AddressFailure, failure_at};
use tenure_provisioner::fleet::check::is_revoked;
use tenure_provisioner::fleet::client_list::some_of;
use tenure_provisioner::fleet::hosted::OBJECT_NAME_LABEL;
use tenure_provisioner::fleet::lockout::AccessChange;
use tenure_provisioner::output::{self, Format};
use tenure_provisioner::transfer::SHUT_OUT;
use tenure_provisioner::transfer::moves::forwarding::remnants;
use tenure_units::without_passwords;

use crate::args::AccessArgs;
use crate::commands::lockout::{self, Lockout};
use crate::commands::print::print_as;
use crate::target::Target;

/// Completes an address to a URL. The cell checks it.
fn url_of(address: &str) -> String {
    let address = address.trim().trim_end_matches('/').to_ascii_lowercase();
    let (scheme, host) = address.split_once("://").unwrap_or(("https", &address));
    let host = if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.to_string() };
    let port = if host.contains(':') && !host.ends_with(']') { "" } else { ":2379" };
    format!("{scheme}://{host}{port}")
}

/// Refuses a stable address that would shut clients out.
async fn check_address(target: &Target, cell: &mut Reached, urls: &[String]) -> anyhow::Result<()> {
    let before =
        cell.client.get_access(api::GetAccessRequest {}).await.map_err(|status| cell.cell.call_error(status))?;
    let (kept, mut dropped): (Vec<_>, Vec<_>) =
        before.into_inner().client_urls.into_iter().partition(|url| urls.contains(url));
    dropped.retain(|url| cell.status.members.iter().all(|member| !member.client_urls.contains(url)));
    if !dropped.is_empty() {
        lockout::ask(target, &cell.cell, AccessChange::DropAddress(&dropped)).await?;
    }

    let are_pods = cell.status.members.iter().flat_map(|of| &of.client_urls).all(|url| url.contains(".svc"));
    for url in urls.iter().filter(|url| !kept.contains(url)) {
        let failure = match failure_at(url, url, &cell.status.ca_pem).await {
            None => continue,
            // The operator adds the host to its members' certificates once the address is set.
            Some(AddressFailure::NotNamed) if are_pods => continue,
            Some(failure) => format!("{url} fails from here ({failure})"),
        };
        lockout::ask(target, &cell.cell, AccessChange::DeadAddress).await.with_context(|| failure.clone())?;

        // The operator hands the address to its tenants' clients at once.
        let tenants = cell.tenants(api::ListTenantsRequest::default()).await?;
        let operated = Vec::from_iter(tenants.iter().filter_map(|tenant| tenant.labels.get(OBJECT_NAME_LABEL)));
        if !operated.is_empty() {
            let whom = format!("the clients of the Tenants {}", some_of(&operated));
            return Err(Lockout { whom, advice: AccessChange::DeadAddress.advice() }).context(failure);
        }

        eprintln!("tenurectl: warning: {}", output::printable(&without_passwords(&failure)));
    }
    Ok(())
}

/// Warns of members whose certificates lack an address.
async fn warn_of_certificates(status: &api::GetCellResponse, address: &str) {
    let lacks = async |member: &api::get_cell_response::Member| {
        let url = member.client_urls.iter().find(|url| url.starts_with("https://"))?;
        let failure = failure_at(url, address, &status.ca_pem).await?;
        if failure == AddressFailure::NotNamed { Some(member.name.clone()) } else { None }
    };
    let members: Vec<_> = join_all(status.members.iter().map(lacks)).await.into_iter().flatten().collect();

    if !members.is_empty() {
        eprintln!(
            "tenurectl: warning: clients of {address} will refuse {}: add that host to the members' certificates with \
             tenurectl cell init --add-members, unless the operator runs the cell",
            output::printable(&members.join(", "))
        );
    }
}

pub(crate) async fn run(target: &Target, format: Format, args: AccessArgs) -> anyhow::Result<()> {
    let mut reached = target.only_cell().await?;
    let client_urls = Vec::from_iter(args.address.iter().map(|address| url_of(address)));

    if args.shared == Some(true) {
        lockout::ask(target, &reached.cell, AccessChange::Share).await?;
    }
    let changes_address = args.no_address || !client_urls.is_empty();
    if changes_address && !target.allow_lockout {
        check_address(target, &mut reached, &client_urls).await?;
    }

    let Reached { cell, mut client, status } = reached;
    let request = api::UpdateAccessRequest { is_shared: args.shared, client_urls, reset_client_urls: args.no_address };
    let answer = if request == api::UpdateAccessRequest::default() {
        client.get_access(api::GetAccessRequest {}).await
    } else {
        client.update_access(request).await
    };
    let api::GetAccessResponse { is_shared, client_urls } =
        answer.map_err(|status| cell.call_error(status))?.into_inner();

    if !args.address.is_empty() {
        join_all(client_urls.iter().map(|address| warn_of_certificates(&status, address))).await;
    }
    if args.shared == Some(true) {
        eprintln!("tenurectl: warning: {SHUT_OUT}");
    }

    let row = vec![cell.name.clone(), is_shared.to_string(), client_urls.join(",")];
    print_as(
        format,
        || output::table(&["CELL", "SHARED", "ADDRESS"], &[row]),
        || json!({ "cell": cell.name, "is_shared": is_shared, "client_urls": client_urls }),
    )
}

pub(crate) async fn certificates(target: &Target, format: Format, tenant: Option<String>) -> anyhow::Result<()> {
    // Each entry has a cell that has signed, and the tenant as the cell knows it that serves it.
    let (now_ms, signers): (_, Vec<(Reached, api::Tenant)>) = match tenant {
        Some(name) => {
            let (cell, tenant) = target.tenant(&name).await?;
            let others = if target.cell.is_none() && target.endpoint.is_empty() {
                target.beside(&cell).await
            } else {
                Vec::new()
            };
            let former = remnants(others, &tenant).await?.into_iter().map(|(former, _)| former);
            (cell.status.now_ms, former.chain([cell]).map(|cell| (cell, tenant.clone())).collect())
        }
        None => {
            let mut cell = target.only_cell().await?;
            let tenants = cell.tenants(api::ListTenantsRequest::default()).await?;
            (cell.status.now_ms, tenants.into_iter().map(|tenant| (cell.clone(), tenant)).collect())
        }
    };

    let mut all = Vec::new();
    for (cell, tenant) in &signers {
        let request = api::ListCredentialsRequest { tenant: tenant.name.clone() };
        match cell.client.clone().list_credentials(request).await {
            Ok(listed) => all.extend(listed.into_inner().certificates.into_iter().map(|one| (cell, tenant, one))),
            // It was deleted meanwhile.
            Err(status) if status.code() == tonic::Code::NotFound => {}
            Err(status) => return Err(cell.cell.call_error(status).into()),
        }
    }
    all.sort_by_key(|(.., certificate)| certificate.not_after_ms);

    let rows: Vec<Vec<String>> =
        all.iter().map(|(cell, tenant, certificate)| certificate_row(cell, tenant, certificate, now_ms)).collect();
    let fields = ["cell", "tenant", "role", "user", "serial", "not_after", "state"];
    let object = |row: &Vec<String>| fields.into_iter().zip(row.clone()).collect::<serde_json::Value>();
    print_as(
        format,
        || output::table(&["CELL", "TENANT", "ROLE", "USER", "SERIAL", "NOT AFTER", "STATE"], &rows),
        || rows.iter().map(object).collect(),
    )
}

fn certificate_row(cell: &Reached, tenant: &api::Tenant, certificate: &Certificate, now_ms: i64) -> Vec<String> {
    let role = match certificate.uri.as_str() {
        ADMIN_URI => "admin",
        READ_ONLY_ADMIN_URI => "read-only-admin",
        _ => "client",
    };
    let state = match (is_revoked(certificate, tenant), certificate.not_after_ms < now_ms) {
        (true, _) => "revoked",
        (false, true) => "expired",
        (false, false) => "valid",
    };
    let not_after = output::moment(certificate.not_after_ms);

    [&cell.cell.name, &tenant.name, role, &certificate.user, &certificate.serial, &not_after, state]
        .map(Into::into)
        .to_vec()
}
