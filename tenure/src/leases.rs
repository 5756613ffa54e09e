//! Renewals of a lease, for a client and for the leader of an election.

use std::time::Duration;

use tenure_cell::{Cell, Tenant};
use tenure_storage::{LeaseId, Refusal};
use tokio::time::{Instant, sleep, timeout_at};

use crate::error::{Error, ErrorKind, Result};
use crate::followed::Followed;
use crate::running::RETRY_PAUSE;

pub(crate) async fn renew(tenant: Tenant, lease: LeaseId) -> Result<Duration> {
    match tenant.renew_lease(lease).await.map_err(Error::of)? {
        0 => Err(Error::of(Refusal::LeaseNotFound(lease))),
        seconds => Ok(Duration::from_secs(seconds.unsigned_abs())),
    }
}

/// Renews a lease before it `expires`, and waits until the next renewal is due. Returns the lease's
/// earliest end. After an error the lease is lost, or may be.
pub(crate) async fn renew_and_wait(
    cell: Cell,
    tenant: Followed,
    lease: LeaseId,
    expires: Option<Instant>,
) -> Result<Instant> {
    let late = |_| Error::new(ErrorKind::Unavailable, format!("lease {lease} was not renewed in time"));
    loop {
        let (asked, renewal) = (Instant::now(), tenant.ask(&cell, |tenant| renew(tenant, lease)));
        let renewed = match expires {
            None => renewal.await,
            Some(expires) => timeout_at(expires, renewal).await.map_err(late)?,
        };
        match renewed {
            Ok(ttl) => {
                sleep((ttl / 3).saturating_sub(asked.elapsed())).await;
                return Ok(asked + ttl);
            }
            Err(error) if error.may_pass() && expires > Some(Instant::now() + RETRY_PAUSE) => sleep(RETRY_PAUSE).await,
            Err(error) => return Err(error),
        }
    }
}
