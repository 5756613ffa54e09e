//! Notices a tenant that has lost its clients (docs/design/tenants.md, "Lost clients").
//!
//! Members forget their clients at a restart. So the cell keeps one replicated fact: the tenant has
//! had a *steady* client, one that watches or stays connected. From then on the tenant is expected
//! to have a connection at some member.
//!
//! Each member records that fact for its own clients. The leader asks all members which tenants
//! are connected, for the metric. `tenurectl` and the operator ask the members themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::{Duration, Instant};

use tenure_storage::limits::LABELS_MAX;
use tenure_storage::profile::HAD_CLIENTS_LABEL;
use tenure_storage::{Command, TenantCommand, TenantId};

use crate::cell::Cell;
use crate::member::attendance::expects_clients;
use crate::member::inner::Inner;
use crate::proto::StateAsked;
use crate::tenant::handle::Tenant;

/// Time between two looks at this member's connections.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// A client without a watch is steady once its tenant has had a connection for this time.
const STEADY_AFTER: Duration = Duration::from_secs(60);

/// Tenants that one look records. Each takes an entry of the log, and all tenants of a cell need
/// one after an upgrade.
const RECORDS_MAX: usize = 64;

/// Time between two questions of the leader.
const ROLL_CALL_PERIOD: Duration = Duration::from_secs(10);

impl Cell {
    /// Internal. Tells the member how to list the tenants that have a connection to it.
    #[doc(hidden)]
    pub fn list_connected_with(&self, list: impl Fn() -> Vec<TenantId> + Send + Sync + 'static) {
        self.0.attendance.connected.get_or_init(|| Box::new(list));
    }

    /// Internal. Returns the tenants that have lost their clients, if this member leads.
    #[doc(hidden)]
    pub fn deserted_tenants(&self) -> Vec<String> {
        self.0.attendance.deserted.lock().clone()
    }
}

impl Tenant {
    /// Internal. Returns whether the tenant is in trouble if it has no connection at any member.
    #[doc(hidden)]
    pub fn expects_clients(&self) -> bool {
        expects_clients(&self.profile(), self.reader().revision())
    }
}

/// Records each tenant that has its first steady client at this member.
pub(crate) async fn record_steady_clients(cell: Weak<Inner>) {
    // Only connected tenants without a record are here.
    let mut connected_since = BTreeMap::<TenantId, Instant>::new();
    loop {
        tokio::time::sleep(LOOK_PERIOD).await;
        let Some(cell) = cell.upgrade() else { return };

        let before = std::mem::take(&mut connected_since);
        let mut steady = Vec::new();
        for tenant in cell.attendance.connected() {
            let Some(has_watchers) = watches_without_record(&cell, tenant) else { continue };
            let since = before.get(&tenant).copied().unwrap_or_else(Instant::now);
            connected_since.insert(tenant, since);
            if has_watchers || since.elapsed() >= STEADY_AFTER {
                steady.push(tenant);
            }
        }

        for tenant in steady.into_iter().take(RECORDS_MAX) {
            let labels = vec![(HAD_CLIENTS_LABEL.to_string(), Some("true".to_string()))];
            // The next look repeats what has failed.
            let _ = cell.propose(tenant, Command::Tenant(TenantCommand::Update { limits: Vec::new(), labels })).await;
        }
    }
}

/// Returns whether a tenant has watchers at this member. `None`: it has its record, or cannot take
/// one now.
fn watches_without_record(cell: &Inner, tenant: TenantId) -> Option<bool> {
    let reader = cell.store.reader(tenant)?;
    let profile = reader.profile();
    let takes_label = profile.labels.len() < LABELS_MAX && profile.transit.is_none() && !profile.is_stand_in();
    if !takes_label || profile.labels.contains_key(HAD_CLIENTS_LABEL) {
        return None;
    }

    let (_, watchers) = reader.watch_counts();
    Some(watchers > 0)
}

/// Keeps the list of the tenants that have lost their clients, while this member leads.
pub(crate) async fn call_roll(cell: Weak<Inner>) {
    loop {
        tokio::time::sleep(ROLL_CALL_PERIOD).await;
        let Some(cell) = cell.upgrade() else { return };

        let deserted = if cell.raft.status().is_leader { find_deserted(&cell).await } else { Vec::new() };
        *cell.attendance.deserted.lock() = deserted;
    }
}

async fn find_deserted(cell: &Inner) -> Vec<String> {
    let mut connected = BTreeSet::new();
    for answer in cell.ask_all(StateAsked { with_clients: true }).await {
        // A member of version 0.4.0 may have any tenant's clients.
        let Some(tenants) = answer.connected else { return Vec::new() };
        connected.extend(tenants.ids.into_iter().map(TenantId));
    }

    let mut deserted = Vec::new();
    for (tenant, revision) in cell.store.revisions() {
        let Some(reader) = cell.store.reader(tenant) else { continue };
        if !connected.contains(&tenant) && expects_clients(&reader.profile(), revision) {
            deserted.push(reader.name().to_string());
        }
    }
    deserted
}
