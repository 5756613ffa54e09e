//! The side of the etcd: connections, its snapshot and its watch.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use tenure_etcd_client::{Etcd, EtcdAddress, EtcdTls};
use tenure_provisioner::import::{ChangeQueue, Follower, SpoolError, WatchStart, fetch_snapshot, path_of};
use tenure_provisioner::restore::FileHistory;
use tenure_provisioner::selection::KeySelection;
use tenure_storage::HistoryEnd;

use super::report::Report;
use crate::args::ImportArgs;
use crate::commands::restore;

/// Failed calls in a row after which the command ends, while it fetches a snapshot.
const FAILURES_MAX: u32 = 30;

/// Pause after a failed call.
const PAUSE: Duration = Duration::from_secs(1);

/// The etcd, and what is wanted of it.
#[derive(Clone)]
pub(super) struct Source {
    address: EtcdAddress,
    pub(super) etcd: Etcd,
    pub(super) selection: KeySelection,
    pub(super) allow_unreadable_values: bool,
    pub(super) spool: PathBuf,
}

/// What a snapshot says besides its history.
pub(super) struct Base {
    pub(super) auth_revision: u64,
    pub(super) end: HistoryEnd,
}

impl Source {
    pub(super) async fn connect(args: &ImportArgs) -> anyhow::Result<Source> {
        let user = match &args.from_user {
            None => None,
            Some(user) => {
                let user = user.split_once(':').context("--from-user: want USER:PASSWORD")?;
                Some((user.0.to_string(), user.1.to_string()))
            }
        };
        let tls =
            EtcdTls { cacert: args.from_cacert.clone(), cert: args.from_cert.clone(), key: args.from_key.clone() };
        let address = EtcdAddress { endpoints: args.from.clone(), tls, user };
        let etcd = Etcd::connect(&address).await?;
        let spool = args.spool.clone().unwrap_or_else(std::env::temp_dir);
        let (selection, allow_unreadable_values) = (args.selection.read(), args.selection.allow_unreadable_values);
        Ok(Source { address, etcd, selection, allow_unreadable_values, spool })
    }

    /// Fetches a snapshot and opens it. Begins again where the etcd or the connection was lost.
    pub(super) async fn snapshot(&mut self, report: &Report) -> anyhow::Result<FileHistory> {
        let mut failures = 0;
        let file = loop {
            report.show("fetch a snapshot");
            let mut progress = |done, total| report.show_bytes(done, total);
            match fetch_snapshot(&self.etcd, &self.spool, &mut progress).await {
                Ok(file) => break file,
                Err(SpoolError::Etcd(error)) if error.may_pass() && failures < FAILURES_MAX => {
                    failures += 1;
                    report.say(&format!("{error}; trying again"));
                    tokio::time::sleep(PAUSE).await;
                    self.reconnect().await;
                }
                Err(error) => return Err(error.into()),
            }
        };
        let history =
            restore::open(&path_of(&file), self.selection.clone(), self.allow_unreadable_values, report.bar()).await;
        let history = history.context("read the etcd's snapshot")?;
        restore::warn_if_unchecked(&history, "the etcd's snapshot", report.bar());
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
