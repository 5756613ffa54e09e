//! Commands that make a tenant of a file, an etcd, a backup or another tenant.

use anyhow::bail;
use serde_json::json;
use tenure_admin_api::v1 as api;
use tenure_archive::Until;
use tenure_provisioner::fleet::CellClient;
use tenure_provisioner::fleet::hosted::{Loss, has_fallen_back};
use tenure_provisioner::output::{Format, moment, state, table};
use tenure_provisioner::transfer::clone::clone_tenant;
use tenure_provisioner::transfer::import::{self, EtcdSource};
use tenure_provisioner::transfer::restore::procedure::{
    FileSource, FoundSource, Home, RestoreFleet, RestoreOptions, RestoreSource, home, prepare,
};
use tenure_provisioner::transfer::{NewTenant, TransferError, is_empty};

use crate::args::{ImportArgs, LimitArgs, RestoreArgs};
use crate::commands::backup::store;
use crate::commands::fall_back::{end_record, has_taken_over};
use crate::commands::going_back::{GoingBack, once_restored};
use crate::commands::print::{print_as, print_tenant, warn_of_quota};
use crate::commands::tenant::{home_of_new, read_labels};
use crate::commands::terminal::Terminal;
use crate::commands::undo;
use crate::target::{Mistake, Target};

impl RestoreFleet for Target {
    type Error = anyhow::Error;

    async fn candidates(&self, name: &str) -> anyhow::Result<Vec<CellClient>> {
        Ok(self.reached_for(name).await?.into_iter().map(CellClient::from).collect())
    }

    async fn known(&self, name: &str, needs_all: bool) -> anyhow::Result<Vec<CellClient>> {
        if needs_all {
            return Ok(self.witnesses(name).await?.cells);
        }

        let chosen = self.reached_for(name).await?;
        let others = if let [only] = &chosen[..] { self.beside(only).await } else { Vec::new() };
        Ok(chosen.into_iter().chain(others).map(CellClient::from).collect())
    }

    async fn place(&self, name: &str) -> anyhow::Result<CellClient> {
        Ok(home_of_new(self, name).await?.into())
    }
}

pub(super) async fn restore(target: &Target, format: Format, name: String, args: RestoreArgs) -> anyhow::Result<()> {
    if args.cancel {
        return cancel(target, format, name).await;
    }
    if args.new_name.as_ref() == Some(&name) && !args.replace && target.tenant_if_any(&name).await?.is_some() {
        bail!("--as {name} names the tenant itself: take another name, or leave --as out to replace it");
    }

    let to = args.new_name.as_ref().unwrap_or(&name);
    let new = new_tenant(to, &args.limits, &args.labels, args.replace)?;
    let options = RestoreOptions { new, source: source_of(&name, &args)?, keeps_revisions: args.keep_revisions };
    let prepared = prepare(target, options, &Terminal::default()).await?;

    let mut cell = prepared.home.cell.clone();
    let replaced = prepared.home.replaced.clone().filter(|replaced| !is_empty(replaced));
    let has_keys = replaced.as_ref().and_then(|replaced| replaced.usage.as_ref()).is_some_and(|usage| usage.keys > 0);
    let going_back = if prepared.goes_back() {
        GoingBack::of_tenant(&cell, to, has_keys, args.watch).await
    } else {
        GoingBack::default()
    };
    if args.dry_run {
        return print_plan(format, &prepared.home, to, &prepared.source);
    }

    going_back.allow_interrupt().await?;
    let tenant = prepared.carry_out(&Terminal::default()).await?;
    warn_of_quota(&tenant);
    print_tenant(format, &cell.cell, Some(tenant.clone()))?;

    once_restored(async {
        if let Some(replaced) = replaced {
            let advice = undo::of_restore(&mut cell, &replaced, &tenant).await;
            eprintln!("tenurectl: {advice}");
        }
        going_back.watch(&cell, &[tenant]).await
    })
    .await
}

fn source_of(name: &str, args: &RestoreArgs) -> anyhow::Result<RestoreSource> {
    let past = |until| Ok(RestoreSource::Past { tenant: name.to_string(), until, store: store::named(&args.backup)? });
    match (args.at, args.at_revision) {
        (None, Some(revision @ ..1)) => bail!("--at-revision {revision}: want a revision from 1 on"),
        (Some(seconds), _) => past(Until::Seconds(seconds)),
        (None, Some(revision)) => past(Until::Revision(revision)),
        (None, None) => Ok(RestoreSource::File(FileSource {
            path: args.from.clone().unwrap_or_default(),
            spool: args.spool.clone(),
            selection: args.selection.read(),
            allows_unreadable_values: args.selection.allow_unreadable_values,
            allows_several_control_planes: args.selection.allow_several_control_planes,
            bump_revision: args.bump_revision,
        })),
    }
}

fn print_plan(format: Format, home: &Home, name: &str, source: &FoundSource) -> anyhow::Result<()> {
    let from = match source {
        FoundSource::File { end, .. } => format!("the file, up to revision {}", end.revision),
        FoundSource::Itself(_, revision) => format!("its own revision {revision}"),
        FoundSource::Backup(past, _) => {
            let of = past.cell().map_or_else(String::new, |of| format!(" of cell {}", of.cell.name));
            let at = if past.facts.seconds == 0 { "that revision".into() } else { moment(past.facts.seconds * 1_000) };
            format!("the backup{of}, as of {at}")
        }
    };

    let cell = &home.cell.cell.name;
    let keys = home.replaced.as_ref().map(|of| of.usage.as_ref().map_or(0, |of| of.keys));
    let replaces = keys.map_or_else(|| "nothing".to_string(), |keys| format!("{keys} keys"));
    print_as(
        format,
        || table(&["CELL", "TENANT", "FROM", "REPLACES"], &[vec![cell.clone(), name.into(), from.clone(), replaces]]),
        || json!({ "cell": cell, "tenant": name, "from": from, "replaced_keys": keys }),
    )
}

pub(super) async fn clone(
    target: &Target,
    format: Format,
    from: &str,
    at_revision: i64,
    new: NewTenant,
) -> anyhow::Result<()> {
    if let Some((cell, _)) = target.tenant_if_any(&new.name).await? {
        bail!(TransferError::NameInUse { cell: cell.cell.name, tenant: new.name });
    }

    let (cell, from) = target.tenant(from).await?;
    super::lockout::ask_before_adding(target, &cell, &new.name).await?;
    let tenant = clone_tenant(&mut cell.clone().into(), &from, at_revision, new, &Terminal::default()).await?;
    print_tenant(format, &cell.cell, Some(tenant))
}

/// Refuses the URL of a kine's database, and one with a password. Neither is repeated, because
/// nothing tells where a password with a comma or a space ends.
fn check_source(url: &str) -> Result<(), Mistake> {
    let scheme = url.split_once(':').map_or("", |(scheme, _)| scheme);
    if ["postgres", "postgresql", "mysql", "sqlite", "nats"].contains(&scheme) || url.contains("@tcp(") {
        Err(Mistake("--from names a database: start a kine on it, and give the URL at which that kine listens".into()))
    } else if url.contains('@') && !scheme.starts_with("unix") {
        Err(Mistake("--from has a user: want https://HOST:PORT, and give the user with --from-user".into()))
    } else {
        Ok(())
    }
}

pub(super) async fn import(target: &Target, format: Format, name: String, args: ImportArgs) -> anyhow::Result<()> {
    if args.open_copy {
        return open_copy(target, format, name, args.replace).await;
    }
    args.from.iter().try_for_each(|url| check_source(url))?;

    let terminal = Terminal::default();
    let import = async {
        let address = args.from_access.address(args.from)?;
        let spool = args.spool.unwrap_or_else(std::env::temp_dir);
        let source =
            EtcdSource::connect(address.clone(), args.selection.read(), args.selection.allow_unreadable_values, spool)
                .await?;
        let source = source.allow_several_control_planes(args.selection.allow_several_control_planes);

        let Home { mut cell, replaced } = home(target, &name, args.replace).await?;
        let new = new_tenant(&name, &args.limits, &args.labels, replaced.is_some())?;
        let silence = if args.cut_over { Some(args.silence) } else { None };
        let is_return = replaced.as_ref().is_some_and(has_fallen_back) && has_taken_over(&address, &name).await?;

        let mut tenant = import::import(&mut cell, new, source, silence, !args.replace, &terminal).await?;
        if is_return {
            match end_record(&mut cell, &name).await {
                Ok(changed) => tenant = changed,
                Err(error) => eprintln!("tenurectl: warning: the cell still records the fall-back: {error}"),
            }
        }
        anyhow::Ok((cell, tenant))
    };

    let (cell, tenant) = tokio::select! {
        imported = import => imported?,
        never = terminal.write_lines() => never,
    };
    drop(terminal);

    warn_of_quota(&tenant);
    if tenant.usage.as_ref().is_some_and(|usage| usage.keys == 0) {
        eprintln!("tenurectl: warning: {name:?} has no keys: check --from and --prefix before a client uses it");
    }
    match step_to_open(&tenant) {
        None => eprintln!(
            "tenurectl: {name:?} is open, and nothing may write its keys in the old etcd any more. Next: start the \
             clients with the flags in DIR/apiserver-flags. If you have no credentials yet: tenurectl tenant \
             credentials {name} --out DIR"
        ),
        Some(step) => eprintln!(
            "tenurectl: {name:?} has the etcd's data, and nothing may write its keys in that etcd any more. {step}. \
             Then start the clients with the flags in DIR/apiserver-flags"
        ),
    }
    print_tenant(format, &cell.cell, Some(tenant))
}

/// Returns what keeps the clients of an imported tenant out. An import lifts no suspension.
fn step_to_open(tenant: &api::Tenant) -> Option<String> {
    if tenant.state() == api::State::Active {
        return None;
    }

    let mut command = format!("tenurectl tenant resume {}", tenant.name);
    if has_fallen_back(tenant) {
        command += " --end-fall-back";
    }
    // The restore that a refusal would advise would replace the imported data.
    if Loss::of(&tenant.labels).is_some() {
        command += " --accept-loss. A member that keeps the tenant's missing writes in a file then deletes that file, \
                    so first copy any file that tenurectl check names";
    }
    Some(format!("The tenant is still {}: to let its clients in, run {command}", state(tenant.state())))
}

async fn open_copy(target: &Target, format: Format, name: String, may_replace: bool) -> anyhow::Result<()> {
    for mut cell in target.candidates(&name).await? {
        let Some(copy) = import::copy_of(&mut cell, &name).await? else { continue };
        let keys = copy.keys;
        let revision = copy.after.unwrap_or_default().revision;
        if keys == 0 {
            bail!(
                "the import has copied no key, so there is nothing to open: tenurectl tenant restore {name} --cancel ends it"
            );
        }
        let has_data = cell.tenant(&name).await?.is_some_and(|present| !is_empty(&present));
        if has_data && !may_replace {
            bail!("the copy has {keys} keys, and would replace the tenant {name:?}: add --replace if that is meant");
        }

        let tenant = import::open_copy(&mut cell, copy).await?;
        let step = step_to_open(&tenant);
        let has = if step.is_none() { "is open, with" } else { "is written, with" };
        eprintln!(
            "tenurectl: {name:?} {has} {keys} keys up to revision {revision} of the source, and without users. Keys are \
             missing unless the import had caught up. Restart its controllers, because they may know later writes"
        );
        if let Some(step) = step {
            eprintln!("tenurectl: {step}");
        }
        return print_tenant(format, &cell.cell, Some(tenant));
    }
    bail!(TransferError::NoImport(name))
}

pub(super) fn new_tenant(
    name: &str,
    limits: &LimitArgs,
    labels: &[String],
    replace: bool,
) -> anyhow::Result<NewTenant> {
    Ok(NewTenant { name: name.to_string(), limits: limits.read()?.0, labels: read_labels(labels)?, replace })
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
