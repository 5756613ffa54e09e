//! Serves the whole copy of a move whose old cell was lost.
//!
//! What must hold: the copy is served only if no later state of the tenant is known. It refuses
//! every certificate that any state has revoked, before it serves.

use tenure_admin_api::v1 as api;
use tenure_archive::summary::StayEnd;
use tenure_storage::CellRecord;

use super::serve;
use crate::fleet::life::{Witnesses, plan_take_over};
use crate::fleet::{CellClient, retry};
use crate::transfer::error::TransferError;
use crate::transfer::preflight::MoveOptions;
use crate::transfer::progress::{Progress, Reporter, TransferNotice};

/// Has `to` serve the whole copy of a move whose old cell was lost, with its decision if there was
/// one. `fleet` must have all cells. A tenant that was restored with older data is suspended.
pub async fn take_over(
    to: &mut CellClient,
    fleet: &mut [CellClient],
    name: &str,
    progress: &dyn Progress,
) -> Result<api::Tenant, TransferError> {
    take_over_with(to, fleet, name, MoveOptions::default(), progress).await
}

/// Does the same. With [`MoveOptions::without_backup`] a store that does not answer is passed over.
pub async fn take_over_with(
    to: &mut CellClient,
    fleet: &[CellClient],
    name: &str,
    options: MoveOptions,
    progress: &dyn Progress,
) -> Result<api::Tenant, TransferError> {
    let report = Reporter(progress, name);
    let others = fleet.iter().filter(|cell| cell.cell.name != to.cell.name).cloned();
    let witnesses = Witnesses::of_cells([to.clone()].into_iter().chain(others));
    let mut evidence = witnesses.ask::<TransferError>(Some(name)).await?;
    if let Err(unread) = evidence.require_folders(None)
        && !options.without_backup
    {
        let advice = "say --without-backup, and repeat the tenant's latest revocations";
        return Err(TransferError::from(unread).or_flag(advice));
    }
    let Some(life) = plan_take_over(&evidence, name, &to.cell.name)? else { return Ok(serve(to, report).await?) };
    let revocations = CellRecord::Tenant(name.to_string(), life.guards().revocations.into());
    to.refresh_features().await;
    if to.features().is_current {
        retry!(to.adopt_cell(api::AdoptCellRequest { records: vec![revocations.encode().into()] }))?;
    }
    let mut tenant = serve(to, report).await?;
    for (state, restored) in life.held.iter().filter(|(state, _)| state.end() == StayEnd::Open) {
        let Some(mut cell) = state.cell.as_ref().and_then(|cell| witnesses.cell(cell)).cloned() else { continue };
        let suspend = api::SetTenantStateRequest { name: name.to_string(), state: api::State::Suspended.into() };
        // Nothing tells which of the two has the later CAs.
        if restored.trusted_ca_pem != tenant.trusted_ca_pem || restored.state() == api::State::Suspended {
            tenant = retry!(to.set_tenant_state(suspend.clone()))?.tenant.unwrap_or_default();
            report.notice(TransferNotice::InDoubt(name.to_string()));
        }
        retry!(cell.set_tenant_state(suspend.clone()))?;
        report.notice(TransferNotice::TwinSuspended(name.to_string(), cell.cell.name.clone()));
    }
    Ok(tenant)
}
