//! Notifications of changes to tenants, for the connections and tasks that follow them.
//!
//! The apply thread sends them, so nothing here blocks. A connection waits for the next change of
//! its own tenant, and then checks whether it may go on. The few that depend on all tenants wait
//! for a counter to move. Deleted tenants also join a queue, from which a task releases their
//! space.
//!
//! What must hold: a change of one tenant wakes no connection of another.

use std::collections::{BTreeSet, HashMap, VecDeque};

use parking_lot::Mutex;
use tenure_storage::TenantId;
use tokio::sync::{Notify, watch};

/// Changes whose tenants are remembered. Whoever has missed more reads all tenants again.
const RECENT_MAX: usize = 1_024;

/// Those who follow changes, and the queue of deleted tenants.
#[derive(Default)]
pub(crate) struct TenantChanges {
    /// Deleted tenants whose space is still to be released. The queue holds each tenant once.
    deleted: Mutex<BTreeSet<TenantId>>,
    added: Notify,
    /// Tenants whose next change somebody has asked for. That change drops the sender.
    followed: Mutex<HashMap<TenantId, watch::Sender<()>>>,
    recent: Mutex<Recent>,
    /// Counts changes of existing tenants and of the cell's access, and replacements of the state.
    pub(crate) seen: watch::Sender<u64>,
    /// Counts tenants that were made, and replacements of the whole state.
    pub(crate) made: watch::Sender<u64>,
}

#[derive(Default)]
struct Recent {
    count: u64,
    /// The tenants of the last changes, the newest last.
    tenants: VecDeque<TenantId>,
}

/// Internal. The tenants that were created, changed or deleted after an earlier answer.
#[doc(hidden)]
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangedTenants {
    /// What the next question passes.
    pub count: u64,
    /// `None`: any tenant may have changed.
    pub tenants: Option<Vec<TenantId>>,
}

impl TenantChanges {
    /// Adds a deleted tenant to the queue. Never blocks.
    pub(crate) fn deleted(&self, tenant: TenantId) {
        self.deleted.lock().insert(tenant);
        self.added.notify_one();
    }

    /// Announces a change of a tenant, or its end. Never blocks.
    pub(crate) fn changed(&self, tenant: TenantId) {
        self.remember(tenant);
        self.wake(tenant);
        self.seen.send_modify(|changes| *changes += 1);
    }

    /// Announces a tenant that was made. Never blocks.
    pub(crate) fn created(&self, tenant: TenantId) {
        self.remember(tenant);
        self.made.send_modify(|made| *made += 1);
    }

    /// Announces a change of the cell's access. Never blocks.
    pub(crate) fn access_changed(&self) {
        self.seen.send_modify(|changes| *changes += 1);
    }

    /// Announces that any tenant may have changed. Never blocks.
    pub(crate) fn state_replaced(&self) {
        let mut recent = self.recent.lock();
        recent.count += 1;
        recent.tenants.clear();
        drop(recent);

        let followed = std::mem::take(&mut *self.followed.lock());
        drop(followed);
        self.seen.send_modify(|changes| *changes += 1);
        self.made.send_modify(|made| *made += 1);
    }

    /// Returns a future that ends with the first change of the tenant after this call.
    pub(crate) fn next_of(&self, tenant: TenantId) -> impl Future<Output = ()> + use<> {
        let mut follower = self.followed.lock().entry(tenant).or_default().subscribe();
        async move {
            // Nothing is ever sent.
            let _ = follower.changed().await;
        }
    }

    /// Ends the futures of [`TenantChanges::next_of`] for this tenant.
    pub(crate) fn wake(&self, tenant: TenantId) {
        // Its followers are woken outside the lock.
        let sender = self.followed.lock().remove(&tenant);
        drop(sender);
    }

    fn remember(&self, tenant: TenantId) {
        let mut recent = self.recent.lock();
        if recent.tenants.len() == RECENT_MAX {
            recent.tenants.pop_front();
        }
        recent.tenants.push_back(tenant);
        recent.count += 1;
    }

    /// Returns what has changed since an answer with this count. `None`: there was no answer yet.
    pub(crate) fn since(&self, count: Option<u64>) -> ChangedTenants {
        let recent = self.recent.lock();
        let missed = count.and_then(|count| usize::try_from(recent.count.checked_sub(count)?).ok());
        let first = missed.and_then(|missed| recent.tenants.len().checked_sub(missed));
        let tenants = first.map(|first| recent.tenants.range(first..).copied().collect());
        ChangedTenants { count: recent.count, tenants }
    }

    /// Waits for a deleted tenant and removes it from the queue. For one task alone.
    pub(crate) async fn next_deleted(&self) -> TenantId {
        loop {
            if let Some(next) = self.deleted.lock().pop_first() {
                return next;
            }
            self.added.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::TenantUpdate;
    use crate::testing::TestCell;

    #[tokio::test]
    async fn a_change_wakes_only_those_who_follow_its_tenant() {
        let test = TestCell::open().await;
        let (cell, other) = (test.cell(), test.tenant("other"));
        let of_neighbour = test.tenant("default").next_change();

        let of_label = other.next_change();
        let labels = vec![("team".to_string(), Some("a".to_string()))];
        cell.update_tenant(&other, TenantUpdate { labels, ..TenantUpdate::default() }).await.unwrap();
        assert!(of_label.now_or_never().is_some());

        let of_deletion = other.next_change();
        cell.create_tenant("third").await.unwrap();
        cell.delete_tenant(&other).await.unwrap();
        assert!(of_deletion.now_or_never().is_some());
        assert!(of_neighbour.now_or_never().is_none());

        assert!(other.next_change().now_or_never().is_some(), "who comes too late does not wait for ever");
        assert!(!cell.0.changes.followed.lock().contains_key(&other.id()));
    }

    #[test]
    fn a_replaced_state_may_have_changed_any_tenant() {
        let changes = TenantChanges::default();
        let (next, before) = (changes.next_of(TenantId(1)), changes.since(None).count);
        changes.state_replaced();
        changes.changed(TenantId(2));

        assert!(next.now_or_never().is_some());
        assert_eq!(changes.since(Some(before)).tenants, None);
    }

    #[test]
    fn who_has_missed_too_many_changes_is_told_so() {
        let changes = TenantChanges::default();
        changes.created(TenantId(1));
        let before = changes.since(None);
        assert_eq!(before.tenants, None);
        assert_eq!(changes.since(Some(before.count)).tenants, Some(Vec::new()));

        (0..RECENT_MAX).for_each(|_| changes.changed(TenantId(2)));
        assert_eq!(changes.since(Some(before.count)).tenants, Some(vec![TenantId(2); RECENT_MAX]));
        changes.changed(TenantId(3));
        assert_eq!(changes.since(Some(before.count)).tenants, None);
    }
}
