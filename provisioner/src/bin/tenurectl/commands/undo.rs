//! How a deletion or a restore is undone, and what the administrator is told about that.

use std::time::Duration;

use anyhow::Context as _;
use tenure_admin_api::v1 as api;
use tenure_provisioner::cells::Reached;
use tenure_provisioner::fleet::life::{UndeleteWish, Witnesses};
use tenure_provisioner::fleet::members::{Members, is_without_backup};
use tenure_provisioner::output::{self, Format};
use tenure_provisioner::transfer::restore::undelete::undelete_as;
use tokio::time::{sleep, timeout};

use crate::args::UndeleteArgs;
use crate::commands::backup::store;
use crate::commands::print::{print_tenant, warn_of_quota};
use crate::commands::terminal::Terminal;
use crate::target::Target;

/// Longest wait for the backup. No command fails because it cannot give advice.
const ADVICE_TIMEOUT: Duration = Duration::from_secs(10);

const LOOK_PERIOD: Duration = Duration::from_millis(250);

pub(super) async fn undelete(target: &Target, format: Format, name: &str, args: UndeleteArgs) -> anyhow::Result<()> {
    let witnesses = Witnesses { store: store::open(&args.store)?, ..target.witnesses(name).await? };
    let folder = args.backup_cell.as_deref().map(store::folder_name).map(String::from);
    let wish = UndeleteWish { uid: args.uid, folder };

    let or_cell = target.only_chosen().await.ok().map(|cell| cell.name);
    // A cell that has had the tenant is shared already.
    if let Some(cell) = or_cell.as_deref().and_then(|name| witnesses.cell(name)) {
        super::lockout::ask_before_adding(target, cell, name).await?;
    }

    let back = undelete_as(&witnesses, or_cell.as_deref(), name, &wish, &Terminal::default()).await;
    let (cell, tenant) = back.with_context(|| format!("undelete {name:?}"))?;

    let api::Lineage { uid, restored_seconds, .. } = tenant.lineage.clone().unwrap_or_default();
    eprintln!("tenurectl: {name:?} (UID {uid}) is back as of {}", output::moment(restored_seconds * 1_000));
    warn_of_quota(&tenant);
    print_tenant(format, &cell.cell, Some(tenant))
}

/// Returns whether, and for how long, the deletion of a tenant can be undone.
pub(super) async fn of_deletion(cell: &Reached, tenant: &api::Tenant) -> String {
    let name = &tenant.name;
    let uid = uid_flag(tenant);
    let backup = timeout(ADVICE_TIMEOUT, async { Members::of(&cell.cell).await?.backup_of(name).await }).await;

    let problem = match backup {
        Ok(Err(error)) if is_without_backup(&error) => {
            return "this cannot be undone, because the cell keeps no backup".to_string();
        }
        Ok(Ok(_)) if !cell.features().undeletes => {
            return format!("only tenurectl tenant restore {name} --at undoes this, until the cell is upgraded");
        }
        Ok(Ok(state)) if state.problem.is_empty() => {
            let until = output::moment(cell.status.now_ms + state.retention_seconds * 1_000);
            return format!("tenurectl tenant undelete {name}{uid} undoes this until {until}");
        }
        Ok(Ok(state)) => state.problem,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "it does not answer".to_string(),
    };
    format!(
        "warning: tenurectl tenant undelete {name}{uid} undoes this only if the backup is well, which is not shown: \
         {problem}"
    )
}

/// Returns the flag that names a tenant, if the cell may have had another one of its name. A tenant
/// that is created under a used name refuses all earlier certificates.
fn uid_flag(tenant: &api::Tenant) -> String {
    let Some(lineage) = &tenant.lineage else { return String::new() };
    let is_first_of_its_name = tenant.credentials_valid_from_ms == 0 && lineage.restored_seconds == 0;
    if is_first_of_its_name { String::new() } else { format!(" --uid {}", lineage.uid) }
}

/// Returns the command that brings back the tenant which a restore has replaced. It waits until the
/// backup has that tenant's last write.
pub(super) async fn of_restore(cell: &mut Reached, replaced: &api::Tenant, new: &api::Tenant) -> String {
    let name = &new.name;
    let of = cell.cell.name.clone();
    let ended = async {
        loop {
            let request = api::GetBackupRequest { tenant: name.clone(), without_tenants: false };
            let backup = cell.client.get_backup(request).await.map_err(|status| cell.cell.call_error(status));
            match backup.map(|all| all.into_inner().tenants.into_iter().find(|of| of.id == replaced.id)) {
                Ok(Some(ended)) if ended.deleted_seconds != 0 => return Some(ended),
                Err(error) if is_without_backup(&error) => return None,
                Ok(_) | Err(_) => sleep(LOOK_PERIOD).await,
            }
        }
    };

    let compacted = new.usage.as_ref().map_or(0, |usage| usage.compact_revision);
    match timeout(ADVICE_TIMEOUT, ended).await {
        // Otherwise the new history has that revision too.
        Ok(Some(ended)) if ended.revision < compacted => {
            format!("to undo this: tenurectl tenant restore {name} --at-revision {}", ended.revision)
        }
        Ok(Some(ended)) => {
            let before = output::moment((ended.deleted_seconds - 1) * 1_000);
            format!("to undo this, except for the last second's writes: tenurectl tenant restore {name} --at {before}")
        }
        Ok(None) => format!("this cannot be undone, because cell {of:?} keeps no backup"),
        Err(_) => format!("to undo this, restore the revision that tenurectl backup list {name} shows as replaced"),
    }
}
