//! Connections to the admin API of cells.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, ResourceExt as _};
use parking_lot::Mutex;
use rustls::ClientConfig;
use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::admin_client::AdminClient;
use tenure_provisioner::connect::tls_channel;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;

use crate::api::cell::{ADMIN_PORT, CellNames, CellObject};
use crate::pki::{certified_in, client_config, pem_in};
use crate::problem::{Problem, UNREACHABLE};

/// How long a member has before the next one is asked too.
const HEAD_START: Duration = Duration::from_millis(300);

/// How long a member may take to accept the connection and describe its cell.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);

/// How long tenants share a connection, or the failure to make one. So the tenants of a cell that
/// is down do not wait for it one by one.
const SHARED_FOR: Duration = Duration::from_secs(5);

/// A connection to a member of a cell that has a majority.
#[derive(Clone)]
pub(crate) struct CellLink {
    pub(crate) name: String,
    pub(crate) admin: AdminClient<Channel>,
    /// The cell when the connection was made, by a linearizable read.
    pub(crate) cell: api::GetCellResponse,
    pub(crate) access: api::GetAccessResponse,
}

impl CellLink {
    /// Connects to the first member that answers. `secrets` are those of the operator's namespace.
    pub(crate) async fn open(secrets: &Api<Secret>, object: &CellObject) -> Result<Self, Problem> {
        let (name, namespace) = (object.name_any(), secrets.namespace().unwrap_or_default());
        let (endpoints, secret) = match &object.spec.external {
            Some(external) => (external.endpoints.clone(), external.secret_name.clone()),
            None => {
                let names = CellNames::new(&name, namespace);
                let wanted = object.spec.managed.as_ref().map_or(0, |managed| managed.voters());
                let pods = object.status.as_ref().map_or(0, |status| status.members.len()).max(wanted);
                ((0..pods).map(|ordinal| names.url(ordinal, ADMIN_PORT)).collect(), names.of("admin"))
            }
        };
        let missing = format!("Cell {name} needs the Secret {namespace}/{secret}, with ca.crt, tls.crt and tls.key");
        let secret = secrets.get_opt(&secret).await?.ok_or(Problem::new("SecretNotFound", missing))?;
        let config = client_config(&certified_in(&secret)?, &pem_in(&secret, "ca.crt")?)?;

        let mut attempts = FuturesUnordered::new();
        for (turn, endpoint) in (0..).zip(&endpoints) {
            let asked = Self::ask(&name, endpoint, &config);
            attempts.push(async move {
                sleep(HEAD_START * turn).await;
                let late = format!("{endpoint} does not answer, or has no majority");
                timeout(ANSWER_TIMEOUT, asked).await.unwrap_or(Err(late))
            });
        }
        let mut failures = Vec::new();
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(link) => return Ok(link),
                Err(failure) => failures.push(failure),
            }
        }
        failures.sort();
        Err(Problem::new(UNREACHABLE, format!("Cell {name}: {}", failures.join("; "))))
    }

    async fn ask(name: &str, endpoint: &str, config: &ClientConfig) -> Result<Self, String> {
        let channel = tls_channel(endpoint, || Ok(config.clone())).await.map_err(|error| error.to_string())?;
        // A piece of history is as large as its largest value.
        let mut admin = AdminClient::new(channel).max_decoding_message_size(64 << 20);
        let refused = |status: tonic::Status| format!("{endpoint}: {}", status.message());
        let cell = admin.get_cell(api::GetCellRequest {}).await.map_err(refused)?.into_inner();
        let access = admin.get_access(api::GetAccessRequest {}).await.map_err(refused)?.into_inner();
        Ok(CellLink { name: name.to_string(), admin, cell, access })
    }

    /// Describes the cell as it is now.
    pub(crate) async fn refresh(&mut self) -> Result<&api::GetCellResponse, Problem> {
        self.cell = self.admin.get_cell(api::GetCellRequest {}).await?.into_inner();
        Ok(&self.cell)
    }

    pub(crate) async fn tenant(&mut self, name: &str) -> Result<Option<api::Tenant>, Problem> {
        match self.admin.get_tenant(api::GetTenantRequest { name: name.to_string() }).await {
            Err(status) if status.code() == tonic::Code::NotFound => Ok(None),
            answer => Ok(answer?.into_inner().tenant),
        }
    }

    /// Returns the URLs for the clients of tenants.
    pub(crate) fn client_urls(&self) -> Vec<String> {
        let mut urls = self.access.client_urls.clone();
        if urls.is_empty() {
            let voters = self.cell.members.iter().filter(|member| !member.is_learner);
            urls = voters.flat_map(|member| member.client_urls.clone()).collect();
        }
        urls.retain(|url| url.starts_with("https://"));
        urls.sort();
        urls
    }
}

/// An attempt to connect, with the time of its end.
type LinkAttempt = Arc<OnceCell<(Result<CellLink, Problem>, Instant)>>;

/// The connections that were made lately, by the cell's name.
#[derive(Default)]
pub(crate) struct SharedLinks(Mutex<HashMap<String, LinkAttempt>>);

impl SharedLinks {
    /// Returns a recent result for the cell, or else that of `open`.
    pub(crate) async fn get(
        &self,
        cell: &str,
        open: impl Future<Output = Result<CellLink, Problem>>,
    ) -> Result<CellLink, Problem> {
        let attempt = {
            let mut all = self.0.lock();
            all.retain(|_, attempt| attempt.get().is_none_or(|(_, ended)| ended.elapsed() < SHARED_FOR));
            Arc::clone(all.entry(cell.to_string()).or_default())
        };
        attempt.get_or_init(|| async { (open.await, Instant::now()) }).await.0.clone()
    }

    /// Drops the connection to a cell, so that another member is tried.
    pub(crate) fn forget(&self, cell: &str) {
        self.0.lock().retain(|name, attempt| name != cell || !matches!(attempt.get(), Some((Ok(_), _))));
    }
}
