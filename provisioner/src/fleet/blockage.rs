//! Internal. The calls that a cell answers while it waits before a fatal command.

use std::time::Duration;

use tenure_admin_api::v1::admin_client::AdminClient;
use tenure_admin_api::v1::{self as api, ClusterVersionResponse};
use tenure_storage::Rules;
use tonic::Status;
use tonic::transport::Channel;

use super::cell::Cell;
use super::error::CellsError;
use crate::connect::through;

/// Longest time for a member's answer. It asks the other members first.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);

/// Has the leader order all members to skip the fatal command of the cell in an entry of the log.
/// Returns whether the cluster version rises for that.
///
/// # Errors
/// [`CellsError::Call`] with the leader's refusal.
pub async fn skip(cell: &Cell, entry: u64, accept_loss: bool) -> Result<bool, CellsError> {
    let status = cell.status().await?;
    let Some(leader) = status.members.iter().find(|member| member.is_leader) else {
        let text = "it has no leader: start the members that tenurectl cell status shows as down, and repeat this";
        return Err(cell.call_error(Status::unavailable(text)));
    };

    let endpoints = cell.endpoints.iter().map(|endpoint| through(endpoint, leader.id)).collect();
    let ask = |client: AdminClient<Channel>| async move {
        let mut client = cell.confirmed_by_status(client).await?.client;
        Ok(client.skip_command(api::SkipCommandRequest { entry, accept_loss }).await?.into_inner().raises_version)
    };
    Ok(Cell { endpoints, ..cell.clone() }.first_answer(None, ANSWER_WITHIN, ANSWER_WITHIN, ask).await?)
}

/// Asks a cell in which no member serves whether the older release can take over.
///
/// # Errors
/// [`CellsError::Call`] with what prevents that.
pub async fn downgrade(cell: &Cell, version: Option<u32>) -> Result<ClusterVersionResponse, CellsError> {
    let version = version.or(Some(Rules::OF_RELEASE_BEFORE.number()));
    let ask = |client: AdminClient<Channel>| async move {
        let mut client = cell.confirmed_by_status(client).await?.client;
        Ok(client.downgrade_cell(api::DowngradeCellRequest { version }).await?.into_inner())
    };
    Ok(cell.first_answer(None, ANSWER_WITHIN, ANSWER_WITHIN, ask).await?)
}
