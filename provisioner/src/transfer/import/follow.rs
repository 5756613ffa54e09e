//! Writes what the etcd changes to the cell, until the import ends.

use std::time::{Duration, Instant};

use anyhow::bail;
use tenure_provisioner::import::{ChangeQueue, FollowError, Follower};

use super::arrival::{ArrivalWriter, Opened};
use super::report::{Distance, Report};
use super::source::{Base, Source};

/// Bytes of changes in one call.
const CALL_BYTES: u64 = 8 << 20;

/// Time between two calls with less than that. Each is a line in the cell's audit log.
const WRITE_PERIOD: Duration = Duration::from_secs(5);

/// The same until the copy has caught up, and while the cut-over waits for it.
const HURRIED_WRITE_PERIOD: Duration = Duration::from_millis(500);

/// Time between two looks at the etcd's revision.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// Time between two looks at whether the etcd is silent.
const IDLE_PERIOD: Duration = Duration::from_millis(100);

/// An import whose base copy the cell has.
pub(super) struct Following {
    pub(super) source: Source,
    pub(super) arrival: ArrivalWriter,
    pub(super) follower: Follower,
    pub(super) queue: ChangeQueue,
    /// `None` if an earlier command has made the base copy.
    pub(super) base: Option<Base>,
}

/// How following has ended.
pub(super) enum Ended {
    Opened(Box<Opened>),
    /// The etcd has compacted what was still needed.
    Compacted(Box<ArrivalWriter>, FollowError),
}

impl Following {
    /// Follows the etcd, without an end unless `silence` is given: then the tenant is opened once
    /// nothing was written for that long.
    pub(super) async fn follow(
        mut self,
        silence: Option<Duration>,
        keep_revisions: bool,
        report: &Report,
    ) -> anyhow::Result<Ended> {
        report.show_text_alone();
        let mut distance = Distance::new();
        let mut has_caught_up = false;
        let (mut written_at, mut looked_at) = (None::<Instant>, None::<Instant>);
        let is_due = |last: Option<Instant>, period| last.is_none_or(|last| last.elapsed() >= period);
        loop {
            let is_hurried = silence.is_some() || !has_caught_up;
            let write_period = if is_hurried { HURRIED_WRITE_PERIOD } else { WRITE_PERIOD };
            if is_due(written_at, write_period) || self.queue.bytes() >= CALL_BYTES {
                self.write_some(&mut distance).await?;
                written_at = Some(Instant::now());
            }
            if !has_caught_up && distance.is_none() {
                has_caught_up = true;
                report.say(match silence {
                    Some(_) => "the copy has caught up: it ends when nothing is written to the etcd any more",
                    None => {
                        "the copy has caught up: stop what writes to the etcd, and give the command with --cut-over"
                    }
                });
            }
            if is_due(looked_at, LOOK_PERIOD) {
                self.look(&mut distance, report).await?;
                looked_at = Some(Instant::now());
            }
            if let Some(silence) = silence
                && distance.is_none()
                && self.follower.followed().changed_at.elapsed() >= silence
                && let Some(opened) = self.cut_over(keep_revisions, report).await?
            {
                return Ok(Ended::Opened(Box::new(opened)));
            }
            tokio::select! {
                () = tokio::time::sleep(IDLE_PERIOD) => {}
                error = self.follower.ended() => {
                    let is_compacted = matches!(error, FollowError::Compacted(_));
                    return if is_compacted { Ok(Ended::Compacted(Box::new(self.arrival), error)) } else { Err(error.into()) };
                }
            }
        }
    }

    /// Writes some changes of the queue.
    async fn write_some(&mut self, distance: &mut Distance) -> anyhow::Result<()> {
        // Read before the queue, which has all changes up to there.
        let followed = self.follower.followed();
        let Some(mut changes) = self.queue.take(CALL_BYTES)? else {
            distance.copied(followed.revision, 0);
            return Ok(());
        };
        let are_all = self.queue.bytes() == 0;
        // The snapshot may lack changes that a compaction had removed. They are not added later.
        let base = self.base.as_ref().map_or(0, |base| base.end.revision);
        changes.changes.retain(|change| change.at.main > base);
        if !self.source.allow_unreadable_values
            && let Err(error) = self.source.selection.check_values(&changes.changes)
        {
            // What has arrived stays, so that the command can go on with the flag.
            bail!("{error}; tenurectl tenant restore {} --cancel deletes what has arrived", self.arrival.name());
        }
        self.arrival.write(&changes).await?;
        distance.copied(if are_all { followed.revision } else { changes.last().main }, changes.changes.len());
        Ok(())
    }

    /// Shows how far the copy is behind.
    async fn look(&mut self, distance: &mut Distance, report: &Report) -> anyhow::Result<()> {
        match self.source.etcd.revision().await {
            Ok(revision) => {
                distance.source_is_at(revision);
                report.show(&distance.text());
            }
            Err(error) if error.may_pass() => {
                report.show(&format!("{}; trying again", self.follower.trouble().unwrap_or(error.to_string())));
                self.source.reconnect().await;
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}
