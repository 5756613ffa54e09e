//! Elections, on the queue that etcd's clients and the server's own services use.
//!
//! Each attempt has a lease of its own, so revoking the lease removes all that the attempt left.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryFutureExt as _;
use tenure_cell::client::{Client as CellClient, KeyValue, OpResult, TxnResult, WatchOptions};
use tenure_cell::{Cell, Tenant};
use tenure_storage::{
    Compare, CompareResult, FENCE_PREFIX, KeyRange, LeaseId, PutRequest, TenantId, TxnOp, TxnRequest,
};
use tokio::sync::{SetOnce, oneshot};
use tokio::time::{Instant, sleep};

use crate::candidates::{Candidates, Place};
use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::followed::Followed;
use crate::full::with_headroom;
use crate::leases::Leases;
use crate::majority::await_set_up;
use crate::running::RETRY_PAUSE;

impl Client {
    /// Waits until this program leads the election `name`, however long the member is cut off.
    /// Candidates lead in the order of their arrival, and others see the leader's `value`. If the
    /// leader dies or its member stops, the next one leads after `ttl`.
    ///
    /// A candidate is a key `NAME/ID` that has a lease, where `ID` is a hexadecimal number. Other
    /// keys below the name do not count. Dropping the future withdraws the candidate.
    ///
    /// A full tenant still elects until it holds almost twice its quota, if name and value have
    /// less than 8,000 bytes. One that is alone in its cell then gets the label
    /// `tenure.dev/when-full=heal`, in place of etcd's alarm.
    ///
    /// `etcdctl elect NAME` and etcd's package `concurrency` take part in the same election, but
    /// they wait for every older key below the name.
    /// Stop such clients before you restore the tenant. A [`Leader`] learns of a restore, but they
    /// do not watch their own key, and would go on beside the next leader.
    ///
    /// ```
    /// # async fn run(client: tenure::Client) -> tenure::Result<()> {
    /// # async fn schedule() {}
    /// let leader = client.campaign("/scheduler", "m1", std::time::Duration::from_secs(10)).await?;
    /// tokio::select! {
    ///     why = leader.lost() => eprintln!("no longer the leader: {why}"),
    ///     () = schedule() => leader.resign().await?,
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn campaign(&self, name: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl: Duration) -> Result<Leader> {
        let [name, value] = [name.as_ref(), value.as_ref()].map(Bytes::copy_from_slice);
        loop {
            if let Some(leader) = self.stand(name.clone(), value.clone(), ttl).await? {
                return Ok(leader);
            }
        }
    }

    /// Returns `None` if the lead was won and lost again before the host has looked.
    async fn stand(&self, name: Bytes, value: Bytes, ttl: Duration) -> Result<Option<Leader>> {
        let standing = Arc::<Standing>::default();
        let (wanted, withdrawn) = oneshot::channel();
        self.member.thread.enter(|parts| {
            let leases = self.leases(parts.cell.clone());
            let candidate = Candidate { leases, name, value, ttl, standing: Arc::clone(&standing) };
            tenure_tasks::spawn("campaign", candidate.run(withdrawn));
        })?;

        let win = tokio::select! {
            biased;
            error = standing.loss(self) => return if standing.won.initialized() { Ok(None) } else { Err(error) },
            win = standing.won.wait() => win.clone(),
        };
        Ok(Some(Leader { win, standing, _wanted: wanted, client: self.clone() }))
    }

    /// Returns the key and the value of the candidate that leads the election `name`.
    ///
    /// ```
    /// # async fn run(client: tenure::Client) -> tenure::Result<()> {
    /// if let Some(leader) = client.leader("/scheduler").await? {
    ///     println!("{:?} schedules", leader.value);
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn leader(&self, name: impl AsRef<[u8]>) -> Result<Option<KeyValue>> {
        let name = Bytes::copy_from_slice(name.as_ref());
        self.on_tenant(move |tenant| {
            let candidates = Candidates::new(tenant, &name);
            async move { candidates?.leader().await }
        })
        .await
    }
}

/// The lead of an election, from [`Client::campaign`]. The member keeps it alive, even while your
/// own task hangs. Dropping it resigns in the background.
#[must_use = "dropping it resigns"]
pub struct Leader {
    win: Win,
    standing: Arc<Standing>,
    _wanted: oneshot::Sender<()>,
    client: Client,
}

impl Leader {
    /// Waits until the lead is lost or may be, and returns why: its key was deleted, its lease was
    /// not renewed in time, the member is cut off or has ended, or the tenant was restored.
    pub async fn lost(&self) -> Error {
        self.standing.loss(&self.client).await
    }

    /// Runs a transaction only if this candidate still leads, and fails otherwise. Fence each of
    /// the leader's writes in this way, because a paused program learns of its loss too late.
    ///
    /// ```
    /// # async fn run(leader: tenure::Leader) -> tenure::Result<()> {
    /// use tenure::{Compare, PutRequest, TxnOp, TxnRequest};
    ///
    /// let assign = TxnOp::Put(PutRequest::new("/pods/a/node", "n1"));
    /// leader.txn(TxnRequest::when([Compare::absent("/pods/a/node")]).then(assign)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn txn(&self, mut txn: TxnRequest) -> Result<TxnResult> {
        let (leads, won_in) = (self.win.place.conditions(), self.win.tenant);
        txn.compares.extend(leads.clone());
        txn.failure = vec![TxnOp::Txn(TxnRequest { success: txn.failure, ..TxnRequest::when(leads) })];
        let mut done = self.client.on_tenant(move |tenant| unless_restored(tenant, won_in, txn.clone())).await?;
        if !done.succeeded {
            let Some(OpResult::Txn { succeeded: true, results }) = done.results.pop() else { return Err(deposed()) };
            done.results = results;
        }
        Ok(done)
    }

    /// Returns a number that is higher than that of each earlier leader of this election, also
    /// after a restore. Send it with work outside the store. The receiver keeps the highest that it
    /// has seen, and refuses work with a lower one.
    ///
    /// The numbers begin again in a tenant that takes a deleted one's name.
    pub fn token(&self) -> i64 {
        self.win.place.create_revision
    }

    /// Runs a transaction in another tenant, and fails as [`Leader::txn`] does if this candidate no
    /// longer leads. The transaction never runs after one of a later leader.
    ///
    /// The key `fence` of that tenant keeps the highest [`token`](Leader::token). Use the same key
    /// for all leaders of one election, and for nothing else. A new leader should begin with an
    /// empty transaction, which shuts out its predecessors before it reads.
    ///
    /// ```
    /// # async fn run(leader: tenure::Leader, acme: tenure::Client) -> tenure::Result<()> {
    /// use tenure::{PutRequest, TxnOp, TxnRequest};
    ///
    /// let assign = TxnRequest::default().then(TxnOp::Put(PutRequest::new("/pods/a/node", "n1")));
    /// leader.txn_in(&acme, "/fences/scheduler", assign).await?;
    /// # Ok(()) }
    /// ```
    pub async fn txn_in(&self, other: &Client, fence: impl AsRef<[u8]>, txn: TxnRequest) -> Result<TxnResult> {
        // With leading zeros, the order of the bytes is that of the numbers.
        let own = PutRequest::new(&fence, format!("{FENCE_PREFIX}{:019}", self.token()));
        // It has no put of its own, so that a full tenant takes it if it only reads or deletes.
        let fenced = TxnRequest::when([Compare::value(&own.key, &own.value)]).then(TxnOp::Txn(txn));
        loop {
            // A restore of the other tenant takes its fence back too.
            self.txn(TxnRequest::default()).await?;

            let done = other.txn(fenced.clone()).await?;
            if let Some(OpResult::Txn { succeeded, results }) = done.results.into_iter().next() {
                return Ok(TxnResult { revision: done.revision, succeeded, results });
            }
            other.member.call(|cell| raise_fence(cell, other.tenant.clone(), own.clone())).await?;
        }
    }

    /// Lets the next candidate lead. Call it before you stop the member.
    pub async fn resign(self) -> Result<()> {
        match self.client.revoke_lease(self.win.place.lease).await {
            Err(error) if error.kind() == ErrorKind::LeaseNotFound => Ok(()),
            revoked => revoked,
        }
    }
}

impl fmt::Debug for Leader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Leader").field(&self.win.place.key).finish()
    }
}

#[derive(Clone)]
struct Win {
    place: Place,
    /// A restore gives the tenant another id, and may bring the keys of former candidates back.
    tenant: TenantId,
}

async fn unless_restored(tenant: Tenant, won_in: TenantId, txn: TxnRequest) -> Result<TxnResult> {
    if tenant.id() != won_in {
        return Err(Error::new(ErrorKind::Compacted, "the lead has ended, because the tenant was restored"));
    }
    CellClient::new(tenant).txn(txn).await.map_err(Error::of)
}

/// Puts a leader's token, unless the fence has a later one.
async fn raise_fence(cell: Cell, followed: Followed, own: PutRequest) -> Result<()> {
    let is_later = Compare { result: CompareResult::Greater, ..Compare::value(&own.key, &own.value) };
    let raise = TxnRequest::when([is_later]).otherwise(TxnOp::Put(own));

    let tenant = followed.find(&cell).await?;
    let client = CellClient::new(tenant.clone());
    match with_headroom(&cell, &tenant, || client.txn(raise.clone()).map_err(Error::of)).await {
        Ok(done) if done.succeeded => Err(deposed()),
        Ok(_) => Ok(()),
        // The caller's next attempt finds the restored tenant.
        Err(error) if followed.was_restored(&cell, &tenant, &error).await => Ok(()),
        Err(error) => Err(error),
    }
}

fn deposed() -> Error {
    Error::new(ErrorKind::LeaseNotFound, "the lead has ended: its key was deleted, or its lease has expired")
}

/// What a candidate's task tells the host.
#[derive(Default)]
struct Standing {
    won: SetOnce<Win>,
    lost: SetOnce<Error>,
}

impl Standing {
    async fn loss(&self, client: &Client) -> Error {
        let (Ok(why) | Err(why)) = client.member.unless_ended(self.lost.wait()).await.cloned();
        client.member.thread.explain(why)
    }
}

struct Candidate {
    leases: Leases,
    name: Bytes,
    value: Bytes,
    ttl: Duration,
    standing: Arc<Standing>,
}

impl Candidate {
    async fn run(self, mut withdrawn: oneshot::Receiver<()>) {
        let mut said = None;
        while !self.standing.lost.initialized() {
            let mut lease = None;
            let error = tokio::select! {
                _ = &mut withdrawn => Error::invalid("the candidate has withdrawn"),
                ended = tenure_tasks::caught("campaign", self.attempt(&mut lease)) => ended.unwrap_or_else(Error::of),
            };
            let may_pass = error.may_pass() || matches!(error.kind(), ErrorKind::LeaseNotFound | ErrorKind::Compacted);
            if self.standing.won.initialized() || !may_pass {
                let _ = self.standing.lost.set(error);
            } else if said.replace(error.kind()) != Some(error.kind()) {
                tracing::warn!(tenant = &*self.leases.followed.name, election = ?self.name, %error, "campaign again");
            }
            if let (Some(lease), Ok(tenant)) = (lease, self.leases.followed.local(&self.leases.cell)) {
                // Otherwise the lease expires.
                let _ = tenant.revoke_lease(lease).await;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Waits for the lead and keeps it. Returns what has ended either.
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
        let asked = Instant::now();
        let granted = with_headroom(&self.leases.cell, tenant, || self.leases.grant(tenant.clone(), self.ttl)).await?;
        *lease = Some(granted.id);
        let mut expires = asked + Duration::from_secs(granted.ttl_seconds.unsigned_abs());
        let keep_alive = async {
            loop {
                expires = self.leases.clone().renew_and_wait(granted.id, Some(expires)).await?;
            }
        };
        tokio::select! {
            ended = keep_alive => ended,
            ended = self.lead(tenant, granted.id) => ended,
        }
    }

    async fn lead(&self, tenant: &Tenant, lease: LeaseId) -> Result<Infallible> {
        let candidates = Candidates::new(tenant.clone(), &self.name)?;
        let place = with_headroom(&self.leases.cell, tenant, || candidates.join(lease, &self.value)).await?;
        let revision = candidates.wait(&place).await?.ok_or_else(deposed)?;

        let changes = WatchOptions::new(KeyRange::key(&place.key)).after(revision);
        let mut watcher = CellClient::new(tenant.clone()).watch(changes).map_err(Error::of)?;
        let _ = self.standing.won.set(Win { place: place.clone(), tenant: tenant.id() });
        loop {
            let events = watcher.next().await.map_err(Error::of)?;
            if events.iter().any(|event| !place.is_held_in(&event.kv)) {
                return Err(deposed());
            }
        }
    }
}
