//! The task by which a member finds rot in data that nobody reads (docs/design/storage.md, "Damaged
//! files").
//!
//! Twice in each period of `--corrupt-check-time` it reads the log, takes a copy of the state by
//! hard links, and checks every block of that copy. So damage is found within one period, the
//! check's own time included. The time of the last check is on disk, so restarts do not put the
//! next one off.
//!
//! Members take turns ([`member_turns`](super::member_turns)).
//!
//! What must hold: only damage stops the member. Failed reads count as damage only if they last,
//! and only while all other members serve, so they stop one member at most. The copy keeps files
//! that the engine has replaced meanwhile, so a check is given up when the disk needs their room.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use tenure_storage::{Fault, FaultKind, RocksEngine};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::member_turns::{Turn, next_turn};
use crate::member::disk;
use crate::member::inner::Inner;
use crate::proto::PeerAnswer;

/// Failed reads count as damage once so many checks in a row have met them, over so long a time.
const UNREADABLE_CHECKS: u32 = 3;
const UNREADABLE_TIME: Duration = Duration::from_secs(10 * 60);

/// Longest wait for a turn, because another member's check may hang.
const TURN_WAIT_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Bounds of the pause between two looks whether a check is due, and after one that failed.
const LOOK_PERIOD_MIN: Duration = Duration::from_millis(100);
const LOOK_PERIOD_MAX: Duration = Duration::from_secs(300);

/// The directory of a copy. Its removal also ends a check, at the next file.
struct Copy(PathBuf);

impl Drop for Copy {
    fn drop(&mut self) {
        remove(&self.0);
    }
}

/// What is left is removed at the next start.
fn remove(copy: &Path) {
    let _ = std::fs::remove_dir_all(copy);
}

/// The checks in a row that could not read the data: when the first one ended, and their number.
#[derive(Default)]
struct Unreadable(Option<(Instant, u32)>);

impl Unreadable {
    /// Notes the result of a check. Returns whether the reads have failed for too long to pass.
    fn lasts_after(&mut self, verified: &Result<(), Fault>, now: Instant) -> bool {
        let has_failed = verified.as_ref().is_err_and(|fault| fault.kind() == FaultKind::FailedRead);
        if !has_failed {
            self.0 = None;
            return false;
        }

        let (since, checks_before) = self.0.unwrap_or((now, 0));
        let checks = checks_before.saturating_add(1);
        self.0 = Some((since, checks));
        checks >= UNREADABLE_CHECKS && now - since >= UNREADABLE_TIME
    }
}

pub(crate) async fn verify_regularly(cell: Weak<Inner>, period: Duration) {
    let mut unreadable = Unreadable::default();
    while let Some(turn) = next_check(&cell, period).await {
        let began = SystemTime::now();
        let verified = tokio::select! {
            Some(verified) = verify(&cell) => verified,
            () = room_is_needed(&cell) => continue,
        };

        let Some(member) = cell.upgrade() else { return };
        let is_lost = unreadable.lasts_after(&verified, Instant::now()) && do_others_serve(&member).await;

        // A damaged member keeps its turn, so that no other one stops beside it for failed reads.
        let recorded = match verified {
            Err(fault) if fault.is_damage() => {
                turn.keep();
                return drop(member.report(fault));
            }
            Err(fault) if is_lost => {
                turn.keep();
                let cause = format!("Corruption: unreadable for {} minutes: {fault}", UNREADABLE_TIME.as_secs() / 60);
                return drop(member.report(Fault::Engine(cause).with_kind(FaultKind::Unreadable)));
            }
            Err(fault) => Err(fault.to_string()),
            Ok(()) => record(member, began).await,
        };

        if let Err(error) = recorded {
            tracing::warn!(error, "cannot verify this member's data; it is tried again");
        }
    }
}

/// Waits until a check is due and it is this member's turn. `None`: the member has stopped.
async fn next_check(cell: &Weak<Inner>, period: Duration) -> Option<Turn> {
    let is_due = |member: &Inner| {
        // A time in the future is that of a wrong clock.
        let is_recent = member.data_dir.verified_at().elapsed().is_ok_and(|age| age < period / 2);
        !is_recent && member.store.engine().may_hold(0)
    };
    next_turn(cell, (period / 8).clamp(LOOK_PERIOD_MIN, LOOK_PERIOD_MAX), TURN_WAIT_MAX, is_due).await
}

async fn do_others_serve(member: &Inner) -> bool {
    let serves = |other: PeerAnswer| other.stall.is_empty() && !other.is_verifying;
    member.ask_others().await.into_iter().all(|other| other.is_some_and(serves))
}

/// Returns the result of a check. `None`: the member has stopped.
async fn verify(cell: &Weak<Inner>) -> Option<Result<(), Fault>> {
    let member = cell.upgrade()?;
    let copy = Copy(member.data_dir.snapshots().join(format!("verify-{:x}", rand::random::<u64>())));
    let store = member.store.clone();
    let raft = member.raft.clone();
    let path = copy.0.clone();
    let compacting = Arc::clone(&member.compacting).read_owned().await;
    drop(member);

    let (sender, verified) = oneshot::channel();
    // Not a blocking task, for which the runtime would wait when the program ends.
    let started = tenure_tasks::spawn_thread("verify", move || {
        let copied = raft.verify_log().and_then(|()| store.copier().write_to(&path));
        drop((store, raft, compacting));
        if !sender.is_closed() {
            let verified = copied.and_then(|_| RocksEngine::verify_in_background(&path));
            remove(&path);
            let _ = sender.send(verified);
        }
        remove(&path);
    });

    match started {
        Ok(_) => Some(verified.await.unwrap_or_else(|_| Err(Fault::Engine("the check panicked".to_owned())))),
        Err(error) => Some(Err(error.into())),
    }
}

/// Returns once the files that were replaced since this call take more room than a check may hold.
async fn room_is_needed(cell: &Weak<Inner>) {
    let pinned_bytes = |cell: &Inner| cell.store.engine().backlog().pinned_bytes;
    let before = cell.upgrade().map_or(0, |cell| pinned_bytes(&cell));
    while cell.upgrade().is_some_and(|cell| cell.store.engine().may_hold(pinned_bytes(&cell).saturating_sub(before))) {
        sleep(disk::LOOK_PERIOD).await;
    }
}

async fn record(member: Arc<Inner>, began: SystemTime) -> Result<(), String> {
    let took_ms = began.elapsed().unwrap_or_default().as_millis();
    tracing::info!(took_ms, "verified this member's data");
    let recorded = tenure_tasks::spawn_blocking("verify", move || member.data_dir.mark_verified(began)).await;
    recorded.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_reads_last_after_three_checks_in_a_row_and_ten_minutes() {
        let began = Instant::now();
        // Each check has its minute, and its error number or 0.
        let lasts = |checks: &[(u64, i32)]| {
            let mut unreadable = Unreadable::default();
            checks.iter().any(|&(minute, error)| {
                let verified = if error == 0 { Ok(()) } else { Err(std::io::Error::from_raw_os_error(error).into()) };
                unreadable.lasts_after(&verified, began + Duration::from_secs(60 * minute))
            })
        };
        assert!(lasts(&[(0, libc::EIO), (5, libc::EIO), (10, libc::EIO)]));
        assert!(!lasts(&[(0, libc::EIO), (1, libc::EIO), (9, libc::EIO)]));
        assert!(!lasts(&[(0, libc::EIO), (60, libc::EIO), (65, 0), (70, libc::EIO)]));
        assert!(!lasts(&[(0, libc::EMFILE), (5, libc::EMFILE), (10, libc::EMFILE)]));
    }
}
