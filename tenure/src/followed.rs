//! The tenant of a client, followed through restores.
//!
//! A restore replaces a tenant by one with another id and the same UID. A tenant that only takes a
//! deleted one's name has another UID.

use std::sync::Arc;
use std::time::Duration;

use tenure_cell::{Cell, Tenant};
use tenure_storage::Refusal;
use tokio::time::timeout;

use crate::error::{Error, ErrorKind, Result};

/// Longest wait until the member publishes a deletion that a read has seen in the engine.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Followed {
    pub(crate) name: Arc<str>,
    pub(crate) uid: u128,
}

fn uid_of(tenant: &Tenant) -> u128 {
    tenant.profile().lineage(tenant.name()).uid
}

impl Followed {
    pub(crate) fn new(tenant: &Tenant) -> Self {
        Followed { name: tenant.name().into(), uid: uid_of(tenant) }
    }

    /// Returns the tenant as far as this member has applied the log.
    pub(crate) fn local(&self, cell: &Cell) -> Result<Tenant> {
        let found = cell.tenant(&self.name).filter(|tenant| uid_of(tenant) == self.uid);
        found.ok_or_else(|| Error::of(Refusal::TenantNotFound))
    }

    /// Returns the tenant, also if another member has only just brought it back.
    pub(crate) async fn find(&self, cell: &Cell) -> Result<Tenant> {
        if let Ok(tenant) = self.local(cell) {
            return Ok(tenant);
        }
        cell.read_barrier().await.map_err(Error::of)?;
        self.local(cell)
    }

    /// Returns whether `error` says that a restore has replaced `tenant`.
    pub(crate) async fn was_restored(&self, cell: &Cell, tenant: &Tenant, error: &Error) -> bool {
        if error.kind() != ErrorKind::TenantNotFound {
            return false;
        }
        let (mut changes, reader) = (cell.tenants_changed(), tenant.reader());
        // The reader counts as deleted before its successor has the name.
        let is_published = |_: &u64| cell.store().reader(tenant.id()).is_none() || reader.is_elsewhere();
        let _ = timeout(PUBLISH_TIMEOUT, changes.wait_for(is_published)).await;
        self.find(cell).await.is_ok_and(|now| now.id() != tenant.id())
    }

    /// Makes a request. If a restore has overtaken it, the restored tenant gets it.
    pub(crate) async fn ask<T, F>(&self, cell: &Cell, request: impl Fn(Tenant) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        loop {
            let tenant = self.find(cell).await?;
            let error = match request(tenant.clone()).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            if !Box::pin(self.was_restored(cell, &tenant, &error)).await {
                return Err(error);
            }
        }
    }

    /// Returns the error for work that relied on the revisions of `tenant`, and ended with `error`.
    pub(crate) async fn explain(&self, cell: &Cell, tenant: &Tenant, error: Error) -> Error {
        match self.was_restored(cell, tenant, &error).await {
            true => Error::new(ErrorKind::Compacted, format!("tenant {:?} was restored: read it again", self.name)),
            false => error,
        }
    }
}
