//! The tasks that begin a [purge](crate::member::purge) every day, and that finish purges which had
//! to leave the raft log.
//!
//! What must hold: a purge begins within a day of the last one's beginning. That time is on disk,
//! so restarts neither put the next purge off nor repeat the last one.

use std::sync::Weak;
use std::time::{Duration, SystemTime};

use tenure_storage::Pace;
use tokio::time::{Instant, sleep};

use super::member_turns::next_turn;
use crate::member::inner::Inner;

/// Time after which a purge is due, and its longest wait for a turn. Together they are within a
/// day.
const PERIOD: Duration = Duration::from_secs(20 * 3_600);
const TURN_WAIT_MAX: Duration = Duration::from_secs(3 * 3_600);

/// Time from the start to the first purge of a data directory. An upgrade is over by then.
const FIRST: Duration = Duration::from_secs(3_600);

const LOOK_PERIOD: Duration = Duration::from_secs(10);
const LOG_PAUSE: Duration = Duration::from_secs(30);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(10 * 60);

pub(crate) async fn purge_daily(cell: Weak<Inner>) {
    let started = Instant::now();
    let is_due = |member: &Inner| {
        let last_began = member.unfinished_purge.lock().or(member.data_dir.purged_at());
        is_due(last_began, SystemTime::now(), started.elapsed())
    };
    while let Some(turn) = next_turn(&cell, LOOK_PERIOD, TURN_WAIT_MAX, is_due).await {
        let Some(member) = cell.upgrade() else { return };
        let purge = member.prepare_purge(Pace::Quiet).await;
        drop(member);

        // The purge says itself why it has failed.
        let purged = tenure_tasks::spawn_blocking("purge", purge).await;
        drop(turn);
        if !matches!(purged, Ok(Ok(Ok(())))) {
            sleep(PAUSE_AFTER_FAILURE).await;
        }
    }
}

/// Repeats the purge of the log alone, while a purge lacks only that.
pub(crate) async fn finish_purges(cell: Weak<Inner>) {
    loop {
        sleep(LOG_PAUSE).await;
        let Some(member) = cell.upgrade() else { return };
        let Some(began) = *member.unfinished_purge.lock() else { continue };

        if member.purge_log().await {
            let finish = move |member: &Inner| {
                member.finish_purge(began);
                Ok(())
            };
            // Fails only if the member stops.
            let _ = member.on_own_disk(finish).await;
        }
    }
}

fn is_due(purged_at: Option<SystemTime>, now: SystemTime, uptime: Duration) -> bool {
    match purged_at.map(|at| now.duration_since(at)) {
        Some(Ok(age)) => age >= PERIOD,
        // A time in the future is that of a wrong clock.
        Some(Err(_)) | None => uptime >= FIRST,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_purge_is_due_by_the_time_of_the_last_one_and_not_by_restarts() {
        let now = SystemTime::now();
        assert!(!is_due(Some(now - PERIOD / 2), now, 2 * FIRST));
        assert!(is_due(Some(now - PERIOD), now, Duration::ZERO));
        for unknown in [None, Some(now + PERIOD)] {
            assert_eq!([FIRST / 2, FIRST].map(|uptime| is_due(unknown, now, uptime)), [false, true]);
        }
    }
}
