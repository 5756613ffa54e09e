//! Specification of a watcher, and the messages that a stream sends to its client.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::room::{LIVE_EVENTS, LiveBytes, ReplayRoom};
use crate::error::AuthRefusal;
use crate::limits::WATCH_EVENT_OVERHEAD_BYTES;
use crate::types::{Event, KeyRange};

/// A client's request for a new watcher.
#[derive(Clone, Debug)]
pub struct WatchSpec {
    pub range: KeyRange,
    /// First revision to send, inclusive. 0 = start with the next revision.
    pub start_revision: i64,
    pub prev_kv: bool,
    pub no_put: bool,
    pub no_delete: bool,
    /// The client wants periodic progress messages.
    pub progress_notify: bool,
    /// The client accepts messages in fragments. Passed on in [`WatchMessage::Events`].
    pub fragment: bool,
    /// 0 = the stream chooses an id.
    pub watch_id: i64,
}

impl WatchSpec {
    /// Watches all changes in `range` from this revision on, without any option.
    pub fn new(range: KeyRange, start_revision: i64) -> Self {
        WatchSpec {
            range,
            start_revision,
            prev_kv: false,
            no_put: false,
            no_delete: false,
            progress_notify: false,
            fragment: false,
            watch_id: 0,
        }
    }
}

/// Reason why a watcher was not created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateRefusal {
    /// The start revision is negative.
    Compacted,
    /// No key can lie in the range.
    EmptyRange,
    /// The client chose an id that is in use on this stream.
    Duplicate,
    /// The tenant has as many watchers as its limit allows, or
    /// [`WATCHERS_PER_TENANT_MAX`](crate::limits::WATCHERS_PER_TENANT_MAX).
    TooMany,
    /// The user may not read the range. See [`WatchStream::refuse`](super::WatchStream::refuse).
    NotAllowed(AuthRefusal),
}

/// One message to a client, in the order of sending. `revision` is the one in the response header.
#[derive(Clone, Debug)]
pub enum WatchMessage {
    Created {
        watch_id: i64,
        revision: i64,
    },
    Refused {
        reason: CreateRefusal,
        revision: i64,
    },
    Events {
        watch_id: i64,
        revision: i64,
        fragment: bool,
        batch: Arc<EventBatch>,
        /// Memory that a replayed message holds until it is sent. Live messages hold none.
        room: Option<Arc<dyn ReplayRoom>>,
    },
    Canceled {
        watch_id: i64,
        revision: i64,
    },
    /// The watcher needs history that was compacted, or a revision that is too large to be sent.
    /// The next revision that it can receive is `compact_revision`. Its id stays in use until the
    /// client cancels it.
    Compacted {
        watch_id: i64,
        compact_revision: i64,
    },
    /// Everything up to `revision` has been sent to this watcher, or to all watchers of the stream
    /// if `watch_id` is -1.
    Progress {
        watch_id: i64,
        revision: i64,
    },
}

impl WatchMessage {
    pub(super) fn size_bytes(&self) -> usize {
        match self {
            WatchMessage::Events { batch, .. } => batch.size_bytes,
            WatchMessage::Created { .. }
            | WatchMessage::Refused { .. }
            | WatchMessage::Canceled { .. }
            | WatchMessage::Compacted { .. }
            | WatchMessage::Progress { .. } => 0,
        }
    }
}

/// Events that all watchers of a group receive together.
#[derive(Debug)]
pub struct EventBatch {
    /// In order of revision and sub-revision. Never empty. A revision is never split.
    pub events: Vec<Event>,
    pub(super) size_bytes: usize,
    encoded: OnceLock<Bytes>,
    /// `None`: the events are replayed, and their message has memory for them.
    _live: Option<LiveBytes>,
}

impl EventBatch {
    pub(super) fn new(events: Vec<Event>) -> Self {
        assert!(!events.is_empty(), "a batch tells of something");
        let size_bytes = events.iter().map(Event::size_bytes).sum();
        EventBatch { events, size_bytes, encoded: OnceLock::new(), _live: None }
    }

    /// Returns a batch of events that were just applied. They count until the last watcher has
    /// sent them, twice because they are kept encoded too.
    pub(super) fn live(events: Vec<Event>) -> Self {
        let batch = EventBatch::new(events);
        EventBatch { _live: Some(LIVE_EVENTS.count(2 * batch.size_bytes)), ..batch }
    }

    /// Returns the events as encoded by `encode`. It runs once, for the first watcher that asks.
    /// The other watchers share the bytes.
    pub fn encoded(&self, encode: impl FnOnce(&[Event]) -> Bytes) -> Bytes {
        self.encoded.get_or_init(|| encode(&self.events)).clone()
    }
}

impl Event {
    pub(super) fn size_bytes(&self) -> usize {
        self.kv.len() + self.prev_kv.as_ref().map_or(0, Bytes::len) + WATCH_EVENT_OVERHEAD_BYTES
    }
}
