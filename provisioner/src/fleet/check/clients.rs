//! Whether a cell's clients get in, by what its members have seen of them.
//!
//! Hundreds of tenants meet the same trouble on the same day, so one finding has all its clients.

use std::collections::BTreeMap;

use tenure_admin_api::v1::known_client::Risk;
use tenure_admin_api::v1::{GetMemberResponse, Tenant};

use super::finding::Diagnosis;
use super::operated::{CellChange, tenant_object};
use super::report::CellReport;
use crate::fleet::client_list::{SeenClient, some_of};
use crate::fleet::labels::{ERASED_LABEL, IDLE_LABEL};
use crate::fleet::life::{Evidence, has_ca_of};
use crate::fleet::members::is_crowded;

pub(super) const LIST: &str = "tenant clients";

/// A refused client that still runs tries again within this time.
const TRYING_MS: i64 = 300_000;

/// The life of a certificate that nobody renews.
const ONE_CALL_MS: i64 = 600_000;

pub(super) fn findings(cell: &CellReport, evidence: &Evidence) -> Vec<Diagnosis> {
    let mut all = of_risks(cell);
    all.extend(of_deserted(cell));
    all.extend(of_absent(cell));
    all.extend(of_unseen(cell));
    all.extend(of_outlived(cell));
    all.extend(of_revoked(cell));
    all.extend(of_distrust(cell));
    all.extend(of_lost_ca(cell, evidence));
    all.extend(of_older_members(cell));
    all.extend(cell.members.iter().filter_map(|member| of_connections(cell, member)));
    all.extend(cell.members.iter().filter_map(|member| of_issuer(cell, member)));
    all
}

fn with_risk(client: &SeenClient) -> String {
    format!("{client} {}", client.risk())
}

fn of_risks(cell: &CellReport) -> Vec<Diagnosis> {
    let mut at_risk = Vec::from_iter(cell.client_list.clients.iter().filter(|client| client.is_at_risk()));
    at_risk.sort_by_key(|client| client.seen.not_after_ms);

    let mut by_risk = BTreeMap::<Risk, Vec<String>>::new();
    for client in at_risk {
        by_risk.entry(client.seen.risk()).or_default().push(with_risk(client));
    }

    by_risk.into_iter().rev().map(|(risk, clients)| of_risk(cell, risk, &clients)).collect()
}

fn of_risk(cell: &CellReport, risk: Risk, clients: &[String]) -> Diagnosis {
    let renew = cell.renewal();
    let add_host = CellChange::AddHost.advice(&cell.status);
    let (kind, step) = match risk {
        Risk::Refused => (
            "refused",
            "See \"A client is refused\" in certificates.md. A refusal counts for five minutes, unless the client is \
             back or its certificate is revoked"
                .to_string(),
        ),
        Risk::HostNotNamed => ("certificate", format!("{add_host}. Restart nothing until then")),
        Risk::LacksNextCa => ("certificate", format!("{renew} --force, and restart the clients, before that CA signs")),
        Risk::None | Risk::OldCa | Risk::UntriedCa | Risk::EndsSoon | Risk::CannotReconnect => (
            "certificate",
            format!(
                "{renew}. A connection keeps its certificate, so once a client has the new files, restart it or \
                 revoke the old certificate"
            ),
        ),
    };
    Diagnosis::problem(kind, format!("{}. {step}", some_of(clients)), cell.command(LIST))
}

/// Whatever keeps a tenant's clients out, and whether or not a member has seen them try.
fn of_deserted(cell: &CellReport) -> Option<Diagnosis> {
    let deserted = Vec::from_iter(cell.served().filter(|tenant| cell.client_list.has_lost_clients(tenant)));
    let first = deserted.first()?;

    let run = format!("run {}", cell.command(&format!("tenant labels {} {IDLE_LABEL}=true", first.name)));
    let declare_idle = match tenant_object(first) {
        // A tenant that was kept has the labels of its deleted object.
        Some(object) => {
            format!("add {IDLE_LABEL}: \"true\" to spec.labels of the Tenant {object}, or if that is deleted, {run}")
        }
        None => run,
    };

    let name_of = |tenant: &&Tenant| {
        let cause = if tenant.labels.contains_key(ERASED_LABEL) { " (erased by Kamaji)" } else { "" };
        format!("{:?}{cause}", tenant.name)
    };
    let names = Vec::from_iter(deserted.iter().map(name_of));
    let what = format!(
        "these tenants have lost all their clients: {}. Clients take up to two minutes to return after a restart. \
         Otherwise see that they run and reach the members, and restart them with the present credentials. Only if \
         a tenant needs no client any more, declare it idle: for {:?}, {declare_idle}",
        some_of(&names),
        first.name
    );
    Some(Diagnosis::problem("deserted", what, cell.command(LIST)))
}

/// Notes the clients that connect now and then, and have not come with a later certificate.
fn of_absent(cell: &CellReport) -> Option<Diagnosis> {
    let absent = cell.client_list.clients.iter().filter(|of| !of.is_connected() && of.seen.risk() == Risk::EndsSoon);
    let absent = absent.filter(|client| has_last_certificate(cell, client) && !was_for_one_call(client));
    let absent = Vec::from_iter(absent.map(with_risk));
    if absent.is_empty() {
        return None;
    }

    let what = format!("not connected now, but seen within a day: {}. {}", some_of(&absent), cell.renewal());
    Some(Diagnosis::note("certificate", what, cell.command(LIST)))
}

/// Returns whether the client's user was seen with no certificate that ends later.
fn has_last_certificate(cell: &CellReport, client: &SeenClient) -> bool {
    let mut of_user = cell.client_list.clients_of(&client.tenant).iter().filter(|of| of.seen.user == client.seen.user);
    of_user.all(|other| other.seen.not_after_ms <= client.seen.not_after_ms)
}

/// The operator signs such a certificate for each change of members.
fn was_for_one_call(client: &SeenClient) -> bool {
    client.tenant == "default" && client.seen.not_after_ms - client.seen.not_before_ms <= ONE_CALL_MS
}

/// Nobody may use these certificates, so they are a problem only where members cannot tell.
fn of_unseen(cell: &CellReport) -> Option<Diagnosis> {
    if cell.unseen_ends.is_empty() {
        return None;
    }

    let what = format!(
        "the certificate {}. {} or tenurectl cell admin-credentials, or revoke what is unused",
        some_of(&cell.unseen_ends),
        cell.renewal()
    );
    let is_problem = cell.client_list.older_members > 0;
    Some(Diagnosis::new("certificate", is_problem, what, cell.command("cell certificates")))
}

/// Notes the connections that have outlived a certificate which a program should have renewed.
fn of_outlived(cell: &CellReport) -> Option<Diagnosis> {
    let connected = cell.served().flat_map(|of| cell.client_list.clients_of(&of.name)).filter(|of| of.is_connected());
    let has_ended = |client: &&SeenClient| (1..cell.status.now_ms).contains(&client.seen.not_after_ms);
    let outlived = Vec::from_iter(connected.filter(has_ended).filter(|client| !client.is_at_risk()));
    if outlived.is_empty() {
        return None;
    }

    let what = format!(
        "connections have outlived their short-lived certificates: {}. See that these clients have renewed files \
         before you restart the members",
        some_of(&outlived)
    );
    Some(Diagnosis::note("certificate", what, cell.command(LIST)))
}

/// A revocation is taken for intended, but it may have hit a client that missed its renewal.
fn of_revoked(cell: &CellReport) -> Option<Diagnosis> {
    let is_trying = |client: &&SeenClient| {
        client.seen.refusal_cause == "revoked" && cell.status.now_ms - client.seen.refused_at_ms < TRYING_MS
    };
    let trying = Vec::from_iter(cell.client_list.clients.iter().filter(is_trying));
    if trying.is_empty() {
        return None;
    }

    let what = format!(
        "refused within five minutes for a revoked certificate: {}. If such a client should get in, restart it with \
         the tenant's present credentials",
        some_of(&trying)
    );
    Some(Diagnosis::note("refused", what, cell.command(LIST)))
}

/// These hosts may be strangers.
fn of_distrust(cell: &CellReport) -> Option<Diagnosis> {
    let hosts = Vec::from_iter(&cell.client_list.distrusting_hosts);
    if hosts.is_empty() {
        return None;
    }

    let what = format!(
        "clients at these hosts have refused a member's certificate within five minutes: {}. If they are yours, their \
         ca.crt lacks the cell's CA, or the certificate lacks the host that they call",
        some_of(&hosts)
    );
    Some(Diagnosis::note("refused", what, cell.command(LIST)))
}

/// A client that distrusts a member never shows its own certificate. So after a restore with
/// another CA, the members cannot tell whose clients stay away.
fn of_lost_ca(cell: &CellReport, evidence: &Evidence) -> Option<Diagnosis> {
    let said = evidence.cell(&cell.name)?;
    let own = evidence.folder(cell.backup_folder.as_ref()?)?;
    let former = own.former_folders.iter().filter_map(|name| evidence.folder(name));
    let lost_seconds = former.filter(|of| has_ca_of(said, of) == Some(false)).map(|of| of.until_seconds).max()?;

    let is_away =
        |tenant: &str| cell.client_list.clients_of(tenant).iter().all(|client| client.seen.admitted_at_ms == 0);
    let lost =
        cell.unconnected.iter().filter(|(name, newest)| newest.not_before_ms / 1_000 <= lost_seconds && is_away(name));
    let lost = Vec::from_iter(lost.map(|(name, _)| format!("{name:?}")));
    if lost.is_empty() {
        return None;
    }

    let what = format!(
        "no client gets in, because all credentials are of a CA that the cell has lost: {}. {}, and restart the clients",
        some_of(&lost),
        cell.renewal()
    );
    Some(Diagnosis::problem("certificate", what, cell.command("cell certificates")))
}

fn of_older_members(cell: &CellReport) -> Option<Diagnosis> {
    if cell.client_list.older_members == 0 {
        return None;
    }

    let upgraded = cell.members.iter().filter(|member| member.id != 0);
    let upgraded = Vec::from_iter(upgraded.map(|member| format!("{:?}", member.name)));
    // An older member relays no call, so only the members that answer are known.
    let except = if upgraded.is_empty() { String::new() } else { format!(", except {}", upgraded.join(", ")) };
    let what = format!(
        "the members that answer run version 0.3.0 or older{except}. The clients of an older member are not known, \
         and its settings are checked only if the cell was added with its endpoint"
    );
    Some(Diagnosis::note("member", what, cell.command("cell status")))
}

fn of_issuer(
    cell: &CellReport,
    GetMemberResponse { name, issuer_failure, .. }: &GetMemberResponse,
) -> Option<Diagnosis> {
    if issuer_failure.is_empty() {
        return None;
    }

    let what = format!(
        "member {name:?} cannot sign certificates: {issuer_failure}. Its --issuer-key-file must have the key of the \
         first CA in its --issuer-cert-file"
    );
    Some(Diagnosis::problem("member", what, cell.command("cell status")))
}

fn of_connections(cell: &CellReport, member: &GetMemberResponse) -> Option<Diagnosis> {
    if !is_crowded(member) {
        return None;
    }

    let GetMemberResponse { name, connections, connections_max, connections_bound, .. } = member;
    let what = format!(
        "member {name:?} has {connections} of at most {connections_max} connections. At that limit new clients wait, \
         because {connections_bound}, or move tenants to another cell"
    );
    Some(Diagnosis::problem("connections", what, cell.command(LIST)))
}
