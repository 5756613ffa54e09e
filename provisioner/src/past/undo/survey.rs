//! What a plan is made from: the objects of then and of now that a selection may reach, and others
//! that they need.

pub(super) mod history;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use tenure_admin_api::v1::{self as api, KeyChange, PastMoment};
use tenure_kube_data::{EncryptionKey, KubeObject, ObjectFacts, ObjectName, ObjectSelection};

use self::history::DeletionHistory;
use super::stored::{
    StoredObject, StoredObjects, container_keys, described, folder_of, is_container, is_custom, key_parts,
};
use crate::past::error::PastError;
use crate::past::reader::{PastReader, Values, request_for};
use crate::past::state::{Versions, versions, versions_without_values};

/// Bytes of a value that have the name of the key with which it is encrypted, but not its id.
const ENCRYPTION_BYTES: u32 = 208;

/// Resources whose objects have something that no other may have, and where that is recorded.
const ALLOCATING: [(&str, &[&str]); 3] = [
    ("services", &["services", "ipaddresses", "ranges"]),
    ("nodes", &["nodes"]),
    ("resourceclaims", &["resourceclaims"]),
];

/// For each resource, the keys with which its objects are encrypted now, or `None` for plain ones.
/// Each has the revision of its oldest value.
pub(super) type Encryptions = HashMap<String, BTreeMap<Option<EncryptionKey>, i64>>;

#[derive(Default)]
pub(super) struct UndoSurvey {
    /// Both have the selected keys, those that a cascade may add, and those that they need.
    pub(super) then: StoredObjects,
    pub(super) now: StoredObjects,
    pub(super) history: DeletionHistory,
    pub(super) encryptions: Encryptions,
    /// The tenant's revisions at the times of `then` and of `now`.
    pub(super) revision_then: i64,
    pub(super) revision: i64,
}

fn request(at: PastMoment, key_parts: Vec<Vec<u8>>) -> api::ChangesRequest {
    api::ChangesRequest { to: Some(at), key_parts, ..Default::default() }
}

/// Reads those of these keys that exist at a moment.
pub(super) async fn read_keys(
    reader: &mut PastReader<'_>,
    keys: &BTreeSet<Vec<u8>>,
    at: PastMoment,
) -> Result<StoredObjects, PastError> {
    if keys.is_empty() {
        return Ok(StoredObjects::new());
    }

    let (all, _) = versions(reader, request(at, key_parts(keys)), &|key| keys.contains(key)).await?;
    described(all, &reader.layout)
}

/// The keys of the tenant then and now, without values.
struct KeyIndex {
    then: Versions,
    now: Versions,
}

impl KeyIndex {
    fn keys(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.then.keys().chain(self.now.keys().filter(|key| !self.then.contains_key(*key)))
    }

    fn has_changed(&self, key: &[u8]) -> bool {
        let [then, now] = [&self.then, &self.now].map(|all| all.get(key).map(|last| (last.revision, last.bytes)));
        then != now
    }
}

impl UndoSurvey {
    pub(super) async fn read(
        reader: &mut PastReader<'_>,
        selection: &ObjectSelection,
        at: PastMoment,
    ) -> Result<Self, PastError> {
        let present = PastMoment::default();
        let (mut selected, revision_then) = versions(reader, request_for(selection, None, at), &|_| true).await?;
        reader.check_layout(selection)?;
        selected.retain(|key, _| selection.has(key, &reader.layout.name(key)));
        let mut then = described(selected, &reader.layout)?;

        // Only objects of Kubernetes lead to others.
        let is_kubernetes = selection.needs_layout() || then.values().any(|old| old.name.prefix.is_some());
        let parts = if is_kubernetes { Vec::new() } else { selection.key_parts() };
        let index = KeyIndex {
            then: versions_without_values(reader, request(at, parts.clone())).await?,
            now: versions_without_values(reader, request(present, parts)).await?,
        };

        let layout = reader.layout.clone();
        for (text, term) in selection.excepted_terms() {
            if !index.keys().any(|key| term.has(key, &layout.name(key))) {
                return Err(PastError::Absent(text));
            }
        }

        let mut changed = BTreeMap::new();
        if is_kubernetes {
            changed =
                index.keys().filter(|key| index.has_changed(key)).map(|key| (key.clone(), layout.name(key))).collect();
            changed.retain(|_, name| !name.is("events"));
        }

        let is_in_reach = reach(selection, &then);
        let mut keys: BTreeSet<_> =
            changed.iter().filter(|(_, name)| is_in_reach(name)).map(|(key, _)| key.clone()).collect();
        keys.retain(|key| !then.contains_key(key));
        then.append(&mut read_keys(reader, &keys, at).await?);

        let differing: Vec<_> = then.values().filter(|old| index.has_changed(old.key())).collect();
        let encryptions = read_encryptions(reader, &differing).await?;
        let (needed, folders) = needs(reader, &differing, &index);
        keys.extend(needed.into_iter().chain(then.keys().cloned()));

        let mut parts = key_parts(&keys.union(&folders).cloned().collect());
        let selected_parts = selection.key_parts();
        if selected_parts.is_empty() || parts.is_empty() {
            parts.clear();
        } else {
            parts.extend(selected_parts);
        }

        let is_wanted = |key: &[u8]| {
            keys.contains(key)
                || folders.iter().any(|folder| key.starts_with(folder))
                || selection.has(key, &layout.name(key))
        };
        let (now, revision) = versions(reader, request(present, parts), &is_wanted).await?;
        let now = described(now, &layout)?;

        let is_unchanged = |new: &&StoredObject| {
            index.then.get(new.key()).is_some_and(|old| old.revision == new.version.revision)
                && !index.has_changed(new.key())
        };
        for new in now.values().filter(is_unchanged) {
            then.entry(new.key().to_vec()).or_insert_with(|| new.clone());
        }

        let mut survey = UndoSurvey { then, now, encryptions, revision_then, revision, ..UndoSurvey::default() };
        // The deletion of a container may have been cancelled, which only its history shows.
        let is_followed = |old: &&StoredObject| {
            survey.is_taken(old.key()) || (is_container(&old.name) && changed.contains_key(old.key()))
        };
        let mut followed = BTreeSet::new();
        if is_kubernetes {
            let lasting = survey.then.values().filter(|old| !old.version.has_lease);
            followed = lasting.filter(is_followed).map(|old| old.key().to_vec()).collect();
        }

        changed.retain(|key, _| !index.now.contains_key(key));
        let span = (at, PastMoment { seconds: 0, revision });
        survey.history = DeletionHistory::read(reader, span, changed, (&survey.then, &followed)).await?;
        Ok(survey)
    }

    /// Returns whether an object of then was deleted since. It may be back, or not be gone yet.
    pub(super) fn is_taken(&self, key: &[u8]) -> bool {
        let Some(old) = self.then.get(key) else { return false };
        let lives_on = |new: &StoredObject| {
            !new.is_terminating()
                && new.version.create_revision == old.version.create_revision
                && old.is_same_object(new)
        };
        !self.now.get(key).is_some_and(lives_on) || self.history.deletions.contains_key(key)
    }

    /// Returns whether the Namespace or the CRD of an object is or was terminating, and has stayed.
    pub(super) fn is_in_emptied(&self, name: &ObjectName) -> bool {
        let was_emptied = |key: Vec<u8>| {
            let [then, now] = [&self.then, &self.now].map(|all| all.get(&key).map(|one| one.version.create_revision));
            self.is_taken(&key) && then == now
        };
        container_keys(name).any(was_emptied)
    }

    /// Returns whether an object may be terminating for that reason.
    pub(super) fn is_caught(&self, new: &StoredObject) -> bool {
        let may_be_marked = !new.is_readable() && (new.name.is("persistentvolumeclaims") || is_custom(&new.name));
        (new.is_terminating() || may_be_marked) && self.is_in_emptied(&new.name)
    }

    /// Returns the last version of an object of then, before any deletion of it began. One that
    /// cannot be read does not count, because it may have the mark of that deletion.
    pub(super) fn last_version<'a>(&'a self, old: &'a StoredObject) -> &'a StoredObject {
        self.history.last_versions.get(old.key()).filter(|last| last.is_readable()).unwrap_or(old)
    }
}

/// Returns whether a cascade from the selected objects can lead to an object. It leaves a namespace
/// only from a cluster-wide object or a Helm release.
fn reach(selection: &ObjectSelection, selected: &StoredObjects) -> impl Fn(&ObjectName) -> bool + use<> {
    let names = || selected.values().map(|old| &old.name).filter(|name| name.prefix.is_some());
    let is_wide =
        names().any(|name| name.recorded_release().is_some() || (name.namespace.is_empty() && !name.is("namespaces")));

    let namespaces = names().map(|name| if name.is("namespaces") { &name.name } else { &name.namespace });
    let namespaces: HashSet<String> = namespaces.chain(&selection.namespaces).cloned().collect();

    move |name| match name.prefix {
        Some(_) => is_wide || name.namespace.is_empty() || namespaces.contains(&name.namespace),
        None => name.name.rsplit('/').nth(1).is_some_and(|folder| namespaces.contains(folder)),
    }
}

/// Returns the keys and the folders that decide whether these objects can be written.
fn needs(
    reader: &PastReader<'_>,
    objects: &[&StoredObject],
    index: &KeyIndex,
) -> (BTreeSet<Vec<u8>>, BTreeSet<Vec<u8>>) {
    let mut keys = BTreeSet::new();
    let mut folders = BTreeSet::new();
    let mut owners = HashSet::new();
    for object @ StoredObject { name, .. } in objects {
        keys.extend(
            container_keys(name).chain(object.volume_key()).chain(object.claim_key()).chain(object.service_key()),
        );
        keys.extend(object.traits().called_services.iter().map(|service| name.key_beside("services", service)));
        for owner in &object.facts().owners {
            owners.extend([(name.namespace.clone(), owner.name.clone()), (String::new(), owner.name.clone())]);
        }
        let recorded_in = ALLOCATING.iter().filter(|(resource, _)| name.is(resource)).flat_map(|(_, all)| *all);
        folders.extend(recorded_in.map(|resource| name.key_beside(resource, "")));
    }

    let is_owner = |key: &&Vec<u8>| {
        let ObjectName { namespace, name, .. } = reader.layout.name(key);
        owners.contains(&(namespace, name))
    };
    keys.extend(index.now.keys().filter(is_owner).cloned());
    (keys, folders)
}

/// Reads how the present objects of the same resources are encrypted, and the Secrets.
async fn read_encryptions(reader: &mut PastReader<'_>, objects: &[&StoredObject]) -> Result<Encryptions, PastError> {
    let mut folders = BTreeSet::new();
    let mut has_ids = false;
    for StoredObject { name, version, .. } in objects {
        if name.prefix.is_some() {
            folders.insert(resource_folder(name, &version.key).to_vec());
        }
        if let Some(key) = EncryptionKey::of(&version.value) {
            folders.insert(b"/secrets/".to_vec());
            has_ids |= key.id.is_some();
        }
    }

    let mut by_key = HashMap::new();
    let mut take = |change: KeyChange| {
        if change.is_deletion {
            by_key.remove(&change.key);
        } else {
            by_key.insert(change.key, (EncryptionKey::of(&change.value), change.revision));
        }
        Ok(())
    };
    if !folders.is_empty() {
        let value_bytes_max = if has_ids { 0 } else { ENCRYPTION_BYTES };
        let request = api::ChangesRequest { value_bytes_max, ..request(PastMoment::default(), key_parts(&folders)) };
        reader.scan(request, Values::Needed, &mut take).await?;
    }

    let mut encryptions = Encryptions::new();
    for (key, (encryption, revision)) in by_key {
        let in_use = encryptions.entry(reader.layout.name(&key).resource).or_default();
        let oldest = in_use.entry(encryption).or_insert(revision);
        *oldest = revision.min(*oldest);
    }
    Ok(encryptions)
}

/// Returns the folder that has an object's resource in all namespaces.
fn resource_folder<'a>(name: &ObjectName, key: &'a [u8]) -> &'a [u8] {
    let folder = folder_of(key);
    if name.namespace.is_empty() {
        return folder;
    }
    folder.strip_suffix(format!("{}/", name.namespace).as_bytes()).unwrap_or(folder)
}

/// Returns the keys of those of these objects whose allocation another object has now. It is for
/// those that no key reserves, so that no condition of a write can.
pub(super) async fn outbid(
    reader: &mut PastReader<'_>,
    objects: &[&StoredObject],
) -> Result<BTreeSet<Vec<u8>>, PastError> {
    let unreserved =
        || objects.iter().filter(|object| !object.name.is("services") && !object.traits().allocations.is_empty());
    let folders: BTreeSet<_> = unreserved().map(|object| object.name.key_beside(&object.name.resource, "")).collect();
    if folders.is_empty() {
        return Ok(BTreeSet::new());
    }

    let (present, _) = versions(reader, request(PastMoment::default(), key_parts(&folders)), &|_| true).await?;
    let present = described(present, &reader.layout)?;
    let held: HashSet<_> = present.values().flat_map(|new| &new.traits().allocations).collect();

    let is_outbid = |object: &&&StoredObject| {
        !present.contains_key(object.key())
            && object.traits().allocations.iter().any(|allocation| held.contains(allocation))
    };
    Ok(unreserved().filter(is_outbid).map(|object| object.key().to_vec()).collect())
}

/// Returns those of these keys that are absent, or were deleted or marked for that after a
/// revision.
pub(super) async fn deleted_since(
    reader: &mut PastReader<'_>,
    mut keys: BTreeMap<Vec<u8>, ObjectName>,
    revision: i64,
) -> Result<Vec<ObjectName>, PastError> {
    let mut present = HashSet::new();
    let mut deleted = HashSet::new();
    let mut take = |change: KeyChange| {
        if change.revision > revision && keys.contains_key(&change.key) {
            let is_marked =
                KubeObject::decode(&change.value).is_ok_and(|object| !ObjectFacts::of(&object).deleted_at.is_empty());
            if change.is_deletion || is_marked {
                // Marks from before the write that has cancelled a deletion do not count.
                deleted.extend(present.take(&change.key));
            } else {
                present.insert(change.key);
            }
        }
        Ok(())
    };

    let parts = key_parts(&keys.keys().cloned().collect());
    reader.scan(request(PastMoment::default(), parts), Values::Needed, &mut take).await?;

    keys.retain(|key, _| !present.contains(key) || deleted.contains(key));
    Ok(keys.into_values().collect())
}
