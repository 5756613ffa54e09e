//! Progress for a tenant's watchers after each of its compactions, and before a move or a stop.
//!
//! A client resumes a broken watch at the last revision that it was told. If that revision is
//! compacted, a kube-apiserver rebuilds its cache and ends the watches of its own clients. Progress
//! after each compaction keeps an idle watch resumable, whether a stop, a crash or a move ends it.
//!
//! A client that is between two connections misses that progress. So a watch whose end is planned
//! gets progress beforehand.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use tenure_storage::TenantId;

use crate::member::inner::Inner;
use crate::member::state_machine::Background;

/// The pause before a step is so many times as long as the last step. That bounds the work for a
/// tenant that has very many streams and compacts without end.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// Time over which a stop spreads the tenants' progress. Streams are cut after 7 s at the earliest.
const STOP_SPREAD: Duration = Duration::from_secs(5);

pub(crate) async fn notify(cell: Weak<Inner>, background: Arc<Background>) {
    tokio::join!(notify_when_due(&cell, &background), notify_at_stop(&cell));
}

async fn notify_at_stop(cell: &Weak<Inner>) -> Option<()> {
    let mut stopping = cell.upgrade()?.is_stopping.subscribe();
    stopping.wait_for(|is_stopping| *is_stopping).await.ok()?;

    let tenants = cell.upgrade()?.store.tenants();
    let pause = STOP_SPREAD.checked_div(u32::try_from(tenants.len()).ok()?)?;
    let mut turns = tokio::time::interval(pause);

    for (tenant, _) in tenants {
        turns.tick().await;
        if let Some(reader) = cell.upgrade()?.store.reader(tenant) {
            reader.notify_progress();
        }
    }
    Some(())
}

async fn notify_when_due(cell: &Weak<Inner>, background: &Background) {
    let mut last = TenantId(0);
    let mut took = Duration::ZERO;
    loop {
        let Some(tenant) = background.owed_progress.take_behind(&mut last) else {
            background.owed_progress.added().await;
            continue;
        };

        tokio::time::sleep(PAUSE_MIN.max(took * PAUSE_FACTOR)).await;
        let began = Instant::now();
        let Some(cell) = cell.upgrade() else { return };
        if let Some(reader) = cell.store.reader(tenant) {
            reader.notify_progress();
        }
        took = began.elapsed();
    }
}
