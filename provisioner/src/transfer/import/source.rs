//! The side of the etcd: connections, its snapshot and its watch.

use std::path::PathBuf;
use std::sync::Arc;

use tenure_etcd_client::{Etcd, EtcdAddress, EtcdError};

use crate::fleet::RetryPolicy;
use crate::import::{ChangeQueue, Follower, SpoolError, WatchStart, fetch_snapshot, path_of};
use crate::restore::FileHistory;
use crate::selection::KeySelection;
use crate::transfer::error::TransferError;
use crate::transfer::progress::{Reporter, Step, TransferNotice};
use crate::transfer::restore::check_file;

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
