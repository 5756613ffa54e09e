//! A member that is open before it has found a majority.
//!
//! What must hold: until the member is set up, it only reads its own copy. Every other call waits,
//! as network clients do, because the set-up may still suspend a tenant that is behind its backup.

use std::time::Duration;

use tenure_cell::Cell;
use tokio::time::{Instant, sleep};

use crate::error::{Error, ErrorKind, Result};

/// How long a call waits for the set-up. It waits as long for a majority later.
const SET_UP_TIMEOUT: Duration = Duration::from_secs(7);

const LOOK_PERIOD: Duration = Duration::from_millis(20);

/// Returns whether a call that needs a majority would wait.
pub(crate) fn is_cut_off(cell: &Cell) -> bool {
    !cell.is_set_up() || cell.leader_id() == 0 || cell.stall().is_some()
}

pub(crate) async fn await_set_up(cell: &Cell) -> Result<()> {
    let deadline = Instant::now() + SET_UP_TIMEOUT;
    while !cell.is_set_up() {
        if Instant::now() >= deadline {
            let text = "this member has not found a majority since its start: see Tenure::members";
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        sleep(LOOK_PERIOD).await;
    }
    Ok(())
}

/// Waits until the member has a copy, and has applied what it knows to be committed or cannot go on
/// with that. A member that founds or joins a cell has no copy, and would show an empty store.
pub(crate) async fn await_own_copy(cell: &Cell) {
    loop {
        sleep(LOOK_PERIOD).await;
        let status = cell.raft_status();
        let has_replayed = status.applied_index >= status.commit_index || cell.blockage().is_some();
        let has_copy = cell.membership().member(cell.member_id()).is_some_and(|own| !own.is_learner);
        if has_replayed && has_copy {
            return;
        }
    }
}
