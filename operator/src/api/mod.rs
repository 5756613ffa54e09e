//! The objects of the group `tenure.dev`. Comments on their fields are what `kubectl explain` says.
//!
//! `make manifests` writes their definitions to `deploy/kubernetes/operator/crds.yaml`.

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

    // Helm and Flux take an object without a status for ready.
    let schema = definition.spec.versions[0].schema.as_mut().and_then(|of| of.open_api_v3_schema.as_mut());
    let status = schema.and_then(|of| of.properties.as_mut()?.get_mut("status")).expect("both have a status");
    status.default = Some(JSON(json!({ "observedGeneration": -1 })));

    serde_saphyr::to_string(&definition).expect("a definition is plain data")
}
