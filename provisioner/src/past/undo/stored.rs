//! One version of an object, and what can be read of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use serde_json::Value;
use tenure_admin_api::v1::KeyChange;
use tenure_kube_data::{
    CRDS, KeyLayout, KubeObject, ObjectFacts, ObjectName, ObjectOwner, ObjectTraits, Undecoded, rewrite,
};

use crate::past::error::PastError;
use crate::past::state::{STATE_BYTES_MAX, Versions};

pub(super) const OWNERS: &str = "/metadata/ownerReferences";

/// Bytes of the keys that one request names. With more it names their folders, or asks for all.
const KEY_PARTS_BYTES: usize = 512 << 10;

#[derive(Clone)]
pub(super) struct StoredObject {
    pub(super) name: ObjectName,
    pub(super) version: KeyChange,
    decoded: Result<(ObjectFacts, ObjectTraits), Undecoded>,
}

pub(super) type StoredObjects = BTreeMap<Vec<u8>, StoredObject>;

static UNKNOWN: LazyLock<(ObjectFacts, ObjectTraits)> = LazyLock::new(Default::default);

pub(super) fn described(all: Versions, layout: &KeyLayout) -> Result<StoredObjects, PastError> {
    let mut bytes = 0;
    let describe = |(key, version): (_, KeyChange)| {
        let object = StoredObject::new(layout.name(&version.key), version);
        bytes += object.bytes();
        if bytes > STATE_BYTES_MAX { Err(PastError::TooMany("512 MiB")) } else { Ok((key, object)) }
    };
    all.into_iter().map(describe).collect()
}

/// Returns whether the deletion of such an object makes a controller delete all that is in it.
pub(super) fn is_container(name: &ObjectName) -> bool {
    name.is("namespaces") || name.is(CRDS)
}

/// Returns the keys that the Namespace and the CRD of an object have, if it has those.
pub(super) fn container_keys(name: &ObjectName) -> impl Iterator<Item = Vec<u8>> {
    let namespace = if name.namespace.is_empty() { None } else { Some(name.key_beside("namespaces", &name.namespace)) };
    let crd = if is_custom(name) { Some(name.key_beside(CRDS, &name.resource)) } else { None };
    namespace.into_iter().chain(crd)
}

pub(super) fn is_custom(name: &ObjectName) -> bool {
    name.prefix.is_some() && name.resource.contains('.') && !name.is(CRDS)
}

pub(super) fn is_any(name: &ObjectName, resources: &[&str]) -> bool {
    resources.iter().any(|resource| name.is(resource))
}

impl StoredObject {
    pub(super) fn new(name: ObjectName, version: KeyChange) -> Self {
        let decoded = KubeObject::decode(&version.value);
        StoredObject {
            name,
            version,
            decoded: decoded.map(|object| (ObjectFacts::of(&object), ObjectTraits::of(&object))),
        }
    }

    pub(super) fn with_value(&self, value: Vec<u8>) -> Self {
        let KeyChange { revision, create_revision, .. } = self.version;
        let version = KeyChange { key: self.key().to_vec(), revision, create_revision, value, ..KeyChange::default() };
        Self::new(self.name.clone(), version)
    }

    /// Returns it with other content, in the same format. `None`: that would lose fields.
    pub(super) fn with_json(&self, json: &Value) -> Option<Self> {
        if self.whole_json()? == *json {
            return Some(self.clone());
        }
        Some(self.with_value(rewrite(&self.version.value, json).ok()?))
    }

    pub(super) fn key(&self) -> &[u8] {
        &self.version.key
    }

    /// Of an unreadable value the facts and the traits are empty.
    pub(super) fn facts(&self) -> &ObjectFacts {
        &self.decoded.as_ref().unwrap_or(&UNKNOWN).0
    }

    pub(super) fn traits(&self) -> &ObjectTraits {
        &self.decoded.as_ref().unwrap_or(&UNKNOWN).1
    }

    /// Returns about the memory that it takes. A small compressed value can have huge facts.
    pub(super) fn bytes(&self) -> usize {
        let facts = self.facts();
        let traits = self.traits();

        let of_facts = [&facts.api_version, &facts.uid, &facts.deleted_at, &facts.volume, &facts.claim_uid];
        let texts = (of_facts.into_iter())
            .chain([&facts.account_uid, &traits.namespace, &traits.hook_events, &traits.node])
            .chain([&facts.versions, &traits.stored_versions, &traits.allocations].into_iter().flatten())
            .chain(&traits.called_services)
            .chain(facts.owners.iter().flat_map(|owner| [&owner.kind, &owner.name, &owner.uid]))
            .chain(traits.labels.iter().flat_map(|(key, value)| [key, value]))
            .chain(traits.release.iter().flat_map(|(namespace, name)| [namespace, name]));
        self.version.value.len() + texts.map(|text| size_of::<String>() + text.len()).sum::<usize>()
    }

    pub(super) fn undecoded(&self) -> Option<&Undecoded> {
        self.decoded.as_ref().err()
    }

    pub(super) fn is_readable(&self) -> bool {
        self.decoded.is_ok()
    }

    /// Returns the fields that can be read. It decodes anew, because JSON takes much memory.
    pub(super) fn json(&self) -> Value {
        KubeObject::decode(&self.version.value).map_or(Value::Null, |object| object.json)
    }

    /// Returns its fields, unless its kind is unknown and only its metadata can be read.
    pub(super) fn whole_json(&self) -> Option<Value> {
        let object = KubeObject::decode(&self.version.value).ok()?;
        object.is_kind_known.then_some(object.json)
    }

    /// Returns whether two versions may differ in fields of a newer Kubernetes, which JSON lacks.
    pub(super) fn has_other_unknown_fields(&self, other: &StoredObject) -> bool {
        let has_some = |object: &StoredObject| {
            KubeObject::decode(&object.version.value).is_ok_and(|object| object.unknown_fields > 0)
        };
        let with_same_json = |object: &StoredObject| rewrite(&object.version.value, &other.json()).ok();
        (has_some(self) || has_some(other)) && with_same_json(self) != with_same_json(other)
    }

    pub(super) fn label(&self, key: &str) -> &str {
        self.traits().labels.get(key).map_or("", String::as_str)
    }

    pub(super) fn controller(&self) -> Option<&ObjectOwner> {
        self.facts().owners.iter().find(|owner| owner.is_controller)
    }

    pub(super) fn is_terminating(&self) -> bool {
        !self.facts().deleted_at.is_empty()
    }

    /// Returns whether both are versions of one object, and not two objects of one name.
    pub(super) fn is_same_object(&self, other: &StoredObject) -> bool {
        if self.is_readable() && other.is_readable() {
            self.facts().uid == other.facts().uid
        } else {
            self.version.create_revision == other.version.create_revision
        }
    }

    /// Returns the key of the volume to which a claim is bound.
    pub(super) fn volume_key(&self) -> Option<Vec<u8>> {
        let is_bound = self.name.is("persistentvolumeclaims") && !self.facts().volume.is_empty();
        if is_bound { Some(self.name.key_beside("persistentvolumes", &self.facts().volume)) } else { None }
    }

    /// Returns the key of the claim to which a volume is bound.
    pub(super) fn claim_key(&self) -> Option<Vec<u8>> {
        let is_bound = self.name.is("persistentvolumes") && !self.facts().claim_uid.is_empty();
        if !is_bound {
            return None;
        }

        let json = self.json();
        let claim = &json["spec"]["claimRef"];
        let namespace = claim["namespace"].as_str()?;
        let name = claim["name"].as_str()?;
        Some(self.name.key_beside("persistentvolumeclaims", &format!("{namespace}/{name}")))
    }

    /// Returns the key of the Node on which a pod runs.
    pub(super) fn node_key(&self) -> Option<Vec<u8>> {
        let node = &self.traits().node;
        if node.is_empty() { None } else { Some(self.name.key_beside("nodes", node)) }
    }

    /// Returns the key of the Service whose Endpoints it is.
    pub(super) fn service_key(&self) -> Option<Vec<u8>> {
        if !self.name.is("endpoints") {
            return None;
        }

        let ObjectName { namespace, name, .. } = &self.name;
        Some(self.name.key_beside("services", &format!("{namespace}/{name}")))
    }
}

/// Returns texts of which each of these keys contains one.
pub(in crate::past) fn key_parts(keys: &BTreeSet<Vec<u8>>) -> Vec<Vec<u8>> {
    if fit_in_request(keys) {
        return keys.iter().cloned().collect();
    }

    let folders = keys.iter().map(|key| folder_of(key).to_vec()).collect();
    if fit_in_request(&folders) { folders.into_iter().collect() } else { Vec::new() }
}

fn fit_in_request(parts: &BTreeSet<Vec<u8>>) -> bool {
    parts.iter().map(|part| part.len() + 1).sum::<usize>() <= KEY_PARTS_BYTES
}

pub(super) fn folder_of(key: &[u8]) -> &[u8] {
    &key[..key.iter().rposition(|byte| *byte == b'/').map_or(key.len(), |at| at + 1)]
}
