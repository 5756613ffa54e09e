//! Copies of tenants that this member makes.
//!
//! A copy may take longer than a call. So a task of its own makes it, and each call waits for the
//! task for a while. A call at another member finds no task there and begins one, which goes on
//! where the first one was. The cell takes each piece once, whoever sends it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_admin_api::v1 as api;
use tenure_cell::transfer::NewClone;
use tenure_cell::{Cell, Tenant};
use tokio::sync::watch;
use tokio::time::sleep;
use tonic::Status;

use crate::convert::tenant_limits;

/// How long a copy is remembered after it is complete, for a client that lost the response or was
/// about to ask again.
const KEEP: Duration = Duration::from_secs(5);

/// Running copies, each with the request that began it. An entry exists while its task runs.
#[derive(Clone, Default)]
pub(crate) struct Clones(Arc<Mutex<Vec<(api::CloneTenantRequest, CloneOutcome)>>>);

/// The result, once there is one.
pub(super) type CloneOutcome = watch::Receiver<Option<Result<Tenant, Status>>>;

impl Clones {
    /// Begins the copy, unless the same request has begun it. Another copy under the same name is
    /// refused by the cell.
    pub(super) fn begin(&self, cell: &Cell, from: Tenant, request: api::CloneTenantRequest) -> CloneOutcome {
        let mut running = self.0.lock();
        // A copy that was deleted or replaced since is no answer.
        let is_gone = |of: &CloneOutcome| matches!(&*of.borrow(), Some(Ok(tenant)) if tenant.is_deleted());
        if let Some((_, outcome)) = running.iter().find(|(begun, of)| *begun == request && !is_gone(of)) {
            return outcome.clone();
        }
        let (ended, outcome) = watch::channel(None);
        running.push((request.clone(), outcome.clone()));
        drop(running);
        let limits = tenant_limits(request.limits);
        let new = NewClone {
            name: request.name,
            at_revision: Some(request.at_revision).filter(|revision| *revision != 0),
            limits,
            labels: request.labels.into_iter().collect(),
            replace: request.replace,
        };
        let (cell, clones, entry) = (cell.clone(), self.clone(), outcome.clone());
        tokio::spawn(async move {
            let made = cell.clone_tenant(&from, new).await;
            let is_made = made.is_ok();
            ended.send_replace(Some(made.map_err(Status::from)));
            if is_made {
                sleep(KEEP).await;
            }
            clones.0.lock().retain(|(_, of)| !of.same_channel(&entry));
        });
        outcome
    }
}
