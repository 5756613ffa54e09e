//! Internal. What tells one cell from another, whatever the way to it.
//!
//! A name leads to a cell through addresses, kubeconfigs and tunnels, and any of them may lead
//! elsewhere tomorrow. So each new connection to a known cell first compares the cell that answers
//! with the one that the name is bound to.
//!
//! What must hold: only a person binds a name to another cell.

use std::sync::OnceLock;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::admin_client::AdminClient;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;

use super::features::CellFeatures;
use crate::output::{moment, shell_word};

/// Longest wait for a member of 0.4.0, which tells the identity only with a majority.
const OLDER_MEMBER_WITHIN: Duration = Duration::from_secs(3);

static BINDINGS: OnceLock<Box<dyn Bindings>> = OnceLock::new();

/// Two marks of a cell. A forced start changes the timeline, and a restore of the tenant `default`
/// changes that tenant's id. So either mark is enough.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CellIdentity {
    /// Random. `None` until all members know timelines.
    timeline: Option<String>,
    /// Cells that were made with the same flags have the same id, so it counts only with the rest.
    cluster_id: String,
    /// Of the tenant `default`. A cell that is restored from a backup gets the time, and a new id.
    created_at_ms: i64,
    default_id: u32,
}

impl CellIdentity {
    /// Asks the member that has given this status.
    pub(super) async fn ask(client: &mut AdminClient<Channel>, status: &api::GetCellResponse) -> Result<Self, Status> {
        let told = client.get_cell_problem(api::GetCellProblemRequest {}).await;
        let (created_at_ms, default_id) = match told.map(|told| creation_in(told.get_ref())) {
            Ok(Some(creation)) => creation,
            Ok(None) | Err(_) => creation_of_default(client).await?,
        };

        let cluster_id = format!("{:x}", status.cluster_id);
        let timeline = if CellFeatures::of(status).is_current { Some(status.timeline.clone()) } else { None };
        Ok(CellIdentity { timeline, cluster_id, created_at_ms, default_id })
    }

    /// Returns whether both are one cell, perhaps before and after a forced start.
    pub fn is(&self, other: &CellIdentity) -> bool {
        let has_same_default = self.created_at_ms == other.created_at_ms && self.default_id == other.default_id;
        let were_made_as_one = self.cluster_id == other.cluster_id && has_same_default;
        self.shares_timeline(other) || were_made_as_one
    }

    /// Returns whether both are one cell, and neither is a forced copy of the other.
    pub fn shares_timeline(&self, other: &CellIdentity) -> bool {
        other.timeline.as_deref().is_some_and(|timeline| self.has_timeline(timeline))
    }

    fn has_timeline(&self, timeline: &str) -> bool {
        self.timeline.as_deref() == Some(timeline)
    }

    /// Returns why the cell of this name is refused, and the two ways on.
    pub fn refusal(&self, name: &str, found: &CellIdentity) -> String {
        let known_at = moment(self.created_at_ms);
        let origin = if found.created_at_ms == self.created_at_ms {
            "has its tenants from a restore".to_string()
        } else {
            format!("was created at {}", moment(found.created_at_ms))
        };
        format!(
            "another cell answers, so nothing was done: {name:?} is the cell that was created at {known_at}, and this \
             one {origin}. See where the kubeconfig, the tunnel or the address leads now. Only if \
             {name:?} itself was rebuilt, run tenurectl cell bind {}",
            shell_word(name)
        )
    }
}

/// Returns the time and the id of the tenant `default`.
fn creation_in(told: &api::GetCellProblemResponse) -> Option<(i64, u32)> {
    Some((told.created_at_ms?, told.default_id))
}

async fn creation_of_default(client: &mut AdminClient<Channel>) -> Result<(i64, u32), Status> {
    let asked = client.get_tenant(api::GetTenantRequest { name: "default".to_string() });
    let answer = timeout(OLDER_MEMBER_WITHIN, asked).await;
    let answer =
        answer.map_err(|_| Status::unavailable("the member needs a majority to tell which cell it is of"))??;
    let default = answer.into_inner().tenant.unwrap_or_default();
    Ok((default.created_at_ms, default.id))
}

/// What the list of known cells says of a name.
pub(crate) enum Binding {
    Unknown,
    /// The name is known, and these are its endpoints. The first cell to answer there gets it.
    Unbound(Vec<String>),
    Bound(CellIdentity),
}

/// Where the identities of the known cells are kept.
pub(crate) trait Bindings: Send + Sync {
    fn of(&self, name: &str) -> Binding;

    /// A list that cannot be written stays as it is.
    fn remember(&self, name: &str, identity: CellIdentity);
}

/// Has all later connections of this process checked. It is a setting of the process, because
/// `Cell` is released, and has no room for an identity.
pub(crate) fn check_by(bindings: impl Bindings + 'static) {
    BINDINGS.get_or_init(|| Box::new(bindings));
}

/// Checks that the member which has given this status is one of the cell with this name.
///
/// # Errors
/// `FailedPrecondition` for another cell, or why the member cannot tell.
pub(super) async fn confirm(
    name: &str,
    endpoints: &[String],
    client: &mut AdminClient<Channel>,
    status: &api::GetCellResponse,
) -> Result<(), Status> {
    let Some(bindings) = BINDINGS.get() else { return Ok(()) };
    // A member that has not begun has no data, and serves no other call.
    if status.members.is_empty() {
        return Ok(());
    }

    match bindings.of(name) {
        Binding::Unknown => {}
        Binding::Unbound(own) => {
            if endpoints.iter().all(|endpoint| own.contains(endpoint))
                && let Ok(found) = CellIdentity::ask(client, status).await
            {
                bindings.remember(name, found);
            }
        }
        Binding::Bound(known) if known.has_timeline(&status.timeline) => {}
        Binding::Bound(known) => {
            let found = CellIdentity::ask(client, status).await?;
            if !known.is(&found) {
                return Err(Status::failed_precondition(known.refusal(name, &found)));
            }
            // A member that lags may not know the timeline yet.
            if found.timeline.is_some() {
                bindings.remember(name, found);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(timeline: &str, created_at_ms: i64) -> CellIdentity {
        CellIdentity { timeline: Some(timeline.to_string()), cluster_id: "c".to_string(), created_at_ms, default_id: 1 }
    }

    #[test]
    fn a_cell_stays_itself_through_a_forced_start_or_a_restore_of_default() {
        let cell = identity("a", 1);
        assert!(cell.is(&identity("b", 1)) && cell.is(&identity("a", 2)));
        assert!(!cell.is(&identity("b", 2)), "the same flags make another cell");
        assert!(!cell.is(&CellIdentity { default_id: 7, ..identity("b", 1) }), "a drill is another cell");
        let early = |created_at_ms| CellIdentity { timeline: None, ..identity("", created_at_ms) };
        assert!(!early(1).is(&early(2)));
    }
}
