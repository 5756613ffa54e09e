//! Reclaim of versions that no read can reach after a compaction, in bounded steps.
//!
//! `Compact(C)` only moves the compact revision. Each reclaim step then walks `rev` from where the
//! last one stopped:
//!
//! - The row of a change at or below C names the version that it replaced. That version is removed,
//!   with its rows in three families.
//! - A tombstone below C is removed itself, and its head with it, unless the key exists again. A
//!   tombstone exactly at C stays, because a watch may still start there. The next compaction
//!   begins at C again and removes it.
//!
//! So the newest version at or below C of every key that existed at C stays, with its row in `rev`.
//! Walking a row twice has no further effect. The steps are commands, so that counters stay equal
//! on all members.

use crate::engine::{Cursor, Family, Reader};
use crate::error::Fault;
use crate::key::head::Head;
use crate::key::meta::TenantRow;
use crate::key::{head, rev, version};
use crate::limits::RECLAIM_KEY_BYTES_MAX;
use crate::mvcc::long_keys::LongKey;
use crate::mvcc::overlay::Overlay;
use crate::rules::Rules;
use crate::types::{Revision, TenantId};

/// Runs one step, which leaves the changes after `until` alone. Returns true if another step has
/// rows to visit.
pub(crate) fn reclaim<R: Reader>(
    overlay: &mut Overlay<R>,
    tenant: TenantId,
    row: &mut TenantRow,
    until: i64,
    rows_max: u32,
    rules: Rules,
) -> Result<bool, Fault> {
    if row.reclaimed_revision == row.compact_revision {
        return Ok(false);
    }
    let key_bytes_max = if rules.are_contained() { RECLAIM_KEY_BYTES_MAX } else { usize::MAX };
    let is_full = |rows, key_bytes| rows == rows_max as usize || key_bytes >= key_bytes_max;
    let rows = read_rows(overlay, tenant, row, until, is_full)?;
    let more = rows_max > 0 && is_full(rows.len(), rows.iter().map(|(_, change)| change.user_key.len()).sum());
    for (at, change) in &rows {
        if let Some(previous) = change.previous {
            remove_version(overlay, tenant, row, previous, rules)?;
        }
        if change.tombstone && at.main < row.compact_revision {
            remove_version(overlay, tenant, row, *at, rules)?;
        }
        row.reclaim_cursor = Revision { main: at.main, sub: at.sub + 1 };
    }
    if !more && until >= row.compact_revision {
        row.reclaimed_revision = row.compact_revision;
        row.reclaim_cursor = Revision { main: row.compact_revision.max(0), sub: 0 };
    }
    Ok(more)
}

fn read_rows<R: Reader>(
    overlay: &Overlay<R>,
    tenant: TenantId,
    row: &TenantRow,
    until: i64,
    is_full: impl Fn(usize, usize) -> bool,
) -> Result<Vec<(Revision, rev::Row)>, Fault> {
    let bounds = rev::bounds_from(tenant, row.reclaim_cursor);
    let mut cursor = overlay.cursor(Family::Rev, &bounds.lower, &bounds.upper)?;
    let (mut rows, mut key_bytes) = (Vec::new(), 0);
    while let Some((key, value)) = cursor.entry() {
        let at = rev::decode_key(key)?;
        if at.main > row.compact_revision.min(until) || is_full(rows.len(), key_bytes) {
            break;
        }
        let change = rev::Row::decode(bytes::Bytes::copy_from_slice(value))?;
        key_bytes += change.user_key.len();
        rows.push((at, change));
        cursor.advance()?;
    }
    Ok(rows)
}

/// Removes the rows of one version, if it still exists.
fn remove_version<R: Reader>(
    overlay: &mut Overlay<R>,
    tenant: TenantId,
    row: &mut TenantRow,
    at: Revision,
    rules: Rules,
) -> Result<(), Fault> {
    assert!(at.main <= row.compact_revision, "only compacted history is reclaimed");
    let rev_key = rev::encode_key(tenant, at);
    let Some(stored) = overlay.get(Family::Rev, &rev_key)? else { return Ok(()) };
    let change = rev::Row::decode(stored)?;
    overlay.delete(Family::Rev, rev_key);
    overlay.delete(Family::Kv, version::encode(tenant, &change.user_key, at, change.tombstone));
    overlay.note_removed(version::folder(tenant, &change.user_key), change.size_bytes);
    row.usage.versions -= 1;
    row.usage.total_bytes -= change.size_bytes;
    if !change.tombstone
        && let Some(long_key) = LongKey::of(overlay, tenant, &change.user_key, rules)?
    {
        long_key.remove(overlay);
    }

    let head_key = head::encode_key(tenant, &change.user_key);
    if change.tombstone
        && let Some(newest) = overlay.get(Family::Head, &head_key)?
        && Head::decode(newest)?.at == at
    {
        overlay.delete(Family::Head, head_key);
    }
    Ok(())
}
