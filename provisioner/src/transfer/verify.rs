//! The proof that a backup can be read: the tenant is restored beside itself and compared.
//!
//! The copy takes the first free name of `TENANT-tenure-verify-1`, `-2` and so on, and is deleted
//! by its id. The names are not random, because a cell keeps each name that a tenant ever had.

use anyhow::{Context as _, bail};
use serde_json::{Value, json};
use tenure_admin_api::v1 as api;
use tenure_archive::Until;
use tenure_provisioner::cells::{CellsError, Reached};
use tenure_provisioner::output::{self, Format};
use tonic::Code;

use super::restore::{bar, restore};
use super::source::{BackupReader, existing, in_store};
use super::time;
use crate::args::BackupArgs;
use crate::commands::access::would_shut_out;
use crate::commands::history::{begin_or_continue, cancel};
use crate::commands::print::print_as;
use crate::target::Target;

/// Stands between the tenant's name and a number in the name of a copy.
const COPY_INFIX: &str = "-tenure-verify-";

/// Longest part of a tenant's name that leaves room for [`COPY_INFIX`] and a number.
const NAME_BYTES_MAX: usize = 43;

/// Label of a copy, with the whole name of its tenant.
const COPY_LABEL: &str = "tenure.dev/verifies";

struct Verified {
    tenant: String,
    keys: u64,
    revision: i64,
    result: &'static str,
    is_equal: bool,
}

/// Restores tenants under other names, compares them with the present ones and deletes them again.
pub(crate) async fn verify(
    target: &Target,
    format: Format,
    mut names: Vec<String>,
    at: Option<i64>,
    args: &BackupArgs,
) -> anyhow::Result<()> {
    let mut cell = target.only_cell().await?;
    if would_shut_out(&cell).await {
        bail!(
            "the copy would make this cell a shared one, which refuses certificates that name no tenant: verify on \
             another cell with --backup URL, or say tenurectl cell access --shared first"
        );
    }
    let archive = in_store(args).await?;
    let mut backup =
        archive.clone().map_or_else(|| BackupReader::OfCell(Box::new(cell.clone())), BackupReader::InStore);
    let (_, until_seconds) = backup.reach().await?;
    let seconds = at.unwrap_or(until_seconds);
    if names.is_empty() {
        names = match &archive {
            Some(archive) => {
                existing(&archive.ledger().await?, seconds).iter().map(|entry| entry.name.clone()).collect()
            }
            None => {
                let answer = cell.client.get_backup(api::GetBackupRequest::default()).await;
                let tenants = answer.map_err(|status| cell.cell.call_error(status))?.into_inner().tenants;
                tenants.into_iter().filter(|tenant| tenant.deleted_seconds == 0).map(|tenant| tenant.name).collect()
            }
        };
        // The backup also has the copies of other verifications.
        for name in std::mem::take(&mut names) {
            if !may_be_copy(&mut cell, &name).await {
                names.push(name);
            }
        }
    }
    let mut all = Vec::new();
    for name in names {
        let (begin, id) = begin_copy(&mut cell, &name).await.with_context(|| format!("verify {name:?}"))?;
        let copy = &begin.name;
        let past = backup.past(&name, Until::Seconds(seconds));
        let bar = bar(&name);
        let restored = restore(&mut cell, &begin, &past, &bar).await;
        bar.finish_and_clear();
        let verified = match restored {
            Ok(_) => compare(&mut cell, &name, copy).await,
            Err(error) => Err(error),
        };
        if let Err(status) = delete_copy(&mut cell, copy, id).await {
            eprintln!("tenurectl: warning: {}; {}", cell.cell.call_error(status), how_to_delete(copy));
        }
        all.push(verified.with_context(|| format!("verify {name:?}"))?);
    }
    let name = &cell.cell.name;
    let row = |of: &Verified| {
        vec![name.clone(), of.tenant.clone(), of.revision.to_string(), of.keys.to_string(), of.result.to_string()]
    };
    let data =
        |of: &Verified| json!({ "tenant": of.tenant, "revision": of.revision, "keys": of.keys, "result": of.result });
    print_as(
        format,
        || output::table(&["CELL", "TENANT", "REVISION", "KEYS", "RESULT"], &all.iter().map(row).collect::<Vec<_>>()),
        || json!({ "cell": name, "at": time(seconds), "tenants": Value::Array(all.iter().map(data).collect()) }),
    )?;
    match all.iter().find(|of| !of.is_equal) {
        None => Ok(()),
        Some(of) => bail!("what is restored of {:?} is not what the tenant had", of.tenant),
    }
}

/// Begins a copy under a free name. Returns the request that continues it, and its id.
async fn begin_copy(cell: &mut Reached, name: &str) -> anyhow::Result<(api::BeginRestoreRequest, u32)> {
    // No other command has this source, so none continues this copy, and this one continues none.
    let source = format!("verify {:x}", rand::random::<u128>()).into_bytes();
    let labels = [(COPY_LABEL.to_string(), name.to_string())].into();
    let mut begin = api::BeginRestoreRequest { source, labels, ..Default::default() };
    for number in 1..=u16::MAX {
        begin.name = format!("{name:.NAME_BYTES_MAX$}{COPY_INFIX}{number}");
        match begin_or_continue(cell, &begin, &mut 0).await {
            Err(error) if error.downcast_ref().is_some_and(is_taken) => {
                if may_be_copy(cell, &begin.name).await {
                    eprintln!(
                        "tenurectl: warning: {:?} is the copy of another verification, and stays; if none runs, {}",
                        begin.name,
                        how_to_delete(&begin.name)
                    );
                }
            }
            begun => return Ok((begin, begun?.id)),
        }
    }
    bail!("no name is free for a copy: delete those that earlier verifications have left")
}

/// Returns whether a name is like that of a copy, unless the cell has a tenant of that name that is
/// none.
async fn may_be_copy(cell: &mut Reached, name: &str) -> bool {
    if name.rsplit_once(COPY_INFIX).is_none_or(|(_, number)| number.parse::<u16>().is_err()) {
        return false;
    }
    match cell.client.get_tenant(api::GetTenantRequest { name: name.to_string() }).await {
        Ok(found) => found.into_inner().tenant.is_none_or(|tenant| tenant.labels.contains_key(COPY_LABEL)),
        Err(status) => status.code() == Code::NotFound,
    }
}

/// Returns whether a restore was refused because a tenant or another restore has its name.
fn is_taken(error: &CellsError) -> bool {
    let CellsError::Call { status, .. } = error else { return false };
    status.code() == Code::AlreadyExists || status.message().starts_with("another history is arriving")
}

/// Deletes a copy, open or not. After a lost response it is not known which of the two it is.
async fn delete_copy(cell: &mut Reached, copy: &str, id: u32) -> Result<(), tonic::Status> {
    let cancelled = cancel(cell, id).await;
    cell.client.delete_tenant(api::DeleteTenantRequest { name: copy.to_string(), id: Some(id) }).await?;
    cancelled
}

fn how_to_delete(copy: &str) -> String {
    format!("run tenurectl tenant restore {copy} --cancel, and tenurectl tenant delete {copy}")
}

async fn compare(cell: &mut Reached, name: &str, copy: &str) -> anyhow::Result<Verified> {
    let of_copy = cell.client.hash_tenant(api::HashTenantRequest { name: copy.to_string(), revision: 0 }).await;
    let of_copy = of_copy.map_err(|status| cell.cell.call_error(status))?.into_inner();
    let now = api::HashTenantRequest { name: name.to_string(), revision: of_copy.revision };
    let (result, is_equal) = match cell.client.hash_tenant(now).await {
        Ok(answer) if answer.get_ref().sha256 == of_copy.sha256 => ("equal to the tenant", true),
        Ok(_) => ("DIFFERENT from the tenant", false),
        Err(status) if status.code() == Code::NotFound => ("restored; the tenant is gone", true),
        Err(status) if status.code() == Code::OutOfRange => ("restored; the tenant has compacted that revision", true),
        Err(status) => return Err(cell.cell.call_error(status).into()),
    };
    Ok(Verified { tenant: name.to_string(), keys: of_copy.keys, revision: of_copy.revision, result, is_equal })
}
