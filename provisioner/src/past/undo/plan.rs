//! Decides what happens to each selected object. It reads nothing but the survey.

use std::collections::HashMap;

use serde_json::Value;
use tenure_kube_data::{ObjectName, ObjectOwner, ObjectSelection, Undecoded, set_field, with_progress};

use super::actions::{DetailedAction, UndoOptions};
use super::cascade::{Cascade, is_chosen};
use super::content::of_caught;
use super::planner::{Decision, Decisions, PROGRESSING, Planner};
use super::release::{is_newest_record, is_uninstalled};
use super::stored::{StoredObject, StoredObjects, is_any, is_container, is_custom};
use super::survey::UndoSurvey;
use crate::output::{milliseconds, moment};
use crate::past::error::PastError;

/// What Kubernetes' own controllers make of other objects, and make again.
const DERIVED: [&str; 6] = ["pods", "replicasets", "jobs", "controllerrevisions", "endpointslices", "leases"];

/// What a kube-apiserver keeps for itself.
const INTERNAL: [&str; 4] = ["ranges", "ipaddresses", "masterleases", "peerserverleases"];

/// The checks that need the content of an object, besides those that all objects get.
const CHECKS: [(&str, &str); 11] = [
    ("services", ", nor whether its addresses are free, which are not reserved for three minutes"),
    ("nodes", ", nor whether its pod CIDR is free"),
    ("resourceclaims", ", nor whether its devices are free"),
    ("persistentvolumeclaims", ", nor its volume"),
    ("persistentvolumes", ", nor whether its disk was deleted"),
    ("jobs", ", nor whether it runs again"),
    ("cronjobs", ", nor whether it runs again"),
    ("pods", ", nor whether it runs again"),
    ("deployments", ", nor its rollout"),
    ("statefulsets", ", nor its rollout"),
    ("daemonsets", ", nor its rollout"),
];

pub(super) fn plan(
    survey: &UndoSurvey,
    selection: &ObjectSelection,
    options: UndoOptions,
) -> Result<Decisions, PastError> {
    check_selection(survey, selection, options)?;
    let mut planner = Planner {
        survey,
        selection,
        cascade: Cascade::of(survey, selection, options),
        options,
        decisions: Decisions::default(),
        uids_then: by_uid(&survey.then),
        uids_now: by_uid(&survey.now),
    };

    for key in planner.cascade.selected.clone() {
        let old = survey.then.get(key);
        let new = survey.now.get(key);
        if let Some(object) = old.or(new)
            && let Some(decision) = planner.propose(old, new)
        {
            planner.decisions.set(key, &object.name, decision);
        }
    }

    // An object that stays away takes those with it that need it.
    while planner.withdraw() {}

    planner.name_lost_volumes();
    planner.resize_rollouts();
    planner.name_unreplaced_templates();
    planner.name_unmade_checks();
    planner.name_unselected();
    Ok(planner.decisions)
}

/// Refuses a selection or a moment that cannot be meant.
fn check_selection(survey: &UndoSurvey, selection: &ObjectSelection, options: UndoOptions) -> Result<(), PastError> {
    refuse_terminating(survey, selection)?;
    refuse_absent(survey, selection, options)?;
    refuse_ambiguous(survey, selection)
}

/// Returns the objects of the moment that the flags select by themselves.
fn chosen_then<'a>(survey: &'a UndoSurvey, selection: &'a ObjectSelection) -> impl Iterator<Item = &'a StoredObject> {
    survey.then.values().filter(move |old| is_chosen(selection, old))
}

/// Refuses a moment at which a chosen Namespace or CRD, or a named object, was being deleted.
///
/// The namespace `shop` was deleted at 12:00:00. At 12:00:05 half of its objects were gone, so the
/// refusal advises 11:59:59.
fn refuse_terminating(survey: &UndoSurvey, selection: &ObjectSelection) -> Result<(), PastError> {
    for old in chosen_then(survey, selection) {
        if old.is_terminating() && (is_container(&old.name) || selection.names(old.key(), &old.name)) {
            return Err(PastError::Terminating {
                object: old.name.to_string(),
                since: old.facts().deleted_at.clone(),
                before: before_deletion(old),
            });
        }
    }
    Ok(())
}

/// Refuses a name or labels that no object had at the moment. With `--delete` the present objects
/// count too.
///
/// `cm/setings` is misspelt. An empty plan would say that nothing has changed.
fn refuse_absent(survey: &UndoSurvey, selection: &ObjectSelection, options: UndoOptions) -> Result<(), PastError> {
    let mut objects: Vec<&StoredObject> = survey.then.values().collect();
    if options.deletes {
        objects.extend(survey.now.values());
    }

    for (text, term) in selection.terms() {
        if !objects.iter().any(|object| term.has(object.key(), &object.name)) {
            return Err(PastError::Absent(text));
        }
    }

    if let Some(labels) = &selection.labels
        && !objects.iter().any(|object| may_be_chosen(selection, object))
    {
        return Err(PastError::Absent(format!("an object with the labels {}", labels.text())));
    }
    Ok(())
}

/// An object that cannot be read may have any labels.
fn may_be_chosen(selection: &ObjectSelection, object: &StoredObject) -> bool {
    is_chosen(selection, object) || (!object.is_readable() && selection.has(object.key(), &object.name))
}

/// Refuses a name that fits objects or releases in several namespaces, or under several prefixes.
///
/// `cm/settings` exists in `shop` and in `cafe`, and the command names no namespace.
fn refuse_ambiguous(survey: &UndoSurvey, selection: &ObjectSelection) -> Result<(), PastError> {
    if !selection.namespaces.is_empty() {
        return Ok(());
    }

    let mut named = HashMap::new();
    for old in chosen_then(survey, selection) {
        let Some(given_name) = given_name_of(selection, old) else { continue };
        if let Some(twin) = named.insert(given_name, &old.name)
            && (twin.prefix != old.name.prefix || twin.namespace != old.name.namespace)
        {
            return Err(PastError::Ambiguous(format!("{twin}, and another")));
        }
    }
    Ok(())
}

/// Returns the resource and the name by which the command names an object. The resource of a Helm
/// release is empty.
fn given_name_of<'a>(selection: &ObjectSelection, old: &'a StoredObject) -> Option<(&'a str, &'a str)> {
    // Whoever names keys has told them apart.
    if selection.keys.iter().any(|key| key.as_bytes() == old.key()) {
        return None;
    }

    if let Some((release, _)) = old.name.recorded_release()
        && selection.has_release_of(&old.name)
    {
        return Some(("", release));
    }
    if !selection.names(old.key(), &old.name) {
        return None;
    }
    Some((&old.name.resource, &old.name.name))
}

/// Returns the second before the deletion of an object began.
fn before_deletion(object: &StoredObject) -> String {
    let facts = object.facts();
    let Some(deadline_ms) = milliseconds(&facts.deleted_at) else { return moment(0) };

    // The timestamp of a deletion is the end of its grace period.
    let began_ms = deadline_ms.saturating_sub(facts.grace_seconds.saturating_mul(1_000));
    moment(began_ms.saturating_sub(1_000))
}

/// Returns a deleted object as it comes back, and a note. It has the content of the moment, and the
/// progress of its last version where a lost status would do harm.
///
/// A Job runs at 09:00, completes at 09:05, and is deleted at 10:00. An undo to 09:00 brings it
/// back as completed, so that it does not run twice.
fn with_last_progress(old: &StoredObject, last: &StoredObject) -> (StoredObject, &'static str) {
    let is_progressing = is_any(&old.name, &PROGRESSING);
    let has_changed = last.version.value != old.version.value;
    let has_progress = has_changed && (is_progressing || is_custom(&old.name));
    if !has_progress {
        return (old.clone(), "");
    }

    if let Some(json) = progressed(old, last)
        && let Some(merged) = old.with_json(&json)
    {
        return (merged, "");
    }

    if is_progressing && !last.facts().is_reclaimed {
        (last.clone(), "it cannot be edited, so it comes back as it was last")
    } else {
        (old.clone(), "it cannot be edited, so its status goes back too")
    }
}

/// Returns a deleted object with the progress of its last version.
fn progressed(old: &StoredObject, last: &StoredObject) -> Option<Value> {
    const POLICY: &str = "/spec/persistentVolumeReclaimPolicy";
    let former = old.whole_json()?;
    let latest = last.whole_json()?;

    let mut merged = with_progress(&old.name, &former, &latest);
    if old.name.is("persistentvolumes") {
        // Its release was a part of the mistake, and a policy that has saved its disk stays.
        let safer = if last.facts().is_reclaimed { &former } else { &latest };
        set_field(&mut merged, POLICY, safer.pointer(POLICY).cloned());
        set_field(&mut merged, "/status", former.get("status").cloned());
    }
    Some(merged)
}

fn by_uid(all: &StoredObjects) -> HashMap<&str, &StoredObject> {
    all.values().filter(|object| object.is_readable()).map(|object| (&object.facts().uid[..], object)).collect()
}

impl<'a> Planner<'a> {
    pub(super) fn is_named(&self, object: &StoredObject) -> bool {
        self.selection.names(object.key(), &object.name)
    }

    pub(super) fn owner_then(&self, owner: &ObjectOwner) -> Option<&'a StoredObject> {
        self.uids_then.get(&owner.uid[..]).copied()
    }

    /// Returns whether controllers can create objects beside this one.
    pub(super) fn is_in_live_namespace(&self, name: &ObjectName) -> bool {
        self.survey.now.contains_key(&name.key_beside("namespaces", &name.namespace))
    }

    /// Returns an object as it will be once the plan is carried out.
    pub(super) fn afterwards(&self, key: &[u8]) -> Option<&StoredObject> {
        if let Some(written) = self.decisions.written.get(key) {
            return Some(written);
        }
        if self.decisions.action(key) == Some(DetailedAction::Delete) {
            return None;
        }
        self.survey.now.get(key)
    }

    /// Decides by an object alone. The first rule that applies decides. `None`: it is as it was.
    fn propose(&self, old: Option<&StoredObject>, new: Option<&StoredObject>) -> Option<Decision> {
        let object = old.or(new)?;
        let is_unchanged = old.zip(new).is_some_and(|(old, new)| old.version.value == new.version.value);
        if is_unchanged && !object.is_terminating() {
            return None;
        }

        if let Some(why) = self.reason_to_skip(object) {
            return Some(DetailedAction::Skip.because(why));
        }

        let Some(old) = old else { return Some(self.of_newer(object)) };
        if old.is_terminating() {
            let why = format!("it was being deleted at that moment; --to {} has it", before_deletion(old));
            return Some(DetailedAction::Skip.because(why));
        }
        if old.label("status") == "uninstalling" && is_newest_record(old, &self.survey.then) {
            return of_uninstalling_record(old, new);
        }

        match new {
            Some(new) => self.of_changed(old, new),
            None => Some(self.of_deleted(old)),
        }
    }

    /// Returns why an object is not written, whatever has happened to it.
    ///
    /// An event had a lease at the moment. That lease may have ended, and without one the event
    /// would stay for ever.
    fn reason_to_skip(&self, object: &StoredObject) -> Option<&'static str> {
        if self.cascade.is_excepted(object) {
            Some("--except leaves it out")
        } else if object.key() == b"compact_rev_key" || is_any(&object.name, &INTERNAL) {
            Some("the kube-apiserver keeps it")
        } else if object.version.has_lease {
            Some("it expires with a lease")
        } else if self.is_left_to_controller(object) {
            Some("its controller makes what is needed")
        } else {
            None
        }
    }

    /// Returns whether a controller keeps such an object as it should be.
    ///
    /// A pod of the Deployment `web` was deleted. Its ReplicaSet has made another one, so the pod
    /// comes back only if the command names it, or if its namespace is gone too.
    fn is_left_to_controller(&self, object: &StoredObject) -> bool {
        let name = &object.name;
        if self.is_named(object) || !self.is_in_live_namespace(name) {
            return false;
        }

        // Kubernetes keeps the Endpoints of a Service that has a selector.
        if let Some(key) = object.service_key() {
            let service = self.survey.then.get(&key).or(self.survey.now.get(&key));
            return service.is_some_and(|service| service.traits().has_selector);
        }

        if !is_any(name, &DERIVED) {
            return false;
        }
        // A Lease needs no controller, because its holder writes it again.
        let Some(controller) = object.controller() else { return name.is("leases") };
        let Some(owner) = self.owner_then(controller) else { return true };

        if let Some(new) = self.survey.now.get(object.key())
            && !self.is_stricken(object, new)
        {
            return true;
        }
        !self.is_irreplaceable(object, owner)
    }

    /// Returns whether a derived object of the moment needs an undo although it still exists. It
    /// does if it is being deleted, or if it is a Job that has lost its owner.
    ///
    /// A CronJob is deleted with `--cascade=orphan`. Its Jobs stay, and no controller adopts them.
    fn is_stricken(&self, object: &StoredObject, new: &StoredObject) -> bool {
        let is_of_the_moment = self.survey.then.contains_key(new.key()) && new.is_same_object(object);
        let is_orphaned_job = object.name.is("jobs") && new.controller().is_none();
        is_of_the_moment && (new.is_terminating() || is_orphaned_job)
    }

    /// Returns whether a derived object records what its controller cannot make anew: an earlier
    /// template, which pods run that template, or that something has run.
    ///
    /// The Deployment `web` was deleted. Its old ReplicaSet has no pods, but `kubectl rollout undo`
    /// needs it. If `web` has lived on, its controller has pruned that ReplicaSet on purpose.
    fn is_irreplaceable(&self, object: &StoredObject, owner: &StoredObject) -> bool {
        let was_owner_deleted = self.survey.is_taken(owner.key());
        let is_history_wanted = was_owner_deleted || !self.selection.has_all_resources();

        match &object.name.resource[..] {
            "replicasets" => is_history_wanted || self.survey.last_version(object).json()["spec"]["replicas"] != 0,
            "controllerrevisions" => {
                is_history_wanted || owner.json()["status"]["currentRevision"] == object.name.name[..]
            }
            "jobs" => is_history_wanted,
            "pods" => owner.traits().is_between_templates && (was_owner_deleted || self.went_with_its_node(object)),
            _ => false,
        }
    }

    /// Returns whether a pod ran on a Node that is gone, and that this undo selects.
    ///
    /// The Node `n1` was deleted, and with it a pod of a DaemonSet that is between two templates.
    /// An undo of `n1` brings that pod back with its template. An undo of the namespace does not.
    fn went_with_its_node(&self, pod: &StoredObject) -> bool {
        let Some(node_key) = pod.node_key() else { return false };
        self.cascade.selected.contains(&node_key[..]) && !self.survey.now.contains_key(&node_key)
    }

    /// Time has gone on for an object until it was deleted, so it comes back with that progress.
    fn of_deleted(&self, old: &StoredObject) -> Decision {
        let last = self.survey.last_version(old);
        if !self.is_named(old)
            && let Some(decision) = self.unless_named(old, last)
        {
            return decision;
        }

        let (object, mut note) = with_last_progress(old, last);
        let is_unfinished_job = old.name.is("jobs") && !last.traits().is_finished;
        if is_unfinished_job && last.json()["status"]["startTime"].is_string() {
            note = "it had not finished, so its pods start again";
        }
        DetailedAction::Restore.because(note).writing(self.with_present_owners(object))
    }

    /// Returns the decision for a deleted object that is too dangerous to come back unless the
    /// command names it. It might run a second time, or it is a volume whose disk is gone.
    ///
    /// The Job `payout` ran at the moment, and the history since has been compacted. It may have
    /// paid everybody before it was deleted.
    fn unless_named(&self, old: &StoredObject, last: &StoredObject) -> Option<Decision> {
        if old.name.is("persistentvolumes") && last.facts().is_reclaimed {
            let why = "its reclaim policy has deleted its disk: restore the disk, and then name this volume";
            return Some(DetailedAction::Blocked.because(why));
        }

        let would_run = is_any(&old.name, &["jobs", "pods"]) && !last.traits().is_finished;
        if !would_run {
            return None;
        }
        if !old.traits().hook_events.is_empty() {
            return Some(DetailedAction::Skip.because("it is a hook of Helm, and would run again"));
        }
        if self.has_owner_finished(old) {
            return Some(DetailedAction::Skip.because("its Job has finished"));
        }
        if old.name.is("jobs") && !self.is_end_known(old) {
            let why = "no history shows whether it has finished: name it, to run it again";
            return Some(DetailedAction::Blocked.because(why));
        }
        None
    }

    /// Returns whether an object's controller had finished in its last version.
    ///
    /// A pod of the Job `payout` ran at the moment. The Job was then completed by another pod, and
    /// the namespace was deleted. The first pod would pay everybody again.
    fn has_owner_finished(&self, old: &StoredObject) -> bool {
        let owner = old.controller().and_then(|controller| self.owner_then(controller));
        owner.is_some_and(|owner| self.survey.last_version(owner).traits().is_finished)
    }

    /// Returns whether the history has an object's deletion, and its last version can be read.
    ///
    /// The Job `payout` ran at the moment, and was deleted. If its last version is encrypted, that
    /// version may say that the Job has finished.
    fn is_end_known(&self, old: &StoredObject) -> bool {
        let history = &self.survey.history;
        let has_deletion = history.deletions.get(old.key()).is_some_and(|deletion| deletion.revision.is_some());
        let last = history.last_versions.get(old.key()).unwrap_or(old);
        has_deletion && last.is_readable()
    }

    /// Decides for an object that did not exist at the moment.
    ///
    /// A ConfigMap was created at 10:00. An undo to 09:00 keeps it, unless it has `--delete`.
    fn of_newer(&self, new: &StoredObject) -> Decision {
        if self.options.deletes {
            return DetailedAction::Delete.because(warning_of_deletion(new));
        }

        if self.survey.is_caught(new) {
            return of_caught(new);
        }
        if self.selection.has_release_of(&new.name) {
            let why = "Helm would take this newer record for the release: use helm rollback";
            return DetailedAction::Blocked.because(why);
        }
        DetailedAction::Keep.because("it is newer; --delete deletes it")
    }

    /// Says of each object that cannot be read which checks were not made.
    fn name_unmade_checks(&mut self) {
        for key in &self.cascade.selected {
            let is_written_or_kept = self.decisions.action(key).is_some_and(|action| action <= DetailedAction::Keep);
            if !is_written_or_kept {
                continue;
            }

            let versions = [self.survey.then.get(*key), self.survey.now.get(*key)];
            let unreadable = versions.into_iter().flatten().find(|object| !object.is_readable());
            let Some(note) = unreadable.and_then(unmade_checks) else { continue };

            self.decisions.add_note(key, &note);
            if self.cascade.presumed.contains(key) {
                self.decisions.add_note(key, "it is selected because it went in the same burst");
            }
        }
    }

    /// Gives a row to each object that the user may have meant, and that is not selected.
    fn name_unselected(&mut self) {
        for (key, name) in &self.cascade.left_out {
            let note = if self.survey.now.contains_key(*key) {
                "it is being deleted in the same burst: select it to cancel that"
            } else {
                "it was deleted in the same burst"
            };
            self.decisions.set(key, name, DetailedAction::Unselected.because(note));
        }

        for old in &self.cascade.doubted {
            let note = "it cannot be read, so nothing shows whether it is selected: undo it by name, or say --except";
            self.decisions.set(old.key(), &old.name, DetailedAction::Blocked.because(note));
        }
    }
}

/// Decides for the newest record of a release that Helm was uninstalling at the moment.
///
/// Helm marks the record at 10:00:00, and deletes the objects until 10:00:05. An undo to 10:00:02
/// would bring back half a release, so it advises `undo --release`, which takes an earlier moment.
fn of_uninstalling_record(old: &StoredObject, new: Option<&StoredObject>) -> Option<Decision> {
    let (release, _) = old.name.recorded_release()?;

    // Once that advice is followed, the record is as it was before the moment.
    let is_installed_again = new.is_some_and(|new| !is_uninstalled(new));
    if is_installed_again {
        return None;
    }

    let advice = format!("Helm was uninstalling its release at that moment: undo --release {release} first");
    Some(DetailedAction::Blocked.because(advice))
}

/// Returns what to know about an object that an undo deletes, past its kube-apiserver.
fn warning_of_deletion(object: &StoredObject) -> &'static str {
    if object.name.is("persistentvolumeclaims") {
        "its volume may be deleted with it"
    } else if object.facts().has_finalizers {
        "its finalizers do not run"
    } else if object.name.is("services") {
        "its addresses stay allocated for some minutes"
    } else {
        ""
    }
}

/// Returns the note for a value that cannot be read. `None`: it is no object of Kubernetes.
fn unmade_checks(object: &StoredObject) -> Option<String> {
    let name = &object.name;
    let state = match object.undecoded()? {
        Undecoded::Encrypted(_) => "it is encrypted",
        Undecoded::Damaged(_) | Undecoded::Cbor | Undecoded::Foreign if name.prefix.is_some() => "it cannot be decoded",
        Undecoded::Damaged(_) | Undecoded::Cbor | Undecoded::Foreign => return None,
    };

    let further = match CHECKS.iter().find(|(resource, _)| name.is(resource)) {
        Some((_, checks)) => *checks,
        None if is_custom(name) => ", nor whether its CRD has its version",
        None => "",
    };
    Some(format!("{state}, so its owners and finalizers are not checked{further}"))
}
