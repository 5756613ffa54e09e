//! Grants and renewals of leases, for a client and for the candidate of an election.
//!
//! What must hold: no renewal is confirmed once a restore has replaced the lease's tenant.

use std::sync::Arc;
use std::time::Duration;

use tenure_cell::client::Client as CellClient;
use tenure_cell::{Cell, Granted, Tenant};
use tenure_storage::{LeaseId, Refusal};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::error::{Error, ErrorKind, Result};
use crate::followed::Followed;
use crate::known_leases::KnownLeases;
use crate::running::RETRY_PAUSE;

/// The leases of one tenant, at the member.
#[derive(Clone)]
pub(crate) struct Leases {
    pub(crate) cell: Cell,
    pub(crate) followed: Followed,
    pub(crate) known: Arc<KnownLeases>,
}

impl Leases {
    pub(crate) async fn grant(&self, tenant: Tenant, ttl: Duration) -> Result<Granted> {
        let granted = CellClient::new(tenant.clone()).grant_lease(ttl).await.map_err(Error::of)?;
        self.known.note(&self.cell, &self.followed, tenant.id(), granted.id);
        Ok(granted)
    }

    /// Returns the TTL, and the tenant that has renewed the lease.
    pub(crate) async fn renew(&self, lease: LeaseId) -> Result<(Duration, Tenant)> {
        self.followed.ask(&self.cell, |tenant| self.renew_in(tenant, lease)).await
    }

    async fn renew_in(&self, tenant: Tenant, lease: LeaseId) -> Result<(Duration, Tenant)> {
        if self.known.origin(&self.followed, lease).is_some_and(|origin| origin != tenant.id()) {
            let name = tenant.name();
            let text = format!(
                "tenant {name:?} was restored, so lease {lease} may have lost its keys: revoke it, and grant a new one"
            );
            return Err(Error::new(ErrorKind::Compacted, text));
        }

        let seconds = tenant.renew_lease(lease).await.map_err(Error::of)?;
        if seconds == 0 {
            return Err(Error::of(Refusal::LeaseNotFound(lease)));
        }
        self.known.note(&self.cell, &self.followed, tenant.id(), lease);
        Ok((Duration::from_secs(seconds.unsigned_abs()), tenant))
    }

    /// Renews a lease before it `expires`, and waits until the next renewal is due. Returns the
    /// lease's earliest end. After an error the lease is lost, or may be.
    pub(crate) async fn renew_and_wait(self, lease: LeaseId, expires: Option<Instant>) -> Result<Instant> {
        let late = |_| Error::new(ErrorKind::Unavailable, format!("lease {lease} was not renewed in time"));
        loop {
            let asked = Instant::now();
            let renewed = match expires {
                None => self.renew(lease).await,
                Some(expires) => timeout_at(expires, self.renew(lease)).await.map_err(late)?,
            };
            match renewed {
                Ok((ttl, tenant)) => {
                    // After a restore or a deletion the next renewal is due at once, and fails.
                    let pause = (ttl / 3).saturating_sub(asked.elapsed());
                    let mut changes = self.cell.tenants_changed();
                    let _ = timeout(pause, changes.wait_for(|_| tenant.is_deleted())).await;
                    return Ok(asked + ttl);
                }
                Err(error) if error.may_pass() && expires > Some(Instant::now() + RETRY_PAUSE) => {
                    sleep(RETRY_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }
}
