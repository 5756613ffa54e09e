//! Commands that make a tenant of a file, an etcd, a backup or another tenant.

use std::time::Duration;

use anyhow::{Context as _, bail};
use serde_json::json;
use tenure_admin_api::v1 as api;
use tenure_archive::Until;
use tenure_etcd_client::{EtcdAddress, EtcdTls};
use tenure_provisioner::cells::Reached;
use tenure_provisioner::fleet::CellClient;
use tenure_provisioner::output::Format;
use tenure_provisioner::transfer::backup::BackupReader;
use tenure_provisioner::transfer::clone::clone_tenant;
use tenure_provisioner::transfer::import::{self, EtcdSource};
use tenure_provisioner::transfer::restore::Comeback;
use tenure_provisioner::transfer::{NewTenant, TransferNotice, is_empty, restore};

use crate::args::{ImportArgs, LimitArgs, RestoreArgs};
use crate::commands::backup::store::in_store;
use crate::commands::print::{print_as, print_tenant, warn_of_quota};
use crate::commands::tenant::{check_unprotected, home_of_new, read_labels};
use crate::commands::terminal::Terminal;
use crate::target::Target;

pub(super) async fn restore(target: &Target, format: Format, name: String, args: RestoreArgs) -> anyhow::Result<()> {
    if args.new_name.as_ref() == Some(&name) && !args.replace && target.tenant_if_any(&name).await?.is_some() {
        bail!("--as {name} names the tenant itself: take another name, or leave --as out to replace it");
    }
    let (cell, tenant) = match (args.at, args.at_revision) {
        (None, Some(revision @ ..1)) => bail!("--at-revision {revision}: want a revision from 1 on"),
        (Some(seconds), _) => from_backup(target, &name, Until::Seconds(seconds), &args).await?,
        (None, Some(revision)) => rewind(target, &name, revision, &args).await?,
        (None, None) if args.cancel => return cancel(target, format, name).await,
        (None, None) => from_file(target, &name, &args).await?,
    };
    warn_of_quota(&tenant);
    print_tenant(format, &cell.cell, Some(tenant))
}

async fn from_file(target: &Target, name: &str, args: &RestoreArgs) -> anyhow::Result<(CellClient, api::Tenant)> {
    let (path, terminal) = (args.from.as_ref().context("say which file with --from")?, Terminal::default());
    let what = || format!("restore from {}", path.display());
    let file =
        restore::check_file(path, args.selection.read(), args.selection.allow_unreadable_values, name, &terminal);
    let file = file.await.with_context(what)?;
    let (end, has_hash) = (file.end(args.bump_revision).with_context(what)?, file.info().has_hash);
    let (mut cell, replace) = home(target, name, args.replace).await?;
    let new = new_tenant(name, &args.limits, &args.labels, replace)?;
    let keep_revisions = args.keep_revisions || args.bump_revision.is_some();
    let tenant = restore::from_file(&mut cell, new, file, &end, keep_revisions, &terminal).await.with_context(what)?;
    drop(terminal);
    // The database of a stopped etcd never has a hash, so it is not refused.
    if !has_hash {
        eprintln!("tenurectl: {}", TransferNotice::Unchecked(path.display().to_string()));
    }
    Ok((cell, tenant))
}

/// Restores one tenant as it was, in its place or beside it.
async fn from_backup(
    target: &Target,
    name: &str,
    until: Until,
    args: &RestoreArgs,
) -> anyhow::Result<(CellClient, api::Tenant)> {
    let to = args.new_name.as_deref().unwrap_or(name);
    let present = target.tenant_if_any(to).await?.map(|(_, tenant)| tenant);
    // A tenant that goes back in time replaces itself.
    let (mut cell, replace) = home(target, to, present.is_some() && (args.replace || to == name)).await?;
    let stored = in_store(&args.backup, None, false).await?;
    let source = if stored.is_none() { target.tenant_if_any(name).await? } else { None };
    let mut fleet: Vec<CellClient> = target.reached_for(name).await?.into_iter().map(Into::into).collect();
    fleet.sort_by_key(|of| source.as_ref().is_none_or(|(serving, _)| serving.cell.name != of.cell.name));
    let new = new_tenant(to, &args.limits, &args.labels, replace)?;
    let restore = async {
        let mut past = match &stored {
            Some(backup) => BackupReader::in_store(backup.clone()).await?.past(name, until).await?,
            None => restore::past_in_fleet(fleet, name, until, source.as_ref().map(|(_, tenant)| tenant)).await?,
        };
        let comeback = match to == name {
            true => Comeback::under_own_name(present.as_ref(), &past, args.keep_revisions, args.replace)?,
            false => Comeback::Data { raises: false },
        };
        restore::from_backup(&mut cell, new, &mut past, comeback, &Terminal::default()).await
    };
    let tenant = restore.await.with_context(|| format!("restore {name:?} from the backup"))?;
    Ok((cell, tenant))
}

/// Returns a tenant to an earlier revision: by a copy of its own history, or from the backup if
/// that is compacted or read in its store.
async fn rewind(
    target: &Target,
    name: &str,
    revision: i64,
    args: &RestoreArgs,
) -> anyhow::Result<(CellClient, api::Tenant)> {
    if args.backup.backup.is_none()
        && args.new_name.is_none()
        && let (cell, tenant) = target.tenant(name).await?
        && tenant.usage.as_ref().is_some_and(|usage| revision >= usage.compact_revision)
    {
        let (mut cell, new) =
            (cell.into(), NewTenant { name: name.to_string(), replace: true, ..NewTenant::default() });
        let tenant = clone_tenant(&mut cell, &tenant, revision, new, &Terminal::default()).await?;
        return Ok((cell, tenant));
    }
    from_backup(target, name, Until::Revision(revision), args).await
}

pub(super) async fn clone(
    target: &Target,
    format: Format,
    from: &str,
    at_revision: i64,
    new: NewTenant,
) -> anyhow::Result<()> {
    if let Some((cell, _)) = target.tenant_if_any(&new.name).await? {
        bail!("cell {:?} has a tenant {:?}: take another name for the copy", cell.cell.name, new.name);
    }
    let (cell, from) = target.tenant(from).await?;
    let tenant = clone_tenant(&mut cell.clone().into(), &from, at_revision, new, &Terminal::default()).await?;
    print_tenant(format, &cell.cell, Some(tenant))
}

pub(super) async fn import(target: &Target, format: Format, name: String, args: ImportArgs) -> anyhow::Result<()> {
    let terminal = Terminal::default();
    let import = async {
        let user = args.from_user.as_ref().map(|user| user.split_once(':').context("--from-user: want USER:PASSWORD"));
        let user = user.transpose()?.map(|(name, password)| (name.to_string(), password.to_string()));
        let tls = EtcdTls { cacert: args.from_cacert, cert: args.from_cert, key: args.from_key };
        let (address, spool) =
            (EtcdAddress { endpoints: args.from, tls, user }, args.spool.unwrap_or_else(std::env::temp_dir));
        let source =
            EtcdSource::connect(address, args.selection.read(), args.selection.allow_unreadable_values, spool).await?;
        let (mut cell, replace) = home(target, &name, args.replace).await?;
        let new = new_tenant(&name, &args.limits, &args.labels, replace)?;
        let silence = args.cut_over.then(|| Duration::from_secs(args.silence));
        let tenant = import::import(&mut cell, new, source, silence, !args.replace, &terminal).await?;
        anyhow::Ok((cell, tenant))
    };
    let (cell, tenant) = tokio::select! {
        imported = import => imported?,
        never = terminal.write_lines() => never,
        _ = tokio::signal::ctrl_c() => bail!(
            "interrupted: the same command goes on from here; tenurectl tenant restore {name} --cancel deletes what has arrived"
        ),
    };
    drop(terminal);
    warn_of_quota(&tenant);
    eprintln!(
        "tenurectl: {name:?} is open, and nothing may write to the old etcd any more. Next: tenurectl tenant credentials {name} \
         --out DIR, then start the clients with the flags in DIR/apiserver-flags"
    );
    print_tenant(format, &cell.cell, Some(tenant))
}

pub(super) fn new_tenant(
    name: &str,
    limits: &LimitArgs,
    labels: &[String],
    replace: bool,
) -> anyhow::Result<NewTenant> {
    Ok(NewTenant { name: name.to_string(), limits: limits.read()?.0, labels: read_labels(labels)?, replace })
}

/// Returns the cell for the restore, and whether it replaces a tenant there. The cell is the one
/// that has the tenant, or where the restore has begun, or else that of a new tenant. An empty
/// tenant, such as `--tenant-listen` creates, is replaced without a question.
async fn home(target: &Target, name: &str, replace: bool) -> anyhow::Result<(CellClient, bool)> {
    match target.tenant_if_any(name).await? {
        // The cell would refuse it too, but only after the whole history is written.
        Some((Reached { cell, .. }, tenant)) if tenant.is_elsewhere && !tenant.served_by.is_empty() => {
            let refusal = format!(
                "the tenant is served by another cell, or was deleted there: in that case first run tenurectl tenant \
                 delete {name} --cell {}",
                tenure_provisioner::output::shell_word(&cell.name)
            );
            return Err(cell.call_error(tonic::Status::failed_precondition(refusal)).into());
        }
        Some((cell, tenant)) if replace || is_empty(&tenant) => {
            check_unprotected(&cell.cell, &tenant)?;
            return Ok((cell.into(), true));
        }
        Some((Reached { cell, .. }, _)) => {
            bail!("cell {:?} has a tenant {name:?}: take another name, or replace it with --replace", cell.name)
        }
        None if replace => {
            bail!("there is no tenant {name:?} to replace: give the command without --replace")
        }
        None => {}
    }
    for mut cell in target.reached_for(name).await? {
        if cell.restores().await?.iter().any(|restore| restore.name == name) {
            return Ok((cell.into(), false));
        }
    }
    Ok((home_of_new(target, name).await?.into(), false))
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
