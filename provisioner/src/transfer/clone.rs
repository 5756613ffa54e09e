//! The command that copies a tenant. A member makes the copy; the command waits for it.

use std::time::Duration;

use anyhow::bail;
use tenure_admin_api::v1 as api;
use tenure_provisioner::cells::CellsError;
use tenure_provisioner::output::Format;

use crate::args::LimitArgs;
use crate::commands::access::warn_of_sharing;
use crate::commands::history::again;
use crate::commands::print::print_tenant;
use crate::commands::restore::bar;
use crate::commands::tenant::read_labels;
use crate::target::Target;

/// Pause between two looks at how far the copy is.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

pub(super) fn request(
    from: String,
    name: String,
    at_revision: Option<i64>,
    limits: &LimitArgs,
    labels: &[String],
) -> anyhow::Result<api::CloneTenantRequest> {
    let at_revision = at_revision.unwrap_or(0);
    let limits = Some(limits.read()?.0);
    Ok(api::CloneTenantRequest { from, name, at_revision, limits, labels: read_labels(labels)?, replace: false })
}

/// Returns a tenant to an earlier revision of its own: a copy of it replaces it.
pub(super) async fn rewind(target: &Target, format: Format, name: String, at_revision: i64) -> anyhow::Result<()> {
    if at_revision < 1 {
        bail!("--at-revision {at_revision}: want a revision from 1 on");
    }
    let from = name.clone();
    copy(target, format, api::CloneTenantRequest { from, name, at_revision, replace: true, ..Default::default() }).await
}

pub(super) async fn run(target: &Target, format: Format, request: api::CloneTenantRequest) -> anyhow::Result<()> {
    let name = &request.name;
    match target.tenant(name).await {
        Ok((cell, _)) => bail!("cell {:?} has a tenant {name:?}: take another name for the copy", cell.cell.name),
        Err(error) if matches!(error.downcast_ref(), Some(CellsError::NoTenant(_))) => {}
        Err(error) => return Err(error),
    }
    copy(target, format, request).await
}

/// Asks for the copy until it is complete.
async fn copy(target: &Target, format: Format, request: api::CloneTenantRequest) -> anyhow::Result<()> {
    let name = &request.name;
    let (mut cell, from) = target.tenant(&request.from).await?;
    warn_of_sharing(&cell, name).await;
    let bar = bar();
    bar.set_message("copy");
    bar.set_length(from.usage.map_or(0, |usage| usage.stored_bytes));
    let mut failures = 0;
    loop {
        let answer = {
            let mut client = cell.client.clone();
            let copying = client.clone_tenant(request.clone());
            tokio::pin!(copying);
            loop {
                tokio::select! {
                    answer = &mut copying => break answer,
                    () = tokio::time::sleep(LOOK_PERIOD) => {}
                }
                let restores = cell.client.list_restores(api::ListRestoresRequest {}).await;
                let restores = restores.map(|answer| answer.into_inner().restores).unwrap_or_default();
                if let Some(copy) = restores.iter().find(|restore| restore.name == *name) {
                    bar.set_position(copy.stored_bytes);
                }
            }
        };
        match answer.map(tonic::Response::into_inner) {
            Ok(api::CloneTenantResponse { tenant: Some(tenant), created: _ }) => {
                bar.finish_and_clear();
                return print_tenant(format, &cell.cell, Some(tenant));
            }
            Ok(_) => failures = 0,
            Err(status) => again(&mut cell, status, &mut failures).await?,
        }
    }
}
