//! The end of an import: the tenant is opened with all that the etcd has.

use std::collections::HashSet;
use std::time::Duration;

use tenure_admin_api::v1 as api;
use tenure_etcd_client::UsersState;
use tenure_storage::{Auth, HistoryEnd, LeaseId, PastChange, Piece};
use tokio::time::Instant;

use super::follow::Following;
use super::listing::KeyListing;
use crate::fleet::{AdminRefusal, retry};
use crate::held_ttl::in_copy;
use crate::import::FollowError;
use crate::transfer::error::TransferError;
use crate::transfer::progress::{Step, TransferNotice};
use crate::transfer::writer::{CALL_BYTES, HistoryWriter};

/// Longest time for the watch to receive what the etcd had written before.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Time between two looks at the watch.
const LOOK_PERIOD: Duration = Duration::from_millis(10);

/// A copy that has the keys which the source has at the end of its history.
pub(super) struct ProvenCopy {
    pub(super) end: HistoryEnd,
    /// Those keys, if the source is a kine.
    pub(super) listing: Option<KeyListing>,
}

/// Returns the hash of the keys that have arrived, or `None` if the cell is too old to tell.
pub(super) async fn hash_of_copy(writer: &mut HistoryWriter<'_>) -> Result<Option<Vec<u8>>, TransferError> {
    let cell = &mut *writer.cell;
    match retry!(cell.hash_restore(api::HashRestoreRequest { id: writer.id })) {
        Err(error) if error.refusal() == Some(AdminRefusal::UnknownCall) => {
            writer.report.notice(TransferNotice::NotCompared);
            Ok(None)
        }
        hashed => Ok(Some(hashed?.sha256)),
    }
}

impl Following<'_, '_> {
    /// Opens the tenant. Returns `None` if that has to be tried again, because the etcd was written
    /// to or did not answer.
    pub(super) async fn cut_over(&mut self, keep_revisions: bool) -> Result<Option<api::Tenant>, TransferError> {
        self.report.step(Step::CutOver).await;
        let changed = self.follower.followed().changed;
        let Some(proven) = self.prove().await? else { return Ok(None) };
        if self.follower.followed().changed != changed {
            self.report.notice(TransferNotice::WrittenAgain);
            return Ok(None);
        }

        let opened = self.writer.open(&proven.end, keep_revisions).await?;
        match self.last_write_after(&proven).await? {
            Some(missing) => Err(TransferError::WrittenAfterCutOver(missing)),
            None => Ok(Some(opened)),
        }
    }

    /// Returns the revision of the last write that the open tenant lacks. A key that has expired
    /// in a kine is no such write, because it expires in the tenant too.
    async fn last_write_after(&mut self, proven: &ProvenCopy) -> Result<Option<i64>, FollowError> {
        // An etcd that is gone by now cannot have been written to.
        if let Ok(revision) = self.source.etcd.watched_revision().await {
            self.await_watch(revision).await;
        }

        let is_write = |change: &&PastChange| proven.listing.as_ref().is_none_or(|listing| !listing.is_expiry(change));
        let mut last = None;
        while let Some(piece) = self.queue.take(CALL_BYTES)? {
            last = piece.changes.iter().rfind(is_write).map(|change| change.at.main).or(last);
        }
        Ok(last)
    }

    /// Checks that the cell has the keys of the source. Two etcds can have one cluster id, and an
    /// etcd can be restored from a snapshot, so only their content tells. Returns `None` if that
    /// has to be tried again.
    pub(super) async fn prove(&mut self) -> Result<Option<ProvenCopy>, TransferError> {
        let proven = if self.source.etcd.is_kine() { self.prove_kine().await } else { self.prove_etcd().await };
        match proven {
            // The etcd compacts on, and the next attempt takes its revision of then.
            Err(TransferError::Etcd(error)) if error.may_pass() || error.is_compacted() => {
                self.report.notice(TransferNotice::Retrying(error.to_string()));
                self.source.reconnect().await;
                Ok(None)
            }
            proven => proven,
        }
    }

    async fn prove_etcd(&mut self) -> Result<Option<ProvenCopy>, TransferError> {
        let end = self.end().await?;
        if !self.await_watch(end.revision).await {
            self.report.notice(TransferNotice::WatchLags);
            return Ok(None);
        }

        let (copy, etcd) = tokio::join!(hash_of_copy(self.writer), self.source.hash(end.revision, self.report));
        if let Some(copy) = copy?
            && copy != etcd?
        {
            // Later changes explain a difference.
            if self.queue.bytes() > 0 {
                return Ok(None);
            }
            return Err(TransferError::Differs(format!(
                "what has arrived is not what the etcd has at revision {}, so that is another etcd or was restored",
                end.revision
            )));
        }
        Ok(Some(ProvenCopy { end, listing: None }))
    }

    /// Waits until the watch has received everything up to this revision. Returns false if it does
    /// not.
    ///
    /// Some revisions of a kine reach no watch: rows that fill a gap in SQL, and the second one of
    /// each deletion on NATS. So a kine that stays at this revision is not waited for any longer,
    /// and the hash decides.
    pub(super) async fn await_watch(&mut self, revision: i64) -> bool {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        while self.reached() < revision && Instant::now() < deadline {
            tokio::time::sleep(LOOK_PERIOD).await;
        }

        if self.reached() < revision
            && self.source.etcd.is_kine()
            && self.source.etcd.watched_revision().await.is_ok_and(|present| present == revision)
        {
            self.unseen_until = revision;
        }
        self.reached() >= revision
    }

    /// Makes the leases those of the etcd, and returns the end of its history.
    async fn end(&mut self) -> Result<HistoryEnd, TransferError> {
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
            piece.leases.extend(granted.into_iter().map(|(id, ttl_seconds)| (LeaseId(id), in_copy(ttl_seconds))));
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
