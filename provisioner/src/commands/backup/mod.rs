//! Commands for the backup that a cell keeps in an object store.
//!
//! A cell reads its own backup. With `--backup` the commands read the store themselves, which needs
//! no cell (`source.rs`). [`restore`] brings tenants back, and `verify.rs` does so to compare them.

#[path = "../../transfer/restore.rs"]
pub(super) mod restore;
#[path = "../../transfer/settings.rs"]
mod settings;
#[path = "../../transfer/backup.rs"]
mod source;
#[path = "../../transfer/verify.rs"]
mod verify;

use anyhow::{Context as _, bail};
use serde_json::{Value, json};
use tenure_admin_api::v1::{self as api, get_backup_response};
use tenure_archive::Copy;
use tenure_provisioner::output::{self, Format};

use self::source::in_store;
pub(super) use self::verify::verify;
use crate::args::BackupArgs;
use crate::commands::print::print_as;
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
