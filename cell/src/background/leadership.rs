//! The task that follows leadership for the lessor, because leases expire only while this member
//! leads.

use std::sync::Weak;

use tenure_raft_server as raft;
use tokio::sync::watch;

use crate::error::CellError;
use crate::member::inner::Inner;
use crate::member::lessor;

/// Notifies the lessor when this member begins to lead and has applied everything of earlier terms,
/// and again when it stops leading.
pub(crate) async fn follow_leadership(cell: Weak<Inner>, mut leadership: watch::Receiver<raft::Leadership>) {
    let mut led_term = None;
    loop {
        let now = *leadership.borrow_and_update();
        let leads_term = if now.is_leader { Some(now.term) } else { None };
        if leads_term != led_term {
            let Some(cell) = cell.upgrade() else { return };
            match leads_term {
                // Only applied leases can expire, so this waits until everything of earlier terms
                // is applied.
                Some(term) => match cell.read_barrier().await {
                    Ok(()) => {
                        tracing::info!(term, "lead");
                        cell.lessor.promote(term);
                    }
                    Err(CellError::Stopped) => return,
                    // This member does not lead any more, or is too busy to find out. Check again.
                    Err(error) => {
                        tracing::debug!(term, %error, "wait for the log before leading");
                        tokio::time::sleep(lessor::POLL_PERIOD).await;
                        continue;
                    }
                },
                None => cell.lessor.demote(),
            }
            led_term = leads_term;
        }

        if leadership.changed().await.is_err() {
            return;
        }
    }
}
