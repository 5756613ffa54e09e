//! The side of the etcd: connections, its snapshot and its watch.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use tenure_etcd_client::{Etcd, EtcdAddress, EtcdError, KINE_KEYS};
use tenure_storage::{PastChange, Revision};

use super::listing::{KeyListing, hash_key};
use crate::fleet::RetryPolicy;
use crate::import::{ChangeQueue, FollowError, Follower, SpoolError, WatchStart, fetch_snapshot, past_change, path_of};
use crate::output::bytes;
use crate::restore::FileHistory;
use crate::selection::KeySelection;
use crate::transfer::error::TransferError;
use crate::transfer::progress::{ProgressEvent, Reporter, Step, TransferNotice};
use crate::transfer::restore::check_file;
use crate::transfer::survey::KeySurvey;

/// Bytes that one read of the etcd's keys aims at. An etcd counts all further keys for each read,
/// so pages must not be small.
const PAGE_BYTES: usize = 16 << 20;
const PAGE_KEYS_MIN: usize = 16;
const PAGE_KEYS_MAX: usize = 20_000;

/// A new kine has some keys of its own by this revision, so an empty list is then wrong.
const KINE_HAS_KEYS_AFTER: i64 = 100;

/// The rest of a range of keys that is read in pages.
pub(super) struct KeyPages {
    from: Bytes,
    end: Bytes,
    limit: usize,
    /// Has the keys of the earlier pages.
    survey: KeySurvey,
}

/// The etcd, and what is wanted of it.
pub struct EtcdSource {
    address: EtcdAddress,
    pub(super) etcd: Etcd,
    pub(super) selection: KeySelection,
    pub(super) allow_unreadable_values: bool,
    pub(super) spool: PathBuf,
    pub(super) allows_several_control_planes: bool,
    /// A survey without keys, from which each look at the etcd begins.
    pub(super) fresh_survey: KeySurvey,
    /// What the last survey has warned of.
    warnings: Vec<String>,
}

impl EtcdSource {
    /// Connects to the etcd. Its snapshot and its changes will wait in the directory `spool`.
    pub async fn connect(
        address: EtcdAddress,
        selection: KeySelection,
        allow_unreadable_values: bool,
        spool: PathBuf,
    ) -> Result<Self, EtcdError> {
        Ok(EtcdSource {
            etcd: Etcd::connect(&address).await?,
            address,
            selection,
            allow_unreadable_values,
            spool,
            allows_several_control_planes: false,
            fresh_survey: KeySurvey::default(),
            warnings: Vec::new(),
        })
    }

    /// Lets the prefix select the keys of several control planes, which is refused otherwise.
    pub fn allow_several_control_planes(self, allows: bool) -> Self {
        EtcdSource { allows_several_control_planes: allows, ..self }
    }

    /// Refuses a wrong prefix, and tells once of each thing that will not work in the cell.
    pub(super) fn judge(&mut self, survey: &KeySurvey, report: Reporter<'_>) -> Result<(), TransferError> {
        let told = std::mem::replace(&mut self.warnings, survey.judge()?);
        for warning in self.warnings.iter().filter(|warning| !told.contains(warning)) {
            report.notice(TransferNotice::WillNotWork(warning.clone()));
        }
        Ok(())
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

        let path = path_of(&file);
        let history = check_file(&path, self.selection.clone(), self.allow_unreadable_values, report.1, report.0).await;
        let history = history.map_err(|error| TransferError::Snapshot(error.into()))?;
        if !history.info().has_hash {
            report.notice(TransferNotice::Unchecked("the etcd's snapshot".to_string()));
        }
        Ok(history)
    }

    /// Returns the range of the selected keys. A kine takes only the range of all its keys.
    pub(super) fn pages(&self) -> KeyPages {
        let prefix = &self.selection.prefix;
        let (from, end) = if self.etcd.is_kine() {
            (KINE_KEYS.0.into(), KINE_KEYS.1.into())
        } else {
            let from = if prefix.is_empty() { vec![0].into() } else { prefix.clone() };
            (from, end_of_prefix(prefix).into())
        };
        KeyPages { from, end, limit: PAGE_KEYS_MIN, survey: self.fresh_survey.clone() }
    }

    pub(super) async fn count_keys(&mut self, retry: RetryPolicy) -> Result<u64, TransferError> {
        let mut pages = self.pages();
        let mut count = 0;
        while let Some(page) = self.present_page(&mut pages, retry, |_| {}).await? {
            count += page.len() as u64;
        }
        Ok(count)
    }

    /// Returns the next page as it is now. Tries again where the source or the connection was lost.
    pub(super) async fn present_page(
        &mut self,
        pages: &mut KeyPages,
        retry: RetryPolicy,
        on_failure: impl Fn(&EtcdError),
    ) -> Result<Option<Vec<PastChange>>, TransferError> {
        let mut failures = 0;
        loop {
            // An old kine ignores the first key of a page unless a revision is named.
            let read = async { self.next_page(pages, self.etcd.revision().await?).await };
            match read.await {
                Err(TransferError::Etcd(error))
                    if (error.may_pass() || error.is_compacted()) && retry.allows(&mut failures).await =>
                {
                    on_failure(&error);
                    self.reconnect().await;
                }
                read => return read,
            }
        }
    }

    /// Returns the selected keys of the next page, or `None` after the last one. After an error the
    /// same page can be asked for again.
    async fn next_page(&self, pages: &mut KeyPages, revision: i64) -> Result<Option<Vec<PastChange>>, TransferError> {
        let page = self.etcd.keys((pages.from.clone(), pages.end.clone()), revision, pages.limit).await?;
        // A short page is not the last one, because a kine on NATS leaves out keys that change
        // meanwhile. A kine whose database ignores the zero byte begins with the last key again.
        let after_last = page.last().map(|last| Bytes::from([&last.key[..], &[0]].concat()));
        let Some(from) = after_last.filter(|from| *from != pages.from) else { return Ok(None) };

        let bytes = 1 + page.iter().map(|key| key.key.len() + key.value.len()).sum::<usize>();
        let fitting = PAGE_BYTES / bytes.div_ceil(page.len());
        pages.from = from;
        pages.limit = fitting.clamp(PAGE_KEYS_MIN, (4 * pages.limit).min(PAGE_KEYS_MAX));

        let mut selected = Vec::new();
        for key in page {
            pages.survey.note(&key.key, Some(&key.value));
            let change = past_change(Revision { main: key.mod_revision, sub: 0 }, &key);
            selected.extend(self.selection.select(change).map_err(|_| FollowError::Selection(key.mod_revision))?);
        }
        Ok(Some(selected))
    }

    /// Returns the hash that `HashRestore` gives for the selected keys of an etcd at a revision.
    pub(super) async fn hash(&mut self, revision: i64, report: Reporter<'_>) -> Result<Vec<u8>, TransferError> {
        let mut pages = self.pages();
        let mut hash = Sha256::new();
        while let Some(page) = self.next_page(&mut pages, revision).await? {
            for key in &page {
                hash_key(&mut hash, key);
            }
        }
        self.judge(&pages.survey, report)?;
        Ok(hash.finalize().to_vec())
    }

    /// Reads the keys of a kine. Each page has them as they are at its own time, because a kine may
    /// not keep a revision until the last page. So the listing is exact only together with the
    /// changes of a watch that began before.
    pub(super) async fn listing(
        &mut self,
        retry: RetryPolicy,
        report: Reporter<'_>,
    ) -> Result<KeyListing, TransferError> {
        let mut listing = KeyListing::create(&self.spool)?;
        let mut pages = self.pages();
        let mut has_keys = false;
        let on_failure = |error: &EtcdError| report.notice(TransferNotice::Retrying(error.to_string()));
        while let Some(page) = self.present_page(&mut pages, retry, on_failure).await? {
            has_keys = true;
            if !self.allow_unreadable_values {
                self.selection.check_values(&page)?;
            }
            for key in &page {
                listing.apply(key)?;
            }
            report.event(ProgressEvent::State(format!("list: {} of the kine's keys", bytes(listing.bytes))));
        }

        if !has_keys && let revision @ KINE_HAS_KEYS_AFTER.. = self.etcd.revision().await? {
            return Err(TransferError::KineListsNothing(revision));
        }
        self.judge(&pages.survey, report)?;
        Ok(listing)
    }

    /// Connects to a member that answers. Without one the old connection stays.
    pub(super) async fn reconnect(&mut self) {
        if let Ok(etcd) = Etcd::connect(&self.address).await {
            self.etcd = etcd;
        }
    }

    pub(super) fn follow(&self, after: WatchStart, queue: ChangeQueue) -> Follower {
        Follower::start(self.address.clone(), self.etcd.cluster_id, self.selection.clone(), after, queue)
    }
}

/// Returns the first key after all that begin with a prefix. It is empty if there is no such key.
fn end_of_prefix(prefix: &[u8]) -> Vec<u8> {
    let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else { return Vec::new() };

    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    end
}
