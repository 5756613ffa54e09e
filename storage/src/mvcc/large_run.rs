//! The part of a scan that reads large values, one after the other.
//!
//! A step in `kv` would load each older version of a large value, and a seek searches every file
//! of level 0. The rows of `head` name the one version that is wanted. A read by that full key
//! costs less than either, because filters spare it most files.
//!
//! What must hold: a run visits the same keys with the same bytes as a walk of `kv` would.

use std::ops::ControlFlow;

use crate::engine::{Cursor, Family, LARGE_VALUE_BYTES, Reader};
use crate::error::Fault;
use crate::key::head::{self, Head};
use crate::key::version::{self, VersionKey};
use crate::types::{KeyRange, TenantId};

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
        let (reader, tenant, at) = (self.reader, self.tenant, self.at);
        let heads = self.heads_after(visited_key)?;

        while let Some((row, stored)) = heads.entry() {
            let key = head::user_key(row);
            let newest = Head::decode(stored)?;

            let has_changed = newest.at.main > at;
            let is_small = !newest.tombstone && newest.size_bytes < LARGE_VALUE_BYTES;
            if has_changed || is_small {
                let mut next_row = version::user_prefix(tenant, key);
                version::push_newest_at(&mut next_row, at);
                return Ok(Some(next_row));
            }

            if !newest.tombstone {
                let row = version::encode(tenant, key, newest.at, false);
                if visit_row(reader, row, visit)?.is_break() {
                    return Ok(None);
                }
            }
            heads.advance()?;
        }
        Ok(None)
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

fn visit_row<R: Reader>(reader: &R, row: Vec<u8>, visit: &mut Visit<'_>) -> Result<ControlFlow<()>, Fault> {
    let found = version::decode(&row).ok_or_else(|| Fault::Corrupt { what: "version key", key: row.clone() })?;

    match reader.lend(Family::Kv, &row, |stored| visit(found, stored))? {
        Some(visited) => visited,
        None => Err(Fault::Corrupt { what: "missing version", key: row }),
    }
}
