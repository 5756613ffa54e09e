//! What a member does while its disk is full, beside refusing writes. It tells the other members,
//! frees its raft log, and says what has to happen next.
//!
//! What must hold: the log advises a deletion only if nothing else would free the room, because a
//! deletion destroys data.

use std::sync::Weak;
use std::time::Duration;

use futures::future::join_all;
use prost::Message as _;
use tenure_storage::Backlog;
use tokio::time::{Instant, sleep};

use crate::member::disk::LOOK_PERIOD;
use crate::member::inner::Inner;
use crate::proto::peer_call::Call;
use crate::proto::{DiskTold, PeerCall, StateAsked};

/// Time from the end of the engine's work to the first advice, and between two lines of advice. A
/// deleted tenant first waits some seconds for the backup.
const ADVICE_AFTER: Duration = Duration::from_secs(15);
const ADVICE_PERIOD: Duration = Duration::from_secs(60);

/// Time until a purge of the log is tried again. Each attempt may begin a new file.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(20);

/// Tells the other members that this disk is full, for as long as it is, and then that it is not.
pub(crate) async fn tell_others(cell: Weak<Inner>) {
    let mut was_full = false;
    loop {
        sleep(LOOK_PERIOD / 2).await;
        let Some(cell) = cell.upgrade() else { return };

        let is_full = cell.disk.is_full();
        if is_full || was_full {
            let told = bytes::Bytes::from(PeerCall { call: Some(Call::Disk(DiskTold { is_full })) }.encode_to_vec());
            // A member that does not answer is told again, or forgets what it has heard.
            join_all(cell.other_ids().into_iter().map(|id| cell.peers.call(id, told.clone(), LOOK_PERIOD))).await;
        }
        was_full = is_full;
    }
}

/// Waits until the engine has freed what it can. Then purges the log, and gives advice.
pub(crate) async fn free_or_advise(cell: Weak<Inner>) {
    let mut purge_at = Instant::now();
    let mut advice_at = Instant::now() + ADVICE_AFTER;
    loop {
        sleep(LOOK_PERIOD).await;
        let Some(cell) = cell.upgrade() else { return };

        let backlog = cell.disk.is_full().then(|| cell.store.engine().backlog());
        let Some(backlog) = backlog.filter(|backlog| !backlog.can_free) else {
            purge_at = Instant::now();
            advice_at = Instant::now() + ADVICE_AFTER;
            continue;
        };

        if Instant::now() >= purge_at {
            // The log keeps a hundred MiB of entries that the state has, and of emptied files.
            let is_purged = cell.purge_log().await;
            purge_at = Instant::now() + if is_purged { ADVICE_PERIOD } else { PAUSE_AFTER_FAILURE };
        } else if Instant::now() >= advice_at {
            let own = cell.state_answer(StateAsked::default());
            let others = cell.ask_others().await;
            let waits_for_backup = others.iter().flatten().chain([&own]).any(|member| member.waits_for_backup);
            tracing::warn!(missing_bytes = cell.disk.missing_bytes(), "{}", advice(&backlog, waits_for_backup));
            advice_at = Instant::now() + ADVICE_PERIOD;
        }
    }
}

fn advice(backlog: &Backlog, waits_for_backup: bool) -> &'static str {
    if waits_for_backup {
        "the disk is full, and deleted data waits for the backup: see `tenurectl backup status`, or enlarge the disk"
    } else if backlog.pinned_bytes > 0 {
        "the disk is full, and a copy for another member keeps replaced files: wait for that copy, or enlarge the disk"
    } else if backlog.dead_bytes > 0 {
        "the disk is full, and has no room to free its dead values: enlarge the disk, or remove other files"
    } else {
        "the disk is full, and nothing more can be freed: delete, move or compact a tenant, or enlarge the disk"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_is_advised_only_if_no_deleted_data_is_on_the_disk() {
        let advises_deletion = |backlog, waits_for_backup| advice(&backlog, waits_for_backup).contains("delete, move");
        assert!(advises_deletion(Backlog::default(), false));
        assert!(!advises_deletion(Backlog::default(), true));
        assert!(!advises_deletion(Backlog { pinned_bytes: 1, ..Backlog::default() }, false));
        assert!(!advises_deletion(Backlog { dead_bytes: 1, ..Backlog::default() }, false));
    }
}
