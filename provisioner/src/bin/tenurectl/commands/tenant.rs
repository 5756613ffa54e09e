//! Commands that create, show, change and delete tenants.

use std::collections::HashMap;
use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde_json::{Value, json};
use tenure_admin_api::limits::{TENANT_LIMITS, TenantLimit};
use tenure_admin_api::v1::{self as api, State};
use tenure_provisioner::cells::{Cell, CellsError, Reached, find, place};
use tenure_provisioner::fleet::hosted::{OBJECT_NAME_LABEL, has_fallen_back, is_suspended_by_hand, stopped_because};
use tenure_provisioner::fleet::labels::{warning_of, warning_of_record};
use tenure_provisioner::fleet::member_problems::DiskRoom;
use tenure_provisioner::fleet::occupant::{check_unprotected, only_a_record};
use tenure_provisioner::fleet::placement::{Order, PlaceError, choose, disk_room, has_left, why_without_room};
use tenure_provisioner::fleet::state_change::{StateChange, StateOutcome, change_state};
use tenure_provisioner::fleet::{AdminRefusal, PROTECTED_LABEL, Residence, plain_label};
use tenure_provisioner::output::{self, Format, TENANT_HEAD, limit_text, tenant_row};
use tenure_provisioner::transfer::TransferError;
use tenure_provisioner::transfer::moves::forwarding::delete_everywhere;
use tenure_provisioner::transfer::warn_of_sharing;

use crate::args::LimitArgs;
use crate::commands::print::{explain_limits, print, print_as, print_tenant};
use crate::commands::terminal::Terminal;
use crate::commands::undo;
use crate::target::{Answering, Mistake, Target, complete};

pub(crate) async fn create(
    target: &Target,
    format: Format,
    name: String,
    limits: &LimitArgs,
    labels: &[String],
) -> anyhow::Result<()> {
    let (limits, _) = limits.read()?;
    let labels = read_labels(labels)?;
    let mut cell = home_of_new(target, &name).await?;
    if disk_room(&mut cell).await? == DiskRoom::None && cell.tenant(&name).await?.is_none() {
        return Err(PlaceError::Closed(vec![why_without_room(&cell.cell.name)]).into());
    }

    let request = api::CreateTenantRequest { name: name.clone(), limits: Some(limits), labels };
    let answer = cell.client.create_tenant(request).await.map_err(|status| cell.cell.call_error(status))?;
    let api::CreateTenantResponse { tenant, created } = answer.into_inner();

    if let Some(record) = tenant.as_ref().filter(|tenant| has_left(tenant)) {
        return Err(only_a_record(&cell.cell, record).into());
    } else if !created {
        eprintln!("tenurectl: tenant {name:?} was there already, and is as it was");
    }
    print_tenant(format, &cell.cell, tenant)
}

/// Returns the cell for a tenant: the one that `--cell` names, or else the one that has the tenant
/// already, or else the least loaded.
pub(super) async fn home_of_new(target: &Target, name: &str) -> anyhow::Result<Reached> {
    let mut home = match &target.cell {
        Some(wanted) if target.endpoint.is_empty() => home_in(target, wanted, name).await,
        Some(_) | None => home_in_any(target, name).await,
    }?;

    super::lockout::ask_before_adding(target, &home, name).await?;
    warn_of_sharing(&mut home, name, &Terminal::default()).await;
    Ok(home)
}

/// A tenant's name is unique among all cells, so all are asked.
///
/// # Errors
/// If a cell does not answer: it may have a tenant of that name.
async fn home_in_any(target: &Target, name: &str) -> anyhow::Result<Reached> {
    let reached = target.reached_for(name).await?;
    match find(reached.clone(), name).await {
        Ok((cell, _)) => Ok(cell),
        Err(CellsError::NoTenant(_)) => match place(reached.clone())? {
            // Whoever names one cell means it, drained or not.
            only if reached.len() == 1 => Ok(only),
            _ => Ok(choose(without_lockouts(target, reached, name).await, Order::FewestBytes).await?),
        },
        Err(error) => Err(error.into()),
    }
}

/// Leaves out the cells whose clients a new tenant would shut out, unless that leaves none.
async fn without_lockouts(target: &Target, all: Vec<Reached>, name: &str) -> Vec<Reached> {
    let mut safe = Vec::new();
    for cell in &all {
        if super::lockout::ask_before_adding(target, cell, name).await.is_ok() {
            safe.push(cell.clone());
        }
    }
    if safe.is_empty() { all } else { safe }
}

/// With `--cell`, another cell that does not answer causes a warning only.
///
/// # Errors
/// [`CellsError::TenantElsewhere`] if another cell has a tenant of that name.
async fn home_in(target: &Target, wanted: &str, name: &str) -> anyhow::Result<Reached> {
    let own = target.only_cell().await?;
    match find(target.others(wanted).await?, name).await {
        Ok((cell, record)) if has_left(&record) && own.clone().tenant(name).await?.is_none() => {
            Err(only_a_record(&cell.cell, &record).into())
        }
        Ok((_, record)) if has_left(&record) => Ok(own),
        Ok((cell, _)) => Err(CellsError::TenantElsewhere { tenant: name.to_string(), cell: cell.cell.name }.into()),
        Err(CellsError::NoTenant(_)) => Ok(own),
        Err(error) => Err(error.into()),
    }
}

pub(crate) async fn get(target: &Target, format: Format, name: &str) -> anyhow::Result<()> {
    let (mut cell, tenant) = target.tenant(name).await?;
    explain_suspension(&tenant);
    if matches!(format, Format::Table) {
        return print_tenant(format, &cell.cell, Some(tenant));
    }

    let facts = cell.tenant_facts(name).await?;
    let mut data = output::tenant(&cell.cell.name, &tenant);
    data["has_had_clients"] = json!(facts.map(|facts| facts.has_had_clients));
    print(&output::data(format, &data))
}

/// Says why a tenant is suspended, unless a person has simply suspended it. Scripts read the
/// table's state, so that has one word for all suspensions.
fn explain_suspension(tenant: &api::Tenant) {
    let name = &tenant.name;
    if has_fallen_back(tenant) {
        eprintln!("tenurectl: {name:?} has fallen back to an etcd: see way-back.md");
    } else if stopped_because(tenant).is_some() {
        eprintln!("tenurectl: its cell has stopped {name:?}: see tenurectl check");
    }
}

pub(crate) async fn list(target: &Target, format: Format, labels: &[String], deleting: bool) -> anyhow::Result<()> {
    let labels = read_labels(labels)?;
    let Answering { reached, missing } = target.reached().await?;

    let mut rows = Vec::new();
    let mut all = Vec::new();
    for mut cell in reached {
        let request = api::ListTenantsRequest { labels: labels.clone(), deleting, ..Default::default() };
        for tenant in &cell.tenants(request).await? {
            explain_suspension(tenant);
            rows.push(tenant_row(&cell.cell.name, tenant));
            all.push(output::tenant(&cell.cell.name, tenant));
        }

        let warn = |error: &CellsError| eprintln!("tenurectl: warning: unfinished restores are not listed: {error}");
        for restore in cell.restores().await.inspect_err(warn).unwrap_or_default() {
            let name = &restore.name;
            let cell = &cell.cell.name;
            eprintln!("tenurectl: {name:?} is being written in cell {cell:?}, {} keys so far", restore.keys);
        }
    }

    print_as(format, || output::table(&TENANT_HEAD, &rows), || Value::Array(all))?;
    complete(missing)
}

pub(crate) async fn limits(target: &Target, format: Format, name: String, limits: &LimitArgs) -> anyhow::Result<()> {
    let (mut cell, mut tenant) = target.tenant(&name).await?;
    let (set, reset) = limits.read()?;
    if set != api::Limits::default() || !reset.is_empty() {
        let request = api::UpdateTenantRequest { name, limits: Some(set), reset_limits: reset, ..Default::default() };
        let changed = cell.client.update_tenant(request).await.map_err(|status| cell.cell.call_error(status))?;
        tenant = changed.into_inner().tenant.unwrap_or_default();
    }

    let [set, in_force] = [tenant.limits, tenant.effective_limits].map(Option::unwrap_or_default);
    let [own, effective] = [&set, &in_force].map(output::limits);
    explain_limits(format, &set, &in_force);

    let row = |limit: &TenantLimit| {
        let source = if own.get(limit.name).is_some() { "tenant" } else { "cell" };
        vec![limit.name.to_string(), limit_text(&effective, limit), source.to_string()]
    };
    let rows = || TENANT_LIMITS.iter().map(row).collect::<Vec<_>>();
    print_as(
        format,
        || output::table(&["LIMIT", "VALUE", "SET BY"], &rows()),
        || json!({ "cell": cell.cell.name, "tenant": tenant.name, "limits": own, "effective_limits": effective }),
    )
}

/// Prints a tenant's labels. The data for programs is the whole tenant, as after a change.
pub(crate) async fn show_labels(target: &Target, format: Format, name: &str) -> anyhow::Result<()> {
    let (Reached { cell, .. }, tenant) = target.tenant(name).await?;
    let mut rows: Vec<_> =
        tenant.labels.iter().map(|(label, value)| vec![cell.name.clone(), label.clone(), value.clone()]).collect();
    rows.sort();
    print_as(format, || output::table(&["CELL", "LABEL", "VALUE"], &rows), || output::tenant(&cell.name, &tenant))
}

pub(crate) async fn labels(target: &Target, format: Format, name: String, labels: Vec<String>) -> anyhow::Result<()> {
    let (gone, kept): (Vec<String>, Vec<String>) =
        labels.into_iter().partition(|label| label.ends_with('-') && !label.contains('='));
    let remove_labels = Vec::from_iter(gone.iter().map(|label| label.trim_end_matches('-').to_string()));
    let labels = read_labels(&kept)?;

    let (mut cell, tenant) = target.tenant(&name).await?;
    let warning_of_removal = |label: &String| {
        if tenant.labels.contains_key(label) { warning_of_record(label) } else { warning_of(label, "") }
    };
    for warning in remove_labels.iter().filter_map(warning_of_removal) {
        eprintln!("tenurectl: warning: {}", output::printable(&warning));
    }

    let request = api::UpdateTenantRequest { name, labels, remove_labels, ..Default::default() };
    let changed = cell.client.update_tenant(request).await.map_err(|status| cell.cell.call_error(status))?;
    print_tenant(format, &cell.cell, changed.into_inner().tenant)
}

pub(crate) async fn protect(target: &Target, format: Format, name: String) -> anyhow::Result<()> {
    let (home, _) = target.tenant(&name).await?;
    // Version 0.1.0 would take the label and ignore it.
    if !home.features().protects_tenants {
        bail!("not all members of cell {:?} can protect a tenant: upgrade or start them first", home.cell.name);
    }
    labels(target, format, name, vec![format!("{PROTECTED_LABEL}=true")]).await
}

/// Reads `NAME=VALUE` pairs.
pub(super) fn read_labels(given: &[String]) -> anyhow::Result<HashMap<String, String>> {
    given.iter().map(|text| read_label(text)).collect()
}

fn read_label(text: &str) -> anyhow::Result<(String, String)> {
    let (name, value) = text.split_once('=').ok_or_else(|| Mistake(format!("label {text:?}: want NAME=VALUE")))?;
    if let Some(warning) = warning_of(name, value) {
        eprintln!("tenurectl: warning: {}", output::printable(&warning));
    }
    Ok((name.to_string(), plain_label(name, value).map_err(Mistake)?))
}

pub(crate) async fn set_state(target: &Target, format: Format, name: String, state: State) -> anyhow::Result<()> {
    let (mut cell, _) = target.tenant(&name).await?;
    let changed = write_state(&mut cell, name, state).await?;
    print_tenant(format, &cell.cell, changed)
}

pub(super) async fn write_state(
    cell: &mut Reached,
    name: String,
    state: State,
) -> Result<Option<api::Tenant>, CellsError> {
    let request = api::SetTenantStateRequest { name, state: state.into() };
    let changed = cell.client.set_tenant_state(request).await.map_err(|status| cell.cell.call_error(status))?;
    Ok(changed.into_inner().tenant)
}

pub(crate) async fn suspend(target: &Target, format: Format, name: String) -> anyhow::Result<()> {
    let (cell, suspended) = write_suspension(target, name).await?;
    print_tenant(format, &cell.cell, Some(suspended))
}

/// The time for which a change by the operator is expected to be under way, in a cell that has no
/// conditional command.
const OPERATOR_CHANGE: Duration = Duration::from_secs(1);

const SUSPEND_ATTEMPTS: usize = 10;

/// Suspends a tenant, and does so again if another change has crossed that.
pub(super) async fn write_suspension(target: &Target, name: String) -> anyhow::Result<(Reached, api::Tenant)> {
    let (mut cell, mut tenant) = target.tenant(&name).await?;
    for _ in 0..SUSPEND_ATTEMPTS {
        let outcome = change_state(&mut cell, &tenant, &StateChange::suspension_by_hand(&tenant)).await;
        match outcome.map_err(|status| cell.cell.call_error(status))? {
            StateOutcome::Outdated(present) => tenant = present,
            StateOutcome::InSteps(suspended) if suspended.labels.contains_key(OBJECT_NAME_LABEL) => {
                tokio::time::sleep(OPERATOR_CHANGE).await;
                (cell, tenant) = target.tenant(&name).await?;
                if is_suspended_by_hand(&tenant) {
                    return Ok((cell, tenant));
                }
            }
            StateOutcome::AtOnce(suspended) | StateOutcome::InSteps(suspended) => return Ok((cell, suspended)),
        }
    }
    bail!(
        "{name:?} is not suspended, because the operator keeps changing it: upgrade the operator if it is older than \
         0.3.0, and give the Tenant's Namespace the label tenure.dev/suspended=true"
    )
}

pub(crate) async fn compact(
    target: &Target,
    format: Format,
    name: String,
    revision: Option<i64>,
) -> anyhow::Result<()> {
    let (mut cell, tenant) = target.tenant(&name).await?;
    let revision = revision.unwrap_or_else(|| tenant.usage.unwrap_or_default().revision);

    let compacted = loop {
        match cell.client.compact_tenant(api::CompactTenantRequest { name: name.clone(), revision }).await {
            // A long history outlasts one call. A cell that hangs fails the next line.
            Err(status) if AdminRefusal::of(&status) == AdminRefusal::TimedOut => {
                let present = cell.tenant(&name).await?.filter(|present| Residence::of(present).is_served());
                anyhow::ensure!(
                    present.is_some_and(|it| (it.id, it.created_at_ms) == (tenant.id, tenant.created_at_ms)),
                    "tenant {name:?} was replaced or moved meanwhile: repeat the command if you mean the present one"
                );
                eprintln!("tenurectl: the cell is still releasing the space, and goes on if you interrupt this");
            }
            compacted => break compacted,
        }
    };

    let answer = compacted.map_err(|status| cell.cell.call_error(status))?;
    print_tenant(format, &cell.cell, answer.into_inner().tenant)
}

pub(crate) async fn disarm(target: &Target, format: Format, name: String) -> anyhow::Result<()> {
    let (mut cell, _) = target.tenant(&name).await?;
    let disarmed = cell.client.disarm_tenant(api::DisarmTenantRequest { name }).await;
    let answer = disarmed.map_err(|status| cell.cell.call_error(status))?;
    print_tenant(format, &cell.cell, answer.into_inner().tenant)
}

pub(crate) async fn delete(target: &Target, format: Format, name: String, yes: bool) -> anyhow::Result<()> {
    // The command may be a repetition of one whose response was lost.
    let Some((cell, mut tenant)) = target.tenant_if_any(&name).await? else {
        eprintln!("tenurectl: there is no tenant {name:?}: nothing to delete");
        return print_as(format, String::new, || json!({ "name": name, "state": "gone" }));
    };

    check_unprotected(&cell.cell, &tenant)?;
    let residence = Residence::of(&tenant);
    if residence.has_left() && target.cell.is_none() && target.endpoint.is_empty() {
        return Err(only_a_record(&cell.cell, &tenant).into());
    }

    // The copy of a move that is decided is the tenant itself, although no cell serves it yet.
    if residence.is_arriving() {
        let mut all = Vec::new();
        for mut other in target.beside(&cell).await {
            all.extend(other.tenant(&name).await?.filter(|of| of.created_at_ms == tenant.created_at_ms));
        }
        let is_served = all.iter().any(|copy| Residence::of(copy).is_served());
        if !is_served && (!all.is_empty() || tenant.labels.contains_key(PROTECTED_LABEL)) {
            return Err(TransferError::Awaited)
                .with_context(|| format!("{name:?} is not deleted in {:?}", cell.cell.name));
        }
    }

    if !yes && !std::io::stdin().is_terminal() {
        bail!(Mistake(format!("tenant {name:?} would be deleted with all its data: say --yes")));
    }

    let mut others = Vec::new();
    if let Residence::Left { to } = &residence {
        eprintln!("tenurectl: this only ends the proxying of {name:?}, and deletes nothing at {}", to.join(","));
    } else if residence.is_served() && name != "default" {
        eprintln!("tenurectl: {}", undo::of_deletion(&cell, &tenant).await);
        others = target.beside(&cell).await;
    }

    if !yes {
        confirm(&name, &cell.cell, &tenant)?;
    }

    delete_everywhere(&cell, others, &tenant, &Terminal::default()).await?;
    tenant.set_state(State::Deleting);
    print_tenant(format, &cell.cell, Some(tenant))
}

/// Asks the user to type the name of the tenant that is about to be deleted.
///
/// # Errors
/// If the user types another name.
fn confirm(name: &str, cell: &Cell, tenant: &api::Tenant) -> anyhow::Result<()> {
    let keys = tenant.usage.as_ref().map_or(0, |usage| usage.keys);
    eprint!("Delete tenant {name:?} of cell {:?} with {keys} keys? Type its name: ", cell.name);

    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).context("read the answer")?;
    if answer.trim() != name {
        bail!("nothing was deleted");
    }
    Ok(())
}

pub(crate) async fn usage(target: &Target, format: Format, name: String) -> anyhow::Result<()> {
    let (mut cell, tenant) = target.tenant(&name).await?;
    let answer = cell.client.get_usage(api::GetUsageRequest { name }).await;
    let mut prefixes = answer.map_err(|status| cell.cell.call_error(status))?.into_inner().prefixes;
    prefixes.sort_by_key(|row| std::cmp::Reverse(row.bytes));

    let cell = &cell.cell.name;
    let table = || {
        let row = |prefix: &str, keys: u64, bytes| {
            vec![cell.clone(), prefix.to_string(), keys.to_string(), output::bytes(bytes)]
        };
        let mut rows: Vec<_> = prefixes.iter().map(|of| row(&of.prefix, of.keys, of.bytes)).collect();
        let keys = prefixes.iter().map(|of| of.keys).sum();
        let bytes = prefixes.iter().map(|of| of.bytes).sum();
        rows.push(row("total", keys, bytes));
        output::table(&["CELL", "PREFIX", "KEYS", "BYTES"], &rows)
    };
    let data = || {
        let rows = prefixes.iter().map(|row| json!({ "prefix": row.prefix, "keys": row.keys, "bytes": row.bytes }));
        json!({ "cell": cell, "tenant": tenant.name, "prefixes": rows.collect::<Vec<_>>() })
    };
    print_as(format, table, data)
}
