//! The end of an import: the tenant is opened with all that the etcd has.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::bail;
use tenure_etcd_client::{EtcdError, UsersState};
use tenure_storage::{Auth, HistoryEnd, LeaseId, Piece};
use tokio::time::Instant;

use super::arrival::Opened;
use super::follow::Following;
use super::report::Report;

/// Longest time for the watch to receive what the etcd had written before.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Time between two looks at the watch.
const LOOK_PERIOD: Duration = Duration::from_millis(10);

impl Following {
    /// Opens the tenant. Returns `None` if that has to be tried again, because the etcd was written
    /// to or did not answer.
    pub(super) async fn cut_over(&mut self, keep_revisions: bool, report: &Report) -> anyhow::Result<Option<Opened>> {
        report.show("cut over");
        let changed = self.follower.followed().changed;
        let end = match self.end(report).await {
            Ok(end) => end,
            Err(error) if error.downcast_ref().is_some_and(EtcdError::may_pass) => {
                report.say(&format!("{error:#}; trying again"));
                self.source.reconnect().await;
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        if !self.has_all_until(end.revision).await {
            report.say("the etcd does not send what was written to it: the import goes on when it does");
            return Ok(None);
        }
        if self.follower.followed().changed != changed {
            report.say("the etcd was written to again: the import waits until nothing writes any more");
            return Ok(None);
        }
        let opened = self.arrival.open(&end, keep_revisions).await?;
        // The tenant is open. An etcd that is gone by now cannot have been written to.
        if let Ok(revision) = self.source.etcd.revision().await
            && self.has_all_until(revision).await
            && let missing = self.follower.followed().changed
            && missing != changed
        {
            bail!(
                "the etcd was written to after the cut-over, up to revision {missing}, and the tenant lacks that: stop what \
                 writes, and give the command again with --replace"
            );
        }
        Ok(Some(opened))
    }

    /// Waits until the watch has received everything up to this revision. Returns false if it does
    /// not.
    async fn has_all_until(&self, revision: i64) -> bool {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        while self.follower.followed().revision < revision {
            if Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(LOOK_PERIOD).await;
        }
        true
    }

    /// Makes the leases those of the etcd, and returns the end of its history.
    async fn end(&mut self, report: &Report) -> anyhow::Result<HistoryEnd> {
        self.send_leases().await?;
        let auth = self.auth(report).await?;
        let compacted = self.source.etcd.compact_revision().await?.unwrap_or(-1);
        let compact_revision = self.base.as_ref().map_or(-1, |base| base.end.compact_revision).max(compacted);
        let revision = self.source.etcd.revision().await?;
        Ok(HistoryEnd { revision, compact_revision, auth })
    }

    /// Sends the leases that no change has named, and the end of those that have ended. Of a part
    /// of the keys, only leases with keys count. A lease of an earlier command that has ended since
    /// then is not known here, and ends by its TTL.
    async fn send_leases(&mut self) -> anyhow::Result<()> {
        let known = self.follower.known_leases();
        let present: HashSet<i64> = self.source.etcd.leases().await?.into_iter().collect();
        let mut piece = Piece::default();
        piece.leases.extend(known.difference(&present).map(|id| (LeaseId(*id), 0)));
        if self.source.selection.is_all() {
            let granted = self.source.etcd.granted_ttls(present.difference(&known).copied().collect()).await?;
            self.follower.know_leases(granted.iter().map(|(id, _)| *id));
            piece.leases.extend(granted.into_iter().map(|(id, ttl_seconds)| (LeaseId(id), ttl_seconds)));
        }
        self.arrival.write(&piece).await
    }

    /// Returns the users and roles. Only a snapshot has the hashes of their passwords.
    async fn auth(&mut self, report: &Report) -> anyhow::Result<Option<Auth>> {
        if !self.source.selection.is_all() {
            return Ok(None);
        }
        let UsersState::Some { auth_revision } = self.source.etcd.users().await? else { return Ok(None) };
        if let Some(base) = &self.base
            && Some(base.auth_revision) == auth_revision
        {
            return Ok(base.end.auth.clone());
        }
        let history = self.source.snapshot(report).await?;
        report.show_text_alone();
        Ok(history.end(None)?.auth)
    }
}
