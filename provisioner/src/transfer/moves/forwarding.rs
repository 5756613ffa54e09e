//! What earlier cells keep of a tenant: a forwarding record, which leads to its present cell.
//!
//! Cells do not know each other, so whoever moves a tenant updates these records. That can be
//! repeated at any time, and `tenurectl check` finds a record that needs it.
//!
//! What must hold: the old data goes only once the serving cell's backup has the tenant, or if that
//! cell keeps none. A record is read before the serving cell confirms that it serves, and is
//! changed by its id. So it leads to a later cell, and never in a circle.

use tenure_admin_api::v1 as api;
use tonic::Code;

use super::source::cancel_arrival;
use crate::cells::{CellsError, Reached};
use crate::fleet::members::{Members, is_without_backup};
use crate::fleet::placement::{has_left, is_remnant_of};
use crate::fleet::{CellClient, Residence, call, retry};
use crate::transfer::error::TransferError;
use crate::transfer::preflight::prepare;
use crate::transfer::progress::{Progress, ProgressEvent, Reporter, Step, TransferNotice};
use crate::transfer::writer::is_empty;

/// Points the records of these tenants at the cell that serves each, and deletes their old data.
/// What fails is a notice, because the tenants work regardless.
pub async fn settle(fleet: &[CellClient], names: &[String], progress: &dyn Progress) {
    // All tenants share the patience, because a backup that is stuck is stuck for all.
    let mut waits = 0;
    for name in names {
        let report = Reporter(progress, name);
        report.step(Step::Forward).await;

        let mut found = Vec::new();
        for mut cell in fleet.iter().cloned() {
            cell.refresh_features().await;
            match retry!(cell, cell.tenant(name).await) {
                Ok(Some(tenant)) => found.push((cell, tenant)),
                Ok(None) => {}
                Err(error) => report.notice(TransferNotice::NotSettled(name.clone(), Box::new(error.into()))),
            }
        }

        let (served, left): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|(_, tenant)| Residence::of(tenant).is_served());
        for (mut old, record) in left.into_iter().filter(|(_, tenant)| Residence::of(tenant).is_proxied()) {
            // With two such cells it is not known which one the clients belong to.
            let homes: Vec<_> = served.iter().filter(|(_, tenant)| is_remnant_of(&record, tenant)).collect();
            let [(home, tenant)] = homes[..] else { continue };

            let results = [
                point(&mut old, &record, home.clone(), tenant).await,
                drop_data(&mut old, &record, home.clone(), tenant, &mut waits).await,
            ];
            if let Some(error) = results.into_iter().find_map(Result::err) {
                report.notice(TransferNotice::NotSettled(name.clone(), Box::new(error)));
            }
        }

        report.event(ProgressEvent::Ended);
    }
}

async fn point(
    old: &mut CellClient,
    record: &api::Tenant,
    mut home: CellClient,
    tenant: &api::Tenant,
) -> Result<(), TransferError> {
    let to = Some(prepare(&mut home, &tenant.name).await?);
    if has_moved_on(&mut home, tenant).await? {
        return Ok(());
    }

    forward(old, api::ForwardTenantRequest { name: record.name.clone(), id: record.id, to, ..Default::default() }).await
}

/// Returns whether the cell serves the tenant no more. Whoever has moved it updates the records.
async fn has_moved_on(home: &mut CellClient, tenant: &api::Tenant) -> Result<bool, CellsError> {
    let now = retry!(home, home.tenant(&tenant.name).await)?;
    Ok(now.is_none_or(|now| now.id != tenant.id || !Residence::of(&now).is_served()))
}

async fn drop_data(
    old: &mut CellClient,
    record: &api::Tenant,
    mut home: CellClient,
    tenant: &api::Tenant,
    waits: &mut u32,
) -> Result<(), TransferError> {
    // It is moving back, and only `cancel` may delete that copy.
    if !has_left(record) {
        return Ok(());
    }

    let is_needed = !is_empty(record) && old.features().updates_forwarding;
    if is_needed {
        while !is_safe(&home, tenant).await {
            if !home.retry.allows(waits).await {
                return Err(TransferError::NotBackedUp(home.cell.name.clone()));
            }
        }
        *waits = 0;

        // The record may have later writes than that backup, if the tenant has passed through
        // again.
        if has_moved_on(&mut home, tenant).await? {
            return Ok(());
        }
    }

    let request =
        api::ForwardTenantRequest { name: record.name.clone(), id: record.id, drop_data: true, ..Default::default() };
    forward(old, request).await
}

/// Returns whether a tenant needs its old data no more. Some members may run without the backup.
async fn is_safe(home: &CellClient, tenant: &api::Tenant) -> bool {
    let request = api::GetBackupRequest { tenant: tenant.name.clone(), without_tenants: false };
    let mut keeps_none = true;
    for mut member in Members::beside(home).await {
        match call!(member.get_backup(request.clone())) {
            Ok(backup) if backup.tenants.iter().any(|of| of.id == tenant.id && !of.copied_seconds.is_empty()) => {
                return true;
            }
            answer => keeps_none &= answer.is_err_and(|error| is_without_backup(&error)),
        }
    }
    keeps_none
}

pub(super) async fn forward(old: &mut CellClient, request: api::ForwardTenantRequest) -> Result<(), TransferError> {
    if !old.features().updates_forwarding {
        return Err(TransferError::OldRelease(old.cell.name.clone()));
    }

    match retry!(old.forward_tenant(request.clone())) {
        // It has another id: the data is gone already, or the tenant has come back.
        Err(error) if error.status().is_some_and(|status| status.code() == Code::NotFound) => Ok(()),
        answer => Ok(answer.map(drop)?),
    }
}

/// Returns those of the `others` that have a record or an unfinished copy of a served tenant.
///
/// # Errors
/// [`CellsError::Call`].
pub async fn remnants(others: Vec<Reached>, tenant: &api::Tenant) -> Result<Vec<(Reached, api::Tenant)>, CellsError> {
    let mut all = Vec::new();
    for mut cell in others {
        if let Some(found) = cell.tenant(&tenant.name).await?
            && is_remnant_of(&found, tenant)
        {
            all.push((cell, found));
        }
    }
    Ok(all)
}

/// Deletes a tenant with its records and unfinished copies in the `others`. The tenant itself goes
/// last, so that a repeated call still finds them.
///
/// # Errors
/// [`CellsError::Call`].
pub async fn delete_everywhere(
    home: &Reached,
    others: Vec<Reached>,
    tenant: &api::Tenant,
    progress: &dyn Progress,
) -> Result<(), CellsError> {
    let mut home = home.clone();
    let name = &tenant.name;
    let moved = |cell: &Reached| {
        let text =
            format!("tenant {name:?} has moved or was replaced meanwhile, and is not deleted: look, and try again");
        cell.cell.call_error(tonic::Status::aborted(text))
    };
    let is_served = |tenant: &api::Tenant| Residence::of(tenant).is_served();

    let is_other = |now: api::Tenant| now.id != tenant.id || is_served(&now) != is_served(tenant);
    if home.tenant(name).await?.is_some_and(is_other) {
        return Err(moved(&home));
    }

    // A restore may have put the tenant into two cells. Only this copy is to go then.
    let mut lives_on = false;
    for mut cell in others.iter().cloned() {
        lives_on |=
            cell.tenant(name).await?.is_some_and(|twin| is_served(&twin) && twin.created_at_ms == tenant.created_at_ms);
    }

    let delete = |id| api::DeleteTenantRequest { name: name.clone(), id: Some(id) };
    let mut twins = Vec::new();
    for mut cell in others.iter().cloned() {
        if !lives_on {
            cancel_arrival(&mut cell, tenant).await?;
        }
        match cell.tenant(name).await? {
            Some(remnant) if !lives_on && is_remnant_of(&remnant, tenant) => {
                call!(cell.delete_tenant(delete(remnant.id)))?;
                Reporter(progress, name).notice(TransferNotice::RemnantDeleted(name.clone(), cell.cell.name));
            }
            Some(_) if home.tenant(name).await?.is_some_and(|now| is_served(&now)) => twins.push(cell.cell.name),
            Some(_) | None => {}
        }
    }
    call!(home.delete_tenant(delete(tenant.id)))?;

    // A move may have been decided since the first look.
    for mut cell in others.into_iter().filter(|cell| !twins.contains(&cell.cell.name)) {
        if cell.tenant(name).await?.is_some_and(|of| of.created_at_ms == tenant.created_at_ms) {
            return Err(moved(&cell));
        }
    }
    Ok(())
}
