//! The log lines of calls that wait without a time limit.

use std::pin::pin;
use std::time::Duration;

use tenure_cell::Cell;
use tokio::time::timeout;

/// Time until the first line, and between the later ones.
const FIRST_LINE_AFTER: Duration = Duration::from_secs(10);
const LINE_PERIOD: Duration = Duration::from_secs(60);

/// Calls `say` from time to time, until `wait` ends.
pub(crate) async fn saying_why<T>(wait: impl Future<Output = T>, say: impl Fn()) -> T {
    let mut wait = pin!(wait);
    let mut pause = FIRST_LINE_AFTER;
    loop {
        if let Ok(done) = timeout(pause, &mut wait).await {
            return done;
        }
        say();
        pause = LINE_PERIOD;
    }
}

/// Says what a member waits for that has opened its data. The text follows the member's name.
pub(crate) fn of_start(cell: &Cell) -> String {
    if let Some(blockage) = cell.blockage() {
        return blockage.to_string();
    }
    let status = cell.raft_status();
    if status.applied_index < status.commit_index {
        return format!("has applied {} of {} entries of the log", status.applied_index, status.commit_index);
    }
    if status.leader_id != 0 {
        return "has a leader, and waits for its copy of the data, for its vote or for the backup's store".to_string();
    }

    let reasons = Vec::from_iter(cell.peer_stats().iter().filter_map(|(_, stats)| stats.unreachable_reason()));
    format!(
        "waits for a majority [{}]: start the other members, or see Builder::force_new_cell if they are gone for good",
        reasons.join("; ")
    )
}
