//! The clients of a run on their connections: requests start when they are due, responses return to
//! their client.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::bail;
use bytes::BytesMut;

use super::client::{Client, Next, Request};
use super::connection::Connection;
use super::keyspace::Keyspace;
use super::recorder::{Recorder, nanos_since};
use super::timer::Timer;
use super::watches::{WATCH_TAGS, Watches};
use super::workload::{Load, Workload};
use crate::wire::http2::{CallId, Incoming};
use crate::wire::socket::Socket;

/// A client, and its request that is open.
struct Slot {
    client: Client,
    /// When the open request was due.
    due: Option<Instant>,
    /// The client's keep-alive stream. It is on the connection that all its requests take.
    stream: Option<CallId>,
}

pub(super) struct Run {
    pub(super) load: Load,
    space: Rc<Keyspace>,
    started: Instant,
    /// `load.connections` for each tenant, tenant by tenant.
    connections: Vec<Connection>,
    slots: RefCell<Vec<Slot>>,
    pub(super) watches: Watches,
    pub(super) recorder: RefCell<Recorder>,
    /// When requests fell due that no client was free to send.
    pub(super) overdue: RefCell<VecDeque<Instant>>,
    /// Clients without a request.
    free: RefCell<Vec<u32>>,
    /// Number of clients that have nothing left to do.
    pub(super) finished: Cell<u64>,
    /// Requests of the workload that were sent.
    sent: Cell<u64>,
    /// True while clients request revisions and not what the workload says.
    learning: Cell<bool>,
    pub(super) stopping: Cell<bool>,
    /// Why a connection failed.
    pub(super) failed: RefCell<Option<String>>,
    /// Buffer that all sockets are read into.
    scratch: RefCell<Vec<u8>>,
}

const SCRATCH_BYTES: usize = 256 << 10;

/// Bytes that a connection reads before it is the next one's turn. A fast server fills all sockets
/// of this one thread. If each were read until it is empty, a connection whose receive buffer the
/// kernel has left small would get a fifth of the others' share, and its latency would count as the
/// server's.
const TURN_BYTES: usize = 64 << 10;

impl Run {
    /// `workload` may differ from that of the load: the same keys are filled first.
    pub(super) fn new(
        load: &Load,
        workload: Workload,
        space: Rc<Keyspace>,
        connections: Vec<Connection>,
    ) -> anyhow::Result<Run> {
        let started = Instant::now();
        let now_ns: Rc<dyn Fn() -> u64> = Rc::new(move || nanos_since(started));
        let slots = (0..load.clients).map(|number| Slot {
            client: Client::new(workload, number, load.clients, Rc::clone(&space), Rc::clone(&now_ns)),
            due: None,
            stream: None,
        });
        let slots: Vec<Slot> = slots.collect();
        let free = (0..u32::try_from(slots.len())?).rev().collect();
        Ok(Run {
            load: load.clone(),
            space,
            started,
            connections,
            slots: RefCell::new(slots),
            watches: Watches::default(),
            recorder: RefCell::new(Recorder::new()),
            overdue: RefCell::default(),
            free: RefCell::new(free),
            finished: Cell::new(0),
            sent: Cell::new(0),
            learning: Cell::new(false),
            stopping: Cell::new(false),
            failed: RefCell::new(None),
            scratch: RefCell::new(vec![0; SCRATCH_BYTES]),
        })
    }

    /// Serves one connection until it fails.
    pub(super) async fn connection(&self, number: usize, mut socket: Pin<Box<dyn Socket>>) -> anyhow::Result<()> {
        let connection = &self.connections[number];
        let mut input = BytesMut::with_capacity(256 << 10);
        let (mut flushed, mut turn_bytes) = (true, 0);
        loop {
            let read = poll_fn(|context| {
                connection.poll(&mut socket, &mut input, &mut flushed, &mut self.scratch.borrow_mut(), context)
            });
            let read_bytes = read.await?;
            if read_bytes == 0 {
                bail!("the server closed a connection");
            }
            self.on_input(number, &mut input)?;
            turn_bytes += read_bytes;
            if turn_bytes >= TURN_BYTES {
                turn_bytes = 0;
                tokio::task::yield_now().await;
            }
        }
    }

    fn on_input(&self, number: usize, input: &mut BytesMut) -> anyhow::Result<()> {
        let mut again: Vec<u32> = Vec::new();
        {
            let mut http2 = self.connections[number].http2.borrow_mut();
            let mut slots = self.slots.borrow_mut();
            let mut recorder = self.recorder.borrow_mut();
            http2.receive(input, |incoming| match incoming {
                Incoming::Message { tag, message } if tag >= WATCH_TAGS => {
                    self.watches.on_message(tag, message, self.load.workload, self.started, &mut recorder);
                }
                Incoming::End { tag, status } if tag >= WATCH_TAGS => {
                    recorder.error(|| format!("a watch ended: {}", status.message));
                }
                Incoming::Message { tag, message } => {
                    let slot = &mut slots[tag as usize];
                    slot.client.message(message);
                    if slot.stream.is_some() {
                        self.finish(slot, &mut recorder);
                        again.push(tag);
                    }
                }
                Incoming::End { tag, status } => {
                    let slot = &mut slots[tag as usize];
                    if slot.stream.take().is_some() || status.code != 0 {
                        slot.due = None;
                        recorder.error(|| format!("code {}: {}", status.code, status.message));
                    } else {
                        self.finish(slot, &mut recorder);
                    }
                    again.push(tag);
                }
            })?;
        }
        for tag in again {
            self.free(tag);
        }
        Ok(())
    }

    /// Records a request that was answered.
    fn finish(&self, slot: &mut Slot, recorder: &mut Recorder) {
        let done = slot.client.done();
        let Some(due) = slot.due.take().filter(|_| recorder.measuring) else { return };
        if let Some(ended) = recorder.ended {
            if due <= ended {
                recorder.latency(due);
            }
            return;
        }
        recorder.operations += 1;
        // The units of a watch are its events.
        if self.load.workload != Workload::Watch {
            recorder.units += done.units;
        }
        recorder.latency(due);
        if done.wrong {
            recorder.error(|| "an answer without what it must hold".to_string());
        }
    }

    /// Lets a client without a request go on: at once in a closed loop, else when a request is due.
    fn free(&self, tag: u32) {
        if self.load.rate.is_none() || self.learning.get() {
            return self.start(tag, Instant::now());
        }
        let due = self.overdue.borrow_mut().pop_front();
        match due {
            Some(due) => self.start(tag, due),
            None => self.free.borrow_mut().push(tag),
        }
    }

    /// Has the clients request the revisions of all keys. [`Run::finished`] counts those that have
    /// nothing left to request.
    pub(super) fn start_learning(&self) {
        self.learning.set(true);
        self.start_all();
    }

    /// Makes all clients free again after they have finished learning.
    pub(super) fn end_learning(&self) {
        self.learning.set(false);
        self.finished.set(0);
        let clients = u32::try_from(self.slots.borrow().len()).expect("checked when the run was made");
        *self.free.borrow_mut() = (0..clients).rev().collect();
    }

    pub(super) fn start_all(&self) {
        let tags: Vec<u32> = self.free.borrow_mut().drain(..).collect();
        tags.into_iter().for_each(|tag| self.start(tag, Instant::now()));
    }

    /// Sends the next request of a client, which was due at `due`.
    fn start(&self, tag: u32, due: Instant) {
        if self.stopping.get() || self.has_sent_all() {
            return;
        }
        let mut slots = self.slots.borrow_mut();
        let slot = &mut slots[tag as usize];
        let next = if self.learning.get() { slot.client.next_revisions() } else { slot.client.next_request() };
        let Some(Next { tenant, request }) = next else {
            self.finished.set(self.finished.get() + 1);
            return;
        };
        slot.due = Some(due);
        self.sent.set(self.sent.get() + u64::from(!self.learning.get()));
        let number = tenant * self.load.connections + tag as usize % self.load.connections;
        let connection = &self.connections[number];
        let mut http2 = connection.http2.borrow_mut();
        match &request {
            Request::Put(put) => http2.open("/etcdserverpb.KV/Put", tag, put, true),
            Request::Txn(txn) => http2.open("/etcdserverpb.KV/Txn", tag, txn, true),
            Request::Range(range) => http2.open("/etcdserverpb.KV/Range", tag, range, true),
            Request::RangeStream(range) => http2.open("/etcdserverpb.KV/RangeStream", tag, range, true),
            Request::LeaseGrant(grant) => http2.open("/etcdserverpb.Lease/LeaseGrant", tag, grant, true),
            Request::LeaseKeepAlive(keep_alive) => match slot.stream {
                Some(call) => {
                    http2.send(call, keep_alive, false);
                    call
                }
                None => {
                    let call = http2.open("/etcdserverpb.Lease/LeaseKeepAlive", tag, keep_alive, false);
                    slot.stream = Some(call);
                    call
                }
            },
        };
        connection.wake();
    }

    /// Lets requests fall due at a steady rate.
    pub(super) async fn pace(&self, rate: f64) {
        let timer = Timer::new();
        let from = Instant::now();
        for number in 0..self.load.requests.unwrap_or(u64::MAX) {
            let due = from + Duration::from_secs_f64(number as f64 / rate);
            if due > Instant::now() {
                timer.wait_until(due).await;
            }
            let free = self.free.borrow_mut().pop();
            match free {
                Some(tag) => self.start(tag, due),
                None => self.overdue.borrow_mut().push_back(due),
            }
        }
    }

    fn has_sent_all(&self) -> bool {
        self.load.requests == Some(self.sent.get())
    }

    /// Returns whether the load has a number of requests, and all of them are answered.
    pub(super) fn is_complete(&self) -> bool {
        self.has_sent_all() && self.open_since().is_empty()
    }

    /// When the requests were due that are still open.
    pub(super) fn open_since(&self) -> Vec<Instant> {
        self.slots.borrow().iter().filter_map(|slot| slot.due).collect()
    }

    pub(super) fn open_watches(&self) {
        self.watches.open(&self.load, &self.space, &self.connections);
    }

    pub(super) fn ask_progress(&self) {
        self.watches.ask_progress(&self.connections);
    }
}
