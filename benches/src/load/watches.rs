//! The watchers of a run, several on each stream.

use std::cell::RefCell;
use std::time::Instant;

use tenure_etcd_shim::proto::etcdserverpb::watch_request::RequestUnion;
use tenure_etcd_shim::proto::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest};

use super::connection::Connection;
use super::keyspace::{Keyspace, STAMP_BYTES};
use super::recorder::{Recorder, micros, nanos_since};
use super::workload::{Load, Workload};
use crate::wire::fields::{integer, submessages};
use crate::wire::http2::CallId;

/// Smallest tag of a watch stream. Smaller ones are numbers of clients.
pub(super) const WATCH_TAGS: u32 = 1 << 30;

const WATCHES_PER_STREAM: u64 = 10;

struct Stream {
    call: CallId,
    connection: usize,
    /// Watches that the server has confirmed.
    created: u64,
    /// When progress was requested, until the server sends it.
    asked: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Watches {
    streams: RefCell<Vec<Stream>>,
}

impl Watches {
    /// Requests all watches. Their confirmations are counted in [`Watches::created`].
    pub(super) fn open(&self, load: &Load, space: &Keyspace, connections: &[Connection]) {
        let mut streams = self.streams.borrow_mut();
        let per_stream = if load.workload == Workload::KubeWatched { 1 } else { WATCHES_PER_STREAM };
        for stream in 0..load.watchers.div_ceil(per_stream) {
            let tenant = usize::try_from(stream).unwrap_or(0) % load.tenants;
            let within = usize::try_from(stream).unwrap_or(0) / load.tenants % load.connections;
            let number = tenant * load.connections + within;
            let range = space.range(tenant);
            let create = WatchRequest {
                request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
                    key: range.key,
                    range_end: range.range_end,
                    prev_kv: load.workload == Workload::UpdatePods,
                    ..WatchCreateRequest::default()
                })),
            };
            let watches = per_stream.min(load.watchers - stream * per_stream);
            let tag = WATCH_TAGS + u32::try_from(stream).expect("fewer streams than tags");
            let mut http2 = connections[number].http2.borrow_mut();
            let call = http2.open("/etcdserverpb.Watch/Watch", tag, &create, false);
            for _ in 1..watches {
                http2.send(call, &create, false);
            }
            connections[number].wake();
            streams.push(Stream { call, connection: number, created: 0, asked: None });
        }
    }

    /// Number of watches that the server has confirmed.
    pub(super) fn created(&self) -> u64 {
        self.streams.borrow().iter().map(|stream| stream.created).sum()
    }

    /// Takes a message of the stream with this tag. `started` is the time that stamps in values
    /// count from.
    pub(super) fn on_message(
        &self,
        tag: u32,
        message: &[u8],
        workload: Workload,
        started: Instant,
        recorder: &mut Recorder,
    ) {
        let stream = (tag - WATCH_TAGS) as usize;
        if integer(message, 4) == 1 {
            let reason = submessages(message, 6).next().unwrap_or_default();
            recorder.error(|| format!("a watch was cancelled: {}", String::from_utf8_lossy(reason)));
        }
        if integer(message, 3) == 1 {
            self.streams.borrow_mut()[stream].created += 1;
            return;
        }
        let mut events = 0;
        for event in submessages(message, 11) {
            events += 1;
            let value = submessages(event, 2).flat_map(|kv| submessages(kv, 5)).next();
            let stamp = value.and_then(|value| value.first_chunk::<STAMP_BYTES>());
            if workload == Workload::Watch
                && let Some(stamp) = stamp
                && recorder.measuring
            {
                let took_ns = nanos_since(started).saturating_sub(u64::from_be_bytes(*stamp));
                recorder.event_latency_us.saturating_record((took_ns / 1000).max(1));
            }
        }
        if recorder.measuring && workload == Workload::Watch {
            recorder.units += events;
        }
        if events == 0
            && let Some(asked) = self.streams.borrow_mut()[stream].asked.take()
            && recorder.measuring
        {
            recorder.progress_latency_us.saturating_record(micros(asked.elapsed()));
        }
    }

    /// Requests progress on one stream, as kube-apiserver does. Repeats the request if the server
    /// did not reply to the last one.
    pub(super) fn ask_progress(&self, connections: &[Connection]) {
        if let Some(stream) = self.streams.borrow_mut().first_mut() {
            stream.asked.get_or_insert_with(Instant::now);
            let ask = WatchRequest { request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})) };
            let connection = &connections[stream.connection];
            connection.http2.borrow_mut().send(stream.call, &ask, false);
            connection.wake();
        }
    }
}
