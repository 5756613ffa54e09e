//! A paused or stuck rollout leads to no template, so only the sizes of its ReplicaSets say what
//! runs. They go back with their Deployment.

use serde_json::{Value, json};
use tenure_kube_data::{set_field, with_progress};

use super::actions::DetailedAction;
use super::planner::{Planner, Rollout};
use super::remains::{by_controller, controlled_by};
use super::stored::{StoredObject, StoredObjects};

/// The size of the Deployment for which a ReplicaSet was scaled. With another, it is scaled anew.
const SCALED_FOR: [&str; 2] = ["deployment.kubernetes.io/desired-replicas", "deployment.kubernetes.io/max-replicas"];

fn count(set: &Value, field: &str) -> u64 {
    set.pointer(field).and_then(Value::as_u64).unwrap_or(0)
}

impl Rollout {
    /// Returns those of the `present` ReplicaSets that have another size, each with its fields as
    /// they should be. A rollout that is no longer stuck is left to its controller.
    pub(super) fn resized<'a>(&self, present: &'a StoredObjects) -> Vec<(&'a StoredObject, Value)> {
        let stuck = self.stuck.as_ref().and_then(|key| present.get(key));
        if stuck.is_some_and(|set| count(&set.json(), "/status/readyReplicas") > 0) {
            return Vec::new();
        }

        let resized = |(key, former): &(Vec<u8>, Option<Value>)| {
            let set = present.get(key)?;
            Some((set, with_former_size(set, former.as_ref())?))
        };
        self.sets.iter().filter_map(resized).collect()
    }
}

/// Returns the fields of a ReplicaSet with the size of the moment. `None`: it has that size.
fn with_former_size(set: &StoredObject, former: Option<&Value>) -> Option<Value> {
    let before = set.json();
    let mut after = set.json();

    let replicas = former.map_or(0, |former| count(former, "/spec/replicas"));
    set_field(&mut after, "/spec/replicas", Some(json!(replicas)));
    if let Some(former) = former
        && let Some(Value::Object(all)) = after.pointer_mut("/metadata/annotations")
    {
        let annotation = |name: &str| Some((name.into(), former["metadata"]["annotations"].get(name)?.clone()));
        all.extend(SCALED_FOR.into_iter().filter_map(annotation));
    }

    if after == before { None } else { Some(with_progress(&set.name, &after, &before)) }
}

impl Planner<'_> {
    pub(super) fn resize_rollouts(&mut self) {
        let survey = self.survey;
        let then = by_controller(&survey.then);
        let now = by_controller(&survey.now);

        for old in self.cascade.selected.iter().filter_map(|key| survey.then.get(*key)) {
            let action = self.decisions.action(old.key());
            let goes_back = self.options.overwrites && action.is_none_or(DetailedAction::puts);
            if !goes_back || !old.name.is("deployments") || !old.traits().is_between_templates {
                continue;
            }

            let former = controlled_by(&then, old);
            let present = controlled_by(&now, old);
            let running: Vec<_> = former.iter().filter(|set| count(&set.json(), "/spec/replicas") > 0).collect();
            let is_paused = old.json()["spec"]["paused"] == true;
            let newest = running.iter().max_by_key(|set| revision(set));
            let stuck = newest.filter(|set| !is_paused && count(&set.json(), "/status/readyReplicas") == 0);
            if (!is_paused && stuck.is_none()) || running.iter().any(|set| self.afterwards(set.key()).is_none()) {
                continue;
            }

            let former_of =
                |set: &StoredObject| running.iter().find(|old| old.key() == set.key()).map(|old| old.json());
            let free = present.iter().filter(|set| !self.cascade.is_excepted(set));
            let mut sets: Vec<_> = free.map(|set| (set.key().to_vec(), former_of(set))).collect();
            let stuck = stuck.map(|set| set.key().to_vec());
            sets.sort_by_key(|(key, former)| (former.is_some(), stuck.as_ref() == Some(key)));
            let rollout = Rollout { sets, stuck };

            let resized = rollout.resized(&survey.now);
            for (set, json) in &resized {
                if self.decisions.action(set.key()).is_none_or(|action| action > DetailedAction::Delete) {
                    let note = format!("it is scaled to {}, as its rollout was", json["spec"]["replicas"]);
                    self.decisions.set(set.key(), &set.name, DetailedAction::Overwrite.because(note));
                }
            }

            if action.is_some() || !resized.is_empty() {
                self.decisions.rollouts.push(rollout);
            }
        }
    }
}

/// Returns the place of a ReplicaSet's template in the history of its Deployment.
fn revision(set: &StoredObject) -> Option<u64> {
    set.json()["metadata"]["annotations"]["deployment.kubernetes.io/revision"].as_str()?.parse().ok()
}
