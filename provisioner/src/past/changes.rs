//! What has changed between two moments: each change, or the result for each object.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};

use prost::Message as _;
use tenure_admin_api::v1::{self as api, KeyChange, PastMoment};
use tenure_kube_data::{CRDS, FieldChange, KeyLayout, KubeObject, ObjectFacts, ObjectName, ObjectSelection, Undecoded};

use super::error::PastError;
use super::reader::{PastReader, Values, request_for};
use super::spool::ChangeSpool;
use super::state;

/// Bytes of the keys that a comparison holds. A larger one is refused.
const COMPARED_BYTES_MAX: usize = 512 << 20;

/// Bytes of the changed fields of a comparison, as text. They take many times that in memory.
const FIELD_BYTES_MAX: usize = 32 << 20;

/// Bytes of the keys that a request names one by one. A cell takes twice as many.
const NAMED_BYTES_MAX: usize = 512 << 10;

/// Objects whose last version a log remembers. With more, it forgets all.
pub(super) const REMEMBERED_MAX: usize = 200_000;

/// Field managers that are named for one change or object, and the characters of a name. Tenants
/// choose them.
pub(super) const MANAGERS_MAX: usize = 8;
const MANAGER_CHARS_MAX: usize = 128;

/// A manager whose time is more seconds before a change has not made that change.
const MANAGER_SECONDS_MAX: i64 = 10;

/// Seconds within which a backup has a new tenant.
const FIRST_COPY_SECONDS: i64 = 15;

/// What has happened to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectEvent {
    Created,
    Changed,
    /// It is marked for deletion, and waits for its finalizers or for the end of its grace period.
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

/// A change with what its values tell.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DetailedChange {
    pub summary: ObjectChange,
    /// In a log: the field managers that may have made it. Empty: that is not known.
    pub managers: Vec<String>,
    /// After [`add_fields`], of an object that is changed or recreated.
    pub fields: Option<Result<Vec<FieldChange>, FieldsUnknown>>,
}

impl From<ObjectChange> for DetailedChange {
    fn from(summary: ObjectChange) -> Self {
        DetailedChange { summary, managers: Vec::new(), fields: None }
    }
}

/// Why the changed fields of an object are not known.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FieldsUnknown {
    #[error(transparent)]
    Undecoded(#[from] Undecoded),
    #[error("it differs only in what this release cannot read")]
    Unread,
    #[error("it was deleted while it was compared")]
    Deleted,
}

/// What a log keeps in place of a value.
#[derive(prost::Message)]
struct ValueNote {
    #[prost(bool, tag = 1)]
    is_encrypted: bool,
    /// Whether this version has a deletion timestamp, and whether the one before had.
    #[prost(bool, tag = 2)]
    is_marked: bool,
    #[prost(bool, tag = 3)]
    was_marked: bool,
    #[prost(string, repeated, tag = 4)]
    managers: Vec<String>,
}

/// What is remembered of an object's last version.
#[derive(Default)]
struct LastVersion {
    is_marked: bool,
    /// The second of its last managers, and the hashes of their names.
    seconds: i64,
    managers: Vec<u64>,
}

/// Makes the notes of changes, in their order.
#[derive(Default)]
struct Annotator {
    hasher: RandomState,
    /// By the hash of the key.
    last: HashMap<u64, LastVersion>,
}

impl Annotator {
    /// Kubernetes records no author of a write. It only renews the time of a manager that sets a
    /// field. So the author is a manager whose time is new, and a deletion has none.
    fn note(&mut self, change: &KeyChange) -> ValueNote {
        let key = self.hasher.hash_one(&change.key);
        let before = self.last.remove(&key).unwrap_or_default();
        let object = match KubeObject::decode(&change.value) {
            Ok(object) => object,
            Err(why) => {
                return ValueNote { is_encrypted: matches!(why, Undecoded::Encrypted(_)), ..ValueNote::default() };
            }
        };

        let is_marked = !ObjectFacts::of(&object).deleted_at.is_empty();
        let (seconds, names) = object.last_managers().unwrap_or_default();
        let mut managers: Vec<String> = names.iter().take(MANAGERS_MAX).map(|name| shortened(name)).collect();

        if self.last.len() == REMEMBERED_MAX {
            self.last.clear();
        }
        let hashes = managers.iter().map(|name| self.hasher.hash_one(name)).collect();
        self.last.insert(key, LastVersion { is_marked, seconds, managers: hashes });

        let sets_fields = is_marked == before.is_marked && seconds >= change.seconds - MANAGER_SECONDS_MAX;
        let is_new = |name: &String| {
            seconds > before.seconds
                || (seconds == before.seconds && !before.managers.contains(&self.hasher.hash_one(name)))
        };
        managers.retain(|name| sets_fields && is_new(name));
        ValueNote { is_encrypted: false, is_marked, was_marked: before.is_marked, managers }
    }
}

pub(super) fn shortened(manager: &str) -> String {
    manager.chars().take(MANAGER_CHARS_MAX).collect()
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

/// Returns the first second from `at` on that one of the spans has, unless it is after `to`.
fn next_known_second(spans: &[(i64, i64)], at: i64, to: PastMoment) -> Option<i64> {
    let found = spans.iter().find(|(_, until)| *until >= at).map(|(from, _)| at.max(*from));
    found.filter(|found| to.seconds == 0 || *found <= to.seconds)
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
    let mut spool = ChangeSpool::new();
    let mut begins_seconds = None;
    let mut gaps = Vec::new();

    let spans = if from.seconds == 0 { Vec::new() } else { reader.spans_with(from.seconds).await? };
    if let Some(first) = next_known_second(&spans, from.seconds, to)
        && first > from.seconds
    {
        let created = reader.present.as_ref().map_or(first, |tenant| tenant.created_at_ms / 1_000);
        let is_first_copy_late = created + FIRST_COPY_SECONDS < first;
        let has_earlier_span = spans.iter().any(|(_, until)| *until < from.seconds);
        if is_first_copy_late || has_earlier_span {
            gaps.push((from.seconds.max(created.min(first - 1)), first));
        } else {
            begins_seconds = Some(first);
        }
        from = second(first);
    }

    let mut annotator = Annotator::default();
    let mut has_plain_keys = false;
    let mut take = |mut change: KeyChange| {
        has_plain_keys |= is_plain(&change.key);
        change.value = annotator.note(&change).encode_to_vec();
        Ok(spool.add(&change)?)
    };

    let mut before: Option<(i64, i64)> = None;
    loop {
        let request = api::ChangesRequest { with_times: true, ..request_for(selection, Some(from), to) };
        let end = reader.scan(request, Values::IfAllowed, &mut take).await?;
        if let Some((cut_seconds, cut_revision)) = before
            && cut_revision != end.from_revision
        {
            gaps.push((cut_seconds, from.seconds));
        }
        if end.cut_seconds == 0 {
            break;
        }

        let Some(at) = next_known_second(&reader.spans().await?, end.cut_seconds + 1, to) else {
            // A deleted tenant has no later changes.
            let until = if to.seconds == 0 { reader.cells[0].status.now_ms / 1_000 } else { to.seconds };
            if reader.present.is_some() {
                gaps.push((end.cut_seconds, until));
            }
            break;
        };
        before = Some((end.cut_seconds, end.revision));
        from = second(at);
    }

    if has_plain_keys || reader.present.is_some() {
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
        Ok(self.read_details(selection)?.map(|read| read.map(|change| change.summary)))
    }

    /// Does the same, with the field managers.
    ///
    /// # Errors
    /// [`PastError::Spool`].
    pub fn read_details(
        self,
        selection: &ObjectSelection,
    ) -> Result<impl Iterator<Item = Result<DetailedChange, PastError>>, PastError> {
        let layout = self.layout;
        let describe = move |change| describe_logged(change, &layout, selection);
        Ok(self.spool.read()?.filter_map(move |change| change.map(&describe).map_err(PastError::from).transpose()))
    }
}

/// Describes a change whose value is a [`ValueNote`], if its object is selected.
fn describe_logged(mut change: KeyChange, layout: &KeyLayout, selection: &ObjectSelection) -> Option<DetailedChange> {
    let object = layout.name(&change.key);
    if !selection.has(&change.key, &object) {
        return None;
    }

    let note = ValueNote::decode(&std::mem::take(&mut change.value)[..]).unwrap_or_default();
    let (event, may_delete) = if change.is_deletion {
        (ObjectEvent::Deleted, true)
    } else if note.is_marked {
        (ObjectEvent::Terminating, !note.was_marked)
    } else if change.create_revision == change.revision {
        (ObjectEvent::Created, false)
    } else {
        (ObjectEvent::Changed, note.is_encrypted && (object.is("namespaces") || object.is(CRDS)))
    };

    let summary = ObjectChange { event, object, change, may_delete };
    Some(DetailedChange { summary, managers: note.managers, fields: None })
}

/// The keys that differ between two moments, or may.
#[derive(Default)]
struct Comparison {
    keys: BTreeMap<Vec<u8>, ComparedKey>,
    bytes: usize,
}

struct ComparedKey {
    /// It existed at first.
    existed: bool,
    /// It was created anew.
    is_new: bool,
    last: KeyChange,
}

impl Comparison {
    fn add(&mut self, mut change: KeyChange, existed: bool) -> Result<(), PastError> {
        let key = std::mem::take(&mut change.key);
        let cost = key.len() + 192;

        let known = self.keys.remove(&key);
        if known.is_some() {
            self.bytes -= cost;
        }

        let existed = known.as_ref().map_or(existed, |known| known.existed);
        let is_new = known.is_some_and(|known| known.is_new) || change.create_revision == change.revision;
        if existed || !change.is_deletion {
            self.bytes += cost;
            self.keys.insert(key, ComparedKey { existed, is_new, last: change });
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
    let is_cut = reader.scan(request, Values::None, &mut take).await?.cut_seconds != 0;

    if is_cut {
        let mut old = Comparison::default();
        let mut new = Comparison::default();
        for (state, at) in [(&mut old, from), (&mut new, to)] {
            reader.scan(request_for(selection, None, at), Values::None, &mut |change| state.add(change, false)).await?;
        }
        all.keys = differing_keys(old, new);
    }

    if all.keys.keys().any(|key| is_plain(key)) || reader.present.is_some() {
        reader.find_layout(selection, from).await?;
    }

    let describe = |(key, compared)| describe_compared(key, compared, &reader.layout, selection);
    let mut changes: Vec<ObjectChange> = all.keys.into_iter().filter_map(describe).collect();
    changes.sort_unstable_by(|one, other| one.object.cmp(&other.object));
    Ok(changes)
}

/// Returns the keys in which two whole states differ.
fn differing_keys(mut old: Comparison, mut new: Comparison) -> BTreeMap<Vec<u8>, ComparedKey> {
    new.keys.retain(|key, ComparedKey { existed, is_new, last }| {
        let first = old.keys.remove(key).map(|before| before.last);
        *existed = first.is_some();
        *is_new = first.as_ref().is_some_and(|first| first.create_revision != last.create_revision);
        first.is_none_or(|first| (first.revision, first.bytes) != (last.revision, last.bytes))
    });

    let deletion = KeyChange { is_deletion: true, ..KeyChange::default() };
    let deleted =
        old.keys.into_keys().map(|key| (key, ComparedKey { existed: true, is_new: false, last: deletion.clone() }));
    deleted.chain(new.keys).collect()
}

/// Describes a key that differs, if its object is selected.
fn describe_compared(
    key: Vec<u8>,
    ComparedKey { existed, is_new, last }: ComparedKey,
    layout: &KeyLayout,
    selection: &ObjectSelection,
) -> Option<ObjectChange> {
    let object = layout.name(&key);
    if !selection.has(&key, &object) {
        return None;
    }

    let event = match (existed, is_new) {
        _ if last.is_deletion => ObjectEvent::Deleted,
        (false, _) => ObjectEvent::Created,
        (true, true) => ObjectEvent::Recreated,
        (true, false) => ObjectEvent::Changed,
    };
    Some(ObjectChange { event, object, may_delete: last.is_deletion, change: KeyChange { key, ..last } })
}

/// Adds the fields that differ to the result of [`diff`]. It reads the values of both moments.
///
/// # Errors
/// [`PastError`].
pub async fn add_fields(
    reader: &mut PastReader<'_>,
    selection: &ObjectSelection,
    (from, to): (PastMoment, PastMoment),
    changes: &mut [DetailedChange],
    shows_secrets: bool,
) -> Result<(), PastError> {
    let has_both = |row: &DetailedChange| matches!(row.summary.event, ObjectEvent::Changed | ObjectEvent::Recreated);
    let keys: HashSet<Vec<u8>> =
        changes.iter().filter(|row| has_both(row)).map(|row| row.summary.change.key.clone()).collect();
    let key_parts = match keys.iter().map(Vec::len).sum() {
        0 => return Ok(()),
        1..=NAMED_BYTES_MAX => keys.iter().cloned().collect(),
        _ => selection.key_parts(),
    };

    let request = |at| api::ChangesRequest { to: Some(at), key_parts: key_parts.clone(), ..Default::default() };
    let (mut old, _) = state::versions(reader, request(from), &|key| keys.contains(key)).await?;
    let (mut new, _) = state::versions(reader, request(to), &|key| keys.contains(key)).await?;

    let mut bytes = 0;
    for row in changes.iter_mut().filter(|row| has_both(row)) {
        let key = &row.summary.change.key;
        let versions = old.remove(key).zip(new.remove(key)).ok_or(FieldsUnknown::Deleted);
        let fields = versions.and_then(|(old, new)| changed_fields(&old.value, &new.value, shows_secrets));

        if let Ok(fields) = &fields {
            bytes += fields.iter().map(text_bytes).sum::<usize>();
        }
        if bytes > FIELD_BYTES_MAX {
            return Err(PastError::TooMany("32 MiB of changed fields"));
        }
        row.fields = Some(fields);
    }
    Ok(())
}

fn text_bytes(field: &FieldChange) -> usize {
    field.path.len() + field.before.to_string().len() + field.after.to_string().len()
}

fn changed_fields(old: &[u8], new: &[u8], shows_secrets: bool) -> Result<Vec<FieldChange>, FieldsUnknown> {
    let objects = [KubeObject::decode(old)?, KubeObject::decode(new)?];
    let is_whole = objects.iter().all(|object| object.is_kind_known && object.unknown_fields == 0);
    let fields = FieldChange::between(objects, shows_secrets);
    if fields.is_empty() && !is_whole && old != new { Err(FieldsUnknown::Unread) } else { Ok(fields) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::output::moment;

    #[test]
    fn a_change_is_ascribed_only_to_a_manager_whose_time_is_new() {
        let mut annotator = Annotator::default();
        for (why, seconds, entries, is_marked, wanted) in [
            ("a field was removed long after", 100, &[("helm", 50)][..], false, &[][..]),
            ("one time is new", 101, &[("helm", 50), ("kubectl", 101)], false, &["kubectl"]),
            ("another wrote in that second", 101, &[("kubectl", 101), ("scaler", 101)], false, &["scaler"]),
            ("no time is new", 102, &[("kubectl", 101), ("scaler", 101)], false, &[]),
            ("the backup lacks it yet", 0, &[("kubectl", 103), ("scaler", 101)], false, &["kubectl"]),
            ("an earlier version is written back", 0, &[("helm", 50)], false, &[]),
            ("it is deleted", 104, &[("kubectl", 104)], true, &[]),
            ("it is cleaned up", 105, &[("operator", 105)], true, &["operator"]),
        ] {
            let entry = |(name, at): &(&str, i64)| json!({ "manager": name, "time": moment(at * 1_000) });
            let metadata = json!({
                "managedFields": entries.iter().map(entry).collect::<Value>(),
                "deletionTimestamp": is_marked.then(|| moment(104_000)),
            });
            let value = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata }).to_string().into_bytes();
            let note = annotator.note(&KeyChange { key: b"a".to_vec(), seconds, value, ..KeyChange::default() });
            assert_eq!(note.managers, wanted, "{why}");
            assert_eq!((note.is_marked, note.was_marked), (is_marked, seconds == 105), "{why}");
        }
    }
}
