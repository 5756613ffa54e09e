//! Writes what the etcd changes to the cell, until the import ends.

use std::time::{Duration, Instant};

use tenure_admin_api::v1 as api;
use tenure_storage::{HistoryEnd, Piece};

use super::lineage;
use super::report::Distance;
use super::source::EtcdSource;
use crate::import::{ChangeQueue, FollowError, Follower};
use crate::transfer::error::TransferError;
use crate::transfer::progress::{ProgressEvent, Reporter, TransferNotice};
use crate::transfer::writer::{CALL_BYTES, HistoryWriter};

/// Time between two calls that are not full. Each is a line in the cell's audit log.
const WRITE_PERIOD: Duration = Duration::from_secs(5);

/// The same until the copy has caught up, and while the cut-over waits for it.
const HURRIED_WRITE_PERIOD: Duration = Duration::from_millis(500);

/// Time between two looks at the etcd's revision.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// Time between two looks at whether the etcd is silent.
const IDLE_PERIOD: Duration = Duration::from_millis(100);

/// An import whose base copy the cell has.
pub(super) struct Following<'a, 'b> {
    pub(super) source: &'a mut EtcdSource,
    pub(super) writer: &'a mut HistoryWriter<'b>,
    pub(super) report: Reporter<'b>,
    pub(super) follower: Follower,
    pub(super) queue: ChangeQueue,
    /// `None` if an earlier import has made the base copy.
    pub(super) base: Option<Base>,
    /// The revision of a kine up to which its watch is not waited for.
    pub(super) unseen_until: i64,
}

/// What a snapshot says besides its history.
pub(super) struct Base {
    pub(super) auth_revision: u64,
    pub(super) end: HistoryEnd,
}

impl Following<'_, '_> {
    /// Follows the etcd, and opens the tenant once nothing was written for `silence`.
    pub(super) async fn follow(
        mut self,
        silence: Option<Duration>,
        keep_revisions: bool,
    ) -> Result<api::Tenant, TransferError> {
        let mut distance = Distance::new();
        let mut has_caught_up = false;
        let mut written_at = None;
        let mut looked_at = None;
        let is_due = |last: Option<Instant>, period| last.is_none_or(|last| last.elapsed() >= period);

        loop {
            let is_hurried = silence.is_some() || !has_caught_up;
            let write_period = if is_hurried { HURRIED_WRITE_PERIOD } else { WRITE_PERIOD };
            if is_due(written_at, write_period) || self.queue.bytes() >= CALL_BYTES {
                self.write_some(&mut distance).await?;
                written_at = Some(Instant::now());
            }

            if !has_caught_up && distance.is_none() && self.rehearse(silence).await? {
                has_caught_up = true;
                let notice = if silence.is_some() { TransferNotice::AwaitsSilence } else { TransferNotice::CaughtUp };
                self.report.notice(notice);
            }

            if is_due(looked_at, LOOK_PERIOD) {
                self.look(&mut distance).await?;
                looked_at = Some(Instant::now());
            }

            if let Some(silence) = silence
                && distance.is_none()
                && self.follower.followed().changed_at.elapsed() >= silence
                && let Some(opened) = self.cut_over(keep_revisions).await?
            {
                return Ok(opened);
            }

            tokio::select! {
                () = tokio::time::sleep(IDLE_PERIOD) => {}
                error = self.follower.ended() => return Err(error.into()),
            }
        }
    }

    /// Returns the revision up to which no further change is expected from the watch.
    pub(super) fn reached(&self) -> i64 {
        self.follower.followed().revision.max(self.unseen_until)
    }

    /// Writes some changes of the queue, and notes how far the copy is then.
    async fn write_some(&mut self, distance: &mut Distance) -> Result<(), TransferError> {
        // Read before the queue, which has all changes up to there.
        let reached = self.reached();
        let Some(mut changes) = self.queue.take(CALL_BYTES).map_err(FollowError::from)? else {
            distance.copied(reached, 0);
            return Ok(());
        };

        let are_all = self.queue.bytes() == 0;
        self.write(&mut changes).await?;
        distance.copied(if are_all { reached } else { changes.last().main }, changes.changes.len());
        Ok(())
    }

    /// Writes changes that were taken from the queue.
    pub(super) async fn write(&mut self, changes: &mut Piece) -> Result<(), TransferError> {
        if self.follower.take_new_feeder() {
            lineage::check_continues(self.source, self.writer).await?;
        }

        // The snapshot may lack changes that a compaction had removed. They are not added later.
        let base = self.base.as_ref().map_or(0, |base| base.end.revision);
        changes.changes.retain(|change| change.at.main > base);
        if !self.source.allow_unreadable_values
            && let Err(error) = self.source.selection.check_values(&changes.changes)
        {
            // What has arrived stays, so that the command can go on with the flag.
            return Err(TransferError::Unfinished(self.writer.name(), Box::new(error.into())));
        }
        self.writer.write(changes).await
    }

    /// Shows how far the copy is behind.
    async fn look(&mut self, distance: &mut Distance) -> Result<(), TransferError> {
        // Read first, so that the etcd's own revision cannot be lower.
        let known = self.follower.followed().revision.max(self.writer.after.main);
        match self.source.etcd.watched_revision().await {
            Ok(revision) if revision < known => {
                // The copy may be all that is left, so it gets the changes that still wait.
                while self.queue.bytes() > 0 {
                    self.write_some(distance).await?;
                }
                let why = format!(
                    "the etcd is at revision {revision} and the copy at {known}, so that is another etcd or was restored"
                );
                return Err(lineage::stop(self.source, self.writer, &why).await);
            }
            Ok(revision) => {
                distance.source_is_at(revision);
                self.report.event(ProgressEvent::State(distance.text()));
                if self.source.etcd.is_kine() && self.queue.bytes() == 0 {
                    self.await_watch(revision).await;
                }
            }
            Err(error) if error.may_pass() => {
                let trouble = self.follower.trouble().unwrap_or(error.to_string());
                self.report.event(ProgressEvent::State(TransferNotice::Retrying(trouble).to_string()));
                self.source.reconnect().await;
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}
