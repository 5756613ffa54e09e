//! Commands that bring tenants back out of the backup, as they were at a moment.

use anyhow::{Context as _, bail};
use futures::{StreamExt as _, stream};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use serde_json::Value;
use tenure_admin_api::v1 as api;
use tenure_archive::{PastEnd, Until};
use tenure_provisioner::cells::{CellsError, Reached};
use tenure_provisioner::output::{self, Format, TENANT_HEAD, tenant_row};
use tenure_storage::Profile;

use super::settings::settle;
use super::source::{BackupReader, PastHistory, existing, in_store};
use crate::args::{BackupArgs, CellRestoreArgs, RestoreArgs};
use crate::commands::history::{finish, write};
use crate::commands::print::{print_as, print_tenant};
use crate::commands::restore::{home, warn_of_quota};
use crate::commands::tenant::read_labels;
use crate::target::Target;

/// Tenants that are restored at the same time.
const TENANTS_TOGETHER: usize = 4;

/// Restores one tenant as it was, in its place or beside it.
pub(crate) async fn tenant(
    target: &Target,
    format: Format,
    name: String,
    until: Until,
    args: RestoreArgs,
) -> anyhow::Result<()> {
    let to = args.new_name.as_ref().unwrap_or(&name);
    let existed = match target.tenant(to).await {
        Ok(_) => true,
        Err(error) if matches!(error.downcast_ref(), Some(CellsError::NoTenant(_))) => false,
        Err(error) => return Err(error),
    };
    // A tenant that goes back in time replaces itself.
    let (mut cell, replace) = home(target, to, existed && (args.replace || *to == name)).await?;
    let mut backup = open(target, &name, &args.backup, &cell).await?;
    let (source, newest) = backup.reach().await?;
    let until = if until == Until::Newest { Until::Seconds(newest) } else { until };
    let past = backup.past(&name, until);
    let begin = api::BeginRestoreRequest {
        name: to.clone(),
        source: source_of(&source, &past),
        limits: Some(args.limits.read()?.0),
        labels: read_labels(&args.labels)?,
        replace,
    };
    let bar = bar(to);
    let restored = restore(&mut cell, &begin, &past, &bar).await;
    let (mut tenant, profile) = restored.with_context(|| format!("restore {name:?} from the backup"))?;
    if !existed && *to == name {
        tenant = settle(&mut cell, &begin, &profile).await?;
    }
    bar.finish_and_clear();
    tenant.iter().for_each(warn_of_quota);
    print_tenant(format, &cell.cell, tenant)
}

/// Returns the backup that the flags name, or that of the cell that has the tenant.
async fn open(target: &Target, name: &str, args: &BackupArgs, home: &Reached) -> anyhow::Result<BackupReader> {
    if let Some(archive) = in_store(args).await? {
        return Ok(BackupReader::InStore(archive));
    }
    // A deleted tenant is looked for in the cell where it is to be restored.
    let cell = target.tenant(name).await.map_or_else(|_| home.clone(), |(cell, _)| cell);
    Ok(BackupReader::OfCell(Box::new(cell)))
}

/// Restores all tenants of a cell that is gone.
pub(crate) async fn cell(target: &Target, format: Format, args: CellRestoreArgs) -> anyhow::Result<()> {
    let archive = in_store(&args.backup).await?.context("say where the backup is: --backup URL")?;
    let (ledger, cell) = (archive.ledger().await?, target.only_cell().await?);
    let seconds = args.at.unwrap_or(ledger.until_seconds);
    if seconds > ledger.until_seconds {
        bail!("the backup reaches until {} only", output::moment(ledger.until_seconds * 1_000));
    }
    let names: Vec<String> = existing(&ledger, seconds).into_iter().map(|entry| entry.name.clone()).collect();
    if names.is_empty() {
        bail!("the backup has no tenant as of {}", output::moment(seconds * 1_000));
    }
    let (source, backup, bars) = (archive.name().to_string(), BackupReader::InStore(archive), MultiProgress::new());
    let restoring = stream::iter(names).map(|name| {
        let (past, bar) = (backup.past(&name, Until::Seconds(seconds)), bars.add(bar(&name)));
        let (cell, source) = (cell.clone(), source_of(&source, &past));
        async move {
            let restored = restore_missing(cell, &name, source, &past, &bar).await;
            bar.finish_and_clear();
            restored.with_context(|| format!("restore {name:?}"))
        }
    });
    let results: Vec<_> = restoring.buffer_unordered(TENANTS_TOGETHER).collect().await;
    let (restored, failed): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
    let mut tenants: Vec<api::Tenant> = restored.into_iter().flatten().flatten().collect();
    tenants.sort_by(|a, b| a.name.cmp(&b.name));
    tenants.iter().for_each(warn_of_quota);
    let name = &cell.cell.name;
    let rows = || tenants.iter().map(|tenant| tenant_row(name, tenant)).collect::<Vec<_>>();
    let all = || Value::Array(tenants.iter().map(|tenant| output::tenant(name, tenant)).collect());
    print_as(format, || output::table(&TENANT_HEAD, &rows()), all)?;
    let errors: Vec<String> = failed.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    match errors.len() {
        0 => Ok(()),
        some => bail!("{some} tenants are not restored, and the same command goes on: {}", errors.join("; ")),
    }
}

/// Restores a tenant, unless the cell has it with data. So the command for a whole cell can be
/// repeated.
async fn restore_missing(
    mut cell: Reached,
    name: &str,
    source: Vec<u8>,
    past: &PastHistory,
    bar: &ProgressBar,
) -> anyhow::Result<Option<api::Tenant>> {
    let found = cell.client.get_tenant(api::GetTenantRequest { name: name.to_string() }).await;
    let found = found.ok().and_then(|answer| answer.into_inner().tenant);
    if let Some(tenant) = &found
        && tenant.usage.as_ref().is_some_and(|usage| usage.revision > 1)
    {
        eprintln!("tenurectl: {name:?} has data already, and stays as it is");
        return Ok(found);
    }
    let begin =
        api::BeginRestoreRequest { name: name.to_string(), source, replace: found.is_some(), ..Default::default() };
    let (_, profile) = restore(&mut cell, &begin, past, bar).await?;
    settle(&mut cell, &begin, &profile).await
}

/// Returns the bytes by which a cell recognizes the history when the command is repeated.
fn source_of(backup: &str, past: &PastHistory) -> Vec<u8> {
    format!("backup {backup} {past}").into_bytes()
}

pub(super) fn bar(name: &str) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg}: {bytes}, {bytes_per_sec}, {elapsed}");
    let style = style.expect("the template is valid");
    ProgressBar::no_length().with_style(style).with_message(name.to_string())
}

/// Writes the history and opens the tenant. Returns it with the settings that it had.
pub(super) async fn restore(
    cell: &mut Reached,
    begin: &api::BeginRestoreRequest,
    past: &PastHistory,
    bar: &ProgressBar,
) -> anyhow::Result<(Option<api::Tenant>, Profile)> {
    let id = write(cell, begin, past, bar).await?;
    let PastEnd { end, profile } = past.end()?;
    Ok((finish(cell, &begin.name, id, &end, false).await?, profile))
}
