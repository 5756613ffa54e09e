//! Whether a control plane of Kamaji will find the data of its tenant.
//!
//! Kamaji names a plane's prefix and user after the UID of the TenantControlPlane, unless the spec
//! has them. So an object that is created again begins empty, beside its former keys.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::json;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::hosted::{StoredPlane, stored_planes};
use tenure_provisioner::output::shell_word;

use crate::api::tenant::KamajiStatus;
use crate::context::Operator;
use crate::link::CellLink;
use crate::planes::{PlaneSetup, pods_of};
use crate::problem::Problem;
use crate::reason::Reason;

/// What is wrong with a plane.
pub(super) struct Misfit {
    pub(super) problem: Problem,
    /// The plane has written nothing yet. It is shut out, because its kubelets would stop all pods
    /// that an empty kube-apiserver does not know.
    pub(super) would_begin_empty: bool,
}

/// Puts the prefix and the user of the tenant's data into the status, and compares the plane's.
/// `was_shut_out`: the plane is not admitted at present.
pub(super) async fn check(
    operator: &Operator,
    link: &mut CellLink,
    tenant: &api::Tenant,
    plane: Option<&PlaneSetup>,
    was_shut_out: bool,
    status: &mut KamajiStatus,
) -> Result<Option<Misfit>, Problem> {
    let timeline = Some(tenant.lineage.as_ref().map_or_else(|| tenant.id.to_string(), |of| of.timeline.clone()));
    let has_keys = tenant.usage.as_ref().is_some_and(|usage| usage.keys > 0);
    let is_as_shown = |plane: &PlaneSetup| {
        status.data_store_schema.as_ref() == Some(&plane.schema)
            && status.data_store_username.as_ref() == Some(&plane.user)
    };
    if has_keys && status.read_timeline == timeline && plane.is_none_or(is_as_shown) {
        return Ok(None);
    }

    let stored = if has_keys { stored_planes(link, &tenant.name).await? } else { Vec::new() };
    let other = stored.iter().find(|stored| plane.is_none_or(|plane| plane.schema != stored.prefix));
    let shown = other.or(stored.first());
    status.data_store_schema = shown.map(|shown| shown.prefix.clone());
    status.data_store_username = shown.and_then(|shown| user_of(shown, plane)).cloned();

    let mut found = plane.and_then(|plane| misfit(plane, &stored));
    if was_shut_out
        && found.is_none()
        && let Some(plane) = plane
    {
        found = stale_pod(operator, plane).await?;
    }

    // The cell reads all keys for an answer, so a plain one is kept.
    let is_plain = stored.len() == 1 && found.is_none();
    status.read_timeline = if is_plain { timeline } else { None };
    Ok(found)
}

fn user_of<'a>(stored: &'a StoredPlane, plane: Option<&PlaneSetup>) -> Option<&'a String> {
    let users = stored.users.as_ref()?;
    users.iter().find(|user| plane.is_some_and(|plane| plane.user == **user)).or(users.first())
}

/// Returns the command that gives a plane this prefix and its user. Kamaji prefers the status to
/// the spec, whose fields cannot change. A deletion of the plane would erase keys and Secrets.
fn switch_to(data: &StoredPlane, plane: &PlaneSetup) -> String {
    let (namespace, name) = plane.title.split_once('/').unwrap_or_default();
    let setup = json!({ "schema": data.prefix, "user": user_of(data, Some(plane)).unwrap_or(&plane.user) });
    let patch = json!({ "status": { "storage": { "setup": setup } } }).to_string();
    let command = format!("kubectl -n {namespace} patch tenantcontrolplane {name} --subresource=status --type=merge");
    format!("{command} -p {} && {}", shell_word(&patch), restart(plane))
}

/// Returns the command that ends all pods of a plane. In a roll the old ones would stay until the
/// new ones are ready.
fn restart(plane: &PlaneSetup) -> String {
    let (namespace, name) = plane.title.split_once('/').unwrap_or_default();
    format!("kubectl -n {namespace} delete deployment {name} --ignore-not-found")
}

/// Keeps a plane shut out that is corrected, while one of its pods would still begin empty.
async fn stale_pod(operator: &Operator, plane: &PlaneSetup) -> Result<Option<Misfit>, Problem> {
    let pods = pods_of(operator, &plane.title).await?;
    let Some(pod) = pods.iter().find(|pod| has_other_prefix(pod, &plane.schema)) else { return Ok(None) };

    let why =
        format!("the control plane {} is shut out while its pod {} has the old prefix", plane.title, pod.name_any());
    let problem = Problem::new(Reason::PlaneMissesData, format!("{why}: if that lasts, run {}", restart(plane)));
    Ok(Some(Misfit { problem, would_begin_empty: true }))
}

fn has_other_prefix(pod: &Pod, schema: &str) -> bool {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let mut args = containers.flat_map(|container| container.args.iter().flatten());
    args.any(|arg| arg.strip_prefix("--etcd-prefix=/").is_some_and(|prefix| prefix != schema))
}

fn misfit(plane: &PlaneSetup, stored: &[StoredPlane]) -> Option<Misfit> {
    let PlaneSetup { title, schema, .. } = plane;
    let own = stored.iter().find(|stored| stored.prefix == *schema);
    let folder = |prefix: &str| shell_word(&format!("/{prefix}/"));

    let message = match (own, stored.iter().find(|stored| stored.prefix != *schema)) {
        (None, Some(data)) => format!(
            "the control plane {title} is shut out, because it would begin empty beside {} keys under {}: to begin \
             empty, give it a new Tenant; to use those keys, run {}",
            data.keys,
            folder(&data.prefix),
            switch_to(data, plane)
        ),
        (Some(own), Some(data)) => format!(
            "the control plane {title} uses {} keys under {}, and not the {} under {other}: if the plane has all its \
             objects, run etcdctl del --prefix {other} with the Tenant's Secret; only if it lacks them, run {}",
            own.keys,
            folder(schema),
            data.keys,
            switch_to(data, plane),
            other = folder(&data.prefix),
        ),
        (Some(own @ StoredPlane { users: Some(users), .. }), None) if !users.contains(&plane.user) => {
            let remedy = if users.is_empty() {
                format!("etcdctl role delete {} with the Tenant's Secret", shell_word(schema))
            } else {
                switch_to(own, plane)
            };
            format!(
                "Kamaji cannot start the control plane {title}, because its user lacks the role of its keys: run {remedy}"
            )
        }
        (Some(_) | None, None) => return None,
    };
    Some(Misfit { problem: Problem::new(Reason::PlaneMissesData, message), would_begin_empty: own.is_none() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plane_that_has_written_nothing_is_shut_out() {
        let data = |prefix: &str, users: Option<&[&str]>| StoredPlane {
            prefix: prefix.into(),
            keys: 50,
            users: users.map(|users| users.iter().map(ToString::to_string).collect()),
        };
        let plane =
            PlaneSetup { title: "default/a".into(), schema: "new".into(), user: "ada".into(), ..PlaneSetup::default() };
        let old = data("old", Some(&["bob"]));
        for (stored, wanted) in [
            (vec![], None),
            (vec![data("new", None)], None),
            (vec![data("new", Some(&["bob", "ada"]))], None),
            (vec![old.clone()], Some((true, r#"{"schema":"old","user":"bob"}"#))),
            (vec![data("new", Some(&["ada"])), old], Some((false, "all its objects, run etcdctl del --prefix /old/ "))),
            (vec![data("new", Some(&["bob"]))], Some((false, r#"{"schema":"new","user":"bob"}"#))),
            (vec![data("new", Some(&[]))], Some((false, "etcdctl role delete new "))),
        ] {
            let found = misfit(&plane, &stored);
            assert_eq!(
                found.as_ref().map(|found| found.would_begin_empty),
                wanted.map(|wanted| wanted.0),
                "{stored:?}"
            );
            assert!(
                found.zip(wanted).is_none_or(|(found, wanted)| found.problem.message.contains(wanted.1)),
                "{stored:?}"
            );
        }
    }
}
