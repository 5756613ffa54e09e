//! The etcd of a mirror, and the txns that repeat the tenant's revisions there.
//!
//! No guard can name an etcd's revision, so each answer is checked instead. The guards ensure that
//! a txn takes effect only after the one before it, never after a fall-back, and at most once as
//! far as the keys can tell.

use std::collections::{BTreeSet, VecDeque};

use tenure_etcd_client::mirroring::{EtcdGuard, EtcdWrite};
use tenure_etcd_client::{Etcd, EtcdAddress, EtcdChange, EtcdError};

use super::error::MirrorError;
use super::fence::{FENCE_KEY, fence_revision};
use super::leases::{self, Stamp};
use super::spacing::send_spaced;
use crate::held_ttl::held;

/// Txns that are under way at the same time, so that the etcd syncs its log once for all.
pub(super) const TXNS_TOGETHER_MAX: usize = 32;

/// Their values end after so many bytes. The etcd may need longer than the gap for a large txn, and
/// logs all txns in vain that overtake it.
const BYTES_TOGETHER_MAX: usize = 512 << 10;

/// The operations of a txn that tries the etcd's `--max-txn-ops`, whose default is 128.
const TRIED_OPERATIONS: usize = 1_000;

/// The TTL of a lease that has ended in the tenant before the mirror has asked for it.
const ENDED_LEASE_SECONDS: i64 = 10;

/// All changes of one revision, in their order.
#[derive(Debug)]
struct WholeRevision {
    revision: i64,
    changes: Vec<EtcdChange>,
}

impl WholeRevision {
    /// Returns guards that hold until the etcd has this revision.
    ///
    /// Revision 5 updates a key, and 6 deletes it. A late copy of 5 must not bring the key back, so
    /// it requires that the key exists. A revision that only creates keys has no such guard, which
    /// is why a fall-back waits for the mirror.
    fn once(&self) -> Vec<EtcdGuard> {
        let unchanged = |change: &EtcdChange| EtcdGuard::ChangedBefore(change.key.clone(), self.revision);
        match self.changes.iter().find(|change| change.is_deletion || change.version > 1) {
            Some(of_existing) => vec![unchanged(of_existing), EtcdGuard::Exists(of_existing.key.clone())],
            None => Vec::from_iter(self.changes.first().map(unchanged)),
        }
    }
}

/// Revisions that wait to be written, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Waiting(VecDeque<WholeRevision>);

impl Waiting {
    pub(super) fn push(&mut self, change: EtcdChange) {
        match self.0.back_mut() {
            Some(last) if last.revision == change.mod_revision => last.changes.push(change),
            Some(_) | None => self.0.push_back(WholeRevision { revision: change.mod_revision, changes: vec![change] }),
        }
    }

    pub(super) fn revisions(&self) -> usize {
        self.0.len()
    }

    /// Returns the guards and writes of up to `count` txns that may be sent together.
    ///
    /// The etcd may take them in any order. So each but the first requires a put of the revision
    /// before it, and a revision without a put is the last.
    fn txns(&self, count: usize) -> Vec<(Vec<EtcdGuard>, Vec<EtcdWrite>)> {
        let mut txns = Vec::new();
        let Some(first) = self.0.front() else { return txns };
        let unfenced = EtcdGuard::ChangedBefore(FENCE_KEY.into(), first.revision);
        let mut after = None;
        let mut bytes = 0;

        for (whole, expected) in self.0.iter().zip(first.revision..).take(count) {
            let WholeRevision { revision, changes } = whole;
            if *revision != expected || bytes >= BYTES_TOGETHER_MAX {
                break;
            }
            bytes += changes.iter().map(|change| change.value.len()).sum::<usize>();

            let mut guards = whole.once();
            guards.push(unfenced.clone());
            guards.extend(after);
            txns.push((guards, changes.iter().map(write_of).collect()));

            let Some(put) = changes.iter().find(|change| !change.is_deletion) else { break };
            after = Some(EtcdGuard::ChangedAt(put.key.clone(), *revision));
        }
        txns
    }
}

fn write_of(change: &EtcdChange) -> EtcdWrite {
    let key = change.key.clone();
    if change.is_deletion {
        return EtcdWrite::Delete { key };
    }
    EtcdWrite::Put { key, value: change.value.clone(), lease: change.lease }
}

/// A connection to an etcd that was seeded for the tenant.
pub(super) struct Replica {
    pub(super) etcd: Etcd,
    /// The etcd's revision, unless somebody else has written.
    pub(super) revision: i64,
    /// The newest one is last. An interrupted change leaves two.
    stamps: BTreeSet<Stamp>,
    /// The other leases.
    leases: BTreeSet<i64>,
}

impl Replica {
    pub(super) async fn open(tenant: &str, address: &EtcdAddress) -> Result<Self, MirrorError> {
        let etcd = Etcd::connect(address).await.map_err(MirrorError::Etcd)?;
        // A linearizable read comes first, because a member lists its leases without one.
        let revision = etcd.revision().await.map_err(MirrorError::Etcd)?;

        let mut leases = BTreeSet::from_iter(etcd.leases().await.map_err(MirrorError::Etcd)?);
        let stamps = BTreeSet::from_iter(leases.iter().filter_map(|id| Stamp::of(tenant, *id)));
        if stamps.is_empty() {
            return Err(match fence_revision(&etcd, tenant).await.map_err(MirrorError::Etcd)? {
                Some(_) => MirrorError::TakenOver(tenant.to_string()),
                None => MirrorError::NoMirror(tenant.to_string()),
            });
        }
        leases.retain(|id| Stamp::of(tenant, *id).is_none());
        Ok(Replica { etcd, revision, stamps, leases })
    }

    /// Fails now if the etcd is full, or would refuse the end of a lease with many keys later. The
    /// guards never hold, so nothing is written.
    pub(super) async fn try_a_large_txn(&self) -> Result<(), MirrorError> {
        let guards = vec![EtcdGuard::ChangedBefore(FENCE_KEY.into(), 0); TRIED_OPERATIONS];
        let put = EtcdWrite::Put { key: FENCE_KEY.into(), value: Default::default(), lease: 0 };
        self.etcd.txn(guards, vec![put]).await.map_err(MirrorError::Etcd)?;
        Ok(())
    }

    /// Returns whether another connection leads to this same etcd. The id alone does not tell,
    /// because a cell's `default` has the id of an etcd with the same flags.
    pub(super) async fn is_same_as(&self, other: &Etcd) -> Result<bool, EtcdError> {
        if other.cluster_id != self.etcd.cluster_id {
            return Ok(false);
        }
        let leases = BTreeSet::from_iter(other.leases().await?);
        Ok(self.stamps.iter().any(|stamp| leases.contains(&stamp.id)))
    }

    /// Fails if somebody else has written to the etcd.
    pub(super) async fn check_revision(&self) -> Result<(), MirrorError> {
        let present = self.etcd.revision().await.map_err(MirrorError::Etcd)?;
        if present == self.revision { Ok(()) } else { Err(MirrorError::Overtaken) }
    }

    /// Writes at least the first of the waiting revisions. Each must be whole.
    pub(super) async fn write(&mut self, waiting: &mut Waiting) -> Result<(), MirrorError> {
        let Some(first) = waiting.0.front() else { return Ok(()) };
        if first.revision != self.revision + 1 {
            return Err(MirrorError::Gap { etcd: self.revision, tenant: first.revision });
        }
        let ended = self.missing_leases(waiting).into_iter().map(|id| (id, ENDED_LEASE_SECONDS));
        self.hold(ended.collect()).await?;

        let txns = waiting.txns(TXNS_TOGETHER_MAX);
        let sent = txns.into_iter().map(|(guards, writes)| self.etcd.txn(guards, writes));
        let answers = send_spaced(sent).await.map_err(MirrorError::Etcd)?;

        let mut written = 0;
        for revision in answers.into_iter().map_while(|answer| answer) {
            if revision != self.revision + 1 {
                return Err(MirrorError::Overtaken);
            }
            self.revision = revision;
            waiting.0.pop_front();
            written += 1;
        }
        if written == 0 {
            return Err(MirrorError::Overtaken);
        }
        Ok(())
    }

    /// Returns the leases that the next write may name, and that the etcd lacks.
    pub(super) fn missing_leases(&self, waiting: &Waiting) -> Vec<i64> {
        let changes = waiting.0.iter().take(TXNS_TOGETHER_MAX).flat_map(|next| &next.changes);
        self.lacking(changes.map(|change| change.lease).filter(|id| *id != 0).collect())
    }

    /// Returns those of the leases that the etcd lacks.
    pub(super) fn lacking(&self, leases: BTreeSet<i64>) -> Vec<i64> {
        leases.difference(&self.leases).copied().collect()
    }

    /// Grants those of the tenant's leases that the etcd lacks. Each comes with its true TTL.
    pub(super) async fn hold(&mut self, mut leases: Vec<(i64, i64)>) -> Result<(), MirrorError> {
        leases.retain(|(id, _)| !self.leases.contains(id));
        let grant = |(id, ttl_seconds): (i64, i64)| self.etcd.grant(id, held(ttl_seconds));
        leases::for_each(leases.clone(), grant).await.map_err(MirrorError::Etcd)?;
        self.leases.extend(leases.into_iter().map(|(id, _)| id));
        Ok(())
    }

    /// Revokes the leases that the tenant has no more, once the deletion of their keys has arrived.
    pub(super) async fn drop_other_leases(&mut self, present: &BTreeSet<i64>) -> Result<(), MirrorError> {
        let etcd = &self.etcd;
        let drop_one = |id: i64| async move { Ok(leases::drop_if_unused(etcd, id).await?.then_some(id)) };
        let ended = self.leases.difference(present).copied();
        let dropped = leases::for_each(ended, drop_one).await.map_err(MirrorError::Etcd)?;

        for id in dropped.into_iter().flatten() {
            self.leases.remove(&id);
        }
        Ok(())
    }

    /// Returns the second up to which the etcd is known to have all writes.
    pub(super) fn stamped_seconds(&self) -> i64 {
        self.stamps.last().map_or(0, |stamp| stamp.seconds())
    }

    /// Returns whether the last mirror has stopped because the etcd differs from this tenant.
    pub(super) fn has_differed(&self, tenant: &str) -> bool {
        self.stamps.contains(&Stamp::of_difference(tenant))
    }

    /// Notes a difference for a later fall-back without the cell, which cannot compare.
    pub(super) async fn note_difference(&self, tenant: &str) -> Result<(), MirrorError> {
        self.etcd.grant(Stamp::of_difference(tenant).id, held(1)).await.map_err(MirrorError::Etcd)
    }

    /// Replaces the stamp. The etcd has one at any time.
    pub(super) async fn stamp(&mut self, new: Stamp) -> Result<(), MirrorError> {
        if self.stamps.contains(&new) {
            return Ok(());
        }
        self.etcd.grant(new.id, held(1)).await.map_err(MirrorError::Etcd)?;
        for old in std::mem::replace(&mut self.stamps, BTreeSet::from([new])) {
            leases::drop_if_unused(&self.etcd, old.id).await.map_err(MirrorError::Etcd)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use rand::prelude::*;

    use super::*;

    /// The revisions of an etcd's keys, and what each revision has changed.
    #[derive(Default)]
    struct Model {
        keys: BTreeMap<Bytes, i64>,
        history: Vec<Vec<EtcdWrite>>,
    }

    impl Model {
        fn revision(&self) -> i64 {
            1 + i64::try_from(self.history.len()).unwrap()
        }

        fn txn(&mut self, (guards, writes): (Vec<EtcdGuard>, Vec<EtcdWrite>)) {
            let changed = |key: &Bytes| self.keys.get(key).copied().unwrap_or(0);
            let holds = |guard: &EtcdGuard| match guard {
                EtcdGuard::ChangedBefore(key, revision) => changed(key) < *revision,
                EtcdGuard::ChangedAt(key, revision) => changed(key) == *revision,
                EtcdGuard::Exists(key) => changed(key) > 0,
            };
            if !guards.iter().all(holds) {
                return;
            }
            let revision = self.revision() + 1;
            let mut has_changed = false;
            for write in &writes {
                has_changed |= match write {
                    EtcdWrite::Delete { key } => self.keys.remove(key).is_some(),
                    EtcdWrite::Put { key, .. } | EtcdWrite::Attach { key, .. } => {
                        self.keys.insert(key.clone(), revision);
                        true
                    }
                };
            }
            self.history.extend(has_changed.then_some(writes));
        }
    }

    fn random_history(random: &mut StdRng) -> Waiting {
        let mut waiting = Waiting::default();
        let mut versions = BTreeMap::new();
        for mod_revision in 2..100 {
            let count = random.random_range(1..3);
            for key in [b"a", b"b", b"c", b"d"].choose_multiple(random, count) {
                let key = Bytes::from_static(*key);
                let before = versions.get(&key).copied().unwrap_or(0);
                let is_deletion = before > 0 && random.random_ratio(1, 3);
                let version = if is_deletion { 0 } else { before + 1 };
                versions.insert(key.clone(), version);
                let value = Bytes::from(mod_revision.to_string());
                waiting.push(EtcdChange {
                    is_deletion,
                    key,
                    create_revision: 0,
                    mod_revision,
                    version,
                    value,
                    lease: 0,
                });
            }
        }
        waiting
    }

    #[test]
    fn txns_that_arrive_in_any_order_make_the_same_history() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut waiting = random_history(&mut random);
            let writes = |whole: &WholeRevision| Vec::from_iter(whole.changes.iter().map(write_of));
            let wanted = Vec::from_iter(waiting.0.iter().map(writes));

            let mut etcd = Model::default();
            while waiting.revisions() > 0 {
                let mut txns = waiting.txns(random.random_range(1..=TXNS_TOGETHER_MAX));
                txns.shuffle(&mut random);
                txns.into_iter().for_each(|txn| etcd.txn(txn));
                waiting.0.retain(|whole| whole.revision > etcd.revision());
            }
            assert_eq!(etcd.history, wanted, "{seed}");
        }
    }

    #[test]
    fn a_large_txn_is_the_last_that_goes_together() {
        let mut waiting = random_history(&mut StdRng::seed_from_u64(0));
        assert!(waiting.txns(TXNS_TOGETHER_MAX).len() > 1);

        waiting.0[0].changes[0].value = vec![0; BYTES_TOGETHER_MAX].into();
        assert_eq!(waiting.txns(TXNS_TOGETHER_MAX).len(), 1);
    }

    #[test]
    fn no_txn_passes_the_fence() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let txns = random_history(&mut random).txns(TXNS_TOGETHER_MAX);
            let mut etcd = Model::default();
            txns.iter().take(random.random_range(0..=txns.len())).for_each(|txn| etcd.txn(txn.clone()));
            etcd.txn((Vec::new(), vec![EtcdWrite::Put { key: FENCE_KEY.into(), value: Bytes::new(), lease: 0 }]));
            let fenced_at = etcd.revision();

            txns.into_iter().for_each(|txn| etcd.txn(txn));
            assert_eq!(etcd.revision(), fenced_at, "{seed}");
        }
    }

    #[test]
    fn a_late_copy_of_an_update_or_a_deletion_changes_nothing() {
        for seed in 0..200 {
            let mut waiting = random_history(&mut StdRng::seed_from_u64(seed));
            let mut etcd = Model::default();
            let mut copies = Vec::new();
            while let Some(txn) = waiting.txns(1).pop() {
                let whole = waiting.0.pop_front().unwrap();
                if whole.changes.iter().any(|change| change.version != 1) {
                    copies.push(txn.clone());
                }
                etcd.txn(txn);

                copies.iter().for_each(|copy| etcd.txn(copy.clone()));
                assert_eq!(etcd.revision(), whole.revision, "{seed}");
            }
        }
    }
}
