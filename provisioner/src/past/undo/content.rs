//! What is written over an object that exists. It keeps its identity and its progress.

use serde_json::{Value, json};
use tenure_kube_data::{can_take_content, has_other_content, set_field, with_progress, without_deletion};

use super::actions::DetailedAction::{Blocked, Cancel, Keep, Overwrite, Skip};
use super::planner::{Decision, PROGRESSING, Planner};
use super::release::{is_newest_record, is_uninstalled};
use super::stored::{OWNERS, StoredObject, is_any, is_container, is_custom};

const CANCELLED: &str = "it waits for its finalizers: its deletion is called off, but not what they have done";
const CHANGED: &str = "it has changed since; --overwrite replaces it";
const MADE_ANEW: &str = "it was made anew with other content: --overwrite gives it the former, and --except keeps it";
const IRREPLACEABLE: &str = "it was made or bound anew, and others may depend on that: --except keeps it; to replace \
                             it, save its data and delete it with kubectl first";

pub(super) fn owner_references(object: &Value) -> Vec<Value> {
    object.pointer(OWNERS).and_then(Value::as_array).cloned().unwrap_or_default()
}

pub(super) fn set_owner_references(object: &mut Value, references: Vec<Value>) {
    let value = if references.is_empty() { None } else { Some(references.into()) };
    set_field(object, OWNERS, value);
}

/// Adds those of these references whose owners the object does not name yet. Only one owner can be
/// its controller.
pub(super) fn add_owner_references(object: &mut Value, more: impl IntoIterator<Item = Value>) {
    let mut references = owner_references(object);
    for reference in more {
        let is_rival = |known: &Value| known["controller"] == true && reference["controller"] == true;
        if !references.iter().any(|known| known["uid"] == reference["uid"] || is_rival(known)) {
            references.push(reference);
        }
    }
    set_owner_references(object, references);
}

/// Decides for an object that is newer than the moment, and goes with its Namespace or its CRD.
pub(super) fn of_caught(new: &StoredObject) -> Decision {
    let mut json = new.json();
    set_field(&mut json, "/metadata/deletionTimestamp", None);
    set_field(&mut json, "/metadata/deletionGracePeriodSeconds", None);
    if let Some(Value::Array(finalizers)) = json.pointer_mut("/metadata/finalizers") {
        finalizers.retain(|finalizer| finalizer != "foregroundDeletion" && finalizer != "orphan");
    }

    match new.with_json(&json) {
        Some(saved) if !new.name.is("pods") => Cancel.because(CANCELLED).writing(saved),
        Some(_) | None => {
            Blocked.because("it is newer, and may go with its namespace or CRD: to save it, take a later moment")
        }
    }
}

impl Planner<'_> {
    /// Decides for an object whose value differs from that of the moment.
    pub(super) fn of_changed(&self, old: &StoredObject, new: &StoredObject) -> Option<Decision> {
        let name = &old.name;
        if name.prefix.is_none() {
            let refusal = if self.options.overwrites { None } else { Some(Keep.because(CHANGED)) };
            return Some(self.replace_whole(old, refusal));
        }

        let is_anew = !old.is_same_object(new);
        if new.is_terminating() && is_anew {
            let advice = "a newer one of its name is being deleted: to save that one, take a later moment; otherwise \
                          repeat this when it is gone";
            return Some(Blocked.because(advice));
        }
        if new.is_terminating() && name.is("pods") {
            let advice = "its containers are being stopped, which is final: repeat this when it is gone";
            return Some(Blocked.because(advice));
        }
        if !is_anew && self.is_uninstalled_since(old, new) {
            return Some(Overwrite.because("Helm has marked its release as uninstalled").writing(old.clone()));
        }
        if !self.is_named(old) && is_anew && !old.traits().hook_events.is_empty() {
            return Some(Skip.because("it is a hook that Helm has run again"));
        }

        let unmarked = self.survey.last_version(old);
        let (Some(former), Some(present)) = (old.whole_json(), new.whole_json()) else {
            return Some(self.of_opaque(old, new));
        };
        let standing =
            if new.is_terminating() { without_deletion(name, &present, &unmarked.json()) } else { present.clone() };
        let merged = with_progress(name, &self.with_present_owners(old.clone()).json(), &standing);
        let mut relinked = standing;
        add_owner_references(&mut relinked, self.lost_references(old));
        let differs = has_other_content(&merged, &relinked) || old.has_other_unknown_fields(new);

        let is_rebound = name.is("persistentvolumes")
            && [old, new].iter().all(|volume| !volume.facts().claim_uid.is_empty())
            && old.facts().claim_uid != new.facts().claim_uid;
        // The pods of a workload that was made anew run its own template, whatever it is given.
        let is_other = is_anew && (!can_take_content(name, &former, &present) || old.traits().is_between_templates);
        // Kubernetes makes this one as soon as the deletion of its namespace is cancelled.
        let is_placeholder = name.is("serviceaccounts")
            && name.name == "default"
            && new.version.revision == new.version.create_revision
            && self.survey.is_in_emptied(name);
        let may_overwrite = self.options.overwrites || is_placeholder;

        if is_other || (is_rebound && differs && self.options.overwrites) {
            return Some(Blocked.because(IRREPLACEABLE));
        }
        if is_anew && differs && !may_overwrite {
            return Some(Blocked.because(MADE_ANEW));
        }

        let overwrites = differs && may_overwrite;
        let verdict = match (new.is_terminating(), overwrites) {
            (true, _) => Cancel.because(CANCELLED),
            (false, true) if is_anew => Overwrite.because("it was made anew, and keeps its new UID"),
            (false, true) if merged["spec"] == former["spec"] => Overwrite.because(""),
            (false, true) => Overwrite.because("it keeps what may only grow or be set once"),
            (false, false) if relinked != present => Overwrite.because("it only gets its owner back"),
            (false, false) if differs => return Some(Keep.because(CHANGED)),
            (false, false) if self.options.overwrites && merged["spec"] != former["spec"] => {
                return Some(Keep.because("only what may only grow or be set once has changed"));
            }
            (false, false) => return None,
        };

        let written = if overwrites { old.with_json(&merged) } else { new.with_json(&relinked) };
        Some(written.map_or_else(|| self.of_opaque(old, new), |written| verdict.writing(written)))
    }

    /// Decides for an object that cannot be edited, because it is encrypted or of an unknown kind.
    /// Only a whole earlier version can take its place.
    fn of_opaque(&self, old: &StoredObject, new: &StoredObject) -> Decision {
        if new.is_terminating() {
            return Cancel.because(CANCELLED).writing(self.survey.last_version(old).clone());
        }

        let name = &old.name;
        let overwrites = self.options.overwrites;
        let has_status = !is_any(name, &["configmaps", "secrets"]);
        // Waiting destroys what these hold.
        let holds_data =
            is_container(name) || is_custom(name) || is_any(name, &["persistentvolumeclaims", "persistentvolumes"]);
        let is_forced = overwrites && self.is_named(old);

        let is_anew = !old.is_same_object(new);
        let refusal = if is_anew && has_status {
            Some(Blocked.because(IRREPLACEABLE))
        } else if is_anew && !overwrites {
            Some(Blocked.because(MADE_ANEW))
        } else if is_anew {
            None
        } else if holds_data && !new.is_readable() && !is_forced {
            let advice = "it cannot be read and has changed, so it may be terminating: if it is, name it with \
                          --overwrite at once; otherwise say --except";
            Some(Blocked.because(advice))
        } else if !overwrites {
            Some(Keep.because(CHANGED))
        } else if is_any(name, &PROGRESSING) && !is_forced {
            Some(Blocked.because("it cannot be edited, so its progress would go back too: name it if that is wanted"))
        } else {
            None
        };
        self.replace_whole(old, refusal)
    }

    fn replace_whole(&self, old: &StoredObject, refusal: Option<Decision>) -> Decision {
        let has_status = old.name.prefix.is_some() && !is_any(&old.name, &["configmaps", "secrets"]);
        let note = if has_status { "it cannot be edited, so its status goes back too" } else { "" };
        refusal.unwrap_or_else(|| Overwrite.because(note).writing(old.clone()))
    }

    /// Returns whether a record is all that `helm uninstall --keep-history` has left of a release.
    fn is_uninstalled_since(&self, old: &StoredObject, new: &StoredObject) -> bool {
        let is_marked = if new.is_readable() { is_uninstalled(new) } else { self.selection.has_release_of(&old.name) };
        is_marked && is_newest_record(new, &self.survey.now)
    }

    /// Returns an object's references to those of its owners that were deleted, and that are back
    /// or selected.
    fn lost_references(&self, old: &StoredObject) -> Vec<Value> {
        let is_back = |owner: &&StoredObject| match self.survey.now.get(owner.key()) {
            Some(new) => new.is_same_object(owner),
            None => self.cascade.selected.contains(owner.key()) && !self.cascade.is_excepted(owner),
        };

        let mut references = owner_references(&old.json());
        references.retain(|reference| {
            let owner = reference["uid"].as_str().and_then(|uid| self.uids_then.get(uid));
            owner.is_some_and(|owner| self.survey.is_taken(owner.key()) && is_back(owner))
        });
        references
    }

    /// Lets an object name the successors of those of its owners that were made anew.
    pub(super) fn with_present_owners(&self, object: StoredObject) -> StoredObject {
        if !object.facts().owners.iter().any(|owner| self.successor_of(&owner.uid).is_some()) {
            return object;
        }

        let mut json = object.json();
        let mut references = owner_references(&json);
        for reference in &mut references {
            if let Some(uid) = reference["uid"].as_str().and_then(|uid| self.successor_of(uid)) {
                set_field(reference, "/uid", Some(json!(uid)));
            }
        }
        set_owner_references(&mut json, references);
        object.with_json(&json).unwrap_or(object)
    }

    /// Returns the UID of the object that was made anew in place of an owner of the moment.
    fn successor_of(&self, uid: &str) -> Option<&str> {
        let owner = self.uids_then.get(uid)?;
        if owner.traits().is_between_templates {
            return None;
        }

        let new = self.survey.now.get(owner.key())?;
        if new.is_readable() && new.facts().uid != uid { Some(&new.facts().uid) } else { None }
    }
}
