//! A tenant's credentials in the shapes that hosts of control planes read (docs/start/hosts.md).

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::api::secrets::{SecretContent, SecretForm, WantedSecret};
use crate::objects::{OPAQUE, secret_of};
use crate::problem::Problem;
use crate::reason::Reason;

/// What the tenant's first Secret has.
pub(super) struct TenantAccess {
    pub(super) ca_pem: String,
    pub(super) certificate_pem: String,
    pub(super) key_pem: String,
    pub(super) endpoints: Vec<String>,
    /// The one URL that leads to all members, if the cell has one.
    pub(super) address: Option<String>,
    /// Where a client finds the three files.
    pub(super) directory: String,
}

type Entries = Vec<(String, String)>;

impl TenantAccess {
    /// Returns the paths of the CA, the certificate and the key.
    pub(super) fn paths(&self) -> [String; 3] {
        ["ca.crt", "tls.crt", "tls.key"].map(|file| format!("{}/{file}", self.directory))
    }

    fn address(&self) -> Result<&str, Problem> {
        let message =
            "a Secret needs one URL for all members, and the cell has none: run tenurectl cell access --address";
        self.address.as_deref().ok_or(Problem::new(Reason::CellUnfit, message))
    }

    fn entries<'a>(&self, keys: impl IntoIterator<Item = (&'a str, SecretContent)>) -> Result<Entries, Problem> {
        keys.into_iter().map(|(key, content)| Ok((key.to_string(), self.text_of(content)?))).collect()
    }

    fn text_of(&self, content: SecretContent) -> Result<String, Problem> {
        Ok(match content {
            SecretContent::Ca => self.ca_pem.clone(),
            SecretContent::Certificate => self.certificate_pem.clone(),
            SecretContent::Key => self.key_pem.clone(),
            SecretContent::Endpoints => self.endpoints.join(","),
            SecretContent::Address => self.address()?.to_string(),
        })
    }

    /// Returns the three files, and a fourth with the host's settings for them.
    fn with_settings(&self, file: &str, settings: &Value) -> Result<Entries, Problem> {
        use SecretContent::{Ca, Certificate, Key};
        let mut entries = self.entries([("ca.crt", Ca), ("tls.crt", Certificate), ("tls.key", Key)])?;
        entries.push((file.to_string(), serde_saphyr::to_string(settings).expect("settings are plain data")));
        Ok(entries)
    }

    /// Returns the keys of each of the [`WantedSecret::names`].
    fn shaped(&self, wanted: &WantedSecret) -> Result<Vec<Entries>, Problem> {
        use SecretContent::{Address, Ca, Certificate, Key};
        let [ca, certificate, key] = self.paths();
        let endpoints = &self.endpoints;

        let entries = match wanted.form {
            None => self.entries(wanted.keys.iter().flatten().map(|(key, content)| (key.as_str(), *content)))?,
            // With a key beside the CA, Cluster API would take the etcd for its own.
            Some(SecretForm::ClusterApi) => {
                let client = self.entries([("tls.crt", Certificate), ("tls.key", Key)])?;
                return Ok(vec![client, self.entries([("tls.crt", Ca)])?]);
            }
            Some(SecretForm::HyperShift) => self.entries([
                ("etcd-client-ca.crt", Ca),
                ("etcd-client.crt", Certificate),
                ("etcd-client.key", Key),
                ("endpoint", Address),
            ])?,
            Some(SecretForm::VCluster) => {
                let tls = json!({ "caFile": ca, "certFile": certificate, "keyFile": key });
                let external = json!({ "enabled": true, "endpoint": self.address()?, "tls": tls });
                let persistence = json!({
                    "addVolumes": [{ "name": "tenure", "secret": { "secretName": wanted.name } }],
                    "addVolumeMounts": [{ "name": "tenure", "mountPath": self.directory, "readOnly": true }],
                });
                let store = json!({ "etcd": { "external": external } });
                let plane = json!({ "backingStore": store, "statefulSet": { "persistence": persistence } });
                self.with_settings("values.yaml", &json!({ "controlPlane": plane }))?
            }
            Some(SecretForm::K3s | SecretForm::Rke2) => {
                let settings = json!({
                    "datastore-endpoint": endpoints.join(","),
                    "datastore-cafile": ca,
                    "datastore-certfile": certificate,
                    "datastore-keyfile": key,
                });
                self.with_settings("config.yaml", &settings)?
            }
            Some(SecretForm::K0s) => {
                let external = json!({
                    "endpoints": endpoints,
                    "etcdPrefix": "/registry",
                    "caFile": ca,
                    "clientCertFile": certificate,
                    "clientKeyFile": key,
                });
                let spec = json!({ "storage": { "type": "etcd", "etcd": { "externalCluster": external } } });
                let config =
                    json!({ "apiVersion": "k0s.k0sproject.io/v1beta1", "kind": "ClusterConfig", "spec": spec });
                self.with_settings("k0s.yaml", &config)?
            }
            Some(SecretForm::Kcp) => {
                let etcd = json!({ "endpoints": endpoints, "tlsConfig": { "secretRef": { "name": wanted.name } } });
                self.with_settings("patch.yaml", &json!({ "spec": { "etcd": etcd } }))?
            }
        };
        Ok(vec![entries])
    }

    /// Returns the Secrets for one item of `credentials.secrets`.
    pub(super) fn secrets(&self, wanted: &WantedSecret) -> Result<Vec<Value>, Problem> {
        let mut secrets = Vec::new();
        for (name, entries) in wanted.names().into_iter().zip(self.shaped(wanted)?) {
            let mut secret = secret_of(&name, OPAQUE, entries.iter().map(|(key, text)| (key.as_str(), text.as_str())));
            if wanted.form == Some(SecretForm::ClusterApi) {
                secret["metadata"]["labels"]["cluster.x-k8s.io/cluster-name"] = json!(wanted.name);
            }
            secrets.push(secret);
        }
        Ok(secrets)
    }
}

/// Refuses two Secrets of one name, because each would overwrite the other.
pub(super) fn check_names(first: &str, further: &[WantedSecret]) -> Result<(), Problem> {
    let mut names = BTreeSet::from([first.to_string()]);
    match further.iter().flat_map(WantedSecret::names).find(|name| !names.insert(name.clone())) {
        None => Ok(()),
        Some(name) => {
            let field = if name == first { "credentials.secretName" } else { "one of credentials.secrets" };
            Err(Problem::new(Reason::InvalidSpec, format!("two Secrets are named {name}: set {field} to another name")))
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Secret;

    use super::*;

    fn secrets(wanted: Value, address: Option<&str>) -> Result<Vec<Secret>, Problem> {
        let credentials = TenantAccess {
            ca_pem: "CA".into(),
            certificate_pem: "CERTIFICATE".into(),
            key_pem: "KEY".into(),
            endpoints: vec!["https://a:2379".into(), "https://[::1]:2379".into()],
            address: address.map(str::to_string),
            directory: "/pki".into(),
        };
        let secrets = credentials.secrets(&serde_json::from_value(wanted).unwrap())?;
        Ok(secrets.into_iter().map(|secret| serde_json::from_value(secret).unwrap()).collect())
    }

    #[test]
    fn the_ca_of_cluster_api_has_no_key() {
        let both = secrets(json!({"name": "acme", "form": "ClusterAPI"}), None).unwrap();
        let names = Vec::from_iter(both.iter().map(|secret| secret.metadata.name.as_deref().unwrap()));
        assert_eq!(names, ["acme-apiserver-etcd-client", "acme-etcd"]);
        assert_eq!(both[1].data, Some([("tls.crt".into(), k8s_openapi::ByteString("CA".into()))].into()));
    }

    #[test]
    fn settings_are_yaml_with_the_cells_urls() {
        for (form, file, pointer, wanted) in [
            ("vCluster", "values.yaml", "/controlPlane/backingStore/etcd/external/endpoint", "https://one:2379"),
            ("k3s", "config.yaml", "/datastore-endpoint", "https://a:2379,https://[::1]:2379"),
            ("RKE2", "config.yaml", "/datastore-keyfile", "/pki/tls.key"),
            ("k0s", "k0s.yaml", "/spec/storage/etcd/externalCluster/endpoints/1", "https://[::1]:2379"),
            ("kcp", "patch.yaml", "/spec/etcd/tlsConfig/secretRef/name", "123"),
        ] {
            let secret = secrets(json!({"name": "123", "form": form}), Some("https://one:2379")).unwrap().remove(0);
            let settings: Value = serde_saphyr::from_slice(&secret.data.unwrap()[file].0).unwrap();
            assert_eq!(settings.pointer(pointer), Some(&json!(wanted)), "{form}");
        }
    }

    #[test]
    fn no_single_member_stands_in_for_the_address() {
        for wanted in [json!({"name": "a", "form": "HyperShift"}), json!({"name": "a", "keys": {"url": "address"}})] {
            assert_eq!(secrets(wanted, None).unwrap_err().reason, Reason::CellUnfit);
        }
    }

    #[test]
    fn each_secret_has_a_name_of_its_own() {
        let wanted: WantedSecret = serde_json::from_value(json!({"name": "acme", "form": "ClusterAPI"})).unwrap();
        let twice = [wanted.clone(), wanted];
        assert!(check_names("acme-tenure", &twice[..1]).is_ok());
        assert!(check_names("acme-etcd", &twice[..1]).unwrap_err().message.contains("credentials.secretName"));
        assert!(check_names("acme-tenure", &twice).is_err());
    }
}
