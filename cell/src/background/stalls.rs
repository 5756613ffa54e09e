//! The task that tells this member's streams, and its log, when the member stalls and recovers.
//!
//! Raft's thread finds a stall ([`Stall`]). It cannot announce one, because it may hang itself.

use std::sync::Weak;
use std::time::Duration;

use tenure_raft_server::Stall;

use crate::member::inner::Inner;

/// Looks at the member's health in each election timeout.
const LOOKS_PER_TIMEOUT: u32 = 4;

pub(crate) async fn announce_stalls(cell: Weak<Inner>, election_timeout: Duration) {
    loop {
        tokio::time::sleep(election_timeout / LOOKS_PER_TIMEOUT).await;
        let Some(cell) = cell.upgrade() else { return };
        let stall: Option<Stall> = cell.raft.stall();
        if !cell.stall.send_if_modified(|before| std::mem::replace(before, stall) != stall) {
            continue;
        }

        // The log's file may be on the disk that hangs, and would hold a serving thread up.
        drop(tenure_tasks::spawn_blocking("log-stall", move || match stall {
            Some(stall) => tracing::warn!(%stall, "this member makes no progress, and sends its clients to others"),
            None => tracing::info!("this member makes progress again"),
        }));
    }
}
