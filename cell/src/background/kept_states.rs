//! The task that tells the cell of this member's [kept states](crate::member::kept_states), and
//! removes those that nobody needs any more.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tenure_archive::loss::KeptState;
use tenure_storage::missing::{KEPT_STATE_LABEL, MissingWrites};
use tenure_storage::{Profile, TenantCommand};

use crate::error::CellError;
use crate::member::inner::Inner;
use crate::member::kept_states::Kept;

const PERIOD: Duration = Duration::from_secs(1);

pub(crate) async fn follow_kept_states(cell: Weak<Inner>) {
    loop {
        tokio::time::sleep(PERIOD).await;
        let Some(cell) = cell.upgrade() else { return };
        if !cell.is_set_up.load(Ordering::Acquire) {
            continue;
        }

        for kept in cell.kept_states.all() {
            if let Err(error) = follow(&cell, kept).await {
                tracing::debug!(%error, "tell the cell of a kept state");
            }
        }
    }
}

async fn follow(cell: &Inner, kept: Kept) -> Result<(), CellError> {
    // The file is older than the state that says why it is needed.
    cell.read_barrier().await?;

    // A resume may still be refused after the loss was accepted, so the file waits for the resume.
    let tenant = cell.store.tenant_id(&kept.tenant).and_then(|id| cell.store.reader(id));
    let Some(tenant) = tenant.filter(|tenant| is_unsettled(&tenant.profile())) else {
        remove(cell, kept).await;
        return Ok(());
    };

    let profile = tenant.profile();
    let is_of_this_loss = MissingWrites::of(&profile).is_some_and(|missing| missing.index == kept.index);
    let named = profile.labels.get(KEPT_STATE_LABEL).and_then(|label| KeptState::of_label(label));
    let has_more = named.is_none_or(|named| named.applied_index < kept.applied_index);
    if !is_of_this_loss || !has_more || profile.transit.is_some() {
        return Ok(());
    }

    let own = cell.store.membership().member(cell.identity().member_id).map(|own| own.name.clone());
    let file = cell.kept_states.path(&kept).display().to_string();
    let label = KeptState { applied_index: kept.applied_index, member: own.unwrap_or_default(), file }.to_label();
    let labels = vec![(KEPT_STATE_LABEL.to_string(), Some(label))];
    cell.change_tenant(tenant.id(), TenantCommand::Update { limits: Vec::new(), labels }).await.map(drop)
}

fn is_unsettled(profile: &Profile) -> bool {
    profile.stopped_because().is_some() || MissingWrites::of(profile).is_some()
}

async fn remove(cell: &Inner, kept: Kept) {
    let states = Arc::clone(&cell.kept_states);
    let path = states.path(&kept);
    match tenure_tasks::spawn_blocking("kept-states", move || states.remove(&kept)).await {
        Ok(Ok(())) => tracing::info!(path = %path.display(), "removed a kept state, because its tenant is resumed"),
        Ok(Err(error)) => tracing::debug!(%error, "remove a kept state"),
        Err(_) => {}
    }
}
