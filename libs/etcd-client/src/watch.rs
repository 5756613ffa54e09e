//! A watch of all keys.

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::error::EtcdError;
use crate::kine::kine_lease;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use crate::proto::mvccpb::event::EventType;
use crate::proto::mvccpb::{Event, KeyValue};

/// One change of one key. A deletion has only the key and `mod_revision`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdChange {
    pub is_deletion: bool,
    pub key: Bytes,
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    pub value: Bytes,
    pub lease: i64,
}

/// What a watch has received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EtcdEvents {
    /// In the order of the etcd. All changes of a revision come together.
    Changes(Vec<EtcdChange>),
    /// The watch has ended, because the etcd has no history before this revision any more.
    Compacted(i64),
}

/// A watch on one connection.
pub struct EtcdWatch {
    pub(crate) responses: Streaming<WatchResponse>,
    /// The etcd ends the watch when this closes.
    pub(crate) _requests: mpsc::Sender<WatchRequest>,
    pub(crate) endpoint: String,
    pub(crate) is_kine: bool,
}

impl EtcdWatch {
    /// Returns the messages of a call that creates one watch, and the sender that ends them.
    pub(crate) fn messages(create: WatchCreateRequest) -> (mpsc::Sender<WatchRequest>, ReceiverStream<WatchRequest>) {
        let (requests, sending) = mpsc::channel(1);
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        requests.try_send(create).expect("the channel is empty");
        (requests, ReceiverStream::new(sending))
    }

    /// Returns the next changes. This may be cancelled without losing any.
    ///
    /// # Errors
    /// [`EtcdError`]. The watch has ended then.
    pub async fn next(&mut self) -> Result<EtcdEvents, EtcdError> {
        loop {
            let response =
                self.responses.message().await.map_err(|status| EtcdError::of_call(&self.endpoint, status))?;
            let ended = |reason: String| EtcdError::WatchEnded { endpoint: self.endpoint.clone(), reason };
            let response = response.ok_or_else(|| ended("the member is stopping".to_string()))?;

            if response.compact_revision > 0 {
                return Ok(EtcdEvents::Compacted(response.compact_revision));
            }
            if response.canceled {
                return Err(ended(response.cancel_reason));
            }
            if !response.events.is_empty() {
                let mut changes: Vec<_> = response.events.into_iter().map(change).collect();
                if self.is_kine {
                    changes.iter_mut().for_each(EtcdChange::assign_kine_lease);
                }
                return Ok(EtcdEvents::Changes(changes));
            }
        }
    }
}

fn change(event: Event) -> EtcdChange {
    EtcdChange::of(event.r#type() == EventType::Delete, event.kv.unwrap_or_default())
}

impl EtcdChange {
    /// Replaces the TTL that a kine gives as a lease by the id of a lease.
    pub(crate) fn assign_kine_lease(&mut self) {
        if self.lease > 0 {
            self.lease = kine_lease(self.lease, self.mod_revision);
        }
    }

    /// A kine counts no versions, so its keys get 1 as they are created and 2 afterwards.
    pub(crate) fn of(is_deletion: bool, stored: KeyValue) -> Self {
        let KeyValue { key, mut create_revision, mod_revision, mut version, value, lease } = stored;
        if version == 0 && !is_deletion {
            if create_revision == 0 {
                create_revision = mod_revision;
            }
            version = if create_revision == mod_revision { 1 } else { 2 };
        }
        EtcdChange { is_deletion, key, create_revision, mod_revision, version, value, lease }
    }
}
