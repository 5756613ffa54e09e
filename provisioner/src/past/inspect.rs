//! What fills a tenant or an etcd's file, and who writes most.
//!
//! Changes come in the order of time, and sizes are wanted by key. So they are first divided among
//! temporary files by a hash of their key, and each file is then added up by itself.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};

use serde::Serialize;
use tenure_admin_api::v1::{self as api, KeyChange, PastMoment};
use tenure_kube_data::{KeyLayout, KubeObject, ObjectName, ObjectSelection, Undecoded};

use super::changes::{MANAGERS_MAX, shortened};
use super::error::PastError;
use super::reader::{PastReader, Values, request_for, scan_file};
use super::spool::ChangeSpool;
use super::writers::Writers;
use crate::restore::FileHistory;

/// Files among which the keys are divided. Memory holds the keys of one.
const SPOOLS: usize = 128;

/// Resources or namespaces that are counted separately, and the bytes of one's name. Tenants choose
/// them, so further ones count as [`OTHERS`].
const GROUPS_MAX: usize = 20_000;
const GROUP_BYTES_MAX: usize = 512;

/// The resources whose objects are written every few seconds, only to show that somebody is alive.
const HEARTBEATS: [&str; 3] = ["leases", "masterleases", "peerserverleases"];

/// The name under which all count that have no row of their own.
pub const OTHERS: &str = "(others)";

/// What some keys store. Bytes are counted as the quota counts them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct StoredSizes {
    pub objects: u64,
    pub live_bytes: u64,
    /// Earlier versions and deletions, which a compaction frees.
    pub history_bytes: u64,
    /// Puts and deletions since the last compaction.
    pub writes: u64,
}

impl StoredSizes {
    pub fn add(&mut self, other: &StoredSizes) {
        self.objects += other.objects;
        self.live_bytes += other.live_bytes;
        self.history_bytes += other.history_bytes;
        self.writes += other.writes;
    }

    pub fn bytes(&self) -> u64 {
        self.live_bytes + self.history_bytes
    }
}

/// One object of a ranking.
#[derive(Clone, Debug)]
pub struct RankedObject {
    pub key: Vec<u8>,
    pub object: ObjectName,
    pub sizes: StoredSizes,
    /// The field managers of its stored versions, the latest first, or why they are not known.
    /// `None`: it was not read.
    pub managers: Option<Result<Vec<String>, Undecoded>>,
}

/// A tenant at one revision.
#[derive(Debug, Default)]
pub struct Inspection {
    pub revision: i64,
    pub compact_revision: i64,
    pub total: StoredSizes,
    pub resources: BTreeMap<String, StoredSizes>,
    /// The empty name has cluster-wide objects, and keys that are not Kubernetes'.
    pub namespaces: BTreeMap<String, StoredSizes>,
    pub largest: Vec<RankedObject>,
    pub most_written: Vec<RankedObject>,
}

/// An inspection with further rankings.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct DetailedInspection {
    pub summary: Inspection,
    /// These two leave out the heartbeats, which would fill them in every healthy cluster.
    pub most_history: Vec<RankedObject>,
    pub busiest: Vec<RankedObject>,
    /// The most often written heartbeats.
    pub heartbeats: Vec<RankedObject>,
    /// By `--etcd-prefix`, with a last slash. The empty name has the keys that are not Kubernetes'.
    pub control_planes: BTreeMap<String, StoredSizes>,
    /// The writes since the last compaction by field manager, with their bytes as `history_bytes`.
    pub writers: BTreeMap<String, StoredSizes>,
    /// Of a file: its bytes, and those of its free pages.
    pub file_bytes: Option<(u64, u64)>,
}

impl DetailedInspection {
    fn at(revision: i64, compact_revision: i64) -> Self {
        DetailedInspection {
            summary: Inspection { revision, compact_revision, ..Default::default() },
            ..Default::default()
        }
    }

    /// Counts a selected change for its author, if it is among the writes of the summary.
    fn count_write(&mut self, writers: &mut Writers, change: &KeyChange, value: &[u8]) {
        if change.revision > self.summary.compact_revision && change.revision <= self.summary.revision {
            let author =
                if change.is_deletion { "(deletions)".to_string() } else { writers.author(&change.key, value) };
            let write = StoredSizes { writes: 1, history_bytes: change.bytes, ..Default::default() };
            count(&mut self.writers, &author, &write);
        }
    }

    /// Returns the ranked objects whose managers are wanted.
    fn written(&mut self) -> impl Iterator<Item = &mut RankedObject> {
        [&mut self.summary.most_written, &mut self.most_history, &mut self.busiest, &mut self.heartbeats]
            .into_iter()
            .flatten()
    }
}

struct Tally {
    spools: Vec<ChangeSpool>,
    hasher: RandomState,
}

impl Tally {
    fn new() -> Self {
        Tally { spools: (0..SPOOLS).map(|_| ChangeSpool::new()).collect(), hasher: RandomState::new() }
    }

    fn add(&mut self, change: &KeyChange) -> Result<(), PastError> {
        let at = usize::try_from(self.hasher.hash_one(&change.key) % SPOOLS as u64).unwrap_or(0);
        Ok(self.spools[at].add(change)?)
    }

    /// Adds the changes up, without those that a compaction removes. Keeps `ranks` objects of each
    /// ranking.
    fn sum(
        self,
        inspection: &mut DetailedInspection,
        layout: &KeyLayout,
        selection: &ObjectSelection,
        ranks: usize,
    ) -> Result<(), PastError> {
        let DetailedInspection { summary: all, most_history, busiest, heartbeats, control_planes, .. } = inspection;
        for spool in self.spools {
            let keys = sizes_by_key(spool, all.compact_revision)?;
            for (key, sizes) in keys.into_iter().filter(|(_, sizes)| sizes.bytes() > 0) {
                let object = layout.name(&key);
                if !selection.has(&key, &object) {
                    continue;
                }

                all.total.add(&sizes);
                count(&mut all.resources, &object.resource, &sizes);
                count(&mut all.namespaces, &object.namespace, &sizes);
                let control_plane = object.prefix.as_ref().map_or(String::new(), |prefix| format!("{prefix}/"));
                count(control_planes, &control_plane, &sizes);

                let ranked = RankedObject { key, object, sizes, managers: None };
                rank(&mut all.largest, ranks, &ranked, |of| of.live_bytes);
                rank(&mut all.most_written, ranks, &ranked, rewrites);
                if HEARTBEATS.iter().any(|resource| ranked.object.is(resource)) {
                    rank(heartbeats, ranks, &ranked, rewrites);
                } else {
                    rank(most_history, ranks, &ranked, |sizes| sizes.history_bytes);
                    rank(busiest, ranks, &ranked, rewrites);
                }
            }
        }
        Ok(())
    }
}

/// Adds up the changes of one spool, without those that the compaction removes.
fn sizes_by_key(spool: ChangeSpool, compact_revision: i64) -> Result<HashMap<Vec<u8>, StoredSizes>, PastError> {
    let mut keys = HashMap::<Vec<u8>, StoredSizes>::new();
    for change in spool.read()? {
        let KeyChange { key, revision, is_deletion, bytes, .. } = change?;
        let sizes = keys.entry(key).or_default();

        let is_kept = revision > compact_revision;
        if is_kept {
            sizes.history_bytes += sizes.live_bytes + if is_deletion { bytes } else { 0 };
            sizes.writes += 1;
        } else if is_deletion && revision == compact_revision {
            sizes.history_bytes += bytes;
        }

        sizes.objects = if is_deletion { 0 } else { 1 };
        sizes.live_bytes = if is_deletion { 0 } else { bytes };
    }
    Ok(keys)
}

fn rewrites(sizes: &StoredSizes) -> u64 {
    sizes.writes.saturating_sub(1)
}

fn count(groups: &mut BTreeMap<String, StoredSizes>, name: &str, sizes: &StoredSizes) {
    if let Some(group) = groups.get_mut(name) {
        return group.add(sizes);
    }

    let has_room = groups.len() < GROUPS_MAX && name.len() <= GROUP_BYTES_MAX;
    let name = if has_room { name } else { OTHERS };
    groups.entry(name.to_string()).or_default().add(sizes);
}

/// Keeps the objects with the highest figure above 0, and among equal ones the lowest keys.
fn rank(ranking: &mut Vec<RankedObject>, ranks: usize, new: &RankedObject, figure: fn(&StoredSizes) -> u64) {
    let at = ranking.partition_point(|of| (figure(&of.sizes), &new.key) > (figure(&new.sizes), &of.key));
    if at < ranks && figure(&new.sizes) > 0 {
        ranking.insert(at, new.clone());
        ranking.truncate(ranks);
    }
}

/// The managers of ranked objects, from all their versions. The last version alone does not do,
/// because a manager that loses its only field to another one vanishes from the object.
struct Managers(HashMap<Vec<u8>, Option<Result<Vec<String>, Undecoded>>>);

impl Managers {
    fn of(all: &mut DetailedInspection) -> Self {
        Managers(all.written().map(|ranked| (ranked.key.clone(), None)).collect())
    }

    fn note(&mut self, key: &[u8], value: &[u8]) {
        if value.is_empty() {
            return;
        }
        let Some(known) = self.0.get_mut(key) else { return };

        let earlier = known.take().and_then(Result::ok).unwrap_or_default();
        *known = Some(KubeObject::decode(value).map(|object| {
            let mut seen = HashSet::new();
            let names = object.managers().into_iter().map(|name| shortened(&name)).chain(earlier);
            names.filter(|name| seen.insert(name.clone())).take(MANAGERS_MAX).collect()
        }));
    }

    fn add_to(&self, all: &mut DetailedInspection) {
        for ranked in all.written() {
            ranked.managers = self.0.get(&ranked.key).cloned().flatten();
        }
    }
}

/// Inspects a tenant as it was. Only for the field managers are values read, and only if the
/// administrator may.
///
/// # Errors
/// [`PastError`].
pub async fn of_tenant(
    reader: &mut PastReader<'_>,
    selection: &ObjectSelection,
    at: PastMoment,
    ranks: usize,
) -> Result<Inspection, PastError> {
    Ok(details_of_tenant(reader, selection, at, ranks).await?.summary)
}

/// Does the same, with all rankings.
///
/// # Errors
/// [`PastError`].
pub async fn details_of_tenant(
    reader: &mut PastReader<'_>,
    selection: &ObjectSelection,
    at: PastMoment,
    ranks: usize,
) -> Result<DetailedInspection, PastError> {
    let mut tally = Tally::new();
    let end = reader.scan(request_for(selection, None, at), Values::None, &mut |change| tally.add(&change)).await?;
    reader.check_layout(selection)?;

    let mut all = DetailedInspection::at(end.revision, end.compact_revision);
    tally.sum(&mut all, &reader.layout, selection, ranks)?;

    let mut managers = Managers::of(&mut all);
    if !managers.0.is_empty() {
        let request =
            api::ChangesRequest { to: Some(at), key_parts: managers.0.keys().cloned().collect(), ..Default::default() };
        let mut take = |change: KeyChange| {
            managers.note(&change.key, &change.value);
            Ok(())
        };
        reader.scan(request, Values::IfAllowed, &mut take).await?;
        managers.add_to(&mut all);
    }
    Ok(all)
}

/// Internal. Adds the [`DetailedInspection::writers`] of a tenant, for which it reads the values of
/// all writes since the last compaction.
///
/// # Errors
/// [`PastError`].
#[doc(hidden)]
pub async fn add_writers(
    reader: &mut PastReader<'_>,
    selection: &ObjectSelection,
    at: PastMoment,
    all: &mut DetailedInspection,
) -> Result<(), PastError> {
    // Only the cell that serves the tenant can begin at its last compaction.
    let is_served_now = at == PastMoment::default() && reader.present.is_some();
    let from = if is_served_now { Some(at) } else { None };

    let layout = reader.layout.clone();
    let mut writers = Writers::default();
    let mut take = |change: KeyChange| {
        if selection.has(&change.key, &layout.name(&change.key)) {
            all.count_write(&mut writers, &change, &change.value);
        }
        Ok(())
    };
    reader.scan(request_for(selection, from, at), Values::IfAllowed, &mut take).await.map(drop)
}

/// Inspects an etcd's file. It blocks, and calls `progress` with the bytes of each part.
///
/// # Errors
/// [`PastError`].
pub fn of_file(
    file: &FileHistory,
    selection: &ObjectSelection,
    ranks: usize,
    progress: &dyn Fn(u64),
) -> Result<Inspection, PastError> {
    Ok(details_of_file(file, selection, ranks, progress)?.summary)
}

/// Does the same, with all rankings.
///
/// # Errors
/// [`PastError`].
pub fn details_of_file(
    file: &FileHistory,
    selection: &ObjectSelection,
    ranks: usize,
    progress: &dyn Fn(u64),
) -> Result<DetailedInspection, PastError> {
    let mut tally = Tally::new();
    let mut layout = KeyLayout::default();
    let info = file.info();
    scan_file(file, progress, |change, _| {
        layout.learn(&change.key);
        tally.add(&change)
    })?;

    let mut all = DetailedInspection::at(info.revision, info.compact_revision);
    tally.sum(&mut all, &layout, selection, ranks)?;

    let mut managers = Managers::of(&mut all);
    let mut writers = Writers::default();
    scan_file(file, progress, |change, value| {
        managers.note(&change.key, value);
        if selection.has(&change.key, &layout.name(&change.key)) {
            all.count_write(&mut writers, &change, value);
        }
        Ok(())
    })?;

    managers.add_to(&mut all);
    all.file_bytes = Some((info.bytes, file.free_bytes()?));
    Ok(all)
}
