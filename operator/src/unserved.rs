//! The tenants that the cells' stores have, and that no cell serves.
//!
//! The resolver of a tenant's life reads every folder for that. So new `Tenant`s share one answer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tenure_provisioner::fleet::CellClient;
use tenure_provisioner::fleet::life::{KnownState, TenantLife, Witnesses};
use tenure_provisioner::transfer::TransferError;
use tokio::sync::Mutex;

use crate::api::tenant::TenantObject;

#[derive(Default)]
pub(crate) struct Unserved(Mutex<Answers>);

/// What the backups say of one object.
#[derive(Clone, Debug, Default)]
pub(crate) struct LostTenants {
    /// The last states of tenants with the object's namespace and name.
    pub(crate) states: Vec<KnownState>,
    /// Why there may be more: a store has not answered since the operator's start.
    pub(crate) unread: Option<String>,
}

/// Why each of these cells has not told the folders of its store.
type Failures = BTreeMap<String, String>;

#[derive(Default)]
struct Answers {
    /// When the cells of these names were asked.
    asked: Option<(Instant, Vec<String>)>,
    /// The cells whose store has answered at some time.
    read: BTreeSet<String>,
    all: LostTenants,
}

impl Unserved {
    /// The cells are asked again if they are others than before, or if their answer is older than
    /// `fresh`.
    pub(crate) async fn of(&self, object: &TenantObject, cells: Vec<CellClient>, fresh: Duration) -> LostTenants {
        let mut answers = self.0.lock().await;
        let names: Vec<String> = cells.iter().map(|cell| cell.cell.name.clone()).collect();
        if answers.asked.as_ref().is_none_or(|(at, asked)| at.elapsed() > fresh || *asked != names) {
            let (states, failures) = ask(cells).await;
            answers.add(&names, states, failures);
            answers.asked = Some((Instant::now(), names));
        }

        let states = answers.all.states.iter().filter(|state| object.is_named_in(&state.labels()));
        LostTenants { states: states.cloned().collect(), unread: answers.all.unread.clone() }
    }
}

impl Answers {
    /// Tenants are also created while a store is away. Its earlier answer counts then.
    fn add(&mut self, cells: &[String], mut states: Vec<KnownState>, failures: Failures) {
        if !failures.is_empty() {
            tracing::warn!(?failures, "look for lost tenants in the backups");
            self.all.states.retain(|old| states.iter().all(|new| new.stay.uid != old.stay.uid));
            states.append(&mut self.all.states);
        }

        self.read.extend(cells.iter().filter(|cell| !failures.contains_key(*cell)).cloned());
        let unread = failures.into_iter().find(|(cell, _)| !self.read.contains(cell)).map(|(_, why)| why);
        self.all = LostTenants { states, unread };
    }
}

async fn ask(cells: Vec<CellClient>) -> (Vec<KnownState>, Failures) {
    let witnesses = Witnesses::of_cells(cells);
    match witnesses.ask::<TransferError>(None).await {
        Err(error) => {
            let failures = witnesses.cells.iter().map(|cell| (cell.cell.name.clone(), error.to_string()));
            (Vec::new(), failures.collect())
        }
        Ok(evidence) => {
            let failures =
                evidence.cells.iter().filter_map(|cell| Some((cell.name.clone(), cell.unread.as_ref()?.to_string())));
            (evidence.lives().iter().filter_map(TenantLife::unserved).collect(), failures.collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(uid: &str, folder: &str) -> KnownState {
        let mut state = KnownState { cell: None, folder: folder.into(), stay: Default::default() };
        state.stay.uid = uid.into();
        state
    }

    #[test]
    fn a_store_that_is_away_counts_with_its_last_answer_and_never_as_empty() {
        let (mut answers, cells) = (Answers::default(), ["east".to_string(), "west".to_string()]);
        let away = |cell: &str| Failures::from([(cell.to_string(), format!("{cell} is away"))]);
        answers.add(&cells, vec![state("a", "old"), state("b", "old")], away("west"));
        assert_eq!(answers.all.unread.as_deref(), Some("west is away"));
        answers.add(&cells, vec![state("a", "new")], away("east"));
        assert_eq!((&answers.all.states, &answers.all.unread), (&vec![state("a", "new"), state("b", "old")], &None));
        answers.add(&cells, Vec::new(), Failures::new());
        assert_eq!(answers.all.states, []);
    }
}
