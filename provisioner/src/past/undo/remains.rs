//! What will not be as it was although all is written: disks that are gone, and pods that their
//! controller does not replace. Each gets a blocked row, so that the undo does not count as whole.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde_json::Value;
use tenure_kube_data::ObjectName;

use super::actions::DetailedAction;
use super::planner::Planner;
use super::stored::{StoredObject, StoredObjects, is_any};

const TEMPLATE_LABEL: &str = "controller-revision-hash";

/// Returns the ReplicaSets and pods by the UID of their controller.
pub(super) fn by_controller(all: &StoredObjects) -> HashMap<&str, Vec<&StoredObject>> {
    let mut controlled = HashMap::<_, Vec<_>>::new();
    let members = all.values().filter(|object| is_any(&object.name, &["replicasets", "pods"]));
    for object in members.filter(|object| !object.is_terminating()) {
        if let Some(controller) = object.controller() {
            controlled.entry(&controller.uid[..]).or_default().push(object);
        }
    }
    controlled
}

/// Looks a workload up in the result of [`by_controller`].
pub(super) fn controlled_by<'a, 'b>(
    all: &'b HashMap<&str, Vec<&'a StoredObject>>,
    workload: &StoredObject,
) -> &'b [&'a StoredObject] {
    all.get(&workload.facts().uid[..]).map_or(&[], Vec::as_slice)
}

impl Planner<'_> {
    pub(super) fn name_lost_volumes(&mut self) {
        let survey = self.survey;
        for old in self.cascade.selected.iter().filter_map(|key| survey.then.get(*key)) {
            let claim = self.decisions.written.get(old.key()).unwrap_or(old);
            let Some(key) = claim.volume_key() else { continue };
            let action = self.decisions.action(old.key());
            let volume = self.afterwards(&key);
            let uid = claim.facts().uid.clone();
            let name = claim.facts().volume.clone();

            if action == Some(DetailedAction::Skip) && self.decisions.action(&key) == Some(DetailedAction::Blocked) {
                if let Some(volume) = survey.then.get(&key) {
                    self.decisions.set(&key, &volume.name, DetailedAction::Skip.because("its claim is skipped"));
                }
                continue;
            }
            if action != Some(DetailedAction::Restore) {
                continue;
            }

            let lost = "the claim will be Lost, and must be deleted to get an empty volume";
            let trouble = match volume {
                None => format!("is gone: {lost}"),
                Some(volume) if ![&uid[..], ""].contains(&&volume.facts().claim_uid[..]) => {
                    format!("has another claim: {lost}")
                }
                Some(volume)
                    if volume.is_terminating() || (volume.facts().is_reclaimed && survey.now.contains_key(&key)) =>
                {
                    "is being reclaimed, so its data may be gone: repeat this to see whether it has stayed".to_string()
                }
                Some(_) => continue,
            };
            self.decisions.add_note(old.key(), &format!("its volume {name} {trouble}"));

            let is_unnamed = self.decisions.action(&key) != Some(DetailedAction::Blocked);
            let was_lost =
                old.volume_key().is_some() && !survey.then.contains_key(&key) && !survey.now.contains_key(&key);
            if is_unnamed && !was_lost {
                let volume = ObjectName {
                    prefix: old.name.prefix.clone(),
                    namespace: String::new(),
                    resource: "persistentvolumes".into(),
                    name,
                };
                let note = format!("it was the volume of {}, and {trouble}", old.name);
                self.decisions.set(&key, &volume, DetailedAction::Blocked.because(note));
            }
        }
    }

    /// A controller leads the pods of a workload to its template, and to no other.
    pub(super) fn name_unreplaced_templates(&mut self) {
        let survey = self.survey;
        let then = by_controller(&survey.then);
        let now = by_controller(&survey.now);

        let selected = || self.cascade.selected.iter().filter_map(|key| survey.then.get(*key));
        let lost_pods = selected().filter(|old| old.name.is("pods") && survey.is_taken(old.key()));
        let bereft = lost_pods.filter_map(|pod| self.owner_then(pod.controller()?));
        let bereft = bereft.filter(|workload| workload.traits().is_between_templates);

        let mut workloads = BTreeMap::new();
        if self.options.overwrites {
            workloads.extend(selected().map(|workload| (workload.key(), workload)));
        }
        workloads.extend(bereft.map(|workload| (workload.key(), workload)));

        for old in workloads.into_values().filter(|old| !self.cascade.is_excepted(old)) {
            let Some(new) = survey.now.get(old.key()) else { continue };
            let former = controlled_by(&then, old);
            let present = controlled_by(&now, new);

            let strays = match &old.name.resource[..] {
                "deployments" if old.traits().is_between_templates => stray_replica_sets(old, former, present),
                "statefulsets" | "daemonsets" => stray_pods(old, former, present),
                _ => continue,
            };

            for (stray, remedy) in strays {
                if !self.cascade.is_excepted(stray)
                    && !self.decisions.action(stray.key()).is_some_and(DetailedAction::puts)
                {
                    let note = format!("{} will not go back to the template that ran here: {remedy}", old.name);
                    self.decisions.set(stray.key(), &stray.name, DetailedAction::Blocked.because(note));
                }
            }
        }
    }
}

/// Objects that will run another template than at the moment, each with what mends that.
type Strays<'a> = Vec<(&'a StoredObject, &'static str)>;

const DELETE_POD: &str = "delete this pod with kubectl once the rest is written";
const ROLL_BACK: &str = "resume its rollout, go to that template with kubectl rollout undo --to-revision, and then \
                         repeat this with --overwrite";

/// A rollout that is paused or stuck again leaves the pods that have started meanwhile.
fn stray_replica_sets<'a>(
    deployment: &StoredObject,
    former: &[&StoredObject],
    present: &[&'a StoredObject],
) -> Strays<'a> {
    let has = |set: &StoredObject, field: &str| set.json().pointer(field).is_some_and(|count| *count != 0);
    let is_paused = deployment.json()["spec"]["paused"] == true;
    let is_stray = |set: &&&StoredObject| {
        let ran_then = former.iter().any(|old| old.key() == set.key() && has(old, "/spec/replicas"));
        !ran_then && has(set, "/spec/replicas") && (is_paused || has(set, "/status/readyReplicas"))
    };
    present.iter().filter(is_stray).map(|set| (*set, ROLL_BACK)).collect()
}

/// Compares the pods of a StatefulSet by their names, and those of a DaemonSet by their Nodes.
fn stray_pods<'a>(set: &StoredObject, former: &[&'a StoredObject], present: &[&'a StoredObject]) -> Strays<'a> {
    let json = set.json();
    let is_stateful = set.name.is("statefulsets");
    let strategy = &json["spec"]["updateStrategy"];
    let newest = &json["status"]["updateRevision"];

    let place = |pod: &'a StoredObject| if is_stateful { &pod.name.name } else { &pod.traits().node };
    let is_below_partition = |pod: &StoredObject| {
        let ordinal = pod.name.name.rsplit('-').next().and_then(|ordinal| ordinal.parse::<u64>().ok());
        ordinal.zip(strategy["rollingUpdate"]["partition"].as_u64()).is_some_and(|(at, first)| at < first)
    };
    // Whether a new pod in its place gets the template that this one had.
    let is_reproduced = |old: &StoredObject| {
        !set.traits().is_between_templates || is_below_partition(old) || *newest == old.label(TEMPLATE_LABEL)
    };

    let templates: HashSet<_> = former.iter().map(|old| old.label(TEMPLATE_LABEL)).collect();
    let mut former: HashMap<_, _> = former.iter().map(|old| (place(old), *old)).collect();
    let mut strays = Strays::new();
    for pod in present {
        let old = former.remove(place(pod));
        let template = pod.label(TEMPLATE_LABEL);
        let is_new = *newest != template && !templates.contains(template);
        let is_ready = is_ready(&pod.json());
        // Such a StatefulSet waits for a pod to be ready before it replaces that very pod.
        let is_waited_for = is_stateful && is_new && !is_ready && json["spec"]["podManagementPolicy"] != "Parallel";
        let is_held = is_waited_for || is_below_partition(pod) || strategy["type"] == "OnDelete";

        match old {
            Some(old) if old.label(TEMPLATE_LABEL) == template => {}
            Some(old) if !is_reproduced(old) => {
                if is_held || is_new || !is_ready {
                    strays.push((*pod, ROLL_BACK));
                }
            }
            Some(_) if is_held => strays.push((*pod, DELETE_POD)),
            None if is_waited_for => strays.push((*pod, DELETE_POD)),
            Some(_) | None => {}
        }
    }

    if is_stateful {
        let missing = former.into_values().filter(|old| !is_reproduced(old));
        strays.extend(missing.map(|old| (old, ROLL_BACK)));
    }
    strays
}

fn is_ready(pod: &Value) -> bool {
    let Some(conditions) = pod["status"]["conditions"].as_array() else { return false };
    conditions.iter().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}
