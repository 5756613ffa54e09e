//! One connection of a control plane, with calls that can be awaited.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;

use anyhow::{Context as _, anyhow, bail, ensure};
use bytes::BytesMut;
use tenure_etcd_shim::proto::etcdserverpb::WatchRequest;
use tokio::sync::oneshot;

use crate::load::connection::Connection;
use crate::wire::fields::{integer, submessages};
use crate::wire::http2::{CallId, Incoming};
use crate::wire::socket::{Socket, connect};

thread_local! {
    /// The buffer that all sockets are read into.
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; 256 << 10]);
}

/// Tags of watch streams are odd, and those of other calls even.
const WATCH_TAG: u32 = 1;

/// Closed when it is dropped.
pub(super) struct GrpcChannel {
    calls: Rc<OpenCalls>,
    task: tokio::task::JoinHandle<()>,
}

struct OpenCalls {
    connection: Connection,
    /// Callers that wait for their first response, by tag.
    waiting: RefCell<HashMap<u32, oneshot::Sender<anyhow::Result<Vec<u8>>>>>,
    last_tag: Cell<u32>,
    events: Cell<u64>,
    /// Why the connection or one of its watches ended. All later calls fail with it.
    failure: RefCell<Option<String>>,
}

impl GrpcChannel {
    pub(super) async fn open(address: &str) -> anyhow::Result<Self> {
        let socket = connect(address, None).await.with_context(|| format!("connect to {address}"))?;
        let (waiting, last_tag, events, failure) = Default::default();
        let calls =
            Rc::new(OpenCalls { connection: Connection::new("http", address), waiting, last_tag, events, failure });
        let of_task = Rc::clone(&calls);
        let task = tokio::task::spawn_local(async move {
            let Err(error) = of_task.serve(socket).await;
            of_task.failure.replace(Some(error.to_string()));
            of_task.waiting.take();
        });
        Ok(GrpcChannel { calls, task })
    }

    /// Returns the response of a call.
    pub(super) async fn call(&self, path: &'static str, request: &impl prost::Message) -> anyhow::Result<Vec<u8>> {
        Ok(self.begin(path, request, false).await?.1)
    }

    /// Opens a stream with one watch. On return the server has confirmed it.
    pub(super) async fn watch(&self, create: &WatchRequest) -> anyhow::Result<CallId> {
        Ok(self.begin("/etcdserverpb.Watch/Watch", create, true).await?.0)
    }

    pub(super) fn send(&self, stream: CallId, request: &WatchRequest) {
        self.calls.connection.http2.borrow_mut().send(stream, request, false);
        self.calls.connection.wake();
    }

    /// Returns how many events its watches have received.
    pub(super) fn events(&self) -> u64 {
        self.calls.events.get()
    }

    async fn begin(
        &self,
        path: &'static str,
        request: &impl prost::Message,
        is_watch: bool,
    ) -> anyhow::Result<(CallId, Vec<u8>)> {
        let calls = &self.calls;
        if let Some(failure) = &*calls.failure.borrow() {
            bail!("{failure}");
        }
        calls.last_tag.set(calls.last_tag.get() + 2);
        let tag = calls.last_tag.get() | if is_watch { WATCH_TAG } else { 0 };
        let (sender, response) = oneshot::channel();
        calls.waiting.borrow_mut().insert(tag, sender);
        let id = calls.connection.http2.borrow_mut().open(path, tag, request, !is_watch);
        calls.connection.wake();
        Ok((id, response.await.context("the connection ended")??))
    }
}

impl Drop for GrpcChannel {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl OpenCalls {
    async fn serve(&self, mut socket: Pin<Box<dyn Socket>>) -> anyhow::Result<std::convert::Infallible> {
        let (mut input, mut flushed) = (BytesMut::new(), true);
        loop {
            let read = poll_fn(|task| {
                SCRATCH.with_borrow_mut(|scratch| {
                    self.connection.poll(&mut socket, &mut input, &mut flushed, scratch, task)
                })
            });
            ensure!(read.await? > 0, "the server closed a connection");
            self.connection.http2.borrow_mut().receive(&mut input, |incoming| self.take(incoming))?;
        }
    }

    fn take(&self, incoming: Incoming<'_>) {
        let (Incoming::Message { tag, .. } | Incoming::End { tag, .. }) = incoming;
        if tag & WATCH_TAG != 0 {
            match incoming {
                // Field 4 says that the watch was canceled, and field 11 has the events.
                Incoming::Message { message, .. } if integer(message, 4) == 0 => {
                    self.events.set(self.events.get() + submessages(message, 11).count() as u64);
                }
                Incoming::Message { .. } | Incoming::End { .. } => {
                    self.failure.replace(Some("the server ended a watch".to_owned()));
                }
            }
        }
        if let Some(caller) = self.waiting.borrow_mut().remove(&tag) {
            let _ = caller.send(match incoming {
                Incoming::Message { message, .. } => Ok(message.to_vec()),
                Incoming::End { status, .. } => Err(anyhow!("code {}: {}", status.code, status.message)),
            });
        }
    }
}
