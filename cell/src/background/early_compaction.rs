//! Compaction of a tenant that is short of space, before its next regular one.
//!
//! `apply` names such a tenant whenever a client wants to write, so a copy that nobody uses keeps
//! its history. The leader compacts away the older half of the tenant's revisions, and does so
//! again until enough is free. So as much history stays as fits.
//!
//! What must hold: only a tenant that is compacted anyway loses history. Its clients cope with a
//! compacted revision, whereas another tenant's history may be its data.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use tenure_storage::profile::HISTORY_LABEL;
use tenure_storage::{Command, TenantId};

use super::labelled_compaction::seconds_of;
use crate::error::CellError;
use crate::member::failure::for_tenant;
use crate::member::inner::Inner;
use crate::member::state_machine::Background;

/// Pause after each look, because a busy tenant is named again at once.
const PAUSE: Duration = Duration::from_millis(20);

/// Time between two log lines. A loop can cause several compactions a second.
const SAY_PERIOD: Duration = Duration::from_secs(10);

/// `compacts_all`: the cell has `--auto-compaction-retention`.
pub(crate) async fn compact_early(cell: Weak<Inner>, background: Arc<Background>, compacts_all: bool) {
    let mut last = TenantId(0);
    let mut said = None::<Instant>;
    loop {
        let Some(tenant) = background.short_of_space.take_behind(&mut last) else {
            background.short_of_space.added().await;
            continue;
        };

        let Some(cell) = cell.upgrade() else { return };
        let halved = for_tenant("early-compaction", tenant, halve_history(&cell, tenant, compacts_all)).await;
        match halved.unwrap_or(Ok(None)) {
            Ok(Some((name, revision))) if said.is_none_or(|said| said.elapsed() >= SAY_PERIOD) => {
                said = Some(Instant::now());
                tracing::info!(tenant = name, revision, "compacted a tenant early, because it is near its limit");
            }
            Ok(_) => {}
            Err(error) => tracing::debug!(%tenant, %error, "compact a tenant that is short of space"),
        }

        drop(cell);
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns the tenant's name and its new compact revision, if this member has compacted it.
async fn halve_history(cell: &Inner, tenant: TenantId, compacts_all: bool) -> Result<Option<(String, i64)>, CellError> {
    let Some(reader) = cell.store.reader(tenant) else { return Ok(None) };
    if !cell.raft.status().is_leader {
        return Ok(None);
    }

    let state = reader.state();
    let compacted = state.compact_revision.max(1);
    // What the last compaction frees is known only once it is reclaimed.
    if state.reclaimed_revision < state.compact_revision || state.revision <= compacted {
        return Ok(None);
    }

    let has_label = matches!(reader.profile().labels.get(HISTORY_LABEL).and_then(|label| seconds_of(label)), Some(1..));
    let is_compacted_by_label = has_label && !reader.has_lost_anchor().map_err(|fault| cell.report(fault))?;
    let is_compacted_anyway =
        compacts_all || is_compacted_by_label || reader.has_compactor().map_err(|fault| cell.report(fault))?;
    if !is_compacted_anyway || !cell.store.is_short_of_space(&reader) {
        return Ok(None);
    }

    let revision = state.revision - (state.revision - compacted) / 2;
    cell.propose(tenant, Command::Compact { revision }).await?.result?;
    Ok(Some((reader.name().to_string(), revision)))
}
