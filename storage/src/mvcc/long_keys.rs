//! The count of the long keys in a tenant's history.
//!
//! The engine keeps whole keys in the indexes of its files, and holds several copies of an index
//! while it writes a file. So long keys take memory in the background, where no command can be
//! blamed. A few long keys do no harm, so the bound is on their sum.
//!
//! What must hold: a key of usual length costs no read here. A cell below cluster version 9 neither
//! reads nor writes the count, so the count lacks what happened at such a time.

use super::overlay::Overlay;
use crate::codec::{Decoder, Encoder};
use crate::engine::{Family, Reader};
use crate::error::Fault;
use crate::key::lease::long_keys_key;
use crate::limits::{LONG_KEY_BYTES_MAX, LONG_KEYS_BYTES_MAX, USUAL_KEY_BYTES_MAX};
use crate::rules::Rules;
use crate::types::TenantId;

/// One version of a long key, with the count of its tenant.
pub(super) struct LongKey {
    tenant: TenantId,
    own_bytes: u64,
    counted_bytes: u64,
}

impl LongKey {
    /// Returns `None` for a key that does not count.
    pub(super) fn of(reader: &impl Reader, tenant: TenantId, key: &[u8], rules: Rules) -> Result<Option<Self>, Fault> {
        if key.len() <= USUAL_KEY_BYTES_MAX || !rules.are_contained() {
            return Ok(None);
        }

        let counted_bytes = match reader.get(Family::Lease, &long_keys_key(tenant))? {
            Some(stored) => Decoder::new(stored, "count of long keys").varint()?,
            None => 0,
        };
        Ok(Some(LongKey { tenant, own_bytes: (key.len() - USUAL_KEY_BYTES_MAX) as u64, counted_bytes }))
    }

    pub(super) fn is_too_much(&self) -> bool {
        self.own_bytes > LONG_KEY_BYTES_MAX || self.counted_bytes.saturating_add(self.own_bytes) > LONG_KEYS_BYTES_MAX
    }

    pub(super) fn add(self, overlay: &mut Overlay<impl Reader>) {
        self.store(overlay, self.counted_bytes.saturating_add(self.own_bytes));
    }

    pub(super) fn remove(self, overlay: &mut Overlay<impl Reader>) {
        self.store(overlay, self.counted_bytes.saturating_sub(self.own_bytes));
    }

    fn store(&self, overlay: &mut Overlay<impl Reader>, bytes: u64) {
        let mut row = Encoder::with_capacity(10);
        row.varint(bytes);
        overlay.put(Family::Lease, long_keys_key(self.tenant), row.finish());
    }
}
