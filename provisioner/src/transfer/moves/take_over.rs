//! Serves the whole copy of a move whose old cell was lost.
//!
//! What must hold: the copy is served only if no later state of the tenant is known. It refuses
//! every certificate that any state has revoked, before it serves. A cell that serves an older
//! state gets a mark first, so that a repeated command still finds and suspends that twin.

use tenure_admin_api::v1 as api;
use tenure_archive::summary::StayEnd;
use tenure_storage::CellRecord;

use super::serve;
use crate::fleet::hosted::OPERATOR_SUSPENSION_LABEL;
use crate::fleet::life::{TenantLife, Witnesses, plan_take_over};
use crate::fleet::{CellClient, retry};
use crate::transfer::error::TransferError;
use crate::transfer::preflight::MoveOptions;
use crate::transfer::progress::{Progress, Reporter, TransferNotice};

/// Label of a tenant that a take-over has yet to suspend.
const TWIN_LABEL: &str = "tenure.dev/taken-over";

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

    if let Some(life) = plan_take_over(&evidence, name, &to.cell.name)? {
        prepare(to, &witnesses, &life).await?;
    }
    let twins = marked_twins(to, fleet, name).await?;
    let mut tenant = serve(to, report).await?;

    let suspend = api::SetTenantStateRequest { name: name.to_string(), state: api::State::Suspended.into() };
    if twins.iter().any(|twin| twin.is_in_doubt) {
        if tenant.labels.contains_key(OPERATOR_SUSPENSION_LABEL) {
            let remove_labels = vec![OPERATOR_SUSPENSION_LABEL.to_string()];
            let disown = api::UpdateTenantRequest { name: name.to_string(), remove_labels, ..Default::default() };
            retry!(to.update_tenant(disown.clone()))?;
        }
        tenant = retry!(to.set_tenant_state(suspend.clone()))?.tenant.unwrap_or_default();
        report.notice(TransferNotice::InDoubt(name.to_string()));
    }

    for Twin { mut cell, .. } in twins {
        retry!(cell.set_tenant_state(suspend.clone()))?;
        report.notice(TransferNotice::TwinSuspended(name.to_string(), cell.cell.name.clone()));

        let remove_labels = vec![TWIN_LABEL.to_string()];
        let unmark = api::UpdateTenantRequest { name: name.to_string(), remove_labels, ..Default::default() };
        retry!(cell.update_tenant(unmark.clone()))?;
    }
    Ok(tenant)
}

/// A cell that serves an older state.
struct Twin {
    cell: CellClient,
    is_in_doubt: bool,
}

/// Returns the twins that this command or an interrupted one has marked for the tenant in `to`.
async fn marked_twins(to: &mut CellClient, fleet: &[CellClient], name: &str) -> Result<Vec<Twin>, TransferError> {
    let mut twins = Vec::new();
    let Some(copy) = retry!(to, to.tenant(name).await)? else { return Ok(twins) };
    for mut cell in fleet.iter().cloned() {
        let found = retry!(cell, cell.tenant(name).await)?.and_then(|mut twin| twin.labels.remove(TWIN_LABEL));
        let marked = [false, true].into_iter().find(|is_in_doubt| found == Some(mark(to, &copy, *is_in_doubt)));
        if let Some(is_in_doubt) = marked {
            twins.push(Twin { cell, is_in_doubt });
        }
    }
    Ok(twins)
}

/// Gives the copy all revocations, and marks the tenant in each cell that serves an older state.
async fn prepare(to: &mut CellClient, witnesses: &Witnesses, life: &TenantLife<'_>) -> Result<(), TransferError> {
    let revocations = CellRecord::Tenant(life.name.clone(), life.guards().revocations.into());
    to.refresh_features().await;
    if to.features().is_current {
        retry!(to.adopt_cell(api::AdoptCellRequest { records: vec![revocations.encode().into()] }))?;
    }

    let Some((_, copy)) = life.held.iter().find(|(state, _)| state.cell.as_ref() == Some(&to.cell.name)) else {
        return Ok(());
    };
    for (state, twin) in life.held.iter().filter(|(state, _)| state.end() == StayEnd::Open) {
        let Some(mut cell) = state.cell.as_ref().and_then(|cell| witnesses.cell(cell)).cloned() else { continue };

        // Nothing tells which of the two has the later CAs.
        let is_in_doubt = twin.trusted_ca_pem != copy.trusted_ca_pem || twin.state() == api::State::Suspended;
        let labels = [(TWIN_LABEL.to_string(), mark(to, copy, is_in_doubt))].into();
        let request = api::UpdateTenantRequest { name: life.name.clone(), labels, ..Default::default() };
        retry!(cell.update_tenant(request.clone()))?;
    }
    Ok(())
}

/// Returns the value of [`TWIN_LABEL`]. It names the copy, and says whether that ends suspended.
fn mark(to: &CellClient, copy: &api::Tenant, is_in_doubt: bool) -> String {
    format!("{:x}-{}{}", to.status.cluster_id, copy.id, if is_in_doubt { "-in-doubt" } else { "" })
}
