//! The task that watches the free space of the disk, and moves leadership away from a full one.
//!
//! The rules are in [`disk`].

use std::sync::Weak;

use tokio::time::Instant;

use crate::member::disk;
use crate::member::inner::Inner;

/// Reads the free space regularly. If the disk is full and this member leads, it hands leadership
/// over.
pub(crate) async fn watch_disk(cell: Weak<Inner>) {
    let mut look = tokio::time::interval(disk::LOOK_PERIOD);
    look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    // If all disks are full, the next leader hands leadership on as well. The pause between two
    // attempts grows, because a leader has to lead for a while: otherwise no lease ends, and data
    // that could free space stays.
    let mut handed_over: Option<Instant> = None;
    let mut pause = disk::HAND_OVER_PERIOD;
    loop {
        look.tick().await;
        let Some(cell) = cell.upgrade() else { return };

        cell.disk.look();
        if !cell.disk.is_full() {
            handed_over = None;
            pause = disk::HAND_OVER_PERIOD;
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
