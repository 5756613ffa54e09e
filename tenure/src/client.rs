//! The client of one tenant, which wraps that of the cell.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::TryFutureExt as _;
use futures::stream::{BoxStream, Stream, StreamExt as _};
use tenure_cell::client::{
    Client as CellClient, DeleteResult, KeyValue, PutResult, RangeResult, TxnResult, WatchEvent, WatchOptions,
};
use tenure_cell::{Cell, Tenant};
use tenure_etcd_shim::builder::embedded::WritePacing;
use tenure_storage::{Compare, DeleteRangeRequest, KeyRange, LeaseId, PutRequest, RangeRequest, TxnOp, TxnRequest};

use crate::error::{Cause, Error, Result};
use crate::followed::Followed;
use crate::full::resume_writes;
use crate::leases::Leases;
use crate::running::SharedMember;
use crate::watch;

/// The keys and leases of one tenant. It is cheap to clone, and many tasks may use it at once.
///
/// Keys and values are bytes. A key must not be empty, and one write must be smaller than 16 MiB. A
/// client may do everything in its tenant, even if the tenant has users.
///
/// Any call may be cancelled by dropping its future. A cancelled write may still be applied, wholly
/// or not at all. A call that finds no majority of the members fails after about seven seconds.
///
/// Writes wait for their turn when there are very many. A tenant that floods the store is slowed
/// while others work. A write that gets no turn in seven seconds fails with
/// [`Unavailable`](crate::ErrorKind::Unavailable).
///
/// A client follows its tenant through a restore. Its watchers, leases and leaders do not: they
/// fail with [`Compacted`](crate::ErrorKind::Compacted).
#[derive(Clone)]
pub struct Client {
    pub(crate) tenant: Followed,
    pub(crate) member: Arc<SharedMember>,
}

impl Client {
    /// Makes a request of the tenant, on the member.
    pub(crate) async fn on_tenant<T, F>(&self, request: impl Fn(Tenant) -> F + Send + 'static) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let tenant = self.tenant.clone();
        self.member.call(|cell| async move { tenant.ask(&cell, request).await }).await
    }

    /// Does the same for a request that may write. It waits as a network client's does.
    pub(crate) async fn on_paced_tenant<T, F>(&self, request: impl Fn(Tenant) -> F + Send + Sync + 'static) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let followed = self.tenant.clone();
        let write = |cell: Cell, pacing: WritePacing| async move {
            followed.ask(&cell, |tenant| request(pacing.paced(&cell, &tenant))).await
        };
        self.member.call_with_parts(|parts| write(parts.cell.clone(), parts.services.write_pacing())).await
    }

    /// Makes a write through the cell's client.
    async fn write<R, T, E, F>(&self, request: R, send: fn(CellClient, R) -> F) -> Result<T>
    where
        R: Clone + Send + Sync + 'static,
        T: Send + 'static,
        E: Cause,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        self.on_paced_tenant(move |tenant| send(CellClient::new(tenant), request.clone()).map_err(Error::of)).await
    }

    /// Makes any other request through the cell's client.
    async fn ask<R, T, E, F>(&self, request: R, send: fn(CellClient, R) -> F) -> Result<T>
    where
        R: Clone + Send + 'static,
        T: Send + 'static,
        E: Cause,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        self.on_tenant(move |tenant| send(CellClient::new(tenant), request.clone()).map_err(Error::of)).await
    }

    pub(crate) fn leases(&self, cell: Cell) -> Leases {
        Leases { cell, followed: self.tenant.clone(), known: Arc::clone(&self.member.leases) }
    }

    /// Returns a key with its value, if it exists.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>> {
        self.ask(Bytes::copy_from_slice(key.as_ref()), |client, key| async move { client.get(key).await }).await
    }

    /// Reads a [`KeyRange`], or a [`RangeRequest`] with options. The whole result is in memory, so
    /// read a large range in pages: set a limit, and go on after the last key at the revision of
    /// the first page. Every page then has that revision, from which a watch misses nothing.
    pub async fn range(&self, range: impl Into<RangeRequest>) -> Result<RangeResult> {
        self.ask(range.into(), |client, range| async move { client.range(range).await }).await
    }

    /// Reads a range without asking other members. It needs no majority, but may miss new writes.
    pub async fn range_local(&self, range: impl Into<RangeRequest>) -> Result<RangeResult> {
        let (followed, range) = (self.tenant.clone(), range.into());
        let read = move |tenant| {
            let range = range.clone();
            async move { CellClient::new(tenant).range_local(range).await.map_err(Error::of) }
        };
        self.member.call_locally(|cell| async move { followed.ask(&cell, read).await }).await
    }

    /// Writes a key, without a lease. On return a majority of the members has it on disk.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<PutResult> {
        self.put_with(PutRequest::new(key, value)).await
    }

    /// Writes a key with a lease or other options.
    pub async fn put_with(&self, put: PutRequest) -> Result<PutResult> {
        self.write(put, |client, put| async move { client.put_with(put).await }).await
    }

    /// Writes a key unless it exists, and returns whether it wrote.
    pub async fn put_if_absent(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<bool> {
        let create = TxnRequest::when([Compare::absent(&key)]).then(TxnOp::Put(PutRequest::new(key, value)));
        Ok(self.txn(create).await?.succeeded)
    }

    /// Deletes a key, and returns whether it existed.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        Ok(self.delete_range(KeyRange::key(key)).await?.deleted > 0)
    }

    /// Deletes a [`KeyRange`], or a [`DeleteRangeRequest`] with options, in one revision. A range
    /// of more than 250,000 keys is [`Invalid`](crate::ErrorKind::Invalid).
    pub async fn delete_range(&self, range: impl Into<DeleteRangeRequest>) -> Result<DeleteResult> {
        self.write(range.into(), |client, range| async move { client.delete(range).await }).await
    }

    /// Checks the conditions of a transaction and runs one of its two lists, in one revision. A
    /// list may put a key only once, and may not delete a key that it puts. A transaction without
    /// a put or a delete is a read, and writes nothing.
    pub async fn txn(&self, txn: TxnRequest) -> Result<TxnResult> {
        self.write(txn, |client, txn| async move { client.txn(txn).await }).await
    }

    /// Watches a [`KeyRange`] from now on, or as [`WatchOptions`] say.
    pub fn watch(&self, range: impl Into<WatchOptions>) -> Result<Watcher> {
        watch::begin(&self.member, &self.tenant, range.into()).map(Watcher)
    }

    /// Grants a lease, which expires unless it is renewed within `ttl`. The TTL is rounded down to
    /// whole seconds, and raised to one and a half election timeouts: two seconds by default.
    pub async fn grant_lease(&self, ttl: Duration) -> Result<LeaseId> {
        let grant =
            |leases: Leases| async move { leases.followed.ask(&leases.cell, |tenant| leases.grant(tenant, ttl)).await };
        Ok(self.member.call(|cell| grant(self.leases(cell))).await?.id)
    }

    /// Renews a lease once, and returns its TTL.
    ///
    /// It fails with [`Compacted`](crate::ErrorKind::Compacted) if the tenant was restored since
    /// this member granted or first renewed the lease. The lease's keys may be gone then, and
    /// another program may hold its lock. So revoke the lease, and grant a new one.
    pub async fn renew_lease(&self, lease: LeaseId) -> Result<Duration> {
        let renew = |leases: Leases| async move { leases.renew(lease).await.map(|(ttl, _)| ttl) };
        self.member.call(|cell| renew(self.leases(cell))).await
    }

    /// Renews a lease now and after each third of its TTL, until the future is dropped. It returns
    /// only when the lease is lost, or may be because no renewal was confirmed for a whole TTL.
    /// Run it in `select!` beside the work that needs the lease. A [`Session`](crate::Session)
    /// needs no such loop.
    ///
    /// A restore of the tenant ends it at once. A member that is cut off misses the restore, so its
    /// holder goes on for up to one TTL, although another program may take the lock meanwhile.
    pub async fn keep_alive(&self, lease: LeaseId) -> Error {
        // The host runs the loop, so that a holder who hangs loses the lease.
        let mut expires = None;
        loop {
            match self.member.call(|cell| self.leases(cell).renew_and_wait(lease, expires)).await {
                Ok(later) => expires = Some(later),
                Err(lost) => return lost,
            }
        }
    }

    /// Ends a lease and deletes its keys, in one revision.
    pub async fn revoke_lease(&self, lease: LeaseId) -> Result<()> {
        self.ask(lease, |client, lease| async move { client.revoke_lease(lease).await }).await
    }

    /// Drops the history before `revision`. Its space is freed in the background.
    pub async fn compact(&self, revision: i64) -> Result<()> {
        self.ask(revision, |client, revision| async move { client.compact(revision).await }).await
    }

    /// Lets the tenant write again after it has reached its quota. First delete and
    /// [compact](Client::compact), or raise the quota. This waits until the compacted history is
    /// in the backup and freed, and ends the alarm of a tenant that keeps etcd's rule.
    pub async fn resume_writes(&self) -> Result<()> {
        self.on_tenant(|tenant| resume_writes(tenant).map_err(Error::of)).await
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Client").field(&self.tenant.name).finish()
    }
}

/// The changes of a range, as a `futures::Stream` in the order of their revisions. Dropping it ends
/// the watch.
///
/// An item has all events of one revision, or of several while the watcher catches up. The stream
/// ends only after an error. A watcher that is read slowly delays nobody and loses nothing, unless
/// the revisions that it still needs are compacted.
///
/// It ends with [`Unavailable`](crate::ErrorKind::Unavailable) when the member has been cut off for
/// about five seconds, and with [`Compacted`](crate::ErrorKind::Compacted) when the tenant is
/// restored. [`Client::mirror`] goes on after both.
pub struct Watcher(BoxStream<'static, Result<Vec<WatchEvent>>>);

impl Watcher {
    /// Waits for the next item. A cancelled call loses no events.
    pub async fn next(&mut self) -> Option<Result<Vec<WatchEvent>>> {
        self.0.next().await
    }
}

impl Stream for Watcher {
    type Item = Result<Vec<WatchEvent>>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl fmt::Debug for Watcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Watcher")
    }
}
