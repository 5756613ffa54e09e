//! Tells whether a tenant other than a given one did something lately.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tenure_storage::TenantId;

/// The last two tenants that did something, each with its time. One of them is not the tenant that
/// asks. Threads note without a lock, so an answer can be wrong until the next note.
#[derive(Debug)]
pub(super) struct LastActive {
    started: Instant,
    last: AtomicU64,
    other: AtomicU64,
}

/// A tenant and a time, which fit into one atomic number.
#[derive(Clone, Copy)]
struct Note {
    tenant: TenantId,
    /// Milliseconds that wrap after 49 days. 0: there is no note.
    at_ms: u32,
}

impl Note {
    #[expect(clippy::cast_possible_truncation, reason = "each half has 32 bits")]
    fn unpack(packed: u64) -> Note {
        Note { tenant: TenantId((packed >> 32) as u32), at_ms: packed as u32 }
    }

    fn pack(self) -> u64 {
        u64::from(self.tenant.0) << 32 | u64::from(self.at_ms)
    }
}

impl Default for LastActive {
    fn default() -> Self {
        LastActive { started: Instant::now(), last: AtomicU64::new(0), other: AtomicU64::new(0) }
    }
}

impl LastActive {
    pub(super) fn note(&self, tenant: TenantId, now: Instant) {
        let note = Note { tenant, at_ms: self.ms(now) };
        // Two writes in a millisecond are enough, however many tenants are active.
        let is_known = self.last.load(Ordering::Relaxed) == note.pack();
        if is_known || Note::unpack(self.other.load(Ordering::Relaxed)).at_ms == note.at_ms {
            return;
        }

        let before = self.last.swap(note.pack(), Ordering::Relaxed);
        if Note::unpack(before).tenant != tenant {
            self.other.store(before, Ordering::Relaxed);
        }
    }

    /// Returns whether another tenant than this one was noted at most `time` ago.
    pub(super) fn has_other_than(&self, tenant: TenantId, time: Duration, now: Instant) -> bool {
        let last = Note::unpack(self.last.load(Ordering::Relaxed));
        let note = if last.tenant == tenant { Note::unpack(self.other.load(Ordering::Relaxed)) } else { last };
        if note.at_ms == 0 || note.tenant == tenant {
            return false;
        }

        // Another thread may have noted a time that is a little later than `now`.
        let age_ms = self.ms(now).wrapping_sub(note.at_ms).cast_signed().unsigned_abs();
        Duration::from_millis(age_ms.into()) <= time
    }

    #[expect(clippy::cast_possible_truncation, reason = "the time wraps")]
    fn ms(&self, now: Instant) -> u32 {
        (now.saturating_duration_since(self.started).as_millis() as u32).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_tenant_sees_every_other_one_and_never_itself() {
        for other in [0, 2, 17, 33, 1 << 16 | 1, u32::MAX].map(TenantId) {
            let active = LastActive::default();
            let (own, start) = (TenantId(1), active.started);
            active.note(own, start);
            assert!(!active.has_other_than(own, SECOND, start));

            active.note(other, start + SECOND);
            active.note(own, start + SECOND);
            active.note(own, start + 2 * SECOND);
            assert!(active.has_other_than(own, SECOND, start + 2 * SECOND), "{other}");
            assert!(!active.has_other_than(own, SECOND, start + 3 * SECOND));
            assert!(active.has_other_than(other, SECOND, start + 3 * SECOND));
        }
    }
}
