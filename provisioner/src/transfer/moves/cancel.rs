//! Cancels a move that is not decided.
//!
//! What must hold: a whole copy is deleted only when no move can be decided for it any more.
//! Otherwise the old cell could let the tenant go to a cell that has nothing.

use tenure_admin_api::v1 as api;
use tonic::Code;

use super::forwarding::forward;
use super::source::cancel_arrival;
use crate::cells::{CellsError, Reached};
use crate::fleet::placement::{has_left, is_remnant_of};
use crate::fleet::{CellClient, Residence, call, retry};
use crate::transfer::error::TransferError;

/// Deletes what moves of a tenant have written into the `others`. `home` serves it. Returns the
/// names of the cells that had something.
pub async fn cancel(
    home: &mut CellClient,
    others: &[Reached],
    tenant: &api::Tenant,
) -> Result<Vec<String>, TransferError> {
    let name = &tenant.name;
    let mut cancelled = Vec::new();
    for mut cell in others.iter().cloned().map(CellClient::from) {
        let mut had = retry!(cell, cancel_arrival(&mut cell, tenant).await)?;

        let copy = retry!(cell, cell.tenant(name).await)?;
        if let Some(copy) = copy.filter(|of| is_remnant_of(of, tenant) && !has_left(of)) {
            outlast_pause(home, name).await?;
            let name = name.clone();
            let id = copy.id;
            if !Residence::of(&copy).is_proxied() {
                retry!(cell.delete_tenant(api::DeleteTenantRequest { name: name.clone(), id: Some(id) }))?;
            } else {
                // The cell had a forwarding record before, and its clients still need that.
                let request = api::ForwardTenantRequest { name, id, drop_data: true, ..Default::default() };
                forward(&mut cell, request).await?;
            }
            had = true;
        }

        if had {
            cancelled.push(cell.cell.name.clone());
        }
    }
    Ok(cancelled)
}

/// Makes sure that no move which has begun is decided any more. It asks only `home`, which serves
/// the tenant. So the copy in a cell that is down stays, until [`cancel`] reaches that cell.
pub async fn abandon(home: &mut CellClient, name: &str) -> Result<(), TransferError> {
    Ok(outlast_pause(home, name).await?)
}

/// Pauses the tenant and resumes it. That succeeds only once every earlier pause is given up, and a
/// move is decided only within its own pause.
async fn outlast_pause(home: &mut CellClient, name: &str) -> Result<(), CellsError> {
    let number = rand::random();
    let request = |resume| api::PauseTenantRequest { name: name.to_string(), number, resume };

    let mut failures = 0;
    loop {
        match call!(home.pause_tenant(request(false))) {
            Err(error)
                if error.status().is_some_and(|of| of.code() == Code::Aborted)
                    && home.retry.allows(&mut failures).await => {}
            paused => break drop(paused?),
        }
    }

    retry!(home.pause_tenant(request(true))).map(drop)
}
