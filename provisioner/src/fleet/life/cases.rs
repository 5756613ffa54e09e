//! The parts of the cases in this module's tests. Their times are hours of the first day.

use tenure_admin_api::v1 as api;
use tenure_archive::summary::{FolderSummary, Stay, StayEnd};

use super::evidence::CellEvidence;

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

/// Returns a folder without stays.
pub(super) fn folder(name: &str, former: &[&str], [oldest_hour, until_hour]: [i64; 2]) -> FolderSummary {
    FolderSummary {
        name: name.to_string(),
        former_folders: former.iter().map(ToString::to_string).collect(),
        oldest_seconds: oldest_hour * HOUR,
        until_seconds: until_hour * HOUR,
        ..FolderSummary::default()
    }
}

/// Returns a folder that has only this stay, and the same times.
pub(super) fn folder_with(name: &str, stay: Stay) -> FolderSummary {
    FolderSummary {
        name: name.to_string(),
        oldest_seconds: stay.since_seconds,
        until_seconds: stay.until_seconds,
        stays: vec![stay],
        ..FolderSummary::default()
    }
}

/// Returns a running cell that writes the folder of its own name.
pub(super) fn cell(name: &str, tenants: Vec<api::Tenant>) -> CellEvidence {
    CellEvidence { name: name.to_string(), folder: Some(name.to_string()), tenants, ..CellEvidence::default() }
}

/// Returns acme as a running cell serves it.
pub(super) fn acme() -> api::Tenant {
    let lineage = api::Lineage { uid: "1".to_string(), timeline: "1".to_string(), ..Default::default() };
    api::Tenant { name: "acme".to_string(), lineage: Some(lineage), ..Default::default() }
}
