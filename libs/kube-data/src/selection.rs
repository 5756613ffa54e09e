//! Which objects a command is about.

use crate::key::{OPENSHIFT_GROUP, ObjectName, RELEASE_RECORD, stored_as};
use crate::labels::LabelSelector;

/// The short names of `kubectl api-resources`.
const SHORT_NAMES: &str = "cj=cronjobs cm=configmaps crd=customresourcedefinitions crds=customresourcedefinitions \
    csr=certificatesigningrequests deploy=deployments ds=daemonsets ep=endpoints ev=events \
    hpa=horizontalpodautoscalers ing=ingresses ip=ipaddresses limits=limitranges netpol=networkpolicies no=nodes \
    ns=namespaces pc=priorityclasses pdb=poddisruptionbudgets po=pods pv=persistentvolumes \
    pvc=persistentvolumeclaims quota=resourcequotas rc=replicationcontrollers rs=replicasets sa=serviceaccounts \
    sc=storageclasses sts=statefulsets svc=services";

/// What `kubectl` calls `all`.
const ALL: [&str; 10] = [
    "pods",
    "replicationcontrollers",
    "services",
    "daemonsets",
    "deployments",
    "replicasets",
    "statefulsets",
    "horizontalpodautoscalers",
    "cronjobs",
    "jobs",
];

/// Objects by namespace, resource, name or key. The default has all.
#[derive(Clone, Debug, Default)]
pub struct ObjectSelection {
    /// Empty: any. A Namespace counts as an object in itself.
    pub namespaces: Vec<String>,
    /// Whole keys, and beginnings of keys.
    pub keys: Vec<String>,
    pub prefixes: Vec<String>,
    /// Helm releases. Keys show only their records, so the caller must add what they installed.
    pub releases: Vec<String>,
    /// What the labels must be too. Keys do not show them, so the caller must check that.
    pub labels: Option<LabelSelector>,
    /// What the caller must leave out, also if another object leads to it.
    pub exceptions: Vec<String>,
    resources: Vec<WantedResource>,
}

#[derive(Clone, Debug)]
struct WantedResource {
    text: String,
    /// What the typed word may be the singular or the short name of.
    plurals: Vec<String>,
    group: Option<String>,
    name: Option<String>,
}

impl WantedResource {
    fn has(&self, object: &ObjectName) -> bool {
        let (plural, group) = object.resource.split_once('.').unwrap_or((&object.resource, ""));
        object.prefix.is_some()
            && self.plurals.iter().any(|of| of == plural)
            && self.group.as_ref().is_none_or(|wanted| matches_group(wanted, group))
            && self.name.as_ref().is_none_or(|name| *name == object.name)
    }
}

/// Returns whether a group that was typed means the one that a key has.
fn matches_group(wanted: &str, of_key: &str) -> bool {
    // The keys of most built-in resources lack their group.
    let is_built_in = ["apps", "autoscaling", "batch", "policy"].contains(&wanted) || wanted.ends_with(".k8s.io");
    wanted == of_key
        || (of_key.is_empty() && is_built_in)
        || (of_key == OPENSHIFT_GROUP && wanted.ends_with(OPENSHIFT_GROUP))
}

fn plurals_of(word: &str) -> Vec<String> {
    let mut plurals = vec![word.to_string(), format!("{word}s"), format!("{word}es")];
    if let Some(stem) = word.strip_suffix('y') {
        plurals.push(format!("{stem}ies"));
    }
    if let Some(long) = SHORT_NAMES.split_whitespace().find_map(|pair| pair.strip_prefix(word)?.strip_prefix('=')) {
        plurals.push(long.to_string());
    }
    if word == "all" {
        plurals.extend(ALL.map(String::from));
    }
    plurals
}

/// Returns `apps` for `v1.apps`, because keys have no version.
fn without_version(group: &str) -> &str {
    let Some((first, rest)) = group.split_once('.') else { return group };
    let is_version = first.strip_prefix('v').is_some_and(|number| number.starts_with(|c: char| c.is_ascii_digit()));
    if is_version { rest } else { group }
}

impl ObjectSelection {
    /// Adds `RESOURCE` or `RESOURCE/NAME` as `kubectl` takes them, or a key that begins with `/`.
    pub fn add(&mut self, text: &str) {
        if text.starts_with('/') {
            return self.keys.push(text.to_string());
        }
        if text.contains(',') && !text.contains('/') {
            return text.split(',').for_each(|text| self.add(text));
        }

        let (resource, name) = text.split_once('/').map_or((text, None), |(of, name)| (of, Some(name.to_string())));
        let resource = resource.trim().to_lowercase();
        let (word, group) = resource.split_once('.').map_or((&resource[..], None), |(of, group)| (of, Some(group)));

        let plurals = plurals_of(word);
        let group = group.map(|group| without_version(group).to_string());
        self.resources.push(WantedResource { text: text.to_string(), plurals, group, name });
    }

    /// Returns true if it leaves out nothing but other namespaces.
    pub fn has_all_resources(&self) -> bool {
        self.resources.is_empty() && self.keys.is_empty() && self.prefixes.is_empty() && self.releases.is_empty()
    }

    /// Returns each namespace, resource, name and key by itself, as text and as a selection.
    pub fn terms(&self) -> Vec<(String, ObjectSelection)> {
        let none = || ObjectSelection { namespaces: self.namespaces.clone(), ..ObjectSelection::default() };
        let mut terms = Vec::new();

        if self.has_all_resources() {
            for name in &self.namespaces {
                terms.push((format!("namespace {name}"), ObjectSelection { namespaces: vec![name.clone()], ..none() }));
            }
        }
        for key in &self.keys {
            terms.push((key.clone(), ObjectSelection { keys: vec![key.clone()], ..none() }));
        }
        for prefix in &self.prefixes {
            terms.push((prefix.clone(), ObjectSelection { prefixes: vec![prefix.clone()], ..none() }));
        }
        for resource in &self.resources {
            terms.push((resource.text.clone(), ObjectSelection { resources: vec![resource.clone()], ..none() }));
        }
        for name in &self.releases {
            let text = format!("the Helm release {name}");
            terms.push((text, ObjectSelection { releases: vec![name.clone()], ..none() }));
        }
        terms
    }

    /// Returns each exception by itself, as text and as a selection.
    pub fn excepted_terms(&self) -> Vec<(String, ObjectSelection)> {
        let mut excepted = ObjectSelection::default();
        self.exceptions.iter().for_each(|text| excepted.add(text));
        excepted.terms()
    }

    /// Returns whether an object is a record of one of the releases, in whichever namespace.
    pub fn has_release_of(&self, object: &ObjectName) -> bool {
        object.recorded_release().is_some_and(|(release, _)| self.releases.iter().any(|wanted| wanted == release))
    }

    /// Returns true if it depends on what keys mean to Kubernetes.
    pub fn needs_layout(&self) -> bool {
        !self.namespaces.is_empty() || !self.resources.is_empty() || !self.releases.is_empty() || self.labels.is_some()
    }

    /// Returns whether it names this very object.
    pub fn names(&self, key: &[u8], object: &ObjectName) -> bool {
        self.keys.iter().any(|of| of.as_bytes() == key)
            || self.resources.iter().any(|of| of.name.is_some() && of.has(object))
    }

    pub fn has(&self, key: &[u8], object: &ObjectName) -> bool {
        let namespace = if object.is("namespaces") { &object.name } else { &object.namespace };
        let is_inside = self.namespaces.is_empty() || self.namespaces.contains(namespace);
        if self.names(key, object) {
            // `kubectl` too ignores the namespace for a cluster-wide object.
            return is_inside || object.namespace.is_empty();
        }
        if !is_inside {
            return false;
        }

        self.has_all_resources()
            || self.resources.iter().any(|of| of.has(object))
            || self.has_release_of(object)
            || self.prefixes.iter().any(|of| key.starts_with(of.as_bytes()))
    }

    /// Returns texts of which each selected key contains one. Empty: any key may be selected.
    pub fn key_parts(&self) -> Vec<Vec<u8>> {
        let mut parts: Vec<String> = self.keys.iter().chain(&self.prefixes).cloned().collect();
        parts.extend(self.releases.iter().map(|release| format!("/{RELEASE_RECORD}{release}.v")));
        if self.has_all_resources() {
            parts.extend(self.namespaces.iter().flat_map(|of| [format!("/{of}/"), format!("/namespaces/{of}")]));
        }

        for WantedResource { plurals, name, .. } in &self.resources {
            let tails = match name {
                Some(name) if self.namespaces.is_empty() => {
                    parts.push(format!("/{name}"));
                    continue;
                }
                Some(name) => self.namespaces.iter().map(|of| format!("{of}/{name}")).chain([name.clone()]).collect(),
                None if self.namespaces.is_empty() => vec![String::new()],
                None => self.namespaces.clone(),
            };

            // A custom resource may have the name of one that is stored under another.
            let stored = plurals.iter().flat_map(|of| [of, stored_as(of)]);
            parts.extend(stored.flat_map(|of| tails.iter().map(move |tail| format!("/{of}/{tail}"))));
        }

        parts.dedup();
        parts.into_iter().map(String::into_bytes).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyLayout;

    const KEYS: [&str; 9] = [
        "/registry/namespaces/shop",
        "/registry/deployments/shop/web",
        "/registry/deployments/shop2/web",
        "/registry/services/specs/shop/web",
        "/registry/serving.knative.dev/services/shop/web",
        "/registry/networkpolicies/shop/web",
        "/registry/ingress/shop2/web",
        "/registry/minions/shop",
        "/other/shop/a",
    ];

    #[test]
    fn objects_are_chosen_as_kubectl_names_them() {
        for (namespace, text, wanted) in [
            ("shop", "", &[0, 1, 3, 4, 5][..]),
            ("", "deploy", &[1, 2]),
            ("shop", "Deployment.apps/web", &[1]),
            ("", "deployments.example.com", &[]),
            ("shop", "svc", &[3, 4]),
            ("", "service.serving.knative.dev/web", &[4]),
            ("", "networkpolicy", &[5]),
            ("shop2", "ingress/web", &[6]),
            ("shop2", "node/shop", &[7]),
            ("shop", "ns", &[0]),
            ("shop", "deployments.v1.apps,netpol", &[1, 5]),
            ("shop2", "all", &[2]),
            ("", "/other/shop/a", &[8]),
        ] {
            let mut selection = ObjectSelection::default();
            selection.namespaces.extend(Some(namespace.to_string()).filter(|of| !of.is_empty()));
            Some(text).filter(|text| !text.is_empty()).into_iter().for_each(|text| selection.add(text));
            let has = |key: &str| selection.has(key.as_bytes(), &KeyLayout::default().name(key.as_bytes()));
            assert_eq!((0..KEYS.len()).filter(|at| has(KEYS[*at])).collect::<Vec<_>>(), wanted, "{namespace} {text}");
            let parts: Vec<String> =
                selection.key_parts().into_iter().map(|of| String::from_utf8(of).unwrap()).collect();
            assert!(wanted.iter().all(|at| parts.iter().any(|part| KEYS[*at].contains(part))), "{parts:?}");
        }
    }
}
