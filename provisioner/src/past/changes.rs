//! What has changed between two moments: each change, or the result for each object.

use std::collections::BTreeMap;

use tenure_admin_api::v1::{self as api, KeyChange, PastMoment};
use tenure_kube_data::{CRDS, KeyLayout, KubeObject, ObjectFacts, ObjectName, ObjectSelection, Undecoded};

use super::error::PastError;
use super::reader::{PastReader, Values, request_for};
use super::spool::ChangeSpool;

/// Bytes of the keys that a comparison holds. A larger one is refused.
const COMPARED_BYTES_MAX: usize = 512 << 20;

/// What waits in place of a value that has a deletion timestamp, and of an encrypted one.
const MARKED: &[u8] = b"m";
const SEALED: &[u8] = b"s";

/// Seconds within which a backup has a new tenant.
const FIRST_COPY_SECONDS: i64 = 15;

/// What has happened to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectEvent {
    Created,
    Changed,
    /// A Namespace or a CRD is marked for deletion, so that its objects are deleted next.
    Terminating,
    Deleted,
    /// It was deleted, and another one has its name.
    Recreated,
}

/// A change of an object. It has no value.
#[derive(Clone, Debug)]
pub struct ObjectChange {
    pub event: ObjectEvent,
    pub object: ObjectName,
    pub change: KeyChange,
    /// It is a deletion, or may begin one. An encrypted Namespace or CRD does not tell.
    pub may_delete: bool,
}

/// The changes of a span, in their order.
pub struct ChangeLog {
    spool: ChangeSpool,
    layout: KeyLayout,
    /// The first second of the tenant, if that is later than the span's beginning.
    pub begins_seconds: Option<i64>,
    /// The seconds between which changes are not known.
    pub gaps: Vec<(i64, i64)>,
}

fn second(seconds: i64) -> PastMoment {
    PastMoment { seconds, revision: 0 }
}

/// Reads the changes after `from`, or after the tenant's last compaction if that is the default.
/// It goes on behind gaps, restores and moves.
///
/// # Errors
/// [`PastError`].
pub async fn log(
    reader: &mut PastReader<'_>,
    selection: &ObjectSelection,
    (mut from, to): (PastMoment, PastMoment),
) -> Result<ChangeLog, PastError> {
    let (mut spool, mut begins_seconds, mut gaps, mut has_plain_keys) = (ChangeSpool::new(), None, Vec::new(), false);
    let spans = if from.seconds == 0 { Vec::new() } else { reader.spans().await? };
    let next = |spans: &[(i64, i64)], at: i64| {
        let found = spans.iter().find(|(_, until)| *until >= at).map(|(from, _)| at.max(*from));
        found.filter(|found| to.seconds == 0 || *found <= to.seconds)
    };
    if let Some(first) = next(&spans, from.seconds).filter(|at| *at > from.seconds) {
        let created = reader.present.as_ref().map_or(first, |tenant| tenant.created_at_ms / 1_000);
        match created + FIRST_COPY_SECONDS < first || spans.iter().any(|(_, until)| *until < from.seconds) {
            true => gaps.push((from.seconds.max(created.min(first - 1)), first)),
            false => begins_seconds = Some(first),
        }
        from = second(first);
    }
    let mut take = |mut change: KeyChange| {
        has_plain_keys |= is_plain(&change.key);
        change.value = match KubeObject::decode(&change.value) {
            Ok(object) if !ObjectFacts::of(&object).deleted_at.is_empty() => MARKED.into(),
            Err(Undecoded::Encrypted(_)) => SEALED.into(),
            Ok(_) | Err(_) => Vec::new(),
        };
        Ok(spool.add(&change)?)
    };
    let mut before: Option<(i64, i64)> = None;
    loop {
        let value_key_parts = vec![b"/namespaces/".into(), b"/customresourcedefinitions/".into()];
        let request =
            api::ChangesRequest { value_key_parts, with_times: true, ..request_for(selection, Some(from), to) };
        let end = reader.scan(request, Values::IfAllowed, &mut take).await?;
        gaps.extend(before.filter(|(_, revision)| *revision != end.from_revision).map(|(cut, _)| (cut, from.seconds)));
        if end.cut_seconds == 0 {
            break;
        }
        let Some(at) = next(&reader.spans().await?, end.cut_seconds + 1) else {
            // A deleted tenant has no later changes.
            let until = if to.seconds == 0 { reader.cells[0].status.now_ms / 1_000 } else { to.seconds };
            gaps.extend(reader.present.as_ref().map(|_| (end.cut_seconds, until)));
            break;
        };
        (before, from) = (Some((end.cut_seconds, end.revision)), second(at));
    }
    if has_plain_keys {
        reader.find_layout(selection, from).await?;
    }
    Ok(ChangeLog { spool, layout: reader.layout.clone(), begins_seconds, gaps })
}

/// Returns whether a key may be Kubernetes', under another prefix than the default.
fn is_plain(key: &[u8]) -> bool {
    key.starts_with(b"/") && !key.starts_with(b"/registry/")
}

impl ChangeLog {
    /// Returns the changes of the selected objects.
    ///
    /// # Errors
    /// [`PastError::Spool`].
    pub fn read(
        self,
        selection: &ObjectSelection,
    ) -> Result<impl Iterator<Item = Result<ObjectChange, PastError>>, PastError> {
        let layout = self.layout;
        let describe = move |mut change: KeyChange| {
            let (object, value) = (layout.name(&change.key), std::mem::take(&mut change.value));
            let value = if object.is("namespaces") || object.is(CRDS) { &value[..] } else { &[] };
            let (event, may_delete) = match (change.is_deletion, change.create_revision == change.revision) {
                (true, _) => (ObjectEvent::Deleted, true),
                _ if value == MARKED => (ObjectEvent::Terminating, true),
                (false, true) => (ObjectEvent::Created, false),
                (false, false) => (ObjectEvent::Changed, value == SEALED),
            };
            selection.has(&change.key, &object).then_some(ObjectChange { event, object, change, may_delete })
        };
        Ok(self.spool.read()?.filter_map(move |change| change.map(&describe).map_err(PastError::from).transpose()))
    }
}

/// The keys that differ between two moments, or may.
#[derive(Default)]
struct Comparison {
    /// For each key: whether it existed at first, whether it was created anew, and its last change.
    keys: BTreeMap<Vec<u8>, (bool, bool, KeyChange)>,
    bytes: usize,
}

impl Comparison {
    fn add(&mut self, mut change: KeyChange, existed: bool) -> Result<(), PastError> {
        let key = std::mem::take(&mut change.key);
        let (cost, known) = (key.len() + 192, self.keys.remove(&key));
        self.bytes -= known.as_ref().map_or(0, |_| cost);
        let (existed, is_new) = known.map_or((existed, false), |(existed, is_new, _)| (existed, is_new));
        if existed || !change.is_deletion {
            self.bytes += cost;
            self.keys.insert(key, (existed, is_new || change.create_revision == change.revision, change));
        }
        if self.bytes > COMPARED_BYTES_MAX { Err(PastError::TooMany("two million objects")) } else { Ok(()) }
    }
}

/// Returns the objects that differ between two moments, by namespace and resource. It reads the
/// changes in between. If a gap, a restore or a move lies there, it reads both states instead.
///
/// # Errors
/// [`PastError`].
pub async fn diff(
    reader: &mut PastReader<'_>,
    selection: &ObjectSelection,
    (from, to): (PastMoment, PastMoment),
) -> Result<Vec<ObjectChange>, PastError> {
    let mut all = Comparison::default();
    let request = api::ChangesRequest { with_times: true, ..request_for(selection, Some(from), to) };
    let mut take = |change: KeyChange| {
        let existed = change.create_revision != change.revision;
        all.add(change, existed)
    };
    if reader.scan(request, Values::None, &mut take).await?.cut_seconds != 0 {
        let [mut old, mut new] = [Comparison::default(), Comparison::default()];
        for (state, at) in [(&mut old, from), (&mut new, to)] {
            reader.scan(request_for(selection, None, at), Values::None, &mut |change| state.add(change, false)).await?;
        }
        new.keys.retain(|key, (existed, is_new, change)| {
            let before = old.keys.remove(key);
            (*existed, *is_new) = (before.is_some(), false);
            before.is_none_or(|(.., of)| (of.revision, of.bytes) != (change.revision, change.bytes))
        });
        let deletion = KeyChange { is_deletion: true, ..KeyChange::default() };
        all.keys = old.keys.into_keys().map(|key| (key, (true, false, deletion.clone()))).chain(new.keys).collect();
    }
    if all.keys.keys().any(|key| is_plain(key)) {
        reader.find_layout(selection, from).await?;
    }
    let describe = |(key, (existed, is_new, change)): (Vec<u8>, (bool, bool, KeyChange))| {
        let event = match (existed, is_new) {
            _ if change.is_deletion => ObjectEvent::Deleted,
            (false, _) => ObjectEvent::Created,
            (true, true) => ObjectEvent::Recreated,
            (true, false) => ObjectEvent::Changed,
        };
        let object = reader.layout.name(&key);
        selection.has(&key, &object).then_some(ObjectChange {
            event,
            object,
            may_delete: change.is_deletion,
            change: KeyChange { key, ..change },
        })
    };
    let mut changes: Vec<ObjectChange> = all.keys.into_iter().filter_map(describe).collect();
    changes.sort_unstable_by(|one, other| one.object.cmp(&other.object));
    Ok(changes)
}
