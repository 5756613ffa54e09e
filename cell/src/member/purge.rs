//! A *purge* removes from this member's disk everything that was deleted before it began: from the
//! raft log, and from the engine's files (docs/design/storage.md, "Dead values"). A member purges
//! every day, and at a `Defragment`.
//!
//! What must hold: a purge costs no other member a raft snapshot. So the log stays while a member
//! lacks some of it, and a background task purges the log later. A purge that fails leaves the data
//! as it was, and only damage stops the member.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tenure_storage::{Fault, Pace, PurgeError};
use tokio::time::{Instant, sleep};

use super::defragment::Purged;
use super::inner::Inner;
use crate::error::CellError;

/// Time that the members get to apply the log's last entry, and time between two looks.
const LOG_PATIENCE: Duration = Duration::from_secs(3);
const LOG_LOOK: Duration = Duration::from_millis(200);

impl Inner {
    /// Purges the log. Returns the rest of the purge, which blocks for long, and fails only if the
    /// member stops.
    pub(crate) async fn prepare_purge(
        self: &Arc<Self>,
        pace: Pace,
    ) -> impl FnOnce() -> Result<Purged, CellError> + use<> {
        let began = SystemTime::now();
        let is_log_purged = self.purge_log().await;

        let member = Arc::downgrade(self);
        let store = self.store.clone();
        let compacting = Arc::clone(&self.compacting).read_owned().await;
        move || {
            let purged = store.engine().purge(pace, &|| member.strong_count() > 0);
            let ended = match (member.upgrade(), purged) {
                (None, _) => Err(CellError::Stopped),
                (Some(member), Err(error)) => member.fail_purge(error),
                (Some(member), Ok(())) => {
                    if is_log_purged {
                        member.finish_purge(began);
                    } else {
                        tracing::info!("the raft log is not purged yet, because a member may still need it");
                        *member.unfinished_purge.lock() = Some(began);
                    }
                    Ok(Ok(()))
                }
            };
            drop(store);
            drop(compacting);
            ended
        }
    }

    /// Records a purge of both the log and the engine's files. Blocks.
    pub(crate) fn finish_purge(&self, began: SystemTime) {
        self.unfinished_purge.lock().take_if(|unfinished| *unfinished <= began);

        let took_ms = began.elapsed().unwrap_or_default().as_millis();
        tracing::info!(took_ms, "purged deleted values from this member's disk");
        if let Err(error) = self.data_dir.mark_purged(began) {
            tracing::warn!(%error, "record the time of a purge");
        }
    }

    fn fail_purge(&self, error: PurgeError) -> Result<Purged, CellError> {
        match error {
            PurgeError::Fault(fault) if fault.is_damage() => return Err(self.report(fault)),
            PurgeError::Interrupted => {}
            PurgeError::Fault(_) | PurgeError::NoRoom { .. } | PurgeError::Views => {
                tracing::warn!(%error, "purge deleted values from this member's disk");
            }
        }
        Ok(Err(error.to_string()))
    }

    /// Returns whether the log has lost all entries from before this call.
    pub(crate) async fn purge_log(self: &Arc<Self>) -> bool {
        let purged = self.try_purge_log().await;
        purged.inspect_err(|error| tracing::warn!(%error, "purge deleted values from the raft log")).unwrap_or(false)
    }

    async fn try_purge_log(self: &Arc<Self>) -> Result<bool, Fault> {
        // A seal takes a new file, which is in vain while a member does not answer.
        if !self.have_all_applied(0).await {
            return Ok(false);
        }
        let sealed_index = self.on_own_disk(|member| member.raft.seal_log()).await?;

        let deadline = Instant::now() + LOG_PATIENCE;
        while !self.have_all_applied(sealed_index).await {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            sleep(LOG_LOOK).await;
        }

        self.on_own_disk(move |member| {
            if !member.store.engine().has_room_to_flush() {
                return Ok(false);
            }
            member.store.make_durable()?;
            member.raft.purge_log(sealed_index)
        })
        .await
    }

    async fn have_all_applied(&self, index: u64) -> bool {
        let others = self.ask_others().await;
        let have_others = others.iter().all(|other| other.as_ref().is_some_and(|other| other.applied_index >= index));
        have_others && self.raft.status().applied_index >= index
    }

    /// Runs work that blocks. A member that stops waits for it.
    pub(crate) async fn on_own_disk<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Inner) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        let member = Arc::clone(self);
        let compacting = Arc::clone(&self.compacting).read_owned().await;
        let done = tenure_tasks::spawn_blocking("purge", move || {
            let result = work(&member);
            drop(member);
            drop(compacting);
            result
        });
        done.await.map_err(|error| Fault::Engine(error.to_string()))?
    }

    /// Purges at full speed, or shares a purge that began after this call.
    pub(crate) async fn defragment(self: &Arc<Self>) -> Result<Purged, CellError> {
        self.defragmenter.run(self.prepare_purge(Pace::Full)).await
    }
}
