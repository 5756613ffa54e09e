//! The first fault of a member.
//!
//! A member that went on after a fault would differ from the others. So nothing is applied after
//! it, and [`Cell::failed`](crate::Cell::failed) passes the cause on to the program, which stops.
//! Damage is also recorded in the data directory, because the next start would not read the damaged
//! block, and would serve until a client does.

use std::path::Path;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tenure_storage::{Fault, FaultCause, TenantId};
use tokio::sync::watch;

use crate::data_dir::DataDir;

/// The texts of damage that [`into_text`] has returned, and that are still in use.
static TEXTS_OF_DAMAGE: Mutex<Vec<Weak<str>>> = Mutex::new(Vec::new());

/// Returns the text of a cause, for a released error that has no room for a kind. The text's
/// address then stands for the kind, and its words decide nothing.
pub(crate) fn into_text(cause: FaultCause) -> Arc<str> {
    if cause.kind.is_damage() {
        let mut texts = TEXTS_OF_DAMAGE.lock();
        texts.retain(|text| text.strong_count() > 0);
        texts.push(Arc::downgrade(&cause.text));
    }
    cause.text
}

/// Returns whether [`into_text`] has made this very text of damage.
pub(crate) fn is_of_damage(text: &Arc<str>) -> bool {
    let address = Arc::downgrade(text);
    TEXTS_OF_DAMAGE.lock().iter().any(|known| known.ptr_eq(&address))
}

/// Logs a row that fails its tenant's reads. The member goes on, because all may have that row.
pub(crate) fn log_undecodable(tenant: &str, fault: &Fault) {
    tracing::error!(tenant, %fault, "a row of this tenant cannot be decoded: see docs/operations/stopped-tenant.md");
}

/// Why this member cannot go on.
#[derive(Clone)]
pub(crate) struct Failure {
    /// `None` while the member can go on.
    pub(crate) cause: Arc<watch::Sender<Option<FaultCause>>>,
    data_dir: Arc<Path>,
}

impl Failure {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Failure { cause: Arc::new(watch::Sender::new(None)), data_dir: data_dir.into() }
    }

    /// Records a cause. Only the first one is kept: later failures follow from it.
    pub(crate) fn report(&self, cause: FaultCause) {
        // Before the program hears of the cause and ends.
        if cause.kind.is_damage()
            && self.cause.borrow().is_none()
            && let Err(error) = DataDir::mark_damaged(&self.data_dir, &cause)
        {
            tracing::warn!(%error, "cannot record the damage, so the next start does not refuse the data");
        }

        self.cause.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert(cause);
            is_first
        });
    }
}

/// Runs a task's step for one tenant, whose panic is no failure of the member. `None`: it panicked.
pub(crate) async fn for_tenant<T>(task: &'static str, tenant: TenantId, step: impl Future<Output = T>) -> Option<T> {
    let ended = tenure_tasks::caught(task, step).await;
    ended.inspect_err(|_| tracing::error!(task, %tenant, "skip a step for this tenant, because it panicked")).ok()
}
