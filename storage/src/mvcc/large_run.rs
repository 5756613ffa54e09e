//! The part of a scan that reads large values, one after the other.
//!
//! A step in `kv` would load each older version of a large value, and a seek searches every file
//! of level 0. The rows of `head` name the one version that is wanted. Reading several by their
//! full keys costs less than either, because filters spare most files, and the keys share blocks.
//!
//! What must hold: a run visits the same keys with the same bytes as a walk of `kv` would.

use std::ops::ControlFlow;

use crate::engine::{Cursor, Family, LARGE_VALUE_BYTES, Reader};
use crate::error::Fault;
use crate::key::head::{self, Head};
use crate::key::version::{self, VersionKey};
use crate::types::{KeyRange, TenantId};

/// RocksDB looks up so many keys together.
const GROUP_ROWS_MAX: usize = 32;

/// A group ends at these bytes, so that its values are still in the processor's cache when they are
/// copied.
const GROUP_BYTES: u64 = 256 << 10;

/// Called with the key of a version and its stored bytes. `Break` ends the scan.
pub(super) type Visit<'a> = dyn FnMut(VersionKey<'_>, &[u8]) -> Result<ControlFlow<()>, Fault> + 'a;

/// The runs of large values in one scan.
pub(super) struct LargeRuns<'a, R: Reader> {
    reader: &'a R,
    tenant: TenantId,
    /// The revision of the scan.
    at: i64,
    range: &'a KeyRange,
    /// Opened by the first run, because most scans have none.
    heads: Option<R::Cursor<'a>>,
}

impl<'a, R: Reader> LargeRuns<'a, R> {
    pub(super) fn new(reader: &'a R, tenant: TenantId, at: i64, range: &'a KeyRange) -> Self {
        LargeRuns { reader, tenant, at, range, heads: None }
    }

    /// Visits the keys after `visited_key`, while their values are large and have not changed since
    /// the scan's revision. Returns the row of `kv` from which the scan goes on, or `None` if the
    /// scan has ended.
    pub(super) fn visit_after(&mut self, visited_key: &[u8], visit: &mut Visit<'_>) -> Result<Option<Vec<u8>>, Fault> {
        let LargeRuns { reader, tenant, at, .. } = *self;
        let heads = self.heads_after(visited_key)?;
        let mut group = Group::new(reader);
        let mut next_row = None;

        while let Some((row, stored)) = heads.entry() {
            let key = head::user_key(row);
            let newest = Head::decode(stored)?;

            let has_changed = newest.at.main > at;
            let is_small = !newest.tombstone && newest.size_bytes < LARGE_VALUE_BYTES;
            if has_changed || is_small {
                let mut row = version::user_prefix(tenant, key);
                version::push_newest_at(&mut row, at);
                next_row = Some(row);
                break;
            }

            if !newest.tombstone {
                group.add(version::encode(tenant, key, newest.at, false), newest.size_bytes);
            }
            if group.is_full() && group.visit(visit)?.is_break() {
                return Ok(None);
            }
            heads.advance()?;
        }

        let goes_on = group.visit(visit)?.is_continue();
        Ok(if goes_on { next_row } else { None })
    }

    /// Returns the cursor on `head`, at the first key after this one.
    fn heads_after(&mut self, key: &[u8]) -> Result<&mut R::Cursor<'a>, Fault> {
        let mut from = head::encode_key(self.tenant, key);
        from.push(0);

        let heads = match self.heads.take() {
            Some(mut heads) => {
                heads.seek(&from)?;
                heads
            }
            None => self.reader.cursor(Family::Head, &from, &head::bounds(self.tenant, self.range).upper)?,
        };
        Ok(self.heads.insert(heads))
    }
}

/// Rows of `kv` that are read together.
struct Group<'a, R> {
    reader: &'a R,
    rows: Vec<Vec<u8>>,
    bytes: u64,
    /// It doubles with each group, so that a short page reads few values beyond its limit.
    rows_max: usize,
}

impl<'a, R: Reader> Group<'a, R> {
    fn new(reader: &'a R) -> Self {
        Group { reader, rows: Vec::new(), bytes: 0, rows_max: 1 }
    }

    fn add(&mut self, row: Vec<u8>, bytes: u64) {
        self.rows.push(row);
        self.bytes += bytes;
    }

    fn is_full(&self) -> bool {
        self.rows.len() >= self.rows_max || self.bytes >= GROUP_BYTES
    }

    /// Reads and visits the rows. The group is then empty.
    fn visit(&mut self, visit: &mut Visit<'_>) -> Result<ControlFlow<()>, Fault> {
        let rows = std::mem::take(&mut self.rows);
        self.bytes = 0;
        self.rows_max = GROUP_ROWS_MAX.min(2 * self.rows_max);
        if rows.is_empty() {
            return Ok(ControlFlow::Continue(()));
        }

        for (row, stored) in rows.iter().zip(self.reader.get_sorted(Family::Kv, &rows)?) {
            let corrupt = |what| Fault::Corrupt { what, key: row.clone() };
            let found = version::decode(row).ok_or_else(|| corrupt("version key"))?;
            let stored = stored.ok_or_else(|| corrupt("missing version"))?;
            if visit(found, stored.as_ref())?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}
