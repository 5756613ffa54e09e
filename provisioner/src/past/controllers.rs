//! Internal. What the running programs of a control plane do to a tenant that has gone back.
//!
//! They read all objects again, but they also remember. The garbage collector knows the UIDs of
//! deleted owners, and deletes the dependents of such an owner without looking for it.

use std::collections::{BTreeMap, BTreeSet};

use tenure_admin_api::v1::{self as api, KeyChange, PastMoment};
use tenure_kube_data::{KubeObject, ObjectFacts, ObjectName, ObjectTraits, PREFIX_MARKERS};

use super::error::PastError;
use super::reader::{PastReader, Values};
use super::undo::stored::key_parts;

/// A running kube-apiserver panics at its next compaction if this key of its own is gone.
const COMPACTION_KEY: &str = "compact_rev_key";

/// Resources whose objects a healthy control plane deletes and makes anew all the time.
const PASSING: [&str; 7] = [
    "events",
    "leases",
    "masterleases",
    "peerserverleases",
    "endpointslices",
    "ipaddresses",
    "certificatesigningrequests",
];

/// What a tenant's keys tell of its clients.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClientTraces {
    pub is_kubernetes: bool,
    pub has_compaction_key: bool,
}

/// # Errors
/// [`PastError`].
pub async fn traces(reader: &mut PastReader<'_>) -> Result<ClientTraces, PastError> {
    let key_parts = vec![PREFIX_MARKERS[0].into(), COMPACTION_KEY.into()];
    let mut has_compaction_key = false;
    let mut take = |change: KeyChange| {
        has_compaction_key |= change.key == COMPACTION_KEY.as_bytes();
        Ok(())
    };
    let request = api::ChangesRequest { to: Some(PastMoment::default()), key_parts, ..Default::default() };
    reader.scan(request, Values::None, &mut take).await?;

    Ok(ClientTraces { is_kubernetes: !reader.layout.is_empty(), has_compaction_key })
}

/// Returns by key the objects of a revision that were deleted since, or marked for deletion. It
/// leaves out those whose end is a matter of course. Call [`traces`] first.
///
/// # Errors
/// [`PastError`].
pub async fn deleted_after(
    reader: &mut PastReader<'_>,
    revision: i64,
) -> Result<BTreeMap<Vec<u8>, ObjectName>, PastError> {
    let restored = Some(PastMoment { seconds: 0, revision });
    let layout = reader.layout.clone();

    let mut deleted = BTreeSet::new();
    let mut take = |change: KeyChange| {
        let name = layout.name(&change.key);
        let is_lasting_object = name.prefix.is_some() && !PASSING.contains(&&name.resource[..]);
        if is_lasting_object && (change.is_deletion || is_marked_for_deletion(&change)) {
            deleted.insert(change.key);
        }
        Ok(())
    };
    reader.scan(api::ChangesRequest { from: restored, ..Default::default() }, Values::Needed, &mut take).await?;
    if deleted.is_empty() {
        return Ok(BTreeMap::new());
    }

    let mut lost = BTreeMap::new();
    let mut take = |version: KeyChange| {
        let name = layout.name(&version.key);
        lost.remove(&version.key);
        if deleted.contains(&version.key) && !version.is_deletion && !ends_by_itself(&name, &version) {
            lost.insert(version.key, name);
        }
        Ok(())
    };
    let request = api::ChangesRequest { to: restored, key_parts: key_parts(&deleted), ..Default::default() };
    reader.scan(request, Values::Needed, &mut take).await?;
    Ok(lost)
}

fn is_marked_for_deletion(version: &KeyChange) -> bool {
    KubeObject::decode(&version.value).is_ok_and(|object| !ObjectFacts::of(&object).deleted_at.is_empty())
}

fn ends_by_itself(name: &ObjectName, version: &KeyChange) -> bool {
    let Ok(object) = KubeObject::decode(&version.value) else { return version.has_lease };
    let facts = ObjectFacts::of(&object);
    let is_replaceable = name.is("pods") && facts.owners.iter().any(|owner| owner.is_controller);
    version.has_lease || is_replaceable || !facts.deleted_at.is_empty() || ObjectTraits::of(&object).is_finished
}
