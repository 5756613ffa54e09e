//! The tenants that the cells' stores have, and that no cell serves.
//!
//! The resolver of a tenant's life reads every folder for that. So new `Tenant`s share one answer.
//!
//! Tenants are also created while a cell, a store or a folder does not answer. What that one has
//! told before counts then, because silence does not mean that the data is gone. A waiting
//! `Tenant` names the folders with its data in its status, so that it also waits after a restart.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use tenure_provisioner::fleet::CellClient;
use tenure_provisioner::fleet::life::{CellEvidence, Evidence, KnownState, TenantLife, Witnesses};
use tenure_provisioner::transfer::TransferError;
use tokio::sync::Mutex;

use crate::api::tenant::{NotedFolder, SOURCE_LABEL, TenantObject};

#[derive(Default)]
pub(crate) struct Unserved {
    answers: Mutex<Answers>,
    memory: parking_lot::Mutex<Memory>,
}

/// What the backups say of one object.
#[derive(Clone, Debug, Default)]
pub(crate) struct LostTenants {
    /// The last states of tenants with the object's namespace and name.
    pub(crate) states: Vec<KnownState>,
    /// Why there may be more: a store has not answered since the operator's start.
    pub(crate) unread: Option<String>,
    /// The folders in the object's status of which nothing is known now.
    pub(crate) missing_folders: Vec<NotedFolder>,
}

/// The copies that earlier objects of one name had.
pub(crate) struct EndedCopies {
    pub(crate) states: Vec<KnownState>,
    /// Why there may be more: a store has not answered just now.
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
    unread: Option<String>,
}

/// What the stores have told since the operator's start.
#[derive(Default)]
struct Memory {
    lost: LastStates,
    /// The tenants that began as the copy of a source.
    copies: LastStates,
    /// The folders that could be read the last time.
    read_folders: BTreeSet<String>,
}

/// The last states of some tenants.
#[derive(Default)]
struct LastStates(Vec<ToldState>);

struct ToldState {
    state: KnownState,
    /// The state's labels, decoded once.
    labels: HashMap<String, String>,
    /// The cells through which the state's folder was read.
    readers: Vec<String>,
}

impl Unserved {
    /// The cells are asked again if they are others than before, or if their answer is older than
    /// `fresh`.
    pub(crate) async fn lost(&self, object: &TenantObject, cells: Vec<CellClient>, fresh: Duration) -> LostTenants {
        let mut answers = self.answers.lock().await;
        let names: Vec<String> = cells.iter().map(|cell| cell.cell.name.clone()).collect();
        if answers.asked.as_ref().is_none_or(|(at, asked)| at.elapsed() > fresh || *asked != names) {
            let (evidence, failures) = ask(cells).await;
            self.memory.lock().add(&evidence);
            answers.note_failures(&names, failures);
            answers.asked = Some((Instant::now(), names));
        }

        let memory = self.memory.lock();
        LostTenants {
            states: memory.lost.of(object).map(|told| told.state.clone()).collect(),
            unread: answers.unread.clone(),
            missing_folders: memory.missing_folders(object),
        }
    }

    /// The cells are always asked, because a copy may have been deleted a moment ago.
    pub(crate) async fn copies(
        &self,
        object: &TenantObject,
        cells: Vec<CellClient>,
    ) -> Result<EndedCopies, TransferError> {
        let evidence = Witnesses::of_cells(cells).ask::<TransferError>(None).await?;

        let mut memory = self.memory.lock();
        memory.add(&evidence);
        let states = memory.copies.of(object).map(|told| told.state.clone()).collect();
        Ok(EndedCopies { states, unread: failures_in(&evidence).into_values().next() })
    }

    /// Returns the folders that an object without a cell keeps in its status.
    pub(crate) fn folders_to_note(&self, object: &TenantObject) -> Option<Vec<NotedFolder>> {
        let memory = self.memory.lock();
        let mut folders: BTreeSet<NotedFolder> = memory.states_of(object).map(ToldState::folder).collect();
        folders.extend(memory.missing_folders(object));

        if folders.is_empty() { None } else { Some(Vec::from_iter(folders)) }
    }
}

impl Memory {
    fn add(&mut self, evidence: &Evidence) {
        let lives = evidence.lives();
        self.lost.renew(evidence, &lives, lives.iter().filter_map(TenantLife::unserved));
        self.copies.renew(evidence, &lives, lives.iter().flat_map(ended_copy));

        let readable = evidence.folders.iter().filter(|folder| folder.unreadable.is_empty());
        self.read_folders = readable.map(|folder| folder.name.clone()).collect();
    }

    fn states_of(&self, object: &TenantObject) -> impl Iterator<Item = &ToldState> {
        self.lost.of(object).chain(self.copies.of(object))
    }

    /// A folder is also missing if its cell answers without it, because that may be another store.
    fn missing_folders(&self, object: &TenantObject) -> Vec<NotedFolder> {
        let is_remembered = |name: &String| self.states_of(object).any(|told| told.state.folder == *name);
        let is_known = |name: &String| self.read_folders.contains(name) || is_remembered(name);

        let noted = object.status.iter().flat_map(|status| status.backup_folders.iter().flatten());
        noted.filter(|folder| !is_known(&folder.name)).cloned().collect()
    }
}

impl Answers {
    fn note_failures(&mut self, cells: &[String], failures: Failures) {
        if !failures.is_empty() {
            tracing::warn!(?failures, "look for lost tenants in the backups");
        }

        self.read.extend(cells.iter().filter(|cell| !failures.contains_key(*cell)).cloned());
        self.unread = failures.into_iter().find(|(cell, _)| !self.read.contains(cell)).map(|(_, why)| why);
    }
}

impl LastStates {
    fn of(&self, object: &TenantObject) -> impl Iterator<Item = &ToldState> {
        self.0.iter().filter(|told| object.is_named_in(&told.labels))
    }

    /// Takes the states that were found in the evidence. An earlier state stays behind them, unless
    /// the evidence shows what became of it.
    fn renew(&mut self, evidence: &Evidence, lives: &[TenantLife<'_>], found: impl Iterator<Item = KnownState>) {
        self.0.retain(|told| !told.is_asked_again(evidence) && !told.is_outdated(lives));
        self.0.splice(..0, found.map(|state| ToldState::new(state, evidence)));
    }
}

impl ToldState {
    fn new(state: KnownState, evidence: &Evidence) -> ToldState {
        let readers = evidence.cells.iter().filter(|cell| cell.read_folders.contains(&state.folder));
        ToldState { labels: state.labels(), readers: readers.map(|cell| cell.name.clone()).collect(), state }
    }

    fn folder(&self) -> NotedFolder {
        NotedFolder { name: self.state.folder.clone(), cells: self.readers.clone() }
    }

    /// Returns whether a store that had the state has answered, for the state's folder too.
    fn is_asked_again(&self, evidence: &Evidence) -> bool {
        let has_told_folders = |cell: &CellEvidence| cell.folder.is_some() && cell.unread.is_none();
        let has_store_answered = self.readers.iter().filter_map(|name| evidence.cell(name)).any(has_told_folders);
        has_store_answered && evidence.unreadable().all(|folder| folder.name != self.state.folder)
    }

    /// Returns whether any cell or store knows the tenant at the state's time, or later.
    fn is_outdated(&self, lives: &[TenantLife<'_>]) -> bool {
        let same_tenant = lives.iter().filter(|life| life.uid == self.state.stay.uid);
        let mut states = same_tenant.flat_map(|life| life.served().chain(&life.stays));
        states.any(|state| state.stay.until_seconds >= self.state.stay.until_seconds)
    }
}

/// Returns the last states of a tenant that began as a copy, and that no cell serves.
fn ended_copy(life: &TenantLife<'_>) -> Vec<KnownState> {
    if life.served().next().is_some() {
        return Vec::new();
    }

    let mut states = life.newest().candidates().to_vec();
    states.retain(|state| state.labels().contains_key(SOURCE_LABEL));
    states
}

async fn ask(cells: Vec<CellClient>) -> (Evidence, Failures) {
    let witnesses = Witnesses::of_cells(cells);
    match witnesses.ask::<TransferError>(None).await {
        Err(error) => {
            let failures = witnesses.cells.iter().map(|cell| (cell.cell.name.clone(), error.to_string()));
            (Evidence::default(), failures.collect())
        }
        Ok(evidence) => {
            let failures = failures_in(&evidence);
            (evidence, failures)
        }
    }
}

fn failures_in(evidence: &Evidence) -> Failures {
    evidence.cells.iter().filter_map(|cell| Some((cell.name.clone(), cell.unread.as_ref()?.to_string()))).collect()
}

#[cfg(test)]
mod tests {
    use tenure_archive::summary::{FolderSummary, Stay, StayEnd};

    use super::*;
    use crate::api::tenant::TenantObjectStatus;

    fn folder(name: &str, uid: &str, end: StayEnd, until_seconds: i64) -> FolderSummary {
        let stay = Stay { name: uid.into(), uid: uid.into(), end: end.into(), until_seconds, ..Stay::default() };
        FolderSummary { name: name.into(), stays: vec![stay], until_seconds, ..FolderSummary::default() }
    }

    /// The folder of a cell that was lost while it served shop.
    fn old() -> FolderSummary {
        folder("old", "shop", StayEnd::Open, 100)
    }

    /// Returns the evidence if only this cell answers, with these folders in its store.
    fn only(cell: &str, folders: Vec<FolderSummary>) -> Evidence {
        let read_folders = folders.iter().map(|folder| folder.name.clone()).collect();
        let cell = CellEvidence { name: cell.into(), folder: Some(cell.into()), read_folders, ..Default::default() };
        Evidence { cells: vec![cell], folders }
    }

    /// Returns the folders with lost tenants. These answers follow one of west that has `old`.
    fn lost_after(answers: &[Evidence]) -> Vec<String> {
        let mut memory = Memory::default();
        for evidence in [&only("west", vec![old()])].into_iter().chain(answers) {
            memory.add(evidence);
        }
        memory.lost.0.into_iter().map(|told| told.state.folder).collect()
    }

    #[test]
    fn a_store_is_waited_for_until_it_has_answered_once() {
        let (mut answers, cells) = (Answers::default(), ["east".to_string(), "west".to_string()]);
        let away = |cell: &str| Failures::from([(cell.to_string(), format!("{cell} is away"))]);
        answers.note_failures(&cells, away("west"));
        assert_eq!(answers.unread.as_deref(), Some("west is away"));
        answers.note_failures(&cells, away("east"));
        assert_eq!(answers.unread, None);
    }

    #[test]
    fn a_lost_tenant_counts_while_its_cell_its_store_or_its_folder_does_not_answer() {
        assert_eq!(lost_after(&[only("east", vec![]), Evidence::default()]), ["old"]);

        let mut without_store = only("west", vec![]);
        without_store.cells[0].folder = None;
        assert_eq!(lost_after(&[without_store]), ["old"]);

        let unreadable = FolderSummary { name: "old".into(), unreadable: "timed out".into(), ..Default::default() };
        assert_eq!(lost_after(&[only("west", vec![unreadable])]), ["old"]);
    }

    #[test]
    fn a_lost_tenant_is_forgotten_when_its_store_answers_without_it() {
        let unreadable = FolderSummary { name: "other".into(), unreadable: "another key".into(), ..Default::default() };
        assert!(lost_after(&[only("east", vec![]), only("west", vec![unreadable])]).is_empty());
    }

    #[test]
    fn a_noted_folder_is_missing_unless_it_was_just_read() {
        let noted = vec![NotedFolder { name: "old".into(), cells: vec!["west".into()] }];
        let mut object = TenantObject::new("shop", serde_json::from_str("{}").expect("all fields have defaults"));
        object.status = Some(TenantObjectStatus { backup_folders: Some(noted.clone()), ..Default::default() });
        let unserved = Unserved::default();
        let noted_after = |evidence: Evidence| {
            unserved.memory.lock().add(&evidence);
            unserved.folders_to_note(&object).unwrap_or_default()
        };

        assert_eq!(noted_after(only("east", vec![])), noted);
        let unreadable = FolderSummary { name: "old".into(), unreadable: "timed out".into(), ..Default::default() };
        assert_eq!(noted_after(only("west", vec![unreadable])), noted);
        assert_eq!(noted_after(only("north", vec![folder("old", "other", StayEnd::Deleted, 100)])), []);
        assert_eq!(noted_after(only("west", vec![])), noted);
    }

    #[test]
    fn another_store_replaces_a_state_only_with_the_same_or_a_later_time() {
        let lost_beside = |told: FolderSummary| lost_after(&[only("east", vec![told])]);

        assert_eq!(lost_beside(folder("east", "shop", StayEnd::Moved, 50)), ["old"]);
        assert_eq!(lost_beside(folder("east", "other", StayEnd::Deleted, 200)), ["old"]);
        assert_eq!(lost_beside(old()), ["old"]);
        assert!(lost_beside(folder("east", "shop", StayEnd::Deleted, 200)).is_empty());
    }
}
