//! Helm's releases. Helm keeps a record for each version of one, and marks the newest as
//! `uninstalling` before it runs a hook or deletes anything.

use tenure_kube_data::ObjectSelection;

use super::stored::{StoredObject, StoredObjects};
use super::survey::UndoSurvey;

/// Returns whether a record says that Helm has begun or finished uninstalling its release.
pub(super) fn is_uninstalled(record: &StoredObject) -> bool {
    record.name.recorded_release().is_some() && record.label("status").starts_with("uninstall")
}

/// Returns whether an object is a record, and `all` has no later one of its release.
pub(super) fn is_newest_record(record: &StoredObject, all: &StoredObjects) -> bool {
    let Some((release, version)) = record.name.recorded_release() else { return false };
    let stem = record.key().strip_suffix(version.to_string().as_bytes()).unwrap_or(record.key());
    let others = all.range(stem.to_vec()..).take_while(|(key, _)| key.starts_with(stem));
    let mut records = others.filter_map(|(_, other)| other.name.recorded_release());
    records.all(|(other_release, other_version)| other_release != release || other_version <= version)
}

/// Returns an earlier revision to take, if the survey's moment lies within the uninstalling of a
/// selected release. That one may lie within it too, because each hook writes the record again.
pub(super) fn before_uninstall(survey: &UndoSurvey, selection: &ObjectSelection) -> Option<i64> {
    let records =
        survey.then.values().filter(|old| selection.has_release_of(&old.name) && selection.has(old.key(), &old.name));
    let marked = records.filter(|record| is_newest_record(record, &survey.then)).filter(|record| {
        if record.is_readable() { is_uninstalled(record) } else { is_marked_by_its_signs(survey, record) }
    });
    marked.map(|record| record.version.revision - 1).min()
}

/// Tells from its surroundings whether an encrypted record is marked.
fn is_marked_by_its_signs(survey: &UndoSurvey, record: &StoredObject) -> bool {
    let namespace = &record.name.namespace;
    let has_later_hook = survey.then.values().any(|hook| {
        hook.name.namespace == *namespace
            && hook.traits().hook_events.contains("-delete")
            && hook.version.create_revision > record.version.revision
    });

    // Helm deletes no record that it has not marked, but the deletion of a namespace does.
    let deleted_at = |key: &[u8]| survey.history.deletions.get(key).and_then(|deletion| deletion.revision);
    let was_marked_before = deleted_at(record.key()).is_some_and(|end| {
        let is_installed =
            |old: &&StoredObject| old.traits().release.as_ref().is_some_and(|(home, _)| home == namespace);
        let mut installed = survey.then.values().filter(is_installed);
        installed.any(|old| deleted_at(old.key()).is_some_and(|revision| revision < end))
            && !survey.history.last_versions.contains_key(record.key())
            && !survey.is_taken(&record.name.key_beside("namespaces", namespace))
    });

    has_later_hook || was_marked_before
}
