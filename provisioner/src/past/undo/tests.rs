//! Plans of surveys that are written by hand.

use serde_json::{Value, json};
use tenure_admin_api::v1::KeyChange;
use tenure_kube_data::{KeyLayout, ObjectSelection};

use super::order::{UndoStage, stages};
use super::plan::{UndoAction, UndoOptions, plan};
use super::survey::{UndoSurvey, described};

type Stored = (&'static str, Vec<u8>);

const NAMESPACE: &str = "namespaces/shop";
const CRD: &str = "apiextensions.k8s.io/customresourcedefinitions/widgets.example.com";
const WHEN: &str = "2026-01-31T12:00:00Z";

/// An object whose UID is its path, with these further fields.
fn object(path: &'static str, mut fields: Value) -> Stored {
    let kind = if path.starts_with("services") { "Service" } else { "Any" };
    (fields["kind"], fields["metadata"]["uid"]) = (json!(kind), json!(path));
    fields["apiVersion"] = json!(if path.starts_with("example.com") { "example.com/v1" } else { "v1" });
    (path, fields.to_string().into_bytes())
}

fn plain(path: &'static str) -> Stored {
    object(path, json!({}))
}

fn owned(path: &'static str, owner: &str) -> Stored {
    let owner = json!({ "uid": owner, "kind": "Deployment", "name": owner.rsplit('/').next(), "controller": true });
    object(path, json!({ "metadata": { "ownerReferences": [owner] } }))
}

fn terminating(path: &'static str) -> Stored {
    object(path, json!({ "metadata": { "deletionTimestamp": WHEN } }))
}

fn crd(version: &str) -> Stored {
    object(CRD, json!({ "spec": { "group": "example.com", "versions": [{ "name": version }] } }))
}

fn shop() -> ObjectSelection {
    let mut selection = ObjectSelection::default();
    selection.namespaces.push("shop".into());
    selection
}

fn survey(selection: &ObjectSelection, then: &[Stored], now: &[Stored]) -> UndoSurvey {
    let of = |all: &[Stored]| {
        let version = |(path, value): &Stored| {
            let key = format!("/registry/{path}").into_bytes();
            (key.clone(), KeyChange { key, value: value.clone(), revision: 7, ..KeyChange::default() })
        };
        described(all.iter().map(version).collect(), &KeyLayout::default(), selection)
    };
    let in_use = ["aesgcm:v1:one", "kms:v2:a"].map(|key| Some(key.to_string()));
    UndoSurvey { then: of(then), now: of(now), encryptions: [("other".into(), in_use.into())].into(), revision: 9 }
}

/// Returns the action and the note for one object.
fn verdict(survey: &UndoSurvey, path: &str, options: UndoOptions) -> (UndoAction, String) {
    let planned = plan(survey, &shop(), options).unwrap().remove(format!("/registry/{path}").as_bytes()).unwrap();
    (planned.action, planned.note)
}

fn workload() -> Vec<Stored> {
    vec![
        plain(NAMESPACE),
        owned("endpointslices/shop/web", "services/specs/shop/web"),
        owned("pods/shop/web-1-a", "replicasets/shop/web-1"),
        owned("replicasets/shop/web-1", "deployments/shop/web"),
        plain("deployments/shop/web"),
        object("services/specs/shop/web", json!({ "spec": { "clusterIP": "10.0.0.7" } })),
        plain("services/endpoints/shop/web"),
        ("secrets/shop/key", b"k8s:enc:aesgcm:v1:one:x".into()),
        plain("serviceaccounts/shop/default"),
    ]
}

#[test]
fn owners_come_first_and_the_namespace_last() {
    let survey = survey(&shop(), &workload(), &[]);
    let stages = stages(&survey, &plan(&survey, &shop(), UndoOptions::default()).unwrap());
    let order: Vec<Vec<&str>> =
        stages.values().map(|all| all.iter().map(|(of, _)| &of.resource[..]).collect()).collect();
    let first = ["serviceaccounts", "endpoints", "services", "deployments"];
    assert_eq!(order, [&first[..], &["replicasets", "secrets"], &["pods"], &["endpointslices"], &["namespaces"]]);
    let guards = stages[&UndoStage::Objects(0)][2].1.guards.iter();
    let guards: Vec<_> = guards.map(|of| (str::from_utf8(&of.key).unwrap(), of.revision)).collect();
    assert_eq!(
        guards,
        [
            ("/registry/services/specs/shop/web", 0),
            ("/registry/ipaddresses/10.0.0.7", 0),
            ("/registry/namespaces/shop", 0)
        ]
    );
}

#[test]
fn in_a_live_namespace_controllers_make_their_objects() {
    let survey = survey(&shop(), &workload(), &[plain(NAMESPACE)]);
    for (path, wanted) in [("deployments/shop/web", UndoAction::Restore), ("pods/shop/web-1-a", UndoAction::Skip)] {
        assert_eq!(verdict(&survey, path, UndoOptions::default()).0, wanted, "{path}");
    }
}

#[test]
fn what_exists_is_changed_only_on_request() {
    let (changed, new) = ("configmaps/shop/changed", "configmaps/shop/new");
    let now = [plain(NAMESPACE), object(changed, json!({ "data": 1 })), plain(new)];
    let survey = survey(&shop(), &[plain(NAMESPACE), plain(changed)], &now);
    let all = UndoOptions { overwrites: true, deletes: true, ..UndoOptions::default() };
    let actions = |options| [changed, new].map(|path| verdict(&survey, path, options).0);
    assert_eq!(actions(UndoOptions::default()), [UndoAction::Keep; 2]);
    assert_eq!(actions(all), [UndoAction::Overwrite, UndoAction::Delete]);
    let stages = stages(&survey, &plan(&survey, &shop(), all).unwrap());
    assert!(
        stages.values().flatten().all(|(_, write)| write.guards[0].key == write.key && write.guards[0].revision == 7)
    );
}

#[test]
fn obstacles_are_named() {
    use UndoAction::{Blocked, Restore, Skip};
    let service = |path, port| object(path, json!({ "spec": { "ports": [{ "nodePort": port }] } }));
    let claim = object("persistentvolumeclaims/shop/data", json!({ "spec": { "volumeName": "disk" } }));
    let volume = |uid: &str| object("persistentvolumes/disk", json!({ "spec": { "claimRef": { "uid": uid } } }));
    let (widget, web) = (plain("example.com/widgets/shop/a"), service("services/specs/shop/web", 30_001));
    let (slice, other) = (owned("endpointslices/shop/web", web.0), service("services/specs/cafe/menu", 30_001));
    let child = owned("configmaps/shop/child", "deployments/shop/web");
    for (then, now, action, note) in [
        (vec![plain("configmaps/shop/a")], vec![terminating(NAMESPACE)], Blocked, "namespace is still terminating"),
        (vec![crd("v1"), widget.clone()], vec![], Blocked, "undo crd/widgets.example.com first"),
        (vec![crd("v1"), widget.clone()], vec![crd("v2")], Blocked, "no version example.com/v1"),
        (vec![crd("v1"), widget], vec![crd("v1")], Restore, ""),
        (vec![web.clone()], vec![other.clone()], Blocked, "node port 30001 belongs to services/menu in cafe"),
        (vec![web, slice], vec![other], Blocked, "the garbage collector would delete it"),
        (vec![claim.clone()], vec![], Restore, "its volume disk is gone"),
        (vec![claim.clone()], vec![volume("other")], Restore, "its volume disk has another claim"),
        (vec![claim.clone()], vec![volume(claim.0)], Restore, ""),
        (vec![terminating("configmaps/shop/a")], vec![], Skip, "--to 2026-01-31T11:59:59Z has it"),
        (vec![terminating("deployments/shop/web"), child.clone()], vec![], Skip, "its owner is skipped"),
        (vec![("deployments/shop/web", b"k8s:enc:kms:v2:a:".into()), child], vec![], Restore, ""),
    ] {
        let path = then[then.len() - 1].0;
        let got =
            verdict(&survey(&shop(), &[vec![plain(NAMESPACE)], then].concat(), &now), path, UndoOptions::default());
        assert!(got.0 == action && got.1.contains(note) && got.1.is_empty() == note.is_empty(), "{path}: {got:?}");
    }
}

#[test]
fn a_secret_whose_key_is_no_longer_in_use_is_blocked() {
    let mut survey = survey(&shop(), &workload(), &[]);
    let allowed = UndoOptions { allows_unreadable_values: true, ..UndoOptions::default() };
    for (in_use, options, wanted) in [
        ("aesgcm:v1:one", UndoOptions::default(), UndoAction::Restore),
        ("aesgcm:v1:two", UndoOptions::default(), UndoAction::Blocked),
        ("", UndoOptions::default(), UndoAction::Blocked),
        ("aesgcm:v1:two", allowed, UndoAction::Restore),
    ] {
        survey.encryptions = Some(in_use)
            .filter(|key| !key.is_empty())
            .map(|key| ("secrets".into(), [Some(key.into())].into()))
            .into_iter()
            .collect();
        assert_eq!(verdict(&survey, "secrets/shop/key", options).0, wanted);
    }
}

#[test]
fn a_moment_within_the_deletion_is_refused() {
    let refusal = plan(&survey(&shop(), &[terminating(NAMESPACE)], &[]), &shop(), UndoOptions::default()).unwrap_err();
    assert!(refusal.to_string().contains("take --to 2026-01-31T11:59:59Z"), "{refusal}");
}

#[test]
fn a_name_that_is_missing_or_terminating_is_refused() {
    let then = [plain(NAMESPACE), plain("configmaps/shop/a"), terminating("persistentvolumeclaims/shop/data")];
    for (text, says) in [("cm/b", "cm/b did not exist"), ("secrts", "secrts did not exist"), ("pvc/data", "take --to")]
    {
        let mut selection = shop();
        ["cm/a", text].into_iter().for_each(|text| selection.add(text));
        let refusal = plan(&survey(&selection, &then, &then[..1]), &selection, UndoOptions::default()).unwrap_err();
        assert!(refusal.to_string().contains(says), "{refusal}");
    }
}

#[test]
fn what_was_made_anew_keeps_its_volume_and_its_dependents() {
    let overwrite = UndoOptions { overwrites: true, ..UndoOptions::default() };
    for (path, wanted) in [
        ("persistentvolumeclaims/shop/data", UndoAction::Blocked),
        ("deployments/shop/web", UndoAction::Blocked),
        ("configmaps/shop/settings", UndoAction::Overwrite),
    ] {
        let survey = survey(&shop(), &[plain(NAMESPACE), plain(path)], &[plain(NAMESPACE), (path, plain("another").1)]);
        assert_eq!(verdict(&survey, path, overwrite).0, wanted, "{path}");
    }
}

#[test]
fn an_encrypted_namespace_that_has_changed_may_be_terminating() {
    let [then, now] = [b"k8s:enc:kms:v2:a:1", b"k8s:enc:kms:v2:a:2"].map(|value| [(NAMESPACE, value.to_vec())]);
    assert_eq!(verdict(&survey(&shop(), &then, &now), NAMESPACE, UndoOptions::default()).0, UndoAction::Blocked);
}

#[test]
fn an_object_follows_whatever_it_would_be_deleted_without() {
    let account = owned("serviceaccounts/shop/a", "deployments/shop/web");
    let token = json!({ "metadata": { "annotations": { "kubernetes.io/service-account.uid": account.0 } } });
    let copy = json!({ "metadata": { "ownerReferences": [{ "kind": "Secret", "name": "key", "uid": "unseen" }] } });
    let more = [
        account,
        object("secrets/shop/token", token),
        object("configmaps/shop/copy", copy),
        owned("roles/shop/a", NAMESPACE),
    ];
    let survey = survey(&shop(), &[workload(), more.to_vec()].concat(), &[]);
    let stages = stages(&survey, &plan(&survey, &shop(), UndoOptions::default()).unwrap());
    let stage = |path: &str| {
        stages.iter().find(|(_, all)| all.iter().any(|(_, of)| of.key.ends_with(path.as_bytes()))).unwrap().0
    };
    for (first, then) in [(more[0].0, more[1].0), ("secrets/shop/key", more[2].0), (NAMESPACE, more[3].0)] {
        assert!(stage(first) < stage(then), "{then}");
    }
}
