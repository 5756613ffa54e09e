//! What a member logs once at its start, because only the host can act on it.

use tenure_cell::Cell;
use tenure_etcd_shim::builder::embedded::InProcess;
use tenure_storage::Rules;

/// Logs that the version could be raised. A cell that is too old to be held rises by itself.
pub(crate) fn say_if_held(cell: &Cell) {
    let rules = cell.store().rules();
    if rules.have_timelines() && rules < Rules::NEWEST {
        tracing::info!(
            current = rules.number(),
            newest = Rules::NEWEST.number(),
            "the store keeps its cluster version, so that the former program can come back: once you will not roll \
             back, call Tenure::raise_cluster_version"
        );
    }
}

/// A store whose directory is lost starts empty, and looks healthy.
pub(crate) async fn warn_of_other_backups(services: InProcess) {
    // The backup's own task reports a store that does not answer.
    let folders = services.other_backup_folders().await.unwrap_or_default();
    if !folders.is_empty() {
        tracing::warn!(
            ?folders,
            "this store is new and empty, but its backup's location has the backup of another one: if this store \
             replaces a lost one, call Tenure::restore_cell before the first write"
        );
    }
}
