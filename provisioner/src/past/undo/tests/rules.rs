//! Each test has the name of a rule in `plan.rs`, and begins with the case in that rule's comment.

use super::*;

const SETTINGS: &str = "configmaps/shop/settings";
const SET: &str = "replicasets/shop/web-1";
const JOB: &str = "jobs/shop/payout";

fn running_job() -> Stored {
    object(JOB, json!({ "status": { "startTime": WHEN, "active": 1 } }))
}

fn completed_job() -> Stored {
    object(JOB, json!({ "status": { "succeeded": 1, "conditions": [{ "type": "Complete", "status": "True" }] } }))
}

#[test]
fn refuse_terminating() {
    assert!(Case::exactly(&[marked(plain(NAMESPACE))], &[]).refusal().contains("take --to 2026-01-31T11:59:59Z"));

    // Any other object stops the undo only if it is named.
    let case = Case::new(&[marked(plain(SETTINGS))], &[]);
    case.has_row(SETTINGS, Skip, "it was being deleted at that moment");
    assert!(case.naming(&["cm/settings"]).refusal().contains("was already being deleted"));
}

#[test]
fn refuse_absent() {
    let refusal = Case::new(&[plain(SETTINGS)], &[]).naming(&["cm/setings"]).refusal();
    assert!(refusal.contains("cm/setings did not exist"), "{refusal}");

    let mut newer = Case::new(&[], &[plain(SETTINGS)]).naming(&["cm/settings"]);
    assert!(newer.refusal().contains("cm/settings did not exist"));
    newer.options.deletes = true;
    newer.has_rows(&[(SETTINGS, Delete)]);
}

#[test]
fn refuse_ambiguous() {
    let (cafe, twin) = ("namespaces/cafe", "configmaps/cafe/settings");
    let in_shop = || Case::new(&[plain(cafe), plain(SETTINGS), plain(twin)], &[plain(cafe)]);
    let anywhere = || {
        let mut case = in_shop();
        case.selection.namespaces.clear();
        case
    };
    assert!(anywhere().naming(&["cm/settings"]).refusal().contains("there are several"));
    in_shop().naming(&["cm/settings"]).has_row(SETTINGS, Restore, "");

    let by_keys = anywhere().naming(&["/registry/configmaps/shop/settings", "/registry/configmaps/cafe/settings"]);
    by_keys.has_rows(&[(SETTINGS, Restore), (twin, Restore)]);
}

#[test]
fn reason_to_skip() {
    let event = "events/shop/started";
    let mut case = Case::new(&[plain(event)], &[]).naming(&["/registry/events/shop/started"]);
    case.survey.then.get_mut(&key_of(event)).unwrap().version.has_lease = true;
    case.has_row(event, Skip, "it expires with a lease");

    let address = "masterleases/10.0.0.1";
    let case = Case::new(&[plain(address)], &[]).naming(&["/registry/masterleases/10.0.0.1"]);
    case.has_row(address, Skip, "the kube-apiserver keeps it");
}

#[test]
fn is_left_to_controller() {
    let pod = "pods/shop/web-1-a";
    let then = [plain(WEB), owned(SET, WEB), owned(pod, SET)];
    let case = Case::new(&then, &then[..2]);
    case.has_row(pod, Skip, "its controller makes what is needed");
    case.naming(&["pod/web-1-a"]).has_rows(&[(pod, Restore)]);

    let without_namespace = Case::exactly(&[&[plain(NAMESPACE)], &then[..]].concat(), &[]);
    assert_eq!(without_namespace.decisions().action(&key_of(pod)), Some(Restore));
}

#[test]
fn is_stricken() {
    let cron_job = "cronjobs/shop/nightly";
    let then = [plain(cron_job), owned(JOB, cron_job)];
    Case::new(&then, &[plain(JOB)]).has_row(JOB, Overwrite, "only gets its owner back");

    let changed = with(owned(JOB, cron_job), json!({ "spec": { "suspend": true } }));
    Case::new(&then, &[plain(cron_job), changed]).has_row(JOB, Skip, "its controller makes what is needed");
}

#[test]
fn is_irreplaceable() {
    let then = [plain(WEB), with(owned(SET, WEB), json!({ "spec": { "replicas": 0 } }))];
    Case::new(&then, &[]).has_rows(&[(WEB, Restore), (SET, Restore)]);
    Case::new(&then, &[plain(WEB)]).has_rows(&[(SET, Skip)]);
}

#[test]
fn went_with_its_node() {
    let (node, pod) = ("minions/n1", "pods/shop/agent-x");
    let set = object("daemonsets/shop/agent", json!({ "status": { "currentNumberScheduled": 1 } }));
    let placed = with(owned(pod, set.0), json!({ "spec": { "nodeName": "n1" } }));
    let then = [set, plain(node), placed];

    Case::new(&then, &then[..1]).naming(&["node/n1"]).has_row(pod, Restore, "");
    Case::new(&then, &then[..1]).has_row(pod, Skip, "its controller makes what is needed");

    let with_node = Case::new(&then, &then[..2]).naming(&["node/n1", "pods"]);
    with_node.has_row(pod, Skip, "its controller makes what is needed");
}

#[test]
fn with_last_progress() {
    let case = Case::new(&[running_job()], &[]).changed_to(completed_job());
    assert_eq!(case.written(JOB)["status"]["conditions"][0]["type"], "Complete");

    // A Deployment's controller writes its status anew.
    let web = |replicas: u8| object(WEB, json!({ "status": { "replicas": replicas } }));
    assert_eq!(Case::new(&[web(1)], &[]).changed_to(web(2)).written(WEB)["status"]["replicas"], 1);
}

#[test]
fn unless_named() {
    let mut case = Case::new(&[running_job()], &[]);
    case.deletion(JOB).revision = None;
    case.has_row(JOB, Blocked, "no history shows whether it has finished");
    case.naming(&["job/payout"]).has_row(JOB, Restore, "its pods start again");

    let hook = object(JOB, json!({ "metadata": { "annotations": { "helm.sh/hook": "pre-delete" } } }));
    Case::new(&[hook], &[]).has_row(JOB, Skip, "it is a hook of Helm");
}

#[test]
fn has_owner_finished() {
    let pod = "pods/shop/payout-a";
    let deleted = || Case::exactly(&[plain(NAMESPACE), running_job(), owned(pod, JOB)], &[]);
    deleted().changed_to(completed_job()).has_row(pod, Skip, "its Job has finished");
    deleted().has_row(pod, Restore, "");
}

#[test]
fn is_end_known() {
    let deleted = || Case::new(&[running_job()], &[]);
    deleted().changed_to(encrypted(JOB, "complete")).has_row(JOB, Blocked, "whether it has finished");
    deleted().has_row(JOB, Restore, "its pods start again");
}

#[test]
fn of_newer() {
    let mut case = Case::new(&[], &[plain(SETTINGS), plain(CLAIM)]);
    case.has_row(SETTINGS, Keep, "it is newer");

    case.options.deletes = true;
    case.has_row(SETTINGS, Delete, "");
    case.has_row(CLAIM, Delete, "its volume may be deleted with it");
}

#[test]
fn of_uninstalling_record() {
    let path = "secrets/shop/sh.helm.release.v1.app.v1";
    let record = |status: &str| object(path, json!({ "metadata": { "labels": { "status": status } } }));
    for now in [vec![], vec![record("uninstalled")]] {
        Case::new(&[record("uninstalling")], &now).has_row(path, Blocked, "undo --release app first");
    }
    Case::new(&[record("uninstalling")], &[record("deployed")]).has_rows(&[]);
}
