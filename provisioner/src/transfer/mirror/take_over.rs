//! Lets the etcd take over from a tenant whose cell lives.
//!
//! 1. [`FallBack::check`] proves that the etcd has a state of this tenant, and can get the rest.
//! 2. The caller suspends the tenant.
//! 3. [`FallBack::finish`] waits for a running mirror, writes the rest, proves that both are equal,
//!    and writes the fence. Then the leases get their true TTLs.
//!
//! The fence is the etcd's first revision of its own. So a repeated command knows by the fence's
//! revision that only the leases are left.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use sha2::{Digest as _, Sha256};
use tenure_admin_api::v1 as api;
use tenure_archive::PastEnd;
use tenure_etcd_client::mirroring::{EtcdGuard, EtcdWrite};
use tenure_etcd_client::{Etcd, EtcdAddress, EtcdChange, UsersState};
use tenure_storage::key_value::KeyValue;
use tenure_storage::{Auth, PastChange, Piece, Revision, TenantPhase};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::compare::{Side, Users};
use super::error::MirrorError;
use super::leases;
use super::replica::{FENCE_KEY, Replica, TXNS_TOGETHER_MAX, Waiting};
use crate::cells::CellsError;
use crate::fleet::{CellClient, retry};
use crate::transfer::history::{HistorySource as _, LiveHistory};

/// Pieces that are read ahead. The cell waits while there are so many.
const PIECES_AHEAD: usize = 8;

/// No mirror writes any more, once the etcd's revision has stood still for this time.
const STILL_FOR: Duration = Duration::from_secs(2);
const LOOK_PERIOD: Duration = Duration::from_millis(50);

/// A tenant in its cell, and the etcd that is to take over.
pub struct FallBack<'a> {
    pub cell: CellClient,
    pub name: &'a str,
    pub to: &'a EtcdAddress,
}

/// What a tenant has beside its changes.
struct TenantEnd {
    past: PastEnd,
    /// The TTL of each lease.
    leases: BTreeMap<i64, i64>,
}

impl FallBack<'_> {
    /// Changes nothing.
    ///
    /// # Errors
    /// [`MirrorError`], if [`FallBack::finish`] would fail.
    pub async fn check(&mut self) -> Result<(), MirrorError> {
        if self.fenced().await?.is_some() {
            return Ok(());
        }
        let replica = Replica::open(self.name, self.to).await?;
        replica.try_a_large_txn().await?;
        self.prove(&replica).await
    }

    /// Returns the tenant's last revision, which the etcd has then. This can be repeated.
    ///
    /// # Errors
    /// [`MirrorError`].
    pub async fn finish(&mut self) -> Result<i64, MirrorError> {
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
        let (etcd, end) = match self.fenced().await? {
            Some((etcd, revision)) => (etcd, self.read(revision, None).await?),
            None => self.complete_and_fence().await?,
        };

        let hand_over = |(id, ttl_seconds)| leases::hand_over(&etcd, id, ttl_seconds);
        leases::for_each(end.leases, hand_over).await.map_err(MirrorError::Etcd)?;

        // These are the stamp, and the leases that have ended in the tenant.
        let all = etcd.leases().await.map_err(MirrorError::Etcd)?;
        leases::for_each(all, |id| leases::drop_if_unused(&etcd, id)).await.map_err(MirrorError::Etcd)?;

        if end.past.end.compact_revision > 0 {
            etcd.compact(end.past.end.compact_revision).await.map_err(MirrorError::Etcd)?;
        }
        Ok(end.past.end.revision)
    }

    /// Waits until a running mirror has written what it has received. Two writers at once could
    /// create a key again that the other one has created and deleted.
    async fn await_mirror(&mut self) -> Result<(), MirrorError> {
        let last = self.usage().await?.revision;
        let etcd = Etcd::connect(self.to).await.map_err(MirrorError::Etcd)?;
        let mut seen = etcd.revision().await.map_err(MirrorError::Etcd)?;
        let mut seen_since = Instant::now();

        while seen < last && seen_since.elapsed() < STILL_FOR {
            sleep(LOOK_PERIOD).await;
            let revision = etcd.revision().await.map_err(MirrorError::Etcd)?;
            if revision != seen {
                seen = revision;
                seen_since = Instant::now();
            }
        }
        Ok(())
    }

    async fn complete_and_fence(&mut self) -> Result<(Etcd, TenantEnd), MirrorError> {
        self.await_mirror().await?;

        let mut replica = Replica::open(self.name, self.to).await?;
        let end = self.read(replica.revision, Some(&mut replica)).await?;
        // The profile is read after the changes, so a write may lie between the two.
        let is_last = self.usage().await?.revision == end.past.end.revision;
        if end.past.profile.phase != TenantPhase::Suspended || !is_last {
            return Err(MirrorError::Resumed);
        }
        self.prove(&replica).await?;
        replica.hold(end.leases.clone().into_iter().collect()).await?;
        replica.check_revision().await?;

        let fence = EtcdWrite::Put { key: FENCE_KEY.into(), value: self.name.to_string().into(), lease: 0 };
        let once = EtcdGuard::ChangedBefore(FENCE_KEY.into(), end.past.end.revision + 1);
        let fenced_at = replica.etcd.txn(vec![once], vec![fence]).await.map_err(MirrorError::Etcd)?;
        if fenced_at != Some(end.past.end.revision + 1) {
            return Err(MirrorError::Overtaken);
        }
        Ok((replica.etcd, end))
    }

    /// Returns the etcd and the tenant's revision, if the etcd's fence follows that revision.
    async fn fenced(&mut self) -> Result<Option<(Etcd, i64)>, MirrorError> {
        let revision = self.usage().await?.revision;
        let etcd = Etcd::connect(self.to).await.map_err(MirrorError::Etcd)?;
        let from_fence = etcd.keys((FENCE_KEY.into(), Bytes::new()), 0, 1).await.map_err(MirrorError::Etcd)?;

        let is_fence = |found: &EtcdChange| {
            found.key == FENCE_KEY && found.value == self.name.as_bytes() && found.mod_revision == revision + 1
        };
        Ok(from_fence.iter().any(is_fence).then_some((etcd, revision)))
    }

    async fn usage(&mut self) -> Result<api::Usage, MirrorError> {
        let cell = &mut self.cell;
        let tenant = retry!(cell, cell.tenant(self.name).await)?;
        let tenant = tenant.ok_or_else(|| CellsError::NoTenant(self.name.to_string()))?;
        Ok(tenant.usage.unwrap_or_default())
    }

    /// Fails unless the etcd has the tenant's users, and its keys as they were at one revision.
    async fn prove(&mut self, replica: &Replica) -> Result<(), MirrorError> {
        let revision = replica.revision;
        let usage = self.usage().await?;
        if revision > usage.revision {
            return Err(MirrorError::Ahead { etcd: revision, tenant: usage.revision, key: None });
        }
        if revision < usage.compact_revision {
            return Err(MirrorError::Gap { etcd: revision, tenant: usage.compact_revision });
        }

        let end = self.read(usage.revision, None).await?;
        if users_of(end.past.end.auth) != Side::etcd(&replica.etcd).users().await? {
            return Err(MirrorError::Users);
        }

        let request = api::HashTenantRequest { name: self.name.to_string(), revision };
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
