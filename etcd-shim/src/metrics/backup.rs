//! Metrics of the cell's backup, and of tenants that are being restored.

use std::fmt::Write as _;
use std::sync::Arc;

use tenure_archive::going_back::{BEHIND_BACKUP_LABEL, LostWrites};
use tenure_cell::archive::Archiving;
use tenure_cell::{Cell, now_ms};

use crate::metrics::text::{family, metric_table};

/// Appends the metrics. Those of the backup are there if the cell keeps one, and those of its state
/// only at the member that writes it.
pub(super) fn render(out: &mut String, cell: &Cell, archiving: Option<&Arc<Archiving>>) {
    if let Some(archiving) = archiving {
        of_backup(out, archiving);
        metric_table! {
            out,
            gauge "tenure_backup_ahead_timestamp_seconds" = ahead_until_seconds(cell),
                "The moment up to which the backup has writes that the cell has lost, in seconds since 1970; 0 if it has none";
        }
    }

    const ARRIVED: &str = "tenure_restored_bytes";
    family(out, ARRIVED, "gauge", "Bytes written so far of a tenant that is being restored, copied or moved here");
    for arrival in cell.arrivals() {
        let _ = writeln!(out, "{ARRIVED}{{tenant=\"{}\"}} {}", arrival.name, arrival.usage.total_bytes);
    }
}

fn ahead_until_seconds(cell: &Cell) -> i64 {
    let profiles = cell.tenant_names().into_iter().filter_map(|name| Some(cell.tenant(&name)?.profile()));
    let served = profiles.filter(|profile| !profile.has_left());
    let lost = served.filter_map(|profile| LostWrites::of_label(profile.labels.get(BEHIND_BACKUP_LABEL)?));
    lost.map(|lost| lost.seconds).max().unwrap_or(0)
}

fn of_backup(out: &mut String, archiving: &Archiving) {
    let progress = archiving.progress();
    if progress.is_writing {
        metric_table! {
            out,
            gauge "tenure_backup_behind_seconds" = archiving.behind_seconds(now_ms() / 1_000),
                "Seconds for which the oldest write has waited that is not in the backup";
            gauge "tenure_backup_uncopied_tenants" = progress.uncopied_tenants,
                "Tenants that cannot be restored from the backup, because they wait for a copy";
            gauge "tenure_backup_deletions_refused" = u8::from(archiving.are_deletions_refused()),
                "1 if the backup's store has refused the last attempt to delete expired objects";
            gauge "tenure_backup_healthy" = u8::from(progress.error.is_none()),
                "1 unless the last attempt to write or check the backup failed, or its store has lost what a restore needs";
        }
    }

    metric_table! {
        out,
        counter "tenure_backup_failures_total" = progress.failures,
            "Attempts of this member to write the backup that failed";
        counter "tenure_backup_losses_total" = archiving.losses(),
            "Times that this member had to copy a tenant because the store had lost or damaged an object";
        counter "tenure_backup_objects_total" = progress.objects,
            "Objects that this member has written to the backup";
        counter "tenure_backup_written_bytes_total" = progress.bytes,
            "Bytes that this member has written to the backup";
    }
}
