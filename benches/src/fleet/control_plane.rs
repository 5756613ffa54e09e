//! One replayed control plane: its keys, its watches, and the request that each shape stands for.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use anyhow::ensure;
use bytes::Bytes;
use futures::future::try_join_all;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use tenure_etcd_shim::proto::etcdserverpb::request_op::Request::{RequestDeleteRange, RequestPut};
use tenure_etcd_shim::proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, StatusRequest,
    TxnRequest,
};

use super::channel::GrpcChannel;
use super::profile::{Profile, RecordedRequest, Resource, Shape};
use super::requests;
use crate::load::client::if_unchanged;
use crate::load::keyspace::Keyspace;
use crate::wire::fields::{integer, revision_of, submessages};
use crate::wire::http2::CallId;

const TXN: &str = "/etcdserverpb.KV/Txn";
const RANGE: &str = "/etcdserverpb.KV/Range";

/// Keys that one txn creates at the start. etcd allows 128.
const FILL_KEYS: usize = 100;

/// Where a control plane keeps its state.
pub struct Placement {
    /// `host:port` for each of its connections. Requests take them in turn.
    pub addresses: Vec<String>,
    /// As kube-apiserver's `--etcd-prefix`.
    pub prefix: String,
    /// False for all but one of the control planes that share an etcd.
    pub compacts: bool,
}

/// The state of one resource.
struct Objects {
    name: String,
    recorded: Resource,
    /// Numbers and mod revisions of the keys that no open request changes.
    resting: RefCell<VecDeque<(usize, i64)>>,
    /// Channel and stream of a watch.
    watch: Cell<Option<(usize, CallId)>>,
}

pub(super) struct ControlPlane {
    placement: Placement,
    channels: Vec<GrpcChannel>,
    /// In the order of their names.
    resources: Vec<Objects>,
    values: Rc<Keyspace>,
    random: RefCell<SmallRng>,
    calls: Cell<usize>,
    keys_created: Cell<usize>,
    events_caused: Cell<u64>,
    lease: Cell<i64>,
    revision: Cell<i64>,
    compact_revision: Cell<i64>,
}

/// Returns a counter's value, and raises it.
fn next(counter: &Cell<usize>) -> usize {
    counter.replace(counter.get() + 1)
}

impl ControlPlane {
    /// Connects, creates the keys and opens the watches.
    pub(super) async fn start(
        profile: Rc<Profile>,
        values: Rc<Keyspace>,
        placement: Placement,
    ) -> anyhow::Result<Self> {
        let resources = profile.resources.clone().into_iter();
        let plane = ControlPlane {
            channels: try_join_all(placement.addresses.iter().map(|address| GrpcChannel::open(address))).await?,
            placement,
            resources: resources
                .map(|(name, recorded)| Objects { name, recorded, resting: RefCell::default(), watch: Cell::default() })
                .collect(),
            values,
            random: RefCell::new(SmallRng::from_rng(&mut rand::rng())),
            calls: Cell::default(),
            keys_created: Cell::default(),
            events_caused: Cell::default(),
            lease: Cell::default(),
            revision: Cell::default(),
            compact_revision: Cell::default(),
        };
        plane.grant().await?;
        plane.fill().await?;
        // Otherwise a member that lags would send events of those keys.
        let barrier = RangeRequest { key: "barrier".into(), ..RangeRequest::default() };
        try_join_all(plane.channels.iter().map(|channel| channel.call(RANGE, &barrier))).await?;
        try_join_all(plane.resources.iter().map(|objects| plane.watch(objects))).await?;
        Ok(plane)
    }

    async fn fill(&self) -> anyhow::Result<()> {
        let keys = self.resources.iter().flat_map(|objects| std::iter::repeat_n(objects, objects.recorded.keys));
        let keys: Vec<_> = keys.map(|objects| (objects, next(&self.keys_created))).collect();
        for keys in keys.chunks(FILL_KEYS) {
            let puts =
                keys.iter().map(|(objects, number)| self.put(self.key(objects, *number), objects.recorded.value_bytes));
            let success = puts.map(|put| RequestOp { request: Some(RequestPut(put)) }).collect();
            let revision = revision_of(&self.call(TXN, &TxnRequest { success, ..TxnRequest::default() }).await?);
            keys.iter().for_each(|(objects, number)| objects.resting.borrow_mut().push_back((*number, revision)));
            self.revision.set(revision);
        }
        Ok(())
    }

    async fn watch(&self, objects: &Objects) -> anyhow::Result<()> {
        for _ in 0..objects.recorded.watches {
            let channel = next(&self.calls) % self.channels.len();
            let stream = self.channels[channel].watch(&requests::watch(&self.directory(objects))).await?;
            objects.watch.set(Some((channel, stream)));
        }
        Ok(())
    }

    pub(super) fn events_owed(&self) -> u64 {
        self.events_caused.get().saturating_sub(self.channels.iter().map(GrpcChannel::events).sum())
    }

    /// Makes one request and checks its response.
    pub(super) async fn make(&self, request: &RecordedRequest) -> anyhow::Result<()> {
        let objects = &self.resources[self.resources.partition_point(|objects| objects.name < request.resource)];
        match request.shape {
            Shape::Create | Shape::Update | Shape::Delete => self.write(objects, request).await,
            Shape::Grant => self.grant().await,
            Shape::Get => {
                let number = objects.resting.borrow().front().map_or(0, |(number, _)| *number);
                self.call(RANGE, &RangeRequest { key: self.key(objects, number), ..RangeRequest::default() })
                    .await
                    .map(drop)
            }
            Shape::List | Shape::Keys | Shape::Count => self.list(objects, request).await,
            Shape::Progress => {
                if let Some((channel, stream)) = objects.watch.get() {
                    self.channels[channel].send(stream, &requests::progress());
                }
                Ok(())
            }
            Shape::Compact => self.compact().await,
            Shape::Status => self.call("/etcdserverpb.Maintenance/Status", &StatusRequest {}).await.map(drop),
        }
    }

    async fn write(&self, objects: &Objects, request: &RecordedRequest) -> anyhow::Result<()> {
        let existing = (request.shape != Shape::Create).then(|| objects.resting.borrow_mut().pop_front()).flatten();
        // Without a key to change, the request creates one.
        let (number, mod_revision) = existing.unwrap_or_else(|| (next(&self.keys_created), 0));
        let deletes = request.shape == Shape::Delete && existing.is_some();
        let key = self.key(objects, number);
        let change = if deletes {
            RequestDeleteRange(DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() })
        } else {
            let lease = if request.leased { self.lease.get() } else { 0 };
            RequestPut(PutRequest { lease, ..self.put(key.clone(), request.value_bytes) })
        };
        let response = self.call(TXN, &if_unchanged(key, mod_revision, change)).await?;
        ensure!(integer(&response, 2) == 1, "a compare failed, although the key has one writer");
        let revision = revision_of(&response);
        if !deletes {
            objects.resting.borrow_mut().push_back((number, revision));
        }
        self.revision.set(self.revision.get().max(revision));
        self.events_caused.set(self.events_caused.get() + objects.recorded.watches);
        Ok(())
    }

    async fn list(&self, objects: &Objects, request: &RecordedRequest) -> anyhow::Result<()> {
        let (keys_only, count_only, limit) =
            (request.shape == Shape::Keys, request.shape == Shape::Count, request.limit);
        let list = RangeRequest { keys_only, count_only, limit, ..requests::list(&self.directory(objects)) };
        let response = self.call(RANGE, &list).await?;
        let (keys, count) = (submessages(&response, 2).count() as u64, integer(&response, 4));
        ensure!(count_only || keys == count || keys == limit.cast_unsigned(), "a list has {keys} keys of {count}");
        Ok(())
    }

    async fn grant(&self) -> anyhow::Result<()> {
        let granted = self.call("/etcdserverpb.Lease/LeaseGrant", &LeaseGrantRequest { ttl: 3660, id: 0 }).await?;
        self.lease.set(integer(&granted, 2).cast_signed());
        Ok(())
    }

    /// Drops the older half of the history, as a kube-apiserver does.
    async fn compact(&self) -> anyhow::Result<()> {
        let revision = self.compact_revision.get().midpoint(self.revision.get());
        if self.placement.compacts && self.compact_revision.replace(revision) < revision {
            self.call("/etcdserverpb.KV/Compact", &CompactionRequest { revision, physical: false }).await?;
        }
        Ok(())
    }

    async fn call(&self, path: &'static str, request: &impl prost::Message) -> anyhow::Result<Vec<u8>> {
        self.channels[next(&self.calls) % self.channels.len()].call(path, request).await
    }

    fn directory(&self, objects: &Objects) -> String {
        format!("{}/{}", self.placement.prefix, objects.name)
    }

    fn key(&self, objects: &Objects, number: usize) -> Bytes {
        let directory = self.directory(objects);
        let digits = objects.recorded.key_bytes.saturating_sub(directory.len() + 1);
        format!("{directory}/{number:0digits$}").into()
    }

    fn put(&self, key: Bytes, value_bytes: usize) -> PutRequest {
        PutRequest {
            key,
            value: self.values.value(&mut self.random.borrow_mut(), value_bytes),
            ..PutRequest::default()
        }
    }
}
