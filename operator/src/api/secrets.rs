//! What a `Tenant` says of Secrets. `credentials.secrets` has the same certificate, as a host of
//! control planes wants it. An annotation chooses among the contents of saved Secrets.

use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{KubeSchema, ResourceExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::schema::OBJECT_NAME;

/// Annotation with a [`SecretsChoice`].
pub(crate) const SECRETS_ANNOTATION: &str = "tenure.dev/secrets";

#[derive(Clone, Debug, Deserialize, KubeSchema, Serialize)]
#[x_kube(validation = Rule::new("has(self.form) != has(self.keys)").message("set either form or keys"))]
pub(crate) struct WantedSecret {
    /// Name of the Secret. For the form ClusterAPI it is the name of the Cluster.
    #[schemars(length(max = 253), regex(pattern = OBJECT_NAME))]
    pub(crate) name: String,
    /// The host that is to read the Secret.
    pub(crate) form: Option<SecretForm>,
    /// Your own names for the Secret's keys, each with its content. The content address is the one
    /// URL that leads to all members.
    #[schemars(extend("maxProperties" = 16))]
    pub(crate) keys: Option<BTreeMap<String, SecretContent>>,
}

#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub(crate) enum SecretForm {
    #[serde(rename = "ClusterAPI")]
    ClusterApi,
    HyperShift,
    #[serde(rename = "vCluster")]
    VCluster,
    #[serde(rename = "k3s")]
    K3s,
    #[serde(rename = "RKE2")]
    Rke2,
    #[serde(rename = "k0s")]
    K0s,
    #[serde(rename = "kcp")]
    Kcp,
}

#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, Serialize)]
pub(crate) enum SecretContent {
    #[serde(rename = "ca.crt")]
    Ca,
    #[serde(rename = "tls.crt")]
    Certificate,
    #[serde(rename = "tls.key")]
    Key,
    #[serde(rename = "endpoints")]
    Endpoints,
    #[serde(rename = "address")]
    Address,
}

impl WantedSecret {
    /// Returns the names of its Secrets. Cluster API has one for the client, and then one for the
    /// CA.
    pub(crate) fn names(&self) -> Vec<String> {
        if self.form == Some(SecretForm::ClusterApi) {
            ["apiserver-etcd-client", "etcd"].map(|purpose| format!("{}-{purpose}", self.name)).into()
        } else {
            vec![self.name.clone()]
        }
    }
}

#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub(crate) struct FormerSecrets {
    /// The Tenant's annotation tenure.dev/secrets=restore-ID brings these Secrets back.
    pub(crate) id: String,
    /// Replaced: a Secret was created anew with other content. Rotated: a Secret was changed.
    /// Unreadable: the operator could not open what was saved. Discarded: a person chose others.
    pub(crate) cause: FormerCause,
    /// When other content was saved in their place.
    pub(crate) time: Time,
}

#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub(crate) enum FormerCause {
    Replaced,
    Rotated,
    Unreadable,
    Discarded,
}

/// A person's word on the saved Secrets of one id.
#[derive(Debug, PartialEq)]
pub(crate) enum SecretsChoice {
    /// They replace those of the namespace.
    Restore(String),
    /// Those of the namespace are saved in their place.
    Accept(String),
}

impl SecretsChoice {
    pub(crate) fn of(object: &impl ResourceExt) -> Option<Self> {
        match object.annotations().get(SECRETS_ANNOTATION)?.split_once('-')? {
            ("restore", id) => Some(SecretsChoice::Restore(id.to_string())),
            ("accept", id) => Some(SecretsChoice::Accept(id.to_string())),
            _ => None,
        }
    }
}

impl fmt::Display for SecretsChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SecretsChoice::Restore(id) => write!(f, "restore-{id}"),
            SecretsChoice::Accept(id) => write!(f, "accept-{id}"),
        }
    }
}
