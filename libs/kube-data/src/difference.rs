//! The fields in which two versions of an object differ.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::object::KubeObject;

/// The fields by which Kubernetes tells the items of most lists apart.
const ITEM_NAMES: [&str; 2] = ["name", "type"];

/// Paths repeat the names of their parents, which tenants choose. Below a path of more bytes, a
/// field is compared as a whole.
const PATH_BYTES_MAX: usize = 512;

/// A field with more changes below it is listed as a whole.
const FIELDS_MAX: usize = 1_000;

/// A field that was added, changed or removed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FieldChange {
    /// As in `spec.containers[name=web].image` and `data["tls.key"]`.
    pub path: String,
    /// Null where the field is absent.
    pub before: Value,
    pub after: Value,
}

impl FieldChange {
    /// Compares all but `managedFields`. Unless `shows_secrets`, a secret that has changed is
    /// listed with masked values.
    pub fn between(mut versions: [KubeObject; 2], shows_secrets: bool) -> Vec<FieldChange> {
        versions.iter_mut().for_each(KubeObject::remove_managed_fields);
        let mut shown = versions.clone();
        if !shows_secrets && versions.iter().any(KubeObject::has_secrets) {
            shown.iter_mut().for_each(KubeObject::mask);
        }

        let sides = [0, 1].map(|at| Side { real: &versions[at].json, shown: &shown[at].json });
        let mut changes = Vec::new();
        compare("", sides, &mut changes);
        changes
    }
}

/// One version of a field: what is compared, and what may be printed.
#[derive(Clone, Copy)]
struct Side<'a> {
    real: &'a Value,
    shown: &'a Value,
}

const ABSENT: Side<'static> = Side { real: &Value::Null, shown: &Value::Null };

impl<'a> Side<'a> {
    fn get(self, index: impl serde_json::value::Index) -> Self {
        Side { real: &self.real[&index], shown: &self.shown[&index] }
    }

    /// Returns the place of each item by its field `name`, if that tells all items apart.
    fn places(self, name: &str) -> Option<BTreeMap<&'a str, usize>> {
        let items = self.real.as_array()?;
        let places = items.iter().enumerate().filter_map(|(at, item)| Some((item[name].as_str()?, at)));
        let places: BTreeMap<_, _> = places.collect();
        if places.len() == items.len() { Some(places) } else { None }
    }
}

fn compare(path: &str, sides @ [before, after]: [Side<'_>; 2], changes: &mut Vec<FieldChange>) {
    if before.real == after.real {
        return;
    }

    let found = changes.len();
    if path.len() <= PATH_BYTES_MAX && sides.iter().all(|side| side.shown.is_string() == side.real.is_string()) {
        for (step, part) in parts(sides) {
            compare(&format!("{path}{step}"), part, changes);
            if changes.len() > found + FIELDS_MAX {
                changes.truncate(found);
                break;
            }
        }
    }

    if changes.len() == found {
        let path = path.trim_start_matches('.').to_string();
        changes.push(FieldChange { path, before: before.shown.clone(), after: after.shown.clone() });
    }
}

/// Returns the parts that correspond, each with its step of the path. None: compare the whole.
fn parts(sides @ [before, after]: [Side<'_>; 2]) -> Vec<(String, [Side<'_>; 2])> {
    if sides.iter().all(|side| side.real.is_object() || side.real.is_null()) {
        let names: BTreeSet<&String> =
            sides.iter().filter_map(|side| side.real.as_object()).flat_map(|map| map.keys()).collect();
        return names.into_iter().map(|name| (step_to_field(name), sides.map(|side| side.get(name)))).collect();
    }

    for field in ITEM_NAMES {
        let (Some(old), Some(new)) = (before.places(field), after.places(field)) else { continue };
        let mut kept: Vec<_> = old.iter().filter_map(|(name, at)| Some((at, new.get(name)?))).collect();
        kept.sort_unstable();
        // The order of init containers and of variables has a meaning, so a new one is a change.
        if kept.is_sorted_by_key(|(_, at)| *at) {
            let names: BTreeSet<&str> = old.keys().chain(new.keys()).copied().collect();
            let items = |name| {
                [(before, &old), (after, &new)].map(|(list, places)| places.get(name).map_or(ABSENT, |at| list.get(at)))
            };
            return names.into_iter().map(|name| (format!("[{field}={name}]"), items(name))).collect();
        }
    }

    match sides.map(|side| side.real.as_array().map(Vec::len)) {
        [Some(old), Some(new)] if old == new => {
            (0..old).map(|at| (format!("[{at}]"), sides.map(|side| side.get(at)))).collect()
        }
        _ => Vec::new(),
    }
}

fn step_to_field(name: &str) -> String {
    let is_word = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    if is_word { format!(".{name}") } else { format!("[{}]", Value::from(name)) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn changes(kind: &str, versions: [Value; 2], shows_secrets: bool) -> Vec<String> {
        let objects = versions.map(|mut json| {
            (json["apiVersion"], json["kind"]) = (json!("v1"), json!(kind));
            KubeObject::decode(json.to_string().as_bytes()).unwrap()
        });
        let line = |change: FieldChange| format!("{} {} {}", change.path, change.before, change.after);
        FieldChange::between(objects, shows_secrets).into_iter().map(line).collect()
    }

    #[test]
    fn each_change_has_the_path_of_its_field() {
        let (a, b) = (json!({ "name": "a" }), json!({ "name": "b" }));
        for (before, after, wanted) in [
            (json!({ "a": 1, "b": 2 }), json!({ "a": 1, "c.d": 3 }), &["spec.b 2 null", r#"spec["c.d"] null 3"#][..]),
            (
                json!([b]),
                json!([a, { "name": "b", "x": 1 }]),
                &[r#"spec[name=a].name null "a""#, "spec[name=b].x null 1"],
            ),
            (json!([a, b]), json!([b, a]), &[r#"spec[0].name "a" "b""#, r#"spec[1].name "b" "a""#]),
            (json!([1]), json!([1, 2]), &["spec [1] [1,2]"]),
            (Value::Null, json!({}), &["spec null {}"]),
            (json!([a]), json!([a]), &[]),
        ] {
            let object = |spec, at| json!({ "spec": spec, "metadata": { "managedFields": [at] } });
            assert_eq!(changes("Pod", [object(before, 1), object(after, 2)], false), wanted);
        }
    }

    #[test]
    fn a_secret_that_has_changed_is_named_and_not_shown() {
        let release =
            |text| json!({ "metadata": { "labels": { "owner": "helm" } }, "data": { "same": "a", "release": text } });
        for kind in ["Secret", "ConfigMap"] {
            assert_eq!(
                changes(kind, [release("old"), release("new")], false),
                [r#"data.release "<masked>" "<masked>""#]
            );
            assert_eq!(changes(kind, [release("old"), release("new")], true), [r#"data.release "old" "new""#]);
            assert!(
                !changes(kind, [release("old"), json!({ "data": { "release": "new" } })], false)
                    .concat()
                    .contains("new")
            );
        }
    }
}
