//! A kube-apiserver stores a CRD as `v1beta1`, and serves only `v1`.

use serde_json::{Value, json};

use crate::object::take;

pub(super) const STORED: &str = "apiextensions.k8s.io/v1beta1";
const SERVED: &str = "apiextensions.k8s.io/v1";

/// What `v1beta1` has once if all versions agree: its name in the spec, and in a version.
const SHARED: [(&str, &str); 4] = [
    ("validation", "schema"),
    ("subresources", "subresources"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

/// The names of a webhook's fields in `conversion` of `v1beta1`, and in `conversion.webhook`.
const WEBHOOK: [(&str, &str); 2] =
    [("webhookClientConfig", "clientConfig"), ("conversionReviewVersions", "conversionReviewVersions")];

/// Bytes that the versions' copies of the shared fields may have. Tenants choose both factors.
const COPIED_BYTES_MAX: usize = 16 << 20;

/// Converts a stored CRD to `v1`. Any other object stays as it is, and so does a CRD that would
/// grow too large.
pub(crate) fn serve(crd: &mut Value) {
    let versions = crd["spec"]["versions"].as_array().map_or(0, Vec::len);
    let shared = SHARED.iter().filter_map(|(in_spec, _)| crd["spec"].get(in_spec));
    let shared_bytes: usize = shared.map(|field| field.to_string().len()).sum();
    if shared_bytes.saturating_mul(versions) > COPIED_BYTES_MAX {
        return;
    }

    let Some(spec) = change_version(crd, STORED, SERVED) else { return };
    take(spec, "version");
    if spec["preserveUnknownFields"] != true {
        take(spec, "preserveUnknownFields");
    }

    for (in_spec, in_version) in SHARED {
        if let Some(shared) = take(spec, in_spec) {
            maps_in(spec, "versions").for_each(|version| version[in_version] = shared.clone());
        }
    }

    rename_in_columns(spec, "JSONPath", "jsonPath");

    if let Some(conversion) = spec.get_mut("conversion") {
        for (stored, served) in WEBHOOK {
            if let Some(value) = take(conversion, stored) {
                let mut webhook = take(conversion, "webhook").filter(Value::is_object).unwrap_or_default();
                webhook[served] = value;
                conversion["webhook"] = webhook;
            }
        }
    }
}

/// The reverse of [`serve`].
pub(super) fn store(crd: &mut Value) {
    let Some(spec) = change_version(crd, SERVED, STORED) else { return };
    spec["version"] = spec["versions"][0]["name"].clone();
    // In `v1beta1` it is true unless it is given.
    spec["preserveUnknownFields"] = json!(spec["preserveUnknownFields"] == true);
    rename_in_columns(spec, "jsonPath", "JSONPath");

    for (in_spec, in_version) in SHARED {
        let first = spec["versions"][0][in_version].clone();
        if !first.is_null() && maps_in(spec, "versions").all(|version| version.get(in_version) == Some(&first)) {
            maps_in(spec, "versions").for_each(|version| _ = take(version, in_version));
            spec[in_spec] = first;
        }
    }

    if let Some(conversion) = spec.get_mut("conversion")
        && let Some(mut webhook) = take(conversion, "webhook")
    {
        for (stored, served) in WEBHOOK {
            if let Some(value) = take(&mut webhook, served) {
                conversion[stored] = value;
            }
        }
    }
}

/// Returns the spec, if the object had the version `from`.
fn change_version<'a>(crd: &'a mut Value, from: &str, to: &str) -> Option<&'a mut Value> {
    *crd.get_mut("apiVersion").filter(|version| *version == from)? = json!(to);
    crd.get_mut("spec").filter(|spec| spec.is_object())
}

fn maps_in<'a>(object: &'a mut Value, list: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    object.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten().filter(|item| item.is_object())
}

fn rename_in_columns(spec: &mut Value, from: &str, to: &str) {
    for column in maps_in(spec, "versions").flat_map(|version| maps_in(version, "additionalPrinterColumns")) {
        if let Some(path) = take(column, from) {
            column[to] = path;
        }
    }
}
