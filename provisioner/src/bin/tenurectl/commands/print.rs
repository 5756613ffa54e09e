//! What the commands print.

use std::io::Write as _;

use anyhow::Context as _;
use serde_json::Value;
use tenure_admin_api::limits::{TENANT_LIMITS, TenantLimit};
use tenure_admin_api::v1 as api;
use tenure_provisioner::cells::Cell;
use tenure_provisioner::fleet::life::KnownState;
use tenure_provisioner::output::{self, Format, TENANT_HEAD, tenant_row};

pub(crate) fn print(text: &str) -> anyhow::Result<()> {
    std::io::stdout().lock().write_all(text.as_bytes()).context("print")
}

/// Drops the failure of a command that only prints, if a reader such as `head` has all it wants.
pub(crate) fn unless_unread(ended: anyhow::Result<()>) -> anyhow::Result<()> {
    let is_unread = |error: &std::io::Error| error.kind() == std::io::ErrorKind::BrokenPipe;
    ended.or_else(|error| if error.downcast_ref().is_some_and(is_unread) { Ok(()) } else { Err(error) })
}

/// Prints a table for people, or data for programs. Only the one that `format` wants is made.
pub(crate) fn print_as(
    format: Format,
    table: impl FnOnce() -> String,
    data: impl FnOnce() -> Value,
) -> anyhow::Result<()> {
    print(&match format {
        Format::Table => table(),
        Format::Json | Format::Yaml => output::data(format, &data()),
    })
}

/// Prints the tenant that a call returned.
pub(crate) fn print_tenant(format: Format, cell: &Cell, tenant: Option<api::Tenant>) -> anyhow::Result<()> {
    let tenant = tenant.context("the cell answered without a tenant")?;
    print_as(
        format,
        || output::table(&TENANT_HEAD, &[tenant_row(&cell.name, &tenant)]),
        || output::tenant(&cell.name, &tenant),
    )
}

/// Limits that a member has a bound for, which also holds with `none`.
const BOUNDED: [&str; 5] = ["response_bytes_in_flight", "watchers", "connections", "leases", "request_bytes"];

/// Warns of limits that are set higher than the member allows, and says what `none` means beside
/// "no limit".
pub(super) fn explain_limits(format: Format, set: &api::Limits, in_force: &api::Limits) {
    let is_lifted_rate = |limit: &&TenantLimit| limit.name.ends_with("_per_second") && (limit.get)(set) == Some(0);
    if let Some(TenantLimit { name, .. }) = TENANT_LIMITS.iter().find(is_lifted_rate) {
        eprintln!(
            "tenurectl: warning: {name} is set to none, so a flood is not slowed for other tenants. To remove a rate \
             and keep that protection, use --{} default",
            name.replace('_', "-")
        );
    }

    let mut bounded = Vec::new();
    for limit in TENANT_LIMITS.iter().filter(|limit| BOUNDED.contains(&limit.name)) {
        match ((limit.get)(set), (limit.get)(in_force).unwrap_or(0)) {
            (_, 0) => bounded.push(limit.name),
            (Some(set), most) if set > most => {
                eprintln!("tenurectl: warning: {} is set to {set}, but the member allows only {most}", limit.name);
            }
            _ => {}
        }
    }

    if matches!(format, Format::Table) && !bounded.is_empty() {
        eprintln!("tenurectl: the members' own bounds hold for {}: --help names them", bounded.join(", "));
    }
}

/// Warns if the tenant has as much as it may store, so that its clients cannot write.
pub(super) fn warn_of_quota(tenant: &api::Tenant) {
    let stored = tenant.usage.as_ref().map_or(0, |usage| usage.stored_bytes);
    let quota = tenant.effective_limits.as_ref().and_then(|limits| limits.stored_bytes).unwrap_or(0);
    if quota > 0 && stored >= quota {
        eprintln!(
            "tenurectl: warning: {:?} stores {} and may store {}: it takes no new keys until you raise that, with tenurectl \
             tenant limits {} --stored-bytes BYTES",
            tenant.name,
            output::bytes(stored),
            output::bytes(quota),
            tenant.name
        );
    }
}

/// Prints the states that an error speaks of, before that error.
pub(crate) fn print_candidates<'a>(states: impl IntoIterator<Item = &'a KnownState>) {
    let rows: Vec<_> = states.into_iter().map(KnownState::row).collect();
    if !rows.is_empty() {
        eprint!("{}", output::table(&KnownState::HEAD, &rows));
    }
}
