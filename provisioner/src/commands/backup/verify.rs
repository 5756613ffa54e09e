//! The proof that a backup can be read: the tenant is restored beside itself and compared.

use anyhow::{Context as _, bail};
use serde_json::{Value, json};
use tenure_admin_api::v1 as api;
use tenure_archive::Until;
use tenure_provisioner::cells::Reached;
use tenure_provisioner::output::{self, Format};
use tonic::Code;

use super::restore::{bar, restore};
use super::source::{BackupReader, existing, in_store};
use super::time;
use crate::args::BackupArgs;
use crate::commands::access::would_shut_out;
use crate::commands::print::print_as;
use crate::target::Target;

/// Longest name that leaves room for the end that a restored tenant gets.
const NAME_BYTES_MAX: usize = 56;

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
    let (source, until_seconds) = backup.reach().await?;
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
    }
    let mut all = Vec::new();
    for name in names {
        let copy = format!("{}-verify", &name[..name.len().min(NAME_BYTES_MAX)]);
        let past = backup.past(&name, Until::Seconds(seconds));
        let begin = api::BeginRestoreRequest {
            name: copy.clone(),
            source: format!("verify {source} {past}").into_bytes(),
            ..Default::default()
        };
        let bar = bar(&name);
        let restored = restore(&mut cell, &begin, &past, &bar).await;
        bar.finish_and_clear();
        let verified = match restored {
            Ok(_) => compare(&mut cell, &name, &copy).await,
            Err(error) => Err(error),
        };
        let deleted = cell.client.delete_tenant(api::DeleteTenantRequest { name: copy.clone(), id: None }).await;
        if let Err(status) = deleted {
            eprintln!("tenurectl: warning: {}; delete {copy:?} yourself", cell.cell.call_error(status));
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
