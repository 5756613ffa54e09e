//! The tenants that the cells' stores have, and that no cell serves.
//!
//! The resolver of a tenant's life reads every folder for that. So new `Tenant`s share one answer.

use std::time::{Duration, Instant};

use tenure_provisioner::fleet::CellClient;
use tenure_provisioner::fleet::life::{KnownState, TenantLife, Witnesses};
use tenure_provisioner::transfer::TransferError;
use tokio::sync::Mutex;

use crate::api::tenant::TenantObject;

#[derive(Default)]
pub(crate) struct Unserved(Mutex<LastAnswer>);

#[derive(Default)]
struct LastAnswer {
    /// When the cells of these names were asked.
    asked: Option<(Instant, Vec<String>)>,
    states: Vec<KnownState>,
}

impl Unserved {
    /// Returns the last states of tenants with an object's namespace and name. The cells are asked
    /// again if they are others than before, or if their answer is older than `fresh`.
    pub(crate) async fn of(&self, object: &TenantObject, cells: Vec<CellClient>, fresh: Duration) -> Vec<KnownState> {
        let mut last = self.0.lock().await;
        let names: Vec<String> = cells.iter().map(|cell| cell.cell.name.clone()).collect();
        if last.asked.as_ref().is_none_or(|(at, asked)| at.elapsed() > fresh || *asked != names) {
            let (states, failure) = ask(cells).await;
            last.states = match failure {
                None => states,
                // Tenants are also created while a store is away.
                Some(error) => {
                    tracing::warn!(error, "look for lost tenants in the backups; the last answer counts too");
                    with_earlier(states, std::mem::take(&mut last.states))
                }
            };
            last.asked = Some((Instant::now(), names));
        }
        last.states.iter().filter(|state| object.is_named_in(&state.labels())).cloned().collect()
    }
}

/// Returns the states that the cells tell, and why there may be more.
async fn ask(cells: Vec<CellClient>) -> (Vec<KnownState>, Option<String>) {
    let mut evidence = match Witnesses::of_cells(cells).ask::<TransferError>(None).await {
        Ok(evidence) => evidence,
        Err(error) => return (Vec::new(), Some(error.to_string())),
    };
    let states = evidence.lives().iter().filter_map(TenantLife::unserved).collect();
    (states, evidence.require_folders(None).err().map(|error| error.to_string()))
}

/// Adds to a partial answer the earlier states of tenants that it does not name.
fn with_earlier(mut states: Vec<KnownState>, mut earlier: Vec<KnownState>) -> Vec<KnownState> {
    earlier.retain(|old| states.iter().all(|new| new.stay.name != old.stay.name));
    states.append(&mut earlier);
    states
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_answer_forgets_no_lost_tenant() {
        let state = |name: &str, folder: &str| {
            let mut state = KnownState { cell: None, folder: folder.into(), stay: Default::default() };
            state.stay.name = name.into();
            state
        };
        let all = with_earlier(vec![state("a", "new")], vec![state("a", "old"), state("b", "old")]);
        let all: Vec<_> = all.iter().map(|state| (state.stay.name.as_str(), state.folder.as_str())).collect();
        assert_eq!(all, [("a", "new"), ("b", "old")]);
    }
}
