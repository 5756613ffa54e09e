//! The task by which a member finds rot in data that nobody reads (docs/design/storage.md, "Damaged
//! files").
//!
//! Twice in each period of `--corrupt-check-time` it reads the log, takes a copy of the state by
//! hard links, and checks every block of that copy. So damage is found within one period, the
//! check's own time included. The time of the last check is on disk, so restarts do not put the
//! next one off.
//!
//! Members take turns, because they may share their storage. A member first says that it verifies,
//! and then asks the others. So of two that begin at once, at least one sees the other and waits.
//!
//! What must hold: only damage stops the member. Failed reads count as damage only if they last,
//! and only while all other members serve, so they stop one member at most. The copy keeps files
//! that the engine has replaced meanwhile, so a check is given up when the disk is full.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use futures::future::join_all;
use prost::Message as _;
use tenure_storage::{Fault, FaultKind, RocksEngine};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::member::disk;
use crate::member::inner::Inner;
use crate::proto::peer_call::Call;
use crate::proto::{PeerAnswer, PeerCall, StateAsked};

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
    while next_turn(&cell, period).await.is_some() {
        let began = SystemTime::now();
        let verified = tokio::select! {
            Some(verified) = verify(&cell) => verified,
            () = disk_is_full(&cell) => continue,
        };

        let Some(member) = cell.upgrade() else { return };
        let is_lost = unreadable.lasts_after(&verified, Instant::now()) && do_others_serve(&member).await;

        // A damaged member keeps its turn, so that no other one stops beside it for failed reads.
        let recorded = match verified {
            Err(fault) if fault.is_damage() => return drop(member.report(fault)),
            Err(fault) if is_lost => {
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

/// Ends this member's turn. Waits until a check is due and no other member verifies. `None`: the
/// member has stopped.
async fn next_turn(cell: &Weak<Inner>, period: Duration) -> Option<()> {
    let mut waits_since = None;
    loop {
        cell.upgrade()?.is_verifying.store(false, Ordering::SeqCst);
        // Members that have started together would otherwise give way to each other every time.
        let pause = (period / 8).clamp(LOOK_PERIOD_MIN, LOOK_PERIOD_MAX).mul_f64(rand::random_range(0.5..1.0));
        sleep(pause).await;

        let member = cell.upgrade()?;
        // A time in the future is that of a wrong clock.
        let is_due = !member.data_dir.verified_at().elapsed().is_ok_and(|age| age < period / 2);
        // A member that is not set up may not know the others yet.
        if !is_due || member.disk.is_full() || !member.is_set_up.load(Ordering::Acquire) {
            continue;
        }

        member.is_verifying.store(true, Ordering::SeqCst);
        let is_taken = ask_others(&member).await.iter().flatten().any(|other| other.is_verifying);
        if !is_taken || waits_since.get_or_insert_with(Instant::now).elapsed() >= TURN_WAIT_MAX {
            return Some(());
        }
    }
}

async fn do_others_serve(member: &Inner) -> bool {
    let serves = |other: PeerAnswer| other.stall.is_empty() && !other.is_verifying;
    ask_others(member).await.into_iter().all(|other| other.is_some_and(serves))
}

/// Returns the state of each other member. `None`: it has not answered.
async fn ask_others(member: &Inner) -> Vec<Option<PeerAnswer>> {
    let membership = member.store.membership();
    let others = membership.members.iter().filter(|other| other.id != member.identity().member_id);
    join_all(others.map(|other| ask(member, other.id))).await
}

async fn ask(member: &Inner, other: u64) -> Option<PeerAnswer> {
    let question = PeerCall { call: Some(Call::State(StateAsked::default())) }.encode_to_vec().into();
    let answer = member.peers.call(other, question, member.request_timeout).await.ok()?;
    PeerAnswer::decode(answer).ok()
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

async fn disk_is_full(cell: &Weak<Inner>) {
    while cell.upgrade().is_some_and(|cell| !cell.disk.is_full()) {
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
