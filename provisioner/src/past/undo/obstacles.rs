//! An undo leaves a cluster that works: this takes back the writes that Kubernetes would not keep,
//! that would give one thing to two objects, or after which a list would fail.

use std::collections::HashMap;

use tenure_kube_data::{CRDS, EncryptionKey, ObjectName, ObjectOwner, ObjectSelection, Undecoded};

use super::actions::DetailedAction;
use super::planner::{Decision, Planner};
use super::stored::{StoredObject, is_any, is_custom};

fn blocked(why: impl Into<String>) -> Option<Decision> {
    Some(DetailedAction::Blocked.because(why))
}

/// Returns whether an owner that cannot be read may be the one that a reference names.
pub(super) fn may_be(name: &ObjectName, owner: &ObjectOwner) -> bool {
    let mut kind = ObjectSelection::default();
    kind.add(&owner.kind);
    name.name == owner.name && kind.has(&[], name)
}

/// What the checks look up, by a text that an object has.
struct Lookup<'a> {
    holders: HashMap<&'a str, &'a StoredObject>,
    unreadable: HashMap<&'a str, Vec<&'a StoredObject>>,
    /// By the UID of its workload: a record of a template that cannot precede that workload.
    late_templates: HashMap<&'a str, &'a ObjectName>,
}

impl Planner<'_> {
    /// Returns whether there was such a write.
    pub(super) fn withdraw(&mut self) -> bool {
        let lookup = self.lookup();
        let obstacle = |object: &StoredObject| {
            let found = self.obstacle_to(object, &lookup);
            Some((object.key().to_vec(), object.name.clone(), found?))
        };
        let withdrawn: Vec<_> = self.decisions.written.values().filter_map(obstacle).collect();

        let has_withdrawn = !withdrawn.is_empty();
        for (key, name, verdict) in withdrawn {
            self.decisions.set(&key, &name, verdict);
        }
        has_withdrawn
    }

    /// The first check that fails decides.
    fn obstacle_to(&self, object: &StoredObject, lookup: &Lookup<'_>) -> Option<Decision> {
        self.of_namespace(object)
            .or_else(|| self.of_crd(object))
            .or_else(|| self.of_readability(object))
            .or_else(|| self.of_allocations(object, lookup))
            .or_else(|| self.of_reclaim_policy(object))
            .or_else(|| self.of_services(object))
            .or_else(|| self.of_owners(object, lookup))
            .or_else(|| self.of_templates(object, lookup))
    }

    fn lookup(&self) -> Lookup<'_> {
        let mut lookup = Lookup { holders: [].into(), unreadable: [].into(), late_templates: [].into() };
        for new in self.survey.now.values() {
            lookup.holders.extend(new.traits().allocations.iter().map(|allocation| (&allocation[..], new)));
        }

        for object in self.survey.now.values().chain(self.survey.then.values()).filter(|object| !object.is_readable()) {
            lookup.unreadable.entry(&object.name.name).or_default().push(object);
        }

        let records =
            self.survey.then.values().filter(|old| is_any(&old.name, &["replicasets", "controllerrevisions", "pods"]));
        for (record, workload) in records.filter_map(|old| Some((old, old.controller()?))) {
            let action = self.decisions.action(record.key());
            let is_blocked = action == Some(DetailedAction::Blocked);
            let is_restored_unedited = action == Some(DetailedAction::Restore) && record.whole_json().is_none();
            if is_blocked || is_restored_unedited {
                lookup.late_templates.insert(&workload.uid, &record.name);
            }
        }
        lookup
    }

    fn of_namespace(&self, StoredObject { name, .. }: &StoredObject) -> Option<Decision> {
        if name.namespace.is_empty() {
            return None;
        }

        let key = name.key_beside("namespaces", &name.namespace);
        let state = match self.afterwards(&key) {
            None => "gone",
            Some(namespace) if namespace.is_terminating() => "terminating",
            Some(namespace)
                if !namespace.is_readable() && self.decisions.action(&key) == Some(DetailedAction::Blocked) =>
            {
                "blocked"
            }
            Some(_) => return None,
        };

        match self.decisions.action(&key) {
            Some(DetailedAction::Blocked) => blocked("its namespace is blocked"),
            Some(_) | None => blocked(format!("its namespace is {state}: undo namespace/{} first", name.namespace)),
        }
    }

    fn of_crd(&self, object: &StoredObject) -> Option<Decision> {
        let name = &object.name;
        let facts = object.facts();
        if name.is(CRDS)
            && let Some(stored) = object.traits().stored_versions.iter().find(|stored| !facts.versions.contains(stored))
        {
            return blocked(format!("objects are stored as {stored} now, which it lacks, so their lists would fail"));
        }
        if !is_custom(name) {
            return None;
        }

        let resource = &name.resource;
        let version = &facts.api_version;
        let key = name.key_beside(CRDS, resource);
        match self.afterwards(&key) {
            None if self.survey.then.contains_key(&key) => {
                blocked(format!("its CRD is gone: undo crd/{resource} first"))
            }
            Some(crd) if crd.is_terminating() => blocked(format!("its CRD is terminating: undo crd/{resource} first")),
            Some(crd) if crd.is_readable() && object.is_readable() && !crd.facts().versions.contains(version) => {
                blocked(format!("its CRD has no version {version} any more, so lists of {resource} would fail"))
            }
            Some(_) | None => None,
        }
    }

    /// One value that a kube-apiserver cannot decrypt or decode fails every list of its resource.
    fn of_readability(&self, object: &StoredObject) -> Option<Decision> {
        if self.options.allows_unreadable_values {
            return None;
        }

        let own = EncryptionKey::of(&object.version.value);
        let all = &self.survey.encryptions;
        // One key usually serves several resources, but each has its own list of keys.
        let may_be_in_use = all.get(&object.name.resource).is_none_or(|in_use| in_use.contains_key(&own));

        let doubt = match &own {
            None if object.name.prefix.is_none() => return None,
            None if matches!(object.undecoded(), Some(Undecoded::Damaged(_))) => "its value is damaged".to_string(),
            None if may_be_in_use => return None,
            None => "no present one is encrypted as it is (identity)".to_string(),
            Some(EncryptionKey { name, id, .. }) => {
                let oldest_revision =
                    if may_be_in_use { all.values().filter_map(|in_use| in_use.get(&own)).min() } else { None };
                match (oldest_revision, id) {
                    (None, None) => format!("no present one is encrypted as it is ({name})"),
                    (None, Some(id)) => format!("no present one is encrypted as it is ({name}, key {id})"),
                    // A name proves nothing, but a value from before the moment has the same key.
                    (Some(oldest), None) if *oldest > self.survey.revision_then => {
                        format!(
                            "all present values of {name} are newer than the moment, so that may be another key now"
                        )
                    }
                    (Some(_), _) => return None,
                }
            }
        };

        blocked(format!("{doubt}: if the kube-apiserver still reads it, say --allow-unreadable-values"))
    }

    fn of_allocations(&self, object: &StoredObject, lookup: &Lookup<'_>) -> Option<Decision> {
        let present = self.survey.now.get(object.key());
        let mut gained = object
            .traits()
            .allocations
            .iter()
            .filter(|allocation| present.is_none_or(|new| !new.traits().allocations.contains(allocation)));
        let (allocation, holder) =
            gained.find_map(|allocation| Some((allocation, lookup.holders.get(&allocation[..])?)))?;
        blocked(format!("its {allocation} belongs to {} now: apply what tenant show prints, without that", holder.name))
    }

    fn of_reclaim_policy(&self, object: &StoredObject) -> Option<Decision> {
        let is_safe_now = self.survey.now.get(object.key()).is_none_or(|new| !new.facts().is_reclaimed);
        let is_its_claim = |claim: &StoredObject| {
            !claim.is_readable() || (claim.facts().uid == object.facts().claim_uid && !claim.is_terminating())
        };
        let is_unclaimed = object.claim_key().is_some_and(|key| !self.afterwards(&key).is_some_and(is_its_claim));
        let is_doomed = is_safe_now
            && object.facts().is_reclaimed
            && (is_unclaimed || object.json()["status"]["phase"] == "Released");
        if !is_doomed {
            return None;
        }
        blocked("its former reclaim policy would delete its disk: undo its claim first")
    }

    /// Requests fail while a Service is missing that the kube-apiserver calls for them.
    fn of_services(&self, object: &StoredObject) -> Option<Decision> {
        let key = |service: &str| object.name.key_beside("services", service);
        let present = self.survey.now.get(object.key());
        let missing = object.traits().called_services.iter().find(|service| {
            self.afterwards(&key(service)).is_none()
                && present.is_none_or(|new| !new.traits().called_services.contains(service))
        })?;
        blocked(format!("its Service {missing} is gone, so requests to the kube-apiserver would fail: undo that first"))
    }

    /// The garbage collector deletes an object whose owners are all gone. One whose deletion is
    /// cancelled is saved all the same, without them.
    fn of_owners(&self, object: &StoredObject, lookup: &Lookup<'_>) -> Option<Decision> {
        let is_saved =
            self.decisions.action(object.key()) == Some(DetailedAction::Cancel) && object.whole_json().is_some();
        let owners = &object.facts().owners;
        if is_saved || owners.iter().any(|owner| self.will_exist(owner, lookup)) {
            return None;
        }

        let owner = owners.first()?;
        match self.owner_then(owner).and_then(|old| self.decisions.action(old.key())) {
            Some(DetailedAction::Skip) => Some(DetailedAction::Skip.because("its owner is skipped")),
            Some(_) | None => blocked(format!(
                "its owner {} {} is gone, so the garbage collector would delete it",
                owner.kind, owner.name
            )),
        }
    }

    /// Returns whether an owner is there once the plan is carried out, or may be.
    fn will_exist(&self, owner: &ObjectOwner, lookup: &Lookup<'_>) -> bool {
        let known = [&self.uids_then, &self.uids_now].into_iter().filter_map(|uids| uids.get(&owner.uid[..]));
        let mut known = known.filter_map(|known| self.afterwards(known.key()));
        if known.any(|known| known.facts().uid == owner.uid && !known.is_terminating()) {
            return true;
        }

        let Some(unreadable) = lookup.unreadable.get(&owner.name[..]) else { return false };
        unreadable.iter().any(|twin| may_be(&twin.name, owner) && self.afterwards(twin.key()).is_some())
    }

    /// A workload that does not find its earlier templates starts all pods with its newest.
    fn of_templates(&self, object: &StoredObject, lookup: &Lookup<'_>) -> Option<Decision> {
        let starts_pods = self.decisions.action(object.key()) == Some(DetailedAction::Restore)
            && self.is_in_live_namespace(&object.name);
        if !starts_pods || !object.traits().is_between_templates {
            return None;
        }

        let record = lookup.late_templates.get(&object.facts().uid[..])?;
        blocked(format!(
            "{record} cannot come back before it, so its pods would run other templates: fix that, or say --except"
        ))
    }
}
