//! Kubernetes objects that the operator writes for a `Cell` or a `Tenant`.
//!
//! Each names its owner in a label. An object without that label is somebody else's, and is neither
//! changed nor deleted.
//!
//! Only a tenant's Secrets have an owner reference too. A cell's objects must not: a deletion in
//! the foreground would stop the pods at once, whatever finalizers the `Cell` has.

use std::fmt::Debug;

use k8s_openapi::ByteString;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::{Api, Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use crate::api::cell::CellObject;
use crate::api::tenant::{TenantObject, uid_in};
use crate::problem::Problem;
use crate::reason::Reason;

/// The operator's name as a field manager, and in events.
pub(crate) const MANAGER: &str = "tenure-operator";

/// Ends each `kubectl` command of a message that sets a field. Flux removes the fields of all
/// managers whose names begin with `kubectl`, perhaps before the operator has acted on them.
pub(crate) const AS_PERSON: &str = "--field-manager=tenure-admin";

pub(crate) const OWNER_LABEL: &str = "tenure.dev/owner";

/// The type of a Secret with any keys.
pub(crate) const OPAQUE: &str = "Opaque";

/// Annotation with a hash of what was applied. It shows that a field is no longer wanted.
const APPLIED: &str = "tenure.dev/applied";

/// Any object of the Kubernetes API.
pub(crate) trait ApiObject: Resource + Clone + Debug + DeserializeOwned + Serialize {}

impl<K: Resource + Clone + Debug + DeserializeOwned + Serialize> ApiObject for K {}

/// A `Cell` or a `Tenant`.
pub(crate) trait Owner: Resource<DynamicType = ()> {
    /// Returns a text that belongs to the data, so that a restored object owns what was restored
    /// with it.
    fn owner_label(&self) -> String;
}

impl Owner for CellObject {
    fn owner_label(&self) -> String {
        format!("cell-{}", self.name_any())
    }
}

impl Owner for TenantObject {
    /// Returns the UID of the object that has created the tenant, or else the tenant's name.
    fn owner_label(&self) -> String {
        let name = self.name_in_cell();
        match uid_in(&name) {
            Some(uid) => [&uid[..8], &uid[8..12], &uid[12..16], &uid[16..20], &uid[20..]].join("-"),
            None => name,
        }
    }
}

pub(crate) fn is_owned(object: &impl Resource, owner: &impl Owner) -> bool {
    object.labels().get(OWNER_LABEL) == Some(&owner.owner_label())
}

/// Returns the object if it exists, and a problem if it is somebody else's.
pub(crate) async fn get_own<K: ApiObject>(api: &Api<K>, name: &str, owner: &impl Owner) -> Result<Option<K>, Problem> {
    match api.get_opt(name).await? {
        Some(found) if !is_owned(&found, owner) => {
            let kind = json!(found)["kind"].as_str().unwrap_or_default().to_string();
            let message = format!("{kind} {name} belongs to somebody else: delete it, or choose another name");
            Err(Problem::new(Reason::NameTaken, message))
        }
        found => Ok(found),
    }
}

/// Makes an object as `wanted` says, by server-side apply. `found` is the result of [`get_own`].
pub(crate) async fn apply<K: ApiObject>(
    api: &Api<K>,
    found: Option<K>,
    mut wanted: Value,
    owner: &impl Owner,
) -> Result<K, Problem> {
    remove_nulls(&mut wanted);
    let hash = ByteString(Sha256::digest(wanted.to_string()).to_vec());

    let metadata = &mut wanted["metadata"];
    let name = metadata["name"].as_str().unwrap_or_default().to_string();
    metadata["annotations"][APPLIED] = json!(hash);
    metadata["labels"][OWNER_LABEL] = json!(owner.owner_label());
    metadata["labels"]["app.kubernetes.io/managed-by"] = json!(MANAGER);
    if owner.namespace().is_some_and(|own| Some(own.as_str()) == api.namespace()) {
        metadata["ownerReferences"] = json!([owner.controller_owner_ref(&())]);
    }
    // Kubernetes creates an object whatever version is named, but changes none that has another.
    // So an object that somebody made just now stays as it is.
    metadata["resourceVersion"] = json!(found.as_ref().and_then(K::resource_version).unwrap_or("1".to_string()));

    match found {
        Some(found) if is_within(&wanted, &json!(found)) => Ok(found),
        _ => Ok(api.patch(&name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(wanted)).await?),
    }
}

/// Returns options that delete this object, and no later one of its name.
pub(crate) fn only(object: &impl Resource) -> DeleteParams {
    DeleteParams::default().preconditions(Preconditions { uid: object.uid(), resource_version: None })
}

/// Deletes an object, unless that has begun.
pub(crate) async fn delete<K: ApiObject>(api: &Api<K>, object: &K) -> Result<(), Problem> {
    if object.meta().deletion_timestamp.is_some() {
        return Ok(());
    }
    match api.delete(&object.name_any(), &only(object)).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        deleted => Ok(deleted.map(drop)?),
    }
}

/// Deletes the object of this name, if it is the owner's.
pub(crate) async fn delete_own<K: ApiObject>(api: &Api<K>, name: &str, owner: &impl Owner) -> Result<(), Problem> {
    match api.get_opt(name).await? {
        Some(found) if is_owned(&found, owner) => delete(api, &found).await,
        _ => Ok(()),
    }
}

/// Changes some fields of an object, if it is still as it was read.
pub(crate) async fn merge<K: ApiObject>(api: &Api<K>, object: &K, mut patch: Value) -> Result<K, Problem> {
    patch["metadata"]["resourceVersion"] = json!(object.resource_version());
    Ok(api.patch(&object.name_any(), &PatchParams::apply(MANAGER), &Patch::Merge(patch)).await?)
}

pub(crate) fn tls_secret(name: &str, entries: &[(&str, &str)]) -> Value {
    secret_of(name, "kubernetes.io/tls", entries.iter().copied())
}

pub(crate) fn secret_of<'a>(name: &str, type_: &str, entries: impl Iterator<Item = (&'a str, &'a str)>) -> Value {
    let data: Map<_, _> = entries.map(|(key, text)| (key.to_string(), json!(ByteString(text.into())))).collect();
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "type": type_, "data": data })
}

/// Removes the fields that `None` has left.
pub(crate) fn remove_nulls(value: &mut Value) {
    if let Value::Object(fields) = value {
        fields.retain(|_, field| !field.is_null());
        fields.values_mut().for_each(remove_nulls);
    } else if let Value::Array(items) = value {
        items.iter_mut().for_each(remove_nulls);
    }
}

/// Returns whether `found` has all that is wanted. Kubernetes adds defaults and drops empty lists.
fn is_within(wanted: &Value, found: &Value) -> bool {
    match (wanted, found) {
        (Value::Object(wanted), _) => wanted.iter().all(|(name, field)| is_within(field, &found[name])),
        (Value::Array(wanted), Value::Null) => wanted.is_empty(),
        (Value::Array(wanted), Value::Array(found)) => {
            wanted.len() == found.len() && wanted.iter().zip(found).all(|(wanted, found)| is_within(wanted, found))
        }
        _ => wanted == found,
    }
}
