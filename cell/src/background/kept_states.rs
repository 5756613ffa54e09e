//! The task that tells the cell of this member's [kept states](crate::member::kept_states), and
//! removes those that nobody needs any more.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tenure_archive::loss::{KEPT_STATE_LABEL, KeptState};
use tenure_storage::TenantCommand;
use tenure_storage::missing::MissingWrites;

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

    let tenant = cell.store.tenant_id(&kept.tenant).and_then(|id| cell.store.reader(id));
    let is_needed = |missing: MissingWrites| missing.index == kept.index;
    let Some(tenant) = tenant.filter(|tenant| MissingWrites::of(&tenant.profile()).is_some_and(is_needed)) else {
        remove(cell, kept).await;
        return Ok(());
    };

    let profile = tenant.profile();
    if profile.labels.contains_key(KEPT_STATE_LABEL) || profile.transit.is_some() {
        return Ok(());
    }

    let own = cell.store.membership().member(cell.identity().member_id).map(|own| own.name.clone());
    let file = cell.kept_states.path(&kept).display().to_string();
    let label = KeptState { member: own.unwrap_or_default(), file }.to_label();
    let labels = vec![(KEPT_STATE_LABEL.to_string(), Some(label))];
    cell.change_tenant(tenant.id(), TenantCommand::Update { limits: Vec::new(), labels }).await.map(drop)
}

async fn remove(cell: &Inner, kept: Kept) {
    let states = Arc::clone(&cell.kept_states);
    let path = states.path(&kept);
    match tenure_tasks::spawn_blocking("kept-states", move || states.remove(&kept)).await {
        Ok(Ok(())) => tracing::info!(path = %path.display(), "removed a kept state, because its tenant lacks nothing"),
        Ok(Err(error)) => tracing::debug!(%error, "remove a kept state"),
        Err(_) => {}
    }
}
