//! Commands for the backup that a cell keeps in an object store.
//!
//! A cell reads its own backup. With `--backup` the commands read the store themselves, which needs
//! no cell.

pub(super) mod cells;
pub(super) mod keys;
pub(super) mod shred;
pub(super) mod store;

use anyhow::{Context as _, anyhow, bail, ensure};
use serde_json::{Value, json};
use tenure_admin_api::described::describe_tenant;
use tenure_admin_api::v1::{self as api, get_backup_response};
use tenure_archive::{Until, short_retention};
use tenure_provisioner::fleet::CellClient;
use tenure_provisioner::fleet::members::{Members, is_without_backup};
use tenure_provisioner::output::{self, Format};
use tenure_provisioner::transfer::TransferError;
use tenure_provisioner::transfer::backup::BackupReader;
use tenure_provisioner::transfer::locate::{WantedPast, locate};
use tenure_provisioner::transfer::restore::procedure::RestoreFleet as _;
use tenure_provisioner::transfer::verify::{self, Comparison, Verified};

use self::store::in_store;
use crate::args::BackupArgs;
use crate::commands::print::print_as;
use crate::commands::terminal::Terminal;
use crate::target::Target;

fn time(seconds: i64) -> String {
    output::moment(seconds * 1_000)
}

/// What a command prints of one cell's backup.
struct OfCell {
    rows: Vec<Vec<String>>,
    data: Value,
    problem: Option<String>,
}

/// Prints one table of all chosen cells, or a list of their data. Returns the number of rows.
async fn print_cells(
    target: &Target,
    format: Format,
    head: &[&str],
    ask: impl AsyncFn(&Target) -> anyhow::Result<OfCell>,
) -> anyhow::Result<usize> {
    let cells = target.chosen().await?;
    let is_alone = cells.len() == 1;

    let mut rows = Vec::new();
    let mut data = Vec::new();
    let mut problems = Vec::new();
    for cell in cells {
        let problem = match ask(&target.narrowed(&cell)).await {
            Err(error) if is_alone => return Err(error),
            Err(error) => Some(error.to_string()),
            Ok(of) => {
                rows.extend(of.rows);
                data.push(of.data);
                of.problem.map(|why| if is_alone { why } else { format!("cell {:?}: {why}", cell.name) })
            }
        };
        problems.extend(problem);
    }

    print_as(format, || output::table(head, &rows), || if is_alone { data[0].clone() } else { json!(data) })?;
    if problems.is_empty() { Ok(rows.len()) } else { bail!("{}", problems.join("; ")) }
}

/// Lists the tenants in the backups, or the copies of one.
pub(super) async fn list(
    target: &Target,
    format: Format,
    name: Option<String>,
    args: &BackupArgs,
) -> anyhow::Result<()> {
    const HEAD: [&str; 8] = ["CELL", "TENANT", "REVISION", "SINCE", "DELETED", "COPIED", "UID", "RESTORABLE"];
    let name = name.unwrap_or_default();
    let lacks = || anyhow!("the backup has no tenant {name:?}: tenurectl backup list shows those there are");

    if args.store.backup.is_some() || target.chosen().await?.len() == 1 {
        let OfCell { rows, data, .. } = list_cell(target, &name, args).await?;
        ensure!(name.is_empty() || !rows.is_empty(), lacks());
        return print_as(format, || output::table(&HEAD, &rows), || data);
    }

    let of_cell = async |cell: &Target| match list_cell(cell, &name, args).await {
        Err(error) if error.downcast_ref().is_some_and(is_without_backup) => {
            let data = json!({ "cell": cell.cell, "backup": null, "tenants": [] });
            Ok(OfCell { rows: Vec::new(), data, problem: None })
        }
        listed => listed,
    };
    let rows = print_cells(target, format, &HEAD, of_cell).await?;
    if name.is_empty() || rows > 0 { Ok(()) } else { Err(lacks()) }
}

async fn list_cell(target: &Target, name: &str, args: &BackupArgs) -> anyhow::Result<OfCell> {
    let (cell, backup) = match in_store(args).await? {
        Some(backup) => {
            let wanted = if name.is_empty() { None } else { Some(name) };
            let copies_max = if name.is_empty() { 1 } else { usize::MAX };
            let surveyed = backup.survey(wanted, true).await?;
            let tenants = surveyed.into_iter().map(|tenant| describe_tenant(tenant, copies_max)).collect();

            let cell = backup.name().to_string();
            let until_seconds = backup.span().await?.restorable_until;
            (cell.clone(), api::GetBackupResponse { cell, until_seconds, tenants, ..Default::default() })
        }
        None => {
            let mut cell = target.only_cell().await?;
            let request = api::GetBackupRequest { tenant: name.to_string(), without_tenants: false };
            (cell.cell.name.clone(), cell.list_backup(request).await?)
        }
    };

    let until = time(backup.until_seconds);
    let tenants = Value::Array(backup.tenants.iter().map(tenant_data).collect());
    let data = json!({ "cell": cell, "backup": backup.cell, "until": until, "tenants": tenants });
    let rows = backup.tenants.iter().map(|tenant| tenant_row(&cell, tenant)).collect();
    Ok(OfCell { rows, data, problem: None })
}

fn tenant_row(cell: &str, tenant: &get_backup_response::Tenant) -> Vec<String> {
    let copied: Vec<String> = tenant.copied_seconds.iter().map(|seconds| time(*seconds)).collect();
    let since = if tenant.copied_seconds.is_empty() { String::new() } else { time(tenant.since_seconds) };
    let uid = tenant.lineage.as_ref().map_or_else(String::new, |lineage| lineage.uid.clone());
    let restorable = match &tenant.restorable {
        None => "unknown".to_string(),
        Some(of) if of.spans.is_empty() => "nothing".to_string(),
        Some(of) => of.spans.iter().map(span_text).collect::<Vec<_>>().join(" "),
    };

    vec![
        cell.to_string(),
        tenant.name.clone(),
        tenant.revision.to_string(),
        since,
        time(tenant.deleted_seconds),
        copied.join(" "),
        uid,
        restorable,
    ]
}

fn span_text(span: &get_backup_response::Span) -> String {
    format!("{}..{}", time(span.from_seconds), time(span.until_seconds))
}

fn tenant_data(tenant: &get_backup_response::Tenant) -> Value {
    json!({
        "name": tenant.name,
        "id": tenant.id,
        "revision": tenant.revision,
        "since": time(tenant.since_seconds),
        "deleted": time(tenant.deleted_seconds),
        "copied": tenant.copied_seconds.iter().map(|seconds| time(*seconds)).collect::<Vec<_>>(),
        "backup": tenant.folder,
        "uid": tenant.lineage.as_ref().map(|lineage| &lineage.uid),
        "timeline": tenant.lineage.as_ref().map(|lineage| &lineage.timeline),
        "restorable": tenant.restorable.as_ref().map(|of| of.spans.iter().map(span_data).collect::<Vec<_>>()),
    })
}

fn span_data(span: &get_backup_response::Span) -> Value {
    json!({ "from": time(span.from_seconds), "until": time(span.until_seconds) })
}

/// Shows how far the backups reach, and what is wrong with them.
pub(super) async fn status(target: &Target, format: Format) -> anyhow::Result<()> {
    let head = ["CELL", "BACKUP", "UNTIL", "BEHIND", "NOT COPIED YET", "PROBLEM"];
    print_cells(target, format, &head, status_of_cell).await.map(drop)
}

async fn status_of_cell(target: &Target) -> anyhow::Result<OfCell> {
    let cell = target.only_chosen().await?;
    let mut members = Members::of(&cell).await?;
    for error in &members.unanswered {
        eprintln!("tenurectl: warning: {}", error.of_one_member());
    }

    let cell = cell.name;
    let state = members.backup().await?;
    // A member of version 0.1.0 does not tell its retention.
    if state.retention_seconds > 0
        && let Some(warning) = short_retention(state.retention_seconds)
    {
        eprintln!("tenurectl: warning: cell {cell:?}: {warning}");
    }
    let problem = match state.problem.as_str() {
        "" => tenure_provisioner::fleet::check::lone_leader(&members, &state).await.unwrap_or_default(),
        problem => problem.to_string(),
    };

    let behind = format!("{} s", state.behind_seconds);
    let uncopied = state.uncopied_tenants.to_string();
    let row = vec![cell.clone(), state.cell.clone(), time(state.until_seconds), behind, uncopied, problem.clone()];
    let data = json!({
        "cell": cell,
        "backup": state.cell,
        "until": time(state.until_seconds),
        "behind_seconds": state.behind_seconds,
        "uncopied_tenants": state.uncopied_tenants,
        "problem": problem,
        "former_backups": state.former_folders,
    });
    let problem = if problem.is_empty() { None } else { Some(format!("the backup is not up to date: {problem}")) };
    Ok(OfCell { rows: vec![row], data, problem })
}

/// Returns the cell that gets the copy of a tenant, and the backup that has that second.
async fn cells_of(target: &Target, name: &str, at: Option<i64>) -> anyhow::Result<(CellClient, Option<BackupReader>)> {
    let Some(seconds) = at else { return Ok((target.tenant(name).await?.0.into(), None)) };

    let (home, present) = target.tenant_if_any(name).await?.unzip();
    let fleet = target.candidates(name).await?;
    let wanted = WantedPast { name, until: Until::Seconds(seconds), present: present.as_ref() };
    let past = locate(&fleet, None, wanted).await?;

    let home = home.map(CellClient::from).or_else(|| past.cell().cloned()).context("no cell has its backup")?;
    Ok((home, Some(past.backup().clone())))
}

/// Returns the tenants of which the backup has only an earlier timeline.
async fn newer_than_backup(
    cell: &mut CellClient,
    backup: &BackupReader,
    names: &[String],
) -> anyhow::Result<Vec<String>> {
    let mut newer = Vec::new();
    for name in names {
        let Some(now) = cell.tenant(name).await?.and_then(|tenant| tenant.lineage) else { continue };
        let past = backup.past(name, Until::Seconds(backup.until_seconds)).await;
        let past = past.map_err(|error| TransferError::Verify(name.clone(), error.into()))?;

        let backed_up = past.facts.newest.lineage(name).timeline;
        if u64::from_str_radix(&now.timeline, 16).is_ok_and(|timeline| timeline != backed_up) {
            newer.push(name.clone());
        }
    }
    Ok(newer)
}

/// Restores tenants under other names, and shows how they compare with the present ones.
pub(super) async fn verify(
    target: &Target,
    format: Format,
    names: Vec<String>,
    at: Option<i64>,
    args: &BackupArgs,
) -> anyhow::Result<()> {
    let at_in_cells = if args.store.backup.is_none() { at } else { None };
    let is_of_one_past = names.len() == 1 && at_in_cells.is_some();
    let (mut cell, located) = match names.first() {
        Some(name) if target.chosen().await?.len() > 1 || is_of_one_past => cells_of(target, name, at_in_cells).await?,
        _ => (target.only_cell().await?.into(), None),
    };
    verify::check(&mut cell).await?;

    let backup = match (in_store(args).await?, located) {
        (Some(backup), _) => BackupReader::in_store(backup).await?,
        (None, Some(located)) => located,
        (None, None) => BackupReader::of_cell(cell.clone()).await?,
    };

    let seconds = at.unwrap_or(backup.until_seconds);
    let is_of_the_present = at.is_none() && args.store.backup.is_none();
    let newer = if is_of_the_present { newer_than_backup(&mut cell, &backup, &names).await? } else { Vec::new() };
    let all = verify::verify(&mut cell, &backup, names, seconds, &Terminal::default()).await?;

    let name = &cell.cell.name;
    let result = |of: &Verified| match of.comparison {
        Comparison::Equal => "equal to the tenant",
        _ if newer.contains(&of.tenant) => "not verified: the backup is older than the tenant",
        Comparison::Different => "DIFFERENT from the tenant",
        Comparison::TenantGone => "restored; the tenant is gone",
        Comparison::Compacted => "restored; the tenant has compacted that revision",
    };
    let row = |of: &Verified| {
        vec![name.clone(), of.tenant.clone(), of.revision.to_string(), of.keys.to_string(), result(of).to_string()]
    };
    let data =
        |of: &Verified| json!({ "tenant": of.tenant, "revision": of.revision, "keys": of.keys, "result": result(of) });
    print_as(
        format,
        || output::table(&["CELL", "TENANT", "REVISION", "KEYS", "RESULT"], &all.iter().map(row).collect::<Vec<_>>()),
        || json!({ "cell": name, "at": time(seconds), "tenants": Value::Array(all.iter().map(data).collect()) }),
    )?;

    if let Some(of) = all.iter().find(|of| of.comparison != Comparison::Equal && newer.contains(&of.tenant)) {
        bail!(
            "{:?} is not verified, because the backup ends before the tenant was restored or created again: repeat \
             this in a few seconds, or see whether tenurectl backup status shows a problem",
            of.tenant
        );
    }
    match all.iter().find(|of| of.comparison == Comparison::Different) {
        None => Ok(()),
        Some(of) => bail!("what is restored of {:?} is not what the tenant had", of.tenant),
    }
}
