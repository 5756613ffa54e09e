//! Elections, on the queue that etcd's clients and the server's own services use.

use std::convert::Infallible;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use tenure_cell::client::{Client as CellClient, KeyValue, OpResult, TxnResult, WatchOptions};
use tenure_cell::{Cell, Tenant};
use tenure_storage::{Compare, KeyRange, LeaseId, TenantId, TxnOp, TxnRequest};
use tokio::sync::SetOnce;

use crate::candidates::{Candidates, Place};
use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::fence::Fence;
use crate::full::with_headroom;
use crate::keeper::{Aim, Kept};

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
        Kept::reach(self, Candidacy { name, value }, ttl).await.map(Leader)
    }

    /// Returns the key and the value of the candidate that leads the election `name`.
    /// [`Client::leaders`] follows the election.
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
            async move { Ok(candidates?.leader().await?.0) }
        })
        .await
    }
}

/// The lead of an election, from [`Client::campaign`]. The member keeps it alive, even while your
/// own task hangs. Dropping it resigns in the background.
#[must_use = "dropping it resigns"]
pub struct Leader(Kept<Win>);

impl Leader {
    /// Waits until the lead is lost or may be, and returns why: its key was deleted, its lease was
    /// not renewed in time, the member is cut off or has ended, or the tenant was restored.
    pub async fn lost(&self) -> Error {
        self.0.lost().await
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
        let (leads, won_in) = (self.0.win.place.conditions(), self.0.win.tenant);
        txn.compares.extend(leads.clone());
        txn.failure = vec![TxnOp::Txn(TxnRequest { success: txn.failure, ..TxnRequest::when(leads) })];
        let mut done =
            self.0.client.on_paced_tenant(move |tenant| unless_restored(tenant, won_in, txn.clone())).await?;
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
        self.0.win.place.create_revision
    }

    /// Runs a transaction in another tenant, and fails as [`Leader::txn`] does if this candidate no
    /// longer leads. The transaction never runs after one of a later leader.
    ///
    /// The key `fence` of that tenant keeps the highest [`token`](Leader::token). Use the same key
    /// for all leaders of one election, and for nothing else. A new leader should begin with an
    /// empty transaction, which shuts out its predecessors before it reads. In a copy of the tenant
    /// that another store's election has fenced, the first transaction replaces that fence.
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
        let fence = Fence::new(fence.as_ref(), self.0.client.tenant.uid, self.token());
        // It has no put of its own, so that a full tenant takes it if it only reads or deletes.
        let fenced = TxnRequest::when([Compare::value(&fence.key, &fence.value)]).then(TxnOp::Txn(txn));
        loop {
            // A restore of the other tenant takes its fence back too.
            self.txn(TxnRequest::default()).await?;

            let done = other.txn(fenced.clone()).await?;
            if let Some(OpResult::Txn { succeeded, results }) = done.results.into_iter().next() {
                return Ok(TxnResult { revision: done.revision, succeeded, results });
            }

            let found = other.get(&fence.key).await?;
            if found.as_ref().is_some_and(|found| fence.is_behind(&found.value)) {
                return Err(deposed());
            }
            // Whoever still leads has not read a successor's fence, whichever release wrote that.
            self.txn(TxnRequest::default()).await?;
            fence.replace(other, found).await?;
        }
    }

    /// Lets the next candidate lead. Call it before you stop the member.
    pub async fn resign(self) -> Result<()> {
        self.0.end(self.0.win.place.lease).await
    }

    pub(crate) fn key(&self) -> &Bytes {
        &self.0.win.place.key
    }
}

impl fmt::Debug for Leader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Leader").field(self.key()).finish()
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

fn deposed() -> Error {
    Error::new(ErrorKind::LeaseNotFound, "the lead has ended: its key was deleted, or its lease has expired")
}

/// The wish to lead an election.
#[derive(Clone)]
struct Candidacy {
    name: Bytes,
    value: Bytes,
}

impl Aim for Candidacy {
    type Win = Win;

    async fn pursue(&self, cell: &Cell, tenant: &Tenant, lease: LeaseId, won: &SetOnce<Win>) -> Result<Infallible> {
        let candidates = Candidates::new(tenant.clone(), &self.name)?;
        let place = with_headroom(cell, tenant, || candidates.join(lease, &self.value)).await?;
        let revision = candidates.wait(&place).await?.ok_or_else(deposed)?;

        let changes = WatchOptions::new(KeyRange::key(&place.key)).after(revision);
        let mut watcher = CellClient::new(tenant.clone()).watch(changes).map_err(Error::of)?;
        let _ = won.set(Win { place: place.clone(), tenant: tenant.id() });
        loop {
            let events = watcher.next().await.map_err(Error::of)?;
            if events.iter().any(|event| !place.is_held_in(&event.kv)) {
                return Err(deposed());
            }
        }
    }

    fn say_failed(&self, tenant: &str, error: &Error) {
        tracing::warn!(tenant, election = ?self.name, %error, "campaign again");
    }
}
