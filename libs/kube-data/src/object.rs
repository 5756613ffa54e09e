//! A stored value as the object that `kubectl` shows.

use std::collections::BTreeSet;

use chrono::DateTime;
use serde_json::{Value, json};

/// What precedes the envelope of protobuf, which has the type as field 1 and the object as field 2.
pub(crate) const PROTOBUF_MAGIC: &[u8] = b"k8s\0";

/// Why a value is no object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Undecoded {
    #[error("kube-apiserver has encrypted it with {0:?}, and Tenure has no key for that")]
    Encrypted(String),
    #[error("it is damaged: it begins as {0} does, and is none")]
    Damaged(&'static str),
    /// Only CBOR that is nested too deeply, or that has something which JSON lacks.
    #[error("it is stored as CBOR of a form that this release does not decode")]
    Cbor,
    #[error("it is no object of Kubernetes")]
    Foreign,
}

/// Returns the provider and the name of the key with which a value is encrypted: `aesgcm:v1:key1`.
pub fn encryption(value: &[u8]) -> Option<String> {
    let rest = value.strip_prefix(b"k8s:enc:")?;
    let parts: Vec<&[u8]> = rest[..rest.len().min(200)].splitn(4, |byte| *byte == b':').take(3).collect();
    Some(String::from_utf8_lossy(&parts.join(&b':')).into_owned())
}

/// A decoded object.
#[derive(Clone, Debug, PartialEq)]
pub struct KubeObject {
    /// A map. It has no `resourceVersion`, because that is the key's revision.
    pub json: Value,
    /// False: `json` has only the type and the metadata.
    pub is_kind_known: bool,
    /// Fields that `json` lacks or has changed: in protobuf those that the definitions lack, in
    /// JSON those below 1,000 levels, and in CBOR texts that are not UTF-8.
    pub unknown_fields: usize,
}

impl KubeObject {
    pub fn is_secret(&self) -> bool {
        self.json["apiVersion"] == "v1" && self.json["kind"] == "Secret"
    }

    /// Returns whether it is a Secret, or a ConfigMap in which Helm keeps a release. A release has
    /// the chart's values and Secrets.
    pub fn has_secrets(&self) -> bool {
        let labels = &self.json["metadata"]["labels"];
        let is_of_helm = labels["owner"] == "helm" || labels["OWNER"] == "TILLER";
        self.is_secret() || (self.json["apiVersion"] == "v1" && self.json["kind"] == "ConfigMap" && is_of_helm)
    }

    /// Returns the last second in which a manager has set a field, and the managers of that second.
    pub fn last_managers(&self) -> Option<(i64, Vec<String>)> {
        let entries = self.json["metadata"]["managedFields"].as_array()?.iter().filter_map(|entry| {
            let time = DateTime::parse_from_rfc3339(entry["time"].as_str()?).ok()?;
            Some((time.timestamp(), entry["manager"].as_str()?))
        });
        let entries: BTreeSet<(i64, &str)> = entries.collect();

        let (last, _) = *entries.last()?;
        Some((last, entries.range((last, "")..).map(|(_, name)| name.to_string()).collect()))
    }

    /// Returns those who have written its fields, the latest first.
    pub fn managers(&self) -> Vec<String> {
        let mut entries: Vec<&Value> =
            self.json["metadata"]["managedFields"].as_array().into_iter().flatten().collect();
        entries.sort_by_key(|entry| std::cmp::Reverse(entry["time"].as_str()));

        let mut names: Vec<String> =
            entries.iter().filter_map(|entry| Some(entry["manager"].as_str()?.into())).collect();
        names.dedup();
        names
    }

    pub fn remove_managed_fields(&mut self) {
        if let Some(metadata) = self.json.get_mut("metadata") {
            take(metadata, "managedFields");
        }
    }

    /// Replaces the data of a Secret by text that is no base64, so that no kube-apiserver takes it.
    /// Annotations are masked too, because `kubectl apply` and others keep the data there too.
    pub fn mask(&mut self) {
        for path in ["/data", "/stringData", "/metadata/annotations"] {
            if let Some(map) = self.json.pointer_mut(path).and_then(Value::as_object_mut) {
                map.values_mut().for_each(|value| *value = json!("<masked>"));
            }
        }
    }
}

pub(crate) fn take(object: &mut Value, name: &str) -> Option<Value> {
    object.as_object_mut()?.remove(name)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ObjectFacts;

    /// A Secret with the name `a`, the data `k: v`, and a field that no definition has.
    const SECRET: &[u8] =
        b"k8s\0\x0a\x0c\x0a\x02v1\x12\x06Secret\x12\x0f\x0a\x03\x0a\x01a\x12\x06\x0a\x01k\x12\x01v\x78\x01";

    #[test]
    fn a_secret_is_decoded_and_masked() {
        let mut secret = KubeObject::decode(SECRET).unwrap();
        let with =
            |data| json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "a" }, "data": { "k": data } });
        assert_eq!((&secret.json, secret.unknown_fields, secret.is_secret()), (&with("dg=="), 1, true));
        secret.mask();
        assert_eq!(secret.json, with("<masked>"));
    }

    #[test]
    fn what_is_not_decoded_is_named() {
        for (value, wanted) in [
            (&b"k8s:enc:aesgcm:v1:key1:\xff:"[..], Undecoded::Encrypted("aesgcm:v1:key1".into())),
            (&SECRET[..SECRET.len() - 1], Undecoded::Damaged("protobuf")),
            (b"{\"apiVersion\":", Undecoded::Damaged("JSON")),
            (b"\xd9\xd9\xf7\xa1", Undecoded::Damaged("CBOR")),
            (b"\xd9\xd9\xf7\xa1\x01\x01", Undecoded::Cbor),
            (b"\xd9\xd9\xf7\xa0", Undecoded::Foreign),
            (b"{} {}", Undecoded::Damaged("JSON")),
            (b"[1]", Undecoded::Foreign),
        ] {
            assert_eq!(KubeObject::decode(value), Err(wanted));
        }
        let other = KubeObject::decode(&[&SECRET[..12], b"Sekret", &SECRET[18..]].concat()).unwrap();
        assert_eq!((other.is_kind_known, &other.json["metadata"]["name"]), (false, &json!("a")));
        assert_eq!(other.json.get("data"), None);
    }

    proptest! {
        #[test]
        fn no_damage_causes_a_panic(changes in prop::collection::vec((0..SECRET.len(), any::<u8>()), 1..4)) {
            let mut value = SECRET.to_vec();
            changes.into_iter().for_each(|(at, byte)| value[at] = byte);
            if let Ok(mut object) = KubeObject::decode(&value) {
                ObjectFacts::of(&object);
                object.mask();
                object.remove_managed_fields();
                prop_assert!(object.json.is_object());
            }
        }
    }
}
