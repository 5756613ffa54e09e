//! The candidates of an election, among the keys below its name.
//!
//! A candidate's key is `NAME/LEASE`, with its lease's id in hexadecimal, as etcd's clients make
//! it. The oldest candidate leads. Other keys below the name are data, or belong to an election
//! with a longer name. etcd's clients also wait for those, so they never lead beside a candidate.

use std::ops::ControlFlow;

use bytes::Bytes;
use tenure_cell::Tenant;
use tenure_cell::client::{Client as CellClient, KeyValue, WatchOptions};
use tenure_cell::queue::{LockQueue, QueueError};
use tenure_storage::key_value::KeyValue as Stored;
use tenure_storage::{
    Compare, CompareResult, CompareTarget, Fault, KeyRange, LeaseId, PutRequest, RangeRequest, ReadError, RocksEngine,
    TenantReader,
};

use crate::error::{Error, Result};

/// The key of one candidate.
#[derive(Clone)]
pub(crate) struct Place {
    pub(crate) key: Bytes,
    pub(crate) lease: LeaseId,
    pub(crate) create_revision: i64,
}

impl Place {
    /// Returns the conditions that the key is still this candidate's.
    pub(crate) fn conditions(&self) -> [Compare; 2] {
        let equal = |target| Compare { range: KeyRange::key(&self.key), result: CompareResult::Equal, target };
        [CompareTarget::Create(self.create_revision), CompareTarget::Lease(self.lease.0)].map(equal)
    }

    /// Decides the same for a version of the key.
    pub(crate) fn is_held_in(&self, kv: &KeyValue) -> bool {
        kv.create_revision == self.create_revision && kv.lease == self.lease
    }
}

pub(crate) struct Candidates {
    tenant: Tenant,
    queue: LockQueue,
    /// The name with a slash at its end.
    prefix: Bytes,
}

#[derive(Clone, Copy)]
enum Wanted {
    Oldest,
    /// The youngest of those that were created before this revision.
    Before(i64),
}

impl Wanted {
    fn prefers(self, create_revision: i64, best: Option<i64>) -> bool {
        match self {
            Wanted::Oldest => best.is_none_or(|best| create_revision < best),
            Wanted::Before(own) => create_revision < own && best.is_none_or(|best| create_revision > best),
        }
    }
}

impl Candidates {
    pub(crate) fn new(tenant: Tenant, name: &[u8]) -> Result<Self> {
        let queue = LockQueue::new(&tenant, name).map_err(of_queue)?;
        Ok(Candidates { tenant, queue, prefix: [name, b"/"].concat().into() })
    }

    /// Adds a candidate with a new lease.
    pub(crate) async fn join(&self, lease: LeaseId, value: &[u8]) -> Result<Place> {
        let key = Bytes::from([&self.prefix[..], format!("{:x}", lease.0).as_bytes()].concat());
        let put = PutRequest::new(&key, value).with_lease(lease);
        let written = CellClient::new(self.tenant.clone()).put_with(put).await.map_err(Error::of)?;
        Ok(Place { key, lease, create_revision: written.revision })
    }

    /// Waits until no older candidate is left. Returns a revision at which the place is the first,
    /// or `None` if it is gone.
    pub(crate) async fn wait(&self, place: &Place) -> Result<Option<i64>> {
        while let (Some(ahead), revision) = self.find(Wanted::Before(place.create_revision)).await? {
            tracing::info!(tenant = self.tenant.name(), key = ?place.key, ahead = ?ahead.key, "wait for the lead");
            if let Some(mut watcher) = self.queue.watch(Some(&ahead), revision).map_err(of_queue)? {
                LockQueue::next(&mut watcher).await.map_err(of_queue)?;
            }
        }

        let client = CellClient::new(self.tenant.clone());
        let own = client.range(KeyRange::key(&place.key).into()).await.map_err(Error::of)?;
        Ok(own.kvs.iter().any(|kv| place.is_held_in(kv)).then_some(own.revision))
    }

    /// Also returns the revision that was read.
    pub(crate) async fn leader(&self) -> Result<(Option<KeyValue>, i64)> {
        self.find(Wanted::Oldest).await
    }

    /// Waits until a key that may be a candidate's has changed after this revision.
    pub(crate) async fn change_after(&self, revision: i64) -> Result<()> {
        let changes = WatchOptions::new(KeyRange::prefix(&self.prefix)).after(revision);
        let mut watcher = CellClient::new(self.tenant.clone()).watch(changes).map_err(Error::of)?;
        loop {
            let events = watcher.next().await.map_err(Error::of)?;
            if events.iter().any(|event| names_lease(&self.prefix, &event.kv.key)) {
                return Ok(());
            }
        }
    }

    /// Also returns the revision that was read.
    async fn find(&self, wanted: Wanted) -> Result<(Option<KeyValue>, i64)> {
        self.tenant.read_barrier().await.map_err(Error::of)?;
        let prefix = self.prefix.clone();
        let found = self.tenant.read(move |reader| scan(reader, &prefix, wanted)).await.map_err(Error::of)?;
        self.tenant.answered(found).map_err(Error::of)
    }
}

/// Keeps only one key in memory, because there may be much data below the name.
fn scan(
    reader: &TenantReader<RocksEngine>,
    prefix: &[u8],
    wanted: Wanted,
) -> Result<(Option<KeyValue>, i64), ReadError> {
    let mut best = None::<KeyValue>;
    let mut fault = None::<Fault>;
    let mut consider = |stored: &[u8]| {
        match Stored::decode(stored) {
            Ok(kv) => {
                let best_revision = best.as_ref().map(|best| best.create_revision);
                if is_candidate(prefix, &kv) && wanted.prefers(kv.create_revision, best_revision) {
                    best = Some(copy_of(&kv));
                }
            }
            Err(undecodable) => fault = Some(undecodable),
        }
        ControlFlow::Continue(())
    };
    let summary = reader.range_uncounted(&RangeRequest::new(KeyRange::prefix(prefix)), &mut consider)?;
    fault.map_or(Ok((best, summary.read_revision)), |fault| Err(fault.into()))
}

/// The key need not name its own lease, because etcd's clients can resume a lead with another one.
fn is_candidate(prefix: &[u8], kv: &Stored<'_>) -> bool {
    names_lease(prefix, kv.key) && kv.lease != LeaseId::NONE.0
}

fn names_lease(prefix: &[u8], key: &[u8]) -> bool {
    let rest = key.strip_prefix(prefix).and_then(|rest| str::from_utf8(rest).ok());
    rest.is_some_and(|rest| i128::from_str_radix(rest, 16).is_ok())
}

fn copy_of(kv: &Stored<'_>) -> KeyValue {
    KeyValue {
        key: Bytes::copy_from_slice(kv.key),
        value: Bytes::copy_from_slice(kv.value),
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        lease: LeaseId(kv.lease),
    }
}

fn of_queue(QueueError(error): QueueError) -> Error {
    Error::of(error)
}
