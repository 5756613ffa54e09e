//! The command that makes the backup of one tenant unreadable.

use anyhow::ensure;
use serde_json::json;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::life::{LifeError, Shredding, plan_shred};
use tenure_provisioner::output::Format;
use tenure_provisioner::transfer::TransferError;

use crate::commands::print::print_as;
use crate::target::Target;

/// Shreds in the chosen cells, and in the folders of their stores that no known cell owns.
pub(crate) async fn run(target: &Target, format: Format, name: String, uid: Option<String>) -> anyhow::Result<()> {
    let witnesses = target.witnesses(&name).await?;
    let chosen = target.chosen().await?.len();
    let evidence = witnesses.ask_settled::<TransferError>(&name).await?;
    let plan = match plan_shred(&evidence, &name, uid.as_deref()) {
        // Only the cell can tell whether an earlier command has shredded a tenant of format 1.
        Err(LifeError::InNoFolder(_)) if chosen == 1 => Shredding { uid: uid.unwrap_or_default(), folders: Vec::new() },
        plan => plan.map_err(TransferError::from)?,
    };

    let mut left = plan.folders.clone();
    let mut done = api::ShredTenantResponse::default();
    for (cell, said) in witnesses.cells.iter().zip(&evidence.cells).take(chosen) {
        let owner = |folder: &String| evidence.owner(folder).map(|owner| &owner.name);
        let own = left.extract_if(.., |folder| owner(folder) == Some(&said.name)).count();
        let folders: Vec<String> =
            left.extract_if(.., |folder| owner(folder).is_none() && said.read_folders.contains(folder)).collect();

        let mut client = cell.client.clone();
        let uid = plan.uid.clone();
        let answer = if !folders.is_empty() {
            client.shred_in_folders(api::ShredInFoldersRequest { name: name.clone(), uid, folders }).await
        } else if own > 0 || chosen == 1 {
            client.shred_tenant(api::ShredTenantRequest { name: name.clone(), uid }).await
        } else {
            continue;
        };
        let answer = answer.map_err(|status| cell.cell.call_error(status))?.into_inner();

        if answer.unread_folders.is_empty() {
            eprintln!("tenurectl: cell {:?} cannot restore {:?} (UID {}) any more", said.name, name, answer.uid);
        }
        done.uid = answer.uid;
        done.versioned_objects.extend(answer.versioned_objects);
        done.unread_folders.extend(answer.unread_folders);
    }

    if !left.is_empty() {
        eprintln!("tenurectl: warning: {name:?} is still in {}: repeat this without --cell", left.join(", "));
    }
    for cell in evidence.cells.iter().filter(|cell| cell.sees_only_own) {
        eprintln!("tenurectl: warning: cell {:?} is too old to look into other cells' folders", cell.name);
    }
    let mut foreign = Vec::new();
    for folder in evidence.unreadable().filter(|folder| !done.unread_folders.contains(&folder.name)) {
        eprintln!("tenurectl: warning: {name:?} may still be in {}: {}", folder.name, folder.unreadable);
        // With a cell's name, exit code 0 speaks of that cell's folders alone.
        if target.cell.is_none() && target.endpoint.is_empty() {
            foreign.push(folder.name.clone());
        }
    }

    let api::ShredTenantResponse { uid, versioned_objects, unread_folders } = done;
    let data =
        json!({ "name": name, "uid": uid, "versioned_objects": versioned_objects, "unread_folders": unread_folders });
    print_as(format, String::new, || data)?;

    let versions = "the store keeps former versions, which may still open the tenant's data, and which this command \
                    cannot list: delete all versions of";
    let unread = "the cell cannot read some former backups, which may still have the tenant: add their key to its key \
                  file and repeat this, or delete the folders";
    let unknown = "no known cell can read some folders: if their cells never had the tenant, repeat this with --cell; \
                   otherwise add those cells, or give their keys to a known cell. The folders are";
    let remains = [(versions, versioned_objects), (unread, unread_folders), (unknown, foreign)];
    let problems: Vec<_> = remains
        .into_iter()
        .filter(|(_, places)| !places.is_empty())
        .map(|(what, places)| format!("{what} {}", places.join(", ")))
        .collect();
    ensure!(problems.is_empty(), "{}", problems.join("; "));
    Ok(())
}
