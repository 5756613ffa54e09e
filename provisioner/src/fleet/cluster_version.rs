//! Internal. Reads, raises and lowers the cluster version of a cell.

use std::cmp::Reverse;

use tenure_admin_api::v1::{self as api, ClusterVersionResponse};
use tenure_storage::Rules;
use tonic::Status;

use super::cell::Reached;
use super::client::CellClient;
use super::error::CellsError;
use super::features::empty_if_unknown;
use super::members::Members;
use super::retry::{call, retry};
use crate::connect::is_relayed;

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
    if matches!(wanted, VersionCall::Finalize) {
        check_one_release(members)?;
    }

    // A member of an older release takes its own cluster version for the newest, and sees no hold.
    let mut newest_first = members.reached().to_vec();
    newest_first.sort_by_key(|member| Reverse(release_of(member)));
    // Members relay only the calls that change nothing.
    if !matches!(wanted, VersionCall::Get) {
        newest_first.retain(|member| !member.cell.endpoints.iter().any(|endpoint| is_relayed(endpoint)));
    }

    for mut member in newest_first.into_iter().map(CellClient::from) {
        let answer = match wanted {
            VersionCall::Get => call!(member.get_cluster_version(api::GetClusterVersionRequest {})),
            VersionCall::Finalize => retry!(member.finalize_cell(api::FinalizeCellRequest {})),
            VersionCall::Downgrade(version) => {
                // A member that has gone back already would take its own release before.
                let version = version.or(Some(Rules::OF_RELEASE_BEFORE.number()));
                // The caller repeats this call, and says meanwhile what it waits for.
                call!(member.downgrade_cell(api::DowngradeCellRequest { version }))
            }
        };

        if let Some(answer) = empty_if_unknown(answer.map(Some))? {
            return Ok(Some(answer));
        }
    }
    Ok(None)
}

/// Refuses during a roll, in which an older member would end the hold and raise nothing.
fn check_one_release(members: &Members) -> Result<(), CellsError> {
    let newest = members.reached().iter().map(release_of).max();
    for (member, described) in members.reached().iter().zip(&members.described) {
        if Some(release_of(member)) < newest {
            let named = if described.name.is_empty() {
                "a member".to_string()
            } else {
                format!("member {:?} ({:x})", described.name, described.id)
            };
            let refusal = Status::failed_precondition(format!("{named} runs an older release: upgrade it first"));
            return Err(member.cell.call_error(refusal));
        }
    }
    Ok(())
}

/// Returns the major and the minor number of a member's version. A patch has no cluster version.
fn release_of(member: &Reached) -> Vec<u32> {
    member.status.version.split('.').take(2).map_while(|number| number.parse().ok()).collect()
}
