//! What of a stored object is in the way of `kubectl apply`.

use serde_json::{Map, Value};

use crate::object::{KubeObject, take};

/// What belongs to one incarnation of an object, by kind. A kube-apiserver refuses it for a new
/// object of that name, or a controller owns it. Blanks separate the names of a path.
const OF_ONE_INCARNATION: [(&str, &str); 24] = [
    (ANY, "metadata uid"),
    (ANY, "metadata creationTimestamp"),
    (ANY, "metadata generation"),
    (ANY, "metadata deletionTimestamp"),
    (ANY, "metadata deletionGracePeriodSeconds"),
    (ANY, "metadata managedFields"),
    // With the UID of an owner that is gone, the garbage collector deletes the object.
    (ANY, "metadata ownerReferences"),
    (ANY, "metadata annotations kubectl.kubernetes.io/last-applied-configuration"),
    ("apps/v1 DaemonSet", "metadata annotations deprecated.daemonset.template.generation"),
    ("apps/v1 Deployment", "metadata annotations deployment.kubernetes.io/revision"),
    (JOB, "metadata labels batch.kubernetes.io/controller-uid"),
    (JOB, "metadata labels controller-uid"),
    (JOB, "spec selector"),
    (JOB, "spec template metadata labels batch.kubernetes.io/controller-uid"),
    (JOB, "spec template metadata labels controller-uid"),
    // With the UID of a claim that is gone, the volume is released, and its disk may be deleted.
    ("v1 PersistentVolume", "spec claimRef uid"),
    ("v1 PersistentVolume", "spec claimRef resourceVersion"),
    ("v1 PersistentVolumeClaim", "metadata annotations pv.kubernetes.io/bind-completed"),
    ("v1 PersistentVolumeClaim", "metadata annotations pv.kubernetes.io/bound-by-controller"),
    (SERVICE, "spec clusterIP"),
    (SERVICE, "spec clusterIPs"),
    (SERVICE, "spec healthCheckNodePort"),
    ("v1 Node", "spec podCIDR"),
    ("v1 Node", "spec podCIDRs"),
];

const ANY: &str = "";
const JOB: &str = "batch/v1 Job";
const SERVICE: &str = "v1 Service";

impl KubeObject {
    /// Removes what Kubernetes has given to this very object, so that `kubectl apply` takes the
    /// rest, also over another object of the name. Returns what it has removed, in the same shape.
    ///
    /// The status stays, because a kube-apiserver ignores it unless it is part of the content.
    pub fn split_off_assigned(&mut self) -> Value {
        let text = |name| self.json[name].as_str().unwrap_or_default();
        let own_kind = format!("{} {}", text("apiVersion"), text("kind"));
        // The author of such a Job or Service has chosen the selector, or to have no address.
        let is_chosen = self.json["spec"]["manualSelector"] == true || self.json["spec"]["clusterIP"] == "None";

        let mut removed = Value::Object(Map::new());
        for (kind, path) in OF_ONE_INCARNATION {
            let applies = kind == ANY || (kind == own_kind && !is_chosen);
            if !applies {
                continue;
            }

            let Some((parents, name)) = path.rsplit_once(' ') else { continue };
            let parent = parents.split(' ').try_fold(&mut self.json, |map, name| map.get_mut(name));
            if let Some(value) = parent.and_then(|parent| take(parent, name)) {
                *path.split(' ').fold(&mut removed, |map, name| &mut map[name]) = value;
            }
        }
        removed
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_an_author_has_chosen_stays() {
        let (address, selector) = (json!({ "clusterIP": "10.0.0.1" }), json!({ "selector": {} }));
        for (version, kind, spec, assigned) in [
            ("v1", "Service", &address, &address),
            ("v1", "Service", &json!({ "clusterIP": "None" }), &Value::Null),
            ("example.com/v1", "Service", &address, &Value::Null),
            ("batch/v1", "Job", &selector, &selector),
            ("batch/v1", "Job", &json!({ "selector": {}, "manualSelector": true }), &Value::Null),
            ("batch/v1", "Job", &json!("no map"), &Value::Null),
        ] {
            let json =
                json!({ "apiVersion": version, "kind": kind, "metadata": { "name": "a", "uid": "u" }, "spec": spec });
            let mut object = KubeObject::decode(json.to_string().as_bytes()).unwrap();
            let removed = object.split_off_assigned();
            assert_eq!(
                (&object.json["metadata"], &removed["metadata"]),
                (&json!({ "name": "a" }), &json!({ "uid": "u" }))
            );
            assert_eq!((&removed["spec"], object.json["spec"] == *spec), (assigned, assigned.is_null()), "{json}");
        }
    }
}
