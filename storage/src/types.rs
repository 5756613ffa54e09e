//! Values that cross the crate's boundary: ids, key ranges, requests and replies, events.
//!
//! The crate `tenure` exports the types that deny `missing_docs`, so their comments are written for
//! a reader who knows no other crate.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;

/// Id of a virtual etcd, to which a key, lease or watch belongs. [`crate::apply`] assigns it when
/// it creates a tenant, and never reuses it. Above this crate, only the code that resolves a
/// connection to its tenant may construct one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TenantId(pub u32);

/// The id of a lease: any number except 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[deny(missing_docs)]
pub struct LeaseId(pub i64);

impl LeaseId {
    /// The lease of a key that has none.
    pub const NONE: LeaseId = LeaseId(0);
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Display for TenantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}", self.0)
    }
}

/// Position of a change in a tenant's history: `main` is etcd's revision, and `sub` counts the
/// changes inside it from 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision {
    pub main: i64,
    pub sub: u32,
}

/// The keys that a request covers. Keys are ordered by their bytes, and no key is empty.
// The edge decodes the wire's spellings of `range_end` (`""`, `"\0"`), so nothing below it knows
// them. Only a reader inside the server may start at the empty key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[deny(missing_docs)]
pub enum KeyRange {
    /// Exactly this key.
    Single(Bytes),
    /// `start <= key < end`. Empty if `start >= end`.
    HalfOpen {
        /// The first key of the range.
        start: Bytes,
        /// The first key after the range.
        end: Bytes,
    },
    /// This key and all after it.
    From(Bytes),
}

impl KeyRange {
    /// Returns the range of one key.
    pub fn key(key: impl AsRef<[u8]>) -> Self {
        KeyRange::Single(copied(key))
    }

    /// Returns the range of all keys that begin with `prefix`. The empty prefix covers every key.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        let prefix = prefix.as_ref();
        let Some(last) = prefix.iter().rposition(|byte| *byte != u8::MAX) else {
            return KeyRange::From(copied(if prefix.is_empty() { &[0] } else { prefix }));
        };
        let mut end = prefix[..=last].to_vec();
        end[last] += 1;
        KeyRange::HalfOpen { start: copied(prefix), end: end.into() }
    }

    /// Returns true if `key` lies in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            KeyRange::Single(only) => only == key,
            KeyRange::HalfOpen { start, end } => start <= key && key < end,
            KeyRange::From(start) => start <= key,
        }
    }

    /// Returns true if the range names one key.
    pub fn is_single(&self) -> bool {
        matches!(self, KeyRange::Single(_))
    }

    /// Returns the same range in memory of its own. The bytes of a request would keep the whole
    /// request in memory.
    pub(crate) fn detached(&self) -> KeyRange {
        match self {
            KeyRange::Single(key) => KeyRange::Single(copied(key)),
            KeyRange::HalfOpen { start, end } => KeyRange::HalfOpen { start: copied(start), end: copied(end) },
            KeyRange::From(start) => KeyRange::From(copied(start)),
        }
    }

    /// Returns true if no key can lie in the range.
    pub fn is_empty(&self) -> bool {
        matches!(self, KeyRange::HalfOpen { start, end } if start >= end)
    }

    /// Returns the smallest key that can lie in the range.
    pub fn start(&self) -> &Bytes {
        match self {
            KeyRange::Single(start) | KeyRange::HalfOpen { start, .. } | KeyRange::From(start) => start,
        }
    }
}

fn copied(bytes: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(bytes.as_ref())
}

/// Order of a range's results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[deny(missing_docs)]
pub enum SortOrder {
    /// The smallest first. As in etcd, a limit picks the first keys before they are sorted.
    #[default]
    None,
    /// The smallest first.
    Ascend,
    /// The largest first.
    Descend,
}

/// Field by which a range is sorted. Keys that are equal in it stay in key order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[deny(missing_docs)]
pub enum SortTarget {
    /// The key.
    #[default]
    Key,
    /// The number of puts since the key was created.
    Version,
    /// The revision that created the key.
    Create,
    /// The revision that last changed the key.
    Mod,
    /// The value.
    Value,
}

/// A read of a range, as etcd's `Range`.
// docs/etcd-behaviour.md, "Range"
#[derive(Clone, Debug, PartialEq, Eq)]
#[deny(missing_docs)]
pub struct RangeRequest {
    /// The keys to read.
    pub range: KeyRange,
    /// The revision to read, which must not be compacted. `None` reads the newest state. Inside a
    /// txn it is at most the revision before the txn.
    pub revision: Option<i64>,
    /// Upper limit on the number of keys returned. 0 = no limit.
    pub limit: u64,
    /// The direction in which the result is sorted.
    pub order: SortOrder,
    /// The field by which the result is sorted.
    pub target: SortTarget,
    /// Leaves the values out.
    pub keys_only: bool,
    /// Returns only the number of keys.
    pub count_only: bool,
    /// Leaves out keys that were last changed before this revision. 0 = no bound.
    pub min_mod_revision: i64,
    /// Leaves out keys that were last changed after this revision. 0 = no bound.
    pub max_mod_revision: i64,
    /// Leaves out keys that were created before this revision. 0 = no bound.
    pub min_create_revision: i64,
    /// Leaves out keys that were created after this revision. 0 = no bound.
    pub max_create_revision: i64,
}

impl RangeRequest {
    /// Creates a plain read of the newest state of `range`.
    pub fn new(range: KeyRange) -> Self {
        RangeRequest {
            range,
            revision: None,
            limit: 0,
            order: SortOrder::None,
            target: SortTarget::Key,
            keys_only: false,
            count_only: false,
            min_mod_revision: 0,
            max_mod_revision: 0,
            min_create_revision: 0,
            max_create_revision: 0,
        }
    }

    /// Returns true if any revision bound is set.
    pub fn has_revision_filter(&self) -> bool {
        [self.min_mod_revision, self.max_mod_revision, self.min_create_revision, self.max_create_revision]
            .iter()
            .any(|bound| *bound != 0)
    }
}

impl From<KeyRange> for RangeRequest {
    fn from(range: KeyRange) -> Self {
        RangeRequest::new(range)
    }
}

/// Result of a range read. Each element of `kvs` is one KeyValue in its stored form, which is also
/// its wire form. See [`crate::key_value`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeReply {
    pub kvs: Vec<Bytes>,
    /// True if the limit left out some keys.
    pub more: bool,
    /// Number of keys in the range at the revision of the read, whatever the limit and the filters.
    pub count: u64,
}

/// A write of one key, as etcd's `Put`.
// docs/etcd-behaviour.md, "Put"
#[derive(Clone, Debug, PartialEq, Eq)]
#[deny(missing_docs)]
pub struct PutRequest {
    /// The key, which must not be empty.
    pub key: Bytes,
    /// The new value.
    pub value: Bytes,
    /// The lease whose end deletes the key. [`LeaseId::NONE`] detaches the key from its lease.
    pub lease: LeaseId,
    /// Returns the key as it was before.
    pub prev_kv: bool,
    /// Keeps the value. The key must exist, and `value` must be empty.
    pub ignore_value: bool,
    /// Keeps the lease. The key must exist, and `lease` must be [`LeaseId::NONE`].
    pub ignore_lease: bool,
}

impl PutRequest {
    /// Creates a put without a lease or options.
    pub fn new(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        let (key, value) = (copied(key), copied(value));
        PutRequest { key, value, lease: LeaseId::NONE, prev_kv: false, ignore_value: false, ignore_lease: false }
    }

    /// Attaches the key to a lease, so that it is deleted when the lease ends.
    #[must_use]
    pub fn with_lease(self, lease: LeaseId) -> Self {
        PutRequest { lease, ..self }
    }
}

/// A delete of all keys in a range, as etcd's `DeleteRange`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[deny(missing_docs)]
pub struct DeleteRangeRequest {
    /// The keys to delete.
    pub range: KeyRange,
    /// Returns the deleted keys with their values.
    pub prev_kv: bool,
}

impl From<KeyRange> for DeleteRangeRequest {
    fn from(range: KeyRange) -> Self {
        DeleteRangeRequest { range, prev_kv: false }
    }
}

/// Relation that a compare demands between the stored value and the given one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[deny(missing_docs)]
pub enum CompareResult {
    /// `stored == given`
    Equal,
    /// `stored > given`
    Greater,
    /// `stored < given`
    Less,
    /// `stored != given`
    NotEqual,
    /// A relation that a network client sent and etcd does not define. As in etcd, such a compare
    /// holds, except on the value of a missing key.
    Unknown,
}

/// Field that a compare looks at, with the value it is compared to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[deny(missing_docs)]
pub enum CompareTarget {
    /// The number of puts since the key was created; 0 for a missing key.
    Version(i64),
    /// The revision that created the key; 0 for a missing key.
    Create(i64),
    /// The revision that last changed the key; 0 for a missing key.
    Mod(i64),
    /// The value. No compare of a missing key's value holds.
    Value(Bytes),
    /// The id of the key's lease; 0 for a missing key or one without a lease.
    Lease(i64),
    /// A field that a network client sent and etcd does not define. It compares as equal.
    Unknown,
}

/// One condition of a txn.
#[derive(Clone, Debug, PartialEq, Eq)]
#[deny(missing_docs)]
pub struct Compare {
    /// The keys for which the condition must hold.
    pub range: KeyRange,
    /// The relation between the stored value and the given one.
    pub result: CompareResult,
    /// The field, and the given value.
    pub target: CompareTarget,
}

impl Compare {
    /// Holds if the key does not exist.
    pub fn absent(key: impl AsRef<[u8]>) -> Self {
        Compare::unchanged(key, 0)
    }

    /// Holds if the last change of the key is still the one at `mod_revision`.
    pub fn unchanged(key: impl AsRef<[u8]>, mod_revision: i64) -> Self {
        Compare { range: KeyRange::key(key), result: CompareResult::Equal, target: CompareTarget::Mod(mod_revision) }
    }

    /// Holds if the key exists and has this value.
    pub fn value(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        Compare { range: KeyRange::key(key), result: CompareResult::Equal, target: CompareTarget::Value(copied(value)) }
    }
}

/// One operation of a txn.
#[derive(Clone, Debug, PartialEq, Eq)]
#[deny(missing_docs)]
pub enum TxnOp {
    /// A read, which sees the operations before it.
    Range(RangeRequest),
    /// A write.
    Put(PutRequest),
    /// A delete.
    DeleteRange(DeleteRangeRequest),
    /// A nested txn.
    Txn(TxnRequest),
}

/// A transaction, as etcd's `Txn`: conditions, and two lists of operations of which one runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[deny(missing_docs)]
pub struct TxnRequest {
    /// The conditions.
    pub compares: Vec<Compare>,
    /// The operations that run if all conditions hold.
    pub success: Vec<TxnOp>,
    /// The operations that run otherwise.
    pub failure: Vec<TxnOp>,
}

impl TxnRequest {
    /// Creates a txn with these conditions and no operations.
    pub fn when(compares: impl IntoIterator<Item = Compare>) -> Self {
        TxnRequest { compares: compares.into_iter().collect(), ..TxnRequest::default() }
    }

    /// Adds an operation that runs if all conditions hold.
    #[must_use]
    pub fn then(mut self, op: TxnOp) -> Self {
        self.success.push(op);
        self
    }

    /// Adds an operation that runs if a condition does not hold.
    #[must_use]
    pub fn otherwise(mut self, op: TxnOp) -> Self {
        self.failure.push(op);
        self
    }

    /// Returns the leases to which the txn may attach keys.
    pub(crate) fn leases(&self) -> BTreeSet<LeaseId> {
        let of = |op: &TxnOp| match op {
            TxnOp::Put(put) => Some(put.lease).filter(|lease| *lease != LeaseId::NONE).into_iter().collect(),
            TxnOp::Txn(txn) => txn.leases(),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) => BTreeSet::new(),
        };
        self.success.iter().chain(&self.failure).flat_map(of).collect()
    }
}

/// Reply to one operation of a txn. `revision` is the one in the header of that operation's
/// response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnOpReply {
    Range { revision: i64, reply: RangeReply },
    Put { revision: i64, prev_kv: Option<Bytes> },
    DeleteRange { revision: i64, deleted: u64, prev_kvs: Vec<Bytes> },
    Txn(TxnReply),
}

/// Reply to a txn.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnReply {
    pub succeeded: bool,
    pub responses: Vec<TxnOpReply>,
}

/// Kind of an alarm. The numbers are persisted, and are etcd's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AlarmKind(pub i32);

impl AlarmKind {
    pub const NONE: AlarmKind = AlarmKind(0);
    pub const NOSPACE: AlarmKind = AlarmKind(1);
    pub const CORRUPT: AlarmKind = AlarmKind(2);
}

/// One active alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    pub member_id: u64,
    pub kind: AlarmKind,
}

/// A tenant's counters. They are equal on all members at equal applied index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Keys that exist now.
    pub live_keys: u64,
    /// Bytes of the newest versions of those keys, including the overhead of their rows.
    pub live_bytes: u64,
    /// Bytes of all versions and tombstones that are kept, including the live ones.
    pub total_bytes: u64,
    /// Versions and tombstones that are kept.
    pub versions: u64,
    /// Leases that were granted and not revoked.
    pub leases: u64,
}

/// A member of the cell, as all members know it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    pub id: u64,
    /// Empty until the member has started.
    pub name: String,
    /// URLs at which other members reach it.
    pub peer_urls: Vec<String>,
    /// URLs for clients whose certificate names their tenant, and for those of the default tenant.
    pub client_urls: Vec<String>,
    /// Listeners that belong to single tenants: tenant and URL.
    pub tenant_urls: Vec<(String, String)>,
    pub is_learner: bool,
}

/// Current and former members of the cell.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// Sorted by id.
    pub members: Vec<Member>,
    /// Ids of removed members, sorted. They are never used again.
    pub removed: Vec<u64>,
}

impl Membership {
    pub fn member(&self, id: u64) -> Option<&Member> {
        let place = self.members.binary_search_by_key(&id, |member| member.id).ok()?;
        self.members.get(place)
    }
}

/// Kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[deny(missing_docs)]
pub enum EventKind {
    /// The key was created or changed.
    Put,
    /// The key was deleted, by a request or at the end of its lease.
    Delete,
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub kind: EventKind,
    pub key: Bytes,
    /// The new version in stored form. For a delete, only key and mod_revision are set.
    pub kv: Bytes,
    /// The key before this revision, if it existed then and a watcher asked for `prev_kv`.
    pub prev_kv: Option<Bytes>,
}

/// Changes of one revision.
pub(crate) struct Changes {
    /// In order of their sub-revisions.
    pub(crate) events: Vec<Event>,
    /// True if the events carry the values that they replaced. A watcher that wants these values
    /// reads the revision from the engine in two cases: it was created after the command had run,
    /// or the values were too large to keep.
    pub(crate) with_prev: bool,
    pub(crate) untold: Option<Box<Untold>>,
}

/// The keys of a large delete that have no event. Their watchers read the revision from the engine.
pub(crate) struct Untold {
    pub(crate) deletes: u64,
    pub(crate) lowest: Bytes,
    pub(crate) highest: Bytes,
}

impl Untold {
    pub(crate) fn of(key: &Bytes) -> Untold {
        Untold { deletes: 1, lowest: key.clone(), highest: key.clone() }
    }

    pub(crate) fn add(&mut self, key: &Bytes) {
        self.deletes += 1;
        if *key < self.lowest {
            self.lowest = key.clone();
        } else if *key > self.highest {
            self.highest = key.clone();
        }
    }

    /// Returns false if none of the keys is in the range.
    pub(crate) fn may_touch(&self, range: &KeyRange) -> bool {
        range.contains(&self.lowest) || (self.lowest <= *range.start() && *range.start() <= self.highest)
    }
}
