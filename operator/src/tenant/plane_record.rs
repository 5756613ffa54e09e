//! The record of the control plane of Kamaji that a tenant's keys belong to
//! (docs/design/operator.md, "Erasures").
//!
//! Two labels in the cell hold it. One names the plane. The other names its *witness*, the key of
//! the namespace `kube-system`, which Kubernetes never deletes. The cell reads that label too, and
//! keeps the tenant's history while the witness is gone or younger.
//!
//! What must hold: a plane is recorded before its Secrets are saved. Otherwise an empty successor
//! would get the old CA, and the old nodes would stop their pods.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::runtime::events::EventType;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::labels::{ANCHOR_LABEL, LEFT_LABEL, PLANE_LABEL};

use super::steps::TenantScope;
use super::stored_keys;
use crate::api::schema::short_hash;
use crate::context::Operator;
use crate::link::CellLink;
use crate::planes::{IDENTITY_SECRETS, PlaneSetup, setup_of};
use crate::problem::Problem;
use crate::reason::Reason;

const WITNESS_SUFFIX: &str = "/namespaces/kube-system";

/// Stands for an identity in a label, until the plane has all its Secrets.
const NO_IDENTITY: &str = "-";

/// A tenant with more labels gets no [`mark`]. It has room for 64, and the records of its plane and
/// of a suspension matter more.
const MARKED_LABELS_MAX: usize = 58;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct PlaneRecord {
    pub(super) title: String,
    pub(super) uid: String,
    pub(super) schema: String,
    /// The revision that has created the witness. `None`: the plane had not started when it was
    /// last seen.
    pub(super) birth: Option<i64>,
    /// A revision after all earlier erasures, and before that of this plane.
    pub(super) since: i64,
    /// See [`identity_of`].
    pub(super) identity: Option<String>,
}

impl PlaneRecord {
    pub(super) fn of(labels: &HashMap<String, String>) -> Option<Self> {
        let [title, uid, since, identity] = Vec::from_iter(labels.get(PLANE_LABEL)?.split(' '))[..] else {
            return None;
        };
        let (birth, witness) = labels.get(ANCHOR_LABEL)?.split_once(' ')?;
        let birth: i64 = birth.parse().ok()?;

        Some(PlaneRecord {
            title: title.to_string(),
            uid: uid.to_string(),
            schema: witness.strip_prefix('/')?.strip_suffix(WITNESS_SUFFIX)?.to_string(),
            birth: if birth > 0 { Some(birth) } else { None },
            since: since.parse().ok()?,
            identity: if identity == NO_IDENTITY { None } else { Some(identity.to_string()) },
        })
    }

    pub(super) fn labels(&self) -> [(&'static str, String); 2] {
        let identity = self.identity.as_deref().unwrap_or(NO_IDENTITY);
        let plane = format!("{} {} {} {identity}", self.title, self.uid, self.since);
        let anchor = format!("{} {}", self.birth.unwrap_or(0), self.witness());
        [(PLANE_LABEL, plane), (ANCHOR_LABEL, anchor)]
    }

    pub(super) fn witness(&self) -> String {
        witness_of(&self.schema)
    }

    /// Returns whether the tenant has the witness that was recorded.
    pub(super) async fn is_intact(&self, link: &mut CellLink, tenant: &api::Tenant) -> Result<bool, Problem> {
        let birth = birth_of(link, tenant, &self.schema).await?;
        Ok(birth.is_some() && birth == self.birth)
    }
}

/// Returns whether a tenant has lost the keys of its plane, also if no operator has seen that yet.
pub(super) async fn has_lost_witness(link: &mut CellLink, tenant: &api::Tenant) -> Result<bool, Problem> {
    match PlaneRecord::of(&tenant.labels) {
        Some(record) if record.birth.is_some() => Ok(!record.is_intact(link, tenant).await?),
        Some(_) | None => Ok(false),
    }
}

/// Returns whether a tenant has the old keys of a plane that has migrated away, and is gone now.
pub(super) async fn is_forsaken(operator: &Operator, tenant: &api::Tenant) -> Result<bool, Problem> {
    match PlaneRecord::of(&tenant.labels) {
        Some(record) if tenant.labels.contains_key(LEFT_LABEL) => {
            Ok(setup_of(operator, &record.title).await?.is_none_or(|plane| plane.uid != record.uid))
        }
        Some(_) | None => Ok(false),
    }
}

fn witness_of(schema: &str) -> String {
    format!("/{schema}{WITNESS_SUFFIX}")
}

async fn birth_of(link: &mut CellLink, tenant: &api::Tenant, schema: &str) -> Result<Option<i64>, Problem> {
    let birth = stored_keys::read(link, tenant, &witness_of(schema)).await?.create_revision;
    Ok(if birth > 0 { Some(birth) } else { None })
}

/// Returns a hash of the public keys that make a plane the same cluster. `None`: one is missing.
pub(super) async fn identity_of(operator: &Operator, title: &str) -> Result<Option<String>, Problem> {
    let (namespace, plane) = title.split_once('/').unwrap_or_default();
    let secrets = Api::<Secret>::namespaced(operator.client.clone(), namespace);

    let mut public = Vec::new();
    for (suffix, entry) in IDENTITY_SECRETS {
        let secret = secrets.get_opt(&format!("{plane}-{suffix}")).await?;
        let Some(content) = secret.and_then(|secret| secret.data?.remove(entry)) else { return Ok(None) };
        public.extend(content.0);
    }
    Ok(Some(short_hash(public)))
}

pub(super) fn revision_of(tenant: &api::Tenant) -> i64 {
    tenant.usage.as_ref().map_or(0, |usage| usage.revision)
}

/// Returns namespace and name of the planes that use the tenant.
pub(super) fn users(scope: &TenantScope<'_>) -> Vec<String> {
    Vec::from_iter(scope.status.kamaji.iter().flat_map(|status| status.planes.keys().cloned()))
}

/// Records the plane that uses the tenant, also before it has keys. `store` names the DataStore.
pub(super) async fn record_user(
    scope: &TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    store: &str,
    recorded: Option<&PlaneRecord>,
) -> Result<(), Problem> {
    // A further user must not leave the record behind, because the cell compacts by it.
    let mut users = users(scope);
    if users.len() > 1 {
        users.retain(|title| recorded.is_some_and(|recorded| recorded.title == *title));
    }
    let [title] = &users[..] else { return Ok(()) };
    let Some(plane) = setup_of(scope.operator, title).await? else { return Ok(()) };
    let birth = match birth_of(link, tenant, &plane.schema).await {
        // The plane is recorded once its cell is upgraded, and is served meanwhile.
        Err(problem) if problem.reason == Reason::CellUnfit => return Ok(()),
        birth => birth?,
    };
    // A plane that finds no keys must not take the record of one that has some.
    if birth.is_none() && recorded.is_some_and(|recorded| recorded.birth.is_some()) {
        return Ok(());
    }

    // A Secret that is gone stays recorded, because its deletion may be the accident.
    let earlier = recorded.filter(|recorded| recorded.uid == plane.uid);
    let identity = identity_of(scope.operator, title).await?;
    let identity = identity.or(earlier.and_then(|earlier| earlier.identity.clone()));

    let unchanged = earlier.filter(|earlier| earlier.birth == birth);
    let since = unchanged.map_or(revision_of(tenant).max(birth.unwrap_or(0)), |earlier| earlier.since);
    let record = PlaneRecord { title: plane.title, uid: plane.uid, schema: plane.schema, birth, since, identity };
    if Some(&record) == recorded {
        return Ok(());
    }

    // A dying plane writes kube-system again. This one was alive after its key was read.
    let is_alive = |plane: PlaneSetup| plane.uid == record.uid && !plane.is_deleted && !plane.is_outside(store);
    if setup_of(scope.operator, title).await?.is_some_and(is_alive)
        && let Err(Problem { message, .. }) = relabel(link, tenant, &record.labels(), &[]).await
    {
        let message = format!("an erasure of the tenant would go unnoticed, because its label is refused: {message}");
        scope.operator.event(&scope.object, EventType::Warning, "PlaneNotRecorded", &message).await;
    }
    Ok(())
}

pub(super) async fn relabel(
    link: &mut CellLink,
    tenant: &api::Tenant,
    set: &[(&str, String)],
    remove: &[&str],
) -> Result<(), Problem> {
    let request = api::UpdateTenantRequest {
        name: tenant.name.clone(),
        labels: set.iter().map(|(name, value)| (name.to_string(), value.clone())).collect(),
        remove_labels: remove.iter().map(ToString::to_string).collect(),
        ..Default::default()
    };
    Ok(link.client.update_tenant(request).await.map(drop)?)
}

/// Sets or removes a label that only informs `check` and the alerts. A failure holds nothing up,
/// because the next reconcile tries again.
pub(super) async fn mark(link: &mut CellLink, tenant: &api::Tenant, label: &str, value: Option<&str>) {
    let marked = match (tenant.labels.get(label), value) {
        (present, _) if present.map(String::as_str) == value => return,
        (None, Some(_)) if tenant.labels.len() > MARKED_LABELS_MAX => return,
        (_, Some(value)) => relabel(link, tenant, &[(label, value.to_string())], &[]).await,
        (_, None) => relabel(link, tenant, &[], &[label]).await,
    };
    if let Err(Problem { message, .. }) = marked {
        tracing::warn!(tenant = tenant.name, label, message, "change a label");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_survives_its_labels() {
        for (birth, identity) in [(Some(7), Some("0f".to_string())), (None, None)] {
            let record = PlaneRecord {
                title: "shop/a".into(),
                uid: "1-2".into(),
                schema: "with space".into(),
                birth,
                since: 9,
                identity,
            };
            let mut labels = HashMap::from(record.labels().map(|(name, value)| (name.to_string(), value)));
            assert_eq!(PlaneRecord::of(&labels), Some(record));

            labels.remove(PLANE_LABEL);
            assert_eq!(PlaneRecord::of(&labels), None);
        }
    }
}
