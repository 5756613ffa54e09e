//! The proof that the cell has the keys of a kine.
//!
//! The keys are listed, and the changes that the watch has received meanwhile go both to the
//! listing and to the cell. Both are then at one revision, and their hashes must be equal. That
//! needs no silence, so it is done once before the cut-over, while the kine still serves.

use std::time::Duration;

use tenure_storage::HistoryEnd;

use super::cut_over::{ProvenCopy, hash_of_copy};
use super::follow::Following;
use crate::import::FollowError;
use crate::transfer::error::TransferError;
use crate::transfer::progress::TransferNotice;
use crate::transfer::writer::CALL_BYTES;

impl Following<'_, '_> {
    /// Proves the copy of a kine as the cut-over will. Returns false if that has to be tried again.
    pub(super) async fn rehearse(&mut self, silence: Option<Duration>) -> Result<bool, TransferError> {
        // Once the clients are stopped, a rehearsal would only prolong the outage.
        let was_written_during_copy = self.base.is_some() && self.follower.followed().changed > 0;
        let serves = silence.is_none() || was_written_during_copy;
        if !self.source.etcd.is_kine() || !serves {
            return Ok(true);
        }
        Ok(self.prove().await?.is_some())
    }

    /// Returns `None` if the watch lags.
    pub(super) async fn prove_kine(&mut self) -> Result<Option<ProvenCopy>, TransferError> {
        let mut listing = self.source.listing(self.writer.cell.retry, self.report).await?;
        let listed = self.source.etcd.revision().await?;
        let watched = self.source.etcd.watched_revision().await?;
        if !self.await_watch(watched).await {
            self.report.notice(TransferNotice::WatchLags);
            return Ok(None);
        }

        while self.writer.after.main < watched
            && let Some(mut changes) = self.queue.take(CALL_BYTES).map_err(FollowError::from)?
        {
            self.write(&mut changes).await?;
            for change in &changes.changes {
                listing.apply(change)?;
            }
        }

        let revision = listed.max(self.writer.after.main);
        match hash_of_copy(self.writer).await? {
            Some(copy) if copy != listing.hash()? => Err(TransferError::Differs(format!(
                "what has arrived is not what the kine has at revision {revision}, so its watch has left changes out, \
                 or its database is another one"
            ))),
            // Without a hash, only the watch shows that nothing is missing.
            None if self.follower.followed().revision < watched => {
                self.report.notice(TransferNotice::WatchLags);
                Ok(None)
            }
            Some(_) | None => {
                // The hash proves the present keys, and no history.
                let end = HistoryEnd { revision, compact_revision: revision, auth: None };
                Ok(Some(ProvenCopy { end, listing: Some(listing) }))
            }
        }
    }
}
