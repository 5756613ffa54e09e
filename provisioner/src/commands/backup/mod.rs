//! Commands for the backup that a cell keeps in an object store.
//!
//! A cell reads its own backup. With `--backup` the commands read the store themselves, which needs
//! no cell.

use anyhow::{Context as _, bail};
use serde_json::{Value, json};
use tenure_admin_api::v1::{self as api, get_backup_response};
use tenure_archive::{Archive, CellArchive, Copy, OperatorKeys};
use tenure_provisioner::fleet::CellClient;
use tenure_provisioner::output::{self, Format, TENANT_HEAD, tenant_row};
use tenure_provisioner::transfer::backup::BackupReader;
use tenure_provisioner::transfer::restore::whole_cell;
use tenure_provisioner::transfer::verify::{self, Comparison, Verified};

use crate::args::{BackupArgs, CellRestoreArgs};
use crate::commands::print::{print_as, warn_of_quota};
use crate::commands::terminal::Terminal;
use crate::target::Target;

/// Age in seconds at which the oldest write that is not in the backup is a problem.
const BEHIND_SECONDS_MAX: i64 = 30;

fn time(seconds: i64) -> String {
    output::moment(seconds * 1_000)
}

/// Lists the tenants in the backup, or the copies of one.
pub(super) async fn list(
    target: &Target,
    format: Format,
    name: Option<String>,
    args: &BackupArgs,
) -> anyhow::Result<()> {
    let name = name.unwrap_or_default();
    let (cell, backup) = match in_store(args).await? {
        Some(archive) => {
            let ledger = archive.ledger().await?;
            let mut tenants = Vec::new();
            for entry in ledger.tenants.values().filter(|entry| name.is_empty() || entry.name == name) {
                let copies: Vec<Copy> = if name.is_empty() {
                    entry.copy.iter().cloned().collect()
                } else {
                    archive.copies(entry.id).await?
                };
                tenants.push(get_backup_response::Tenant {
                    name: entry.name.clone(),
                    id: entry.id,
                    since_seconds: entry.since_seconds,
                    deleted_seconds: entry.gone_seconds,
                    revision: entry.revision,
                    copied_seconds: copies.iter().rev().map(|copy| copy.seconds).collect(),
                });
            }
            tenants.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
            let cell = archive.name().to_string();
            let until_seconds = ledger.until_seconds;
            (cell.clone(), api::GetBackupResponse { cell, until_seconds, tenants, ..Default::default() })
        }
        None => {
            let mut cell = target.only_cell().await?;
            let answer =
                cell.client.get_backup(api::GetBackupRequest { tenant: name.clone(), ..Default::default() }).await;
            let answer = answer.map_err(|status| cell.cell.call_error(status))?;
            (cell.cell.name.clone(), answer.into_inner())
        }
    };
    if !name.is_empty() && backup.tenants.is_empty() {
        bail!("the backup has no tenant {name:?}: tenurectl backup list shows those there are");
    }
    let row = |tenant: &get_backup_response::Tenant| {
        let copied: Vec<String> = tenant.copied_seconds.iter().map(|seconds| time(*seconds)).collect();
        let since = if tenant.copied_seconds.is_empty() { String::new() } else { time(tenant.since_seconds) };
        let (name, revision) = (tenant.name.clone(), tenant.revision.to_string());
        vec![cell.clone(), name, revision, since, time(tenant.deleted_seconds), copied.join(" ")]
    };
    let rows = || backup.tenants.iter().map(row).collect::<Vec<_>>();
    print_as(
        format,
        || output::table(&["CELL", "TENANT", "REVISION", "SINCE", "DELETED", "COPIED"], &rows()),
        || {
            let until = time(backup.until_seconds);
            json!({ "cell": cell, "backup": backup.cell, "until": until, "tenants": tenants_data(&backup) })
        },
    )
}

fn tenants_data(backup: &api::GetBackupResponse) -> Value {
    let data = |tenant: &get_backup_response::Tenant| {
        json!({
            "name": tenant.name,
            "id": tenant.id,
            "revision": tenant.revision,
            "since": time(tenant.since_seconds),
            "deleted": time(tenant.deleted_seconds),
            "copied": tenant.copied_seconds.iter().map(|seconds| time(*seconds)).collect::<Vec<_>>(),
        })
    };
    Value::Array(backup.tenants.iter().map(data).collect())
}

/// Shows how far the backup reaches, and what is wrong with it.
pub(super) async fn status(target: &Target, format: Format) -> anyhow::Result<()> {
    let cell = target.only_chosen()?.name;
    let (mut states, mut error) = (Vec::new(), None);
    for mut member in target.reached_members().await?.reached {
        match member.client.get_backup(api::GetBackupRequest { without_tenants: true, ..Default::default() }).await {
            Ok(answer) => states.push(answer.into_inner()),
            Err(status) => error = Some(member.cell.call_error(status)),
        }
    }
    states.sort_by_key(|state| (!state.is_writing, -state.until_seconds));
    let state = match (states.into_iter().next(), error) {
        (Some(state), _) => state,
        (None, Some(error)) => return Err(error.into()),
        (None, None) => return None.context("no member answers"),
    };
    let problem = match (state.problem.as_str(), state.behind_seconds) {
        (_, _) if !state.is_writing => "none of the members that answer writes it: ask the leader".to_string(),
        ("", behind) if behind > BEHIND_SECONDS_MAX => format!("it is {behind} s behind"),
        (problem, _) => problem.to_string(),
    };
    let row = || {
        let (behind, uncopied) = (format!("{} s", state.behind_seconds), state.uncopied_tenants.to_string());
        vec![cell.clone(), state.cell.clone(), time(state.until_seconds), behind, uncopied, problem.clone()]
    };
    print_as(
        format,
        || output::table(&["CELL", "BACKUP", "UNTIL", "BEHIND", "NOT COPIED YET", "PROBLEM"], &[row()]),
        || {
            json!({
                "cell": cell,
                "backup": state.cell,
                "until": time(state.until_seconds),
                "behind_seconds": state.behind_seconds,
                "uncopied_tenants": state.uncopied_tenants,
                "problem": problem,
            })
        },
    )?;
    if problem.is_empty() { Ok(()) } else { bail!("the backup is not up to date: {problem}") }
}

/// Opens the store that the flags name, or returns `None` if they name none.
pub(super) async fn in_store(args: &BackupArgs) -> anyhow::Result<Option<CellArchive>> {
    let Some(url) = &args.backup else {
        return Ok(None);
    };
    let path = args.backup_key_file.as_ref().context("say with which key: --backup-key-file FILE")?;
    let content = std::fs::read(path).with_context(|| format!("read {}", path.display()))?;
    let keys = OperatorKeys::parse(&content).with_context(|| path.display().to_string())?;
    let archive = Archive::open(url, keys)?;
    let cells = archive.cells().await?;
    let name = match (&args.backup_cell, cells.as_slice()) {
        (Some(name), _) => name.clone(),
        (None, [only]) => only.clone(),
        (None, []) => bail!("there is no backup at {url}"),
        (None, several) => {
            bail!("there are backups of several cells at {url}: say which with --backup-cell: {}", several.join(", "))
        }
    };
    let archive = archive.named(&name);
    archive.about().await?;
    Ok(Some(archive))
}

/// Restores all tenants of a cell that is gone.
pub(super) async fn restore_cell(target: &Target, format: Format, args: CellRestoreArgs) -> anyhow::Result<()> {
    let archive = in_store(&args.backup).await?.context("say where the backup is: --backup URL")?;
    let (backup, cell) = (BackupReader::in_store(archive).await?, CellClient::from(target.only_cell().await?));
    let results = whole_cell(&cell, &backup, args.at, &Terminal::default()).await?;
    let (name, tenants) = (&cell.cell.name, || results.iter().flat_map(|(_, result)| result));
    tenants().for_each(warn_of_quota);
    let rows = || tenants().map(|tenant| tenant_row(name, tenant)).collect::<Vec<_>>();
    let all = || tenants().map(|tenant| output::tenant(name, tenant)).collect();
    print_as(format, || output::table(&TENANT_HEAD, &rows()), all)?;
    let errors =
        results.iter().filter_map(|(name, result)| Some(format!("restore {name:?}: {}", result.as_ref().err()?)));
    match errors.collect::<Vec<_>>().as_slice() {
        [] => Ok(()),
        some => bail!("{} tenants are not restored, and the same command goes on: {}", some.len(), some.join("; ")),
    }
}

/// Restores tenants under other names, and shows how they compare with the present ones.
pub(super) async fn verify(
    target: &Target,
    format: Format,
    names: Vec<String>,
    at: Option<i64>,
    args: &BackupArgs,
) -> anyhow::Result<()> {
    let mut cell = CellClient::from(target.only_cell().await?);
    verify::check(&mut cell).await?;
    let backup = match in_store(args).await? {
        Some(archive) => BackupReader::in_store(archive).await?,
        None => BackupReader::of_cell(cell.clone()).await?,
    };
    let seconds = at.unwrap_or(backup.until_seconds);
    let all = verify::verify(&mut cell, &backup, names, seconds, &Terminal::default()).await?;
    let name = &cell.cell.name;
    let result = |of: &Verified| match of.comparison {
        Comparison::Equal => "equal to the tenant",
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
    match all.iter().find(|of| of.comparison == Comparison::Different) {
        None => Ok(()),
        Some(of) => bail!("what is restored of {:?} is not what the tenant had", of.tenant),
    }
}
