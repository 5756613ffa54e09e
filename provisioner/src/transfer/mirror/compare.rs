//! Compares the tenant and the etcd at one revision.
//!
//! Each side hashes its own history. The keys are read only to name a difference, or if the hashes
//! cannot be compared: an etcd has no such hash at the revision of a compaction.

use std::pin::pin;

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _, stream};
use tenure_etcd_client::{Etcd, EtcdChange, EtcdError, EtcdEvents, UsersState};

use super::error::MirrorError;

/// The size that a page of keys aims at, and the bounds on its number of keys. The upper bound is
/// low, because large values may follow many small ones.
const PAGE_BYTES: usize = 8 << 20;
const PAGE_KEYS_MIN: usize = 8;
const PAGE_KEYS_MAX: usize = 100;

/// The tenant or the etcd.
#[derive(Clone, Copy)]
pub(super) struct Side<'a> {
    etcd: &'a Etcd,
    /// Says whose error it is.
    failed: fn(EtcdError) -> MirrorError,
}

/// What tells whether two sides have the same users and roles.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Users {
    pub(super) state: UsersState,
    pub(super) are_enabled: bool,
}

impl<'a> Side<'a> {
    pub(super) fn tenant(etcd: &'a Etcd) -> Self {
        Side { etcd, failed: MirrorError::Tenant }
    }

    pub(super) fn etcd(etcd: &'a Etcd) -> Self {
        Side { etcd, failed: MirrorError::Etcd }
    }

    pub(super) async fn users(self) -> Result<Users, MirrorError> {
        let state = self.etcd.users().await.map_err(self.failed)?;
        let are_enabled = self.etcd.are_users_enabled().await.map_err(self.failed)?;
        Ok(Users { state, are_enabled })
    }

    /// Returns all keys as they were at a revision, in their order.
    pub(super) fn keys(self, revision: i64) -> impl Stream<Item = Result<EtcdChange, MirrorError>> + use<'a> {
        let first = (Bytes::from_static(b"\0"), PAGE_KEYS_MIN);
        let pages = stream::try_unfold(first, move |(from, limit)| async move {
            let page = self.etcd.keys((from, Bytes::new()), revision, limit).await.map_err(self.failed)?;
            let Some(last) = page.last() else { return Ok::<_, MirrorError>(None) };
            let after_last = Bytes::from([&last.key[..], &[0]].concat());

            let bytes: usize = page.iter().map(|key| key.key.len() + key.value.len()).sum();
            let fitting = PAGE_BYTES / (1 + bytes / page.len());
            let limit = fitting.clamp(PAGE_KEYS_MIN, PAGE_KEYS_MAX.min(4 * limit));
            Ok(Some((stream::iter(page.into_iter().map(Ok)), (after_last, limit))))
        });
        pages.try_flatten()
    }

    /// Returns the changes of these revisions. The last one must have a change.
    async fn changes(
        self,
        first: i64,
        last: i64,
    ) -> Result<impl Stream<Item = Result<EtcdChange, MirrorError>> + use<'a>, MirrorError> {
        let watch = self.etcd.watch(first).await.map_err(self.failed)?;
        let messages = stream::try_unfold((watch, first), move |(mut watch, next)| async move {
            if next > last {
                return Ok(None);
            }
            let EtcdEvents::Changes(mut changes) = watch.next().await.map_err(self.failed)? else {
                let endpoint = self.etcd.endpoint().to_string();
                return Err((self.failed)(EtcdError::WatchEnded { endpoint, reason: "it has compacted".to_string() }));
            };
            let next = changes.last().map_or(next, |change| change.mod_revision + 1);
            changes.retain(|change| change.mod_revision <= last);
            Ok(Some((stream::iter(changes.into_iter().map(Ok)), (watch, next))))
        });
        Ok(messages.try_flatten())
    }
}

/// Repeats the tenant's last compaction, and compares. Returns the hash of both sides, or `None` if
/// their keys have shown that they are equal.
///
/// # Errors
/// [`MirrorError::Differs`], [`MirrorError::Users`], or the failure of a call.
pub(super) async fn compare(tenant: &Etcd, etcd: &Etcd, revision: i64) -> Result<Option<u32>, MirrorError> {
    let (of_tenant, of_etcd) = (Side::tenant(tenant), Side::etcd(etcd));
    if of_tenant.users().await? != of_etcd.users().await? {
        return Err(MirrorError::Users);
    }

    let compacted = tenant.compact_revision().await.map_err(MirrorError::Tenant)?.unwrap_or(-1);
    if (1..=revision).contains(&compacted) {
        etcd.compact(compacted).await.map_err(MirrorError::Etcd)?;
    }

    let mut have_hashes_differed = false;
    if revision > compacted {
        let (expected, found) = tokio::join!(tenant.hash(revision), etcd.hash(revision));
        let expected = expected.map_err(MirrorError::Tenant)?;
        let found = found.map_err(MirrorError::Etcd)?;
        if expected == found {
            return Ok(Some(found.hash));
        }
        have_hashes_differed = expected.compact_revision == found.compact_revision;
    }

    if let key @ Some(_) = first_difference(of_tenant.keys(revision), of_etcd.keys(revision)).await? {
        return Err(MirrorError::Differs { revision, key });
    }
    if !have_hashes_differed {
        return Ok(None);
    }

    // Revision 1 has no change.
    let first = compacted.max(1) + 1;
    let expected = of_tenant.changes(first, revision).await?;
    let key = first_difference(expected, of_etcd.changes(first, revision).await?).await?;
    // The hash of an etcd without keys includes compacted versions, until it has removed them.
    if key.is_none() && pin!(of_etcd.keys(revision)).try_next().await?.is_none() {
        return Ok(None);
    }
    Err(MirrorError::Differs { revision, key })
}

/// Returns the key of the first version that only one side has.
pub(super) async fn first_difference(
    one: impl Stream<Item = Result<EtcdChange, MirrorError>>,
    other: impl Stream<Item = Result<EtcdChange, MirrorError>>,
) -> Result<Option<Bytes>, MirrorError> {
    let mut one = pin!(one);
    let mut other = pin!(other);
    loop {
        let pair = [one.try_next().await?, other.try_next().await?];
        match &pair {
            [None, None] => return Ok(None),
            [one, other] if one == other => {}
            // Of two different keys, the lower one is missing on the other side.
            _ => return Ok(pair.into_iter().flatten().map(|change| change.key).min()),
        }
    }
}
