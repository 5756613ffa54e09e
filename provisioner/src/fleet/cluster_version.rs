//! Internal. Reads, raises and lowers the cluster version of a cell.

use tenure_admin_api::v1::{self as api, ClusterVersionResponse};
use tenure_storage::Rules;
use tonic::{Code, Status};

use super::client::CellClient;
use super::error::CellsError;
use super::features::empty_if_unknown;
use super::members::Members;
use super::retry::{call, retry};

/// What to do with the cluster version.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum VersionCall {
    Get,
    Finalize,
    /// To this version, or to that of the release before.
    Downgrade(Option<u32>),
}

/// Makes the call, and returns the cluster version after it. During a roll only some members know
/// the call. `None`: none of these does.
///
/// # Errors
/// [`CellsError::Call`].
pub async fn ask(members: &Members, wanted: VersionCall) -> Result<Option<ClusterVersionResponse>, CellsError> {
    let mut refusal = None;
    for mut member in members.reached().iter().cloned().map(CellClient::from) {
        let answer = match wanted {
            VersionCall::Get => call!(member.get_cluster_version(api::GetClusterVersionRequest {})),
            VersionCall::Finalize => retry!(member.finalize_cell(api::FinalizeCellRequest {})),
            VersionCall::Downgrade(version) => {
                // A member that has gone back already would take its own release before.
                let version = version.or(Some(Rules::OF_RELEASE_BEFORE.number()));
                retry!(member.downgrade_cell(api::DowngradeCellRequest { version }))
            }
        };

        // Such a member refuses its own cluster version. One of the newer release may follow.
        let is_refused = answer.as_ref().is_err_and(|error| error.status().is_some_and(is_invalid));
        if is_refused {
            refusal = refusal.or(answer.err());
            continue;
        }
        if let Some(answer) = empty_if_unknown(answer.map(Some))? {
            return Ok(Some(answer));
        }
    }
    refusal.map_or(Ok(None), Err)
}

fn is_invalid(status: &Status) -> bool {
    status.code() == Code::InvalidArgument
}
