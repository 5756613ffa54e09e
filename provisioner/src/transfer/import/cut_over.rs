//! The end of an import: the tenant is opened with all that the etcd has.

use std::collections::HashSet;
use std::time::Duration;

use tenure_admin_api::v1 as api;
use tenure_etcd_client::UsersState;
use tenure_storage::{Auth, HistoryEnd, LeaseId, Piece};
use tokio::time::Instant;

use super::follow::Following;
use crate::fleet::{AdminRefusal, retry};
use crate::transfer::error::TransferError;
use crate::transfer::progress::{Step, TransferNotice};

/// Longest time for the watch to receive what the etcd had written before.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Time between two looks at the watch.
const LOOK_PERIOD: Duration = Duration::from_millis(10);

impl Following<'_, '_> {
    /// Opens the tenant. Returns `None` if that has to be tried again, because the etcd was written
    /// to or did not answer.
    pub(super) async fn cut_over(&mut self, keep_revisions: bool) -> Result<Option<api::Tenant>, TransferError> {
        self.report.step(Step::CutOver).await;
        let changed = self.follower.followed().changed;
        let read = async { Ok((self.end().await?, self.source.etcd.watched_revision().await?)) };
        let (end, watched) = match read.await {
            Ok(read) => read,
            Err(TransferError::Etcd(error)) if error.may_pass() => {
                self.report.notice(TransferNotice::Retrying(error.to_string()));
                self.source.reconnect().await;
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        if !self.has_all_until(watched.min(end.revision)).await {
            self.report.notice(TransferNotice::WatchLags);
            return Ok(None);
        }
        match self.compare(end.revision).await {
            // The etcd compacts on, and the next attempt takes its revision of then.
            Err(TransferError::Etcd(error)) if error.may_pass() || error.is_compacted() => {
                self.report.notice(TransferNotice::Retrying(error.to_string()));
                return Ok(None);
            }
            // Later changes explain a difference.
            Err(TransferError::Differs(_)) if self.follower.followed().changed != changed || self.queue.bytes() > 0 => {
                return Ok(None);
            }
            compared => compared?,
        }
        if self.follower.followed().changed != changed {
            self.report.notice(TransferNotice::WrittenAgain);
            return Ok(None);
        }
        let opened = self.writer.open(&end, keep_revisions).await?;
        // The tenant is open. An etcd that is gone by now cannot have been written to.
        if let Ok(revision) = self.source.etcd.watched_revision().await
            && self.has_all_until(revision).await
            && let missing = self.follower.followed().changed
            && missing != changed
        {
            return Err(TransferError::WrittenAfterCutOver(missing));
        }
        Ok(Some(opened))
    }

    /// Checks that the cell has the keys which the etcd has at this revision. Two etcds can have
    /// one cluster id, and an etcd can be restored from a snapshot, so only their content tells.
    async fn compare(&mut self, revision: i64) -> Result<(), TransferError> {
        let (id, cell) = (self.writer.id, &mut *self.writer.cell);
        let (copy, etcd) = tokio::join!(
            async { retry!(cell.hash_restore(api::HashRestoreRequest { id })) },
            self.source.hash(revision)
        );
        match copy {
            Err(error) if error.refusal() == Some(AdminRefusal::UnknownCall) => {
                self.report.notice(TransferNotice::NotCompared)
            }
            copy if copy.as_ref().is_ok_and(|copy| etcd.as_ref().is_ok_and(|etcd| *etcd != copy.sha256)) => {
                return Err(TransferError::Differs(format!(
                    "what has arrived is not what the etcd has at revision {revision}, so that is another etcd or was restored"
                )));
            }
            copy => _ = (copy?, etcd?),
        }
        Ok(())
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
    async fn end(&mut self) -> Result<HistoryEnd, TransferError> {
        if self.source.etcd.is_kine() {
            // It is not known from which revision on an earlier command has left no change out.
            let revision = self.source.etcd.revision().await?;
            let compact_revision = self.base.as_ref().map_or(revision, |base| base.end.revision);
            return Ok(HistoryEnd { revision, compact_revision, auth: None });
        }
        self.send_leases().await?;
        let auth = self.auth().await?;
        let compacted = self.source.etcd.compact_revision().await?.unwrap_or(-1);
        let compact_revision = self.base.as_ref().map_or(-1, |base| base.end.compact_revision).max(compacted);
        let revision = self.source.etcd.revision().await?;
        Ok(HistoryEnd { revision, compact_revision, auth })
    }

    /// Sends the leases that no change has named, and the end of those that have ended. Of a part
    /// of the keys, only leases with keys count. A lease of an earlier command that has ended since
    /// then is not known here, and ends by its TTL.
    async fn send_leases(&mut self) -> Result<(), TransferError> {
        let known = self.follower.known_leases();
        let present: HashSet<i64> = self.source.etcd.leases().await?.into_iter().collect();
        let mut piece = Piece::default();
        piece.leases.extend(known.difference(&present).map(|id| (LeaseId(*id), 0)));
        if self.source.selection.is_all() {
            let granted = self.source.etcd.granted_ttls(present.difference(&known).copied().collect()).await?;
            self.follower.know_leases(granted.iter().map(|(id, _)| *id));
            piece.leases.extend(granted.into_iter().map(|(id, ttl_seconds)| (LeaseId(id), ttl_seconds)));
        }
        self.writer.write(&mut piece).await
    }

    /// Returns the users and roles. Only a snapshot has the hashes of their passwords.
    async fn auth(&mut self) -> Result<Option<Auth>, TransferError> {
        if !self.source.selection.is_all() {
            return Ok(None);
        }
        let UsersState::Some { auth_revision } = self.source.etcd.users().await? else {
            return Ok(None);
        };
        if let Some(base) = &self.base
            && Some(base.auth_revision) == auth_revision
        {
            return Ok(base.end.auth.clone());
        }
        let history = self.source.snapshot(self.writer.cell.retry, self.report).await?;
        Ok(history.end(None)?.auth)
    }
}
