//! Progress for a tenant's watchers after each of its compactions.
//!
//! A client resumes a broken watch at the last revision that it was told. If that revision is
//! compacted, a kube-apiserver rebuilds its cache and ends the watches of its own clients. Progress
//! after each compaction keeps an idle watch resumable, whether a stop, a crash or a move ends it.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use tenure_storage::TenantId;

use crate::member::inner::Inner;
use crate::member::state_machine::Background;

/// The pause before a step is so many times as long as the last step. That bounds the work for a
/// tenant that has very many streams and compacts without end.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_millis(10);

pub(crate) async fn notify_after_compactions(cell: Weak<Inner>, background: Arc<Background>) {
    let (mut last, mut took) = (TenantId(0), Duration::ZERO);
    loop {
        let Some(tenant) = background.compacted.take_behind(&mut last) else {
            background.compacted.added().await;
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
