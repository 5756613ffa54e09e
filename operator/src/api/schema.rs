//! Defaults and rules that both objects use.

use kube::core::Rule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

pub(super) const OBJECT_NAME: &str = "^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$";

// A part of a pod's spec. Kubernetes checks it in the StatefulSet, because the schemas of all such
// parts would make the definition too large for `kubectl apply`.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub(crate) struct PodField(#[schemars(schema_with = "any_object")] pub(crate) Map<String, Value>);

fn any_object(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
}

/// serde takes a default only from a function.
pub(super) const fn number<const N: i32>() -> i32 {
    N
}

/// Returns the rule that an optional field is not added, removed or changed.
pub(super) fn immutable(field: &str) -> Rule {
    let new = format!("self.{field}");
    let old = format!("oldSelf.{field}");
    let rule = Rule::new(format!("has({new}) == has({old}) && (!has({new}) || {new} == {old})"));
    rule.message(format!("{field} is immutable").as_str())
}

/// Returns 16 hexadecimal digits that stand for some content in a label or a status.
pub(crate) fn short_hash(content: impl AsRef<[u8]>) -> String {
    Sha256::digest(content)[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}
