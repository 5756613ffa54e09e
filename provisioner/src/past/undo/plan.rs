//! Decides what happens to each selected object. It reads nothing but the survey.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use tenure_kube_data::{CRDS, ObjectName, ObjectOwner, ObjectSelection, ServiceAddress, encryption};

use super::survey::{StoredObject, StoredObjects, UndoSurvey};
use crate::output::{milliseconds, moment};
use crate::past::error::PastError;

/// What Kubernetes' own controllers make of other objects, and make again.
const DERIVED: [&str; 5] = ["pods", "replicasets", "jobs", "controllerrevisions", "endpointslices"];

/// What a kube-apiserver keeps for itself.
const INTERNAL: [&str; 4] = ["ranges", "ipaddresses", "masterleases", "peerserverleases"];

/// What an undo may do besides bringing back what is missing.
#[derive(Clone, Copy, Debug, Default)]
pub struct UndoOptions {
    pub overwrites: bool,
    pub deletes: bool,
    /// Also writes values whose key of encryption no present object has.
    pub allows_unreadable_values: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UndoAction {
    /// It is missing, and comes back.
    Restore,
    Overwrite,
    Delete,
    /// It exists, and the options do not allow changing it.
    Keep,
    /// Kubernetes does not need it back.
    Skip,
    /// It should come back, and cannot.
    Blocked,
}

impl UndoAction {
    pub fn puts(self) -> bool {
        matches!(self, Self::Restore | Self::Overwrite)
    }
}

/// An object that differs between then and now.
#[derive(Clone, Debug)]
pub struct PlannedObject {
    pub object: ObjectName,
    pub action: UndoAction,
    /// The reason, or what to know afterwards. It may be empty.
    pub note: String,
}

pub(super) type PlannedObjects = BTreeMap<Vec<u8>, PlannedObject>;

type Verdict = (UndoAction, String);

fn blocked(why: String) -> Option<Verdict> {
    Some((UndoAction::Blocked, why))
}

struct Planner<'a> {
    survey: &'a UndoSurvey,
    selection: &'a ObjectSelection,
    options: UndoOptions,
    planned: PlannedObjects,
    /// The keys of objects by their UID.
    uids_then: HashMap<&'a str, &'a [u8]>,
    uids_now: HashMap<&'a str, &'a [u8]>,
    holders: HashMap<ServiceAddress, &'a StoredObject>,
}

pub(super) fn plan(
    survey: &UndoSurvey,
    selection: &ObjectSelection,
    options: UndoOptions,
) -> Result<PlannedObjects, PastError> {
    let selected = || survey.then.values().filter(|of| of.is_selected);
    let is_essential =
        |of: &StoredObject| of.name.is("namespaces") || of.name.is(CRDS) || selection.names(&of.version.key, &of.name);
    if let Some(doomed) = selected().find(|of| of.is_terminating() && is_essential(of)) {
        let (object, since) = (doomed.name.to_string(), doomed.facts().deleted_at.clone());
        return Err(PastError::Terminating { object, since, before: before_deletion(doomed) });
    }
    for (text, term) in selection.terms() {
        let now = survey.now.values().filter(|_| options.deletes);
        if !survey.then.values().chain(now).any(|of| term.has(&of.version.key, &of.name)) {
            return Err(PastError::Absent(text));
        }
    }
    let named: Vec<_> = selected().filter(|of| selection.names(&of.version.key, &of.name)).map(|of| &of.name).collect();
    let is_twin = |one: &ObjectName, other: &ObjectName| {
        (&one.resource, &one.name) == (&other.resource, &other.name) && one != other
    };
    if let Some(one) =
        named.iter().find(|one| selection.namespaces.is_empty() && named.iter().any(|of| is_twin(one, of)))
    {
        return Err(PastError::Ambiguous(format!("{one}, and another")));
    }
    let holders =
        survey.now.values().flat_map(|of| of.facts().addresses.iter().map(move |address| (*address, of))).collect();
    let (uids_then, uids_now) = (by_uid(&survey.then), by_uid(&survey.now));
    let mut planner = Planner { survey, selection, options, planned: BTreeMap::new(), uids_then, uids_now, holders };
    let keys: BTreeSet<_> =
        survey.then.iter().chain(&survey.now).filter(|(_, of)| of.is_selected).map(|(key, _)| key).collect();
    keys.into_iter().for_each(|key| planner.propose(key));
    // An object that stays away takes those with it that need it.
    while planner.withdraw() {}
    Ok(planner.planned)
}

/// Returns the second before the deletion of an object began.
fn before_deletion(object: &StoredObject) -> String {
    let facts = object.facts();
    moment(
        milliseconds(&facts.deleted_at)
            .map_or(0, |at| at.saturating_sub(facts.grace_seconds.saturating_mul(1_000)).saturating_sub(1_000)),
    )
}

fn by_uid(all: &StoredObjects) -> HashMap<&str, &[u8]> {
    all.iter().filter(|(_, of)| of.facts.is_some()).map(|(key, of)| (&of.facts().uid[..], &key[..])).collect()
}

impl Planner<'_> {
    /// Decides by an object alone.
    fn propose(&mut self, key: &[u8]) {
        let (old, new) = (self.survey.then.get(key), self.survey.now.get(key));
        let Some(object) = old.or(new) else { return };
        let (name, UndoOptions { overwrites, deletes, .. }) = (&object.name, self.options);
        let is_internal = key == b"compact_rev_key" || INTERNAL.iter().any(|resource| name.is(resource));
        let is_derived = DERIVED.iter().any(|resource| name.is(resource))
            && object.facts().owners.iter().any(|owner| owner.is_controller)
            && !self.selection.names(key, name)
            && self.namespace_now(name).is_some_and(|namespace| !namespace.is_terminating());
        let too_late = format!("it was being deleted at that moment; --to {} has it", before_deletion(object));
        let (action, note) = match (old, new) {
            (Some(old), Some(new)) if old.version.value == new.version.value => return,
            _ if is_internal => (UndoAction::Skip, "the kube-apiserver keeps it"),
            _ if object.version.has_lease => (UndoAction::Skip, "it expires with a lease"),
            _ if is_derived => (UndoAction::Skip, "its controller makes what is needed"),
            (Some(old), _) if old.is_terminating() => (UndoAction::Skip, &too_late[..]),
            (Some(_), None) => (UndoAction::Restore, ""),
            (Some(_), Some(new)) if new.is_terminating() && name.is("namespaces") => (
                UndoAction::Blocked,
                "it is still terminating: repeat this when it is gone; its conditions say what it waits for",
            ),
            (Some(_), Some(new)) if new.is_terminating() && (!overwrites || name.is(CRDS)) => {
                (UndoAction::Blocked, "it is still being deleted: repeat this when it is gone")
            }
            (Some(_), Some(new)) if name.is("namespaces") && encryption(&new.version.value).is_some() => (
                UndoAction::Blocked,
                "it is encrypted and has changed, so it may be terminating: if it is not, select its objects by resource",
            ),
            (Some(old), Some(new)) => match (overwrites, is_irreplaceable(old, new)) {
                (true, false) => (UndoAction::Overwrite, ""),
                (false, false) => (UndoAction::Keep, "it has changed since; --overwrite replaces it"),
                (_, true) if name.is("namespaces") || (name.is("serviceaccounts") && name.name == "default") => {
                    (UndoAction::Keep, "it was made anew")
                }
                (_, true) => (
                    if overwrites { UndoAction::Blocked } else { UndoAction::Keep },
                    "it was made or bound anew, and others may depend on that: to replace it, delete it with kubectl first",
                ),
            },
            (None, _) if !deletes => (UndoAction::Keep, "it is newer; --delete deletes it"),
            (None, _) if name.is("persistentvolumeclaims") => (UndoAction::Delete, "its volume may be deleted with it"),
            (None, _) if object.facts().has_finalizers => (UndoAction::Delete, "its finalizers do not run"),
            (None, _) if name.is("services") => (UndoAction::Delete, "its addresses stay allocated for some minutes"),
            (None, _) => (UndoAction::Delete, ""),
        };
        let is_bare =
            name.is("namespaces") && self.selection.prefixes.is_empty() && !self.selection.has_all_resources();
        let (action, note) = if is_bare && matches!(action, UndoAction::Restore | UndoAction::Delete) {
            (
                UndoAction::Blocked,
                format!("it comes and goes with its objects: select it with --namespace {} alone", name.name),
            )
        } else {
            let notes = [note.to_string(), if action.puts() { self.caution(object) } else { String::new() }];
            (action, notes.into_iter().filter(|note| !note.is_empty()).collect::<Vec<_>>().join("; "))
        };
        self.planned.insert(key.to_vec(), PlannedObject { object: name.clone(), action, note });
    }

    fn namespace_now(&self, name: &ObjectName) -> Option<&StoredObject> {
        self.survey.now.get(&name.key_beside("namespaces", &name.namespace))
    }

    /// Returns what to know of an object that is written.
    fn caution(&self, old: &StoredObject) -> String {
        let (name, facts) = (&old.name, old.facts());
        let is_sealed = encryption(&old.version.value).is_some();
        if is_sealed && name.is("services") {
            return "it is encrypted, so its addresses are not checked, and for three minutes not reserved".to_string();
        } else if is_sealed && !name.is("secrets") {
            return "it is encrypted, so what it needs is not checked".to_string();
        } else if name.is("persistentvolumes") && facts.is_reclaimed {
            return "its storage may be gone, and it is deleted again unless its claim exists".to_string();
        } else if !name.is("persistentvolumeclaims") || facts.volume.is_empty() {
            return String::new();
        }
        let (key, volume) = (name.key_beside("persistentvolumes", &facts.volume), &facts.volume);
        let lost = "the claim will be Lost, and must be deleted to get an empty volume";
        match self.survey.now.get(&key) {
            None if self.survey.then.contains_key(&key) => String::new(),
            None => format!("its volume {volume} is gone: {lost}"),
            Some(of) if of.facts.is_none() => String::new(),
            Some(of) if ![&facts.uid[..], ""].contains(&&of.facts().claim_uid[..]) => {
                format!("its volume {volume} has another claim: {lost}")
            }
            Some(of)
                if of.is_terminating()
                    || (of.facts().is_reclaimed && !self.survey.now.contains_key(&old.version.key)) =>
            {
                format!("its volume {volume} is being deleted, so its data may be gone")
            }
            Some(_) => String::new(),
        }
    }

    /// Takes back the writes that Kubernetes would not keep. Returns whether there was one.
    fn withdraw(&mut self) -> bool {
        let written =
            self.planned.iter().filter(|(_, of)| of.action.puts()).filter_map(|(key, _)| self.survey.then.get(key));
        let obstacle = |old: &StoredObject| {
            let found = self.of_namespace(old).or_else(|| self.of_crd(old)).or_else(|| self.of_encryption(old));
            Some((old.version.key.clone(), found.or_else(|| self.of_addresses(old)).or_else(|| self.of_owners(old))?))
        };
        let withdrawn: Vec<_> = written.filter_map(obstacle).collect();
        for (key, (action, note)) in &withdrawn {
            self.planned.entry(key.clone()).and_modify(|of| (of.action, of.note) = (*action, note.clone()));
        }
        !withdrawn.is_empty()
    }

    fn action(&self, key: &[u8]) -> Option<UndoAction> {
        self.planned.get(key).map(|of| of.action)
    }

    /// Returns an object as it will be once the plan is carried out.
    fn afterwards(&self, key: &[u8]) -> Option<&StoredObject> {
        match self.action(key) {
            Some(action) if action.puts() => self.survey.then.get(key),
            Some(UndoAction::Delete) => None,
            Some(_) | None => self.survey.now.get(key),
        }
    }

    fn of_namespace(&self, StoredObject { name, .. }: &StoredObject) -> Option<Verdict> {
        match self.afterwards(&name.key_beside("namespaces", &name.namespace)) {
            _ if name.namespace.is_empty() => None,
            None if self.selection.has_all_resources() => blocked("its namespace is blocked".to_string()),
            None => {
                blocked(format!("its namespace is gone: undo all of it, with --namespace {} alone", name.namespace))
            }
            Some(of) if of.is_terminating() => blocked("its namespace is still terminating".to_string()),
            Some(_) => None,
        }
    }

    fn of_crd(&self, old: &StoredObject) -> Option<Verdict> {
        let (key, resource) = (old.name.key_beside(CRDS, &old.name.resource), &old.name.resource);
        let version = &old.facts().api_version;
        match self.afterwards(&key) {
            None if self.survey.then.contains_key(&key) => {
                blocked(format!("its CRD is gone: undo crd/{resource} first"))
            }
            Some(of) if of.is_terminating() => blocked("its CRD is being deleted".to_string()),
            Some(of) if of.facts.is_some() && old.facts.is_some() && !of.facts().versions.contains(version) => {
                blocked(format!("its CRD has no version {version} any more, so lists of {resource} would fail"))
            }
            Some(_) | None => None,
        }
    }

    /// One value that a kube-apiserver cannot decrypt fails every list of its resource.
    fn of_encryption(&self, old: &StoredObject) -> Option<Verdict> {
        let (own, all) = (encryption(&old.version.value), &self.survey.encryptions);
        // One key usually serves several resources, but each is encrypted or not by itself.
        let is_read = match own {
            Some(_) => all.values().any(|in_use| in_use.contains(&own)),
            None => all.get(&old.name.resource).is_none_or(|in_use| in_use.contains(&None)),
        };
        if is_read || self.options.allows_unreadable_values {
            return None;
        }
        blocked(format!(
            "no present one is encrypted as it is ({}): if the kube-apiserver still reads that, say --allow-unreadable-values",
            own.as_deref().unwrap_or("identity")
        ))
    }

    fn of_addresses(&self, old: &StoredObject) -> Option<Verdict> {
        let taken = |address| Some((address, self.holders.get(address).filter(|of| of.name != old.name)?));
        let (address, holder) = old.facts().addresses.iter().find_map(taken)?;
        blocked(format!("its {address} belongs to {} now: apply what tenant show prints, without that", holder.name))
    }

    /// The garbage collector deletes an object whose owners are all gone.
    fn of_owners(&self, old: &StoredObject) -> Option<Verdict> {
        let exists = |owner: &ObjectOwner| {
            let keys = [&self.uids_then, &self.uids_now].into_iter().filter_map(|uids| uids.get(&owner.uid[..]));
            // An encrypted owner has no UID to be seen.
            let is_sealed_twin = |of: &StoredObject| of.facts.is_none() && of.name.name == owner.name;
            keys.filter_map(|key| self.afterwards(key)).any(|of| of.facts().uid == owner.uid && !of.is_terminating())
                || (self.survey.now.values().chain(self.survey.then.values())).any(|of| {
                    is_sealed_twin(of)
                        && is_of_kind(&of.name, &owner.kind)
                        && self.afterwards(&of.version.key).is_some()
                })
        };
        let ObjectOwner { kind, name, uid, .. } =
            old.facts().owners.first().filter(|_| !old.facts().owners.iter().any(exists))?;
        match self.uids_then.get(&uid[..]).and_then(|key| self.action(key)) {
            Some(UndoAction::Skip) => Some((UndoAction::Skip, "its owner is skipped".to_string())),
            Some(_) | None => {
                blocked(format!("its owner {kind} {name} is gone, so the garbage collector would delete it"))
            }
        }
    }
}

fn is_of_kind(name: &ObjectName, kind: &str) -> bool {
    let mut selection = ObjectSelection::default();
    selection.add(kind);
    selection.has(&[], name)
}

/// Returns whether others would be harmed if `old` took the place of `new`. The dependents of an
/// object with another UID lose their owner, and a volume whose claim has another UID is reclaimed.
fn is_irreplaceable(old: &StoredObject, new: &StoredObject) -> bool {
    let (name, is_volume) = (&old.name, old.name.is("persistentvolumes"));
    match (&old.facts, &new.facts) {
        _ if name.prefix.is_none() || name.is("configmaps") || name.is("secrets") => false,
        (Some(was), Some(is)) => {
            was.uid != is.uid || (is_volume && !is.claim_uid.is_empty() && was.claim_uid != is.claim_uid)
        }
        _ => is_volume || old.version.create_revision != new.version.create_revision,
    }
}
