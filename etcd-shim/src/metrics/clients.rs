//! Metrics of whether clients get in. Only a tenant with clients has series here, and of very many
//! such tenants those that are worst off.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use tenure_cell::Cell;

use crate::clients::Clients;
use crate::metrics::tenants::TENANTS_SHOWN_MAX;
use crate::metrics::text::{family, metric_table};

const REFUSALS: &str = "tenure_client_refusals_total";
const ENDS: &str = "tenure_client_certificate_not_after_seconds";
const REFUSED: &str = "tenure_clients_refused";
const LOST: &str = "tenure_clients_lost";

pub(super) fn render(out: &mut String, cell: &Cell, clients: &Clients) {
    let connections = clients.connection_use();
    metric_table! {
        out,
        gauge "tenure_client_connections" = connections.open,
            "Places for connections that are taken at this member's fullest listener for clients";
        gauge "tenure_client_connections_max" = connections.most,
            "Places that memory and open files allow such a listener. Further clients wait";
    }

    family(out, REFUSALS, "counter", "Connections that this member has refused, by cause, also those of strangers");
    for (cause, count) in clients.refusals() {
        let _ = writeln!(out, "{REFUSALS}{{cause=\"{cause}\"}} {count}");
    }

    let mut ends = Vec::new();
    let mut refused = BTreeMap::<_, usize>::new();
    for name in clients.tenant_names() {
        let Some(now) = cell.tenant(&name).map(|tenant| clients.now(&tenant)) else { continue };
        if let Some(end_ms) = now.first_end_ms() {
            ends.push((end_ms / 1_000, name.clone()));
        }
        for cause in now.refused() {
            *refused.entry((name.clone(), cause.name())).or_default() += 1;
        }
    }

    ends.sort_unstable();
    family(out, ENDS, "gauge", "When the first certificate expires with which a client of the tenant is connected");
    for (seconds, tenant) in ends.iter().take(TENANTS_SHOWN_MAX) {
        let _ = writeln!(out, "{ENDS}{{tenant=\"{tenant}\"}} {seconds}");
    }

    let help = "Clients of the tenant that were refused within five minutes, not on purpose, and are not back";
    family(out, REFUSED, "gauge", help);
    for ((tenant, cause), count) in refused.iter().take(TENANTS_SHOWN_MAX) {
        let _ = writeln!(out, "{REFUSED}{{tenant=\"{tenant}\",cause=\"{cause}\"}} {count}");
    }

    family(
        out,
        LOST,
        "gauge",
        "1 for a tenant that has had steady clients, and has none at any member. Only the leader tells",
    );
    for tenant in cell.deserted_tenants().iter().take(TENANTS_SHOWN_MAX) {
        let _ = writeln!(out, "{LOST}{{tenant=\"{tenant}\"}} 1");
    }
}
