//! Internal. The kind of a cell's problem. No other module decides anything by the problem's text.

use tenure_admin_api::AWAITS_BACKUP;
use tenure_admin_api::v1::admin_client::AdminClient;
use tenure_admin_api::v1::{self as api, CellProblem};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::refusal::AdminRefusal;

/// Returns the kind of the problem in `status`, which `member` has just returned.
///
/// # Errors
/// The refusal of the call.
pub async fn problem_of(
    member: &mut AdminClient<Channel>,
    status: &api::GetCellResponse,
) -> Result<CellProblem, Status> {
    if status.problem.is_empty() {
        return Ok(CellProblem::Unspecified);
    }
    match member.get_cell_problem(api::GetCellProblemRequest {}).await {
        Ok(answer) => Ok(answer.into_inner().problem()),
        Err(refusal) if is_of_older_member(&refusal) => Ok(of_older_member(&status.problem)),
        Err(refusal) => Err(refusal),
    }
}

/// A member denies a read-only administrator each call that it does not know.
pub(super) fn is_of_older_member(refusal: &Status) -> bool {
    AdminRefusal::of(refusal) == AdminRefusal::UnknownCall || refusal.code() == Code::PermissionDenied
}

/// Fallback for a member of 0.4.0 or before, which gives only a text.
fn of_older_member(problem: &str) -> CellProblem {
    if problem.starts_with("majority lost") {
        CellProblem::MajorityLost
    } else if problem.starts_with("the cell has not begun") {
        CellProblem::NotBegun
    } else if problem.starts_with(AWAITS_BACKUP) {
        CellProblem::AwaitsBackup
    } else {
        CellProblem::Unspecified
    }
}
