//! Commands that move tenants to another cell while they serve.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use serde_json::{Value, json};
use tenure_admin_api::v1 as api;
use tenure_provisioner::cells::{CellsError, Reached};
use tenure_provisioner::fleet::hosted::OBJECT_NAME_LABEL;
use tenure_provisioner::fleet::lockout::AccessChange;
use tenure_provisioner::fleet::occupant::only_a_record;
use tenure_provisioner::fleet::placement::{has_left, how_to_open};
use tenure_provisioner::fleet::{CellClient, Residence};
use tenure_provisioner::output::{self, Format};
use tenure_provisioner::transfer::TransferError;
use tenure_provisioner::transfer::drain::{self, Drained, Left};
use tenure_provisioner::transfer::moves::forwarding::settle;
use tenure_provisioner::transfer::moves::{self, Moved, complete, move_tenant};
use tenure_provisioner::transfer::preflight::{MoveOptions, check};
use tenure_provisioner::transfer::retire::{CellNeed, needs};

use crate::args::MoveArgs;
use crate::commands::lockout;
use crate::commands::placement::among_others;
use crate::commands::print::{print_as, print_tenant, warn_of_quota};
use crate::commands::terminal::Terminal;
use crate::target::Target;

pub(super) async fn run(
    target: &Target,
    format: Format,
    name: &str,
    to_cell: &str,
    how: MoveArgs,
) -> anyhow::Result<()> {
    let options = MoveOptions { without_backup: how.without_backup };
    let mut to = CellClient::from(target.fleet().await?.named(to_cell)?.reach().await?);

    let mut found = target.tenant(name).await;
    // No cell serves a tenant whose move ended before its last step.
    let is_unserved = found.as_ref().map_or_else(is_in_several, |(_, tenant)| !Residence::of(tenant).is_served());
    if !how.dry_run && is_unserved {
        let mut fleet = whole_fleet(target).await?;
        if let Some((at, tenant)) = complete(&mut fleet, name, &Terminal::default()).await? {
            found = Ok(((*fleet[at]).clone(), tenant));
        }
    }

    let (from, tenant) = found?;
    if has_left(&tenant) {
        return Err(only_a_record(&from.cell, &tenant).into());
    } else if Residence::of(&tenant).is_arriving() {
        return Err(TransferError::Awaited)
            .with_context(|| format!("cell {:?} does not serve {name:?}", from.cell.name));
    }

    let old = from.cell.name.clone();
    if old == to_cell {
        eprintln!("tenurectl: {name:?} is in cell {to_cell:?} already");
        if !how.dry_run {
            settle_records(target, &to, name).await;
        }
        return print_tenant(format, &to.cell, Some(tenant));
    }

    lockout::ask(target, &from.cell, AccessChange::Move { tenant: name }).await?;
    lockout::ask_before_adding(target, &to, name).await?;
    if how.dry_run {
        let checked = check(&mut from.into(), &mut to, &tenant, options).await;
        return print_plan(format, &old, &[(tenant, checked.map(|()| to_cell.to_string()))]);
    }

    let moved = move_tenant(&mut from.into(), &mut to, &tenant, options, &Terminal::default()).await;
    let Moved { tenant, pause } = moved.with_context(|| format!("move {name:?} to {to_cell:?}"))?;
    warn_of_quota(&tenant);

    let renewal = if tenant.labels.contains_key(OBJECT_NAME_LABEL) {
        "wait until its Tenant shows the new cell".to_string()
    } else {
        format!("tenurectl tenant rotate {name} --out DIR")
    };
    eprintln!(
        "tenurectl: {name:?} is served by {to_cell:?}; its writes waited {} ms. Cell {old:?} passes its clients on until they have \
         its new address: {renewal}, then restart them with its flags when it suits you",
        pause.as_millis()
    );
    settle_records(target, &to, name).await;
    print_tenant(format, &to.cell, Some(tenant))
}

async fn whole_fleet(target: &Target) -> anyhow::Result<Vec<CellClient>> {
    let mut fleet = Vec::new();
    for cell in target.fleet().await?.cells {
        let reached = cell.reach().await.context("every known cell has to answer, or be removed with cell remove")?;
        fleet.push(reached.into());
    }
    Ok(fleet)
}

pub(super) async fn take_over(
    target: &Target,
    format: Format,
    name: &str,
    to_cell: &str,
    how: MoveArgs,
) -> anyhow::Result<()> {
    let options = MoveOptions { without_backup: how.without_backup };
    let mut to = CellClient::from(target.fleet().await?.named(to_cell)?.reach().await?);

    let served = moves::take_over_with(&mut to, &whole_fleet(target).await?, name, options, &Terminal::default()).await;
    let tenant = served.with_context(|| format!("take {name:?} over"))?;

    eprintln!("tenurectl: {name:?} is served by {to_cell:?}, and its clients need that cell's addresses");
    settle_records(target, &to, name).await;
    print_tenant(format, &to.cell, Some(tenant))
}

/// Updates what the known cells keep of a tenant that `home` serves.
pub(super) async fn settle_records(target: &Target, home: &Reached, name: &str) {
    let fleet: Vec<_> = target.beside(home).await.into_iter().chain([home.clone()]).map(CellClient::from).collect();
    settle(&fleet, &[name.to_string()], &Terminal::default()).await;

    if target.known_cells().is_ok_and(|known| known.cells.len() > fleet.len()) {
        eprintln!(
            "tenurectl: warning: a cell that did not answer may proxy {name:?}, and its clients may be refused until \
             you run tenurectl tenant move {name} --to-cell {}",
            output::shell_word(&home.cell.name)
        );
    }
}

pub(super) async fn cancel(target: &Target, format: Format, name: &str) -> anyhow::Result<()> {
    let (home, tenant) = match target.tenant(name).await {
        Err(error) if !is_in_several(&error) => return Err(error),
        Ok((home, tenant)) if Residence::of(&tenant).is_served() => (home, tenant),
        Ok(_) | Err(_) => bail!(
            "none of these cells serves {name:?}, so its move is decided, or its cell is not among them: repeat the \
             move, and then move it back"
        ),
    };

    let others = target.beside(&home).await;
    let cells = moves::cancel(&mut home.clone().into(), &others, &tenant).await.context("cancel the move")?;

    let is_fleet_whole = !target.known_cells().is_ok_and(|known| known.cells.len() > others.len() + 1);
    if !cells.is_empty() {
        eprintln!("tenurectl: the move of {name:?} to {} is cancelled", cells.join(", "));
    } else if is_fleet_whole {
        eprintln!("tenurectl: no move of {name:?} is under way: nothing to cancel");
    } else {
        moves::abandon(&mut home.clone().into(), name).await.context("cancel the move")?;
        eprintln!(
            "tenurectl: {name:?} stays in cell {:?}. A cell that did not answer may have a copy of its move: stop \
             the command of that move, and repeat this one when the cell is back",
            home.cell.name
        );
    }
    print_tenant(format, &home.cell, Some(tenant))
}

fn is_in_several(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(CellsError::TenantInSeveral { .. }))
}

/// Prints where each tenant would go. Fails if one would stay.
fn print_plan(format: Format, from: &str, plan: &[(api::Tenant, Result<String, TransferError>)]) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    let mut data = Vec::new();
    for (api::Tenant { name, usage, .. }, to) in plan {
        let bytes = usage.as_ref().map_or(0, |of| of.stored_bytes);
        let problem = to.as_ref().err().map(ToString::to_string);
        let place = to.as_ref().map_or_else(|error| format!("stays: {error}"), Clone::clone);
        rows.push(vec![from.to_string(), name.clone(), output::bytes(bytes), place]);
        data.push(json!({ "name": name, "stored_bytes": bytes, "to_cell": to.as_ref().ok(), "problem": problem }));
    }

    let table = || output::table(&["CELL", "TENANT", "STORED", "WOULD MOVE TO"], &rows);
    print_as(format, table, || json!({ "cell": from, "tenants": data }))?;

    match plan.iter().filter(|(_, to)| to.is_err()).count() {
        0 => Ok(()),
        some => bail!("{some} tenants would stay"),
    }
}

/// Moves all tenants out of a cell. Then shows which clients still come to it.
pub(super) async fn drain(
    target: &Target,
    format: Format,
    name: &str,
    to_cell: Option<&str>,
    how: MoveArgs,
) -> anyhow::Result<()> {
    let cells = target.fleet().await?;
    let (mut from, others) = among_others(target, name).await?;
    let to = to_cell.map(|to_cell| cells.named(to_cell)).transpose()?;
    let options = MoveOptions { without_backup: how.without_backup };

    lockout::ask(target, &from.cell, AccessChange::Move { tenant: "" }).await?;
    for cell in others.iter().filter(|cell| to.is_none_or(|to| to == *cell)) {
        let Ok(mut reached) = cell.reach().await else { continue };
        if reached.would_shut_out().await {
            let plan = drain::plan(&mut from, &others, to, options).await?;
            if plan.iter().any(|(_, place)| place.as_ref().is_ok_and(|place| *place == cell.name)) {
                lockout::ask(target, cell, AccessChange::Share).await?;
            }
        }
    }

    if how.dry_run {
        return print_plan(format, name, &drain::plan(&mut from, &others, to, options).await?);
    }
    let Drained { left, staying } = drain::drain(&mut from, &others, to, options, &Terminal::default()).await?;
    eprintln!("tenurectl: no new tenant is placed in cell {name:?}, until {}", how_to_open(name));

    print_left(format, name, &left)?;

    let mut by_reason: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (tenant, error) in &staying {
        by_reason.entry(error.to_string()).or_default().push(format!("{tenant:?}"));
    }
    let errors: Vec<_> = by_reason.iter().map(|(why, tenants)| format!("move {}: {why}", tenants.join(", "))).collect();
    if !errors.is_empty() {
        bail!("{} tenants stay, and the same command goes on: {}", staying.len(), errors.join("; "));
    }

    let needs = needs(&mut from, &others, true).await?;
    for need in needs.iter().filter(|need| !matches!(need, CellNeed::Clients { .. })) {
        eprintln!("tenurectl: cell {name:?} is still needed, because {need}");
    }
    match left.iter().map(|of| of.connections).sum::<u64>() {
        0 if needs.is_empty() => eprintln!("tenurectl: nobody uses cell {name:?} any more"),
        0 => {}
        some => eprintln!(
            "tenurectl: {some} connections still come through cell {name:?}: give those clients new credentials"
        ),
    }
    Ok(())
}

/// Prints the tenants that have left a cell, and the connections that still come through it.
fn print_left(format: Format, cell: &str, left: &[Left]) -> anyhow::Result<()> {
    let head = ["CELL", "TENANT", "SERVED BY", "CONNECTIONS HERE"];
    let row =
        |left: &Left| vec![cell.to_string(), left.name.clone(), left.served_by.join(","), left.connections.to_string()];
    let data = |left: &Left| json!({ "name": left.name, "served_by": left.served_by, "connections": left.connections });

    print_as(
        format,
        || output::table(&head, &left.iter().map(row).collect::<Vec<_>>()),
        || json!({ "cell": cell, "tenants": Value::Array(left.iter().map(data).collect()) }),
    )
}
