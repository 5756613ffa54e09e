//! What each tenant held in each second, and restores to compare it with.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;
use futures::TryStreamExt as _;
use tenure_storage::key_value::KeyValue;
use tenure_storage::{
    ArrivalCommand, Auth, Command, Envelope, KeyRange, Labels, LeaseId, LifeCommand, MemoryEngine, Profile,
    RangeRequest, Refusal, Reply, Rules, TenantId, TenantLimits, TenantReader,
};

use super::cell::machine;
use crate::backup::FoundTenant;
use crate::error::ArchiveError;
use crate::wanted::{PastEnd, PastPart, TimedPart, Until};

/// A tenant as its clients and its operator see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Held {
    pub(super) uid: u128,
    keys: Vec<Vec<u8>>,
    leases: Vec<(LeaseId, i64, Vec<Bytes>)>,
    auth: Option<Auth>,
    labels: Labels,
}

impl Held {
    pub(super) fn of(reader: &TenantReader<MemoryEngine>) -> Self {
        let mut keys = Vec::new();
        let mut take = |key: &[u8]| {
            keys.push(key.to_vec());
            ControlFlow::Continue(())
        };
        reader.range(&RangeRequest::new(KeyRange::From(Bytes::from_static(b"\0"))), &mut take).unwrap();
        let leases =
            reader.leases().unwrap().into_iter().map(|(id, ttl)| (id, ttl, reader.lease_keys(id).unwrap())).collect();
        let (profile, auth) = (reader.profile(), reader.auth().map(|auth| (*auth).clone()));
        Held { uid: profile.lineage(reader.name()).uid, keys, leases, auth, labels: profile.labels.clone() }
    }
}

#[derive(Default)]
pub(super) struct Model {
    /// By name and second, with the revision. A clock may show a second twice.
    pub(super) held: BTreeMap<(String, i64), Vec<(i64, Held)>>,
    /// The names and seconds of `held` as of the last time that the clock showed each second.
    pub(super) latest: BTreeSet<(i64, String)>,
    /// The last states of the tenants that were deleted or replaced, and how many of those ended
    /// before the last second.
    pub(super) ended: Vec<(String, i64, Held)>,
    pub(super) ended_before: usize,
    /// The revoked serials of each UID, with the tick at which they were revoked.
    pub(super) revoked: BTreeMap<u128, BTreeSet<(u32, Bytes)>>,
    /// The names that were used once and deleted, each with the tick of that.
    pub(super) passing: Vec<(u32, String)>,
}

impl Model {
    /// Returns false if the changes up to a second do not lead from what the tenant held at a
    /// moment to what it held at that second.
    pub(super) async fn follows(&self, found: &FoundTenant, name: &str, held: &Held, until: i64) -> bool {
        let read = async { found.changes_until(Until::Seconds(until)).await?.unwrap().try_collect::<Vec<_>>().await };
        let Ok(mut parts) = read.await else { return true };
        let Some(TimedPart::End(end)) = parts.pop() else { panic!("the changes have no end") };
        let mut keys: BTreeMap<Vec<u8>, Vec<u8>> =
            held.keys.iter().map(|stored| (KeyValue::decode(stored).unwrap().key.to_vec(), stored.clone())).collect();
        for (_, change) in
            parts.into_iter().flat_map(|part| if let TimedPart::Changes(all) = part { all } else { Vec::new() })
        {
            let key = change.fields().unwrap().key.to_vec();
            if change.is_tombstone {
                keys.remove(&key)
            } else {
                keys.insert(key, change.stored.to_vec())
            };
        }
        let is_same = |(revision, of): &(i64, Held)| *revision == end.revision && of.keys.iter().eq(keys.values());
        end.cut_seconds.is_some()
            || end.revision < end.from_revision
            || self.held.get(&(name.to_string(), until)).is_none_or(|had| had.iter().any(is_same))
    }
}

/// Takes the commands of a restore.
pub(super) trait Target {
    fn run(&mut self, tenant: TenantId, command: Command) -> Result<Reply, Refusal>;
}

impl<F: FnMut(TenantId, Command) -> Result<Reply, Refusal>> Target for F {
    fn run(&mut self, tenant: TenantId, command: Command) -> Result<Reply, Refusal> {
        self(tenant, command)
    }
}

/// How a restore goes.
#[derive(Clone, Copy)]
pub(super) struct Manner {
    pub(super) keeps_history: bool,
    /// It is interrupted after so many pieces, and continued.
    pub(super) stops_after: usize,
    pub(super) replaces: Option<TenantId>,
}

/// Writes a history as `tenurectl` and a member do. Returns the id that waits to be opened.
pub(super) async fn write(
    found: &FoundTenant,
    name: &str,
    manner: Manner,
    cell: &mut impl Target,
) -> Result<(TenantId, PastEnd), ArchiveError> {
    let mut left = manner.stops_after;
    'again: loop {
        let (limits, labels, source) = (TenantLimits::default(), Labels::new(), found.facts.source.clone().into());
        let begin = ArrivalCommand::Begin {
            name: name.to_string(),
            source,
            limits,
            labels,
            created_at_ms: 1,
            replaces: manner.replaces,
        };
        let Ok(Reply::Arrival { id, after, .. }) = cell.run(TenantId(0), Command::Arrival(begin)) else {
            panic!("{name} does not begin")
        };
        let read = async {
            let mut parts = found.read(after, manner.keeps_history).await?;
            while left > 0 {
                left -= 1;
                match parts.try_next().await?.unwrap() {
                    PastPart::Piece(piece) => _ = cell.run(id, Command::Arrival(ArrivalCommand::Write(piece))).unwrap(),
                    PastPart::End(past) => return Ok(Some(*past)),
                }
            }
            Ok(None)
        };
        let past = match read.await {
            Ok(Some(past)) => past,
            Ok(None) => {
                left = usize::MAX;
                continue 'again;
            }
            Err(error) => {
                cell.run(id, Command::Arrival(ArrivalCommand::Cancel)).unwrap();
                return Err(error);
            }
        };
        let prune = || LifeCommand::Prune { compact_revision: past.end.compact_revision, rows_max: 7 }.into();
        while cell.run(id, prune()).unwrap() == (Reply::Reclaim { more: true }) {}
        return Ok((id, past));
    }
}

/// Restores a tenant into a cell of its own. Returns its revision, what it holds, and its profile.
pub(super) async fn restore(
    found: &FoundTenant,
    name: &str,
    manner: Manner,
) -> Result<(i64, Held, Profile), ArchiveError> {
    let mut machine = machine();
    let store = machine.store();
    let mut cell = |tenant: TenantId, command: Command| {
        let entry = (machine.applied_index() + 1, vec![Envelope::new(tenant, 1, command).encode()]);
        machine.apply(vec![entry]).unwrap().remove(0).remove(0).result
    };
    cell(TenantId(0), Command::RaiseRules { number: Rules::NEWEST.number(), members: Vec::new() }).unwrap();
    let (id, mut past) = write(found, name, manner, &mut cell).await?;
    found.facts.come_back(&mut past, false, 0);
    let PastEnd { end, profile } = past;
    cell(id, LifeCommand::Open { end, profile: profile.into(), replaces_data: false }.into()).unwrap();
    let reader = store.reader(id).unwrap();
    Ok((reader.revision(), Held::of(&reader), (*reader.profile()).clone()))
}
