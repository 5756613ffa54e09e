//! The task that watches the free space of the disk, and moves leadership away from a full one.
//!
//! The rules are in [`disk`].

use std::sync::{Arc, Weak};

use tenure_storage::Engine as _;
use tokio::time::{Instant, sleep};

use crate::member::disk;
use crate::member::inner::Inner;

/// Reads the free space regularly. If the disk is full and this member leads, it hands leadership
/// over.
pub(crate) async fn watch_disk(cell: Weak<Inner>) {
    // If all disks are full, the next leader hands leadership on as well. The pause between two
    // attempts grows, because a leader has to lead for a while: otherwise no lease ends, and data
    // that could free space stays.
    let mut handed_over: Option<Instant> = None;
    let mut pause = disk::HAND_OVER_PERIOD;
    while let Some(period) = cell.upgrade().map(|cell| cell.disk.look_period()) {
        sleep(period).await;
        let Some(cell) = cell.upgrade() else { return };

        look(&cell).await;
        cell.full_members.judge(&cell.raft.voters(), std::time::Instant::now());
        // A disk that stays near its reserve is full every now and then.
        if cell.disk.spare_bytes() > cell.disk.reserve_bytes() / 4 {
            handed_over = None;
            pause = disk::HAND_OVER_PERIOD;
        }
        if !cell.disk.is_full() {
            continue;
        }

        let status = cell.raft.status();
        let is_due = handed_over.is_none_or(|before| before.elapsed() >= pause);
        if status.is_leader && status.voters > 1 && is_due {
            if handed_over.is_some() {
                pause = (2 * pause).min(disk::HAND_OVER_PERIOD_MAX);
            }
            handed_over = Some(Instant::now());
            cell.raft.transfer_leadership(0);
        }
    }
}

async fn look(cell: &Arc<Inner>) {
    let cell = Arc::clone(cell);
    let compacting = Arc::clone(&cell.compacting).read_owned().await;
    let looked = tenure_tasks::spawn_blocking("disk", move || {
        cell.disk.look_with(cell.store.engine());
        cell.raft.allow_appends(cell.disk.allowed_append_bytes());
        cell.raft.note_sizes(cell.store.engine().disk_bytes(), cell.disk.spare_bytes());
        cell.peers.keep_free(cell.disk.snapshot_kept_bytes());

        let pinned_bytes = cell.store.engine().backlog().pinned_bytes;
        if cell.disk.needs_pinned(pinned_bytes) && cell.raft.withdraw_snapshot() {
            tracing::warn!(pinned_bytes, "withdraw a raft snapshot, because the disk needs the room of its files");
        }

        drop(cell);
        drop(compacting);
    });
    // The runtime is ending, or the supervisor has the panic.
    let _ = looked.await;
}
