//! A control plane's own Secrets, sealed in one key of its tenant (docs/design/operator.md, "Saved
//! Secrets").
//!
//! What must hold:
//!
//! - Only Secrets of the Tenant's namespace are saved, and only that namespace gets them back.
//! - A Secret that is gone stays saved, because its deletion may be the accident.
//! - What cannot be opened is never overwritten.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::api::PostParams;
use serde::{Deserialize, Serialize};
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::sealed::SealingKeys;

use super::plane_record::PlaneRecord;
use super::steps::TenantScope;
use super::stored_keys;
use crate::context::set_condition;
use crate::keyring::{self, KEPT_SEALING_KEYS};
use crate::link::CellLink;
use crate::objects::delete;
use crate::planes::{PLANE_KIND, setup_of};
use crate::problem::Problem;
use crate::reason::Reason;

const SECRETS_SAVED: &str = "SecretsSaved";

/// The Secret in the operator's namespace whose entry `key` seals.
const KEY_SECRET: &str = "tenure-sealing-key";

/// The tenant's key. It is below no prefix of a kube-apiserver.
pub(super) const RECORD_KEY: &str = "/tenure.dev/sealed-secrets";

/// That is half of the largest request which etcd takes by default.
const RECORD_BYTES_MAX: usize = 768 << 10;

/// Annotations are left out, because those of a token make Kubernetes fill the Secret.
#[derive(Clone, Deserialize, PartialEq, Serialize)]
struct SavedSecret {
    #[serde(rename = "type")]
    type_: Option<String>,
    labels: BTreeMap<String, String>,
    data: BTreeMap<String, ByteString>,
}

/// By their names.
type SavedSecrets = BTreeMap<String, SavedSecret>;

/// The tenant's key as it was read, and what it holds.
struct Record {
    stored: api::ReadKeyResponse,
    secrets: SavedSecrets,
}

/// Which Secrets in the namespace give way to the saved ones.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Replacing {
    Nothing,
    /// Those of a TenantControlPlane. They are about to be collected, or belong to an empty plane.
    OfPlanes,
}

/// Creates the saved Secrets that the namespace lacks.
pub(super) async fn put_back(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    replacing: Replacing,
) -> Result<(), Problem> {
    if scope.object.spec.save_secrets.is_none() {
        return Ok(());
    }

    let stored = stored_keys::read(link, tenant, RECORD_KEY).await?;
    let saved =
        if stored.revision > 0 { open(scope, &keys(scope).await?, stored)?.secrets } else { SavedSecrets::new() };

    let secrets = scope.operator.api_beside::<Secret>(&scope.object);
    for (name, secret) in &saved {
        if let Some(present) = secrets.get_opt(name).await? {
            let is_of_plane = present.owner_references().iter().any(|owner| owner.kind == PLANE_KIND);
            if replacing == Replacing::Nothing || !is_of_plane {
                continue;
            }
            delete(&secrets, &present).await?;
        }
        secrets.create(&PostParams::default(), &secret.to_object(name)).await?;
        scope.event("SecretRestored", &format!("created the Secret {name} as it was saved")).await;
    }

    scope.status.saved_secrets = Some(saved.into_keys().collect());
    Ok(())
}

/// Saves the Secrets if they have changed, and sets the condition.
pub(super) async fn save(scope: &mut TenantScope<'_>, link: &mut CellLink, tenant: &api::Tenant) {
    let saved = match &scope.object.spec.save_secrets {
        Some(wanted) => {
            let names = wanted.names.clone();
            save_wanted(scope, link, tenant, names).await
        }
        None => {
            scope.status.saved_secrets = None;
            let message = "a backup of the tenant lacks the control plane's CA and its key for tokens. \
                           Without those no node or kubeconfig reaches a restored cluster: set spec.saveSecrets, or \
                           back them up yourself";
            let conditions = &mut scope.status.conditions;
            set_condition(&scope.object, conditions, (SECRETS_SAVED, false), "NotWanted", message);
            return;
        }
    };

    if saved.as_ref().is_err_and(|problem| problem.reason == Reason::Outdated) {
        return;
    }
    let outcome = saved.as_ref().map(|()| ("Sealed", "the tenant has the Secrets of status.savedSecrets"));
    scope.operator.announce(&scope.object, &mut scope.status.conditions, SECRETS_SAVED, outcome).await;
}

async fn save_wanted(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    mut names: Vec<String>,
) -> Result<(), Problem> {
    // The field was added to a Tenant that has adopted saved Secrets.
    if scope.status.saved_secrets.is_none() {
        put_back(scope, link, tenant, Replacing::Nothing).await?;
    }

    let unsaved = |why: String| Problem::new(Reason::SecretsUnsaved, why);
    let keys = keys(scope).await?;
    let stored = stored_keys::read(link, tenant, RECORD_KEY).await?;
    let record = open(scope, &keys, stored)?;

    names.extend(names_of_planes(scope, tenant).await?);
    let secrets = scope.operator.api_beside::<Secret>(&scope.object);
    let mut wanted = record.secrets.clone();
    let mut missing = Vec::new();
    for name in names {
        match secrets.get_opt(&name).await? {
            Some(secret) => _ = wanted.insert(name, SavedSecret::of(secret)),
            None if wanted.contains_key(&name) => {}
            None => missing.push(name),
        }
    }

    let has_old_key = record.stored.revision > 0 && !keys.is_current(&record.stored.value);
    if wanted != record.secrets || has_old_key {
        let plain = serde_json::json!(wanted).to_string();
        if plain.len() > RECORD_BYTES_MAX {
            return Err(unsaved(format!("the Secrets have more than {} KiB: name fewer", RECORD_BYTES_MAX >> 10)));
        }
        let sealed = keys.seal(&place_of(scope), plain.as_bytes());
        stored_keys::replace(link, &tenant.name, RECORD_KEY, &record.stored, sealed).await?;
    }

    let is_empty = wanted.is_empty();
    scope.status.saved_secrets = Some(wanted.into_keys().collect());
    if !missing.is_empty() {
        return Err(unsaved(format!("this namespace has no Secret {}", missing.join(", "))));
    }
    if is_empty {
        return Err(unsaved("there is nothing to save before a control plane of Kamaji or a name in the spec".into()));
    }
    Ok(())
}

/// Returns the Secrets of the planes that use the tenant.
async fn names_of_planes(scope: &TenantScope<'_>, tenant: &api::Tenant) -> Result<Vec<String>, Problem> {
    let own_namespace = scope.object.namespace().unwrap_or_default();
    let recorded = PlaneRecord::of(&tenant.labels);
    let mut names = Vec::new();
    for (title, uid) in scope.status.kamaji.iter().flat_map(|status| &status.planes) {
        if !title.starts_with(&format!("{own_namespace}/")) {
            let message = format!("the control plane {title} is in another namespace, whose Secrets are not saved");
            return Err(Problem::new(Reason::SecretsUnsaved, message));
        }
        if recorded.as_ref().is_none_or(|recorded| recorded.uid != *uid) {
            let message = format!(
                "the control plane {title} is not recorded as the owner of the keys, so its deletion would go \
                 unnoticed: see the condition Ready and the events"
            );
            return Err(Problem::new(Reason::SecretsUnsaved, message));
        }
        if let Some(plane) = setup_of(scope.operator, title).await? {
            names.extend(plane.secrets);
        }
    }
    Ok(names)
}

async fn keys(scope: &TenantScope<'_>) -> Result<SealingKeys, Problem> {
    let title = format!("{}/{KEY_SECRET}", scope.operator.namespace);
    let Some(content) = keyring::keep(scope.operator, KEY_SECRET, KEPT_SEALING_KEYS).await? else {
        let message = format!("saveSecrets needs the Secret {title}, with the entry key: see docs/start/kamaji.md");
        return Err(Problem::new(Reason::SecretNotFound, message));
    };
    SealingKeys::parse(&content).map_err(|error| Problem::new(Reason::InvalidSecret, format!("{title}: {error}")))
}

fn place_of(scope: &TenantScope<'_>) -> String {
    format!("secrets of {}", scope.object.namespace().unwrap_or_default())
}

fn open(scope: &TenantScope<'_>, keys: &SealingKeys, stored: api::ReadKeyResponse) -> Result<Record, Problem> {
    if stored.revision == 0 {
        return Ok(Record { stored, secrets: SavedSecrets::new() });
    }

    let unreadable = |why: String| {
        let message = format!(
            "the saved Secrets cannot be read, because {why}: add the former key as a further line to the Secret \
             {}/{KEY_SECRET}. To give the Secrets up, remove spec.saveSecrets, and delete the tenant's key {RECORD_KEY}",
            scope.operator.namespace
        );
        Problem::new(Reason::SecretsUnreadable, message)
    };
    let plain = keys.open(&place_of(scope), &stored.value).map_err(|error| unreadable(error.to_string()))?;
    let secrets = serde_json::from_slice(&plain).map_err(|_| unreadable("their format is unknown".to_string()))?;
    Ok(Record { stored, secrets })
}

impl SavedSecret {
    fn of(secret: Secret) -> Self {
        let labels = secret.metadata.labels.unwrap_or_default();
        SavedSecret { type_: secret.type_, labels, data: secret.data.unwrap_or_default() }
    }

    fn to_object(&self, name: &str) -> Secret {
        let mut secret = Secret { type_: self.type_.clone(), data: Some(self.data.clone()), ..Secret::default() };
        secret.metadata.name = Some(name.to_string());
        secret.metadata.labels = Some(self.labels.clone());
        secret
    }
}
