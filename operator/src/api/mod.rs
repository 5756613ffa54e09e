//! The objects of the group `tenure.dev`. Comments on their fields are what `kubectl explain` says.
//!
//! `make manifests` writes their definitions to `deploy/kubernetes/operator/crds.yaml`.

pub(crate) mod amount;
pub(crate) mod cell;
mod schema;
pub(crate) mod tenant;

use kube::CustomResourceExt as _;

/// Returns the CustomResourceDefinitions in YAML.
pub(crate) fn definitions() -> String {
    let both = [cell::CellObject::crd(), tenant::TenantObject::crd()];
    let both = both.map(|definition| serde_saphyr::to_string(&definition).expect("a definition is plain data"));
    format!("# Generated from operator/src/api by `make manifests`.\n{}", both.join("---\n"))
}
