//! What only all members of a cell together can tell: its connections, and the state of its backup.

use std::collections::BTreeMap;

use futures::future::join_all;
use rustls::ClientConfig;
use tenure_admin_api::v1 as api;

use super::cell::{Cell, Reached};
use super::client::CellClient;
use super::error::CellsError;
use super::refusal::AdminRefusal;
use super::retry::{RetryPolicy, call};

/// Age in seconds at which the oldest write that is not in the backup is a problem.
const BEHIND_SECONDS_MAX: i64 = 30;

/// The members of one cell that answer. There is at least one.
pub struct Members {
    pub(super) reached: Vec<Reached>,
    /// Why others have not answered.
    pub unanswered: Vec<CellsError>,
}

impl Members {
    /// Connects to each endpoint of a cell.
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
        let alone = |endpoint: &String| Cell { endpoints: vec![endpoint.clone()], ..cell.clone() };
        let each: Vec<_> = cell.endpoints.iter().map(alone).collect();
        let mut members = Members { reached: Vec::new(), unanswered: Vec::new() };
        for answer in join_all(each.iter().map(|member| member.reach_with(tls, retry.answer_timeout))).await {
            match answer {
                Ok(member) => members.reached.push(member),
                Err(error) => members.unanswered.push(error.into()),
            }
        }
        match members.reached.is_empty() {
            true => Err(members.unanswered.pop().unwrap_or_else(|| CellsError::NoCell(cell.name.clone()))),
            false => Ok(members),
        }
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
        for member in &mut self.reached {
            for mut tenant in member.tenants(api::ListTenantsRequest::default()).await? {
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
        let request = api::GetBackupRequest { without_tenants: true, ..Default::default() };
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

pub(crate) fn connections(tenant: &api::Tenant) -> u64 {
    tenant.usage.as_ref().map_or(0, |usage| usage.connections)
}

/// Returns whether a call about a cell's backup has failed because there is none.
pub fn is_without_backup(error: &CellsError) -> bool {
    matches!(error.refusal(), Some(AdminRefusal::NoBackup | AdminRefusal::UnknownCall))
}
