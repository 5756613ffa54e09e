//! What the operator needs to know of a tenant beside its description: who has suspended it, and
//! which Kubernetes data it has.

use tenure_admin_api::v1 as api;
#[doc(hidden)]
pub use tenure_archive::loss::Loss;
#[doc(hidden)]
pub use tenure_storage::missing::{LOSS_LABELS, RESTRICTED_LABEL};
use tenure_storage::{Auth, HistoryEnd, Profile, TenantPhase};
use tonic::Status;

use super::cell::Reached;

/// The label of a tenant that the operator looks after. Its value is the name of the `Tenant`.
pub const OBJECT_NAME_LABEL: &str = tenure_admin_api::OBJECT_NAME_LABEL;

/// Internal. The label with the namespace of that `Tenant`.
#[doc(hidden)]
pub const OBJECT_NAMESPACE_LABEL: &str = "tenure.dev/namespace";

/// The label of a tenant that the operator has suspended. The operator ends no other suspension.
pub const OPERATOR_SUSPENSION_LABEL: &str = "tenure.dev/suspended-by-operator";

/// Internal. The label of a tenant that its cell has stopped.
#[doc(hidden)]
pub const STOPPED_LABEL: &str = tenure_storage::profile::STOPPED_LABEL;

/// Internal. Returns why the cell has stopped a tenant, if it has.
#[doc(hidden)]
pub fn stopped_because(tenant: &api::Tenant) -> Option<&str> {
    if tenant.state() != api::State::Suspended {
        return None;
    }
    tenant.labels.get(STOPPED_LABEL).map(String::as_str)
}

/// Internal. Returns whether an etcd has taken over from a tenant, or is about to.
#[doc(hidden)]
pub fn has_fallen_back(tenant: &api::Tenant) -> bool {
    tenant.labels.contains_key(tenure_admin_api::FALLEN_BACK_LABEL)
}

/// Returns whether a tenant is suspended, and not by the operator.
pub fn is_suspended_by_hand(tenant: &api::Tenant) -> bool {
    let is_by_operator = tenant.labels.contains_key(OPERATOR_SUSPENSION_LABEL) && stopped_because(tenant).is_none();
    tenant.state() == api::State::Suspended && !is_by_operator
}

/// Returns the same for the settings in a backup.
pub(crate) fn has_suspension_by_hand(profile: &Profile) -> bool {
    profile.phase == TenantPhase::Suspended && !profile.labels.contains_key(OPERATOR_SUSPENSION_LABEL)
}

/// Suspends the tenant of these settings, so that the operator does not resume it.
pub(crate) fn suspend_by_hand(profile: &mut Profile) {
    profile.phase = TenantPhase::Suspended;
    profile.labels.remove(OPERATOR_SUSPENSION_LABEL);
}

/// The keys of one kube-apiserver in a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredPlane {
    /// Its `--etcd-prefix`, without the slash.
    pub prefix: String,
    pub keys: u64,
    /// The users who have the role that is named like the prefix. `None`: there is no such role.
    pub users: Option<Vec<String>>,
}

/// Returns the control planes whose keys a tenant has, the largest first. The cell reads all the
/// tenant's keys for that.
///
/// # Errors
/// The cell's.
pub async fn stored_planes(cell: &mut Reached, name: &str) -> Result<Vec<StoredPlane>, Status> {
    let usage = cell.client.get_usage(api::GetUsageRequest { name: name.to_string() }).await?.into_inner();

    // The end of a history has the users. No change comes before it, but for the newest ones.
    let after = api::Position { revision: usage.usage.map_or(0, |usage| usage.revision), sub: u32::MAX };
    let request = api::ReadHistoryRequest { name: name.to_string(), after: Some(after) };
    let mut messages = cell.client.read_history(request).await?.into_inner();
    while let Some(message) = messages.message().await? {
        if !message.end.is_empty() {
            let end = HistoryEnd::decode(&message.end.into()).map_err(|error| Status::data_loss(error.to_string()))?;
            return Ok(planes_in(&usage.prefixes, &end.auth.unwrap_or_default()));
        }
    }
    Err(Status::unavailable("the connection to the cell was lost"))
}

/// A prefix is a control plane's if it has namespaces, which every kube-apiserver creates.
fn planes_in(folders: &[api::get_usage_response::Prefix], auth: &Auth) -> Vec<StoredPlane> {
    let prefixes = folders.iter().filter_map(|folder| folder.prefix.strip_prefix('/')?.strip_suffix("/namespaces/"));
    let mut planes: Vec<StoredPlane> = prefixes.map(|prefix| plane_at(prefix, folders, auth)).collect();
    planes.sort_by_key(|plane| std::cmp::Reverse(plane.keys));
    planes
}

fn plane_at(prefix: &str, folders: &[api::get_usage_response::Prefix], auth: &Auth) -> StoredPlane {
    let start = format!("/{prefix}/");
    let keys = folders.iter().filter(|folder| folder.prefix.starts_with(&start)).map(|folder| folder.keys).sum();

    let holders = auth.users.iter().filter(|(_, user)| user.roles.contains(prefix)).map(|(name, _)| name.clone());
    let users = if auth.roles.contains_key(prefix) { Some(holders.collect()) } else { None };
    StoredPlane { prefix: prefix.to_string(), keys, users }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_prefix_with_namespaces_is_a_control_plane() {
        let folders = [("/a/namespaces/", 4), ("/ab/namespaces/", 4), ("/ab/pods/", 3), ("/cilium/state/", 9), ("", 1)];
        let folders =
            folders.map(|(prefix, keys)| api::get_usage_response::Prefix { prefix: prefix.into(), keys, bytes: 0 });
        let mut auth = Auth::default();
        auth.roles.entry("a".into()).or_default();
        let planes = planes_in(&folders, &auth);
        let planes = Vec::from_iter(planes.iter().map(|plane| (&*plane.prefix, plane.keys, plane.users.clone())));
        assert_eq!(planes, [("ab", 7, None), ("a", 4, Some(Vec::new()))]);
    }
}
