//! The address of a member that runs as a pod.

use std::fmt;
use std::process::Command;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

/// What the endpoint of a pod begins with.
pub const SCHEME: &str = "kubectl:";

/// Characters with a meaning in an endpoint, or in a list of endpoints.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%').add(b'&').add(b',').add(b'#').add(b'@').add(b' ');

/// A namespace of one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Kubectl {
    /// The value of `KUBECONFIG`. Empty: `~/.kube/config`.
    pub kubeconfig: String,
    pub context: String,
    pub namespace: String,
}

impl Kubectl {
    /// Returns a command that still lacks its verb.
    pub fn command(&self) -> Command {
        let mut command = Command::new("kubectl");
        command.env("KUBECONFIG", &self.kubeconfig);
        command.args([format!("--context={}", self.context), format!("--namespace={}", self.namespace)]);
        command
    }
}

/// The endpoint `kubectl:NAMESPACE/POD?context=NAME[&kubeconfig=PATH]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodEndpoint {
    pub kubectl: Kubectl,
    pub pod: String,
}

impl PodEndpoint {
    pub fn parse(endpoint: &str) -> Option<Self> {
        let (path, cluster) = endpoint.strip_prefix(SCHEME)?.split_once("?context=")?;
        let (namespace, pod) = path.split_once('/')?;
        let (context, kubeconfig) = cluster.split_once("&kubeconfig=").unwrap_or((cluster, ""));

        let [context, kubeconfig] =
            [context, kubeconfig].map(|text| percent_decode_str(text).decode_utf8_lossy().into_owned());
        let kubectl = Kubectl { kubeconfig, context, namespace: namespace.to_string() };
        Some(PodEndpoint { kubectl, pod: pod.to_string() })
    }
}

impl fmt::Display for PodEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Kubectl { kubeconfig, context, namespace } = &self.kubectl;
        write!(f, "{SCHEME}{namespace}/{}?context={}", self.pod, utf8_percent_encode(context, ESCAPED))?;
        if !kubeconfig.is_empty() {
            write!(f, "&kubeconfig={}", utf8_percent_encode(kubeconfig, ESCAPED))?;
        }
        Ok(())
    }
}
