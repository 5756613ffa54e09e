//! What has happened between the moment and the present to the objects that were deleted.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use tenure_admin_api::v1::{self as api, KeyChange, PastMoment};
use tenure_kube_data::ObjectName;
use tonic::Code;

use crate::past::error::PastError;
use crate::past::reader::{PastReader, Values};
use crate::past::state::STATE_BYTES_MAX;
use crate::past::undo::stored::{StoredObject, StoredObjects, container_keys, is_container, key_parts};

/// When the deletion of an object began: with its mark, or else with its removal.
#[derive(Clone)]
pub(in crate::past::undo) struct Deletion {
    pub(in crate::past::undo) name: ObjectName,
    /// `None`: it lies behind a gap, a restore or a move.
    pub(in crate::past::undo) revision: Option<i64>,
    /// The present second if the time is not known.
    pub(in crate::past::undo) seconds: i64,
    /// The second of its removal, if that is known. Finalizers can take long.
    pub(in crate::past::undo) removed_seconds: Option<i64>,
}

#[derive(Default)]
pub(in crate::past::undo) struct DeletionHistory {
    pub(in crate::past::undo) deletions: BTreeMap<Vec<u8>, Deletion>,
    /// The last version before its deletion, of an object that has changed after the moment.
    pub(in crate::past::undo) last_versions: StoredObjects,
    /// The Namespaces, CRDs and Nodes that are being deleted or gone at this point of the history.
    emptied: HashSet<Vec<u8>>,
    bytes: usize,
}

impl DeletionHistory {
    /// Reads the history of the keys that are `gone` now, and of the `followed` ones of `then`.
    pub(in crate::past::undo) async fn read(
        reader: &mut PastReader<'_>,
        (from, to): (PastMoment, PastMoment),
        gone: BTreeMap<Vec<u8>, ObjectName>,
        (then, followed): (&StoredObjects, &BTreeSet<Vec<u8>>),
    ) -> Result<Self, PastError> {
        let mut history = DeletionHistory::default();
        let present = reader.cells[0].status.now_ms / 1_000;
        for (key, name) in gone {
            history.deletions.insert(key, Deletion { name, revision: None, seconds: present, removed_seconds: None });
        }
        if followed.is_empty() {
            return Ok(history);
        }

        let mut take = |change: KeyChange| {
            let seconds = if change.seconds == 0 { present } else { change.seconds };
            let old = if followed.contains(&change.key) { then.get(&change.key) } else { None };
            history.add(old, KeyChange { seconds, ..change });
            if history.bytes > STATE_BYTES_MAX { Err(PastError::TooMany("512 MiB")) } else { Ok(()) }
        };

        let request = api::ChangesRequest {
            from: Some(from),
            to: Some(to),
            value_key_parts: key_parts(followed),
            with_times: true,
            ..Default::default()
        };
        match reader.scan(request, Values::Needed, &mut take).await {
            // A backup may have the moment and not its changes. Then no deletion has a revision.
            Err(PastError::Cell(error))
                if error.status().is_some_and(|status| status.code() == Code::FailedPrecondition) => {}
            read => _ = read?,
        }
        Ok(history)
    }

    /// Takes the next change of a key. `old` is its object of the moment, if that is followed.
    pub(in crate::past::undo) fn add(&mut self, old: Option<&StoredObject>, change: KeyChange) {
        let revision = Some(change.revision);
        let seconds = change.seconds;
        let Some(old) = old else {
            if change.is_deletion
                && let Some(deletion) = self.deletions.get_mut(&change.key)
                && deletion.revision.is_none()
            {
                deletion.revision = revision;
                deletion.seconds = seconds;
            }
            return;
        };

        let key = change.key.clone();
        let object = StoredObject::new(old.name.clone(), change);
        if object.version.is_deletion || object.is_terminating() {
            if is_container(&old.name) || old.name.is("nodes") {
                self.emptied.insert(key.clone());
            }
            if self.deletions.get(&key).is_none_or(|deletion| deletion.revision.is_none()) {
                let deletion = Deletion { name: object.name, revision, seconds, removed_seconds: None };
                self.deletions.insert(key.clone(), deletion);
            }
            if object.version.is_deletion
                && let Some(deletion) = self.deletions.get_mut(&key)
            {
                deletion.removed_seconds.get_or_insert(seconds);
            }
            return;
        }

        self.emptied.remove(&key);
        // What controllers report while a namespace or a Node is emptied is a part of the mistake,
        // but a success has happened all the same.
        let last = self.last_versions.get(&key).unwrap_or(old);
        let mut containers = container_keys(&old.name).chain(object.node_key());
        let is_in_emptied = containers.any(|container| self.emptied.contains(&container));
        let is_damage = is_in_emptied && object.traits().successes <= last.traits().successes;
        if old.is_same_object(&object) && !is_damage {
            self.bytes += object.bytes();
            self.bytes -= self.last_versions.insert(key, object).map_or(0, |earlier| earlier.bytes());
        }
    }
}
