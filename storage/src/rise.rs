//! Internal. The revision with which a tenant goes on after it has gone back in time.
//!
//! Clients may know revisions of which no backup has a trace, also those of earlier restores. Only
//! the clock is sure to have passed all of them. So a tenant rises to the clock's revision, which
//! grows faster than a tenant can write.

use crate::limits::ARRIVING_REVISION_MAX;

/// The beginning of 2026, when the clock's revision was 0.
const EPOCH_MS: i64 = 1_767_225_600_000;

/// The clock's revision stops growing after a century. So a wrong clock cannot use the revisions
/// up, and programs that read them as floating-point numbers stay exact.
const SPAN_MS: i64 = 100 * 365 * 86_400_000;

const REVISIONS_PER_MS: i64 = 100;

/// The least that a tenant gains that is ahead of the clock.
pub const RISE_BEYOND_THE_CLOCK: u32 = 1_000_000_000;

pub fn clock_revision(now_ms: i64) -> i64 {
    REVISIONS_PER_MS * now_ms.saturating_sub(EPOCH_MS).clamp(0, SPAN_MS)
}

/// Returns the new revision of a tenant, given the highest one that it is known to have had.
pub fn raised_revision(known: i64, now_ms: i64) -> i64 {
    // A client that has read everything watches from the next revision, which must be compacted.
    if clock_revision(now_ms) > known.saturating_add(1) {
        return clock_revision(now_ms);
    }

    // This rise grows with the clock too, so that two restores of one state differ.
    let rise = i64::from(RISE_BEYOND_THE_CLOCK) + clock_revision(now_ms);
    known.saturating_add(rise).min(ARRIVING_REVISION_MAX).max(known)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;

    proptest! {
        #[test]
        fn no_sequence_of_restores_gives_a_revision_out_twice(
            restores in prop::collection::vec((any::<Index>(), 1..100_000_000_i64, 0..REVISIONS_PER_MS - 1), 1..20),
        ) {
            let (mut now_ms, mut backups) = (EPOCH_MS + 86_400_000, vec![1, 5_000_000]);
            for (chosen, served_ms, writes_per_ms) in restores {
                let first = raised_revision(*chosen.get(&backups), now_ms);
                prop_assert!(backups.iter().all(|seen| first > seen + 1));
                backups.extend([first, first + served_ms * writes_per_ms]);
                now_ms += served_ms;
            }
        }
    }

    #[test]
    fn two_restores_of_a_tenant_that_is_ahead_of_the_clock_differ() {
        assert!(raised_revision(1 << 50, EPOCH_MS + 2_000) > raised_revision(1 << 50, EPOCH_MS + 1_000) + 50_000);
    }

    #[test]
    fn a_wrong_clock_neither_lowers_revisions_nor_uses_them_up() {
        assert_eq!(raised_revision(7, i64::MIN), 1_000_000_007);
        assert!(raised_revision(7, i64::MAX) < 1 << 53);
        assert_eq!(raised_revision(ARRIVING_REVISION_MAX + 5, 0), ARRIVING_REVISION_MAX + 5);
    }
}
