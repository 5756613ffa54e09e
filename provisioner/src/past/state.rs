//! The objects of one moment, with their values.

use std::collections::BTreeMap;

use tenure_admin_api::v1::{self as api, KeyChange, PastMoment};
use tenure_kube_data::{KeyLayout, ObjectName, ObjectSelection};

use super::error::PastError;
use super::reader::{PastReader, Values, request_for, scan_file};
use crate::restore::FileHistory;

/// Bytes of the keys and values of one moment in memory. A larger selection is refused.
pub(super) const STATE_BYTES_MAX: usize = 512 << 20;

/// The newest version of each key that exists.
pub(super) type Versions = BTreeMap<Vec<u8>, KeyChange>;

/// Returns the wanted keys of a request's moment, and its revision.
pub(super) async fn versions(
    reader: &mut PastReader<'_>,
    request: api::ChangesRequest,
    is_wanted: &(dyn Fn(&[u8]) -> bool + Sync),
) -> Result<(Versions, i64), PastError> {
    newest(reader, request, Values::Needed, is_wanted).await
}

/// Returns all keys of a request's moment.
pub(super) async fn versions_without_values(
    reader: &mut PastReader<'_>,
    request: api::ChangesRequest,
) -> Result<Versions, PastError> {
    Ok(newest(reader, request, Values::None, &|_| true).await?.0)
}

async fn newest(
    reader: &mut PastReader<'_>,
    request: api::ChangesRequest,
    values: Values,
    is_wanted: &(dyn Fn(&[u8]) -> bool + Sync),
) -> Result<(Versions, i64), PastError> {
    let mut all = Versions::new();
    let mut bytes = 0;
    let cost = |of: &KeyChange| 2 * of.key.len() + of.value.len() + 128;
    let mut take = |change: KeyChange| {
        bytes -= all.remove(&change.key).as_ref().map_or(0, cost);
        if !change.is_deletion && is_wanted(&change.key) {
            bytes += cost(&change);
            all.insert(change.key.clone(), change);
        }
        if bytes > STATE_BYTES_MAX { Err(PastError::TooMany("512 MiB")) } else { Ok(()) }
    };

    let revision = reader.scan(request, values, &mut take).await?.revision;
    Ok((all, revision))
}

/// Returns the one object that `text` names: `RESOURCE/NAME`, or else its key. A built-in resource
/// is preferred to a custom one of the same name.
///
/// # Errors
/// [`PastError::Absent`], [`PastError::Ambiguous`], and those of the cells.
pub async fn object(
    reader: &mut PastReader<'_>,
    (text, namespace): (&str, Option<String>),
    at: PastMoment,
) -> Result<(ObjectName, KeyChange), PastError> {
    let selection = selection_of(text, namespace);
    let (all, _) = versions(reader, request_for(&selection, None, at), &|_| true).await?;
    reader.find_layout(&selection, at).await?;
    only_object(all, &reader.layout, &selection, text)
}

/// Internal. Does the same in an etcd's file. It blocks. If only a deleted object has that name, it
/// returns the last version, and the revision of the deletion.
///
/// # Errors
/// [`PastError`].
#[doc(hidden)]
pub fn object_in_file(
    file: &FileHistory,
    (text, namespace): (&str, Option<String>),
    progress: &dyn Fn(u64),
) -> Result<(ObjectName, KeyChange, Option<i64>), PastError> {
    let selection = selection_of(text, namespace);
    let mut layout = KeyLayout::default();
    scan_file(file, progress, |change, _| {
        layout.learn(&change.key);
        Ok(())
    })?;

    let mut all = Versions::new();
    let mut deleted_at = BTreeMap::new();
    scan_file(file, progress, |change, value| {
        if change.is_deletion && all.contains_key(&change.key) {
            deleted_at.insert(change.key, change.revision);
        } else if !change.is_deletion && selection.has(&change.key, &layout.name(&change.key)) {
            deleted_at.remove(&change.key);
            all.insert(change.key.clone(), KeyChange { value: value.to_vec(), ..change });
        }
        Ok(())
    })?;

    if all.len() > deleted_at.len() {
        all.retain(|key, _| !deleted_at.contains_key(key));
    }
    match only_object(all, &layout, &selection, text) {
        Ok((name, version)) => {
            let deleted_at = deleted_at.remove(&version.key);
            Ok((name, version, deleted_at))
        }
        Err(PastError::Absent(object)) => Err(PastError::AbsentFromFile(object)),
        Err(error) => Err(error),
    }
}

fn selection_of(text: &str, namespace: Option<String>) -> ObjectSelection {
    let mut selection = ObjectSelection::default();
    selection.namespaces.extend(namespace);
    if !text.starts_with('/') {
        selection.keys.push(text.to_string());
    }
    if text.contains('/') {
        selection.add(text);
    }
    selection
}

fn only_object(
    all: Versions,
    layout: &KeyLayout,
    selection: &ObjectSelection,
    text: &str,
) -> Result<(ObjectName, KeyChange), PastError> {
    let named = all.into_values().map(|version| (layout.name(&version.key), version));
    let mut found: Vec<_> = named.filter(|(name, version)| selection.has(&version.key, name)).collect();

    if found.iter().any(|(name, _)| !name.resource.contains('.')) {
        found.retain(|(name, _)| !name.resource.contains('.'));
    }

    if found.len() > 1 {
        let keys: Vec<_> = found.iter().take(3).map(|(_, version)| String::from_utf8_lossy(&version.key)).collect();
        return Err(PastError::Ambiguous(keys.join(", ")));
    }

    let namespace = selection.namespaces.first();
    found.pop().ok_or_else(|| PastError::Absent(namespace.map_or(text.to_string(), |of| format!("{text} in {of}"))))
}
