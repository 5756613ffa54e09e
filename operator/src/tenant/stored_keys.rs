//! Reads and changes single keys of a tenant, through its cell's admin API.

use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::write_keys_request::{Guard, Write};
use tenure_provisioner::fleet::AdminRefusal;
use tonic::{Status, Streaming};

use crate::link::CellLink;
use crate::problem::Problem;
use crate::reason::Reason;

/// Returns a key as it is now. A cell that is too old for that is [`Reason::CellUnfit`].
pub(super) async fn read(
    link: &mut CellLink,
    tenant: &api::Tenant,
    key: &str,
) -> Result<api::ReadKeyResponse, Problem> {
    match link.client.read_key(api::ReadKeyRequest { tenant: tenant.name.clone(), key: key.into() }).await {
        Err(status) if is_unknown(&status) => read_from_history(link, tenant, key).await,
        answer => Ok(answer?.into_inner()),
    }
}

/// Fallback for a member of 0.3.0 or 0.4.0, which reads the whole index of the history for this.
async fn read_from_history(
    link: &mut CellLink,
    tenant: &api::Tenant,
    key: &str,
) -> Result<api::ReadKeyResponse, Problem> {
    let request =
        api::ChangesRequest { tenant: tenant.name.clone(), key_parts: vec![key.into()], ..Default::default() };
    let messages = match link.client.read_changes(request).await {
        Err(status) if is_unknown(&status) => {
            return Err(Problem::new(Reason::CellUnfit, format!("Cell {} runs 0.2.0 or older: upgrade it", link.name)));
        }
        answer => answer?.into_inner(),
    };

    let mut newest = None;
    drain(messages, |change| {
        if change.key == key.as_bytes() {
            newest = Some(change);
        }
    })
    .await?;

    let api::KeyChange { create_revision, revision, value, .. } =
        newest.filter(|newest| !newest.is_deletion).unwrap_or_default();
    Ok(api::ReadKeyResponse { id: tenant.id, create_revision, revision, value })
}

fn is_unknown(status: &Status) -> bool {
    AdminRefusal::of(status) == AdminRefusal::UnknownCall
}

/// Writes a key, or deletes it with `None`, if it is still as it was read.
pub(super) async fn replace(
    link: &mut CellLink,
    tenant: &str,
    key: &str,
    read: &api::ReadKeyResponse,
    value: Option<Vec<u8>>,
) -> Result<(), Problem> {
    let guards = vec![Guard { key: key.into(), revision: read.revision }];
    let writes = vec![Write { guards, key: key.into(), value, is_strict: false }];
    let request = api::WriteKeysRequest { tenant: tenant.to_string(), id: read.id, writes };

    let done = link.client.write_keys(request).await?.into_inner().done;
    if done.contains(&false) {
        return Err(Problem::new(Reason::Outdated, "a key was changed meanwhile"));
    }
    Ok(())
}

/// Passes on the changes of the keys with a prefix. `from` is as in [`api::ChangesRequest`].
pub(super) async fn visit_changes(
    link: &mut CellLink,
    tenant: &str,
    from: Option<api::PastMoment>,
    prefix: &str,
    mut visit: impl FnMut(api::KeyChange),
) -> Result<(), Problem> {
    let request =
        api::ChangesRequest { tenant: tenant.to_string(), from, key_parts: vec![prefix.into()], ..Default::default() };
    let messages = link.client.list_changes(request).await?.into_inner();
    drain(messages, |change| {
        // The cell also returns the keys that have the prefix in their middle.
        if change.key.starts_with(prefix.as_bytes()) {
            visit(change);
        }
    })
    .await
}

async fn drain(
    mut messages: Streaming<api::ChangesResponse>,
    mut visit: impl FnMut(api::KeyChange),
) -> Result<(), Problem> {
    while let Some(message) = messages.message().await? {
        message.changes.into_iter().for_each(&mut visit);
        if message.end.is_some() {
            return Ok(());
        }
    }
    Err(Problem::new(Reason::CellUnreachable, "the connection to the cell was lost"))
}
