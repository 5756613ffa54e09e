//! Lets the running etcd take over from a suspended tenant, so that the clients' revisions go on.
//!
//! [`TakeOver::run`] waits for a running mirror, writes the rest, proves that both sides are equal,
//! and writes the fence. Then the leases get their true TTLs. A repeated call knows by the fence's
//! revision that only the leases are left.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures::TryStreamExt as _;
use sha2::{Digest as _, Sha256};
use tenure_admin_api::v1 as api;
use tenure_archive::PastEnd;
use tenure_etcd_client::mirroring::{EtcdGuard, EtcdWrite};
use tenure_etcd_client::{Etcd, EtcdAddress, EtcdChange, UsersState};
use tenure_storage::apply::SKIPPED_REVISIONS;
use tenure_storage::key_value::KeyValue;
use tenure_storage::{Auth, PastChange, Piece, Revision, TenantPhase};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::compare::{Side, Users};
use super::error::MirrorError;
use super::fence::{FENCE_KEY, fence_revision};
use super::leases;
use super::replica::{Replica, TXNS_TOGETHER_MAX, Waiting};
use crate::cells::CellsError;
use crate::fleet::hosted::stopped_because;
use crate::fleet::{CellClient, retry};
use crate::transfer::history::{HistorySource as _, LiveHistory};

/// Pieces that are read ahead. The cell waits while there are so many.
const PIECES_AHEAD: usize = 8;

/// No mirror writes any more, once the etcd's revision has stood still for this time.
const STILL_FOR: Duration = Duration::from_secs(2);
const LOOK_PERIOD: Duration = Duration::from_millis(50);

/// A suspended tenant in its cell, and the etcd that is to take over.
pub(super) struct TakeOver<'a> {
    pub(super) cell: CellClient,
    pub(super) name: &'a str,
    pub(super) to: &'a EtcdAddress,
}

/// Returns the revision that a stopped tenant had before its cell skipped its commands.
pub(super) fn revision_before_stop(tenant: &api::Tenant) -> Option<i64> {
    stopped_because(tenant)?;
    Some(revision_of(tenant) - i64::from(SKIPPED_REVISIONS)).filter(|before| *before > 0)
}

pub(super) fn revision_of(tenant: &api::Tenant) -> i64 {
    tenant.usage.as_ref().map_or(0, |usage| usage.revision)
}

/// Returns whether this is the last revision that the tenant has served. A stop raises the
/// revision and changes no key, so the one before the stop counts too.
pub(super) fn is_last_of(tenant: &api::Tenant, revision: i64) -> bool {
    revision == revision_of(tenant) || Some(revision) == revision_before_stop(tenant)
}

/// What a tenant has beside its changes.
struct TenantEnd {
    past: PastEnd,
    /// The TTL of each lease.
    leases: BTreeMap<i64, i64>,
}

impl TakeOver<'_> {
    /// Returns the tenant's last revision, which the etcd has then. This can be repeated.
    pub(super) async fn run(&mut self) -> Result<i64, MirrorError> {
        let mut failures = 0;
        loop {
            // A mirror that was stalled may still write the last changes that it has received.
            match self.try_to_finish().await {
                Err(error) if is_retryable(&error) && self.cell.retry.allows(&mut failures).await => {
                    self.cell.reconnect().await;
                }
                ended => return ended,
            }
        }
    }

    async fn try_to_finish(&mut self) -> Result<i64, MirrorError> {
        let (etcd, last) = match self.fenced().await? {
            Some(fenced) => fenced,
            None => self.complete_and_fence().await?,
        };
        let end = self.end().await?;

        let hand_over = |(id, ttl_seconds)| leases::hand_over(&etcd, id, ttl_seconds);
        leases::for_each(end.leases, hand_over).await.map_err(MirrorError::Etcd)?;

        // These are the stamp, and the leases that have ended in the tenant.
        let all = etcd.leases().await.map_err(MirrorError::Etcd)?;
        leases::for_each(all, |id| leases::drop_if_unused(&etcd, id)).await.map_err(MirrorError::Etcd)?;

        let compacted = end.past.end.compact_revision.min(last);
        if compacted > 0 {
            etcd.compact(compacted).await.map_err(MirrorError::Etcd)?;
        }
        Ok(last)
    }

    /// Waits until a running mirror has written what it has received. Two writers at once could
    /// create a key again that the other one has created and deleted.
    async fn await_mirror(&mut self) -> Result<(), MirrorError> {
        let tenant = self.tenant().await?;
        let etcd = Etcd::connect(self.to).await.map_err(MirrorError::Etcd)?;
        let mut seen = etcd.revision().await.map_err(MirrorError::Etcd)?;
        let mut seen_since = Instant::now();

        while !is_last_of(&tenant, seen) && seen_since.elapsed() < STILL_FOR {
            sleep(LOOK_PERIOD).await;
            let revision = etcd.revision().await.map_err(MirrorError::Etcd)?;
            if revision != seen {
                seen = revision;
                seen_since = Instant::now();
            }
        }
        Ok(())
    }

    /// Returns the etcd, and the revision that its fence follows.
    async fn complete_and_fence(&mut self) -> Result<(Etcd, i64), MirrorError> {
        self.await_mirror().await?;
        let mut replica = Replica::open(self.name, self.to).await?;
        self.complete(&mut replica).await?;

        let end = self.end().await?;
        // The tenant is read after its profile, so that a write between the two shows.
        let tenant = self.tenant().await?;
        if end.past.profile.phase != TenantPhase::Suspended || revision_of(&tenant) != end.past.end.revision {
            return Err(MirrorError::Resumed);
        }
        self.prove(&replica, &tenant, &end).await?;
        replica.hold(end.leases.into_iter().collect()).await?;
        replica.check_revision().await?;

        let last = replica.revision;
        let fence = EtcdWrite::Put { key: FENCE_KEY.into(), value: self.name.to_string().into(), lease: 0 };
        let once = EtcdGuard::ChangedBefore(FENCE_KEY.into(), last + 1);
        let fenced_at = replica.etcd.txn(vec![once], vec![fence]).await.map_err(MirrorError::Etcd)?;
        if fenced_at != Some(last + 1) {
            return Err(MirrorError::Overtaken);
        }
        Ok((replica.etcd, last))
    }

    /// Writes the changes that the etcd lacks.
    async fn complete(&mut self, replica: &mut Replica) -> Result<(), MirrorError> {
        let tenant = self.tenant().await?;
        let revision = replica.revision;
        if is_last_of(&tenant, revision) {
            return Ok(());
        }

        let usage = tenant.usage.unwrap_or_default();
        if revision > usage.revision {
            return Err(MirrorError::Ahead { etcd: revision, tenant: usage.revision, key: None });
        }
        if revision < usage.compact_revision {
            return Err(MirrorError::Gap { etcd: revision, tenant: usage.compact_revision });
        }
        self.read(revision, Some(replica)).await.map(drop)
    }

    /// Returns the etcd and the tenant's last revision, if the etcd's fence follows that revision.
    async fn fenced(&mut self) -> Result<Option<(Etcd, i64)>, MirrorError> {
        let tenant = self.tenant().await?;
        let etcd = Etcd::connect(self.to).await.map_err(MirrorError::Etcd)?;
        let fenced_at = fence_revision(&etcd, self.name).await.map_err(MirrorError::Etcd)?;

        let last = fenced_at.map(|revision| revision - 1).filter(|last| is_last_of(&tenant, *last));
        Ok(last.map(|last| (etcd, last)))
    }

    async fn tenant(&mut self) -> Result<api::Tenant, MirrorError> {
        let cell = &mut self.cell;
        let tenant = retry!(cell, cell.tenant(self.name).await)?;
        Ok(tenant.ok_or_else(|| CellsError::NoTenant(self.name.to_string()))?)
    }

    async fn end(&mut self) -> Result<TenantEnd, MirrorError> {
        let tenant = self.tenant().await?;
        self.read(revision_of(&tenant), None).await
    }

    /// Fails unless the etcd has the tenant's last revision, its users and its keys.
    async fn prove(&mut self, replica: &Replica, tenant: &api::Tenant, end: &TenantEnd) -> Result<(), MirrorError> {
        let revision = replica.revision;
        if !is_last_of(tenant, revision) {
            return Err(MirrorError::Gap { etcd: revision, tenant: revision_of(tenant) });
        }
        if users_of(end.past.end.auth.clone()) != Side::etcd(&replica.etcd).users().await? {
            return Err(MirrorError::Users);
        }

        let request = api::HashTenantRequest { name: self.name.to_string(), revision: revision_of(tenant) };
        let cell = &mut self.cell;
        let expected = async { retry!(cell.hash_tenant(request.clone())) };
        let (expected, found) = tokio::join!(expected, hash_of_keys(&replica.etcd, revision));
        if expected?.sha256 != found? {
            return Err(MirrorError::Differs { revision, key: None });
        }
        Ok(())
    }

    /// Reads the tenant's history after a revision, and writes the changes to `replica`, if any.
    async fn read(&self, revision: i64, mut replica: Option<&mut Replica>) -> Result<TenantEnd, MirrorError> {
        let mut history = LiveHistory::new(&self.cell, self.name);
        let (sender, mut pieces) = mpsc::channel::<Piece>(PIECES_AHEAD);
        let send = async { Ok(history.send(Revision { main: revision, sub: u32::MAX }, sender).await?) };

        let mut leases = BTreeMap::new();
        let mut waiting = Waiting::default();
        let take = async {
            while let Some(piece) = pieces.recv().await {
                leases.extend(piece.leases.iter().map(|(id, ttl_seconds)| (id.0, *ttl_seconds)));
                let Some(replica) = replica.as_deref_mut() else { continue };

                replica.hold(piece.leases.iter().map(|(id, ttl_seconds)| (id.0, *ttl_seconds)).collect()).await?;
                for change in &piece.changes {
                    waiting.push(change_of(change)?);
                }
                // The next piece may have more of the last revision, so no write may reach it.
                while waiting.revisions() > TXNS_TOGETHER_MAX {
                    replica.write(&mut waiting).await?;
                }
            }
            Ok::<_, MirrorError>(())
        };
        tokio::try_join!(send, take)?;

        if let Some(replica) = replica {
            while waiting.revisions() > 0 {
                replica.write(&mut waiting).await?;
            }
        }
        Ok(TenantEnd { past: history.end.take().expect("a history that was sent has an end"), leases })
    }
}

fn is_retryable(error: &MirrorError) -> bool {
    error.may_pass() || matches!(error, MirrorError::History(error) if error.is_retryable())
}

fn change_of(change: &PastChange) -> Result<EtcdChange, MirrorError> {
    let damaged = MirrorError::Differs { revision: change.at.main, key: None };
    let fields = change.fields().ok_or(damaged)?;
    Ok(EtcdChange {
        is_deletion: change.is_tombstone,
        key: change.stored.slice_ref(fields.key),
        create_revision: fields.create_revision,
        mod_revision: change.at.main,
        version: fields.version,
        value: change.stored.slice_ref(fields.value),
        lease: fields.lease,
    })
}

fn users_of(auth: Option<Auth>) -> Users {
    let auth = auth.unwrap_or_default();
    let has_some = !auth.users.is_empty() || !auth.roles.is_empty();
    let state = if has_some { UsersState::Some { auth_revision: Some(auth.revision) } } else { UsersState::None };
    Users { state, are_enabled: auth.enabled }
}

/// Returns the hash that `HashTenant` gives for the same keys.
async fn hash_of_keys(etcd: &Etcd, revision: i64) -> Result<Vec<u8>, MirrorError> {
    let mut hash = Sha256::new();
    let mut keys = pin!(Side::etcd(etcd).keys(revision));
    while let Some(found) = keys.try_next().await? {
        let EtcdChange { key, create_revision, mod_revision, version, value, lease, .. } = found;
        let stored = KeyValue { key: &key, create_revision, mod_revision, version, value: &value, lease }.encode();
        hash.update((stored.len() as u64).to_le_bytes());
        hash.update(&stored);
    }
    Ok(hash.finalize().to_vec())
}
