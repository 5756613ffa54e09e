//! The member's task that keeps a lease alive for the host, and with it whatever the lease is for.
//!
//! Until the [`Aim`] is reached, the task begins again after each failure that may pass. After that
//! any failure is final, and the host is told. Each attempt has a lease of its own, so revoking the
//! lease removes all that the attempt left.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use tenure_cell::{Cell, Tenant};
use tenure_storage::LeaseId;
use tokio::sync::{SetOnce, oneshot};
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::full::with_headroom;
use crate::leases::Leases;
use crate::majority::await_set_up;
use crate::running::RETRY_PAUSE;

/// What a lease is kept for.
pub(crate) trait Aim: Clone + Send + Sync + 'static {
    /// What the host gets once the aim is reached.
    type Win: Clone + Send + Sync + 'static;

    /// Reaches the aim, sets `won`, and returns when what was won is lost.
    fn pursue(
        &self,
        cell: &Cell,
        tenant: &Tenant,
        lease: LeaseId,
        won: &SetOnce<Self::Win>,
    ) -> impl Future<Output = Result<Infallible>> + Send;

    /// Logs why another attempt is needed.
    fn say_failed(&self, tenant: &str, error: &Error);
}

/// The host's end of the task. Dropping it revokes the lease in the background.
pub(crate) struct Kept<W> {
    pub(crate) win: W,
    pub(crate) client: Client,
    standing: Arc<Standing<W>>,
    _wanted: oneshot::Sender<()>,
}

impl<W: Clone + Send + Sync + 'static> Kept<W> {
    /// Waits until the aim is reached, however long the member is cut off.
    pub(crate) async fn reach(client: &Client, aim: impl Aim<Win = W>, ttl: Duration) -> Result<Self> {
        loop {
            if let Some(kept) = Kept::try_to_reach(client, aim.clone(), ttl).await? {
                return Ok(kept);
            }
        }
    }

    /// Returns `None` if the aim was reached and lost again before the host has looked.
    async fn try_to_reach(client: &Client, aim: impl Aim<Win = W>, ttl: Duration) -> Result<Option<Self>> {
        let standing = Arc::new(Standing { won: SetOnce::new(), lost: SetOnce::new() });
        let (wanted, withdrawn) = oneshot::channel();
        client.member.thread.enter(|parts| {
            let leases = client.leases(parts.cell.clone());
            let keeper = Keeper { leases, aim, ttl, standing: Arc::clone(&standing) };
            tenure_tasks::spawn("keeper", keeper.run(withdrawn));
        })?;

        let win = tokio::select! {
            biased;
            error = standing.loss(client) => return if standing.won.initialized() { Ok(None) } else { Err(error) },
            win = standing.won.wait() => win.clone(),
        };
        Ok(Some(Kept { win, client: client.clone(), standing, _wanted: wanted }))
    }

    pub(crate) async fn lost(&self) -> Error {
        self.standing.loss(&self.client).await
    }

    /// Revokes the lease, unless it has ended.
    pub(crate) async fn end(&self, lease: LeaseId) -> Result<()> {
        match self.client.revoke_lease(lease).await {
            Err(error) if error.kind() == ErrorKind::LeaseNotFound => Ok(()),
            revoked => revoked,
        }
    }
}

/// What the task tells the host.
struct Standing<W> {
    won: SetOnce<W>,
    lost: SetOnce<Error>,
}

impl<W> Standing<W> {
    async fn loss(&self, client: &Client) -> Error {
        let (Ok(why) | Err(why)) = client.member.unless_ended(self.lost.wait()).await.cloned();
        client.member.thread.explain(why)
    }
}

struct Keeper<A: Aim> {
    leases: Leases,
    aim: A,
    ttl: Duration,
    standing: Arc<Standing<A::Win>>,
}

impl<A: Aim> Keeper<A> {
    async fn run(self, mut withdrawn: oneshot::Receiver<()>) {
        let mut said = None;
        while !self.standing.lost.initialized() {
            let mut lease = None;
            let error = tokio::select! {
                _ = &mut withdrawn => Error::invalid("the host has withdrawn"),
                ended = tenure_tasks::caught("keeper", self.attempt(&mut lease)) => ended.unwrap_or_else(Error::of),
            };
            let may_pass = error.may_pass() || matches!(error.kind(), ErrorKind::LeaseNotFound | ErrorKind::Compacted);
            if self.standing.won.initialized() || !may_pass {
                let _ = self.standing.lost.set(error);
            } else if said.replace(error.kind()) != Some(error.kind()) {
                self.aim.say_failed(&self.leases.followed.name, &error);
            }
            if let (Some(lease), Ok(tenant)) = (lease, self.leases.followed.local(&self.leases.cell)) {
                // Otherwise the lease expires.
                let _ = tenant.revoke_lease(lease).await;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Reaches the aim and keeps it. Returns what has ended either.
    async fn attempt(&self, lease: &mut Option<LeaseId>) -> Error {
        let Leases { cell, followed, .. } = &self.leases;
        let tenant = match await_set_up(cell).and_then(|()| followed.find(cell)).await {
            Ok(tenant) => tenant,
            Err(error) => return error,
        };
        let Err(error) = self.with_new_lease(&tenant, lease).await;
        followed.explain(cell, &tenant, error).await
    }

    async fn with_new_lease(&self, tenant: &Tenant, lease: &mut Option<LeaseId>) -> Result<Infallible> {
        let cell = &self.leases.cell;
        let asked = Instant::now();
        let granted = with_headroom(cell, tenant, || self.leases.grant(tenant.clone(), self.ttl)).await?;
        *lease = Some(granted.id);
        let mut expires = asked + Duration::from_secs(granted.ttl_seconds.unsigned_abs());
        let keep_alive = async {
            loop {
                expires = self.leases.clone().renew_and_wait(granted.id, Some(expires)).await?;
            }
        };
        tokio::select! {
            ended = keep_alive => ended,
            ended = self.aim.pursue(cell, tenant, granted.id, &self.standing.won) => ended,
        }
    }
}
