//! The parts of the cases in this module's tests. Their times are hours of the first day.

use tenure_archive::summary::{Stay, StayEnd};

pub(super) const HOUR: i64 = 60 * 60;

/// Returns a stay of acme on its first timeline.
pub(super) fn stay(end: StayEnd, [since_hour, until_hour]: [i64; 2], revision: i64) -> Stay {
    Stay {
        name: "acme".to_string(),
        uid: "1".to_string(),
        end: end.into(),
        since_seconds: since_hour * HOUR,
        until_seconds: until_hour * HOUR,
        revision,
        timeline: 1,
        ..Stay::default()
    }
}

/// Returns a stay that was restored from the first timeline, which was at revision 5 at that hour.
pub(super) fn restored(end: StayEnd, hours: [i64; 2], as_of_hour: i64) -> Stay {
    Stay { timeline: 2, parent: 1, fork_revision: 5, restored_seconds: as_of_hour * HOUR, ..stay(end, hours, 1_000) }
}
