//! The commands that bring tenants and cells back after a fatal command.

use anyhow::bail;
use serde_json::{Value, json};
use tenure_admin_api::fallen_back;
use tenure_admin_api::v1::{self as api, State};
use tenure_provisioner::cells::{CellsError, Reached};
use tenure_provisioner::fleet::blockage;
use tenure_provisioner::fleet::hosted::{LOSS_LABELS, Loss, RESTRICTED_LABEL, has_fallen_back, stopped_because};
use tenure_provisioner::fleet::placement::has_left;
use tenure_provisioner::output::{self, Format, TENANT_HEAD, tenant_row};
use tonic::Status;

use crate::commands::fall_back::end_record;
use crate::commands::print::{print_as, print_tenant};
use crate::commands::tenant::write_state;
use crate::target::{Answering, Target, complete};

/// What the administrator has agreed to.
#[derive(Clone, Copy)]
pub(crate) struct Consent {
    pub(crate) accept_loss: bool,
    pub(crate) end_fall_back: bool,
}

pub(crate) async fn resume(target: &Target, format: Format, name: &str, consent: Consent) -> anyhow::Result<()> {
    let (mut cell, tenant) = target.tenant(name).await?;
    let resumed = resume_one(&mut cell, &tenant, consent).await?;
    print_tenant(format, &cell.cell, resumed)
}

/// Resumes each tenant that its cell has stopped. One that is refused does not hold up the others.
pub(crate) async fn resume_stopped(target: &Target, format: Format, accept_loss: bool) -> anyhow::Result<()> {
    let Answering { reached, missing } = target.reached().await?;

    let mut rows = Vec::new();
    let mut all = Vec::new();
    let mut refused = 0;
    for mut cell in reached {
        let mut tenants = cell.tenants(api::ListTenantsRequest::default()).await?;
        tenants.retain(|tenant| stopped_because(tenant).is_some() && !has_left(tenant));

        for tenant in tenants {
            if tenant.labels.contains_key(RESTRICTED_LABEL) && !has_fallen_back(&tenant) {
                let name = &tenant.name;
                eprintln!(
                    "tenurectl: {name:?} stays stopped, because somebody has also suspended it or made it read-only: to \
                     lift that, run tenurectl tenant resume {name}"
                );
                refused += 1;
                continue;
            }

            match resume_one(&mut cell, &tenant, Consent { accept_loss, end_fall_back: false }).await {
                Ok(resumed) => {
                    let resumed = resumed.unwrap_or_default();
                    rows.push(tenant_row(&cell.cell.name, &resumed));
                    all.push(output::tenant(&cell.cell.name, &resumed));
                }
                Err(error) => {
                    eprintln!("tenurectl: {:?} stays stopped: {error}", tenant.name);
                    refused += 1;
                }
            }
        }
    }

    let resumed = rows.len();
    print_as(format, || output::table(&TENANT_HEAD, &rows), || Value::Array(all))?;
    if refused > 0 {
        bail!("{refused} of {} stopped tenants are not resumed", resumed + refused);
    }
    complete(missing)
}

/// The cell refuses to resume a tenant while it has the labels of a loss or of a fall-back.
async fn resume_one(
    cell: &mut Reached,
    tenant: &api::Tenant,
    consent: Consent,
) -> Result<Option<api::Tenant>, CellsError> {
    let name = tenant.name.clone();
    // Members of 0.5.0 and before do not know that label.
    if has_fallen_back(tenant) && !consent.end_fall_back {
        return Err(cell.cell.call_error(Status::failed_precondition(fallen_back(&name))));
    }

    let loss = Loss::of(&tenant.labels);
    if consent.accept_loss
        && let Some(loss) = &loss
    {
        let remove_labels = LOSS_LABELS.map(str::to_string).into();
        let request = api::UpdateTenantRequest { name: name.clone(), remove_labels, ..Default::default() };
        cell.client.update_tenant(request).await.map_err(|status| cell.cell.call_error(status))?;
        eprintln!("tenurectl: {name:?} goes on although {}: restart its controllers", loss.amount());
    }

    if has_fallen_back(tenant) {
        // The record must stay if the cell is going to refuse.
        if let Some(loss) = loss.filter(|_| !consent.accept_loss) {
            let text = format!("tenant {name:?} is not resumed, because {}", loss.describe(&name, &name));
            return Err(cell.cell.call_error(Status::failed_precondition(text)));
        }
        end_record(cell, &name).await?;
        eprintln!("tenurectl: {name:?} goes on without the etcd's writes: stop that etcd, and restart the controllers");
    }
    write_state(cell, name, State::Active).await
}

pub(crate) async fn skip(target: &Target, format: Format, entry: u64, accept_loss: bool) -> anyhow::Result<()> {
    let cell = target.only_chosen().await?;
    let raises_version = blockage::skip(&cell, entry, accept_loss).await?;

    eprintln!("tenurectl: the cell goes on without that command. Do not repeat it before its bug is fixed");
    if raises_version {
        eprintln!("tenurectl: the cluster version rises for this: before you go back, run tenurectl cell downgrade");
    }
    let row = vec![cell.name.clone(), entry.to_string()];
    print_as(
        format,
        || output::table(&["CELL", "SKIPPED ENTRY"], &[row]),
        || json!({ "cell": cell.name, "skipped_entry": entry }),
    )
}
