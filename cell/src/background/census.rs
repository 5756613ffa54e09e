//! Keeps a census of each large tenant, so that the first page of a list need not count all keys.
//!
//! A census is in memory only. So a member takes it when it starts, before clients come.

use std::sync::Weak;
use std::time::Duration;

use tenure_storage::{CensusStep, TenantId};
use tokio::time::{sleep, timeout};

use crate::member::inner::Inner;

/// Time between two looks for tenants and spans that have grown.
const PERIOD: Duration = Duration::from_secs(5);

/// Longest time by which the censuses delay a start. The rest is counted while the member serves.
const START_DELAY_MAX: Duration = Duration::from_secs(5);

/// Pause after a step that has met a write.
const RETRY_AFTER: Duration = Duration::from_millis(1);

pub(crate) async fn take_at_start(cell: Weak<Inner>) {
    let _ = timeout(START_DELAY_MAX, complete_all(&cell)).await;
}

pub(crate) async fn keep(cell: Weak<Inner>) {
    while cell.strong_count() > 0 {
        // The first round runs during the election, so a start often finds little left to count.
        complete_all(&cell).await;
        sleep(PERIOD).await;
    }
}

async fn complete_all(cell: &Weak<Inner>) {
    let tenants = cell.upgrade().map(|cell| cell.store.choose_censuses());
    for tenant in tenants.unwrap_or_default() {
        loop {
            match step(cell, tenant).await {
                Some(CensusStep::More) => {}
                Some(CensusStep::Later) => sleep(RETRY_AFTER).await,
                Some(CensusStep::Done) | None => break,
            }
        }
    }
}

/// Takes turns with other tenants' reads. `None`: the step has failed, and the next round tries it.
async fn step(cell: &Weak<Inner>, tenant: TenantId) -> Option<CensusStep> {
    let cell = cell.upgrade()?;
    let store = cell.store.clone();
    let stepped = cell.read_pool.run(tenant, move || store.step_census(tenant)).await.ok()?;
    stepped.map_err(|fault| cell.report(fault)).ok()
}
