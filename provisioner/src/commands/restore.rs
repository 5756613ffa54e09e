//! The command that makes a tenant of an etcd's database file.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use tenure_admin_api::v1 as api;
use tenure_provisioner::cells::{CellsError, Reached};
use tenure_provisioner::output::{self, Format};
use tenure_provisioner::restore::FileHistory;
use tenure_provisioner::selection::KeySelection;
use tenure_storage::Revision;
use tonic::Code;

use crate::args::RestoreArgs;
use crate::commands::history::{finish, write};
use crate::commands::print::{print_as, print_tenant};
use crate::commands::tenant::{home_of_new, read_labels};
use crate::target::Target;

pub(crate) async fn run(target: &Target, format: Format, name: String, args: RestoreArgs) -> anyhow::Result<()> {
    if args.cancel {
        return cancel(target, format, name).await;
    }
    let path = args.from.clone().context("say which file with --from")?;
    let bar = bar();
    let history = open(&path, args.selection.read(), args.selection.allow_unreadable_values, &bar).await;
    let history = Arc::new(history.with_context(|| format!("restore from {}", path.display()))?);
    let end = history.end(args.bump_revision).with_context(|| format!("restore from {}", path.display()))?;
    let (mut cell, replace) = home(target, &name, args.replace).await?;
    let (limits, _) = args.limits.read()?;
    let begin = api::BeginRestoreRequest {
        name: name.clone(),
        source: history.source(),
        limits: Some(limits),
        labels: read_labels(&args.labels)?,
        replace,
    };
    bar.set_message("write");
    bar.set_length(history.info().bytes);
    let written = write(&mut cell, &begin, &history, &bar).await;
    let id = written.with_context(|| format!("restore from {}", path.display()))?;
    warn_if_unchecked(&history, &path.display().to_string(), &bar);
    bar.set_message("open");
    let keep_revisions = args.keep_revisions || args.bump_revision.is_some();
    let tenant = finish(&mut cell, &name, id, &end, keep_revisions).await?;
    bar.finish_and_clear();
    if let Some(tenant) = &tenant {
        warn_of_quota(tenant);
    }
    print_tenant(format, &cell.cell, tenant)
}

/// Opens a file, and checks all of it that can be checked before anything is written.
pub(super) async fn open(
    path: &Path,
    selection: KeySelection,
    allow_unreadable_values: bool,
    bar: &ProgressBar,
) -> anyhow::Result<FileHistory> {
    let (path, bar) = (path.to_path_buf(), bar.clone());
    bar.set_message("check");
    let opened = tokio::task::spawn_blocking(move || {
        let history = FileHistory::open(&path, selection.clone(), &mut |done, total| {
            bar.set_length(total);
            bar.set_position(done);
        })?;
        if !allow_unreadable_values && !selection.stripped().is_empty() {
            for piece in history.pieces(Revision::default()) {
                selection.check_values(&piece?.changes)?;
            }
        }
        Ok(history)
    });
    opened.await.context("read the file")?
}

/// Warns if a file has no hash. The database of a stopped etcd never has one, so it is not refused.
pub(super) fn warn_if_unchecked(history: &FileHistory, file: &str, bar: &ProgressBar) {
    if !history.info().has_hash {
        bar.suspend(|| {
            eprintln!(
                "tenurectl: warning: {file} has no hash, so it was not checked that its keys and values are as the etcd \
                 wrote them: compare both with etcdctl endpoint hashkv, or restore a file of etcdctl snapshot save"
            );
        });
    }
}

pub(super) fn bar() -> ProgressBar {
    let style = "{msg} [{wide_bar}] {bytes}/{total_bytes}, {bytes_per_sec}, {eta} left";
    let style = ProgressStyle::with_template(style).expect("the template is valid");
    ProgressBar::new(0).with_style(style.progress_chars("=> "))
}

/// Returns the cell for the restore, and whether it replaces a tenant there. The cell is the one
/// that has the tenant, or where the restore has begun, or else that of a new tenant. An empty
/// tenant, such as `--tenant-listen` creates, is replaced without a question.
pub(super) async fn home(target: &Target, name: &str, replace: bool) -> anyhow::Result<(Reached, bool)> {
    let is_empty = |tenant: &api::Tenant| tenant.usage.as_ref().is_some_and(|usage| usage.revision <= 1);
    match target.tenant(name).await {
        Ok((cell, tenant)) if replace || is_empty(&tenant) => return Ok((cell, true)),
        Ok((cell, _)) => {
            bail!("cell {:?} has a tenant {name:?}: take another name, or replace it with --replace", cell.cell.name)
        }
        Err(error) if matches!(error.downcast_ref(), Some(CellsError::NoTenant(_))) => {}
        Err(error) => return Err(error),
    }
    if replace {
        bail!("there is no tenant {name:?} to replace: give the command without --replace");
    }
    for mut cell in target.reached_for(name).await? {
        if is_restoring(&mut cell, name).await? {
            return Ok((cell, false));
        }
    }
    Ok((home_of_new(target, name).await?, false))
}

async fn is_restoring(cell: &mut Reached, name: &str) -> anyhow::Result<bool> {
    match cell.client.list_restores(api::ListRestoresRequest {}).await {
        Ok(answer) => Ok(answer.into_inner().restores.iter().any(|restore| restore.name == name)),
        // A cell of an earlier release has none.
        Err(status) if status.code() == Code::Unimplemented => Ok(false),
        Err(status) => Err(cell.cell.call_error(status).into()),
    }
}

async fn cancel(target: &Target, format: Format, name: String) -> anyhow::Result<()> {
    for mut cell in target.reached_for(&name).await? {
        let answer = cell.client.cancel_restore(api::CancelRestoreRequest { name: name.clone() }).await;
        if answer.map_err(|status| cell.cell.call_error(status))?.into_inner().cancelled {
            eprintln!("tenurectl: the restore of {name:?} in cell {:?} is cancelled", cell.cell.name);
            return print_as(format, String::new, || json!({ "name": name, "state": "gone" }));
        }
    }
    eprintln!("tenurectl: no restore of {name:?} is under way: nothing to cancel");
    print_as(format, String::new, || json!({ "name": name, "state": "gone" }))
}

/// Warns if the tenant has as much as it may store, so that its clients cannot write.
pub(super) fn warn_of_quota(tenant: &api::Tenant) {
    let stored = tenant.usage.as_ref().map_or(0, |usage| usage.stored_bytes);
    let quota = tenant.effective_limits.as_ref().and_then(|limits| limits.stored_bytes).unwrap_or(0);
    if quota > 0 && stored >= quota {
        eprintln!(
            "tenurectl: warning: {:?} stores {} and may store {}: it takes no writes until you raise that, with tenurectl \
             tenant limits {} --stored-bytes BYTES",
            tenant.name,
            output::bytes(stored),
            output::bytes(quota),
            tenant.name
        );
    }
}
