//! Commands that make a tenant of a file, an etcd, a backup or another tenant.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use serde_json::json;
use tenure_admin_api::v1 as api;
use tenure_archive::{StoredBackup, Until};
use tenure_etcd_client::{EtcdAddress, EtcdTls};
use tenure_provisioner::cells::Reached;
use tenure_provisioner::fleet::life::{Evidence, Witnesses};
use tenure_provisioner::fleet::placement::has_left;
use tenure_provisioner::fleet::{CellClient, Residence};
use tenure_provisioner::output::{Format, moment, table};
use tenure_provisioner::restore::FileHistory;
use tenure_provisioner::transfer::backup::{BackupReader, PastHistory};
use tenure_provisioner::transfer::clone::clone_tenant;
use tenure_provisioner::transfer::import::{self, EtcdSource};
use tenure_provisioner::transfer::restore::Comeback;
use tenure_provisioner::transfer::restore::plan::{RestoreFacts, RestorePlace, RestorePlan, plan_restore};
use tenure_provisioner::transfer::restore::unpack::unpack;
use tenure_provisioner::transfer::{NewTenant, TransferError, TransferNotice, is_empty, restore};
use tenure_storage::HistoryEnd;

use crate::args::{ImportArgs, LimitArgs, RestoreArgs};
use crate::commands::backup::store::in_store;
use crate::commands::print::{print_as, print_tenant, warn_of_quota};
use crate::commands::tenant::{check_unprotected, home_of_new, only_a_record, read_labels};
use crate::commands::terminal::Terminal;
use crate::commands::undo;
use crate::target::{Mistake, Target};

/// Where a restore goes.
struct Home {
    cell: CellClient,
    /// The tenant that it replaces there.
    replaced: Option<api::Tenant>,
}

/// What a restore reads, once that is found and checked.
enum Source {
    File(Arc<FileHistory>, HistoryEnd),
    Backup(Box<PastHistory>, Comeback),
    /// A revision of the tenant that is replaced.
    Itself(Box<api::Tenant>, i64),
}

pub(super) async fn restore(target: &Target, format: Format, name: String, args: RestoreArgs) -> anyhow::Result<()> {
    if args.new_name.as_ref() == Some(&name) && !args.replace && target.tenant_if_any(&name).await?.is_some() {
        bail!("--as {name} names the tenant itself: take another name, or leave --as out to replace it");
    }
    let (terminal, path) = (Terminal::default(), args.from.clone().unwrap_or_default());
    let (Home { mut cell, replaced }, source) = match (args.at, args.at_revision) {
        (None, Some(revision @ ..1)) => bail!("--at-revision {revision}: want a revision from 1 on"),
        (Some(seconds), _) => in_backup(target, &name, Until::Seconds(seconds), &args).await?,
        (None, Some(revision)) => at_revision(target, &name, revision, &args).await?,
        (None, None) if args.cancel => return cancel(target, format, name).await,
        (None, None) => {
            let (selection, unreadable) = (args.selection.read(), args.selection.allow_unreadable_values);
            let unpacked =
                unpack(&path, args.spool.as_deref(), &name, &terminal).await.with_context(|| of_file(&path))?;
            let file = restore::check_file(unpacked.path(), selection, unreadable, &name, &terminal).await;
            let file = file.with_context(|| of_file(&path))?;
            let end = file.end(args.bump_revision).with_context(|| of_file(&path))?;
            (home(target, &name, args.replace).await?, Source::File(file, end))
        }
    };
    let new = new_tenant(args.new_name.as_deref().unwrap_or(&name), &args.limits, &args.labels, replaced.is_some())?;
    // The database of a stopped etcd never has a hash, so it is not refused.
    let is_unchecked = matches!(&source, Source::File(file, _) if !file.info().has_hash);
    let tenant = match source {
        source if args.dry_run => {
            drop(terminal);
            return print_plan(format, &Home { cell, replaced }, &new.name, &source);
        }
        Source::File(file, end) => {
            let keep_revisions = args.keep_revisions || args.bump_revision.is_some();
            let restored = restore::from_file(&mut cell, new, file, &end, keep_revisions, &terminal).await;
            restored.with_context(|| of_file(&path))?
        }
        Source::Backup(mut past, comeback) => {
            let restored = restore::from_backup(&mut cell, new, &mut past, comeback, &terminal).await;
            restored.with_context(|| of_backup(&name))?
        }
        Source::Itself(tenant, revision) => clone_tenant(&mut cell, &tenant, revision, new, &terminal).await?,
    };
    drop(terminal);
    if is_unchecked {
        eprintln!("tenurectl: {}", TransferNotice::Unchecked(path.display().to_string()));
    }
    warn_of_quota(&tenant);
    print_tenant(format, &cell.cell, Some(tenant.clone()))?;
    if let Some(replaced) = replaced.filter(|replaced| !is_empty(replaced)) {
        eprintln!("tenurectl: {}", undo::of_restore(&mut cell, &replaced, &tenant).await);
    }
    Ok(())
}

fn of_file(path: &Path) -> String {
    format!("restore from {}", path.display())
}

fn of_backup(name: &str) -> String {
    format!("restore {name:?} from the backup")
}

fn print_plan(format: Format, home: &Home, name: &str, source: &Source) -> anyhow::Result<()> {
    let from = match source {
        Source::File(_, end) => format!("the file, up to revision {}", end.revision),
        Source::Itself(_, revision) => format!("its own revision {revision}"),
        Source::Backup(past, _) => {
            let of = past.cell().map_or_else(String::new, |of| format!(" of cell {}", of.cell.name));
            let at = if past.facts.seconds == 0 { "that revision".into() } else { moment(past.facts.seconds * 1_000) };
            format!("the backup{of}, as of {at}")
        }
    };
    let (cell, keys) =
        (&home.cell.cell.name, home.replaced.as_ref().map(|of| of.usage.as_ref().map_or(0, |of| of.keys)));
    let replaces = keys.map_or_else(|| "nothing".to_string(), |keys| format!("{keys} keys"));
    print_as(
        format,
        || table(&["CELL", "TENANT", "FROM", "REPLACES"], &[vec![cell.clone(), name.into(), from.clone(), replaces]]),
        || json!({ "cell": cell, "tenant": name, "from": from, "replaced_keys": keys }),
    )
}

/// Finds a tenant as it was, to be restored in its place or beside it.
async fn in_backup(target: &Target, name: &str, until: Until, args: &RestoreArgs) -> anyhow::Result<(Home, Source)> {
    let to = args.new_name.as_deref().unwrap_or(name);
    let (mut fleet, mut known) = (Vec::<CellClient>::new(), None);
    for mut cell in target.reached_for(name).await? {
        let tenant = cell.tenant(name).await?;
        // The cell that serves the tenant is asked first.
        let serves = tenant.as_ref().is_some_and(|tenant| !has_left(tenant));
        fleet.insert(if serves { 0 } else { fleet.len() }, cell.into());
        known = if serves { tenant } else { known.or(tenant) };
    }
    let stored = in_store(&args.backup).await?;
    let served = known.as_ref().filter(|tenant| !has_left(tenant));
    if to != name && stored.is_none() && served.is_some() {
        // Refuses a name that several cells serve, such as `default`.
        target.tenant(name).await?;
    }
    let find = async {
        match stored.clone() {
            Some(backup) => BackupReader::in_store(backup).await?.past(name, until).await,
            None => restore::past_in_fleet(fleet.clone(), name, until, known.as_ref()).await,
        }
    };
    let mut past = find.await.with_context(|| of_backup(name))?;
    if to != name {
        let home = home(target, to, args.replace && target.tenant_if_any(to).await?.is_some()).await?;
        return Ok((home, Source::Backup(past.into(), Comeback::Data { raises: false })));
    }
    // A tenant with data keeps its present settings, so no other state matters.
    let evidence = match served.filter(|tenant| !is_empty(tenant)) {
        Some(_) => Evidence::default(),
        None => evidence_on(target, name, &fleet, stored.as_ref()).await?,
    };
    let cells: Vec<String> = fleet.iter().map(|cell| cell.cell.name.clone()).collect();
    let plan = plan_restore(&RestoreFacts {
        name,
        past: &past.facts,
        folder_in_store: stored.as_ref().map(StoredBackup::name),
        cells: &cells,
        present: known.as_ref(),
        evidence: &evidence,
        keeps_revisions: args.keep_revisions,
        replaces_other: args.replace,
    });
    let RestorePlan { place, comeback, guards } = plan.with_context(|| of_backup(name))?;
    let last = fleet.into_iter().find(|cell| place == RestorePlace::LastCell(cell.cell.name.clone()));
    let home = match last {
        Some(cell) => Home { cell, replaced: None },
        None => home(target, name, place == RestorePlace::Present).await?,
    };
    past.guards = guards;
    Ok((home, Source::Backup(past.into(), comeback)))
}

/// Asks the `chosen` cells, all others that answer, and the store that is read.
async fn evidence_on(
    target: &Target,
    name: &str,
    chosen: &[CellClient],
    stored: Option<&StoredBackup>,
) -> anyhow::Result<Evidence> {
    let mut cells = chosen.to_vec();
    if let [only] = chosen {
        cells.extend(target.beside(only).await.into_iter().map(CellClient::from));
    }
    let store = stored.map(|backup| backup.as_ref().clone());
    let mut evidence = Witnesses { cells, store }.ask::<TransferError>(Some(name)).await?;
    // The cell that gets the tenant may have lost its own store, of which a replica is read.
    let own = stored.and(chosen.first()).filter(|_| chosen.len() == 1).map(|cell| cell.cell.name.as_str());
    evidence.require_folders(own).context("another cell's backup may have later revocations")?;
    Ok(evidence)
}

/// Finds an earlier revision of a tenant: in its own history, or in the backup if that is compacted
/// or read in its store.
async fn at_revision(target: &Target, name: &str, revision: i64, args: &RestoreArgs) -> anyhow::Result<(Home, Source)> {
    if args.backup.store.backup.is_none()
        && args.new_name.is_none()
        && let (cell, tenant) = target.tenant(name).await?
        && let Some(usage) = tenant.usage.as_ref().filter(|usage| revision >= usage.compact_revision)
    {
        check_unprotected(&cell.cell, &tenant)?;
        ensure!(!args.dry_run || revision <= usage.revision, "{name:?} has only reached revision {}", usage.revision);
        let home = Home { cell: cell.into(), replaced: Some(tenant.clone()) };
        return Ok((home, Source::Itself(tenant.into(), revision)));
    }
    in_backup(target, name, Until::Revision(revision), args).await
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
    args.from.iter().try_for_each(|url| check_source(url))?;
    let terminal = Terminal::default();
    let import = async {
        let user = args.from_user.as_ref().map(|user| user.split_once(':').context("--from-user: want USER:PASSWORD"));
        let user = user.transpose()?.map(|(name, password)| (name.to_string(), password.to_string()));
        let tls = EtcdTls { cacert: args.from_cacert, cert: args.from_cert, key: args.from_key };
        let (address, spool) =
            (EtcdAddress { endpoints: args.from, tls, user }, args.spool.unwrap_or_else(std::env::temp_dir));
        let source =
            EtcdSource::connect(address, args.selection.read(), args.selection.allow_unreadable_values, spool).await?;
        let Home { mut cell, replaced } = home(target, &name, args.replace).await?;
        let new = new_tenant(&name, &args.limits, &args.labels, replaced.is_some())?;
        let silence = args.cut_over.then_some(args.silence);
        let tenant = import::import(&mut cell, new, source, silence, !args.replace, &terminal).await?;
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
    eprintln!(
        "tenurectl: {name:?} is open, and nothing may write to the old etcd any more. Next: start the clients with \
         the flags in DIR/apiserver-flags. If you have no credentials yet: tenurectl tenant credentials {name} --out DIR"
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

/// Returns the cell that has the tenant, or where the restore has begun, or else that of a new
/// tenant. An empty tenant, such as `--tenant-listen` creates, is replaced without a question.
async fn home(target: &Target, name: &str, replace: bool) -> anyhow::Result<Home> {
    match target.tenant_if_any(name).await? {
        // The cell would refuse it too, but only after the whole history is written.
        Some((Reached { cell, .. }, tenant)) if Residence::of(&tenant).is_proxied() => {
            return Err(only_a_record(&cell, &tenant).into());
        }
        Some((cell, tenant)) if replace || is_empty(&tenant) => {
            check_unprotected(&cell.cell, &tenant)?;
            return Ok(Home { cell: cell.into(), replaced: Some(tenant) });
        }
        Some((Reached { cell, .. }, _)) => {
            let in_use = TransferError::NameInUse { cell: cell.name, tenant: name.to_string() };
            bail!(in_use.or_flag("replace it with --replace"))
        }
        None if replace => {
            bail!("there is no tenant {name:?} to replace: give the command without --replace")
        }
        None => {}
    }
    for mut cell in target.reached_for(name).await? {
        if cell.restores().await?.iter().any(|restore| restore.name == name) {
            return Ok(Home { cell: cell.into(), replaced: None });
        }
    }
    Ok(Home { cell: home_of_new(target, name).await?.into(), replaced: None })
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
