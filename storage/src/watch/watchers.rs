//! The watchers of one stream: which are synced, which need replay, and whose turn it is.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::index::GroupId;
use super::message::{EventBatch, WatchMessage};
use super::queue::Queue;

/// One client's stream with its watchers.
pub(super) struct HubStream {
    pub(super) queue: Arc<Queue>,
    pub(super) watchers: BTreeMap<i64, HubWatcher>,
    /// Watchers that need replay. They take turns, so that one with a long history to read does not
    /// delay the others.
    pub(super) unsynced: BTreeSet<i64>,
    /// The watcher that was replayed last.
    pub(super) replayed_last: i64,
    /// Number of synced watchers, of this stream and of the whole hub.
    pub(super) synced: usize,
    pub(super) synced_of_all: Arc<AtomicUsize>,
    /// Synced watchers that are ahead of the delivered revision: they start later, or were already
    /// sent a later revision. Entries: (last revision that they must not be sent, watch id).
    pub(super) ahead: BTreeSet<(i64, i64)>,
    /// Watchers that want periodic progress.
    pub(super) notified: BTreeSet<i64>,
    /// True if progress is due even to watchers that were sent events in this period.
    pub(super) is_due_to_all: bool,
    /// First watcher to which progress of the last tick is still due.
    pub(super) due_from: Option<i64>,
    /// Number of the last message that concerns all watchers, counted as in
    /// [`HubWatcher::last_message`].
    pub(super) last_message_to_all: u64,
    /// Next id to assign. The server never reuses an id that it assigned.
    pub(super) next_id: i64,
    /// Revision at the last progress request, until the response is queued.
    pub(super) progress_requested: Option<i64>,
}

/// One watcher.
pub(super) struct HubWatcher {
    pub(super) group: GroupId,
    /// Start revision, as the client specified it.
    pub(super) start_revision: i64,
    /// Events of earlier revisions were sent, or are not wanted.
    pub(super) next: i64,
    pub(super) phase: Phase,
    pub(super) fragment: bool,
    /// True if events were sent since the last tick. They replace a progress message.
    pub(super) sent_since_tick: bool,
    /// Number of the last message that concerns this watcher, as counted by [`Queue::push`].
    pub(super) last_message: u64,
    /// Revision of its entry in [`HubStream::ahead`].
    pub(super) ahead_to: Option<i64>,
}

/// How a watcher gets its next events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Synced,
    Unsynced,
    /// The client was told that the history is gone, and has not cancelled the watcher yet.
    Compacted,
}

impl HubWatcher {
    /// Returns true if the watcher was sent everything up to this revision. Returns false for a
    /// watcher that was created later, because its client already knows a later revision.
    pub(super) fn has_all_up_to(&self, revision: i64) -> bool {
        self.phase == Phase::Synced && self.start_revision <= revision && self.next <= revision + 1
    }
}

impl HubStream {
    pub(super) fn pick_id(&mut self) -> i64 {
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Returns the watcher after the one that was replayed last, among those that no queued message
    /// concerns.
    pub(super) fn next_to_replay(&self) -> Option<i64> {
        let taken = self.queue.taken_for_replay().filter(|taken| self.last_message_to_all <= *taken)?;
        let later = self.unsynced.range((Bound::Excluded(self.replayed_last), Bound::Unbounded));
        let mut in_turn = later.chain(self.unsynced.range(..=self.replayed_last));
        in_turn.find(|id| self.watchers.get(id).is_some_and(|watcher| watcher.last_message <= taken)).copied()
    }

    /// Returns true if every watcher was sent everything up to this revision. Only called while no
    /// revision is partly delivered, when all watchers that are not ahead have received the same.
    pub(super) fn has_all_up_to(&self, revision: i64) -> bool {
        self.synced == self.watchers.len() && self.ahead.last().is_none_or(|(reached, _)| *reached <= revision)
    }

    pub(super) fn join_synced(&mut self, watch_id: i64, delivered: i64) {
        self.synced += 1;
        self.synced_of_all.fetch_add(1, Ordering::Relaxed);

        let Some(watcher) = self.watchers.get_mut(&watch_id) else { return };
        let reached = watcher.start_revision.max(watcher.next - 1);
        let entry = if reached > delivered { Some(reached) } else { None };
        if let Some(before) = std::mem::replace(&mut watcher.ahead_to, entry) {
            self.ahead.remove(&(before, watch_id));
        }
        if let Some(reached) = entry {
            self.ahead.insert((reached, watch_id));
        }
    }

    pub(super) fn leave_synced(&mut self) {
        self.synced -= 1;
        self.synced_of_all.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn join_unsynced(&mut self, watch_id: i64) {
        let new = self.unsynced.insert(watch_id);
        assert!(new, "a watcher falls behind once");
        self.queue.unsynced.store(self.unsynced.len(), Ordering::Relaxed);
    }

    pub(super) fn leave_unsynced(&mut self, watch_id: i64) {
        let was = self.unsynced.remove(&watch_id);
        assert!(was, "a watcher behind is listed");
        self.queue.unsynced.store(self.unsynced.len(), Ordering::Relaxed);
    }

    /// Queues a live revision for a synced watcher, or makes the watcher unsynced.
    pub(super) fn offer(&mut self, watch_id: i64, revision: i64, batch: Option<&Arc<EventBatch>>) {
        let Some(watcher) = self.watchers.get_mut(&watch_id) else { return };
        if watcher.phase != Phase::Synced || revision < watcher.next {
            return;
        }

        let batch = match batch {
            Some(batch) if self.queue.takes_live_events() => batch,
            Some(_) | None => {
                watcher.phase = Phase::Unsynced;
                watcher.next = revision;
                self.leave_synced();
                self.join_unsynced(watch_id);
                // The task that serves the stream starts the replay now, if it has memory for it.
                self.queue.wake();
                return;
            }
        };

        watcher.sent_since_tick = true;
        watcher.next = revision + 1;
        let fragment = watcher.fragment;
        let batch = Arc::clone(batch);
        watcher.last_message =
            self.queue.push(WatchMessage::Events { watch_id, revision, fragment, batch, room: None });
    }
}
