//! Compaction of tenants that ask for it with the label [`HISTORY_LABEL`].
//!
//! It is for clients that do not compact, such as Kamaji's kube-apiservers. It works as they would:
//! it notes a tenant's revision, and compacts to it once the label's seconds have passed. So the
//! tenant keeps between one and two such periods. A label moves and is restored with its tenant.
//! A tenant that has lost its anchor keeps all its history, because that has its erased keys.
//!
//! Every member notes the revisions, so that the next leader goes on. The leader alone proposes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::{Duration, Instant};

use tenure_storage::profile::HISTORY_LABEL;
use tenure_storage::{TenantId, Transit};

use super::auto_compaction::{compact, may_compact};
use crate::member::failure::for_tenant;
use crate::member::inner::Inner;

/// Time between two readings of the labels.
const PERIOD: Duration = Duration::from_secs(5);

pub(super) fn seconds_of(label: &str) -> Option<u64> {
    tenure_units::count_of(label, Duration::from_secs(1))
}

pub(crate) async fn compact_labelled(cell: Weak<Inner>) {
    // Only tenants that have something to compact are here.
    let mut noted = BTreeMap::<TenantId, (Instant, i64)>::new();
    // The log names each tenant once whose label is not understood.
    let mut unreadable = BTreeSet::new();
    loop {
        tokio::time::sleep(PERIOD).await;
        let Some(cell) = cell.upgrade() else { return };

        let before = std::mem::take(&mut noted);
        for (tenant, revision) in cell.store.revisions() {
            let look = look_at(&cell, tenant, revision, before.get(&tenant).copied(), &mut unreadable);
            if let Some(note) = for_tenant("labelled-compaction", tenant, look).await.flatten() {
                noted.insert(tenant, note);
            }
        }
    }
}

/// Compacts a tenant to the revision noted `before`, if that is due. Returns what to note now.
async fn look_at(
    cell: &Inner,
    tenant: TenantId,
    revision: i64,
    before: Option<(Instant, i64)>,
    unreadable: &mut BTreeSet<TenantId>,
) -> Option<(Instant, i64)> {
    let reader = cell.store.reader(tenant)?;
    let profile = reader.profile();
    let label = profile.labels.get(HISTORY_LABEL).filter(|label| !label.is_empty())?;
    let seconds = seconds_of(label);
    if seconds.is_none() && unreadable.insert(tenant) {
        tracing::warn!(%tenant, label, "the tenant is not compacted: set {HISTORY_LABEL} to seconds, such as 300");
    }
    let Some(seconds @ 1..) = seconds else { return None };

    let compacted = reader.state().compact_revision.max(1);
    if revision <= compacted || profile.transit.as_ref().is_some_and(Transit::is_elsewhere) {
        return None;
    }

    let now = (Instant::now(), revision);
    let (since, old) = before.filter(|(_, old)| *old > compacted).unwrap_or(now);
    let is_due = since.elapsed() >= Duration::from_secs(seconds);
    let is_anchored = || matches!(reader.has_lost_anchor().map_err(|fault| cell.report(fault)), Ok(false));

    let is_done = is_due && may_compact(cell, tenant) && is_anchored() && compact(cell, tenant, old).await;
    Some(if is_done { now } else { (since, old) })
}
