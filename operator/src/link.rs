//! Connections to the admin API of cells.

use std::collections::HashMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::{Api, ResourceExt as _};
use parking_lot::Mutex;
use rustls::ClientConfig;
use tenure_admin_api::v1 as api;
use tenure_provisioner::cells::Cell;
use tenure_provisioner::fleet::{CellClient, RetryPolicy};
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};

use crate::api::cell::{ADMIN_PORT, CellNames, CellObject};
use crate::pki::{certified_in, client_config, pem_in};
use crate::problem::Problem;
use crate::reason::Reason;

/// A reconcile makes one attempt, because the controller repeats it with a backoff.
pub(crate) const ONCE: RetryPolicy =
    RetryPolicy { attempts: 1, pause: Duration::ZERO, answer_timeout: Duration::from_secs(4) };

/// How long tenants share a connection, or the failure to make one. So the tenants of a cell that
/// is down do not wait for it one by one.
const SHARED_FOR: Duration = Duration::from_secs(5);

/// A connection to a member of a cell that has a majority.
#[derive(Clone)]
pub(crate) struct CellLink {
    pub(crate) name: String,
    cell: CellClient,
    pub(crate) access: api::GetAccessResponse,
    /// The `Cell` as it was when the connection was made.
    pub(crate) object: Arc<CellObject>,
}

impl Deref for CellLink {
    type Target = CellClient;

    fn deref(&self) -> &CellClient {
        &self.cell
    }
}

impl DerefMut for CellLink {
    fn deref_mut(&mut self) -> &mut CellClient {
        &mut self.cell
    }
}

/// Returns the endpoints of a cell's admin API, and the Secret with an administrator's certificate.
/// `secrets` are those of the operator's namespace.
pub(crate) async fn address_of(secrets: &Api<Secret>, object: &CellObject) -> Result<(Vec<String>, Secret), Problem> {
    let name = object.name_any();
    let namespace = secrets.namespace().unwrap_or_default();
    let (endpoints, secret) = match &object.spec.external {
        Some(external) => (external.endpoints.clone(), external.secret_name.clone()),
        None => {
            let names = CellNames::new(&name, namespace);
            let members = object.status.as_ref().map_or(&[][..], |status| &status.members);
            let wanted = object.spec.managed.as_ref().map_or(0, |managed| managed.voters());
            let last = members.iter().filter_map(|member| names.ordinal(&member.name)).max();
            let pods = last.map_or(0, |last| last + 1).max(members.len()).max(wanted);
            ((0..pods).map(|ordinal| names.url(ordinal, ADMIN_PORT)).collect(), names.of("admin"))
        }
    };

    let missing = format!("Cell {name} needs the Secret {namespace}/{secret}, with ca.crt, tls.crt and tls.key");
    let secret = secrets.get_opt(&secret).await?.ok_or(Problem::new(Reason::SecretNotFound, missing))?;
    Ok((endpoints, secret))
}

pub(crate) fn admin_config(secret: &Secret) -> Result<ClientConfig, Problem> {
    client_config(&certified_in(secret)?, &pem_in(secret, "ca.crt")?)
}

impl CellLink {
    /// Connects to the first member that answers.
    pub(crate) async fn open(secrets: &Api<Secret>, object: &CellObject) -> Result<Self, Problem> {
        let name = object.name_any();
        let (endpoints, secret) = address_of(secrets, object).await?;
        let config = admin_config(&secret)?;
        let unreachable = |why: String| Problem::new(Reason::CellUnreachable, format!("Cell {name}: {why}"));

        let cell = Cell { name: name.clone(), endpoints, ..Cell::default() };
        let mut connected = CellClient::connect(&cell, Some(config.clone()), ONCE).await;
        // One lost answer of the cluster's DNS outlasts an attempt, and says nothing of the cell.
        let has_served = object.status.as_ref().is_some_and(|status| status.voters_up.is_some());
        if connected.is_err() && has_served {
            connected = CellClient::connect(&cell, Some(config), ONCE).await;
        }
        let mut cell = connected.map_err(|why| unreachable(why.to_string()))?;

        let access = timeout(ONCE.answer_timeout, cell.client.get_access(api::GetAccessRequest {})).await;
        let access = access.map_err(|_| unreachable("a member stopped answering".to_string()))?;
        let access = access.map_err(|status| unreachable(status.message().to_string()))?.into_inner();
        Ok(CellLink { name, cell, access, object: Arc::new(object.clone()) })
    }

    /// Returns a client for long work, which outlasts the restart of a member.
    pub(crate) fn patient(&self) -> CellClient {
        let mut cell = self.cell.clone();
        cell.retry = RetryPolicy { answer_timeout: ONCE.answer_timeout, ..RetryPolicy::default() };
        cell
    }

    /// Returns the cell's CAs as its tenants get them.
    pub(crate) fn ca_bundle(&self) -> &str {
        let published = self.object.status.as_ref().and_then(|status| status.clients.as_ref());
        published.map_or(&self.status.ca_pem, |clients| &clients.ca_bundle)
    }

    /// Returns whether a member runs version 0.1.0.
    pub(crate) fn is_old(&self) -> bool {
        !self.features().is_current
    }

    /// Describes the cell as it is now.
    pub(crate) async fn refresh(&mut self) -> Result<&api::GetCellResponse, Problem> {
        self.status = self.client.get_cell(api::GetCellRequest {}).await?.into_inner();
        Ok(&self.status)
    }

    /// Returns the URLs for the clients of tenants.
    pub(crate) fn client_urls(&self) -> Vec<String> {
        let mut urls = self.access.client_urls.clone();
        if urls.is_empty() {
            let voters = self.status.members.iter().filter(|member| !member.is_learner);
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

    /// Drops what is known of a cell whose object has changed.
    pub(crate) fn clear(&self, cell: &str) {
        self.0.lock().remove(cell);
    }

    /// Drops the connection to a cell, so that another member is tried.
    pub(crate) fn forget(&self, cell: &str) {
        self.0.lock().retain(|name, attempt| name != cell || !matches!(attempt.get(), Some((Ok(_), _))));
    }
}
