//! The order of an undo's writes, and the conditions of each.

use std::collections::{BTreeMap, HashMap};

use tenure_admin_api::v1::write_keys_request::{Guard, Write};
use tenure_kube_data::{CRDS, ObjectName, ObjectOwner, ServiceAddress, reserve};

use super::plan::{PlannedObjects, UndoAction};
use super::survey::{StoredObject, UndoSurvey};

/// Nothing can be created in a namespace that is missing. So it follows its objects, and no
/// controller replaces one that is still to come. Only those that it owns come later.
const NAMESPACE_DEPTH: usize = 10;

/// The depth that these have at least, also if they are encrypted. An EndpointSlice follows the
/// pods, because its controller empties one whose pods are missing.
const DEPTHS: [(&str, usize); 6] = [
    ("replicasets", 1),
    ("jobs", 1),
    ("controllerrevisions", 1),
    ("pods", 2),
    ("endpointslices", 3),
    ("namespaces", NAMESPACE_DEPTH),
];

/// Owners can name each other in a circle.
const DEPTH_MAX: usize = 20;

/// Writes that follow each other at once. The order of the variants is that of the stages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum UndoStage {
    /// The addresses of Services, so that no new Service gets them meanwhile.
    Reserve,
    /// Objects that so many levels of others must precede.
    Objects(usize),
    Deletions,
}

pub(super) type UndoStages = BTreeMap<UndoStage, Vec<(ObjectName, Write)>>;

/// Orders the objects of one depth. Each is preceded by what its controller looks for.
fn rank(name: &ObjectName) -> usize {
    match &name.resource[..] {
        CRDS => 0,
        // A token whose account is missing is deleted.
        "serviceaccounts" => 1,
        // These follow their Endpoints and their claims.
        "services" | "persistentvolumes" => 3,
        "deployments" | "statefulsets" | "daemonsets" | "cronjobs" | "replicationcontrollers" => 4,
        resource if resource.contains('.') => 4,
        _ => 2,
    }
}

pub(super) fn stages(survey: &UndoSurvey, planned: &PlannedObjects) -> UndoStages {
    let guard = |key: Vec<u8>| Guard { revision: survey.now.get(&key).map_or(0, |of| of.version.revision), key };
    let is_put = |key: &Vec<u8>| planned.get(key).is_some_and(|of| of.action.puts());
    let puts: Vec<&StoredObject> = survey.then.values().filter(|of| is_put(&of.version.key)).collect();
    let mut stages = UndoStages::new();
    let mut add = |stage, name: &ObjectName, key: &[u8], value: Option<Vec<u8>>, others: Vec<Vec<u8>>| {
        let guards = [key.to_vec()].into_iter().chain(others).map(guard).collect();
        // Another Service that has taken a port leaves the very bitmap that is wanted.
        let is_strict = stage == UndoStage::Reserve;
        stages.entry(stage).or_default().push((name.clone(), Write { key: key.to_vec(), value, guards, is_strict }));
    };

    for range in survey.now.values().filter(|of| of.name.is("ranges")) {
        let services = puts.iter().filter(|of| of.name.prefix == range.name.prefix);
        let addresses: Vec<ServiceAddress> = services.flat_map(|of| of.facts().addresses.iter().copied()).collect();
        if let Some(value) = reserve(&range.version.value, &addresses) {
            add(UndoStage::Reserve, &range.name, &range.version.key, Some(value), Vec::new());
        }
    }
    for (object @ StoredObject { name, version, .. }, depth) in puts.iter().zip(depths(&puts)) {
        let ip_address = |address: &ServiceAddress| match address {
            ServiceAddress::ClusterIp(ip) => Some(name.key_beside("ipaddresses", &ip.to_string())),
            ServiceAddress::NodePort(_) => None,
        };
        let mut others: Vec<_> = object.facts().addresses.iter().filter_map(ip_address).take(3).collect();
        let is_inside = !name.namespace.is_empty() && depth < NAMESPACE_DEPTH;
        others.extend(is_inside.then(|| name.key_beside("namespaces", &name.namespace)));
        add(UndoStage::Objects(depth), name, &version.key, Some(version.value.clone()), others);
    }
    for (key, of) in planned.iter().filter(|(_, of)| of.action == UndoAction::Delete) {
        add(UndoStage::Deletions, &of.object, key, None, Vec::new());
    }
    for (stage, writes) in &mut stages {
        // A namespace and owners are deleted first, so that nothing replaces the rest.
        let is_deletion = *stage == UndoStage::Deletions;
        writes.sort_by_key(
            |(name, _)| if is_deletion { (!name.is("namespaces"), least_depth(name)) } else { (true, rank(name)) },
        );
    }
    stages
}

fn least_depth(name: &ObjectName) -> usize {
    DEPTHS.iter().find(|(resource, _)| name.is(resource)).map_or(0, |(_, depth)| *depth)
}

/// Returns how many levels of the written objects must precede each: its owners, the claim of a
/// volume, and the account of a token.
fn depths(puts: &[&StoredObject]) -> Vec<usize> {
    // The owners of these are not known, and their dependents find them only by name.
    let is_sealed = |of: &StoredObject| of.facts.is_none() && (of.name.is("secrets") || of.name.is("configmaps"));
    let (mut by_uid, mut by_name) = (HashMap::new(), HashMap::new());
    for (at, object) in puts.iter().enumerate() {
        match &object.facts {
            Some(facts) => by_uid.insert(&facts.uid, at),
            None => by_name.insert((&object.name.resource, &object.name.name), at),
        };
    }
    let earlier = |object: &&StoredObject| -> Vec<usize> {
        let facts = object.facts();
        let uids = facts.owners.iter().map(|owner| &owner.uid).chain([&facts.claim_uid, &facts.account_uid]);
        let named =
            |owner: &ObjectOwner| by_name.get(&(&format!("{}s", owner.kind.to_lowercase()), &owner.name)).copied();
        let known = uids.filter(|uid| !uid.is_empty()).filter_map(|uid| by_uid.get(uid).copied());
        known.chain(facts.owners.iter().filter_map(named)).collect()
    };
    let earlier: Vec<Vec<usize>> = puts.iter().map(earlier).collect();
    let settled = |depths: Vec<usize>| {
        (0..DEPTH_MAX).fold(depths, |depths, _| {
            let below = |(own, all): (&usize, &Vec<usize>)| {
                all.iter().map(|at| depths[*at] + 1).fold(*own, usize::max).min(DEPTH_MAX)
            };
            depths.iter().zip(&earlier).map(below).collect()
        })
    };
    let depths = settled(puts.iter().map(|of| least_depth(&of.name)).collect());
    let owners = puts.iter().zip(&depths).filter(|(of, depth)| least_depth(&of.name) == 0 && **depth < NAMESPACE_DEPTH);
    let sealed = owners.map(|(_, depth)| depth + 1).max().unwrap_or(0);
    settled(puts.iter().zip(&depths).map(|(of, depth)| if is_sealed(of) { sealed } else { *depth }).collect())
}
