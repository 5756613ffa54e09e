//! The command that lists who is connected to the cells, and whom they have refused.

use serde_json::{Value, json};
use tenure_admin_api::v1::known_client::Risk;
use tenure_provisioner::cells::Cell;
use tenure_provisioner::fleet::client_list::{ClientList, SeenClient};
use tenure_provisioner::fleet::members::Members;
use tenure_provisioner::output::{Format, moment, table};

use crate::commands::print::print_as;
use crate::target::{Answering, Target, complete};

const HEAD: [&str; 10] =
    ["CELL", "TENANT", "USER", "FROM", "WAY", "CONNECTIONS", "MEMBERS", "SERIAL", "NOT AFTER", "STATE"];

pub(super) async fn list(target: &Target, format: Format, name: Option<&str>) -> anyhow::Result<()> {
    let Answering { reached, mut missing } = match name {
        Some(name) => Answering { reached: vec![target.tenant(name).await?.0], missing: 0 },
        None => target.reached().await?,
    };

    let mut rows = Vec::new();
    let mut all = Vec::new();
    for cell in reached.iter().map(|reached| &reached.cell) {
        let members = Members::of(cell).await?;
        for error in &members.unanswered {
            eprintln!("tenurectl: warning: {}", error.of_one_member());
        }

        let client_list = ClientList::of(&members, name.unwrap_or_default()).await?;
        explain(cell, &client_list, name.is_none() && format == Format::Table);
        missing += members.unanswered.len() + client_list.older_members;

        rows.extend(client_list.clients.iter().map(|client| row(cell, client)));
        all.push(json!({
            "cell": cell.name,
            "clients": Vec::from_iter(client_list.clients.iter().map(data)),
            "refusals": client_list.refusals,
        }));
    }

    print_as(format, || table(&HEAD, &rows), || Value::Array(all))?;
    complete(missing)
}

/// Says what the rows lack.
fn explain(Cell { name, .. }: &Cell, client_list: &ClientList, with_refusals: bool) {
    if client_list.older_members > 0 {
        eprintln!(
            "tenurectl: warning: {} members of cell {name:?} are too old to list clients",
            client_list.older_members
        );
    }
    for of in client_list.tenants.values().filter(|of| of.is_partial) {
        eprintln!("tenurectl: {:?} may have further clients, whose certificates end later", of.tenant);
    }

    let refusals = client_list.refusals.iter().filter(|(_, count)| **count > 0);
    let refusals = Vec::from_iter(refusals.map(|(cause, count)| format!("{count} {cause}")));
    if with_refusals && !refusals.is_empty() {
        eprintln!("tenurectl: refused connections in cell {name:?} since its members started: {}", refusals.join(", "));
    }
}

fn row(cell: &Cell, client: &SeenClient) -> Vec<String> {
    let seen = &client.seen;
    let state = if client.is_at_risk() {
        client.risk()
    } else if client.is_connected() {
        "connected".to_string()
    } else if seen.refused_at_ms > seen.admitted_at_ms {
        format!("last refused {}: {}", moment(seen.refused_at_ms), seen.refusal_cause)
    } else {
        format!("last got in {}", moment(seen.admitted_at_ms))
    };

    let way = seen.way().as_str_name().to_lowercase();
    let members = Vec::from_iter(client.connected_at.clone()).join(",");
    let count = seen.connections.to_string();
    let end = moment(seen.not_after_ms);

    let row = [&cell.name, &client.tenant, &seen.user, &seen.host, &way, &count, &members, &seen.serial, &end, &state];
    row.map(|text| if text.is_empty() { "-".to_string() } else { text.clone() }).to_vec()
}

fn data(client: &SeenClient) -> Value {
    let seen = &client.seen;
    let time = |at_ms| if at_ms == 0 { None } else { Some(moment(at_ms)) };
    let risk = if seen.risk() == Risk::None { None } else { Some(seen.risk().as_str_name().to_lowercase()) };
    let problem = if client.is_at_risk() { Some(client.risk()) } else { None };

    json!({
        "tenant": client.tenant,
        "user": seen.user,
        "from": seen.host,
        "way": seen.way().as_str_name().to_lowercase(),
        "called": seen.called,
        "connections": seen.connections,
        "members": client.connected_at,
        "serial": seen.serial,
        "not_after": time(seen.not_after_ms),
        "connected_at": time(seen.admitted_at_ms),
        "refusals": seen.refusals,
        "refusal_cause": seen.refusal_cause,
        "refused_at": time(seen.refused_at_ms),
        "risk": risk,
        "problem": problem,
    })
}
