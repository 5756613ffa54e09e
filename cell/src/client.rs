//! The store without a network, for a program that embeds it.
//!
//! A [`Client`] is bound to one tenant and uses plain Rust values. No message of the wire is made
//! on the way. Below the gRPC services it goes the same way as a request from the network: writes
//! through the log, reads after the read barrier, watches through storage's hub. So the program and
//! its network clients see one order of events.
//!
//! If the tenant has users, the program acts as none of them and may do everything. The services
//! for locks and elections use a `Client` too, which acts as the user of their client.
//!
//! Requests are checked as on the wire, with one simplification: each list of a txn (`success` or
//! `failure`), including the txns nested in it, may put a key only once and may not delete a key
//! that it puts. etcd allows some of these.
//!
//! A [`Watcher`] that is not polled costs no more than its queue, as a slow network client does. It
//! lags, and reads history later. Every call may be cancelled by dropping its future. A write that
//! was under way may still take effect then.
//!
//! The crate `tenure` wraps the client and exports the results.

#![deny(missing_docs)]

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tenure_storage::limits::TXN_DEPTH_MAX;
use tenure_storage::{
    Command, CreateRefusal, DeleteRangeRequest, Event, EventKind, Fault, KeyRange, LeaseId, Need, Outcome, PutRequest,
    RangeRequest, Refusal, Reply, RocksEngine, TxnOp, TxnOpReply, TxnReply, TxnRequest, WatchMessage, WatchSpec,
    WatchStream, key_value,
};
use tokio::sync::Notify;

use crate::error::CellError;
use crate::error::CheckError;
use crate::member::lessor::LEASE_TTL_SECONDS_MAX;
use crate::member::lessor::Remaining;
use crate::tenant::handle::Tenant;
use crate::tenant::leases::Granted;

/// Pause before a replay is tried again that was refused because too many reads wait.
pub const REPLAY_RETRY_AFTER: Duration = Duration::from_millis(100);

/// Why a call failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ClientError {
    /// The request itself is invalid. Nothing was asked of the store.
    #[error(transparent)]
    Invalid(#[from] CheckError),
    /// The cell did not carry out the request.
    #[error(transparent)]
    Cell(#[from] CellError),
    /// The store returned the reply to another kind of request, which is a bug in Tenure.
    #[error("mismatched reply")]
    MismatchedReply,
}

impl From<Fault> for ClientError {
    fn from(fault: Fault) -> Self {
        CellError::from(fault).into()
    }
}

/// A key with its value at one revision. `key` and `value` share one buffer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// Revision of the put that created the key.
    pub create_revision: i64,
    /// Revision of the change that wrote this value.
    pub mod_revision: i64,
    /// Number of puts since the key was created, including this one.
    pub version: i64,
    /// [`LeaseId::NONE`] if the key has no lease.
    pub lease: LeaseId,
}

impl KeyValue {
    fn decode(stored: &Bytes) -> Result<Self, Fault> {
        let kv = key_value::KeyValue::decode(stored)?;
        // An empty field is not part of the buffer.
        let part = |part: &[u8]| if part.is_empty() { Bytes::new() } else { stored.slice_ref(part) };
        Ok(KeyValue {
            key: part(kv.key),
            value: part(kv.value),
            create_revision: kv.create_revision,
            mod_revision: kv.mod_revision,
            version: kv.version,
            lease: LeaseId(kv.lease),
        })
    }
}

fn decode_all(stored: &[Bytes]) -> Result<Vec<KeyValue>, Fault> {
    stored.iter().map(KeyValue::decode).collect()
}

/// The result of a put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutResult {
    /// The revision of the put.
    pub revision: i64,
    /// The key before the put, if requested and if it existed.
    pub prev_kv: Option<KeyValue>,
}

/// The result of a delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteResult {
    /// The tenant's revision after the delete. It is unchanged if nothing was deleted.
    pub revision: i64,
    /// Number of keys that were deleted.
    pub deleted: u64,
    /// The deleted keys in key order, if requested.
    pub prev_kvs: Vec<KeyValue>,
}

/// The result of reading a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeResult {
    /// The revision that was read: the newest, unless the request names one. A watch from the next
    /// revision misses nothing.
    pub revision: i64,
    /// The keys, in key order unless the request set another.
    pub kvs: Vec<KeyValue>,
    /// True if the limit cut off some keys.
    pub more: bool,
    /// Number of keys in the range, whatever the limit is.
    pub count: u64,
}

/// The result of a txn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnResult {
    /// The tenant's revision after the txn. It is unchanged if the txn wrote nothing.
    pub revision: i64,
    /// True if all compares held, so that the `success` list was executed.
    pub succeeded: bool,
    /// One result for each operation of the executed list.
    pub results: Vec<OpResult>,
}

/// The result of one operation of a txn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpResult {
    /// The result of a read.
    Range(RangeResult),
    /// The result of a put.
    Put(PutResult),
    /// The result of a delete.
    Delete(DeleteResult),
    /// The result of a nested txn.
    Txn {
        /// True if all its compares held.
        succeeded: bool,
        /// One result for each operation that it executed.
        results: Vec<OpResult>,
    },
}

fn op_results(request: &TxnRequest, reply: TxnReply) -> Result<Vec<OpResult>, ClientError> {
    let executed = if reply.succeeded { &request.success } else { &request.failure };
    executed.iter().zip(reply.responses).map(|(op, reply)| op_result(op, reply)).collect()
}

fn op_result(op: &TxnOp, reply: TxnOpReply) -> Result<OpResult, ClientError> {
    Ok(match reply {
        TxnOpReply::Range { revision, reply } => {
            let TxnOp::Range(request) = op else { return Err(ClientError::MismatchedReply) };
            let (revision, kvs) = (request.revision.unwrap_or(revision), decode_all(&reply.kvs)?);
            OpResult::Range(RangeResult { revision, kvs, more: reply.more, count: reply.count })
        }
        TxnOpReply::Put { revision, prev_kv } => {
            OpResult::Put(PutResult { revision, prev_kv: prev_kv.as_ref().map(KeyValue::decode).transpose()? })
        }
        TxnOpReply::DeleteRange { revision, deleted, prev_kvs } => {
            OpResult::Delete(DeleteResult { revision, deleted, prev_kvs: decode_all(&prev_kvs)? })
        }
        TxnOpReply::Txn(reply) => {
            let TxnOp::Txn(request) = op else { return Err(ClientError::MismatchedReply) };
            OpResult::Txn { succeeded: reply.succeeded, results: op_results(request, reply)? }
        }
    })
}

/// One tenant's store, in-process. Cheap to clone.
#[derive(Clone)]
pub struct Client {
    tenant: Tenant,
}

impl Client {
    /// Returns a client that acts as `tenant` does.
    pub fn new(tenant: Tenant) -> Self {
        Client { tenant }
    }

    /// Returns the name of the tenant.
    pub fn tenant_name(&self) -> &str {
        self.tenant.name()
    }

    /// Writes one key without a lease. The write is durable on return.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<PutResult, ClientError> {
        self.put_with(PutRequest { key: key.into(), value: value.into(), ..PutRequest::new("", "") }).await
    }

    /// Writes one key, with every option.
    pub async fn put_with(&self, request: PutRequest) -> Result<PutResult, ClientError> {
        check_put(&request)?;
        let Outcome { revision, result } = self.tenant.propose(Command::Put(request)).await?;
        let Reply::Put { prev_kv } = result.map_err(CellError::from)? else {
            return Err(ClientError::MismatchedReply);
        };
        Ok(PutResult { revision, prev_kv: prev_kv.as_ref().map(KeyValue::decode).transpose()? })
    }

    /// Returns the newest version of a key.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<KeyValue>, ClientError> {
        let key = key.into();
        self.tenant.read_barrier().await?;
        if let Some(stored) = self.newest_version(&key)? {
            return Ok(Some(KeyValue::decode(&stored)?));
        }

        let found = self.range_local(RangeRequest::new(KeyRange::Single(key))).await?;
        Ok(found.kvs.into_iter().next())
    }

    /// Returns `None` if a range has to decide, as it does for a caller who needs a permission.
    fn newest_version(&self, key: &[u8]) -> Result<Option<Bytes>, CellError> {
        let reader = self.tenant.reader();
        if !self.tenant.acts_for_cell() || reader.is_elsewhere() {
            return Ok(None);
        }
        reader.newest_version(key).map_err(|fault| self.tenant.report(fault))
    }

    /// Reads a range in a state that has every write acknowledged before the call. The whole result
    /// is in memory. For a large range set a limit, and continue after the last key at the revision
    /// of the first page.
    pub async fn range(&self, request: RangeRequest) -> Result<RangeResult, ClientError> {
        self.tenant.read_barrier().await?;
        self.range_local(request).await
    }

    /// Reads a range in the state that this member has, which may lag behind the other members.
    pub async fn range_local(&self, request: RangeRequest) -> Result<RangeResult, ClientError> {
        check_key(request.range.start())?;
        if self.tenant.reader().is_elsewhere() {
            return Err(CellError::Moved.into());
        }
        let permit = self.tenant.permit(Need::Read(&request.range)).await?;
        let is_single = request.range.is_single();
        let read = move |reader: &tenure_storage::TenantReader<RocksEngine>| {
            let mut stored = Vec::new();
            let summary = reader.range(&request, &mut |kv: &[u8]| {
                stored.push(Bytes::copy_from_slice(kv));
                ControlFlow::Continue(())
            })?;
            Ok::<_, tenure_storage::ReadError>((summary, stored))
        };
        // As for a network client, one key does not wait behind lists.
        let found = if is_single { read(self.tenant.reader()) } else { self.tenant.read(read).await? };
        let (summary, stored) = self.tenant.answered(found)?;
        self.tenant.confirm(permit).await?;
        let kvs = decode_all(&stored)?;
        Ok(RangeResult { revision: summary.read_revision, kvs, more: summary.more, count: summary.count })
    }

    /// Deletes all keys in a range.
    pub async fn delete(&self, request: DeleteRangeRequest) -> Result<DeleteResult, ClientError> {
        check_key(request.range.start())?;
        let Outcome { revision, result } = self.tenant.propose(Command::DeleteRange(request)).await?;
        let Reply::DeleteRange { deleted, prev_kvs } = result.map_err(CellError::from)? else {
            return Err(ClientError::MismatchedReply);
        };
        Ok(DeleteResult { revision, deleted, prev_kvs: decode_all(&prev_kvs)? })
    }

    /// Evaluates the compares and executes one of the two lists, all in one revision. A txn
    /// without a put or a delete is a read, and does not go through the log.
    pub async fn txn(&self, request: TxnRequest) -> Result<TxnResult, ClientError> {
        check_txn(&request)?;
        if only_reads(&request) {
            return self.read_txn(request).await;
        }
        let Outcome { revision, result } = self.tenant.propose(Command::Txn(request.clone())).await?;
        let Reply::Txn(reply) = result.map_err(CellError::from)? else {
            return Err(ClientError::MismatchedReply);
        };
        Ok(TxnResult { revision, succeeded: reply.succeeded, results: op_results(&request, reply)? })
    }

    async fn read_txn(&self, request: TxnRequest) -> Result<TxnResult, ClientError> {
        self.tenant.read_barrier().await?;
        let permit = self.tenant.permit_by(|auth, caller| auth.rights(caller).check_txn(&request)).await?;
        let (found, request) = self.tenant.read(move |reader| (reader.txn_read_only(&request), request)).await?;
        let (revision, reply) = self.tenant.answered(found)?;
        self.tenant.confirm(permit).await?;
        Ok(TxnResult { revision, succeeded: reply.succeeded, results: op_results(&request, reply)? })
    }

    /// Drops history before `revision`. Its space is released in the background.
    pub async fn compact(&self, revision: i64) -> Result<(), ClientError> {
        let outcome = self.tenant.propose(Command::Compact { revision }).await?;
        outcome.result.map(|_| ()).map_err(|refusal| CellError::from(refusal).into())
    }

    /// Grants a lease. A TTL below the shortest allowed is raised to it; the result has the TTL in
    /// force.
    pub async fn grant_lease(&self, ttl: Duration) -> Result<Granted, ClientError> {
        let ttl_seconds = i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX);
        if ttl_seconds > LEASE_TTL_SECONDS_MAX {
            return Err(CheckError::LeaseTtlTooLarge.into());
        }
        Ok(self.tenant.grant_lease(LeaseId::NONE, ttl_seconds).await?)
    }

    /// Gives a lease its full TTL again. Returns `false` if the lease does not exist any more.
    pub async fn keep_alive(&self, id: LeaseId) -> Result<bool, ClientError> {
        Ok(self.tenant.renew_lease(id).await? > 0)
    }

    /// Ends a lease and deletes its keys, in one revision.
    pub async fn revoke_lease(&self, id: LeaseId) -> Result<(), ClientError> {
        Ok(self.tenant.revoke_lease(id).await.map(drop)?)
    }

    /// Returns the time that a lease has left; `None` if there is no such lease.
    pub async fn lease(&self, id: LeaseId) -> Result<Option<Remaining>, CellError> {
        self.tenant.lease_remaining(id).await
    }

    /// Watches a range. With a `start_revision` of 0 the events begin with the first change after
    /// this call returns. Permissions are not checked here.
    ///
    /// # Errors
    /// [`WatchError::Refused`].
    pub fn watch(&self, options: WatchOptions) -> Result<Watcher, WatchError> {
        let signal = Arc::new(Notify::new());
        let wake = Arc::clone(&signal);
        let stream = Arc::new(self.tenant.reader().watch_stream(Arc::new(move || wake.notify_one())));
        let WatchOptions { range, start_revision, prev_kv, no_put, no_delete } = options;
        stream.create(WatchSpec { prev_kv, no_put, no_delete, ..WatchSpec::new(range, start_revision) });
        match stream.pop() {
            Some(WatchMessage::Refused { reason, .. }) => Err(WatchError::Refused(reason)),
            // The reply to a create comes at once, before all other messages.
            Some(_) | None => Ok(Watcher { tenant: self.tenant.clone(), stream, signal }),
        }
    }
}

/// The range and the options of a watch.
#[derive(Clone, Debug)]
pub struct WatchOptions {
    /// The keys to watch.
    pub range: KeyRange,
    /// First revision wanted, inclusive. 0: the next one.
    pub start_revision: i64,
    /// Events have the key's previous version.
    pub prev_kv: bool,
    /// Leaves out puts.
    pub no_put: bool,
    /// Leaves out deletes.
    pub no_delete: bool,
}

impl WatchOptions {
    /// Watches everything in `range` from now on.
    pub fn new(range: KeyRange) -> Self {
        WatchOptions { range, start_revision: 0, prev_kv: false, no_put: false, no_delete: false }
    }

    /// Begins with the first change after `revision`, such as the revision of a read.
    #[must_use]
    pub fn after(self, revision: i64) -> Self {
        WatchOptions { start_revision: revision.saturating_add(1), ..self }
    }
}

impl From<KeyRange> for WatchOptions {
    fn from(range: KeyRange) -> Self {
        WatchOptions::new(range)
    }
}

/// Why a watch ended or did not begin.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WatchError {
    /// The watch did not begin.
    #[error("the watch was refused: {}", reason_of(*.0))]
    Refused(CreateRefusal),
    /// History was compacted before the watcher had received it. Read the range again, and watch
    /// from there.
    #[error("required revision has been compacted; the oldest is {compact_revision}")]
    Compacted {
        /// The oldest revision that a watch can begin with.
        compact_revision: i64,
    },
    /// The tenant was deleted, or this member cannot read its history.
    #[error(transparent)]
    Cell(#[from] CellError),
}

fn reason_of(refusal: CreateRefusal) -> String {
    if refusal == CreateRefusal::TooMany { "the limit of watchers is reached".into() } else { format!("{refusal:?}") }
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchEvent {
    /// Whether the key was put or deleted.
    pub kind: EventKind,
    /// The key after the change. For a delete, only `key` and `mod_revision` are set.
    pub kv: KeyValue,
    /// The previous version, if requested and if the key existed.
    pub prev_kv: Option<KeyValue>,
}

impl WatchEvent {
    fn decode(event: &Event) -> Result<Self, Fault> {
        let prev_kv = event.prev_kv.as_ref().map(KeyValue::decode).transpose()?;
        Ok(WatchEvent { kind: event.kind, kv: KeyValue::decode(&event.kv)?, prev_kv })
    }
}

/// A running watch. Dropping it ends the watch.
pub struct Watcher {
    stream: Arc<WatchStream<RocksEngine>>,
    signal: Arc<Notify>,
    // Dropped after the stream, which has files open: the last owner of the cell unlocks the data
    // directory.
    tenant: Tenant,
}

impl Watcher {
    /// Waits for the next events. They are the events of one revision or, while the watcher catches
    /// up, of several, but never a part of one revision. May be cancelled without losing events.
    ///
    /// # Errors
    /// [`WatchError`]. The watch has ended then. It also ends when its tenant is deleted or has
    /// moved, and with [`CellError::NoLeader`] when this member may be missing events.
    pub async fn next(&mut self) -> Result<Vec<WatchEvent>, WatchError> {
        tokio::select! {
            biased;
            events = self.next_even_if_cut_off() => events,
            () = self.tenant.leader_lost() => Err(CellError::NoLeader.into()),
        }
    }

    /// Does the same for a network client, which says by itself whether it requires a leader.
    pub(crate) async fn next_even_if_cut_off(&self) -> Result<Vec<WatchEvent>, WatchError> {
        loop {
            if let Some(events) = self.next_unless_idle().await? {
                return Ok(events);
            }
            tokio::select! {
                biased;
                () = self.signal.notified() => {}
                () = self.tenant.moved() => return Err(CellError::Moved.into()),
            }
        }
    }

    /// Internal. Returns what is notified when an idle watcher has something to do.
    #[doc(hidden)]
    pub fn signal(&self) -> Arc<Notify> {
        Arc::clone(&self.signal)
    }

    /// Internal. Waits for the errors that end [`Watcher::next`] without such a notice.
    #[doc(hidden)]
    pub async fn interrupted(&self) -> WatchError {
        tokio::select! {
            biased;
            () = self.tenant.moved() => CellError::Moved.into(),
            () = self.tenant.leader_lost() => CellError::NoLeader.into(),
        }
    }

    /// Internal. Returns the next events, or `None` if this member has no further ones yet.
    ///
    /// # Errors
    /// [`WatchError`]. The watch has ended then.
    #[doc(hidden)]
    pub async fn next_unless_idle(&self) -> Result<Option<Vec<WatchEvent>>, WatchError> {
        loop {
            match self.stream.pop() {
                Some(WatchMessage::Events { batch, .. }) => {
                    let events = batch.events.iter().map(WatchEvent::decode).collect::<Result<_, _>>();
                    return events.map(Some).map_err(|fault| self.tenant.report(fault).into());
                }
                Some(WatchMessage::Compacted { compact_revision, .. }) => {
                    return Err(WatchError::Compacted { compact_revision });
                }
                Some(WatchMessage::Refused { reason, .. }) => return Err(WatchError::Refused(reason)),
                Some(WatchMessage::Created { .. } | WatchMessage::Canceled { .. } | WatchMessage::Progress { .. }) => {}
                None if self.tenant.reader().is_deleted() => {
                    return Err(CellError::from(Refusal::TenantNotFound).into());
                }
                None if self.stream.needs_replay() => {
                    let _turn = self.tenant.replay_turn().await;
                    let stream = Arc::clone(&self.stream);
                    match self.tenant.read(move |_| stream.replay_step()).await {
                        Ok(replayed) => replayed.map_err(|fault| self.tenant.report(fault))?,
                        // The tenant reads very much at the moment.
                        Err(CellError::TooManyRequests) => tokio::time::sleep(REPLAY_RETRY_AFTER).await,
                        Err(error) => return Err(error.into()),
                    }
                }
                None => return Ok(None),
            }
        }
    }
}

fn only_reads(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|op| match op {
        TxnOp::Range(_) => true,
        TxnOp::Txn(nested) => only_reads(nested),
        TxnOp::Put(_) | TxnOp::DeleteRange(_) => false,
    })
}

fn check_key(key: &[u8]) -> Result<(), CheckError> {
    if key.is_empty() { Err(CheckError::EmptyKey) } else { Ok(()) }
}

fn check_put(request: &PutRequest) -> Result<(), CheckError> {
    check_key(&request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(CheckError::ValueProvided);
    }
    if request.ignore_lease && request.lease != LeaseId::NONE {
        return Err(CheckError::LeaseProvided);
    }
    Ok(())
}

fn check_txn(request: &TxnRequest) -> Result<(), CheckError> {
    check_ops(request, 0)?;
    for branch in [&request.success, &request.failure] {
        let mut puts = BTreeSet::new();
        let mut deletes = Vec::new();
        collect(branch, &mut puts, &mut deletes)?;
        if deletes.iter().any(|range| puts.iter().any(|key| range.contains(key))) {
            return Err(CheckError::DuplicateKey);
        }
    }
    Ok(())
}

fn check_ops(request: &TxnRequest, depth: usize) -> Result<(), CheckError> {
    if depth > TXN_DEPTH_MAX {
        return Err(CheckError::TooManyOps);
    }
    for compare in &request.compares {
        check_key(compare.range.start())?;
    }
    for op in request.success.iter().chain(&request.failure) {
        match op {
            TxnOp::Range(range) => check_key(range.range.start())?,
            TxnOp::Put(put) => check_put(put)?,
            TxnOp::DeleteRange(delete) => check_key(delete.range.start())?,
            TxnOp::Txn(nested) => check_ops(nested, depth + 1)?,
        }
    }
    Ok(())
}

/// Collects the keys that a list can change, including both lists of nested txns.
fn collect<'a>(
    ops: &'a [TxnOp],
    puts: &mut BTreeSet<&'a [u8]>,
    deletes: &mut Vec<&'a KeyRange>,
) -> Result<(), CheckError> {
    for op in ops {
        match op {
            TxnOp::Range(_) => {}
            TxnOp::Put(put) => {
                if !puts.insert(&put.key) {
                    return Err(CheckError::DuplicateKey);
                }
            }
            TxnOp::DeleteRange(delete) => deletes.push(&delete.range),
            TxnOp::Txn(nested) => {
                collect(&nested.success, puts, deletes)?;
                collect(&nested.failure, puts, deletes)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
