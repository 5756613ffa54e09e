//! The objects of the group `tenure.dev`. Comments on their fields are what `kubectl explain` says.
//!
//! `make manifests` writes their definitions to `deploy/kubernetes/operator/crds.yaml`.
//!
//! Server-side apply makes null of an object whose last field it removes. So an object of a spec is
//! atomic if `{}` means something else than its absence. It is then replaced as a whole.

pub(crate) mod amount;
pub(crate) mod cell;
pub(crate) mod managed;
pub(crate) mod schema;
pub(crate) mod secrets;
pub(crate) mod tenant;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{CustomResourceDefinition, JSON};
use kube::CustomResourceExt as _;
use serde_json::json;

/// Annotations that keep Helm, Argo CD and Flux from deleting a definition with all its objects.
const GUARDS: [(&str, &str); 3] = [
    ("helm.sh/resource-policy", "keep"),
    ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false"),
    ("kustomize.toolkit.fluxcd.io/prune", "disabled"),
];

/// Returns the CustomResourceDefinitions in YAML.
pub(crate) fn definitions() -> String {
    let both = [cell::CellObject::crd(), tenant::TenantObject::crd()].map(yaml_of);
    format!("# Generated from operator/src/api by `make manifests`.\n{}", both.join("---\n"))
}

fn yaml_of(mut definition: CustomResourceDefinition) -> String {
    definition.metadata.annotations = Some(GUARDS.map(|(name, value)| (name.to_string(), value.to_string())).into());

    let schema = definition.spec.versions[0].schema.as_mut().and_then(|of| of.open_api_v3_schema.as_mut());
    let parts = schema.and_then(|of| of.properties.as_mut()).expect("both have a schema");

    // Helm and Flux take an object without a status for ready.
    parts.get_mut("status").expect("both have a status").default = Some(JSON(json!({ "observedGeneration": -1 })));
    // The default takes the place of the null that server-side apply makes of an empty spec.
    if definition.spec.names.kind == "Tenant" {
        parts.get_mut("spec").expect("both have a spec").default = Some(JSON(json!({})));
    }

    serde_saphyr::to_string(&definition).expect("a definition is plain data")
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// Adds the paths of the objects that may be empty, and that server-side apply can make null.
    fn find_nullable(schema: &Value, path: &str, found: &mut Vec<String>) {
        if schema["x-kubernetes-map-type"] == "atomic" {
            return;
        }
        if schema["type"] == "object" && schema["nullable"] == true && schema["required"].is_null() {
            found.push(path.to_string());
        }
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            find_nullable(field, &format!("{path}.{name}"), found);
        }
    }

    #[test]
    fn no_object_changes_its_meaning_by_becoming_null() {
        let mut found = Vec::new();
        for definition in [cell::CellObject::crd(), tenant::TenantObject::crd()] {
            let root = &json!(definition)["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
            find_nullable(&root["properties"]["spec"], &definition.spec.names.kind, &mut found);
        }

        let same_as_empty = [
            "Cell.managed.affinity",
            "Cell.managed.clientService",
            "Cell.managed.clientService.annotations",
            "Cell.managed.clientService.labels",
            "Cell.managed.nodeSelector",
            "Cell.managed.podAnnotations",
            "Cell.managed.podLabels",
            "Cell.maxPerNamespace",
        ];
        // A rule refuses the first as null, and the second as empty.
        let guarded = ["Tenant.kamaji", "Tenant.source"];
        found.retain(|path| !same_as_empty.contains(&path.as_str()) && !guarded.contains(&path.as_str()));
        assert_eq!(found, [""; 0]);
    }
}
