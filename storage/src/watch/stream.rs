//! One client's watch stream: its connection to the hub, and the replay of history for its unsynced
//! watchers.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::group::{GroupKey, StreamId};
use super::hub::{Closed, Hub, ReplayPlan, Replayed};
use super::message::{CreateRefusal, WatchMessage, WatchSpec};
use super::queue::Queue;
use super::room::{Boundless, NoRoom, Reached, ReplayRoom};
use crate::engine::{Cursor, Engine, Family, Reader};
use crate::error::{AuthRefusal, Fault};
use crate::key::rev;
use crate::key_value::{self, KeyValue};
use crate::limits::{WATCH_REPLAY_BYTES_MAX, WATCH_REPLAY_REVISIONS_MAX, WATCH_REPLAY_ROWS_MAX};
use crate::mvcc::read::{self, KeysAt};
use crate::types::{Event, EventKind, Revision, TenantId};

/// A client's watch stream. See [`super`]. Dropping it ends all its watchers without a message to
/// the client.
pub struct WatchStream<E: Engine> {
    engine: Arc<E>,
    hub: Arc<Hub>,
    tenant: TenantId,
    id: StreamId,
    queue: Arc<Queue>,
}

impl<E: Engine> WatchStream<E> {
    pub(crate) fn open(engine: Arc<E>, tenant: TenantId, hub: Arc<Hub>, waker: Arc<dyn Fn() + Send + Sync>) -> Self {
        let (id, queue) = hub.open_stream(waker);
        WatchStream { engine, hub, tenant, id, queue }
    }

    /// Creates a watcher. Queues [`WatchMessage::Created`], or [`WatchMessage::Refused`] if it
    /// cannot be created.
    pub fn create(&self, spec: WatchSpec) {
        self.hub.create(self.id, spec, self.hub.watchers_max());
    }

    /// Queues [`WatchMessage::Refused`] for a watcher that its user may not create. The caller has
    /// checked the permission.
    pub fn refuse(&self, reason: AuthRefusal) {
        self.hub.refuse(self.id, CreateRefusal::NotAllowed(reason));
    }

    /// Ends a watcher. Queues [`WatchMessage::Canceled`], or nothing if there is no such watcher.
    /// Events that are already queued are still sent.
    pub fn cancel(&self, watch_id: i64) {
        self.hub.cancel(self.id, watch_id);
    }

    /// Queues [`WatchMessage::Progress`] for the stream, if all its watchers are synced and have
    /// started. Otherwise queues nothing.
    pub fn request_progress(&self) {
        self.hub.request_progress(self.id);
    }

    /// Ends a period. Queues progress for every watcher that asked for it, is synced, and was sent
    /// no events in the period.
    pub fn tick_progress(&self) {
        self.hub.tick_progress(self.id);
    }

    /// Continues to send the progress of the last tick, for some of the watchers, if the queue has
    /// capacity. Returns true if more is due and the queue still has capacity. Cheap if nothing is
    /// due.
    pub fn tell_progress(&self) -> bool {
        let is_due = self.queue.owes_progress.load(Ordering::Relaxed) && !self.queue.is_full();
        is_due && self.hub.tell_progress(self.id)
    }

    /// Returns the next message to send. Never blocks.
    pub fn pop(&self) -> Option<WatchMessage> {
        self.queue.pop()
    }

    /// Returns the bytes of memory that the next message of [`WatchStream::pop`] still needs, or
    /// `None` if there is no message.
    pub fn next_bytes(&self) -> Option<usize> {
        self.queue.next_bytes()
    }

    /// Returns true if an unsynced watcher can be replayed now. If none can, one may be when the
    /// queue is shorter.
    pub fn needs_replay(&self) -> bool {
        self.queue.unsynced.load(Ordering::Relaxed) > 0 && self.hub.can_replay(self.id)
    }

    /// Returns a plan for the watcher whose turn it is to be replayed, if one can be. Cheap if all
    /// are synced.
    pub fn plan_replay(&self) -> Option<ReplayPlan> {
        if self.queue.unsynced.load(Ordering::Relaxed) == 0 {
            return None;
        }
        self.hub.plan_replay(self.id)
    }

    /// Returns true if so much is queued that no further request should be read from the client.
    pub fn is_saturated(&self) -> bool {
        self.queue.is_full()
    }

    /// Replays one bounded step for the watcher whose turn it is, without counting memory. Reads
    /// the engine, so it must not be called on an async thread.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    pub fn replay_step(&self) -> Result<(), Fault> {
        let Some(plan) = self.plan_replay() else { return Ok(()) };
        self.replay(&plan, Boundless).map(|_| ())
    }

    /// Replays one bounded step for a watcher, as far as there is memory for its events. If there
    /// is too little even for the first revision, nothing has happened, and the same plan can be
    /// tried again. If the revision can never fit, the watcher is told that its history is gone.
    /// Reads the engine, so it must not be called on an async thread.
    ///
    /// # Errors
    /// Any [`Fault`] stops this member.
    pub fn replay<M: ReplayRoom>(&self, plan: &ReplayPlan, mut room: M) -> Result<Result<(), NoRoom<M>>, Fault> {
        let view = self.engine.view();
        match replay(&view, self.tenant, plan, &mut room)? {
            Step::Found(replayed) => {
                self.hub.finish_replay(self.id, plan, replayed, room);
                Ok(Ok(()))
            }
            Step::NoRoom { bytes } => Ok(Err(NoRoom { room, bytes })),
        }
    }
}

impl<E: Engine> WatchStream<E> {
    /// Ends all watchers, like dropping the stream, but lets the caller remove them in steps,
    /// because there may be very many. Returns `None` if the stream was already closed.
    pub fn close(&self) -> Option<Closing> {
        let closed = self.hub.close_stream(self.id)?;
        Some(Closing { hub: Arc::clone(&self.hub), closed })
    }
}

impl<E: Engine> Drop for WatchStream<E> {
    fn drop(&mut self) {
        drop(self.close());
    }
}

/// Watchers of a closed stream that are not removed yet. Dropping it removes them.
pub struct Closing {
    hub: Arc<Hub>,
    closed: Closed,
}

impl Closing {
    /// Removes some watchers, which takes some tens of microseconds. Returns true if more are left.
    pub fn step(&mut self) -> bool {
        self.hub.forget_some(&mut self.closed)
    }
}

impl Drop for Closing {
    fn drop(&mut self) {
        while self.step() {}
    }
}

/// Result of a replay step.
enum Step {
    Found(Replayed),
    /// The first revision had reached this many bytes.
    NoRoom {
        bytes: usize,
    },
}

/// Reads history from `plan.next` on, up to the limits of a step or of its memory. Never splits a
/// revision.
fn replay<R: Reader>(
    reader: &R,
    tenant: TenantId,
    plan: &ReplayPlan,
    room: &mut dyn ReplayRoom,
) -> Result<Step, Fault> {
    let gone_below = |compact_revision| Ok(Step::Found(Replayed::Compacted { compact_revision }));
    // A deleted tenant has no history.
    let Some(row) = read::tenant_row(reader, tenant)? else { return gone_below(plan.next) };
    if plan.next < row.compact_revision {
        return gone_below(row.compact_revision);
    }
    let bounds = rev::bounds_from(tenant, Revision { main: plan.next, sub: 0 });
    let mut cursor = reader.cursor(Family::Rev, &bounds.lower, &bounds.upper)?;
    let (mut events, mut revisions, mut bytes, mut rows) = (Vec::<Event>::new(), 0, 0, 0);
    let (mut last_event, mut last_row) = (0, plan.next - 1);
    // Number of events that belong to complete revisions, before the one being read.
    let mut whole = 0;
    while let Some((key, value)) = cursor.entry() {
        let at = rev::decode_key(key)?;
        let up_to_here =
            |events| Ok(Step::Found(Replayed::Events { events, reached: at.main - 1, revision: row.revision }));
        if at.main != last_row {
            let full = revisions >= WATCH_REPLAY_REVISIONS_MAX
                || bytes >= WATCH_REPLAY_BYTES_MAX
                || rows >= WATCH_REPLAY_ROWS_MAX;
            if full {
                return up_to_here(events);
            }
            whole = events.len();
        }
        (last_row, rows) = (at.main, rows + 1);
        let change = rev::Row::decode(Bytes::copy_from_slice(value))?;
        if let Some(event) = event(reader, tenant, &plan.key, at, &change, row.compact_revision)? {
            bytes += event.size_bytes();
            match room.try_reach(bytes) {
                Reached::Yes => {}
                Reached::NotNow | Reached::Never if whole > 0 => {
                    events.truncate(whole);
                    return up_to_here(events);
                }
                Reached::NotNow => return Ok(Step::NoRoom { bytes }),
                Reached::Never => {
                    tracing::debug!(%tenant, revision = at.main, "a revision is too large for a watcher to be told of");
                    return gone_below(at.main + 1);
                }
            }
            revisions += usize::from(last_event != at.main);
            last_event = at.main;
            events.push(event);
        }
        cursor.advance()?;
    }
    assert!(last_row <= row.revision, "history ends at the tenant's revision");
    let reached = row.revision.max(plan.next - 1);
    Ok(Step::Found(Replayed::Events { events, reached, revision: row.revision }))
}

/// Returns the event of one row of history, if the group wants it.
fn event<R: Reader>(
    reader: &R,
    tenant: TenantId,
    group: &GroupKey,
    at: Revision,
    change: &rev::Row,
    compact_revision: i64,
) -> Result<Option<Event>, Fault> {
    let kind = if change.tombstone { EventKind::Delete } else { EventKind::Put };
    if !group.wants(kind) || !group.range.contains(&change.user_key) {
        return Ok(None);
    }
    let kv = match kind {
        EventKind::Delete => key_value::encode_tombstone_event(&change.user_key, at.main),
        EventKind::Put => read::stored(reader, tenant, &change.user_key, at)?,
    };
    // A key that this revision created has no previous value, even if the same txn deleted it
    // first. Values older than the compact revision may be partly gone. As in etcd, none of them is
    // shown.
    let created = kind == EventKind::Put && KeyValue::decode(&kv)?.create_revision == at.main;
    let readable = at.main > compact_revision && change.previous.is_some();
    let prev_kv = match group.prev_kv && readable && !created {
        true => KeysAt { reader, tenant, at: at.main - 1 }.get(&change.user_key)?,
        false => None,
    };
    Ok(Some(Event { kind, key: change.user_key.clone(), kv, prev_kv }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::{NoObserver, StateMachine};
    use crate::command::{Command, Envelope, TenantCommand};
    use crate::engine::MemoryEngine;
    use crate::types::{DeleteRangeRequest, KeyRange, PutRequest};

    const VALUE_BYTES: usize = 1_000;

    /// Memory of `all` bytes, of which some are free.
    #[derive(Clone, Copy, Debug)]
    struct Room {
        free: usize,
        all: usize,
    }

    impl ReplayRoom for Room {
        fn try_reach(&mut self, bytes: usize) -> Reached {
            match bytes {
                _ if bytes <= self.free => Reached::Yes,
                _ if bytes <= self.all => Reached::NotNow,
                _ => Reached::Never,
            }
        }

        fn settle(&mut self, bytes: usize) {
            self.free = bytes;
        }
    }

    /// Returns a stream with a watcher that starts at revision 2. From there on ten keys were put,
    /// each in a revision of its own, and then deleted in one revision.
    fn watched(prev_kv: bool) -> WatchStream<MemoryEngine> {
        let mut state = StateMachine::open(Arc::new(MemoryEngine::default()), Arc::new(NoObserver)).unwrap();
        let put = |number: usize| Command::Put(PutRequest::new(format!("key{number}"), vec![b'v'; VALUE_BYTES]));
        let everything = KeyRange::From(Bytes::from_static(&[0]));
        let delete = Command::DeleteRange(DeleteRangeRequest { range: everything.clone(), prev_kv: false });
        let create = Command::Tenant(TenantCommand::create("acme"));
        let commands = [create].into_iter().chain((0..10).map(put)).chain([delete]);
        let tenant = TenantId(1);
        let commands = commands.map(|command| Envelope::new(tenant, 1, command).encode()).collect();
        state.apply(vec![(1, commands)]).unwrap();
        let stream = state.store().reader(tenant).unwrap().watch_stream(Arc::new(|| {}));
        stream.create(WatchSpec { prev_kv, ..WatchSpec::new(everything, 2) });
        assert!(matches!(stream.pop(), Some(WatchMessage::Created { .. })));
        stream
    }

    /// Replays a step. Returns the number of events sent, or the number of bytes that did not fit.
    fn step(stream: &WatchStream<MemoryEngine>, room: Room) -> Result<usize, usize> {
        let plan = stream.plan_replay().unwrap();
        match stream.replay(&plan, room).unwrap() {
            Ok(()) => match stream.pop() {
                Some(WatchMessage::Events { batch, room: Some(_), .. }) => Ok(batch.events.len()),
                other => panic!("{other:?}"),
            },
            Err(NoRoom { bytes, .. }) => {
                assert!(stream.pop().is_none());
                Err(bytes)
            }
        }
    }

    // Without the limit, streams that nobody reads, or a revision that replaced all of a tenant's
    // values, would take all memory.
    #[test]
    fn a_step_tells_of_the_whole_revisions_that_there_is_room_for() {
        let stream = watched(true);
        let event_bytes = VALUE_BYTES + 300;
        let all = 100 * event_bytes;
        assert!(step(&stream, Room { free: VALUE_BYTES, all }).unwrap_err() > VALUE_BYTES);
        assert_eq!(step(&stream, Room { free: 3 * event_bytes, all }), Ok(3));
        assert_eq!(step(&stream, Room { free: 14 * event_bytes, all }), Ok(7), "not a part of what deleted them");
        assert!(step(&stream, Room { free: 5 * event_bytes, all }).unwrap_err() > 5 * event_bytes);
        assert_eq!(step(&stream, Room { free: all, all }), Ok(10));
        assert!(!stream.needs_replay());
    }

    #[test]
    fn a_revision_that_never_has_room_is_as_one_that_is_gone() {
        let stream = watched(true);
        let all = 5 * (VALUE_BYTES + 300);
        let mut told = 0;
        while told < 10 {
            told += step(&stream, Room { free: all, all }).unwrap();
        }
        let plan = stream.plan_replay().unwrap();
        assert!(stream.replay(&plan, Room { free: all, all }).unwrap().is_ok());
        let message = stream.pop();
        assert!(matches!(message, Some(WatchMessage::Compacted { watch_id: 0, compact_revision: 13 })), "{message:?}");
        // Without `prev_kv` the revision is small enough to be sent.
        let stream = watched(false);
        let mut told = 0;
        while told < 20 {
            told += step(&stream, Room { free: all, all }).unwrap();
        }
    }
}
