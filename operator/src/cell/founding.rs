//! A managed cell none of whose volumes has data: a new one, or one that was lost.
//!
//! A volume is marked only when the cell has all that it is to begin with. Until then no `Tenant`
//! uses the cell. So nothing but the marks has to outlive the operator.
//!
//! A restore runs as `tenurectl cell restore` in a pod, because the backup's store may admit only
//! the members' service account, variables and files.

use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use tenure_admin_api::reason::RefusalReason;
use tenure_admin_api::{ADMIN_URI, v1 as api};
use tenure_provisioner::fleet::AdminRefusal;
use tenure_provisioner::fleet::life::Witnesses;
use tenure_provisioner::fleet::placement::hosted;
use tenure_provisioner::transfer::TransferError;
use tenure_x509::sign::{Certified, DAY_SECONDS, PrivateKey};

use super::manifests::{self, CELLS_PATH};
use super::rank;
use super::scope::ManagedScope;
use super::survey::{Survey, last_words};
use crate::api::cell::{CellObject, CellObjectStatus, INCOMPLETE_ANNOTATION};
use crate::api::managed::BootstrapSource;
use crate::api::schema::short_hash;
use crate::context::now_seconds;
use crate::link::{CellLink, address_of};
use crate::objects::{OPAQUE, apply, delete, delete_own, get_own, is_owned, merge, secret_of};
use crate::pki::{certified_in, pem_in};
use crate::problem::Problem;
use crate::reason::Reason;

/// Annotation of the restore's pod: a hash of what it does, and for which volumes. On those it is a
/// hash of the moment that they get.
const TASK_ANNOTATION: &str = "tenure.dev/restore";

/// Life of the certificates with which the pod asks other cells. They are renewed while it fails.
const READER_SECONDS: i64 = DAY_SECONDS;

/// Returns once the cell, which answers, has all that it is to begin with.
pub(super) async fn complete(
    cell: ManagedScope<'_>,
    survey: &Survey,
    status: &CellObjectStatus,
    link: &mut CellLink,
) -> Result<(), Problem> {
    let begun = survey.claims.values().find_map(|claim| claim.annotations().get(TASK_ANNOTATION));
    let is_empty = hosted(&link.status) == 0;
    // Retained volumes have come back under new claims.
    if !is_empty && begun.is_none() {
        return Ok(());
    }

    let bootstrap = cell.spec.bootstrap.as_ref();
    match bootstrap.filter(|from| from.source == BootstrapSource::Backup) {
        Some(from) => {
            let folder = from.folder.as_ref().or(status.backup_folder.as_ref());
            let moment = short_hash(json!([folder, from.time]).to_string());
            if begun != Some(&moment) {
                let is_guessed = folder.is_none() && from.backup.is_none();
                begin(cell, survey, link, is_guessed, &moment).await?;
            }

            let priority_class = rank::priority_class(cell).await?;
            let pod = manifests::restore_pod(cell, from, folder, priority_class.as_deref());
            match restore(cell, pod, survey, link).await {
                Err(failed) if failed.reason == Reason::RestoreFailed && is_empty && from.backup.is_none() => {
                    let (folders, _) = other_folders(cell, link).await.unwrap_or_default();
                    let message = format!("{}; the store has [{}]", failed.message, folders.join(", "));
                    Err(Problem::new(Reason::RestoreFailed, message))
                }
                outcome => outcome,
            }
        }
        None if is_empty && bootstrap.is_none() && cell.spec.backup.is_some() => check_first(cell, link).await,
        None if is_empty || cell.object.annotations().contains_key(INCOMPLETE_ANNOTATION) => Ok(()),
        None => {
            let patch = json!({ "metadata": { "annotations": { INCOMPLETE_ANNOTATION: "true" } } });
            merge(&cell.operator.cluster_api::<CellObject>(), cell.object, patch).await?;
            Err(Problem::new(Reason::Outdated, "the restore is given up"))
        }
    }
}

/// Returns the folders of other cells in the cell's store: those that no `Cell` writes, and whether
/// there are more. A folder whose cell went on in another one does not count. A member of
/// version 0.1.0 tells of none.
async fn other_folders(cell: ManagedScope<'_>, link: &mut CellLink) -> Result<(Vec<String>, bool), Problem> {
    let request = api::GetBackupRequest { tenant: String::new(), without_tenants: true };
    let mut folders = match link.client.list_backup(request).await {
        Err(refusal) if AdminRefusal::of(&refusal) == AdminRefusal::UnknownCall => Vec::new(),
        Err(refusal) => {
            // A wrong region or key lasts until a person acts, and `helm --wait` would not show it.
            let is_of_store = RefusalReason::of(&refusal) == Some(RefusalReason::BackupStoreFailed);
            let reason = if is_of_store { Reason::CellRefused } else { Reason::Founding };
            return Err(Problem::new(reason, format!("look for an earlier backup: {}", refusal.message())));
        }
        Ok(backup) => backup.into_inner().other_folders,
    };

    if !folders.is_empty() {
        let evidence = Witnesses::of_cells([link.patient()]).ask::<TransferError>(None).await?;
        let own = evidence.cells.first().and_then(|own| own.folder.as_deref());
        folders.retain(|folder| evidence.successor(folder, own).is_none());
    }

    let all = folders.len();
    for other in cell.operator.cluster_api::<CellObject>().list(&ListParams::default()).await? {
        let id = other.status.and_then(|status| status.cluster_id);
        if let Some(id) = id
            && other.metadata.name != cell.object.metadata.name
        {
            folders.retain(|folder| !folder.starts_with(&id));
        }
    }
    let has_more = folders.len() < all;
    Ok((folders, has_more))
}

/// Refuses an empty cell beside a backup that may be its own, from before its objects were lost.
async fn check_first(cell: ManagedScope<'_>, link: &mut CellLink) -> Result<(), Problem> {
    let (folders, _) = other_folders(cell, link).await?;
    if folders.is_empty() {
        return Ok(());
    }

    let message = format!(
        "the cell is empty, and its backup may be an earlier one: set spec.managed.bootstrap.source to Backup, or to \
         Empty if none of these folders is this cell's: {}",
        folders.join(", ")
    );
    Err(Problem::new(Reason::EarlierBackup, message))
}

/// Notes on the volumes which moment they get. With `is_guessed` `tenurectl` chooses the folder.
async fn begin(
    cell: ManagedScope<'_>,
    survey: &Survey,
    link: &mut CellLink,
    is_guessed: bool,
    moment: &str,
) -> Result<(), Problem> {
    if hosted(&link.status) > 0 {
        let message = "tenants of another folder or time are back already: delete the members' claims and pods first";
        return Err(Problem::new(Reason::RestoreFailed, message));
    }

    if is_guessed && let (folders, true) = other_folders(cell, link).await? {
        let message = format!("other Cells use the store too: set bootstrap.folder to one of: {}", folders.join(", "));
        return Err(Problem::new(Reason::RestoreFailed, message));
    }

    for claim in survey.claims.values() {
        let patch = json!({ "metadata": { "annotations": { TASK_ANNOTATION: moment } } });
        merge(&cell.operator.own_api(), claim, patch).await?;
    }
    Ok(())
}

async fn restore(cell: ManagedScope<'_>, mut wanted: Value, survey: &Survey, link: &CellLink) -> Result<(), Problem> {
    let pods = cell.operator.own_api::<Pod>();
    let name = cell.names.of("restore");
    let volumes: Vec<_> = survey.claims.values().map(|claim| claim.uid()).collect();
    let task = short_hash(json!([wanted, volumes]).to_string());
    let back = format!("{} tenants are back", hosted(&link.status));

    match get_own(&pods, &name, cell.object).await? {
        None => {
            write_known_cells(cell, &name).await?;
            wanted["metadata"]["annotations"][TASK_ANNOTATION] = json!(task);
            apply(&pods, None, wanted, cell.object).await?;
        }
        Some(pod) => {
            let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
            if pod.annotations().get(TASK_ANNOTATION) != Some(&task) || phase == Some("Failed") {
                delete(&pods, &pod).await?;
            } else if phase == Some("Succeeded") {
                return Ok(());
            } else if let Some(words) = last_words(&pod) {
                write_known_cells(cell, &name).await?;
                let last = words.lines().next_back().unwrap_or_default();
                let message = format!("{back}, and the pod {name} will try again: {last}");
                return Err(Problem::new(Reason::RestoreFailed, message));
            }
        }
    }
    Err(Problem::new(Reason::Restoring, format!("the pod {name} restores the cell; {back}")))
}

/// Tells `tenurectl` of all cells that answer, so that it revives no tenant that another one
/// serves. The pod runs an image that this `Cell` names. So it is an administrator of this cell
/// alone, and can read no value in the others.
async fn write_known_cells(cell: ManagedScope<'_>, name: &str) -> Result<(), Problem> {
    let secrets = cell.operator.own_api::<Secret>();
    let found = get_own(&secrets, name, cell.object).await?;

    let mut known = Vec::new();
    let mut files = Vec::new();
    for other in cell.operator.cluster_api::<CellObject>().list(&ListParams::default()).await? {
        let (endpoints, admin) = address_of(&secrets, &other).await?;
        let name = other.name_any();
        let earlier = found.as_ref().and_then(|found| reader_in(found, &name));
        let is_good = |earlier: &Certified| now_seconds() < earlier.renewal_seconds(READER_SECONDS);
        let certified = match earlier.filter(is_good) {
            _ if other.metadata.name == cell.object.metadata.name => certified_in(&admin)?,
            Some(earlier) => earlier,
            None => match reader_of(&secrets, &other).await {
                // `tenurectl` goes on without a cell that is down. It reads that cell's folder.
                Err(problem) if problem.reason == Reason::CellUnreachable => continue,
                reader => reader?,
            },
        };

        let [cacert, cert, key] = ["ca.crt", "tls.crt", "tls.key"].map(|file| format!("{name}.{file}"));
        let [cacert_path, cert_path, key_path] = [&cacert, &cert, &key].map(|file| format!("{CELLS_PATH}/{file}"));
        known.push(
            json!({ "name": name, "endpoints": endpoints, "cacert": cacert_path, "cert": cert_path, "key": key_path }),
        );
        files.extend([(cacert, pem_in(&admin, "ca.crt")?), (key, certified.key.pem()?), (cert, certified.pem)]);
    }

    files.push(("cells.json".to_string(), json!({ "cells": known }).to_string()));
    let wanted = secret_of(name, OPAQUE, files.iter().map(|(file, text)| (file.as_str(), text.as_str())));
    apply(&secrets, found, wanted, cell.object).await.map(drop)
}

/// Has a cell sign the certificate of a read-only administrator.
async fn reader_of(secrets: &Api<Secret>, cell: &CellObject) -> Result<Certified, Problem> {
    let mut link = CellLink::open(secrets, cell).await?;
    let key = PrivateKey::generate()?;
    let request = api::IssueCredentialsRequest {
        csr_der: key.signing_request()?,
        user: "restore".to_string(),
        ttl_seconds: READER_SECONDS.unsigned_abs(),
        admin: true,
        ..Default::default()
    };

    let issued = link.client.issue_read_only_credentials(request).await.map_err(|refusal| {
        let Problem { reason, message } = refusal.into();
        Problem::new(reason, format!("get read-only credentials of Cell {} for the restore: {message}", link.name))
    })?;
    Ok(Certified::new(&issued.into_inner().certificate_pem, key)?)
}

/// Revokes the certificate that a cell has signed for the restore with this Secret.
async fn revoke_reader(secrets: &Api<Secret>, cell: &CellObject, of_restore: &Secret) -> Result<(), Problem> {
    let Some(reader) = reader_in(of_restore, &cell.name_any()) else { return Ok(()) };

    let mut link = CellLink::open(secrets, cell).await?;
    let tenant = "default".to_string();
    let issued = link.client.list_credentials(api::ListCredentialsRequest { tenant: tenant.clone() }).await?;
    if let Some(listed) = issued.into_inner().certificates.into_iter().find(|of| reader.has_serial(&of.serial)) {
        let request = api::RevokeCredentialsRequest { tenant, serial: listed.serial, ..Default::default() };
        link.client.revoke_credentials(request).await?;
    }
    Ok(())
}

/// Returns the read-only certificate that the restore's Secret has for a cell.
fn reader_in(secret: &Secret, cell: &str) -> Option<Certified> {
    let key = PrivateKey::from_pem(&pem_in(secret, &format!("{cell}.tls.key")).ok()?).ok()?;
    let certified = Certified::new(&pem_in(secret, &format!("{cell}.tls.crt")).ok()?, key).ok()?;
    if certified.has_uri(ADMIN_URI) { None } else { Some(certified) }
}

/// Deletes the restore's pod and Secret, and ends its access to other cells.
pub(super) async fn clean_up(cell: ManagedScope<'_>) -> Result<(), Problem> {
    delete_own(&cell.operator.own_api::<Pod>(), &cell.names.of("restore"), cell.object).await?;

    let secrets = cell.operator.own_api::<Secret>();
    let found = secrets.get_opt(&cell.names.of("restore")).await?;
    let Some(secret) = found.filter(|secret| is_owned(secret, cell.object)) else { return Ok(()) };

    for other in cell.operator.cluster_api::<CellObject>().list(&ListParams::default()).await? {
        // A cell that is down must not hold this one up. The certificate ends within a day.
        if let Err(Problem { message, .. }) = revoke_reader(&secrets, &other, &secret).await {
            tracing::warn!(name = other.name_any(), message, "revoke the certificate of a restore");
        }
    }
    delete(&secrets, &secret).await
}
