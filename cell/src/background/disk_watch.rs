//! The task that watches the free space of the disk, and moves leadership away from a full one.
//!
//! The rules are in [`disk`].

use std::sync::{Arc, Weak};

use tokio::time::{Instant, sleep, sleep_until};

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
    while wait_for_look(&cell).await.is_some() {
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

/// Waits until the next look is due. A member that catches up writes as fast as its disk allows. So
/// the room for its log is read much more often meanwhile, if little is left.
async fn wait_for_look(cell: &Weak<Inner>) -> Option<()> {
    let due = Instant::now() + cell.upgrade()?.disk.look_period();
    while cell.upgrade()?.disk.is_log_short() && Instant::now() + disk::LOG_LOOK_PERIOD < due {
        sleep(disk::LOG_LOOK_PERIOD).await;
        let cell = cell.upgrade()?;
        cell.disk.look_for_log(cell.store.engine());
    }

    sleep_until(due).await;
    Some(())
}

async fn look(cell: &Arc<Inner>) {
    let cell = Arc::clone(cell);
    let compacting = Arc::clone(&cell.compacting).read_owned().await;
    let looked = tenure_tasks::spawn_blocking("disk", move || {
        cell.disk.look_with(cell.store.engine());
        cell.peers.keep_free(cell.disk.snapshot_kept_bytes());
        drop(cell);
        drop(compacting);
    });
    // The runtime is ending, or the supervisor has the panic.
    let _ = looked.await;
}
