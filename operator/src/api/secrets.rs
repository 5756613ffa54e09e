//! The field `credentials.secrets` of a `Tenant`: the same certificate, as a host of control planes
//! wants it.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::schema::OBJECT_NAME;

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
