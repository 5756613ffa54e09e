//! Hub of one tenant's watchers: it registers them, and sends them each applied revision. See
//! [`super`] for what must hold.
//!
//! One lock guards the whole hub, because registration, publication and the end of each replay step
//! must see the same revision. The engine is read outside the lock. The queues have locks of their
//! own, which are taken inside this one, so that a client that is being served never delays
//! publication.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::backlog::{Backlog, Delivery, UNTOLD};
use super::group::{Group, GroupKey, StreamId};
use super::index::{GroupId, RangeIndex};
use super::message::{CreateRefusal, EventBatch, WatchMessage, WatchSpec};
use super::queue::{Queue, Waker};
use super::room::ReplayRoom;
use super::watchers::{HubStream, HubWatcher, Phase};
use crate::limits::{WATCH_CLOSE_STEP, WATCH_DIRECT_MAX, WATCH_MATCHES_MAX, WATCHERS_PER_TENANT_MAX};
use crate::types::{Changes, Event};

/// All watchers of one tenant.
pub(crate) struct Hub {
    state: Mutex<State>,
    /// Number of watchers that want `prev_kv`. While it is 0, `apply` does not need to read
    /// replaced values.
    prev_kv_watchers: AtomicUsize,
    /// Number of watchers that the tenant may have, over all its streams.
    watchers_max: AtomicUsize,
}

/// Everything that the lock guards.
struct State {
    /// The last published revision.
    revision: i64,
    /// Synced watchers have received everything up to this revision. Less than `revision` while
    /// there is a backlog.
    delivered: i64,
    /// Revisions that are delivered in steps, in order.
    backlog: Backlog,
    /// Streams that requested progress while there was a backlog, with the revision at that time,
    /// in order.
    progress_requested: VecDeque<(i64, StreamId)>,
    /// Revisions with at most this many watchers are delivered at once.
    direct_max: usize,
    streams: HashMap<StreamId, HubStream>,
    next_stream: StreamId,
    groups: Vec<Option<Group>>,
    free_groups: Vec<GroupId>,
    by_key: HashMap<GroupKey, GroupId>,
    index: RangeIndex,
    watchers: usize,
    /// Number of synced watchers. While it is 0, a revision has no receiver.
    synced: Arc<AtomicUsize>,
}

/// Watchers of a closed stream that are not removed yet.
pub(super) struct Closed {
    id: StreamId,
    watchers: std::collections::btree_map::IntoIter<i64, HubWatcher>,
}

/// Plan of one replay step: which watcher, and from which revision.
#[derive(Debug)]
pub struct ReplayPlan {
    pub(super) watch_id: i64,
    pub(super) key: GroupKey,
    pub(super) next: i64,
    /// The watcher's `last_message` when the step was planned. A later watcher with the same id has
    /// another one.
    last_message: u64,
}

/// Start of a replay step: the watcher and its revision. `last_message` distinguishes the watcher
/// from a later one with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplayPosition {
    watch_id: i64,
    next: i64,
    last_message: u64,
}

impl ReplayPlan {
    pub fn position(&self) -> ReplayPosition {
        ReplayPosition { watch_id: self.watch_id, next: self.next, last_message: self.last_message }
    }
}

/// Result of reading the history for one replay step.
pub(super) enum Replayed {
    /// The events from `next` on, complete up to and including `reached`.
    Events { events: Vec<Event>, reached: i64, revision: i64 },
    /// `next` is below the compact revision.
    Compacted { compact_revision: i64 },
}

impl Hub {
    pub(crate) fn new(revision: i64) -> Self {
        Hub::serving_at_once(revision, WATCH_DIRECT_MAX)
    }

    fn serving_at_once(revision: i64, direct_max: usize) -> Self {
        let state = State {
            revision,
            delivered: revision,
            backlog: Backlog::default(),
            progress_requested: VecDeque::new(),
            direct_max,
            streams: HashMap::new(),
            next_stream: 0,
            groups: Vec::new(),
            free_groups: Vec::new(),
            by_key: HashMap::new(),
            index: RangeIndex::default(),
            watchers: 0,
            synced: Arc::default(),
        };
        Hub {
            state: Mutex::new(state),
            prev_kv_watchers: AtomicUsize::new(0),
            watchers_max: AtomicUsize::new(WATCHERS_PER_TENANT_MAX),
        }
    }

    /// Returns true if events should carry the values that they replaced.
    pub(crate) fn wants_prev_kv(&self) -> bool {
        self.prev_kv_watchers.load(Ordering::Relaxed) > 0
    }

    /// Sets the number of watchers that the tenant may have. Existing watchers stay.
    pub(crate) fn limit_watchers(&self, max: usize) {
        self.watchers_max.store(max, Ordering::Relaxed);
    }

    pub(super) fn watchers_max(&self) -> usize {
        self.watchers_max.load(Ordering::Relaxed)
    }

    /// Returns the number of watchers that are not synced.
    pub(crate) fn lagging(&self) -> usize {
        let state = self.state.lock();
        state.watchers.saturating_sub(state.synced.load(Ordering::Relaxed))
    }

    /// Returns the numbers of open streams and of watchers.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let state = self.state.lock();
        (state.streams.len(), state.watchers)
    }

    /// Publishes one applied revision. Revisions are published in order and without gaps. If the
    /// revision has few watchers and there is no backlog, they have received it on return.
    /// Otherwise it waits for [`Hub::deliver`]. Returns true if something waits now, and nothing
    /// waited before.
    #[must_use]
    pub(crate) fn publish(&self, revision: i64, changes: Changes) -> bool {
        let mut state = self.state.lock();
        assert_eq!(revision, state.revision + 1, "revisions are published in order");
        state.revision = revision;
        match state.matches(&changes) {
            Some(matches) => state.take(Delivery::new(revision, changes, matches)),
            None => {
                state.unsync_lagging();
                false
            }
        }
    }

    /// Delivers waiting revisions to at most `watchers_max` watchers. Returns true if more wait.
    pub(crate) fn deliver(&self, watchers_max: usize) -> bool {
        let mut state = self.state.lock();
        if tenure_tasks::catch("watch-delivery", || state.deliver(watchers_max)).is_err() {
            // One task delivers for all tenants. These watchers read their events from the engine.
            state.unsync_lagging();
        }
        !state.backlog.is_empty()
    }

    /// Moves to the revision of a later state that has replaced this one. Synced watchers become
    /// unsynced, and replay what happened in between.
    pub(crate) fn skip_to(&self, revision: i64) {
        let mut state = self.state.lock();
        assert!(revision >= state.revision, "a state is replaced by a later one");
        state.revision = revision;
        state.unsync_lagging();
    }

    /// See [`Store::lose_next_revision`](crate::Store::lose_next_revision). Marks the revision as
    /// sent to the watchers, so that the delivery of events does not have to check a flag.
    pub(crate) fn lose_next_revision(&self) {
        let mut state = self.state.lock();
        let next = state.revision + 2;
        for watcher in state.streams.values_mut().flat_map(|stream| stream.watchers.values_mut()) {
            if watcher.phase == Phase::Synced {
                watcher.next = watcher.next.max(next);
            }
        }
    }

    /// Wakes the tasks that serve the streams, because the tenant was deleted.
    pub(crate) fn wake_streams(&self) {
        for stream in self.state.lock().streams.values() {
            stream.queue.wake();
        }
    }

    pub(super) fn open_stream(&self, waker: Waker) -> (StreamId, Arc<Queue>) {
        let queue = Arc::new(Queue::new(waker));
        let mut state = self.state.lock();
        let id = state.next_stream;
        let synced_of_all = Arc::clone(&state.synced);
        state.next_stream += 1;
        state.streams.insert(
            id,
            HubStream {
                queue: Arc::clone(&queue),
                watchers: BTreeMap::new(),
                unsynced: BTreeSet::new(),
                replayed_last: i64::MIN,
                synced: 0,
                synced_of_all,
                ahead: BTreeSet::new(),
                notified: BTreeSet::new(),
                is_due_to_all: false,
                due_from: None,
                last_message_to_all: 0,
                next_id: 0,
                progress_requested: None,
            },
        );
        (id, queue)
    }

    /// Removes a stream, so that it receives nothing more. Its watchers are to be removed in steps,
    /// because a stream may have a million of them, and the tenant's writes wait for the lock.
    /// Returns `None` if the stream was already removed.
    pub(super) fn close_stream(&self, id: StreamId) -> Option<Closed> {
        let mut stream = self.state.lock().streams.remove(&id)?;
        stream.synced_of_all.fetch_sub(stream.synced, Ordering::Relaxed);
        Some(Closed { id, watchers: std::mem::take(&mut stream.watchers).into_iter() })
    }

    /// Removes some watchers. Returns true if more are left.
    pub(super) fn forget_some(&self, closed: &mut Closed) -> bool {
        let mut state = self.state.lock();
        for (watch_id, watcher) in closed.watchers.by_ref().take(WATCH_CLOSE_STEP) {
            state.leave_group(watcher.group, closed.id, watch_id, &self.prev_kv_watchers);
        }
        closed.watchers.len() > 0
    }

    pub(super) fn create(&self, id: StreamId, spec: WatchSpec, watchers_max: usize) {
        self.state.lock().create(id, spec, watchers_max, &self.prev_kv_watchers);
    }

    pub(super) fn refuse(&self, id: StreamId, reason: CreateRefusal) {
        let state = self.state.lock();
        if let Some(stream) = state.streams.get(&id) {
            stream.queue.push(WatchMessage::Refused { reason, revision: state.revision });
        }
    }

    pub(super) fn cancel(&self, id: StreamId, watch_id: i64) {
        let mut state = self.state.lock();
        let revision = state.revision;
        let Some(stream) = state.streams.get_mut(&id) else { return };
        let Some(watcher) = stream.watchers.remove(&watch_id) else { return };
        match watcher.phase {
            Phase::Synced => stream.leave_synced(),
            Phase::Unsynced => stream.leave_unsynced(watch_id),
            Phase::Compacted => {}
        }
        if let Some(revision) = watcher.ahead_to {
            stream.ahead.remove(&(revision, watch_id));
        }
        stream.notified.remove(&watch_id);
        stream.queue.push(WatchMessage::Canceled { watch_id, revision });
        state.leave_group(watcher.group, id, watch_id, &self.prev_kv_watchers);
    }

    /// Responds to a progress request, if every watcher of the stream has received everything up to
    /// now. If there is a backlog, the request waits until it is delivered.
    pub(super) fn request_progress(&self, id: StreamId) {
        let mut state = self.state.lock();
        if state.backlog.is_empty() {
            state.send_progress(id);
            return;
        }
        let revision = state.revision;
        if let Some(stream) = state.streams.get_mut(&id)
            && stream.progress_requested.replace(revision).is_none()
        {
            state.progress_requested.push_back((revision, id));
        }
    }

    /// Marks progress as due to all watchers that want it, and sends it to the first of them. If
    /// the previous tick is not finished, it continues where it stopped.
    pub(super) fn tick_progress(&self, id: StreamId) {
        if let Some(stream) = self.state.lock().streams.get_mut(&id) {
            stream.due_from.get_or_insert(i64::MIN);
            stream.queue.owes_progress.store(true, Ordering::Relaxed);
        }
        self.tell_progress(id);
    }

    /// Marks progress as due to all watchers that want it, in every stream. The streams send it.
    pub(crate) fn owe_progress(&self) {
        for stream in self.state.lock().streams.values_mut().filter(|stream| !stream.notified.is_empty()) {
            (stream.due_from, stream.is_due_to_all) = (Some(i64::MIN), true);
            stream.queue.owes_progress.store(true, Ordering::Relaxed);
            stream.queue.wake();
        }
    }

    /// Sends progress to some watchers, up to the delivered revision. Returns true if it is due to
    /// more of them and the queue has capacity.
    pub(super) fn tell_progress(&self, id: StreamId) -> bool {
        self.send_some_progress(id).unwrap_or(false)
    }

    fn send_some_progress(&self, id: StreamId) -> Option<bool> {
        let mut state = self.state.lock();
        let revision = state.delivered;
        let HubStream { notified, watchers, queue, due_from, is_due_to_all, .. } = state.streams.get_mut(&id)?;
        for (visited, watch_id) in notified.range((*due_from)?..).enumerate() {
            if visited == WATCH_CLOSE_STEP || queue.is_full() {
                *due_from = Some(*watch_id);
                return Some(!queue.is_full());
            }
            let watcher = watchers.get_mut(watch_id)?;
            let is_idle = !std::mem::take(&mut watcher.sent_since_tick);
            if (is_idle || *is_due_to_all) && watcher.has_all_up_to(revision) {
                watcher.last_message = queue.push(WatchMessage::Progress { watch_id: *watch_id, revision });
            }
        }
        (*due_from, *is_due_to_all) = (None, false);
        queue.owes_progress.store(false, Ordering::Relaxed);
        Some(false)
    }

    /// Returns a plan for the unsynced watcher whose turn it is, or `None` if no watcher can be
    /// replayed now.
    pub(super) fn plan_replay(&self, id: StreamId) -> Option<ReplayPlan> {
        let mut state = self.state.lock();
        let State { streams, groups, .. } = &mut *state;
        let stream = streams.get_mut(&id)?;
        let watch_id = stream.next_to_replay()?;
        stream.replayed_last = watch_id;
        let watcher = stream.watchers.get(&watch_id)?;
        assert_eq!(watcher.phase, Phase::Unsynced, "only those behind are listed as behind");
        let group = groups.get(watcher.group)?.as_ref()?;
        Some(ReplayPlan { watch_id, key: group.key.clone(), next: watcher.next, last_message: watcher.last_message })
    }

    /// Returns true if [`Hub::plan_replay`] would return a plan.
    pub(super) fn can_replay(&self, id: StreamId) -> bool {
        self.state.lock().streams.get(&id).is_some_and(|stream| stream.next_to_replay().is_some())
    }

    /// Queues the result of a replay step, unless the watcher was cancelled, or replaced by another
    /// with the same id, in the meantime. The message keeps the memory in `room` that it needs.
    pub(super) fn finish_replay(&self, id: StreamId, plan: &ReplayPlan, replayed: Replayed, mut room: impl ReplayRoom) {
        let mut state = self.state.lock();
        let State { revision: published, delivered, streams, groups, .. } = &mut *state;
        let (published, delivered) = (*published, *delivered);
        let Some(stream) = streams.get_mut(&id) else { return };
        let Some(watcher) = stream.watchers.get_mut(&plan.watch_id) else { return };
        let wants_this = groups[watcher.group].as_ref().is_some_and(|group| group.key == plan.key);
        let is_same =
            (watcher.phase, watcher.next, watcher.last_message) == (Phase::Unsynced, plan.next, plan.last_message);
        if !is_same || !wants_this || stream.queue.has_replayed() {
            return;
        }
        match replayed {
            Replayed::Compacted { compact_revision } => {
                watcher.phase = Phase::Compacted;
                stream.leave_unsynced(plan.watch_id);
                stream.queue.push(WatchMessage::Compacted { watch_id: plan.watch_id, compact_revision });
            }
            Replayed::Events { events, reached, revision } => {
                assert!(reached + 1 >= watcher.next, "replay moves forward");
                watcher.next = reached + 1;
                watcher.sent_since_tick |= !events.is_empty();
                let fragment = watcher.fragment;
                let synced = reached >= published;
                if synced {
                    watcher.phase = Phase::Synced;
                }
                if synced {
                    stream.leave_unsynced(plan.watch_id);
                    stream.join_synced(plan.watch_id, delivered);
                }
                if !events.is_empty() {
                    let batch = Arc::new(EventBatch::new(events));
                    room.settle(batch.size_bytes);
                    let (watch_id, room) = (plan.watch_id, Some(Arc::new(room) as Arc<dyn ReplayRoom>));
                    stream.queue.push_replayed(WatchMessage::Events { watch_id, revision, fragment, batch, room });
                }
            }
        }
    }
}

impl State {
    fn create(&mut self, id: StreamId, spec: WatchSpec, watchers_max: usize, prev_kv_watchers: &AtomicUsize) {
        let revision = self.revision;
        let (watchers, delivered) = (self.watchers, self.delivered);
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let refusal = if spec.start_revision < 0 {
            Some(CreateRefusal::Compacted)
        } else if spec.range.is_empty() {
            Some(CreateRefusal::EmptyRange)
        } else if spec.watch_id != 0 && stream.watchers.contains_key(&spec.watch_id) {
            Some(CreateRefusal::Duplicate)
        } else if watchers >= watchers_max {
            Some(CreateRefusal::TooMany)
        } else {
            None
        };
        if let Some(reason) = refusal {
            stream.queue.push(WatchMessage::Refused { reason, revision });
            return;
        }
        let watch_id = if spec.watch_id == 0 { stream.pick_id() } else { spec.watch_id };
        let next = if spec.start_revision == 0 { revision + 1 } else { spec.start_revision };
        let phase = if next > revision { Phase::Synced } else { Phase::Unsynced };
        if phase == Phase::Unsynced {
            stream.join_unsynced(watch_id);
        }
        let last_message = stream.queue.push(WatchMessage::Created { watch_id, revision });
        let WatchSpec { prev_kv, no_put, no_delete, .. } = spec;
        let key = GroupKey { range: spec.range.detached(), prev_kv, no_put, no_delete };
        let group = self.join_group(key, id, watch_id, prev_kv_watchers);
        let watcher = HubWatcher {
            group,
            start_revision: spec.start_revision,
            next,
            phase,
            fragment: spec.fragment,
            sent_since_tick: false,
            last_message,
            ahead_to: None,
        };
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.watchers.insert(watch_id, watcher);
            if spec.progress_notify {
                stream.notified.insert(watch_id);
            }
            if phase == Phase::Synced {
                stream.join_synced(watch_id, delivered);
            }
        }
    }

    fn join_group(&mut self, key: GroupKey, id: StreamId, watch_id: i64, prev_kv_watchers: &AtomicUsize) -> GroupId {
        self.watchers += 1;
        prev_kv_watchers.fetch_add(usize::from(key.prev_kv), Ordering::Relaxed);
        let group_id = match self.by_key.get(&key) {
            Some(group_id) => *group_id,
            None => self.make_group(key),
        };
        if let Some(group) = &mut self.groups[group_id] {
            group.members.insert((id, watch_id));
        }
        group_id
    }

    fn make_group(&mut self, key: GroupKey) -> GroupId {
        let group_id = self.free_groups.pop().unwrap_or_else(|| {
            self.groups.push(None);
            self.groups.len() - 1
        });
        self.index.insert(&key.range, group_id);
        self.by_key.insert(key.clone(), group_id);
        self.groups[group_id] = Some(Group { key, members: BTreeSet::new() });
        group_id
    }

    fn leave_group(&mut self, group_id: GroupId, id: StreamId, watch_id: i64, prev_kv_watchers: &AtomicUsize) {
        let Some(group) = &mut self.groups[group_id] else { return };
        let left = group.members.remove(&(id, watch_id));
        assert!(left, "a watcher is a member of its group");
        self.watchers -= 1;
        prev_kv_watchers.fetch_sub(usize::from(group.key.prev_kv), Ordering::Relaxed);
        if group.members.is_empty()
            && let Some(group) = self.groups[group_id].take()
        {
            self.index.remove(&group.key.range, group_id);
            self.by_key.remove(&group.key);
            self.free_groups.push(group_id);
        }
    }

    /// Returns the pairs of a group and an event that it wants, or `None` if there are too many.
    fn matches(&self, changes: &Changes) -> Option<Vec<(GroupId, usize)>> {
        let mut matches: Vec<(GroupId, usize)> = Vec::new();
        if self.synced.load(Ordering::Relaxed) == 0 {
            // Unsynced watchers read the revision from the engine.
            return Some(matches);
        }
        for (position, event) in changes.events.iter().enumerate() {
            self.index.covering(&event.key, |group_id| {
                if self.groups[group_id].as_ref().is_some_and(|group| group.key.wants(event.kind)) {
                    matches.push((group_id, position));
                }
            });
            if matches.len() > WATCH_MATCHES_MAX && position > 0 {
                return None;
            }
        }
        if let Some(untold) = &changes.untold {
            let touched = self.by_key.iter().filter(|(key, _)| !key.no_delete && untold.may_touch(&key.range));
            matches.extend(touched.map(|(_, group_id)| (*group_id, UNTOLD)));
        }
        matches.sort_unstable();
        Some(matches)
    }

    /// Delivers a revision at once, or adds it to the backlog. See [`Hub::publish`].
    fn take(&mut self, mut delivery: Delivery) -> bool {
        let groups =
            delivery.matches.chunk_by(|a, b| a.0 == b.0).filter_map(|matches| self.groups[matches[0].0].as_ref());
        let watchers: usize = groups.map(|group| group.members.len()).sum();
        if let Some(last) = self.backlog.last_mut() {
            if delivery.matches.is_empty() {
                last.reached = delivery.reached;
                return false;
            }
        } else if watchers <= self.direct_max {
            delivery.deliver(&self.groups, &mut self.streams, watchers);
            self.delivered = delivery.reached;
            return false;
        }
        let was_empty = self.backlog.is_empty();
        self.backlog.push(delivery);
        if self.backlog.is_too_long() {
            self.unsync_lagging();
        }
        was_empty && !self.backlog.is_empty()
    }

    fn deliver(&mut self, watchers_max: usize) {
        let mut left = watchers_max;
        while let Some(delivery) = self.backlog.first_mut() {
            left -= delivery.deliver(&self.groups, &mut self.streams, left);
            if !delivery.is_done() {
                return;
            }
            assert!(delivery.reached > self.delivered, "revisions are delivered in order");
            self.delivered = delivery.reached;
            self.backlog.pop();
            self.send_requested_progress();
        }
    }

    /// Drops the backlog, and makes all synced watchers that lack a revision unsynced. They read
    /// the missing revisions from the engine.
    fn unsync_lagging(&mut self) {
        let (revision, delivered) = (self.revision, self.delivered);
        self.backlog.clear();
        self.progress_requested.clear();
        self.delivered = revision;
        for stream in self.streams.values_mut() {
            stream.progress_requested = None;
            if stream.synced == 0 {
                continue;
            }
            let mut behind = Vec::new();
            for (watch_id, watcher) in &mut stream.watchers {
                let next = watcher.next.max(delivered + 1);
                if watcher.phase == Phase::Synced && next <= revision {
                    (watcher.phase, watcher.next) = (Phase::Unsynced, next);
                    behind.push(*watch_id);
                }
            }
            for watch_id in behind {
                stream.leave_synced();
                stream.join_unsynced(watch_id);
            }
            stream.queue.wake();
        }
    }

    /// Sends progress for the whole stream, if all its watchers have received everything delivered.
    fn send_progress(&mut self, id: StreamId) {
        let revision = self.delivered;
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if stream.has_all_up_to(revision) && !stream.watchers.is_empty() {
            stream.last_message_to_all = stream.queue.push(WatchMessage::Progress { watch_id: -1, revision });
        }
    }

    /// Responds to the progress requests that were made at a revision which is delivered now.
    fn send_requested_progress(&mut self) {
        while let Some((revision, id)) = self.progress_requested.front().copied()
            && revision <= self.delivered
        {
            self.progress_requested.pop_front();
            let Some(stream) = self.streams.get_mut(&id) else { continue };
            match stream.progress_requested {
                Some(requested_again) if requested_again > self.delivered => {
                    self.progress_requested.push_back((requested_again, id));
                }
                Some(_) | None => stream.progress_requested = None,
            }
            self.send_progress(id);
        }
    }
}

#[cfg(test)]
mod tests;
