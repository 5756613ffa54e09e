//! What a cell can do, and what stands in for a call that version 0.1.0 lacks.

use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::admin_client::AdminClient;
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::error::CellsError;
use super::refusal::AdminRefusal;

/// What all members of a cell can do. A cell with a member of version 0.1.0 can do none of it.
///
/// A cell that has only just started or been upgraded looks the same for a moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CellFeatures {
    /// No member runs version 0.1.0, so the cell reports everything that this version asks for.
    pub is_current: bool,
    /// A tenant that moves in keeps its UID and its timeline.
    pub keeps_lineage: bool,
    /// The cell honours [`PROTECTED_LABEL`](super::PROTECTED_LABEL).
    pub protects_tenants: bool,
    /// The cell honours [`HISTORY_LABEL`](super::HISTORY_LABEL).
    pub compacts_by_label: bool,
    pub undeletes: bool,
    /// A forwarding record can get a new address, and can drop its old data.
    pub updates_forwarding: bool,
    /// The cell that serves a tenant verifies the certificates of proxied clients. Version 0.1.0
    /// leaves that to the cell that proxies.
    pub verifies_proxied_clients: bool,
}

impl CellFeatures {
    pub fn of(status: &api::GetCellResponse) -> Self {
        // A cell gets its timeline once all members know timelines.
        let is_current = !status.timeline.is_empty();
        CellFeatures {
            is_current,
            keeps_lineage: is_current,
            protects_tenants: is_current,
            compacts_by_label: is_current,
            undeletes: is_current,
            updates_forwarding: is_current,
            verifies_proxied_clients: is_current,
        }
    }
}

/// Lists a cell's backup. Version 0.1.0 leaves out which moments can be restored.
pub(super) async fn list_backup(
    client: &mut AdminClient<Channel>,
    request: api::GetBackupRequest,
) -> Result<api::GetBackupResponse, Status> {
    let answer = match client.list_backup(request.clone()).await {
        Err(status) if is_unknown(&status) => client.get_backup(request).await,
        answer => answer,
    };
    answer.map(Response::into_inner)
}

/// Asks a member for the state of its cell. Version 0.1.0 answers only with a majority.
pub(super) async fn cell_status(client: &mut AdminClient<Channel>) -> Result<api::GetCellResponse, Status> {
    let answer = match client.get_cell_status(api::GetCellStatusRequest {}).await {
        Err(status) if is_unknown(&status) => client.get_cell(api::GetCellRequest {}).await,
        answer => answer,
    };
    answer.map(Response::into_inner)
}

/// Takes an empty answer from a member that does not know the call.
pub(crate) fn empty_if_unknown<T: Default>(answer: Result<T, CellsError>) -> Result<T, CellsError> {
    match answer {
        Err(error) if error.status().is_some_and(is_unknown) => Ok(T::default()),
        answer => answer,
    }
}

fn is_unknown(status: &Status) -> bool {
    AdminRefusal::of(status) == AdminRefusal::UnknownCall
}
