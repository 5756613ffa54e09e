//! Which of a list's large values enter the engine's cache.
//!
//! A list that is larger than the cache would evict the blocks of all tenants, and each of its own
//! values before the next list reads that value. Filling the cache is also a seventh of such a
//! list's CPU. So only an eighth of the reads fill it. A list that is repeated still ends up in the
//! cache, as far as it fits.

use std::sync::atomic::{AtomicU64, Ordering};

/// 2⁶⁴ divided by the golden ratio. Its multiples spread evenly, and have no period that a
/// repeated list could match.
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

#[derive(Default)]
pub(super) struct Admission {
    reads: AtomicU64,
}

impl Admission {
    /// Counts a read, and returns whether that read fills the cache.
    pub(super) fn admits_next(&self) -> bool {
        let number = self.reads.fetch_add(1, Ordering::Relaxed);
        number.wrapping_mul(SPREAD) < u64::MAX / 8
    }
}
