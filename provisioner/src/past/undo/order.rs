//! The order of an undo's writes, and the conditions of each.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde_json::Value;
use tenure_admin_api::v1::write_keys_request::{Guard, Write};
use tenure_kube_data::{CRDS, ObjectName, ServiceAddress, reserve};

use super::actions::DetailedAction;
use super::content::{owner_references, set_owner_references};
use super::obstacles::may_be;
use super::planner::Decisions;
use super::stored::{StoredObject, is_any, is_container};
use super::survey::UndoSurvey;

/// Nothing can be created in a namespace that is missing. So it follows its objects, and no
/// controller replaces one that is still to come. Only those that it owns come later.
const NAMESPACE_DEPTH: usize = 10;

/// The depth that these have at least in such a namespace, or if they are encrypted. An
/// EndpointSlice follows the pods, because its controller empties one whose pods are missing.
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

#[derive(Default)]
pub(super) struct UndoOrder {
    pub(super) stages: BTreeMap<UndoStage, Vec<(ObjectName, Write)>>,
    /// The owner references that objects are written without, and get once their owners exist.
    pub(super) links: BTreeMap<Vec<u8>, Vec<Value>>,
    /// A controller is emptying a Namespace or a CRD. So the stages only cancel deletions, and the
    /// rest needs a new plan when that controller has stopped.
    pub(super) only_cancels: bool,
}

/// Orders the objects of one depth. Each is preceded by what its controller looks for.
fn rank(name: &ObjectName) -> usize {
    match &name.resource[..] {
        CRDS | "namespaces" => 0,
        // A token whose account is missing is deleted.
        "serviceaccounts" => 1,
        // These follow their Endpoints and their claims.
        "services" | "persistentvolumes" => 3,
        "deployments" | "statefulsets" | "daemonsets" | "cronjobs" | "replicationcontrollers" => 4,
        "replicasets" | "jobs" | "pods" => 4,
        resource if resource.contains('.') => 4,
        _ => 2,
    }
}

/// An object as it is written first.
struct Put {
    object: StoredObject,
    /// The UIDs of the owners that it precedes.
    later_owners: Vec<String>,
    least_depth: usize,
}

pub(super) fn order(survey: &UndoSurvey, decisions: &Decisions) -> UndoOrder {
    let is_cancelled = |object: &StoredObject| decisions.action(object.key()) == Some(DetailedAction::Cancel);
    let only_cancels = decisions.written.values().any(|object| is_cancelled(object) && is_container(&object.name));
    let written: Vec<_> = decisions.written.values().filter(|object| !only_cancels || is_cancelled(object)).collect();
    let mut order = UndoOrder { only_cancels, ..UndoOrder::default() };
    let puts = order.detach(survey, &written);

    let guard = |key: Vec<u8>| Guard { revision: survey.now.get(&key).map_or(0, |new| new.version.revision), key };
    let mut add = |stage, name: &ObjectName, key: &[u8], value: Option<Vec<u8>>, others: Vec<Vec<u8>>| {
        let guards = [key.to_vec()].into_iter().chain(others).map(guard).collect();
        // Another Service that has taken a port leaves the very bitmap that is wanted.
        let is_strict = stage == UndoStage::Reserve;
        let write = Write { key: key.to_vec(), value, guards, is_strict };
        order.stages.entry(stage).or_default().push((name.clone(), write));
    };

    for range in survey.now.values().filter(|new| new.name.is("ranges")) {
        let services = written.iter().filter(|object| object.name.prefix == range.name.prefix && !is_cancelled(object));
        let addresses: Vec<ServiceAddress> =
            services.flat_map(|service| service.facts().addresses.iter().copied()).collect();
        if let Some(value) = reserve(&range.version.value, &addresses) {
            add(UndoStage::Reserve, &range.name, range.key(), Some(value), Vec::new());
        }
    }

    for (Put { object, .. }, depth) in puts.iter().zip(depths(&puts)) {
        let name = &object.name;
        let depth = if only_cancels { 0 } else { depth };

        let addresses = object.facts().addresses.iter();
        let mut others: Vec<_> = addresses.filter_map(|address| ip_address_key(name, address)).take(3).collect();
        let is_inside = !name.namespace.is_empty() && depth < NAMESPACE_DEPTH && !only_cancels;
        if is_inside {
            others.push(name.key_beside("namespaces", &name.namespace));
        }

        add(UndoStage::Objects(depth), name, object.key(), Some(object.version.value.clone()), others);
    }

    if !only_cancels {
        for (key, planned) in decisions.objects.iter().filter(|(_, planned)| planned.action == DetailedAction::Delete) {
            add(UndoStage::Deletions, &planned.object, key, None, Vec::new());
        }
    }

    for (stage, writes) in &mut order.stages {
        if *stage == UndoStage::Deletions {
            // A namespace and owners are deleted first, so that nothing replaces the rest.
            writes.sort_by_key(|(name, _)| (!name.is("namespaces"), least_depth(name)));
        } else {
            writes.sort_by_key(|(name, _)| rank(name));
        }
    }
    order
}

/// Returns the key of the IPAddress that records an address of a Service.
fn ip_address_key(service: &ObjectName, address: &ServiceAddress) -> Option<Vec<u8>> {
    match address {
        ServiceAddress::ClusterIp(ip) => Some(service.key_beside("ipaddresses", &ip.to_string())),
        ServiceAddress::NodePort(_) => None,
    }
}

fn uid_of(reference: &Value) -> String {
    reference["uid"].as_str().unwrap_or_default().to_string()
}

/// The UIDs of the objects that a written one may name as its owners.
struct Owners<'a> {
    survey: &'a UndoSurvey,
    /// Those that exist, and are not being deleted.
    standing: HashSet<&'a str>,
    /// Those that this undo writes.
    coming: HashSet<&'a str>,
    /// Those of the moment.
    known: HashSet<&'a str>,
}

impl<'a> Owners<'a> {
    fn new(survey: &'a UndoSurvey, written: &[&'a StoredObject]) -> Self {
        let standing = survey.now.values().filter(|new| new.is_readable() && !new.is_terminating());
        Owners {
            survey,
            standing: standing.map(|new| &new.facts().uid[..]).collect(),
            coming: written.iter().map(|object| &object.facts().uid[..]).collect(),
            known: survey.then.values().map(|old| &old.facts().uid[..]).collect(),
        }
    }

    /// Returns whether a dependent is written without this owner. That holds for an owner that is
    /// still to come. A dependent that is being deleted also loses an owner that does not come
    /// back, unless the dependent is of the moment and that owner is not.
    fn is_missing(&self, uid: &str, dependent: &StoredObject) -> bool {
        if self.standing.contains(uid) {
            return false;
        }
        if self.coming.contains(uid) {
            return true;
        }

        let is_marked = self.survey.now.get(dependent.key()).is_some_and(StoredObject::is_terminating);
        let is_newer = !self.survey.then.contains_key(dependent.key());
        is_marked && (self.known.contains(uid) || is_newer)
    }
}

impl UndoOrder {
    /// Where controllers can create objects, one that sees an owner without its dependents makes
    /// new ones. And the garbage collector deletes a dependent without its owner. So a dependent
    /// comes first, and does not name that owner yet.
    fn detach(&mut self, survey: &UndoSurvey, written: &[&StoredObject]) -> Vec<Put> {
        let owners = Owners::new(survey, written);
        written.iter().map(|object| self.detach_one(object, &owners)).collect()
    }

    fn detach_one(&mut self, object: &StoredObject, owners: &Owners<'_>) -> Put {
        let name = &object.name;
        let is_live = name.namespace.is_empty()
            || owners.survey.now.contains_key(&name.key_beside("namespaces", &name.namespace));
        let least_depth = if is_live && object.is_readable() && !name.is("namespaces") { 0 } else { least_depth(name) };

        let whole = || Put { object: object.clone(), later_owners: Vec::new(), least_depth };
        if !is_live || !object.facts().owners.iter().any(|owner| owners.is_missing(&owner.uid, object)) {
            return whole();
        }

        let mut json = object.json();
        let (mut later, kept): (Vec<_>, _) =
            owner_references(&json).into_iter().partition(|reference| owners.is_missing(&uid_of(reference), object));
        set_owner_references(&mut json, kept);
        let Some(detached) = object.with_json(&json) else { return whole() };

        later.retain(|reference| owners.coming.contains(&uid_of(reference)[..]));
        let later_owners = later.iter().map(uid_of).collect();
        if !later.is_empty() {
            self.links.insert(object.key().to_vec(), later);
        }
        Put { object: detached, later_owners, least_depth }
    }
}

fn least_depth(name: &ObjectName) -> usize {
    DEPTHS.iter().find(|(resource, _)| name.is(resource)).map_or(0, |(_, depth)| *depth)
}

/// Returns how many levels of the written objects must precede each: the owners that it names, the
/// dependents that do not name it yet, the pods of a Node, the claim of a volume, the account of
/// a token, and the Services that a kube-apiserver calls because of it.
fn depths(puts: &[Put]) -> Vec<usize> {
    let earlier = predecessors(puts);
    let depths = settled(puts.iter().map(|put| put.least_depth).collect(), &earlier);

    // The owners of these are not known, so they follow all that may be one.
    let is_sealed = |put: &Put| !put.object.is_readable() && is_any(&put.object.name, &["secrets", "configmaps"]);
    let owners = puts.iter().zip(&depths).filter(|(put, depth)| put.least_depth == 0 && **depth < NAMESPACE_DEPTH);
    let sealed = owners.map(|(_, depth)| depth + 1).max().unwrap_or(0);
    let depths = puts.iter().zip(&depths).map(|(put, depth)| if is_sealed(put) { sealed } else { *depth }).collect();
    settled(depths, &earlier)
}

/// Returns for each put the places of those that must precede it.
fn predecessors(puts: &[Put]) -> Vec<Vec<usize>> {
    let mut by_uid = HashMap::new();
    let mut by_key = HashMap::new();
    let mut unreadable = HashMap::<_, Vec<_>>::new();
    for (at, Put { object, .. }) in puts.iter().enumerate() {
        by_key.insert(object.key(), at);
        if object.is_readable() {
            by_uid.insert(&object.facts().uid, at);
        } else {
            unreadable.entry(&object.name.name).or_default().push(at);
        }
    }

    let mut earlier = vec![Vec::new(); puts.len()];
    for (at, Put { object, later_owners, .. }) in puts.iter().enumerate() {
        let facts = object.facts();
        let uids = facts.owners.iter().map(|owner| &owner.uid).chain([&facts.claim_uid, &facts.account_uid]);
        earlier[at].extend(uids.filter(|uid| !uid.is_empty()).filter_map(|uid| by_uid.get(uid)));
        for owner in &facts.owners {
            if let Some(twins) = unreadable.get(&owner.name) {
                earlier[at].extend(twins.iter().filter(|twin| may_be(&puts[**twin].object.name, owner)));
            }
        }

        let services =
            object.traits().called_services.iter().map(|service| object.name.key_beside("services", service));
        earlier[at].extend(services.filter_map(|key| by_key.get(&key[..]).copied()));

        let node = object.node_key().and_then(|key| by_key.get(&key[..]).copied());
        for later in later_owners.iter().filter_map(|uid| by_uid.get(uid).copied()).chain(node) {
            earlier[later].push(at);
        }
    }
    earlier
}

/// Raises each depth above those of its predecessors.
fn settled(mut depths: Vec<usize>, earlier: &[Vec<usize>]) -> Vec<usize> {
    for _ in 0..DEPTH_MAX {
        let below = |(own, all): (&usize, &Vec<usize>)| {
            all.iter().map(|at| depths[*at] + 1).fold(*own, usize::max).min(DEPTH_MAX)
        };
        depths = depths.iter().zip(earlier).map(below).collect();
    }
    depths
}
