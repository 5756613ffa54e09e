//! The keys of a tenant that hold its control plane's Secrets (docs/design/operator.md, "Saved
//! Secrets").
//!
//! One key has the sealed record of all Secrets. Before the content of a Secret changes there, the
//! whole record is copied into a key of its own, as a *former* record. A plain index lists those.
//!
//! What must hold:
//!
//! - A record is overwritten only if it is kept as a former one, or if the new one has all its
//!   content. That includes a record that cannot be opened.
//! - Every write may be repeated: the copy comes first, then the index, and then the record.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use serde::{Deserialize, Serialize};
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::sealed::{SealError, SealingKeys};

use super::stored_keys;
use crate::api::schema::short_hash;
use crate::api::secrets::{FormerCause, FormerSecrets};
use crate::context::{now_seconds, time_of};
use crate::link::CellLink;
use crate::problem::Problem;
use crate::reason::Reason;

/// The tenant's key with the record. Like the next one, it is below no prefix of a kube-apiserver.
const RECORD_KEY: &str = "/tenure.dev/sealed-secrets";

/// The tenant's key with the index. The former records are below it.
const INDEX_KEY: &str = "/tenure.dev/former-secrets";

/// That is half of the largest request which etcd takes by default.
const RECORD_BYTES_MAX: usize = 768 << 10;

/// Former records of each cause. A further one drops the second oldest, because the oldest has the
/// CA that the nodes trust if a host keeps making new ones.
const FORMER_RECORDS_MAX: usize = 8;

/// Helm installs no release over a Secret that lacks these annotations.
const HELM_PREFIX: &str = "meta.helm.sh/";

#[derive(Clone, Deserialize, PartialEq, Serialize)]
pub(super) struct SavedSecret {
    #[serde(rename = "type")]
    type_: Option<String>,
    labels: BTreeMap<String, String>,
    /// Only those of Helm, because those of a token make Kubernetes fill the Secret.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<String, String>,
    data: BTreeMap<String, ByteString>,
    /// Tells a rotation from a replacement. Version 0.5.0 saves none.
    uid: Option<String>,
}

/// By their names.
pub(super) type SavedSecrets = BTreeMap<String, SavedSecret>;

/// A key of the tenant as it was read, and what it holds.
pub(super) struct Record {
    stored: api::ReadKeyResponse,
    pub(super) secrets: Result<SavedSecrets, SealError>,
}

/// What a write has taken out of the record.
#[derive(Debug, PartialEq)]
pub(super) struct Change {
    pub(super) cause: FormerCause,
    /// The Secrets that have this cause.
    pub(super) names: Vec<String>,
}

pub(super) struct Vault<'a> {
    pub(super) link: &'a mut CellLink,
    pub(super) tenant: &'a api::Tenant,
    pub(super) keys: SealingKeys,
    /// Binds what is sealed to a namespace.
    pub(super) place: String,
}

/// Returns whether anything is saved in a tenant. That takes no sealing key.
pub(super) async fn has_record(link: &mut CellLink, tenant: &api::Tenant) -> Result<bool, Problem> {
    Ok(stored_keys::read(link, tenant, RECORD_KEY).await?.revision > 0)
}

impl Vault<'_> {
    /// Returns the record. It is empty if nothing is saved.
    pub(super) async fn read(&mut self) -> Result<Record, Problem> {
        self.open(RECORD_KEY).await
    }

    pub(super) async fn read_former(&mut self, id: &str) -> Result<Option<Record>, Problem> {
        let former = self.open(&key_of_former(id)).await?;
        Ok(former.exists().then_some(former))
    }

    /// Lists the former records, the oldest first.
    pub(super) async fn formers(&mut self) -> Result<Vec<FormerSecrets>, Problem> {
        let stored = stored_keys::read(self.link, self.tenant, INDEX_KEY).await?;
        Ok(index_in(&stored.value))
    }

    /// Writes the record, unless it has these Secrets and the present key. Returns what is kept as
    /// a former record for that.
    pub(super) async fn update(&mut self, old: &Record, wanted: &SavedSecrets) -> Result<Option<Change>, Problem> {
        let Ok(saved) = &old.secrets else { return self.write(old, wanted).await };
        if self.has_old_key(old) || without_uids(saved) != without_uids(wanted) {
            return self.write(old, wanted).await;
        }
        if saved == wanted {
            return Ok(None);
        }

        // Only UIDs or annotations are new, so all is saved also in a tenant that refuses writes.
        match self.write(old, wanted).await {
            Err(problem) if problem.reason == Reason::CellRefused => Ok(None),
            written => written,
        }
    }

    /// Writes the Secrets that a person has chosen in place of the record's.
    pub(super) async fn write_chosen(&mut self, old: &Record, wanted: &SavedSecrets) -> Result<(), Problem> {
        let cause = change_of(old.secrets.as_ref().ok(), wanted).map(|_| FormerCause::Discarded);
        self.replace(old, wanted, cause).await
    }

    async fn write(&mut self, old: &Record, wanted: &SavedSecrets) -> Result<Option<Change>, Problem> {
        let change = change_of(old.secrets.as_ref().ok(), wanted);
        self.replace(old, wanted, change.as_ref().map(|change| change.cause)).await?;
        Ok(change)
    }

    /// Writes the record, which gets another id by that. With a cause it keeps the old one.
    async fn replace(
        &mut self,
        old: &Record,
        wanted: &SavedSecrets,
        cause: Option<FormerCause>,
    ) -> Result<(), Problem> {
        let sealed = self.seal(wanted)?;
        if let Some(cause) = cause {
            self.keep(old, cause).await?;
        }
        if self.has_old_key(old) {
            self.seal_formers_again().await?;
        }

        stored_keys::replace(self.link, &self.tenant.name, RECORD_KEY, &old.stored, Some(sealed)).await
    }

    /// Deletes a former record, if there is one of this id.
    pub(super) async fn forget(&mut self, id: &str) -> Result<(), Problem> {
        self.set(&key_of_former(id), None).await?;

        let mut formers = self.formers().await?;
        formers.retain(|former| former.id != id);
        self.set_index(&formers).await
    }

    async fn keep(&mut self, old: &Record, cause: FormerCause) -> Result<(), Problem> {
        let id = old.id();
        self.set(&key_of_former(&id), Some(old.stored.value.clone())).await?;

        let mut formers = self.formers().await?;
        formers.retain(|former| former.id != id);
        formers.push(FormerSecrets { id, cause, time: time_of(now_seconds()) });
        if let Some(dropped) = drop_surplus(&mut formers, cause) {
            self.set(&key_of_former(&dropped.id), None).await?;
        }
        self.set_index(&formers).await
    }

    /// Without this the former records would need the old key for ever.
    async fn seal_formers_again(&mut self) -> Result<(), Problem> {
        for FormerSecrets { id, .. } in self.formers().await? {
            let key = key_of_former(&id);
            let former = self.open(&key).await?;
            if let Ok(secrets) = &former.secrets
                && self.has_old_key(&former)
            {
                let sealed = self.seal(secrets)?;
                self.set(&key, Some(sealed)).await?;
            }
        }
        Ok(())
    }

    fn has_old_key(&self, record: &Record) -> bool {
        record.exists() && !self.keys.is_current(&record.stored.value)
    }

    fn seal(&self, secrets: &SavedSecrets) -> Result<Vec<u8>, Problem> {
        if serde_json::json!(without_uids(secrets)).to_string().len() > RECORD_BYTES_MAX {
            let message = format!("the Secrets have more than {} KiB: name fewer", RECORD_BYTES_MAX >> 10);
            return Err(Problem::new(Reason::SecretsUnsaved, message));
        }
        Ok(self.keys.seal(&self.place, serde_json::json!(secrets).to_string().as_bytes()))
    }

    async fn open(&mut self, key: &str) -> Result<Record, Problem> {
        let stored = stored_keys::read(self.link, self.tenant, key).await?;
        if stored.revision == 0 {
            return Ok(Record { stored, secrets: Ok(SavedSecrets::new()) });
        }

        let plain = self.keys.open(&self.place, &stored.value);
        let secrets = plain.and_then(|plain| serde_json::from_slice(&plain).map_err(|_| SealError::Version));
        Ok(Record { stored, secrets })
    }

    async fn set_index(&mut self, formers: &[FormerSecrets]) -> Result<(), Problem> {
        let text = serde_json::json!(formers).to_string();
        self.set(INDEX_KEY, if formers.is_empty() { None } else { Some(text.into_bytes()) }).await
    }

    /// Writes a key, or deletes it with `None`.
    async fn set(&mut self, key: &str, value: Option<Vec<u8>>) -> Result<(), Problem> {
        let stored = stored_keys::read(self.link, self.tenant, key).await?;
        if stored.revision == 0 && value.is_none() {
            return Ok(());
        }
        stored_keys::replace(self.link, &self.tenant.name, key, &stored, value).await
    }
}

impl Record {
    /// Returns the word by which a person's choice names this record. No other record has it,
    /// because each is sealed with a random nonce.
    pub(super) fn id(&self) -> String {
        short_hash(&self.stored.value)
    }

    fn exists(&self) -> bool {
        self.stored.revision > 0
    }
}

impl SavedSecret {
    pub(super) fn of(secret: Secret) -> Self {
        let Secret { type_, data, metadata, .. } = secret;
        let labels = metadata.labels.unwrap_or_default();
        let mut annotations = metadata.annotations.unwrap_or_default();
        annotations.retain(|name, _| name.starts_with(HELM_PREFIX));
        SavedSecret { type_, labels, annotations, data: data.unwrap_or_default(), uid: metadata.uid }
    }

    pub(super) fn to_object(&self, name: &str) -> Secret {
        let mut secret = Secret { type_: self.type_.clone(), data: Some(self.data.clone()), ..Secret::default() };
        secret.metadata.name = Some(name.to_string());
        secret.metadata.labels = Some(self.labels.clone());
        secret.metadata.annotations = Some(self.annotations.clone());
        secret
    }

    pub(super) fn is_content_of(&self, secret: &Secret) -> bool {
        secret.data.as_ref().map_or(self.data.is_empty(), |data| *data == self.data)
    }
}

/// Returns the replacements that no later choice of a person has answered, the oldest first.
pub(super) fn open_replacements(formers: &[FormerSecrets]) -> Vec<&FormerSecrets> {
    let since_choice = formers.rsplit(|former| former.cause == FormerCause::Discarded).next().unwrap_or_default();
    since_choice.iter().filter(|former| former.cause == FormerCause::Replaced).collect()
}

/// Returns the Secrets that have other content in a former record than they have now.
pub(super) fn differing<'a>(former: &'a SavedSecrets, present: &SavedSecrets) -> Vec<&'a str> {
    let differs = |(name, old): &(&String, &SavedSecret)| present.get(*name).is_none_or(|new| new.data != old.data);
    former.iter().filter(differs).map(|(name, _)| name.as_str()).collect()
}

fn key_of_former(id: &str) -> String {
    format!("{INDEX_KEY}/{id}")
}

/// The tenant's clients can write the index, so only entries of the operator's shape count.
fn index_in(value: &[u8]) -> Vec<FormerSecrets> {
    let is_id = |id: &str| id.len() == short_hash("").len() && id.bytes().all(|digit| digit.is_ascii_hexdigit());
    let listed: Vec<FormerSecrets> = serde_json::from_slice(value).unwrap_or_default();

    let mut formers = Vec::new();
    for former in listed.into_iter().filter(|former| is_id(&former.id)) {
        let cause = former.cause;
        formers.push(former);
        drop_surplus(&mut formers, cause);
    }
    formers
}

/// Removes and returns the former record of this cause that has no room any more.
fn drop_surplus(formers: &mut Vec<FormerSecrets>, cause: FormerCause) -> Option<FormerSecrets> {
    let places = Vec::from_iter((0..formers.len()).filter(|&at| formers[at].cause == cause));
    if places.len() > FORMER_RECORDS_MAX { Some(formers.remove(places[1])) } else { None }
}

fn without_uids(secrets: &SavedSecrets) -> BTreeMap<&String, serde_json::Value> {
    let plain = |of: &SavedSecret| serde_json::json!({ "type": of.type_, "labels": of.labels, "data": of.data });
    secrets.iter().map(|(name, secret)| (name, plain(secret))).collect()
}

/// Returns what `wanted` lacks of the content that is saved. `None` stands for an unreadable
/// record.
fn change_of(saved: Option<&SavedSecrets>, wanted: &SavedSecrets) -> Option<Change> {
    let Some(saved) = saved else { return Some(Change { cause: FormerCause::Unreadable, names: Vec::new() }) };

    let mut replaced = Vec::new();
    let mut rotated = Vec::new();
    for (name, old) in saved {
        match wanted.get(name) {
            Some(new) if new.data == old.data => {}
            Some(new) if new.uid == old.uid => rotated.push(name.clone()),
            Some(_) | None => replaced.push(name.clone()),
        }
    }

    if !replaced.is_empty() {
        return Some(Change { cause: FormerCause::Replaced, names: replaced });
    }
    if rotated.is_empty() { None } else { Some(Change { cause: FormerCause::Rotated, names: rotated }) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn with_ca(content: &str, uid: &str, label: &str) -> SavedSecrets {
        let data = json!({ "key": ByteString(content.into()) });
        serde_json::from_value(json!({ "ca": { "labels": { "a": label }, "data": data, "uid": uid } })).unwrap()
    }

    fn former(number: usize, cause: FormerCause) -> FormerSecrets {
        FormerSecrets { id: format!("{number:016}"), cause, time: time_of(0) }
    }

    #[test]
    fn other_content_is_a_rotation_only_in_the_same_object() {
        let saved = with_ca("first", "1", "x");
        for (wanted, cause) in [
            (with_ca("first", "1", "y"), None),
            (with_ca("first", "2", "x"), None),
            (with_ca("second", "1", "x"), Some(FormerCause::Rotated)),
            (with_ca("second", "2", "x"), Some(FormerCause::Replaced)),
            (SavedSecrets::new(), Some(FormerCause::Replaced)),
        ] {
            let change = cause.map(|cause| Change { cause, names: vec!["ca".to_string()] });
            assert_eq!(change_of(Some(&saved), &wanted), change);
        }
        assert_eq!(change_of(None, &saved).unwrap().cause, FormerCause::Unreadable);
    }

    #[test]
    fn a_record_of_0_5_0_opens_and_takes_any_change_for_a_replacement() {
        let released = r#"{"ca":{"data":{"key":"Zmlyc3Q="},"labels":{"a":"x"},"type":null}}"#;
        let saved: SavedSecrets = serde_json::from_str(released).unwrap();
        assert_eq!(json!(without_uids(&saved)), serde_json::from_str::<serde_json::Value>(released).unwrap());
        assert_eq!(change_of(Some(&saved), &with_ca("first", "1", "x")), None);
        assert_eq!(change_of(Some(&saved), &with_ca("second", "1", "x")).unwrap().cause, FormerCause::Replaced);
    }

    #[test]
    fn neither_rotations_nor_further_replacements_drop_the_first_ca() {
        let mut formers = vec![former(0, FormerCause::Replaced)];
        for number in 1..=100 {
            let cause = if number <= 20 { FormerCause::Replaced } else { FormerCause::Rotated };
            formers.push(former(number, cause));
            drop_surplus(&mut formers, cause);
        }

        let numbers = Vec::from_iter(formers.iter().map(|former| former.id.parse::<usize>().unwrap()));
        assert_eq!(numbers, [0, 14, 15, 16, 17, 18, 19, 20, 21, 94, 95, 96, 97, 98, 99, 100]);
    }

    #[test]
    fn a_choice_answers_all_earlier_replacements() {
        use FormerCause::{Discarded, Replaced, Rotated};
        for (causes, wanted) in [
            (vec![Replaced, Rotated], 1),
            (vec![Replaced, Replaced], 2),
            (vec![Replaced, Discarded], 0),
            (vec![Replaced, Discarded, Replaced], 1),
        ] {
            let formers = Vec::from_iter(causes.iter().map(|cause| former(0, *cause)));
            assert_eq!(open_replacements(&formers).len(), wanted, "{causes:?}");
        }
    }

    #[test]
    fn a_secret_returns_with_the_annotations_of_helm_alone() {
        let annotations = json!({ "meta.helm.sh/release-name": "a", "kubernetes.io/service-account.name": "b" });
        let secret = serde_json::from_value(json!({ "metadata": { "annotations": annotations } })).unwrap();
        let saved: SavedSecret = serde_json::from_value(json!(SavedSecret::of(secret))).unwrap();
        assert_eq!(json!(saved.to_object("a").metadata.annotations), json!({ "meta.helm.sh/release-name": "a" }));
    }

    #[test]
    fn an_index_that_a_client_wrote_is_bounded_and_has_only_ids() {
        let mut written = Vec::from_iter((0..100).map(|number| former(number, FormerCause::Replaced)));
        written[0].id = "; rm -r $HOME #0".to_string();

        let read = index_in(json!(written).to_string().as_bytes());
        assert_eq!((read.len(), &read[0]), (FORMER_RECORDS_MAX, &written[1]));
        assert_eq!(index_in(b"not JSON"), []);
    }
}
