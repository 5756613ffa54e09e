//! Range reads at a revision: limit, exact count, filters and order (docs/etcd-behaviour.md,
//! "Range").
//!
//! `kv` has the values, and `head` tells how many keys exist. A plain range walks `kv` once, in key
//! order. It takes the newest version of each key at or below the revision, and passes its stored
//! bytes to the caller. After the limit only `head` is read, whose rows are small. A range in
//! another order is collected before it is returned. No more is collected than can be returned, and
//! the caller is asked before the collection grows.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::large_run::{LargeRuns, Visit};
use crate::engine::{Cursor, Family, LARGE_VALUE_BYTES, Reader};
use crate::error::Fault;
use crate::key::head::Head;
use crate::key::meta::{self, TenantRow};
use crate::key::{head, version};
use crate::key_value::KeyValue;
use crate::limits::TXN_REPLY_KEY_BYTES;
use crate::types::{KeyRange, RangeReply, RangeRequest, Revision, SortOrder, SortTarget, TenantId};

/// Revision that stands for the newest state.
pub(crate) const NEWEST: i64 = i64::MAX;

/// Number of versions of one key that are skipped one by one before a seek is cheaper.
const STEPS_BEFORE_SEEK: usize = 6;

/// Receiver of the keys that a read finds. A closure that takes one stored KeyValue is a sink, and
/// lets a read collect any number of bytes.
pub trait Sink {
    /// Takes one stored KeyValue. `Break` ends the read early.
    fn take(&mut self, stored: &[u8]) -> ControlFlow<()>;

    /// Receives the number of bytes that a sorting read has collected so far, before it returns
    /// any. `Break` ends the read early.
    fn collected(&mut self, bytes: usize) -> ControlFlow<()> {
        let _ = bytes;
        ControlFlow::Continue(())
    }
}

impl<F: FnMut(&[u8]) -> ControlFlow<()>> Sink for F {
    fn take(&mut self, stored: &[u8]) -> ControlFlow<()> {
        self(stored)
    }
}

/// Result of a range read, beside the keys passed to the sink.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) count: u64,
    pub(crate) more: bool,
    /// Rest of a range in key order that a limit has cut. It starts at the last key returned,
    /// followed by a zero byte, which is what etcd's clients request next.
    pub(crate) rest: Option<KeyRange>,
}

/// Source of a range's count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Count {
    /// The read counts the keys.
    Exact,
    /// The caller remembers the count.
    Known(u64),
    /// The count is not needed. `Found::count` is then the number of visited keys.
    Unwanted,
}

/// Returns the tenant's row in this view, if it has one.
pub(crate) fn tenant_row<R: Reader>(reader: &R, tenant: TenantId) -> Result<Option<TenantRow>, Fault> {
    reader.get(Family::Meta, &meta::tenant_key(tenant))?.map(TenantRow::decode).transpose()
}

/// Returns the newest version of a key, which may be a tombstone.
pub(crate) fn newest<R: Reader>(reader: &R, tenant: TenantId, key: &[u8]) -> Result<Option<Head>, Fault> {
    reader.get(Family::Head, &head::encode_key(tenant, key))?.map(Head::decode).transpose()
}

/// Returns the stored bytes of a version that exists.
pub(crate) fn stored<R: Reader>(reader: &R, tenant: TenantId, key: &[u8], at: Revision) -> Result<Bytes, Fault> {
    let version_key = version::encode(tenant, key, at, false);
    reader.get(Family::Kv, &version_key)?.ok_or(Fault::Corrupt { what: "missing version", key: version_key })
}

/// A tenant's keys as they were at one revision.
pub(crate) struct KeysAt<'a, R> {
    pub(crate) reader: &'a R,
    pub(crate) tenant: TenantId,
    /// The revision, or [`NEWEST`].
    pub(crate) at: i64,
}

impl<R: Reader> KeysAt<'_, R> {
    /// Returns the key, or `None` if it did not exist at this revision.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let Some(newest) = newest(self.reader, self.tenant, key)? else { return Ok(None) };
        if newest.at.main <= self.at {
            return if newest.tombstone {
                Ok(None)
            } else {
                stored(self.reader, self.tenant, key, newest.at).map(Some)
            };
        }
        Ok(self.older(key)?.map(|(_, bytes)| bytes))
    }

    /// Returns the revision of the key's version, or `None` if the key did not exist.
    pub(crate) fn newest_at(&self, key: &[u8]) -> Result<Option<Revision>, Fault> {
        match newest(self.reader, self.tenant, key)? {
            Some(newest) if newest.at.main <= self.at => Ok((!newest.tombstone).then_some(newest.at)),
            Some(_) => Ok(self.older(key)?.map(|(revision, _)| revision)),
            None => Ok(None),
        }
    }

    /// Searches the history of a key for its version at this revision, and returns it with its
    /// bytes. `None`: the key did not exist.
    fn older(&self, key: &[u8]) -> Result<Option<(Revision, Bytes)>, Fault> {
        let mut from = version::user_prefix(self.tenant, key);
        let upper = version::after_user_prefix(&from);
        version::push_newest_at(&mut from, self.at);
        let cursor = self.reader.cursor(Family::Kv, &from, &upper)?;
        let Some((row, bytes)) = cursor.entry() else { return Ok(None) };
        let found = decode_version(row)?;
        assert!(found.at.main <= self.at, "seek lands at or below the revision");
        Ok((!found.tombstone).then(|| (found.at, Bytes::copy_from_slice(bytes))))
    }

    /// Passes the stored bytes of every key in `range` to `sink`, in key order.
    pub(crate) fn visit(&self, range: &KeyRange, sink: &mut dyn Sink) -> Result<(), Fault> {
        self.scan(range, &mut |_, stored| Ok(sink.take(stored)))
    }

    /// Runs a range read.
    pub(crate) fn range(&self, request: &RangeRequest, count: Count, sink: &mut dyn Sink) -> Result<Found, Fault> {
        if request.range.is_empty() {
            return Ok(Found::default());
        }
        if request.count_only {
            let count = match count {
                Count::Known(count) => count,
                Count::Exact | Count::Unwanted => self.count_keys(&request.range)?,
            };
            return Ok(Found { count, more: false, rest: None });
        }
        let mut delivery = Delivery { keys_only: request.keys_only, sink };
        let in_key_order = request.target == SortTarget::Key && request.order != SortOrder::Descend;
        match (in_key_order, request.has_revision_filter()) {
            (true, false) => self.range_in_key_order(request, count, &mut delivery),
            (true, true) => self.range_filtered(request, &mut delivery),
            (false, _) => self.range_sorted(request, &mut delivery),
        }
    }

    /// Collects a range for a txn, whose reply is kept in memory as a whole. The bytes are
    /// subtracted from `bytes_left`. Returns `None` if too few are left.
    pub(crate) fn range_collected(
        &self,
        request: &RangeRequest,
        bytes_left: &mut usize,
    ) -> Result<Option<RangeReply>, Fault> {
        let is_lease_free = request.keys_only && request.target != SortTarget::Value;
        let mut collector = Collector { kvs: Vec::new(), bytes_left, fits: true, is_lease_free };
        let found = self.range(request, Count::Exact, &mut collector)?;
        let Collector { kvs, fits, .. } = collector;
        Ok(fits.then_some(RangeReply { kvs, more: found.more, count: found.count }))
    }

    fn range_in_key_order(
        &self,
        request: &RangeRequest,
        count: Count,
        delivery: &mut Delivery<'_>,
    ) -> Result<Found, Fault> {
        if let KeyRange::Single(key) = &request.range {
            let Some(stored) = self.get(key)? else { return Ok(Found::default()) };
            let _ = delivery.deliver(&stored)?;
            return Ok(Found { count: 1, more: false, rest: None });
        }
        let limit = if request.limit == 0 { u64::MAX } else { request.limit };
        let mut visited = 0u64;
        let mut last = Vec::new();
        let mut more = false;
        self.scan(&request.range, &mut |key, stored| {
            if visited == limit {
                more = true;
                return Ok(ControlFlow::Break(()));
            }
            visited += 1;
            if visited == limit {
                last = user_key(key)?;
            }
            delivery.deliver(stored)
        })?;
        if !more {
            return Ok(Found { count: visited, more: false, rest: None });
        }
        // Clients continue at the first key that can follow the last one returned.
        let mut next = last;
        next.push(0);
        let rest = match &request.range {
            KeyRange::Single(_) => unreachable!("answered above"),
            KeyRange::HalfOpen { end, .. } => KeyRange::HalfOpen { start: next.into(), end: end.clone() },
            KeyRange::From(_) => KeyRange::From(next.into()),
        };
        let count = match count {
            Count::Exact => visited + self.count_keys(&rest)?,
            Count::Known(count) => count,
            Count::Unwanted => visited,
        };
        Ok(Found { count, more: true, rest: Some(rest) })
    }

    /// Reads a range in key order with filters. The count includes the keys that the filters leave
    /// out (docs/etcd-behaviour.md, "Range").
    fn range_filtered(&self, request: &RangeRequest, delivery: &mut Delivery<'_>) -> Result<Found, Fault> {
        let limit = limit_of(request);
        let (mut count, mut passed) = (0u64, 0usize);
        self.scan(&request.range, &mut |_, stored| {
            count += 1;
            if passed <= limit && passes_filters(request, stored)? {
                passed += 1;
                if passed <= limit {
                    return delivery.deliver(stored);
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(Found { count, more: passed > limit, rest: None })
    }

    /// Reads a range that must be sorted before the limit cuts it.
    ///
    /// QUIRK: without an explicit order, the limit first cuts in key order, one key late. The rest
    /// is sorted and cut again (docs/etcd-behaviour.md, "Range").
    fn range_sorted(&self, request: &RangeRequest, delivery: &mut Delivery<'_>) -> Result<Found, Fault> {
        let limit = limit_of(request);
        let cut_first = request.order == SortOrder::None && !request.has_revision_filter();
        let kept = if cut_first { limit.saturating_add(1) } else { limit };
        let mut first = First { kept, cut_first, candidates: BinaryHeap::new(), bytes: 0 };
        let (mut count, mut passed) = (0u64, 0usize);
        let mut ended = false;
        self.scan(&request.range, &mut |_, stored| {
            count += 1;
            if !passes_filters(request, stored)? {
                return Ok(ControlFlow::Continue(()));
            }
            passed += 1;
            let grew = first.add(request, count, stored)?;
            let next = if grew { delivery.sink.collected(first.bytes) } else { ControlFlow::Continue(()) };
            ended = next.is_break();
            Ok(next)
        })?;
        if ended {
            return Ok(Found::default());
        }
        for candidate in first.candidates.into_sorted_vec().into_iter().take(limit) {
            if delivery.deliver(&candidate.stored)?.is_break() {
                break;
            }
        }
        Ok(Found { count, more: passed > limit, rest: None })
    }

    /// Visits every key in `range`, in key order, with its stored bytes.
    fn scan(&self, range: &KeyRange, visit: &mut Visit<'_>) -> Result<(), Fault> {
        let bounds = version::bounds(self.tenant, range);
        let mut cursor = self.reader.cursor(Family::Kv, &bounds.lower, &bounds.upper)?;
        let mut large_runs = LargeRuns::new(self.reader, self.tenant, self.at, range);
        let mut user_prefix = Vec::new();
        while let Some((row, stored)) = cursor.entry() {
            let found = decode_version(row)?;
            user_prefix.clear();
            user_prefix.extend_from_slice(found.user_prefix);
            if found.at.main > self.at {
                skip_while(
                    &mut cursor,
                    &user_prefix,
                    |older| older.main > self.at,
                    |prefix| {
                        let mut to = prefix.to_vec();
                        version::push_newest_at(&mut to, self.at);
                        to
                    },
                )?;
                continue;
            }
            if !found.tombstone && visit(found, stored)?.is_break() {
                return Ok(());
            }

            if stored.len() as u64 >= LARGE_VALUE_BYTES && cursor.prefers_seek() {
                let key = user_key(found)?;
                let Some(next_row) = large_runs.visit_after(&key, visit)? else { return Ok(()) };
                cursor.seek(&next_row)?;
                continue;
            }
            skip_while(&mut cursor, &user_prefix, |_| true, version::after_user_prefix)?;
        }
        Ok(())
    }

    /// Returns the number of keys in `range`.
    pub(crate) fn count_keys(&self, range: &KeyRange) -> Result<u64, Fault> {
        let bounds = head::bounds(self.tenant, range);
        let mut cursor = self.reader.cursor(Family::Head, &bounds.lower, &bounds.upper)?;
        let mut count = 0;
        while let Some((row, stored)) = cursor.entry() {
            let newest = Head::decode(stored)?;
            let exists = if newest.at.main <= self.at {
                !newest.tombstone
            } else if !newest.tombstone && newest.create_revision <= self.at {
                // The key has existed since before the revision.
                true
            } else {
                self.older(head::user_key(row))?.is_some()
            };
            count += u64::from(exists);
            cursor.advance()?;
        }
        Ok(count)
    }
}

fn decode_version(row: &[u8]) -> Result<version::VersionKey<'_>, Fault> {
    version::decode(row).ok_or_else(|| Fault::Corrupt { what: "version key", key: row.to_vec() })
}

fn user_key(found: version::VersionKey<'_>) -> Result<Vec<u8>, Fault> {
    found.user_key().ok_or_else(|| Fault::Corrupt { what: "escaped key", key: found.user_prefix.to_vec() })
}

/// Passes one key that was found to the sink, as [`KeysAt::range`] would.
pub(crate) fn deliver(request: &RangeRequest, stored: &[u8], sink: &mut dyn Sink) -> Result<(), Fault> {
    Delivery { keys_only: request.keys_only, sink }.deliver(stored).map(|_| ())
}

/// Sink that collects a range for a txn.
struct Collector<'a> {
    kvs: Vec<Bytes>,
    bytes_left: &'a mut usize,
    fits: bool,
    /// Version 0.4.0 leaves the lease out of such a range, and all members must refuse alike.
    is_lease_free: bool,
}

impl Collector<'_> {
    fn counted_bytes(&self, stored: &[u8]) -> usize {
        if !self.is_lease_free {
            return stored.len();
        }
        KeyValue::decode(stored).map_or(stored.len(), |kv| KeyValue { lease: 0, ..kv }.encode().len())
    }
}

impl Sink for Collector<'_> {
    fn take(&mut self, stored: &[u8]) -> ControlFlow<()> {
        match self.bytes_left.checked_sub(self.counted_bytes(stored) + TXN_REPLY_KEY_BYTES) {
            Some(left) => *self.bytes_left = left,
            None => self.fits = false,
        }
        if !self.fits {
            return ControlFlow::Break(());
        }
        self.kvs.push(Bytes::copy_from_slice(stored));
        ControlFlow::Continue(())
    }

    fn collected(&mut self, bytes: usize) -> ControlFlow<()> {
        self.fits &= bytes <= *self.bytes_left;
        if self.fits { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }
}

/// Path of a key from the engine to the sink.
struct Delivery<'a> {
    keys_only: bool,
    sink: &'a mut dyn Sink,
}

impl Delivery<'_> {
    fn deliver(&mut self, stored: &[u8]) -> Result<ControlFlow<()>, Fault> {
        if !self.keys_only {
            return Ok(self.sink.take(stored));
        }

        // The lease stays, as in etcd until 3.6, because Vitess knows a held lock by it.
        let without_value = KeyValue { value: b"", ..KeyValue::decode(stored)? };
        Ok(self.sink.take(&without_value.encode()))
    }
}

fn limit_of(request: &RangeRequest) -> usize {
    if request.limit == 0 { usize::MAX } else { usize::try_from(request.limit).unwrap_or(usize::MAX) }
}

/// The first keys of a range in its order, at most `kept` of them.
struct First {
    kept: usize,
    /// True if the first keys in key order are kept instead.
    cut_first: bool,
    /// The last key in the order is on top.
    candidates: BinaryHeap<Candidate>,
    /// Bytes of the candidates.
    bytes: usize,
}

/// A key that may be returned. Equal sort fields are in key order in both directions, so the sort
/// is stable.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    by: SortedBy,
    position: u64,
    stored: Bytes,
}

/// Value of the sort field. All candidates of a read have the same variant.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SortedBy {
    /// Negated in descending order.
    Number(i64),
    Value(Bytes),
    ValueDescending(Reverse<Bytes>),
}

impl First {
    /// Adds the `position`-th key of the range, if it comes before the last of the `kept`
    /// candidates. Returns true if the bytes grew.
    fn add(&mut self, request: &RangeRequest, position: u64, stored: &[u8]) -> Result<bool, Fault> {
        let is_full = self.candidates.len() >= self.kept;
        if is_full && self.cut_first {
            return Ok(false);
        }
        let kv = KeyValue::decode(stored)?;
        let descend = request.order == SortOrder::Descend;
        let number = match request.target {
            SortTarget::Key => Some(position.cast_signed()),
            SortTarget::Version => Some(kv.version),
            SortTarget::Create => Some(kv.create_revision),
            SortTarget::Mod => Some(kv.mod_revision),
            SortTarget::Value => None,
        }
        .map(|number| if descend { -number } else { number });
        let is_before = |last: &Candidate| match (&last.by, number) {
            (SortedBy::Number(of_last), Some(number)) => number < *of_last,
            (SortedBy::Value(of_last), _) => kv.value < &of_last[..],
            (SortedBy::ValueDescending(Reverse(of_last)), _) => kv.value > &of_last[..],
            (SortedBy::Number(_), None) => unreachable!("candidates of a read are of one variant"),
        };
        if is_full && !self.candidates.peek().is_some_and(is_before) {
            return Ok(false);
        }
        let bytes_before = self.bytes;
        if is_full && let Some(last) = self.candidates.pop() {
            self.bytes -= last.bytes();
        }
        let stored = Bytes::copy_from_slice(stored);
        let by = match number {
            Some(number) => SortedBy::Number(number),
            None => {
                let value = stored.slice_ref(KeyValue::decode(&stored)?.value);
                if descend { SortedBy::ValueDescending(Reverse(value)) } else { SortedBy::Value(value) }
            }
        };
        let candidate = Candidate { by, position, stored };
        self.bytes += candidate.bytes();
        self.candidates.push(candidate);
        Ok(self.bytes > bytes_before)
    }
}

impl Candidate {
    fn bytes(&self) -> usize {
        self.stored.len() + CANDIDATE_BYTES
    }
}

/// Cost of a candidate in addition to its stored bytes. A constant, and not the compiler's size,
/// because it decides on all members alike how much may be collected.
const CANDIDATE_BYTES: usize = 80;

const _: () = assert!(size_of::<Candidate>() <= CANDIDATE_BYTES);

fn passes_filters(request: &RangeRequest, stored: &[u8]) -> Result<bool, Fault> {
    let kv = KeyValue::decode(stored)?;
    let within = |revision: i64, min: i64, max: i64| (min == 0 || revision >= min) && (max == 0 || revision <= max);
    Ok(within(kv.mod_revision, request.min_mod_revision, request.max_mod_revision)
        && within(kv.create_revision, request.min_create_revision, request.max_create_revision))
}

/// Skips the current row, and the following ones of the same key for which `skip` returns true: a
/// few steps, then one seek.
fn skip_while<C: Cursor>(
    cursor: &mut C,
    user_prefix: &[u8],
    skip: impl Fn(Revision) -> bool,
    seek_to: impl Fn(&[u8]) -> Vec<u8>,
) -> Result<(), Fault> {
    for _ in 0..STEPS_BEFORE_SEEK {
        if cursor.prefers_seek() {
            break;
        }
        cursor.advance()?;
        let Some((row, _)) = cursor.entry() else { return Ok(()) };
        let found = decode_version(row)?;
        if found.user_prefix != user_prefix || !skip(found.at) {
            return Ok(());
        }
    }
    cursor.seek(&seek_to(user_prefix))
}

/// Called with a user key and its newest version. `Break` ends the scan.
type VisitHead<'a> = dyn FnMut(&[u8], Head) -> Result<ControlFlow<()>, Fault> + 'a;

/// Visits every key in `range` that exists now, with its newest version, in key order.
pub(crate) fn live_heads<R: Reader>(
    reader: &R,
    tenant: TenantId,
    range: &KeyRange,
    visit: &mut VisitHead<'_>,
) -> Result<(), Fault> {
    if let KeyRange::Single(key) = range {
        if let Some(newest) = newest(reader, tenant, key)?.filter(|newest| !newest.tombstone) {
            let _ = visit(key, newest)?;
        }
        return Ok(());
    }
    let bounds = head::bounds(tenant, range);
    let mut cursor = reader.cursor(Family::Head, &bounds.lower, &bounds.upper)?;
    while let Some((row, stored)) = cursor.entry() {
        let newest = Head::decode(stored)?;
        if !newest.tombstone && visit(head::user_key(row), newest)?.is_break() {
            return Ok(());
        }
        cursor.advance()?;
    }
    Ok(())
}
