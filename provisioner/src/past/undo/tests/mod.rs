//! Plans of surveys that are written by hand, with one file for each rule. This one builds them.

mod cancelling;
mod cascade;
mod order;
mod progress;
mod rules;
mod unreadable;
mod working;

use serde_json::{Value, json};
use tenure_admin_api::v1::KeyChange;
use tenure_kube_data::{EncryptionKey, KeyLayout, ObjectSelection};

use super::actions::DetailedAction::{self, Blocked, Cancel, Delete, Keep, Overwrite, Restore, Skip, Unselected};
use super::actions::UndoOptions;
use super::order::{UndoOrder, UndoStage, order};
use super::plan::plan;
use super::planner::Decisions;
use super::stored::{StoredObject, StoredObjects};
use super::survey::UndoSurvey;
use super::survey::history::Deletion;

/// A path below `/registry/` or a whole key, and a value.
type Stored = (&'static str, Vec<u8>);

const NAMESPACE: &str = "namespaces/shop";
const CRD: &str = "apiextensions.k8s.io/customresourcedefinitions/widgets.example.com";
const WIDGET: &str = "example.com/widgets/shop/a";
const WEB: &str = "deployments/shop/web";
const DB: &str = "statefulsets/shop/db";
const CLAIM: &str = "persistentvolumeclaims/shop/data";
const VOLUME: &str = "persistentvolumes/disk";
const WHEN: &str = "2026-01-31T12:00:00Z";

const KINDS: [(&str, &str, &str); 10] = [
    ("services/specs/", "v1", "Service"),
    ("minions/", "v1", "Node"),
    ("pods/", "v1", "Pod"),
    ("jobs/", "batch/v1", "Job"),
    ("deployments/", "apps/v1", "Deployment"),
    ("statefulsets/", "apps/v1", "StatefulSet"),
    ("daemonsets/", "apps/v1", "DaemonSet"),
    ("resourceclaims/", "resource.k8s.io/v1", "ResourceClaim"),
    ("apiregistration.k8s.io/", "apiregistration.k8s.io/v1", "APIService"),
    ("example.com/", "example.com/v1", "Widget"),
];

fn kind_of(path: &str) -> (&'static str, &'static str) {
    KINDS
        .iter()
        .find(|(folder, ..)| path.starts_with(folder))
        .map_or(("v1", "Any"), |(_, version, kind)| (version, kind))
}

/// An object whose UID is its path, with these further fields.
fn object(path: &'static str, fields: Value) -> Stored {
    let (version, kind) = kind_of(path);
    let json = json!({ "apiVersion": version, "kind": kind, "metadata": { "uid": path } });
    with((path, json.to_string().into_bytes()), fields)
}

fn with((path, value): Stored, fields: Value) -> Stored {
    fn merge(json: &mut Value, fields: Value) {
        match fields {
            Value::Object(map) => map.into_iter().for_each(|(name, field)| merge(&mut json[name], field)),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => *json = fields,
        }
    }
    let mut json = serde_json::from_slice(&value).unwrap();
    merge(&mut json, fields);
    (path, json.to_string().into_bytes())
}

fn plain(path: &'static str) -> Stored {
    object(path, json!({}))
}

fn owned(path: &'static str, owner: &str) -> Stored {
    let owner = json!({ "uid": owner, "kind": kind_of(owner).1, "name": owner.rsplit('/').next(), "controller": true });
    object(path, json!({ "metadata": { "ownerReferences": [owner] } }))
}

fn marked(stored: Stored) -> Stored {
    with(stored, json!({ "metadata": { "deletionTimestamp": WHEN } }))
}

fn anew(stored: Stored) -> Stored {
    with(stored, json!({ "metadata": { "uid": "new" } }))
}

fn encrypted(path: &'static str, content: &str) -> Stored {
    (path, format!("k8s:enc:aesgcm:v1:one:{content}").into_bytes())
}

fn crd(version: &str) -> Stored {
    object(CRD, json!({ "spec": { "group": "example.com", "versions": [{ "name": version }] } }))
}

fn claim() -> Stored {
    object(CLAIM, json!({ "spec": { "volumeName": "disk" } }))
}

fn volume(claim_uid: &str, policy: &str) -> Stored {
    let claim = json!({ "uid": claim_uid, "namespace": "shop", "name": "data" });
    object(VOLUME, json!({ "spec": { "claimRef": claim, "persistentVolumeReclaimPolicy": policy } }))
}

/// A StatefulSet whose last pod is to run the template `b`, and the others `a`.
fn partitioned() -> Stored {
    let spec = json!({ "updateStrategy": { "rollingUpdate": { "partition": 1 } } });
    object(DB, json!({ "spec": spec, "status": { "currentRevision": "a", "updateRevision": "b" } }))
}

fn pod_of(workload: &str, path: &'static str, template: &str, is_ready: bool) -> Stored {
    let ready = json!({ "type": "Ready", "status": if is_ready { "True" } else { "False" } });
    let metadata = json!({ "labels": { "controller-revision-hash": template } });
    with(owned(path, workload), json!({ "metadata": metadata, "status": { "conditions": [ready] } }))
}

fn key_of(path: &str) -> Vec<u8> {
    if path.starts_with('/') { path.into() } else { format!("/registry/{path}").into_bytes() }
}

/// A survey, and the flags of a command. The moment is revision 10, and the present revision 90.
struct Case {
    survey: UndoSurvey,
    selection: ObjectSelection,
    options: UndoOptions,
}

impl Case {
    /// Selects the namespace `shop`, which exists then and now.
    fn new(then: &[Stored], now: &[Stored]) -> Self {
        let [then, now] = [then, now].map(|all| [&[plain(NAMESPACE)], all].concat());
        Self::exactly(&then, &now)
    }

    /// What is missing now was deleted in one second, in the order of `then`.
    fn exactly(then: &[Stored], now: &[Stored]) -> Self {
        let stored = |all: &[Stored]| -> StoredObjects {
            let stored = |(path, value): &Stored| {
                let version =
                    KeyChange { key: key_of(path), value: value.clone(), revision: 7, ..KeyChange::default() };
                (key_of(path), StoredObject::new(KeyLayout::default().name(&version.key), version))
            };
            all.iter().map(stored).collect()
        };
        let in_use = [(EncryptionKey::of(&encrypted("", "").1), 1)].into();
        let (encryptions, revision_then, revision) = ([("other".into(), in_use)].into(), 10, 90);
        let mut survey = UndoSurvey {
            then: stored(then),
            now: stored(now),
            encryptions,
            revision_then,
            revision,
            ..UndoSurvey::default()
        };
        for ((path, _), revision) in then.iter().zip(50..) {
            if survey.is_taken(&key_of(path)) {
                let name = survey.then[&key_of(path)].name.clone();
                survey.history.deletions.insert(
                    key_of(path),
                    Deletion { name, revision: Some(revision), seconds: 100, removed_seconds: None },
                );
            }
        }
        let mut selection = ObjectSelection::default();
        selection.namespaces.push("shop".into());
        Case { survey, selection, options: UndoOptions::default() }
    }

    fn naming(mut self, objects: &[&str]) -> Self {
        objects.iter().for_each(|text| self.selection.add(text));
        self
    }

    fn overwriting(mut self) -> Self {
        self.options.overwrites = true;
        self
    }

    /// Adds a version between the moment and the present.
    fn changed_to(mut self, (path, value): Stored) -> Self {
        let change = KeyChange { key: key_of(path), value, revision: 20, seconds: 100, ..KeyChange::default() };
        self.survey.history.add(self.survey.then.get(&key_of(path)), change);
        self
    }

    fn deletion(&mut self, path: &str) -> &mut Deletion {
        self.survey.history.deletions.get_mut(&key_of(path)).unwrap()
    }

    fn decisions(&self) -> Decisions {
        plan(&self.survey, &self.selection, self.options).unwrap()
    }

    fn refusal(&self) -> String {
        plan(&self.survey, &self.selection, self.options).err().unwrap().to_string()
    }

    fn order(&self) -> UndoOrder {
        order(&self.survey, &self.decisions())
    }

    fn stage(&self, path: &str) -> UndoStage {
        self.order()
            .stages
            .into_iter()
            .find(|(_, all)| all.iter().any(|(_, write)| write.key == key_of(path)))
            .unwrap()
            .0
    }

    fn written(&self, path: &str) -> Value {
        self.decisions().written[&key_of(path)].json()
    }

    /// Checks all rows of the plan.
    #[track_caller]
    fn has_rows(&self, wanted: &[(&str, DetailedAction)]) {
        let rows = self.decisions().objects.into_iter().map(|(key, planned)| (key, planned.action));
        let [rows, wanted] =
            [rows.collect::<Vec<_>>(), wanted.iter().map(|(path, action)| (key_of(path), *action)).collect()]
                .map(|rows| rows.into_iter().map(|(key, action)| (String::from_utf8(key).unwrap(), action)))
                .map(std::collections::BTreeMap::from_iter);
        assert_eq!(rows, wanted);
    }

    /// Checks one row, whose note must contain a text, or else be empty.
    #[track_caller]
    fn has_row(&self, path: &str, action: DetailedAction, note: &str) {
        let row = self.decisions().objects.remove(&key_of(path));
        let is_right = row.as_ref().is_some_and(|row| {
            row.action == action && row.note.contains(note) && row.note.is_empty() == note.is_empty()
        });
        assert!(is_right, "{path}: {row:?}");
    }
}
