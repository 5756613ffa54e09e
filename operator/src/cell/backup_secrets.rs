//! The Secrets from which a managed cell's members read the backup's keys and credentials.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{PodTemplateSpec, Secret};
use serde_json::json;

use super::scope::ManagedScope;
use crate::api::schema::short_hash;
use crate::keyring;
use crate::problem::Problem;
use crate::reason::Reason;

/// Annotation of pods: a hash of the backup's Secrets, so that a change of them restarts the pods.
pub(super) const BACKUP_ANNOTATION: &str = "tenure.dev/backup-secrets";

/// The pods' volume with the keys.
pub(super) const KEYS_VOLUME: &str = "backup";

/// What the pods get.
pub(super) struct BackupSecrets {
    /// Of the keys and the credentials, which members read only when they start.
    pub(super) hash: String,
    /// The Secret with the keys. Version 0.5.0 has given the pods that of the spec.
    pub(super) keys_name: String,
}

impl BackupSecrets {
    /// Keeps the spec's keys, and returns the copy. `None`: the cell has no backup.
    pub(super) async fn keep(cell: ManagedScope<'_>) -> Result<Option<Self>, Problem> {
        let Some(backup) = &cell.spec.backup else { return Ok(None) };
        let missing = |name: &str, detail: &str| {
            let message = format!("the backup needs the Secret {}/{name}{detail}", cell.operator.namespace);
            Problem::new(Reason::SecretNotFound, message)
        };

        let keys_name = kept_keys_name(cell);
        let file = keyring::keep(cell.operator, &backup.key_secret_name, &keys_name).await?;
        let file = file.ok_or_else(|| missing(&backup.key_secret_name, ", with the entry key"))?;

        let mut credentials = None;
        if let Some(name) = &backup.credentials_secret_name {
            let secret = cell.operator.own_api::<Secret>().get_opt(name).await?;
            credentials = secret.ok_or_else(|| missing(name, ""))?.data;
        }

        let hash = short_hash(json!([ByteString(file), credentials]).to_string());
        Ok(Some(BackupSecrets { hash, keys_name }))
    }

    /// Returns what the pods of a template get.
    pub(super) fn of(template: &PodTemplateSpec) -> Option<Self> {
        let hash = template.metadata.as_ref()?.annotations.as_ref()?.get(BACKUP_ANNOTATION)?.clone();
        let volume = template.spec.as_ref()?.volumes.iter().flatten().find(|volume| volume.name == KEYS_VOLUME)?;
        Some(BackupSecrets { hash, keys_name: volume.secret.as_ref()?.secret_name.clone()? })
    }
}

/// Returns the name of the operator's copy of the keys. It outlives the `Cell`, as the backup does.
pub(super) fn kept_keys_name(cell: ManagedScope<'_>) -> String {
    cell.names.of("kept-keys")
}
