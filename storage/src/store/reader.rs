//! Reads of one tenant, each at one point in time.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::shared::StoreShared;
use super::tenant::{AppliedCounts, StoredTenant, TenantState};
use crate::engine::{Engine, Family, Reader};
#[cfg(feature = "rocksdb")]
use crate::engine::{NewestVersion, RocksEngine};
use crate::error::{Fault, ReadError, Refusal};
use crate::headroom::COMPACTOR_KEY;
use crate::key::head::Head;
use crate::key::lease::Grant;
use crate::key::meta::TenantRow;
use crate::key::{head, lease, meta, version};
use crate::mvcc::history::{self, History};
use crate::mvcc::read::{Count, Found, KeysAt, Sink};
use crate::mvcc::{hash, read, txn, write};
use crate::quota::quota_bytes;
use crate::tenant::auth::Auth;
use crate::tenant::profile::{ANCHOR_LABEL, Limit, Profile};
use crate::types::{KeyRange, LeaseId, RangeRequest, TenantId, TxnReply, TxnRequest};
use crate::watch::WatchStream;

/// Result of a range read, beside the keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeSummary {
    /// The tenant's revision at the time of the read, for the response header. Also set for a read
    /// in the past.
    pub revision: i64,
    /// The revision that was read. Further pages should be read at the same one.
    pub read_revision: i64,
    /// Number of keys in the range, whatever the limit and the filters.
    pub count: u64,
    pub more: bool,
    /// Rest of a range in key order that the limit cut: it starts directly after the last key
    /// returned.
    pub rest: Option<KeyRange>,
}

/// Result of [`TenantReader::hash_kv`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashKv {
    pub hash: u32,
    pub compact_revision: i64,
    pub hash_revision: i64,
    /// The tenant's revision, for the response header.
    pub revision: i64,
}

/// Read side of one tenant. Every method may read the disk, unless it says that it reads memory
/// only.
pub struct TenantReader<E> {
    engine: Arc<E>,
    shared: Arc<StoreShared>,
    tenant: Arc<StoredTenant>,
}

impl<E> Clone for TenantReader<E> {
    fn clone(&self) -> Self {
        TenantReader {
            engine: Arc::clone(&self.engine),
            shared: Arc::clone(&self.shared),
            tenant: Arc::clone(&self.tenant),
        }
    }
}

impl<E: Engine> TenantReader<E> {
    pub(super) fn new(engine: Arc<E>, shared: Arc<StoreShared>, tenant: Arc<StoredTenant>) -> Self {
        TenantReader { engine, shared, tenant }
    }

    pub fn id(&self) -> TenantId {
        self.tenant.id
    }

    pub fn name(&self) -> &str {
        &self.tenant.name
    }

    /// Returns the tenant's profile after the last published batch. Reads memory only.
    pub fn profile(&self) -> Arc<Profile> {
        self.tenant.profile.load_full()
    }

    /// Returns the tenant's users and roles, or `None` if it never had any. Reads memory only.
    ///
    /// A change is published before anything that was written after it. So if the value is the same
    /// before and after a read (`Arc::ptr_eq`), and [`TenantReader::is_replaced`] returns false,
    /// the read returned nothing newer than these users and roles.
    pub fn auth(&self) -> Option<Arc<Auth>> {
        self.tenant.auth.load_full()
    }

    /// Returns true while the whole state is being replaced. Users and roles may be different ones
    /// afterwards. Reads memory only.
    pub fn is_replaced(&self) -> bool {
        self.shared.is_replacing.load(Ordering::Acquire)
    }

    /// Returns true if another cell serves the tenant. Reads memory only.
    pub fn is_elsewhere(&self) -> bool {
        self.tenant.is_elsewhere.load(Ordering::Acquire)
    }

    /// Returns a limit of the tenant, or else the cell's default. Reads memory only, and is cheaper
    /// than [`TenantReader::profile`].
    pub fn limit(&self, limit: Limit) -> Option<u64> {
        self.tenant.profile.load().limit(limit)
    }

    /// Returns true if the tenant was deleted. Its reads return [`Refusal::TenantNotFound`]. Reads
    /// memory only.
    pub fn is_deleted(&self) -> bool {
        self.tenant.is_deleted.load(Ordering::Acquire)
    }

    /// Returns the bytes that the tenant may hold before writes are refused. Negative = no quota.
    /// Reads memory only.
    pub fn quota_bytes(&self) -> i64 {
        quota_bytes(self.limit(Limit::StoredBytes), self.shared.quota_bytes.load(Ordering::Relaxed))
    }

    /// Reads the rows that a write of this key reads.
    pub(super) fn read_ahead(&self, key: &[u8]) -> Result<(), Fault> {
        let tenant = self.tenant.id;
        let head = self.engine.latest(Family::Head, &head::encode_key(tenant, key))?.map(Head::decode).transpose()?;
        let Some(live) = head.filter(|head| !head.tombstone) else { return Ok(()) };

        if self.tenant.hub.wants_prev_kv() {
            self.engine.read_latest(Family::Kv, &version::encode(tenant, key, live.at, false), |_| ())?;
        }
        Ok(())
    }

    /// Returns true if the tenant has the key of a kube-apiserver that compacts it.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    pub fn has_compactor(&self) -> Result<bool, Fault> {
        Ok(read::newest(&self.engine.view(), self.tenant.id, COMPACTOR_KEY)?.is_some_and(|newest| !newest.tombstone))
    }

    /// Internal. Returns true if the key of the tenant's [`ANCHOR_LABEL`] is gone, or another
    /// revision has created it.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    #[doc(hidden)]
    pub fn has_lost_anchor(&self) -> Result<bool, Fault> {
        let profile = self.profile();
        let anchor = profile.labels.get(ANCHOR_LABEL).and_then(|label| label.split_once(' '));
        let Some((revision, key)) = anchor else { return Ok(false) };

        let newest = read::newest(&self.engine.view(), self.tenant.id, key.as_bytes())?;
        Ok(newest.is_none_or(|newest| newest.tombstone || revision.parse() != Ok(newest.create_revision)))
    }

    /// Returns the tenant's row in this view.
    fn row(&self, view: &E::View<'_>) -> Result<TenantRow, ReadError> {
        if let Some(row) = read::tenant_row(view, self.tenant.id)? {
            self.tenant.shown.fetch_max(row.revision, Ordering::AcqRel);
            return Ok(row);
        }

        // The order matters: once a replacement has ended, it has marked the tenants that it
        // deleted.
        let is_replacing = self.shared.is_replacing.load(Ordering::Acquire);
        if is_replacing || self.is_deleted() {
            return Err(Refusal::TenantNotFound.into());
        }
        Err(missing_row(self.tenant.id).into())
    }

    /// Returns the counters after the last published batch. Reads memory only.
    pub fn state(&self) -> TenantState {
        self.tenant.published.lock().clone()
    }

    /// Returns the revision after the last published batch. Reads memory only, and is cheaper than
    /// [`TenantReader::state`].
    pub fn revision(&self) -> i64 {
        self.tenant.revision.load(Ordering::Acquire)
    }

    /// Returns the bytes that count against the quota, after the last published batch. Reads memory
    /// only.
    pub fn db_size_bytes(&self) -> u64 {
        self.tenant.published.lock().db_size_bytes()
    }

    /// Returns what this member has applied for the tenant since it started. Reads memory only.
    pub fn applied_counts(&self) -> AppliedCounts {
        *self.tenant.applied.lock()
    }

    /// Returns the number of watchers that read history to catch up. Reads memory only.
    pub fn lagging_watchers(&self) -> usize {
        self.tenant.hub.lagging()
    }

    /// Returns the numbers of open watch streams and of watchers. Reads memory only.
    pub fn watch_counts(&self) -> (usize, usize) {
        self.tenant.hub.counts()
    }

    /// Reads a range. Passes the stored bytes of each key to `sink`, in result order, and without
    /// values if `keys_only` is set.
    ///
    /// # Errors
    /// [`Refusal::FutureRevision`] and [`Refusal::Compacted`], before `sink` gets any key.
    pub fn range(&self, request: &RangeRequest, sink: &mut dyn Sink) -> Result<RangeSummary, ReadError> {
        self.range_with(request, true, sink)
    }

    /// Reads a range like [`TenantReader::range`], for callers that do not need `count`. It is then
    /// the number of keys passed to `sink`.
    ///
    /// # Errors
    /// Same as [`TenantReader::range`].
    pub fn range_uncounted(&self, request: &RangeRequest, sink: &mut dyn Sink) -> Result<RangeSummary, ReadError> {
        self.range_with(request, false, sink)
    }

    /// Passes the newest version of a single key to `sink`, and returns the revision at which it
    /// was read. This is the most frequent read, and takes two look-ups but no view. `None`: a view
    /// has to decide.
    ///
    /// Why it is correct: the published revision is read first, so everything up to it is in the
    /// engine. The key's newest version is read afterwards. If that version is not above the
    /// published revision, the key did not change in between, and the version is also the newest at
    /// that revision. A stored version never changes.
    ///
    /// A view decides if the key has no version, if its version is newer, or if the version is gone
    /// when it is looked up. It also decides if an earlier view has shown a revision that is not
    /// published yet, so that no client is given an older revision afterwards.
    fn read_newest(&self, request: &RangeRequest, sink: &mut dyn Sink) -> Result<Option<i64>, Fault> {
        let KeyRange::Single(key) = &request.range else { return Ok(None) };
        if request.revision.is_some() || request.count_only || request.has_revision_filter() {
            return Ok(None);
        }

        let engine = &self.engine;
        let tenant = self.tenant.id;
        let revision = self.revision();
        let Some(head) = engine.latest(Family::Head, &head::encode_key(tenant, key))? else { return Ok(None) };
        let head = Head::decode(head)?;
        if head.tombstone || self.needs_view(head.at.main, revision) {
            return Ok(None);
        }

        let version_key = version::encode(tenant, key, head.at, false);
        let delivered = engine.read_latest(Family::Kv, &version_key, |stored| read::deliver(request, stored, sink))?;
        Ok(delivered.transpose()?.map(|()| revision))
    }

    /// Returns whether a view has to decide about a key whose newest version has the revision
    /// `written`. `published` was read before that version.
    fn needs_view(&self, written: i64, published: i64) -> bool {
        let is_newer = written > published || self.tenant.shown.load(Ordering::Acquire) > published;
        // The rows of a deleted tenant may be kept for the backup.
        is_newer || self.is_deleted()
    }

    fn range_with(
        &self,
        request: &RangeRequest,
        count_wanted: bool,
        sink: &mut dyn Sink,
    ) -> Result<RangeSummary, ReadError> {
        if let Some(revision) = self.read_newest(request, sink)? {
            return Ok(RangeSummary { revision, read_revision: revision, count: 1, more: false, rest: None });
        }

        let counts = &self.shared.counts;
        let tenant = self.tenant.id;
        // Otherwise every key that is counted is also returned.
        let count_wanted = count_wanted && (request.limit > 0 || request.count_only);
        // Dropped, and thereby disarmed, unless it is settled below.
        let armed = if count_wanted && request.revision.is_none() { counts.arm(tenant, &request.range) } else { None };

        let view = self.engine.view();
        let row = self.row(&view)?;
        let at = request.revision.unwrap_or(row.revision);
        check_readable(at, &row)?;
        if let Some(armed) = &armed {
            armed.counts_at(at);
        }

        let count = if count_wanted {
            counts.get(tenant, at, &request.range).map_or(Count::Exact, Count::Known)
        } else {
            Count::Unwanted
        };
        let keys = KeysAt { reader: &view, tenant, at };
        let by_census = if count == Count::Exact { counts.by_census(&keys, &request.range)? } else { None };
        let found = keys.range(request, by_census.map_or(count, Count::Known), sink)?;

        let was_counted = count == Count::Exact && (found.more || request.count_only) && !request.range.is_single();
        if was_counted && at == row.revision {
            counts.settle(armed, tenant, at, &request.range, found.count);
        }
        // kube-apiserver pages with a limit, and wants the exact count of the rest on every page.
        // Counting once per chain of pages, instead of once per page, keeps paging linear.
        if count_wanted && let Some(rest) = &found.rest {
            counts.remember_page(tenant, at, rest, found.count - request.limit);
        }

        let Found { count, more, rest } = found;
        Ok(RangeSummary { revision: row.revision, read_revision: at, count, more, rest })
    }

    /// Runs a txn at one point in time. It must be read-only
    /// ([`is_read_only`](crate::is_read_only)). Returns the revision for the response header, and
    /// the reply.
    ///
    /// # Errors
    /// Same as [`TenantReader::range`], for the ranges of the branch that runs.
    ///
    /// # Panics
    /// If the txn, or one that is nested in it, has a put or a delete.
    pub fn txn_read_only(&self, request: &TxnRequest) -> Result<(i64, TxnReply), ReadError> {
        let view = self.engine.view();
        let row = self.row(&view)?;
        let reply = txn::read_only(&view, self.tenant.id, request, row.revision, row.compact_revision)??;
        Ok((row.revision, reply))
    }

    /// Hashes the history up to `revision`, so that members can be compared. 0 = the current
    /// revision; negative = no history. Reads all of the tenant's history.
    ///
    /// # Errors
    /// [`Refusal::FutureRevision`], [`Refusal::Compacted`].
    pub fn hash_kv(&self, revision: i64) -> Result<HashKv, ReadError> {
        self.hash_kv_while(revision, &|| true).map(|hash| hash.expect("always wanted"))
    }

    /// Does the same, and returns `None` soon after `is_wanted` returns false. A large tenant takes
    /// minutes.
    ///
    /// # Errors
    /// Same as [`TenantReader::hash_kv`].
    pub fn hash_kv_while(&self, revision: i64, is_wanted: &dyn Fn() -> bool) -> Result<Option<HashKv>, ReadError> {
        let view = self.engine.view();
        let row = self.row(&view)?;

        let hash_revision = if revision == 0 { row.revision } else { revision };
        if hash_revision > row.revision {
            return Err(Refusal::FutureRevision.into());
        }
        if revision > 0 && revision < row.compact_revision {
            return Err(Refusal::Compacted { compact_revision: row.compact_revision }.into());
        }

        let compact_revision = row.compact_revision;
        let hash = hash::hash(&view, self.tenant.id, hash_revision, compact_revision, is_wanted)?;
        Ok(hash.map(|hash| HashKv { hash, compact_revision, hash_revision, revision: row.revision }))
    }

    /// Returns the tenant's current history, to be read piece by piece. The engine keeps the data
    /// on disk until the result is dropped.
    ///
    /// # Errors
    /// [`Refusal::TenantNotFound`], if the tenant was deleted.
    pub fn history(&self) -> Result<History<E::View<'_>>, ReadError> {
        let view = self.engine.view();
        let row = self.row(&view)?;
        Ok(History::new(view, self.tenant.id, row))
    }

    /// Returns all leases with their granted TTL in seconds.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    pub fn leases(&self) -> Result<Vec<(LeaseId, i64)>, Fault> {
        history::leases(&self.engine.view(), self.tenant.id, None, usize::MAX)
    }

    /// Returns the granted TTL of a lease in seconds, or `None` if the lease does not exist.
    ///
    /// # Errors
    /// Same as [`TenantReader::leases`].
    pub fn lease(&self, id: LeaseId) -> Result<Option<i64>, Fault> {
        let stored = self.engine.view().get(Family::Lease, &lease::grant_key(self.tenant.id, id))?;
        Ok(stored.map(Grant::decode).transpose()?.map(|grant| grant.ttl_seconds))
    }

    /// Returns the keys attached to a lease, in ascending order.
    ///
    /// # Errors
    /// Same as [`TenantReader::leases`].
    pub fn lease_keys(&self, id: LeaseId) -> Result<Vec<Bytes>, Fault> {
        let mut keys = Vec::new();
        self.for_each_lease_key(id, |key| keys.push(Bytes::copy_from_slice(key)))?;
        Ok(keys)
    }

    /// Internal. Visits the same keys, for a caller that may have no memory for all of them.
    ///
    /// # Errors
    /// Same as [`TenantReader::leases`].
    #[doc(hidden)]
    pub fn for_each_lease_key(&self, id: LeaseId, visit: impl FnMut(&[u8])) -> Result<(), Fault> {
        write::for_each_attached(&self.engine.view(), self.tenant.id, id, visit)
    }

    /// Internal. Has progress sent to all watchers that want periodic progress. Reads memory only.
    #[doc(hidden)]
    pub fn notify_progress(&self) {
        self.tenant.hub.owe_progress();
    }

    /// Opens one client's watch stream. `waker` is called, from any thread, when
    /// [`WatchStream::pop`] may return a message or a replay step is due. It must do no more than
    /// signal.
    pub fn watch_stream(&self, waker: Arc<dyn Fn() + Send + Sync>) -> WatchStream<E> {
        WatchStream::open(Arc::clone(&self.engine), self.tenant.id, Arc::clone(&self.tenant.hub), waker)
    }
}

#[cfg(feature = "rocksdb")]
impl TenantReader<RocksEngine> {
    /// Internal. Returns the stored bytes of a key's newest version, which the engine may remember.
    /// `None`: [`TenantReader::range`] has to decide.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    #[doc(hidden)]
    pub fn newest_version(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let engine = &self.engine;
        let tenant = self.tenant.id;
        let head_key = head::encode_key(tenant, key);
        let look_up = || {
            let head = engine.latest(Family::Head, &head_key)?.map(Head::decode).transpose()?;
            let Some(head) = head.filter(|head| !head.tombstone) else { return Ok(None) };
            let stored = engine.latest(Family::Kv, &version::encode(tenant, key, head.at, false))?;
            Ok(stored.map(|stored| NewestVersion { revision: head.at.main, stored }))
        };

        // In this order, for the reason of `read_newest`.
        let published = self.revision();
        let Some(version) = engine.newest_version(&head_key, look_up)? else { return Ok(None) };
        Ok(if self.needs_view(version.revision, published) { None } else { Some(version.stored) })
    }
}

/// Checks that a read outside a txn may look at revision `at`. As in etcd, a future revision is
/// refused first.
fn check_readable(at: i64, row: &TenantRow) -> Result<(), Refusal> {
    if at > row.revision {
        return Err(Refusal::FutureRevision);
    }
    if at < row.compact_revision {
        return Err(Refusal::Compacted { compact_revision: row.compact_revision });
    }
    Ok(())
}

/// Returns the fault of a tenant that has no row although it was not deleted.
pub(crate) fn missing_row(tenant: TenantId) -> Fault {
    Fault::Corrupt { what: "missing tenant row", key: meta::tenant_key(tenant) }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use super::*;
    use crate::apply::{NoObserver, StateMachine};
    use crate::command::{Command, Envelope, TenantCommand};
    use crate::engine::MemoryEngine;
    use crate::types::PutRequest;

    /// Clients request the page after the last key they received. If the count were remembered for
    /// another range, every page would count everything after it, and the time of paging would grow
    /// with the square of the keys.
    #[test]
    fn the_count_is_remembered_where_clients_go_on() {
        let mut state = StateMachine::open(Arc::new(MemoryEngine::default()), Arc::new(NoObserver)).unwrap();
        let put = |key: String| Command::Put(PutRequest::new(key, ""));
        let tenant = TenantId(1);
        let create = Command::Tenant(TenantCommand::create("acme"));
        let commands = [create].into_iter().chain((0..5).map(|number| put(format!("key{number}"))));
        let commands = commands.map(|command| Envelope::new(tenant, 1, command).encode()).collect();
        state.apply(vec![(1, commands)]).unwrap();
        let store = state.store();
        let reader = store.reader(tenant).unwrap();
        let end = Bytes::from_static(b"l");
        let range = KeyRange::HalfOpen { start: Bytes::from_static(b"key"), end: end.clone() };
        let page = RangeRequest { limit: 2, ..RangeRequest::new(range) };
        let summary = reader.range(&page, &mut |_: &[u8]| ControlFlow::Continue(())).unwrap();
        assert_eq!((summary.count, summary.more), (5, true));
        let next = KeyRange::HalfOpen { start: Bytes::from_static(b"key1\0"), end };
        assert_eq!(summary.rest, Some(next.clone()));
        assert_eq!(reader.shared.counts.get(tenant, summary.read_revision, &next), Some(3));
    }
}
