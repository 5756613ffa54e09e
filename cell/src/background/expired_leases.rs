//! The task that revokes expired leases while this member leads.
//!
//! It polls the [`lessor`] for leases whose deadline has passed, and proposes their revokes in the
//! term that this member leads, or not at all. Another leader may let the same leases live.

use std::sync::Weak;
use std::sync::atomic::Ordering;

use futures::StreamExt;
use tenure_storage::{Command, LeaseId, Outcome, Refusal, TenantId};

use crate::member::failure::for_tenant;
use crate::member::inner::Inner;
use crate::member::lessor;

/// Revokes proposed at the same time. The rest of a poll waits.
const REVOKES_IN_FLIGHT_MAX: usize = 256;

/// Proposes the revokes of expired leases while this member leads.
pub(crate) async fn revoke_expired(cell: Weak<Inner>) {
    let mut poll = tokio::time::interval(lessor::POLL_PERIOD);
    poll.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        poll.tick().await;
        let Some(cell) = cell.upgrade() else { return };
        let Some(term) = cell.lessor.led_term() else { continue };

        // No client can renew a lease before the member serves, so their times begin then.
        if !cell.is_set_up.load(Ordering::Acquire) {
            cell.lessor.start_over();
            continue;
        }

        let cell = &cell;
        futures::stream::iter(cell.lessor.take_expired())
            .for_each_concurrent(REVOKES_IN_FLIGHT_MAX, |(tenant, id)| async move {
                for_tenant("revoke-lease", tenant, revoke(cell, term, tenant, id)).await;
            })
            .await;
    }
}

async fn revoke(cell: &Inner, term: u64, tenant: TenantId, id: LeaseId) {
    // Earlier revokes of this poll may have taken long. The lease may have been revoked
    // and granted anew in the meantime.
    if !cell.lessor.is_expired(tenant, id) {
        return;
    }

    match cell.propose_in(Some(term), tenant, Command::LeaseRevoke { id }).await {
        // A client may have revoked it first.
        Ok(Outcome { result: Ok(_) | Err(Refusal::LeaseNotFound(_)), .. }) => {}
        Ok(Outcome { result: Err(refusal), .. }) => {
            tracing::warn!(%tenant, lease = %id, %refusal, "revoke an expired lease");
        }
        Err(error) => tracing::debug!(%tenant, lease = %id, %error, "revoke an expired lease"),
    }
}
