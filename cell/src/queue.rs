//! Internal. The queue under locks and elections (docs/etcd-behaviour.md, "Lock and Election"):
//! keys below one name, each on a lease. The oldest key holds the lock, or leads.
//!
//! etcd's Go package `concurrency` builds the same queue with the same keys. So its clients, those
//! of the gRPC services and those of the crate `tenure` can wait for each other.
//!
//! Life of a place in the queue:
//!
//! 1. [`LockQueue::join`] puts a key, or finds the one of the same lease.
//! 2. [`LockQueue::wait`] waits until all older keys are gone. It watches the youngest of them,
//!    which is mostly the last to go.
//! 3. The key holds until it is deleted or its lease ends. The client has to renew the lease; the
//!    server does not.
//!
//! A client that disconnects while it waits leaves the queue.
//!
//! Each step reads and writes as the client would, with the client's permissions. All refusals have
//! the same gRPC code, as in etcd.
//!
//! What must hold: a waiting call keeps names and keys in memory, but not the value that it has
//! written. A name has at most 4 KiB.

use bytes::Bytes;
use tenure_storage::{
    Compare, CompareResult, CompareTarget, DeleteRangeRequest, KeyRange, LeaseId, PutRequest, RangeRequest, SortOrder,
    SortTarget, TxnOp, TxnRequest,
};
use tokio::sync::oneshot;
use tonic::Status;

use crate::client::{Client, ClientError, KeyValue, OpResult, WatchError, WatchEvent, WatchOptions, Watcher};
use crate::error::{CellError, CheckError};
use crate::status::StatusReason;
use crate::tenant::handle::Tenant;

/// Longest name. A waiting call keeps several copies of it.
const NAME_BYTES_MAX: usize = 4 << 10;

/// Time to live of a lease that is granted for a place.
const LEASE_TTL_SECONDS: i64 = 60;

/// The queue of the keys below one name.
#[derive(Clone)]
pub struct LockQueue {
    tenant: Tenant,
    client: Client,
    /// The name with a slash at its end.
    prefix: Bytes,
}

/// A key in the queue.
#[derive(Clone, Debug)]
pub struct Place {
    pub key: Bytes,
    pub lease: LeaseId,
    /// Identifies the key. Another key of the same name has another create revision.
    pub create_revision: i64,
    /// The revision at which the key was put or found.
    pub revision: i64,
    /// The value of the key, if the key existed already.
    pub found: Option<Bytes>,
    /// Whether no older key was there at that revision.
    pub is_first: bool,
}

impl Place {
    /// Returns the condition that this key is still in the queue.
    pub fn is_held(&self) -> Compare {
        created_at(&self.key, self.create_revision)
    }
}

/// Why a step failed.
#[derive(Debug)]
pub struct QueueError(pub ClientError);

impl<E: Into<ClientError>> From<E> for QueueError {
    fn from(error: E) -> Self {
        QueueError(error.into())
    }
}

impl From<QueueError> for Status {
    fn from(QueueError(error): QueueError) -> Status {
        match error {
            // A client tries another member then.
            ClientError::Cell(CellError::Stopped) => CellError::Stopped.into(),
            ClientError::Invalid(error) => Status::unknown(Status::from(error).message()),
            ClientError::Cell(error) => {
                StatusReason::attach(StatusReason::of_error(&error), Status::unknown(Status::from(error).message()))
            }
            ClientError::MismatchedReply => Status::internal(error.to_string()),
        }
    }
}

/// Converts the result of a watch. `None`: the events are compacted, so what the watcher waited for
/// has happened.
fn watched<T>(result: Result<T, WatchError>) -> Result<Option<T>, QueueError> {
    match result {
        Ok(seen) => Ok(Some(seen)),
        Err(WatchError::Compacted { .. }) => Ok(None),
        Err(WatchError::Cell(error)) => Err(error.into()),
        Err(WatchError::Refused(_)) => Err(CellError::TooManyRequests.into()),
    }
}

impl LockQueue {
    /// Returns the queue below `name`, unless the name is too long.
    pub fn new(tenant: &Tenant, name: &[u8]) -> Result<Self, QueueError> {
        if name.len() > NAME_BYTES_MAX {
            return Err(CheckError::RequestTooLarge.into());
        }
        let prefix = [name, b"/"].concat().into();
        Ok(LockQueue { tenant: tenant.clone(), client: Client::new(tenant.clone()), prefix })
    }

    fn range(&self) -> KeyRange {
        // `0` is the byte after the slash.
        let end = [&self.prefix[..self.prefix.len() - 1], b"0"].concat().into();
        KeyRange::HalfOpen { start: self.prefix.clone(), end }
    }

    fn oldest(&self) -> RangeRequest {
        RangeRequest {
            limit: 1,
            order: SortOrder::Ascend,
            target: SortTarget::Create,
            ..RangeRequest::new(self.range())
        }
    }

    /// Returns the lease with this id, or a new one for 0.
    async fn lease(&self, id: i64) -> Result<LeaseId, QueueError> {
        if id != LeaseId::NONE.0 {
            return Ok(LeaseId(id));
        }
        Ok(self.tenant.grant_lease(LeaseId::NONE, LEASE_TTL_SECONDS).await?.id)
    }

    /// Puts a key of this lease at the end of the queue, or finds it. If the caller drops this
    /// future, a key that was put is deleted again.
    pub async fn join(&self, lease: i64, value: Bytes) -> Result<Place, QueueError> {
        let queue = self.clone();
        let (told, joined) = oneshot::channel();
        self.tenant.leave_behind(async move {
            if let Err(Ok(Place { key, create_revision, found: None, .. })) = told.send(queue.put(lease, value).await) {
                queue.give_up(key, create_revision).await;
            }
        });
        joined.await.unwrap_or_else(|_| Err(CellError::Stopped.into()))
    }

    async fn put(&self, lease: i64, value: Bytes) -> Result<Place, QueueError> {
        let lease = self.lease(lease).await?;
        // Negative ids are written as in Go.
        let sign = if lease.0 < 0 { "-" } else { "" };
        let key: Bytes = [&self.prefix[..], format!("{sign}{:x}", lease.0.unsigned_abs()).as_bytes()].concat().into();

        let txn = TxnRequest {
            compares: vec![created_at(&key, 0)],
            success: vec![put(key.clone(), value, lease), TxnOp::Range(self.oldest())],
            failure: vec![TxnOp::Range(RangeRequest::new(KeyRange::Single(key.clone()))), TxnOp::Range(self.oldest())],
        };
        let answer = self.client.txn(txn).await?;

        let (found, holder) = match &answer.results[..] {
            [OpResult::Put(_), OpResult::Range(oldest)] => (None, oldest.kvs.first()),
            [OpResult::Range(own), OpResult::Range(oldest)] => (own.kvs.first(), oldest.kvs.first()),
            _ => return Err(ClientError::MismatchedReply.into()),
        };
        let create_revision = found.map_or(answer.revision, |kv| kv.create_revision);
        Ok(Place {
            key,
            lease,
            create_revision,
            revision: answer.revision,
            found: found.map(|kv| kv.value.clone()),
            is_first: holder.is_none_or(|holder| holder.create_revision == create_revision),
        })
    }

    /// Waits until no older key is left. Returns the revision at which the place is the first, or
    /// `None` if it is gone because its lease has ended.
    ///
    /// # Errors
    /// The place remains, unless the caller gives it up. If the caller drops this
    /// future, the place is given up.
    pub async fn wait(&self, place: &Place) -> Result<Option<i64>, QueueError> {
        let mut waiting = Waiting(Some((self, place)));
        let waited = self.outlast(place).await;
        waiting.0 = None;
        waited
    }

    async fn outlast(&self, place: &Place) -> Result<Option<i64>, QueueError> {
        loop {
            let before = RangeRequest {
                limit: 1,
                order: SortOrder::Descend,
                target: SortTarget::Create,
                max_create_revision: place.create_revision - 1,
                ..RangeRequest::new(self.range())
            };
            let found = self.client.range(before).await?;
            let Some(before) = found.kvs.into_iter().next() else { break };

            let watch = WatchOptions {
                start_revision: found.revision + 1,
                no_put: true,
                ..WatchOptions::new(KeyRange::Single(before.key))
            };
            if let Some(watcher) = watched(self.client.watch(watch))? {
                watched(watcher.next_even_if_cut_off().await)?;
            }
        }

        let own = RangeRequest::new(KeyRange::Single(place.key.clone()));
        let own = self.client.range(own).await?;
        let is_there = own.kvs.first().is_some_and(|kv| kv.create_revision == place.create_revision);
        Ok(if is_there { Some(own.revision) } else { None })
    }

    /// Returns the key that holds, if there is one, and the revision of that state.
    pub async fn holder(&self) -> Result<(Option<KeyValue>, i64), QueueError> {
        let found = self.client.range(self.oldest()).await?;
        Ok((found.kvs.into_iter().next(), found.revision))
    }

    /// Writes a value into a place. Returns the revision, or `None` if the place is gone.
    pub async fn write(
        &self,
        key: Bytes,
        create_revision: i64,
        lease: i64,
        value: Bytes,
    ) -> Result<Option<i64>, QueueError> {
        let lease = self.lease(lease).await?;
        let compares = vec![created_at(&key, create_revision)];
        let success = vec![put(key, value, lease)];
        let txn = TxnRequest { compares, success, failure: vec![] };

        let answer = self.client.txn(txn).await?;
        Ok(if answer.succeeded { Some(answer.revision) } else { None })
    }

    /// Deletes the key of a place, if it is still there. Returns the revision after that.
    pub async fn leave(&self, key: Bytes, create_revision: i64) -> Result<i64, QueueError> {
        let delete = DeleteRangeRequest { range: KeyRange::Single(key.clone()), prev_kv: false };
        let compares = vec![created_at(&key, create_revision)];
        let success = vec![TxnOp::DeleteRange(delete)];
        let txn = TxnRequest { compares, success, failure: vec![] };
        Ok(self.client.txn(txn).await?.revision)
    }

    /// Does the same as [`LockQueue::leave`] in the cell's own name, because the client may be
    /// gone, or no longer logged in. If it fails, for want of a leader perhaps, the key goes when
    /// its lease ends.
    pub async fn give_up(&self, key: Bytes, create_revision: i64) {
        let tenant = self.tenant.for_cell();
        let queue = LockQueue { client: Client::new(tenant.clone()), tenant, prefix: Bytes::new() };
        if let Err(QueueError(error)) = queue.leave(key, create_revision).await {
            tracing::debug!(%error, "leave a queue: its lease will");
        }
    }

    /// Deletes a key, whichever client has put it.
    pub async fn delete(&self, key: Bytes) -> Result<i64, QueueError> {
        let delete = DeleteRangeRequest { range: KeyRange::Single(key), prev_kv: false };
        Ok(self.client.delete(delete).await?.revision)
    }

    /// Watches the key that holds, from the revision after `revision`. Without a holder, watches
    /// for the next key that is put. `None`: the events are compacted.
    pub fn watch(&self, holder: Option<&KeyValue>, revision: i64) -> Result<Option<Watcher>, QueueError> {
        let range = holder.map_or_else(|| self.range(), |holder| KeyRange::Single(holder.key.clone()));
        let no_delete = holder.is_none();
        watched(self.client.watch(WatchOptions { start_revision: revision + 1, no_delete, ..WatchOptions::new(range) }))
    }

    /// Returns the next events; `None`: they are compacted.
    pub async fn next(watcher: &mut Watcher) -> Result<Option<Vec<WatchEvent>>, QueueError> {
        watched(watcher.next_even_if_cut_off().await)
    }
}

fn created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        range: KeyRange::Single(key.clone()),
        result: CompareResult::Equal,
        target: CompareTarget::Create(revision),
    }
}

fn put(key: Bytes, value: Bytes, lease: LeaseId) -> TxnOp {
    TxnOp::Put(PutRequest { key, value, lease, prev_kv: false, ignore_value: false, ignore_lease: false })
}

/// Gives up a place when it is dropped, if it has one.
struct Waiting<'a>(Option<(&'a LockQueue, &'a Place)>);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Some((queue, place)) = self.0.take() else { return };

        let queue = queue.clone();
        let key = place.key.clone();
        let create_revision = place.create_revision;
        let tenant = queue.tenant.clone();
        tenant.leave_behind(async move { queue.give_up(key, create_revision).await });
    }
}
