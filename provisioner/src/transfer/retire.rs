//! Finds what still needs a cell. It changes nothing.
//!
//! What must hold: whatever cannot be asked counts as a need, so that an empty list is true.

use std::collections::BTreeMap;

use futures::future::join_all;
use tenure_admin_api::v1 as api;
use tenure_archive::summary::{FolderSummary, StayEnd, SummaryScope};

use crate::cells::{Cell, CellsError, Reached};
use crate::fleet::features::empty_if_unknown;
use crate::fleet::life::{KnownState, Witnesses, is_recent};
use crate::fleet::members::{Members, is_without_backup};
use crate::fleet::placement::UNSCHEDULABLE_LABEL;
use crate::fleet::{CellClient, Residence, call, retry};
use crate::output::{moment, shell_word};

/// Something that would break or be lost without a cell. Its text has the command that mends it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CellNeed {
    #[error("new tenants may be placed in it: tenurectl cell cordon {}", shell_word(.0))]
    Open(String),
    #[error("it has the tenant {tenant:?}: tenurectl cell drain {}", shell_word(.cell))]
    Tenant { cell: String, tenant: String },
    #[error("it is receiving {0:?}: let that end, or run tenurectl tenant restore {0} --cancel")]
    Receiving(String),
    #[error(
        "its tenant \"default\" has {keys} keys and {connections} connections, and cannot move: copy it with tenurectl \
         tenant import, and give its clients the new tenant"
    )]
    Default { keys: u64, connections: u64 },
    #[error(
        "{connections} connections of {tenant:?} come through it: restart those clients with the flags of tenurectl \
         tenant credentials {tenant}"
    )]
    Clients { tenant: String, connections: u64 },
    #[error(
        "cell {cell:?} proxies the clients of {tenant:?} to it: a drain points it at the tenant's cell, and tenurectl \
         tenant delete {tenant} --cell {} ends that",
        shell_word(.cell)
    )]
    Proxied { cell: String, tenant: String },
    #[error(
        "its backup in the folder {folder} has moments of {tenants} tenants until {}: wait until they have expired, or \
         keep the folder and its key, and say --keep-backup",
        moment(.until_seconds * 1_000)
    )]
    Moments { folder: String, tenants: usize, until_seconds: i64 },
    #[error("it has the old data of {0:?}, which no known cell serves: add or restore that tenant's cell")]
    OldData(String),
    #[error("the cell that writes the folder {folder} proxies the clients of {tenant:?} to it: add it with cell add")]
    ProxiedByUnknown { folder: String, tenant: String },
    #[error("cell {0:?} may proxy clients to it, and cannot be asked: {1}")]
    Unknown(String, CellsError),
    #[error("a member may have clients, and cannot be asked: {}", .0.of_one_member())]
    Unanswered(CellsError),
}

/// Returns all that needs the cell. `others` are all other cells of the fleet. With `keeps_backup`
/// the administrator keeps its backup, which can be read without it.
pub async fn needs(cell: &mut CellClient, others: &[Cell], keeps_backup: bool) -> Result<Vec<CellNeed>, CellsError> {
    let name = cell.cell.name.clone();
    let mut needs = Vec::new();

    let mut members = Members::of(&cell.cell).await?;
    let tenants = members.tenants().await?;
    needs.extend(members.unanswered.into_iter().map(CellNeed::Unanswered));
    let names: Vec<String> = tenants.iter().map(|tenant| tenant.name.clone()).collect();

    let received = retry!(cell, cell.restores().await)?;
    needs.extend(received.into_iter().map(|of| CellNeed::Receiving(of.name)));

    for tenant in tenants {
        let residence = Residence::of(&tenant);
        let api::Tenant { name: tenant, labels, usage, .. } = tenant;
        let api::Usage { keys, connections, .. } = usage.unwrap_or_default();
        if tenant == "default" {
            if !labels.contains_key(UNSCHEDULABLE_LABEL) {
                needs.push(CellNeed::Open(name.clone()));
            }
            if keys + connections > 0 {
                needs.push(CellNeed::Default { keys, connections });
            }
        } else if !residence.has_left() {
            needs.push(CellNeed::Tenant { cell: name.clone(), tenant });
        } else if connections > 0 {
            needs.push(CellNeed::Clients { tenant, connections });
        }
    }

    needs.extend(proxies(cell, &names, others).await?);
    needs.extend(beyond_known_cells(cell, others).await?);
    if !keeps_backup {
        needs.extend(moments(cell).await?);
    }
    Ok(needs)
}

/// Returns the other cells that proxy clients to the cell, which has tenants of these names.
async fn proxies(cell: &mut CellClient, names: &[String], others: &[Cell]) -> Result<Vec<CellNeed>, CellsError> {
    let own = urls(cell).await?;

    let mut of_others = Vec::new();
    let mut left = Vec::new();
    let mut needs = Vec::new();
    for other in others {
        let asked = async {
            let mut other = other.reach().await?;
            // An administrator may know one cell by two names.
            if !other.is_same_cell(cell).await {
                of_others.extend(urls(&mut other).await?);
                let tenants = other.tenants(api::ListTenantsRequest::default()).await?.into_iter();
                let proxied = tenants.filter(|tenant| Residence::of(tenant).is_proxied());
                left.extend(proxied.map(|tenant| (other.cell.name.clone(), tenant)));
            }
            Ok(())
        };
        if let Err(error) = asked.await {
            needs.push(CellNeed::Unknown(other.name.clone(), error));
        }
    }

    for (other, tenant) in left {
        let residence = Residence::of(&tenant);
        // An address that no cell names may be a tenant's own listener, or a former one.
        if residence.leads_to(&own) || (names.contains(&tenant.name) && !residence.leads_to(&of_others)) {
            needs.push(CellNeed::Proxied { cell: other, tenant: tenant.name });
        }
    }
    Ok(needs)
}

/// Returns the needs of tenants and cells that none of the known cells tells of.
async fn beyond_known_cells(cell: &mut CellClient, others: &[Cell]) -> Result<Vec<CellNeed>, CellsError> {
    let own_urls = urls(cell).await?;
    // One that does not answer is a need already.
    let reached = join_all(others.iter().map(Cell::reach)).await.into_iter().flatten().map(CellClient::from);
    let witnesses = Witnesses::of_cells([cell.clone()].into_iter().chain(reached));
    let mut evidence = witnesses.ask_cells(&SummaryScope::default()).await?;

    let unread = evidence.cells.iter_mut().filter_map(|said| Some((said.name.clone(), said.unread.take()?)));
    let mut needs: Vec<_> = unread.map(|(name, error)| CellNeed::Unknown(name, error)).collect();

    for namesakes in evidence.lives().chunk_by(|one, other| one.name == other.name) {
        let mut records = namesakes.iter().flat_map(|life| life.held_as(StayEnd::Moved));
        let is_only_copy = |record: &&KnownState| record.cell.as_ref() == Some(&cell.cell.name) && !record.is_blank();
        if let Some(record) = records.find(is_only_copy)
            && namesakes.iter().all(|life| life.served().next().is_none())
        {
            needs.push(CellNeed::OldData(record.stay.name.clone()));
        }
    }

    let now_seconds = cell.status.now_ms / 1_000;
    let is_unknown = |folder: &&FolderSummary| evidence.owner(&folder.name).is_none() && is_recent(folder, now_seconds);
    for folder in evidence.folders.iter().filter(is_unknown) {
        let proxied = folder.forwardings.iter().filter(|record| record.urls.iter().any(|url| own_urls.contains(url)));
        let need = |tenant: &String| CellNeed::ProxiedByUnknown { folder: folder.name.clone(), tenant: tenant.clone() };
        needs.extend(proxied.map(|record| need(&record.name)));
    }
    Ok(needs)
}

/// Returns the URLs at which a cell serves all its tenants.
async fn urls(cell: &mut Reached) -> Result<Vec<String>, CellsError> {
    let mut urls = empty_if_unknown(call!(cell.get_access(api::GetAccessRequest {})))?.client_urls;
    urls.extend(cell.status.members.iter().flat_map(|member| member.client_urls.clone()));
    Ok(urls)
}

/// Returns what the cell's backup has of its former tenants.
async fn moments(cell: &mut CellClient) -> Result<Option<CellNeed>, CellsError> {
    let backup = match retry!(cell, cell.list_backup(api::GetBackupRequest::default()).await) {
        Err(error) if is_without_backup(&error) => return Ok(None),
        backup => backup?,
    };

    let mut ends = BTreeMap::new();
    for tenant in backup.tenants.into_iter().filter(|tenant| tenant.name != "default") {
        // Format 1 does not tell which seconds it has.
        let of_first = if tenant.deleted_seconds == 0 { backup.until_seconds } else { tenant.deleted_seconds };
        let end = tenant.restorable.map_or(Some(of_first), |of| of.spans.last().map(|span| span.until_seconds));
        let known = ends.get(&tenant.name).copied();
        if let Some(end) = end.max(known) {
            ends.insert(tenant.name, end);
        }
    }

    let folder = backup.cell;
    let tenants = ends.len();
    Ok(ends.into_values().max().map(|until_seconds| CellNeed::Moments { folder, tenants, until_seconds }))
}
