//! What a plan is made from: the selected objects of then and of now, and others that they need.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use tenure_admin_api::v1::{self as api, KeyChange, PastMoment};
use tenure_kube_data::{CRDS, KeyLayout, KubeObject, ObjectFacts, ObjectName, ObjectSelection, encryption};

use crate::past::error::PastError;
use crate::past::reader::{PastReader, Values, request_for};
use crate::past::state::{Versions, versions};

/// Bytes of a value that name the key with which it is encrypted.
const ENCRYPTION_BYTES: u32 = 208;

/// One version of an object.
pub(super) struct StoredObject {
    pub(super) name: ObjectName,
    pub(super) version: KeyChange,
    /// `None`: the value is encrypted, or no object.
    pub(super) facts: Option<ObjectFacts>,
    pub(super) is_selected: bool,
}

impl StoredObject {
    pub(super) fn facts(&self) -> &ObjectFacts {
        static NONE: std::sync::LazyLock<ObjectFacts> = std::sync::LazyLock::new(ObjectFacts::default);
        self.facts.as_ref().unwrap_or(&NONE)
    }

    pub(super) fn is_terminating(&self) -> bool {
        !self.facts().deleted_at.is_empty()
    }
}

pub(super) type StoredObjects = BTreeMap<Vec<u8>, StoredObject>;

#[derive(Default)]
pub(super) struct UndoSurvey {
    /// The selected objects, and the keys of all CRDs.
    pub(super) then: StoredObjects,
    /// The selected objects, and the namespaces, CRDs, owners, volumes, Services and allocations
    /// that those of then need.
    pub(super) now: StoredObjects,
    /// For each resource, the keys with which its objects are encrypted now.
    pub(super) encryptions: HashMap<String, BTreeSet<Option<String>>>,
    /// The tenant's revision at the time of `now`.
    pub(super) revision: i64,
}

pub(super) fn described(all: Versions, layout: &KeyLayout, selection: &ObjectSelection) -> StoredObjects {
    let describe = |(key, version): (Vec<u8>, KeyChange)| {
        let (name, object) = (layout.name(&key), KubeObject::decode(&version.value).ok());
        let (facts, is_selected) = (object.as_ref().map(ObjectFacts::of), selection.has(&key, &name));
        (key, StoredObject { name, version, facts, is_selected })
    };
    all.into_iter().map(describe).collect()
}

impl UndoSurvey {
    pub(super) async fn read(
        reader: &mut PastReader<'_>,
        selection: &ObjectSelection,
        at: PastMoment,
    ) -> Result<Self, PastError> {
        let mut request = request_for(selection, None, at);
        request.key_parts.push(b"/customresourcedefinitions/".into());
        let (then, _) = versions(reader, request, &|_| true).await?;
        let layout = reader.layout.clone();
        let mut then = described(then, &layout, selection);
        then.retain(|_, of| of.is_selected || of.name.is(CRDS));

        let (mut keys, mut folders, mut owners) = (BTreeSet::new(), BTreeSet::new(), HashSet::new());
        let (selected, mut resources) = (|| then.values().filter(|of| of.is_selected), BTreeSet::new());
        let uids: HashSet<&str> = selected().map(|of| &of.facts().uid[..]).collect();
        for object @ StoredObject { name, .. } in selected().filter(|of| of.name.prefix.is_some()) {
            let facts = object.facts();
            let needed =
                [("namespaces", &name.namespace), ("persistentvolumes", &facts.volume), (CRDS, &name.resource)];
            keys.extend(
                needed.into_iter().filter(|(_, of)| !of.is_empty()).map(|(resource, of)| name.key_beside(resource, of)),
            );
            owners.extend(facts.owners.iter().filter(|of| !uids.contains(&of.uid[..])).map(|of| of.name.clone()));
            if name.is("services") {
                folders.extend(["services", "ipaddresses", "ranges"].map(|resource| name.key_beside(resource, "")));
            }
            resources.insert(name.key_beside(&name.resource, ""));
            resources.extend(encryption(&object.version.value).map(|_| name.key_beside("secrets", "")));
        }

        // The keys of encryption are read first, because they take no part in the conditions.
        let mut in_use = HashMap::<Vec<u8>, Option<String>>::new();
        if !resources.is_empty() {
            let (key_parts, value_bytes_max) = (resources.into_iter().collect(), ENCRYPTION_BYTES);
            let request = api::ChangesRequest {
                to: Some(PastMoment::default()),
                key_parts,
                value_bytes_max,
                ..Default::default()
            };
            let all = versions(reader, request, &|_| true).await?.0;
            in_use.extend(all.into_iter().map(|(key, of)| (key, encryption(&of.value))));
        }
        let mut encryptions = HashMap::<String, BTreeSet<_>>::new();
        in_use
            .into_iter()
            .for_each(|(key, of)| _ = encryptions.entry(layout.name(&key).resource).or_default().insert(of));

        let mut key_parts = selection.key_parts();
        key_parts
            .extend(keys.iter().chain(&folders).cloned().chain(owners.iter().map(|name| format!("/{name}").into())));
        let is_wanted = |key: &[u8]| {
            let name = layout.name(key);
            selection.has(key, &name)
                || keys.contains(key)
                || folders.iter().any(|folder| key.starts_with(folder))
                || owners.contains(&name.name)
        };
        let request = api::ChangesRequest { to: Some(PastMoment::default()), key_parts, ..Default::default() };
        let (now, revision) = versions(reader, request, &is_wanted).await?;
        Ok(UndoSurvey { now: described(now, &layout, selection), then, encryptions, revision })
    }
}

/// Returns those of these keys that are absent, or were deleted or marked for that after a
/// revision.
pub(super) async fn deleted_since(
    reader: &mut PastReader<'_>,
    selection: &ObjectSelection,
    mut keys: BTreeMap<Vec<u8>, ObjectName>,
    revision: i64,
) -> Result<Vec<ObjectName>, PastError> {
    let (mut present, mut deleted) = (HashSet::new(), HashSet::new());
    let mut take = |change: KeyChange| {
        if change.revision > revision && keys.contains_key(&change.key) {
            let is_marked =
                KubeObject::decode(&change.value).is_ok_and(|of| !ObjectFacts::of(&of).deleted_at.is_empty());
            if change.is_deletion || is_marked { &mut deleted } else { &mut present }.insert(change.key);
        }
        Ok(())
    };
    reader.scan(request_for(selection, None, PastMoment::default()), Values::Needed, &mut take).await?;
    keys.retain(|key, _| !present.contains(key) || deleted.contains(key));
    Ok(keys.into_values().collect())
}
