//! Delivery of a revision to its watchers: at once, or in steps from the backlog if they are very
//! many.

use std::collections::{HashMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use super::group::{Group, GroupKey, StreamId};
use super::index::GroupId;
use super::message::EventBatch;
use super::watchers::HubStream;
use crate::limits::{WATCH_BACKLOG_BYTES_MAX, WATCH_BACKLOG_REVISIONS_MAX};
use crate::types::{Changes, Event};

/// Revisions that wait to be delivered in steps, in order.
#[derive(Default)]
pub(super) struct Backlog {
    revisions: VecDeque<Delivery>,
    pub(super) bytes: usize,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.revisions.is_empty()
    }

    /// Returns true if the backlog exceeds a limit.
    pub(super) fn is_too_long(&self) -> bool {
        self.revisions.len() > WATCH_BACKLOG_REVISIONS_MAX || self.bytes > WATCH_BACKLOG_BYTES_MAX
    }

    pub(super) fn first_mut(&mut self) -> Option<&mut Delivery> {
        self.revisions.front_mut()
    }

    pub(super) fn last_mut(&mut self) -> Option<&mut Delivery> {
        self.revisions.back_mut()
    }

    pub(super) fn push(&mut self, delivery: Delivery) {
        self.bytes += delivery.size_bytes;
        self.revisions.push_back(delivery);
    }

    /// Removes the first revision, which all its watchers have received.
    pub(super) fn pop(&mut self) {
        if let Some(delivery) = self.revisions.pop_front() {
            self.bytes -= delivery.size_bytes;
        }
    }

    pub(super) fn clear(&mut self) {
        self.revisions.clear();
        self.bytes = 0;
    }
}

/// Stands for the position of an event that a large delete has left out.
pub(super) const UNTOLD: usize = usize::MAX;

/// Delivery of one revision to its watchers. The id of a group may be reused while the revision
/// waits. The members of the new group were created later, and are not sent the revision.
pub(super) struct Delivery {
    revision: i64,
    /// The last of the directly following revisions that have no receivers, or else the delivery's
    /// own.
    pub(super) reached: i64,
    changes: Changes,
    /// Pairs of a group and the position of an event that the group wants, sorted by both.
    pub(super) matches: Vec<(GroupId, usize)>,
    /// Number of matches that all members of their groups have received.
    done: usize,
    /// Batch for the members of the next group. Made for the first of them.
    batch: Option<Arc<EventBatch>>,
    /// The last member of the next group that has received its batch.
    after: Option<(StreamId, i64)>,
    size_bytes: usize,
}

impl Delivery {
    pub(super) fn new(revision: i64, changes: Changes, matches: Vec<(GroupId, usize)>) -> Self {
        let events_bytes = changes.events.iter().map(Event::size_bytes).sum::<usize>();
        let size_bytes = events_bytes + size_of_val(&matches[..]);
        Delivery { revision, reached: revision, changes, matches, done: 0, batch: None, after: None, size_bytes }
    }

    /// Returns true if all watchers have received the revision.
    pub(super) fn is_done(&self) -> bool {
        self.done == self.matches.len()
    }

    /// Returns the next group, and the number of its matches.
    fn next_group(&self) -> Option<(GroupId, usize)> {
        let left = &self.matches[self.done..];
        let (group_id, _) = *left.first()?;
        Some((group_id, left.partition_point(|(other, _)| *other == group_id)))
    }

    /// Returns the batch for the members of the next group, or `None` if they have to read the
    /// revision from the engine.
    fn batch_for(&mut self, key: &GroupKey, matches: usize) -> Option<Arc<EventBatch>> {
        let matches = &self.matches[self.done..self.done + matches];
        if (key.prev_kv && !self.changes.with_prev) || matches!(matches, [.., (_, UNTOLD)]) {
            return None;
        }

        let make = || {
            let chosen = matches.iter().map(|(_, position)| key.view_of(&self.changes.events[*position]));
            Arc::new(EventBatch::live(chosen.collect()))
        };
        Some(Arc::clone(self.batch.get_or_insert_with(make)))
    }

    /// Queues the revision for at most `watchers_max` watchers, from where the last call stopped.
    /// Returns the number of watchers reached.
    pub(super) fn deliver(
        &mut self,
        groups: &[Option<Group>],
        streams: &mut HashMap<StreamId, HubStream>,
        watchers_max: usize,
    ) -> usize {
        let mut reached = 0;
        while let Some((group_id, matches)) = self.next_group() {
            if let Some(group) = &groups[group_id] {
                let batch = self.batch_for(&group.key, matches);
                let from = self.after.map_or(Bound::Unbounded, Bound::Excluded);
                for member in group.members.range((from, Bound::Unbounded)) {
                    if reached == watchers_max {
                        return reached;
                    }

                    let (stream_id, watch_id) = *member;
                    if let Some(stream) = streams.get_mut(&stream_id) {
                        stream.offer(watch_id, self.revision, batch.as_ref());
                    }
                    self.after = Some(*member);
                    reached += 1;
                }
            }

            self.done += matches;
            self.batch = None;
            self.after = None;
        }
        reached
    }
}
