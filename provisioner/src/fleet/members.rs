//! What only all members of a cell together can tell: its connections, and the state of its backup.
//!
//! One endpoint is enough, because a member relays calls to the others. A member of version 0.3.0
//! or older neither relays nor answers a relayed call, so it needs an endpoint of its own.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use rustls::ClientConfig;
use tenure_admin_api::reason::RefusalReason;
use tenure_admin_api::v1 as api;
use tokio::time::timeout;
use tonic::Status;

use super::cell::{Cell, Reached};
use super::client::CellClient;
use super::error::CellsError;
use super::features::empty_if_unknown;
use super::refusal::AdminRefusal;
use super::retry::{RetryPolicy, call};
use crate::connect::{is_relayed, through};
use crate::kubectl::session;

/// Age in seconds at which the oldest write that is not in the backup is a problem.
const BEHIND_SECONDS_MAX: i64 = 30;

/// Longest wait for the first relayed answer of a member, which may hang.
const RELAYED_WITHIN: Duration = Duration::from_secs(8);

/// The members of one cell that answer. There is at least one.
pub struct Members {
    /// Those with an endpoint of their own come first.
    pub(super) reached: Vec<Reached>,
    /// What each of them says of itself. The id is 0 for one of version 0.3.0 or older.
    pub(super) described: Vec<api::GetMemberResponse>,
    /// The cell's endpoints at which a member has answered.
    answering: Vec<String>,
    /// Why others have not answered.
    pub unanswered: Vec<CellsError>,
    /// The member of each of those errors. Empty if older members leave that open.
    silent_ids: Vec<u64>,
}

impl Members {
    /// Connects to each member of a cell.
    ///
    /// # Errors
    /// That of the last one, if none answers.
    pub async fn of(cell: &Cell) -> Result<Self, CellsError> {
        Members::with(cell, None, RetryPolicy::default()).await
    }

    /// Does the same with the credentials and the patience of a client.
    ///
    /// # Errors
    /// See [`Members::of`].
    pub async fn of_client(client: &CellClient) -> Result<Self, CellsError> {
        Members::with(&client.cell, client.tls(), client.retry).await
    }

    async fn with(cell: &Cell, tls: Option<&ClientConfig>, retry: RetryPolicy) -> Result<Self, CellsError> {
        if session::are_shared(&cell.endpoints) {
            let (relay, _) = cell.reach_at(tls, retry.answer_timeout).await?;
            let members = Members::at(&Cell { endpoints: vec![relay.to_string()], ..cell.clone() }, tls, retry).await?;
            if members.have_one_release() {
                return Ok(members);
            }
        }
        Members::at(cell, tls, retry).await
    }

    /// During a roll some calls need a member of the newer release, and are not relayed.
    fn have_one_release(&self) -> bool {
        self.reached.windows(2).all(|pair| pair[0].status.version == pair[1].status.version)
    }

    /// Connects to each endpoint, and through one of them to the other members.
    async fn at(cell: &Cell, tls: Option<&ClientConfig>, retry: RetryPolicy) -> Result<Self, CellsError> {
        let mut members = Members {
            reached: Vec::new(),
            described: Vec::new(),
            answering: Vec::new(),
            unanswered: Vec::new(),
            silent_ids: Vec::new(),
        };
        let each = cell.endpoints.iter().map(|endpoint| reach_one(cell, endpoint.clone(), tls, retry.answer_timeout));
        for answer in join_all(each).await {
            match answer {
                Ok(member) => {
                    members.answering.extend(member.0.cell.endpoints.clone());
                    members.add(member);
                }
                Err(error) => members.unanswered.push(error),
            }
        }

        if members.reached.is_empty() {
            // A member that answers with an error knows more than a refused connection says.
            members.unanswered.sort_by_key(|error| error.status().is_some());
            return Err(members.unanswered.pop().unwrap_or_else(|| CellsError::NoCell(cell.name.clone())));
        }

        members.add_relayed(tls, retry.answer_timeout.min(RELAYED_WITHIN)).await;
        Ok(members)
    }

    fn has(&self, id: u64) -> bool {
        id != 0 && self.described.iter().any(|member| member.id == id)
    }

    fn add(&mut self, (member, described): (Reached, api::GetMemberResponse)) {
        if !self.has(described.id) {
            self.reached.push(member);
            self.described.push(described);
        }
    }

    /// Reaches the members to which no endpoint has led. An endpoint that has failed then does not
    /// matter, because it may be a former member's.
    async fn add_relayed(&mut self, tls: Option<&ClientConfig>, within: Duration) {
        let Some(at) = self.described.iter().position(|member| member.id != 0) else { return };
        let Reached { cell, mut status, .. } = self.reached[at].clone();
        // A member has no name before its first start.
        status.members.retain(|member| !member.name.is_empty() && !self.has(member.id));

        let each = status.members.iter().map(|of| reach_one(&cell, through(&cell.endpoints[0], of.id), tls, within));
        let answers = join_all(each).await;

        let mut silent = Vec::new();
        let mut silent_ids = Vec::new();
        let mut has_older = false;
        for (member, answer) in status.members.iter().zip(answers) {
            match answer {
                Ok(member) => self.add(member),
                Err(error) if error.refusal() == Some(AdminRefusal::UnknownCall) => has_older = true,
                Err(error) => {
                    let why = error.status().map_or("it hangs, or is cut off", Status::message);
                    let text = format!("no answer from member {:?}: {why}", member.name);
                    silent.push(cell.call_error(RefusalReason::SilentMember.attach(&Status::unavailable(text))));
                    silent_ids.push(member.id);
                }
            }
        }

        if !has_older || self.unanswered.is_empty() {
            self.unanswered = silent;
            self.silent_ids = silent_ids;
        }
    }

    /// Returns why members have not answered, except for those with these ids.
    pub(super) fn unanswered_except(&self, ids: &[u64]) -> Vec<&CellsError> {
        let is_other = |(at, _): &(usize, _)| self.silent_ids.get(*at).is_none_or(|id| !ids.contains(id));
        self.unanswered.iter().enumerate().filter(is_other).map(|(_, error)| error).collect()
    }

    /// Internal. Returns the members whose connections are nearly used up.
    #[doc(hidden)]
    pub fn crowded(&self) -> impl Iterator<Item = &api::GetMemberResponse> {
        self.described.iter().filter(|member| is_crowded(member))
    }

    /// Internal. Returns each text of CAs that members have, with the time when the last got it.
    #[doc(hidden)]
    pub fn authorities(&self) -> BTreeMap<&str, i64> {
        let mut all = BTreeMap::new();
        for (member, described) in self.reached.iter().zip(&self.described) {
            let since_ms = all.entry(member.status.ca_pem.as_str()).or_insert(0);
            *since_ms = described.issuer_written_at_ms.max(*since_ms);
        }
        all
    }

    /// Returns each member that answers, with what messages call it.
    pub(super) fn titled(&self) -> Vec<(String, Reached)> {
        let title = |(member, described): (&Reached, &api::GetMemberResponse)| match described.name.as_str() {
            "" => (format!("the member at {}", member.cell.endpoints.join(",")), member.clone()),
            name => (format!("member {name:?}"), member.clone()),
        };
        self.reached.iter().zip(&self.described).map(title).collect()
    }

    /// Internal. Returns the endpoints of the present members, if a cell that is known by its
    /// members' URLs has others now. An endpoint that answers always stays.
    #[doc(hidden)]
    pub async fn present_endpoints(cell: &Cell) -> Option<Vec<String>> {
        if !cell.endpoints.iter().all(|endpoint| endpoint.starts_with("https://")) {
            return None;
        }

        let members = Members::of(cell).await.ok()?;
        if !members.unanswered.is_empty() {
            return None;
        }

        let mut admin_urls = members.described.iter().flat_map(|member| &member.admin_urls);
        let is_known_by_members = cell.endpoints.len() > 1 || admin_urls.any(|url| cell.endpoints.contains(url));
        if !is_known_by_members {
            return None;
        }

        let mut present = members.answering.clone();
        for (member, described) in members.reached.iter().zip(&members.described) {
            if is_relayed(member.cell.endpoints.first()?) {
                let endpoint = described.admin_urls.first()?;
                let (_, there) = reach_one(cell, endpoint.clone(), None, RELAYED_WITHIN).await.ok()?;
                if there.id != described.id {
                    return None;
                }
                present.push(endpoint.clone());
            }
        }
        if present == cell.endpoints { None } else { Some(present) }
    }

    /// Returns each member that answers, or else the client's own connection.
    pub(crate) async fn beside(own: &CellClient) -> Vec<Reached> {
        Members::of_client(own).await.map_or_else(|_| vec![(**own).clone()], |members| members.reached)
    }

    pub fn reached(&self) -> &[Reached] {
        &self.reached
    }

    /// Returns the cell's tenants, each with its connections at all these members.
    ///
    /// # Errors
    /// [`CellsError::Call`].
    pub async fn tenants(&mut self) -> Result<Vec<api::Tenant>, CellsError> {
        let mut all = BTreeMap::<String, api::Tenant>::new();
        for (at, member) in self.reached.iter_mut().enumerate() {
            // The members differ only in their connections.
            for mut tenant in member.all_tenants(api::ListAllTenantsRequest { only_connected: at > 0 }).await? {
                tenant.usage.get_or_insert_default().connections += all.get(&tenant.name).map_or(0, connections);
                all.insert(tenant.name.clone(), tenant);
            }
        }
        Ok(all.into_values().collect())
    }

    /// Returns the state of the backup from the member that writes it. Its `problem` is empty only
    /// if the backup is up to date.
    ///
    /// # Errors
    /// [`CellsError::Call`], also if the cell [keeps none](is_without_backup).
    pub async fn backup(&mut self) -> Result<api::GetBackupResponse, CellsError> {
        self.backup_of("").await
    }

    /// Internal. Does the same, but the member looks in its store for one tenant alone.
    ///
    /// # Errors
    /// See [`Members::backup`].
    #[doc(hidden)]
    pub async fn backup_of(&mut self, tenant: &str) -> Result<api::GetBackupResponse, CellsError> {
        let request = api::GetBackupRequest { tenant: tenant.to_string(), without_tenants: true };
        let request = &request;
        let ask = |mut member: Reached| async move { call!(member.get_backup(request.clone())) };
        let answers = join_all(self.reached.clone().into_iter().map(ask)).await.into_iter();
        let best = answers.max_by_key(|answer| answer.as_ref().ok().map(|of| (of.is_writing, of.until_seconds)));
        let mut state = best.expect("a member has answered")?;

        state.problem = match (state.problem.as_str(), state.behind_seconds) {
            (_, _) if !state.is_writing => {
                "none of the members that answer writes it: ask the leader, and see that it has --backup".to_string()
            }
            ("", behind) if behind > BEHIND_SECONDS_MAX => format!("it is {behind} s behind"),
            ("", _) if state.until_seconds == 0 => "it does not have all tenants yet".to_string(),
            (problem, _) => problem.to_string(),
        };
        Ok(state)
    }
}

async fn reach_one(
    cell: &Cell,
    endpoint: String,
    tls: Option<&ClientConfig>,
    within: Duration,
) -> Result<(Reached, api::GetMemberResponse), CellsError> {
    let mut member = Cell { endpoints: vec![endpoint], ..cell.clone() }.reach_with(tls, within).await?;
    let described = timeout(within, async { call!(member.get_member(api::GetMemberRequest {})) }).await;
    let described = described.map_err(|_| cell.call_error(Status::deadline_exceeded("no answer in time")))?;
    Ok((member, empty_if_unknown(described)?))
}

/// The alert has the same threshold of 80 %.
pub(super) fn is_crowded(member: &api::GetMemberResponse) -> bool {
    member.connections * 5 > member.connections_max * 4
}

pub(crate) fn connections(tenant: &api::Tenant) -> u64 {
    tenant.usage.as_ref().map_or(0, |usage| usage.connections)
}

/// Returns whether a call about a cell's backup has failed because there is none.
pub fn is_without_backup(error: &CellsError) -> bool {
    matches!(error.refusal(), Some(AdminRefusal::NoBackup | AdminRefusal::UnknownCall))
}
