//! The reminder of a cluster version that is held.

use tenure_admin_api::v1::ClusterVersionResponse;

use super::finding::{Diagnosis, Effect};
use crate::fleet::cluster_version::{VersionCall, ask};
use crate::fleet::error::CellsError;
use crate::fleet::members::Members;
use crate::output::{moment, shell_word};

/// Time after which a hold counts as forgotten.
const WEEK_MS: i64 = 7 * 86_400_000;

pub(super) async fn finding(members: &Members, cell: &str, now_ms: i64) -> Result<Option<Diagnosis>, CellsError> {
    let Some(ClusterVersionResponse { is_held: true, version, known_version, held_since_ms, is_lowered }) =
        ask(members, VersionCall::Get).await?
    else {
        return Ok(None);
    };

    let finalize = format!("tenurectl cell finalize --cell {}", shell_word(cell));
    let status = format!("tenurectl cell status --cell {}", shell_word(cell));
    let (step, remedy, effect) = if is_lowered {
        // Only the administrator knows whether the cell is on its way back, or is upgraded again.
        (format!("undo the downgrade with {finalize} if you want the newer release after all"), status, Effect::Starts)
    } else if known_version > version {
        (format!("finalize the upgrade to get version {known_version}"), finalize, Effect::Fixes)
    } else {
        ("upgrade the other members".to_string(), status, Effect::Starts)
    };

    let since_ms = if held_since_ms == 0 { now_ms } else { held_since_ms };
    let what = format!(
        "cluster version {version} is held since {}: {step}, or go back as in docs/operations/upgrade.md",
        moment(since_ms)
    );
    Ok(Some(Diagnosis::new("held", now_ms - since_ms >= WEEK_MS, what, remedy).with(effect)))
}
