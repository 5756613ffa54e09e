//! The side of the etcd: connections, its snapshot and its watch.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use tenure_etcd_client::{Etcd, EtcdAddress, EtcdError, KINE_KEYS};
use tenure_storage::{PastChange, Revision};

use super::listing::KeyListing;
use crate::fleet::RetryPolicy;
use crate::import::{ChangeQueue, FollowError, Follower, SpoolError, WatchStart, fetch_snapshot, past_change, path_of};
use crate::restore::FileHistory;
use crate::selection::KeySelection;
use crate::transfer::error::TransferError;
use crate::transfer::progress::{ProgressEvent, Reporter, Step, TransferNotice};
use crate::transfer::restore::check_file;

/// Bytes that one read of the etcd's keys aims at. An etcd counts all further keys for each read,
/// so pages must not be small.
const PAGE_BYTES: usize = 16 << 20;
const PAGE_KEYS_MIN: usize = 16;
const PAGE_KEYS_MAX: usize = 20_000;

/// The etcd, and what is wanted of it.
pub struct EtcdSource {
    address: EtcdAddress,
    pub(super) etcd: Etcd,
    pub(super) selection: KeySelection,
    pub(super) allow_unreadable_values: bool,
    pub(super) spool: PathBuf,
}

impl EtcdSource {
    /// Connects to the etcd. Its snapshot and its changes will wait in the directory `spool`.
    pub async fn connect(
        address: EtcdAddress,
        selection: KeySelection,
        allow_unreadable_values: bool,
        spool: PathBuf,
    ) -> Result<Self, EtcdError> {
        Ok(EtcdSource { etcd: Etcd::connect(&address).await?, address, selection, allow_unreadable_values, spool })
    }

    /// Fetches a snapshot and opens it. Begins again where the etcd or the connection was lost.
    pub(super) async fn snapshot(
        &mut self,
        retry: RetryPolicy,
        report: Reporter<'_>,
    ) -> Result<Arc<FileHistory>, TransferError> {
        let mut failures = 0;
        let file = loop {
            report.step(Step::FetchSnapshot).await;
            match fetch_snapshot(&self.etcd, &self.spool, &mut |done, total| report.bytes(done, total)).await {
                Err(SpoolError::Etcd(error)) if error.may_pass() && retry.allows(&mut failures).await => {
                    report.notice(TransferNotice::Retrying(error.to_string()));
                    self.reconnect().await;
                }
                fetched => break fetched?,
            }
        };
        let (path, selection) = (path_of(&file), self.selection.clone());
        let history = check_file(&path, selection, self.allow_unreadable_values, report.1, report.0).await;
        let history = history.map_err(|error| TransferError::Snapshot(error.into()))?;
        if !history.info().has_hash {
            report.notice(TransferNotice::Unchecked("the etcd's snapshot".to_string()));
        }
        Ok(history)
    }

    /// Passes the selected keys of a revision to `take`, in their order.
    async fn list(
        &self,
        revision: i64,
        take: &mut (dyn FnMut(PastChange) -> Result<(), TransferError> + Send),
    ) -> Result<(), TransferError> {
        let prefix = &self.selection.prefix;
        let mut end = prefix[..prefix.iter().rposition(|byte| *byte < u8::MAX).map_or(0, |last| last + 1)].to_vec();
        end.last_mut().into_iter().for_each(|last| *last += 1);
        let (mut from, end): (Bytes, Bytes) = match self.etcd.is_kine() {
            true => (KINE_KEYS.0.into(), KINE_KEYS.1.into()),
            false => (if prefix.is_empty() { vec![0].into() } else { prefix.clone() }, end.into()),
        };
        let (mut limit, mut before) = (PAGE_KEYS_MIN, Bytes::new());
        loop {
            let page = self.etcd.keys((from, end.clone()), revision, limit).await?;
            // A kine whose database ignores the zero byte begins with the last key again.
            for key in page.iter().filter(|of| of.key != before) {
                let selected = self.selection.select(past_change(Revision { main: key.mod_revision, sub: 0 }, key));
                selected.map_err(|_| FollowError::Selection(key.mod_revision))?.map_or(Ok(()), &mut *take)?;
            }
            let Some(last) = page.last().filter(|_| page.len() == limit) else { return Ok(()) };
            let bytes = 1 + page.iter().map(|of| of.key.len() + of.value.len()).sum::<usize>();
            (from, before) = ([&last.key[..], &[0]].concat().into(), last.key.clone());
            limit = (PAGE_BYTES / bytes.div_ceil(limit)).clamp(PAGE_KEYS_MIN, (4 * limit).min(PAGE_KEYS_MAX));
        }
    }

    /// Returns the hash that `HashRestore` gives for the selected keys at a revision.
    pub(super) async fn hash(&self, revision: i64) -> Result<Vec<u8>, TransferError> {
        let mut hash = Sha256::new();
        let mut add = |PastChange { stored, .. }| {
            hash.update((stored.len() as u64).to_le_bytes());
            hash.update(&stored);
            Ok(())
        };
        self.list(revision, &mut add).await?;
        Ok(hash.finalize().to_vec())
    }

    /// Reads the keys of a kine, in place of a snapshot.
    pub(super) async fn listing(&self, revision: i64, report: Reporter<'_>) -> Result<KeyListing, TransferError> {
        report.step(Step::FetchSnapshot).await;
        let mut listing = KeyListing::create(&self.spool)?;
        let mut add = |change: PastChange| {
            if !self.allow_unreadable_values {
                self.selection.check_values(std::slice::from_ref(&change))?;
            }
            report.event(ProgressEvent::Written(change.stored.len() as u64));
            Ok(listing.add(&change)?)
        };
        self.list(revision, &mut add).await?;
        Ok(listing)
    }

    /// Connects to a member that answers. Without one the old connection stays.
    pub(super) async fn reconnect(&mut self) {
        if let Ok(etcd) = Etcd::connect(&self.address).await {
            self.etcd = etcd;
        }
    }

    pub(super) fn follow(&self, after: WatchStart, queue: ChangeQueue) -> Follower {
        let (address, selection) = (self.address.clone(), self.selection.clone());
        Follower::start(address, self.etcd.cluster_id, selection, after, queue)
    }
}
