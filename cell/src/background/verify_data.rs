//! The task by which a member finds rot in data that nobody reads (decision 0026).
//!
//! Twice in each period of `--corrupt-check-time` it reads the log, takes a copy of the state by
//! hard links, and checks every block of that copy. So damage is found within one period, the
//! check's own time included. The time of the last check is on disk, so restarts do not put the
//! next one off.
//!
//! What must hold: only damage stops the member. The copy keeps files that the engine has replaced
//! meanwhile, so a check is given up when the disk is full.

use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::time::{Duration, SystemTime};

use tenure_storage::{Fault, RocksEngine};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::member::disk;
use crate::member::inner::Inner;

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

pub(crate) async fn verify_regularly(cell: Weak<Inner>, period: Duration) {
    loop {
        sleep((period / 8).clamp(LOOK_PERIOD_MIN, LOOK_PERIOD_MAX)).await;
        let Some(member) = cell.upgrade() else { return };
        // A time in the future is that of a wrong clock.
        let is_due = !member.data_dir.verified_at().elapsed().is_ok_and(|age| age < period / 2);
        if !is_due || member.disk.is_full() {
            continue;
        }
        drop(member);
        let began = SystemTime::now();
        let verified = tokio::select! {
            Some(verified) = verify(&cell) => verified,
            () = disk_is_full(&cell) => continue,
        };
        let Some(member) = cell.upgrade() else { return };
        let recorded = match verified {
            Err(fault) if fault.is_damage() => return drop(member.report(fault)),
            Err(fault) => Err(fault.to_string()),
            Ok(()) => record(member, began).await,
        };
        if let Err(error) = recorded {
            tracing::warn!(error, "cannot verify this member's data; it is tried again");
        }
    }
}

/// Returns the result of a check. `None`: the member has stopped.
async fn verify(cell: &Weak<Inner>) -> Option<Result<(), Fault>> {
    let member = cell.upgrade()?;
    let copy = Copy(member.data_dir.snapshots().join(format!("verify-{:x}", rand::random::<u64>())));
    let (store, raft, path) = (member.store.clone(), member.raft.clone(), copy.0.clone());
    let compacting = std::sync::Arc::clone(&member.compacting).read_owned().await;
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

async fn record(member: std::sync::Arc<Inner>, began: SystemTime) -> Result<(), String> {
    let took_ms = began.elapsed().unwrap_or_default().as_millis();
    tracing::info!(took_ms, "verified this member's data");
    let recorded = tenure_tasks::spawn_blocking("verify", move || member.data_dir.mark_verified(began)).await;
    recorded.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}
