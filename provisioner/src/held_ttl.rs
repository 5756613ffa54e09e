//! The TTLs of a mirror's etcd, in which no lease may expire.
//!
//! Each lease there is *held*: its TTL is the tenant's plus more than a century. So the etcd alone
//! knows the true TTL, and so does each copy of the etcd.

/// What holding adds to a TTL. etcd takes TTLs of up to 9,000,000,000 s.
const HELD_SECONDS: i64 = 4_000_000_000;

/// The longest TTL that a copy gets back: three years. Programs choose 2^32 - 1 s for a lease that
/// never ends, and such a lease only looks held.
const COPIED_SECONDS_MAX: i64 = 100_000_000;

pub(crate) fn held(ttl_seconds: i64) -> i64 {
    HELD_SECONDS + ttl_seconds.clamp(1, HELD_SECONDS - 1)
}

pub(crate) fn is_held(ttl_seconds: i64) -> bool {
    ttl_seconds > HELD_SECONDS
}

/// Returns the true TTL of a lease of a mirror's etcd, held or not.
pub(crate) fn released(ttl_seconds: i64) -> i64 {
    if is_held(ttl_seconds) { ttl_seconds - HELD_SECONDS } else { ttl_seconds }
}

/// Returns the TTL that a lease gets in a copy of any etcd, which may be a mirror's. The mirror's
/// own leases then have one second, and no keys.
pub(crate) fn in_copy(ttl_seconds: i64) -> i64 {
    let true_seconds = released(ttl_seconds);
    if true_seconds <= COPIED_SECONDS_MAX { true_seconds } else { ttl_seconds }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_held_lease_is_one_that_etcd_grants_and_keeps_its_ttl() {
        for ttl_seconds in [1, 15, 3_600, HELD_SECONDS - 1] {
            assert!(is_held(held(ttl_seconds)) && !is_held(ttl_seconds));
            assert_eq!(released(held(ttl_seconds)), ttl_seconds);
        }
        assert!(held(9_000_000_000) <= 9_000_000_000);
        assert!(!is_held(released(held(9_000_000_000))));
    }

    #[test]
    fn a_copy_changes_no_ttl_that_a_program_would_choose() {
        assert_eq!(in_copy(held(600)), 600);
        for ttl_seconds in [0, 600, i32::MAX.into(), HELD_SECONDS, u32::MAX.into(), 5_000_000_000, 9_000_000_000] {
            assert_eq!(in_copy(ttl_seconds), ttl_seconds);
        }
    }
}
