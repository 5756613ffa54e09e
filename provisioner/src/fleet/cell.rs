//! A cell's address, and the search for a member that answers.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rustls::ClientConfig;
use serde::{Deserialize, Serialize};
use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::admin_client::AdminClient;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::error::CellsError;
use super::features::{cell_status, empty_if_unknown};
use super::identity::{CellIdentity, confirm};
use super::member_problems::MemberProblems;
use super::problem::problem_of;
use super::retry::{RetryPolicy, call};
use crate::advice;
use crate::connect::{ConnectError, TlsFiles, client_config, connect_with, first_hop};
use crate::kubectl::session;

/// How long a member has before the next one is asked too.
const HEAD_START: Duration = Duration::from_millis(300);

/// The same for a pod. Each further one costs a `kubectl`, and a connection of the API server.
const POD_HEAD_START: Duration = Duration::from_secs(4);

/// Longest time for a member to report the state of its cell, without a majority too.
const STATUS_WITHIN: Duration = Duration::from_millis(900);

/// Longest time for a member that lacks `GetCellStatus`, and so waits for a majority first.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// One cell and how to reach it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cell {
    pub name: String,
    pub endpoints: Vec<String>,
    #[serde(flatten)]
    pub tls: TlsFiles,
}

/// A cell that answered, with the connection to it.
#[derive(Clone)]
pub struct Reached {
    pub cell: Cell,
    pub client: AdminClient<Channel>,
    pub status: api::GetCellResponse,
}

#[derive(Debug, thiserror::Error)]
enum MemberFailure {
    #[error(transparent)]
    Connect(ConnectError),
    #[error("{0}: {message}", message = .1.message())]
    Call(String, Status),
    #[error("{0} does not answer, or has no majority")]
    Late(String),
}

impl MemberFailure {
    fn is_answer(&self) -> bool {
        matches!(self, MemberFailure::Call(..))
    }
}

/// No member of a cell answers. The text has the reason of each.
#[derive(Debug, thiserror::Error)]
#[error("{}", .failures.values().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
pub struct Unanswered {
    cell: String,
    /// By the place of the member's endpoint.
    failures: BTreeMap<usize, MemberFailure>,
}

/// Keeps the reason of the last member that has answered, or else of the last one.
impl From<Unanswered> for CellsError {
    fn from(Unanswered { cell, mut failures }: Unanswered) -> Self {
        if failures.values().any(MemberFailure::is_answer) {
            failures.retain(|_, failure| failure.is_answer());
        }

        let error = match failures.pop_last().map(|(_, failure)| failure) {
            Some(MemberFailure::Call(_, status)) => return CellsError::Call { cell, status },
            Some(MemberFailure::Connect(error)) => error,
            Some(MemberFailure::Late(endpoint)) => ConnectError::Transport {
                endpoint,
                error: "no answer in time".to_string(),
                kind: Some(ErrorKind::TimedOut),
            },
            None => ConnectError::Endpoint(String::new()),
        };
        CellsError::Unreachable { cell, error }
    }
}

impl Cell {
    /// Connects to the first member that answers. Earlier endpoints have a head start.
    ///
    /// # Errors
    /// [`CellsError::Unreachable`] or [`CellsError::Call`], from the last endpoint.
    pub async fn reach(&self) -> Result<Reached, CellsError> {
        Ok(self.reach_with(None, RetryPolicy::default().answer_timeout).await?)
    }

    /// Does the same as [`Cell::reach`], with `tls` in place of the cell's files.
    pub(super) async fn reach_with(&self, tls: Option<&ClientConfig>, within: Duration) -> Result<Reached, Unanswered> {
        Ok(self.reach_at(tls, within).await?.1)
    }

    /// Does the same, and also returns the endpoint that has answered.
    pub(super) async fn reach_at(
        &self,
        tls: Option<&ClientConfig>,
        within: Duration,
    ) -> Result<(&str, Reached), Unanswered> {
        let ask = |mut client: AdminClient<Channel>| async move {
            let status = client.get_cell(api::GetCellRequest {}).await?.into_inner();
            self.confirmed(client, status).await
        };
        self.first_answer_at(tls, self.head_start(HEAD_START), within, ask).await
    }

    /// Internal. Connects to whichever cell answers, and returns its identity.
    #[doc(hidden)]
    pub async fn identify(&self) -> Result<(Reached, CellIdentity), CellsError> {
        let ask = |mut client: AdminClient<Channel>| async move {
            let status = client.get_cell(api::GetCellRequest {}).await?.into_inner();
            let identity = CellIdentity::ask(&mut client, &status).await?;
            Ok((Reached { cell: self.clone(), client, status }, identity))
        };
        Ok(self.first_answer(None, self.head_start(HEAD_START), RetryPolicy::default().answer_timeout, ask).await?)
    }

    /// Refuses the member of another cell than the one that this name is bound to.
    async fn confirmed(
        &self,
        mut client: AdminClient<Channel>,
        status: api::GetCellResponse,
    ) -> Result<Reached, Status> {
        confirm(&self.name, &self.endpoints, &mut client, &status).await?;
        Ok(Reached { cell: self.clone(), client, status })
    }

    /// Does the same with a call that needs no majority.
    pub(super) async fn confirmed_by_status(&self, mut client: AdminClient<Channel>) -> Result<Reached, Status> {
        let status = cell_status(&mut client).await?;
        self.confirmed(client, status).await
    }

    fn head_start(&self, usual: Duration) -> Duration {
        if session::are_shared(&self.endpoints) { POD_HEAD_START } else { usual }
    }

    /// Returns the state of the cell and its members, from the first member that answers. All
    /// endpoints are asked at the same time, so that a member that hangs does not delay the result.
    /// The response of a member that has lost the majority counts only if no other member has it.
    /// That of a new member which knows no members yet comes last.
    ///
    /// # Errors
    /// See [`Cell::reach`].
    pub async fn status(&self) -> Result<api::GetCellResponse, CellsError> {
        Ok(self.reach_for_status().await?.status)
    }

    /// Internal. Does the same, and also returns the kind of the cell's problem, and the problems
    /// of its members. The kind is unspecified if the member does not answer again.
    #[doc(hidden)]
    pub async fn status_with_problems(
        &self,
    ) -> Result<(api::GetCellResponse, api::CellProblem, MemberProblems), CellsError> {
        let Reached { mut client, status, .. } = self.reach_for_status().await?;
        let answer = timeout(STATUS_TIMEOUT, problem_of(&mut client, &status)).await;
        let problem = answer.ok().and_then(Result::ok).unwrap_or_default();

        let of_members = timeout(STATUS_TIMEOUT, MemberProblems::ask(&mut client)).await;
        let of_members = of_members.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time")));
        Ok((status, problem, of_members.map_err(|status| self.call_error(status))?))
    }

    async fn reach_for_status(&self) -> Result<Reached, CellsError> {
        if session::are_shared(&self.endpoints) {
            let ask = |client: AdminClient<Channel>| self.confirmed_by_status(client);
            let first = self.first_answer(None, POD_HEAD_START, STATUS_TIMEOUT, ask).await?;
            // Otherwise that pod may be the one that is cut off.
            if first.status.problem.is_empty() {
                return Ok(first);
            }
        }

        let others_until = Instant::now() + self.head_start(STATUS_WITHIN);
        let ask = |client: AdminClient<Channel>| async move {
            let reached = self.confirmed_by_status(client).await?;
            let status = &reached.status;
            if !status.problem.is_empty() && self.endpoints.len() > 1 {
                let extra_wait = if status.members.is_empty() { STATUS_WITHIN } else { Duration::ZERO };
                sleep_until(others_until + extra_wait).await;
            }
            Ok(reached)
        };
        Ok(self.first_answer(None, Duration::ZERO, STATUS_TIMEOUT, ask).await?)
    }

    /// Asks the members in order. The next one is asked when one fails, or after `head_start`.
    pub(super) async fn first_answer<T, F: Future<Output = Result<T, Status>>>(
        &self,
        tls: Option<&ClientConfig>,
        head_start: Duration,
        within: Duration,
        ask: impl Fn(AdminClient<Channel>) -> F,
    ) -> Result<T, Unanswered> {
        Ok(self.first_answer_at(tls, head_start, within, ask).await?.1)
    }

    /// Does the same, and also returns the endpoint. A pod that is connected already comes first.
    async fn first_answer_at<T, F: Future<Output = Result<T, Status>>>(
        &self,
        tls: Option<&ClientConfig>,
        head_start: Duration,
        within: Duration,
        ask: impl Fn(AdminClient<Channel>) -> F,
    ) -> Result<(&str, T), Unanswered> {
        let first_hops = Vec::from_iter(self.endpoints.iter().map(|endpoint| first_hop(endpoint).to_string()));
        session::log_in_for(&first_hops).await;
        let mut order = Vec::from_iter(0..self.endpoints.len());
        order.sort_by_key(|at| !session::is_connected(&first_hops[*at]));

        let ask = &ask;
        let attempt = |at: usize| async move {
            let endpoint = &self.endpoints[at];
            let asked = async {
                let config = || tls.cloned().map_or_else(|| client_config(endpoint, &self.tls), Ok);
                let client = connect_with(endpoint, config).await.map_err(MemberFailure::Connect)?;
                ask(client).await.map_err(|status| MemberFailure::Call(endpoint.clone(), advice::of_first_call(status)))
            };
            (at, timeout(within, asked).await.unwrap_or_else(|_| Err(MemberFailure::Late(endpoint.clone()))))
        };

        let mut waiting = order.into_iter();
        let mut asked = FuturesUnordered::new();
        let mut failures = BTreeMap::new();
        loop {
            asked.extend(waiting.next().map(attempt));
            let patience = if waiting.len() == 0 { within } else { head_start };
            match timeout(patience, asked.next()).await {
                Ok(Some((at, Ok(answer)))) => return Ok((&self.endpoints[at], answer)),
                Ok(Some((at, Err(failure)))) => drop(failures.insert(at, failure)),
                Ok(None) => {
                    return Err(Unanswered { cell: self.name.clone(), failures });
                }
                Err(_) => {}
            }
        }
    }

    /// Returns the error for a failed call to this cell.
    pub fn call_error(&self, status: Status) -> CellsError {
        CellsError::Call { cell: self.name.clone(), status }
    }
}

impl Reached {
    /// Returns the tenant of that name, if the cell has one.
    ///
    /// # Errors
    /// [`CellsError::Call`].
    pub async fn tenant(&mut self, name: &str) -> Result<Option<api::Tenant>, CellsError> {
        match call!(self.get_tenant(api::GetTenantRequest { name: name.to_string() })) {
            Err(CellsError::Call { status, .. }) if status.code() == Code::NotFound => Ok(None),
            answer => Ok(answer?.tenant),
        }
    }

    /// Internal. Returns the later facts about a tenant. `None`: the member is of 0.5.0 or before.
    ///
    /// # Errors
    /// [`CellsError::Call`].
    #[doc(hidden)]
    pub async fn tenant_facts(&mut self, name: &str) -> Result<Option<api::TenantFacts>, CellsError> {
        let answer = call!(self.get_tenant_facts(api::GetTenantFactsRequest { name: name.to_string() }));
        Ok(empty_if_unknown(answer)?.facts)
    }

    /// Returns the tenants of all pages of a list.
    ///
    /// # Errors
    /// [`CellsError::Call`].
    pub async fn tenants(&mut self, mut request: api::ListTenantsRequest) -> Result<Vec<api::Tenant>, CellsError> {
        let mut all = Vec::new();
        loop {
            let page = call!(self.list_tenants(request.clone()))?;
            all.extend(page.tenants);
            if page.next_page_token.is_empty() {
                return Ok(all);
            }
            request.page_token = page.next_page_token;
        }
    }

    /// Returns the restores, imports and moves whose history the cell is receiving.
    ///
    /// # Errors
    /// [`CellsError::Call`].
    pub async fn restores(&mut self) -> Result<Vec<api::list_restores_response::Restore>, CellsError> {
        Ok(empty_if_unknown(call!(self.list_restores(api::ListRestoresRequest {})))?.restores)
    }

    /// Returns whether two connections lead to one cell. Cells that were made with the same flags
    /// have the same id, so the millisecond in which they were made is compared too.
    pub async fn is_same_cell(&self, other: &Reached) -> bool {
        if self.status.cluster_id != other.status.cluster_id || self.client_urls() != other.client_urls() {
            return false;
        }

        let own_ms = self.clone().made_at_ms().await;
        let other_ms = other.clone().made_at_ms().await;
        own_ms.is_some() && own_ms == other_ms
    }

    fn client_urls(&self) -> Vec<Vec<String>> {
        self.status.members.iter().map(|member| member.client_urls.clone()).collect()
    }

    async fn made_at_ms(mut self) -> Option<i64> {
        Some(self.tenant("default").await.ok()??.created_at_ms)
    }

    /// Returns whether a further tenant would shut clients out, by making the cell a shared one.
    pub async fn would_shut_out(&mut self) -> bool {
        let mut urls = self.status.members.iter().flat_map(|member| &member.client_urls);
        let has_tls = urls.any(|url| url.starts_with("https:") || url.starts_with("unixs:"));
        if !has_tls || self.status.tenants != 1 {
            return false;
        }

        // A cell that does not know the call is shared anyway.
        call!(self.get_access(api::GetAccessRequest {})).is_ok_and(|access| !access.is_shared)
    }
}
