//! The client of one tenant, which wraps that of the cell.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use tenure_cell::Tenant;
use tenure_cell::client::{DeleteResult, KeyValue, PutResult, RangeResult, TxnResult, WatchEvent, WatchOptions};
use tenure_cell::error::CellError;
use tenure_storage::limits::RECLAIM_ROWS_MAX;
use tenure_storage::{
    AlarmKind, Command, Compare, DeleteRangeRequest, KeyRange, LeaseId, PutRequest, RangeRequest, Refusal, Reply,
    TxnOp, TxnRequest,
};
use tokio::time::{Instant, sleep, timeout_at};

use crate::error::{Error, ErrorKind, Result};
use crate::running::SharedMember;

/// The keys and leases of one tenant. It is cheap to clone, and many tasks may use it at once.
///
/// Keys and values are bytes. A key must not be empty, and one write must be smaller than 16 MiB. A
/// client may do everything in its tenant, even if the tenant has users.
///
/// Any call may be cancelled by dropping its future. A cancelled write may still be applied, wholly
/// or not at all. A call that finds no majority of the members fails after about seven seconds.
#[derive(Clone)]
pub struct Client {
    inner: tenure_cell::client::Client,
    tenant: Tenant,
    member: Arc<SharedMember>,
}

impl Client {
    pub(crate) fn new(tenant: Tenant, member: Arc<SharedMember>) -> Self {
        Client { inner: tenure_cell::client::Client::new(tenant.clone()), tenant, member }
    }

    /// Returns a key with its value, if it exists.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>> {
        self.member.call(self.inner.get(Bytes::copy_from_slice(key.as_ref()))).await
    }

    /// Reads a [`KeyRange`], or a [`RangeRequest`] with options. The whole result is in memory, so
    /// read a large range in pages: set a limit, and go on after the last key at the revision of
    /// the first page.
    pub async fn range(&self, range: impl Into<RangeRequest>) -> Result<RangeResult> {
        self.member.call(self.inner.range(range.into())).await
    }

    /// Reads a range without asking other members. It needs no majority, but may miss new writes.
    pub async fn range_local(&self, range: impl Into<RangeRequest>) -> Result<RangeResult> {
        self.member.call(self.inner.range_local(range.into())).await
    }

    /// Writes a key, without a lease. On return a majority of the members has it on disk.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<PutResult> {
        self.put_with(PutRequest::new(key, value)).await
    }

    /// Writes a key with a lease or other options.
    pub async fn put_with(&self, put: PutRequest) -> Result<PutResult> {
        self.member.call(self.inner.put_with(put)).await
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
    /// of more than 250,000 keys is [`ErrorKind::Invalid`].
    pub async fn delete_range(&self, range: impl Into<DeleteRangeRequest>) -> Result<DeleteResult> {
        self.member.call(self.inner.delete(range.into())).await
    }

    /// Checks the conditions of a transaction and runs one of its two lists, in one revision. A
    /// list may put a key only once, and may not delete a key that it puts.
    pub async fn txn(&self, txn: TxnRequest) -> Result<TxnResult> {
        self.member.call(self.inner.txn(txn)).await
    }

    /// Watches a [`KeyRange`] from now on, or as [`WatchOptions`] say.
    pub fn watch(&self, range: impl Into<WatchOptions>) -> Result<Watcher> {
        let watching = (self.inner.watch(range.into()).map_err(Error::of)?, Arc::clone(&self.member));
        let events = stream::try_unfold(watching, |(mut watcher, member)| async move {
            let events = member.call(watcher.next()).await?;
            Ok(Some((events, (watcher, member))))
        });
        Ok(Watcher(events.boxed()))
    }

    /// Grants a lease, which expires unless it is renewed within `ttl`. The TTL is rounded down to
    /// whole seconds, and raised to one and a half election timeouts: two seconds by default.
    pub async fn grant_lease(&self, ttl: Duration) -> Result<LeaseId> {
        Ok(self.member.call(self.inner.grant_lease(ttl)).await?.id)
    }

    /// Renews a lease once, and returns its TTL.
    pub async fn renew_lease(&self, lease: LeaseId) -> Result<Duration> {
        match self.member.call(self.tenant.renew_lease(lease)).await? {
            0 => Err(Error::of(Refusal::LeaseNotFound(lease))),
            seconds => Ok(Duration::from_secs(seconds.unsigned_abs())),
        }
    }

    /// Renews a lease now and after each third of its TTL, until the future is dropped. It returns
    /// only when the lease is lost, or may be because no renewal was confirmed for a whole TTL.
    /// Run it in `select!` beside the work that needs the lease.
    pub async fn keep_alive(&self, lease: LeaseId) -> Error {
        let mut expires = None;
        loop {
            let (asked, renewal) = (Instant::now(), self.renew_lease(lease));
            let renewed = match expires {
                None => Ok(renewal.await),
                Some(expires) => timeout_at(expires, renewal).await,
            };
            match renewed {
                Ok(Ok(ttl)) => {
                    expires = Some(asked + ttl);
                    sleep((ttl / 3).saturating_sub(asked.elapsed())).await;
                }
                Ok(Err(error)) if error.kind() == ErrorKind::Unavailable && expires > Some(Instant::now()) => {
                    sleep(Duration::from_millis(100)).await;
                }
                Ok(Err(error)) => return error,
                Err(_) => return Error::new(ErrorKind::Unavailable, format!("lease {lease} was not renewed in time")),
            }
        }
    }

    /// Ends a lease and deletes its keys, in one revision.
    pub async fn revoke_lease(&self, lease: LeaseId) -> Result<()> {
        self.member.call(self.inner.revoke_lease(lease)).await
    }

    /// Drops the history before `revision`. Its space is freed in the background.
    pub async fn compact(&self, revision: i64) -> Result<()> {
        self.member.call(self.inner.compact(revision)).await
    }

    /// Lets the tenant write again after it has reached its quota. First delete and
    /// [compact](Client::compact), or raise the quota. This waits until the compacted history is
    /// freed, and ends the alarm of a tenant that keeps etcd's rule.
    pub async fn resume_writes(&self) -> Result<()> {
        self.member
            .call(async {
                // The next write would reach the quota again while compacted history still counts.
                let reclaim = || self.tenant.propose(Command::Reclaim { rows_max: RECLAIM_ROWS_MAX });
                while matches!(reclaim().await?.result?, Reply::Reclaim { more: true }) {}
                for alarm in self.tenant.reader().state().alarms.iter().filter(|it| it.kind == AlarmKind::NOSPACE) {
                    let disarm = Command::Alarm { activate: false, member_id: alarm.member_id, kind: alarm.kind };
                    self.tenant.propose(disarm).await?.result?;
                }
                Ok::<_, CellError>(())
            })
            .await
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Client").field(&self.tenant.name()).finish()
    }
}

/// The changes of a range, as a `futures::Stream` in the order of their revisions. Dropping it ends
/// the watch.
///
/// An item has all events of one revision, or of several while the watcher catches up. The stream
/// ends only after an error. A watcher that is read slowly delays nobody and loses nothing, unless
/// the revisions that it still needs are compacted.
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
