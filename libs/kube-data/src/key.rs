//! The keys of a kube-apiserver: `PREFIX/[GROUP/]RESOURCE/[NAMESPACE/]NAME`.

use std::collections::HashSet;
use std::fmt;

/// The resource of CustomResourceDefinitions.
pub const CRDS: &str = "customresourcedefinitions.apiextensions.k8s.io";

/// What follows the prefix in some keys of every control plane. The first always exists, and the
/// others are written every few seconds.
pub const PREFIX_MARKERS: [&str; 3] = ["/namespaces/kube-system", "/masterleases/", "/leases/kube-system/"];

const PREFIX_DEFAULT: &str = "/registry";

/// The prefix of OpenShift's own API servers, and that of the kube-apiserver beside them. Their
/// keys have no group.
const OPENSHIFT_PREFIXES: (&str, &str) = ("/openshift.io/", "/kubernetes.io");
pub(crate) const OPENSHIFT_GROUP: &str = "openshift.io";

/// What the name of a Secret or a ConfigMap begins with in which Helm records a release.
pub(crate) const RELEASE_RECORD: &str = "sh.helm.release.v1.";

/// Prefixes that are remembered, and the bytes of one. Keys below others count as plain keys.
const PREFIXES_MAX: usize = 10_000;
const PREFIX_BYTES_MAX: usize = 256;

/// Resources whose keys have another name.
const RENAMED: [(&str, &str); 5] = [
    ("services", "services/specs"),
    ("endpoints", "services/endpoints"),
    ("nodes", "minions"),
    ("replicationcontrollers", "controllers"),
    ("ingresses", "ingress"),
];

/// Returns what stands for a resource in keys, without its group.
pub(crate) fn stored_as(resource: &str) -> &str {
    RENAMED.iter().find(|(name, _)| *name == resource).map_or(resource, |(_, stored)| stored)
}

/// What a key says of its object.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectName {
    /// The `--etcd-prefix` of its kube-apiserver. `None` for a key that is not Kubernetes'.
    pub prefix: Option<String>,
    /// Empty for an object of the whole cluster.
    pub namespace: String,
    /// As in `pods` and `widgets.example.com`. Of other data it is the key's first two parts.
    pub resource: String,
    /// Of other data it is the whole key.
    pub name: String,
}

impl ObjectName {
    /// Returns whether it is of this resource of Kubernetes.
    pub fn is(&self, resource: &str) -> bool {
        self.prefix.is_some() && self.resource == resource
    }

    /// Returns the name and the version of the Helm release that it records.
    pub fn recorded_release(&self) -> Option<(&str, u64)> {
        if !self.is("secrets") && !self.is("configmaps") {
            return None;
        }

        let rest = self.name.strip_prefix(RELEASE_RECORD)?;
        let (release, version) = rest.rsplit_once(".v")?;
        Some((release, version.parse().ok()?))
    }

    /// Returns the key of a cluster-wide object of the same control plane.
    pub fn key_beside(&self, resource: &str, name: &str) -> Vec<u8> {
        let path = match resource.split_once('.') {
            Some((resource, group)) => format!("{group}/{resource}"),
            None => stored_as(resource).to_string(),
        };
        format!("{}/{path}/{name}", self.prefix.as_deref().unwrap_or_default()).into_bytes()
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.prefix, self.namespace.as_str()) {
            (None, _) => write!(f, "{}", self.name),
            (Some(_), "") => write!(f, "{}/{}", self.resource, self.name),
            (Some(_), namespace) => write!(f, "{}/{} in {namespace}", self.resource, self.name),
        }
    }
}

/// The prefixes under which kube-apiservers keep their keys in one store.
#[derive(Clone, Debug, Default)]
pub struct KeyLayout {
    prefixes: HashSet<String>,
}

impl KeyLayout {
    /// Notes the prefix of a key that has one of the [`PREFIX_MARKERS`].
    pub fn learn(&mut self, key: &[u8]) {
        let Some((folder, name)) = str::from_utf8(key).ok().and_then(|key| key.rsplit_once('/')) else { return };
        let prefix = match folder.strip_suffix("/namespaces") {
            Some(prefix) if name == "kube-system" => Some(prefix),
            _ => folder.strip_suffix("/masterleases").or_else(|| folder.strip_suffix("/leases/kube-system")),
        };

        let Some(prefix) = prefix else { return };
        if prefix.len() <= PREFIX_BYTES_MAX && self.prefixes.len() < PREFIXES_MAX {
            self.prefixes.insert(prefix.to_string());
        }
    }

    /// Returns true if no key has shown a prefix. The default of Kubernetes counts anyway.
    pub fn is_empty(&self) -> bool {
        self.prefixes.is_empty()
    }

    /// Returns what a key says of its object.
    pub fn name(&self, key: &[u8]) -> ObjectName {
        let Ok(text) = str::from_utf8(key) else { return plain(&key.escape_ascii().to_string()) };

        // The shortest prefix counts, because the name of a namespace can look like a marker.
        let mut splits = text.match_indices('/').map(|(at, _)| (&text[..at], &text[at + 1..]));
        let found = splits.find(|(prefix, _)| *prefix == PREFIX_DEFAULT || self.prefixes.contains(*prefix));
        let name = found.and_then(|(prefix, path)| of_kubernetes(prefix, path));
        name.or_else(|| of_openshift(text)).unwrap_or_else(|| plain(text))
    }
}

fn of_openshift(key: &str) -> Option<ObjectName> {
    let (own_prefix, kubernetes_prefix) = OPENSHIFT_PREFIXES;
    let path = key.strip_prefix(own_prefix)?;
    // `oauth/clients/NAME` is an `oauthclients` of the whole cluster.
    let path = path.strip_prefix("oauth/").map_or(path.to_string(), |rest| format!("oauth{rest}"));
    of_kubernetes(kubernetes_prefix, &format!("{OPENSHIFT_GROUP}/{path}"))
}

fn of_kubernetes(prefix: &str, path: &str) -> Option<ObjectName> {
    // An aggregated API server puts a group of its own before that of the resource.
    let path = match path.split_once('/') {
        Some((_, rest)) if begins_with_group(path) && begins_with_group(rest) => rest,
        _ => path,
    };

    let renamed = RENAMED.iter().find_map(|(name, stored)| Some((name, path.strip_prefix(stored)?.strip_prefix('/')?)));
    let (resource, rest) = match (renamed, path.split_once('/')?) {
        (Some((name, rest)), _) => (name.to_string(), rest),
        (None, (group, rest)) if group.contains('.') => {
            let (resource, rest) = rest.split_once('/')?;
            (format!("{resource}.{group}"), rest)
        }
        (None, (resource, rest)) => (resource.to_string(), rest),
    };

    let (namespace, name) = rest.split_once('/').unwrap_or(("", rest));
    if name.is_empty() || name.contains('/') {
        return None;
    }
    Some(ObjectName {
        prefix: Some(prefix.to_string()),
        namespace: namespace.to_string(),
        resource,
        name: name.to_string(),
    })
}

fn begins_with_group(path: &str) -> bool {
    path.split_once('/').is_some_and(|(first, _)| first.contains('.'))
}

fn plain(key: &str) -> ObjectName {
    let parts = 2 + usize::from(key.starts_with('/'));
    let end = key.match_indices('/').take(parts).last().map_or(0, |(at, _)| at + 1);
    ObjectName { resource: key[..end].to_string(), name: key.to_string(), ..ObjectName::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_under_any_prefix() {
        for prefix in ["/registry", "/kubernetes.io", "/clusters/acme.example.com", ""] {
            let mut layout = KeyLayout::default();
            for path in ["/configmaps/namespaces/kube-system", "/namespaces/kube-system"] {
                layout.learn(format!("{prefix}{path}").as_bytes());
            }
            for (path, wanted) in [
                ("/pods/shop/web-1", "pods/web-1 in shop"),
                ("/configmaps/namespaces/kube-system", "configmaps/kube-system in namespaces"),
                ("/services/specs/shop/web", "services/web in shop"),
                ("/services/endpoints/shop/web", "endpoints/web in shop"),
                ("/minions/a.example.com", "nodes/a.example.com"),
                ("/ingressclasses/nginx", "ingressclasses/nginx"),
                ("/clusterroles/system:node", "clusterroles/system:node"),
                ("/example.com/pods/shop/a", "pods.example.com/a in shop"),
                ("/example.com/planets/mars", "planets.example.com/mars"),
            ] {
                let key = format!("{prefix}{path}");
                let name = layout.name(key.as_bytes());
                assert_eq!(name.to_string(), wanted, "{key}");
                assert!(!name.namespace.is_empty() || name.key_beside(&name.resource, &name.name) == key.as_bytes());
            }
        }
    }

    #[test]
    fn keys_of_other_api_servers_have_the_namespaces_of_the_kube_apiserver() {
        for (key, wanted, prefix) in [
            ("/openshift.io/routes/shop/web", "routes.openshift.io/web in shop", "/kubernetes.io"),
            ("/openshift.io/oauth/clients/console", "oauthclients.openshift.io/console", "/kubernetes.io"),
            ("/registry/a.example.com/a.example.com/fish/shop/cod", "fish.a.example.com/cod in shop", "/registry"),
            ("/registry/a.example.com/b.example.com/seas/north", "seas.b.example.com/north", "/registry"),
        ] {
            let name = KeyLayout::default().name(key.as_bytes());
            assert_eq!((&name.to_string()[..], name.prefix.as_deref()), (wanted, Some(prefix)));
        }
    }

    #[test]
    fn other_keys_count_under_their_first_two_parts() {
        for (key, resource, name) in [
            (&b"/service/db/members/a"[..], "/service/db/", "/service/db/members/a"),
            (b"jobs/7/a/b", "jobs/7/", "jobs/7/a/b"),
            (b"compact_rev_key", "", "compact_rev_key"),
            (b"/registry/a/b/c/d", "/registry/a/", "/registry/a/b/c/d"),
            (b"/registry/pods/\xff", "/registry/pods/", "/registry/pods/\\xff"),
        ] {
            let got = KeyLayout::default().name(key);
            assert_eq!((got.prefix, &got.resource[..], &got.name[..]), (None, resource, name));
        }
    }
}
