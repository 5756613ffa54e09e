//! Checks the plan against three cells and one `Tenant`, under random faults.
//!
//! Each step changes one thing, and anything may happen between two steps. So the operator may die
//! at any point, and it remembers nothing but the listings.

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tenure_provisioner::fleet::Residence;
use tenure_provisioner::fleet::life::KnownState;

use super::plan::{CellFacts, HeldTenant, TenantFacts, TenantStep, next_step};
use crate::api::tenant::{DeletionPolicy, NotedFolder};
use crate::jobs::TenantWork;
use crate::problem::Problem;
use crate::reason::Reason;
use crate::seeds::seeds;
use crate::unserved::LostTenants;

const NAMES: [&str; 3] = ["a", "b", "c"];
const ARRIVING: Residence = Residence::Arriving { proxied_to: Vec::new() };
const LEFT: Residence = Residence::Left { to: Vec::new() };

#[derive(Debug, Default)]
struct ModelHost {
    is_down: bool,
    drains: bool,
    allows_moves: bool,
    is_full: bool,
    is_listed: bool,
    /// What it has with the object's labels.
    held: Option<(String, Residence)>,
}

#[derive(Debug, Default)]
struct ModelFleet {
    cells: [ModelHost; 3],
    /// The object, without what the cells say.
    object: TenantFacts,
    /// Counts the objects of this name.
    uid: u32,
    /// A tenant that a person has deleted, and may undelete.
    deleted: Option<(usize, String)>,
    /// The cell of a move that is decided, until it serves.
    decided: Option<usize>,
    moves: u32,
    abandonments: u32,
    adoptions: u32,
}

fn at(name: &str) -> usize {
    NAMES.iter().position(|of| *of == name).unwrap()
}

impl ModelFleet {
    fn with(&self, is_wanted: fn(&Residence) -> bool) -> Option<usize> {
        self.cells.iter().position(|cell| cell.held.as_ref().is_some_and(|(_, residence)| is_wanted(residence)))
    }

    fn is_selected(&self, at: usize) -> bool {
        self.object.wanted.as_deref().is_none_or(|wanted| wanted == NAMES[at])
    }

    fn facts(&self, has_all_cells: bool) -> TenantFacts {
        let describe = |(at, cell): (usize, &ModelHost)| CellFacts {
            name: NAMES[at].to_string(),
            failure: cell.is_down.then(|| Problem::new(Reason::CellUnreachable, "")),
            held: Vec::from_iter(cell.held.clone().filter(|_| !cell.is_down).map(|(name, residence)| HeldTenant {
                name,
                residence,
                source_hash: None,
            })),
            had_namesake: cell.is_listed.then_some(cell.held.is_some()),
            is_selected: self.is_selected(at),
            drains: cell.drains,
            allows_moves: cell.allows_moves,
            refusal: cell.drains.then(|| Problem::new(Reason::NoCell, "")),
            fullness: cell.is_full.then(|| Problem::new(Reason::NoCell, "")),
            ..CellFacts::default()
        };
        let cells = self.cells.iter().enumerate().map(describe);
        let cells = cells.filter(|cell| has_all_cells || Some(&cell.name) == self.object.cell.as_ref()).collect();
        TenantFacts { has_all_cells, cells, ..self.object.clone() }
    }

    fn decide(&self) -> TenantStep {
        let step = next_step(&self.facts(false));
        if step == TenantStep::AskAllCells { next_step(&self.facts(true)) } else { step }
    }

    /// Makes the object anew, as Git has it or with its annotation.
    fn recreate(&mut self, keeps_annotation: bool) {
        let TenantFacts { wanted, claim, .. } = std::mem::take(&mut self.object);
        (self.object.wanted, self.object.claim) = (wanted, claim.filter(|_| keeps_annotation));
        self.uid += 1;
    }

    /// Takes a move one step further.
    fn advance_move(&mut self, from: usize, to: usize) {
        let (name, _) = self.cells[from].held.clone().unwrap();
        if self.cells[to].held.as_ref().is_some_and(|(_, residence)| residence.is_arriving()) {
            self.cells[from].held = Some((name, LEFT));
            self.decided = Some(to);
            self.moves += 1;
        } else {
            self.cells[to].held = Some((name, ARRIVING));
        }
    }

    /// Serves the copy of a move that is decided.
    fn complete(&mut self) {
        let Some(to) = self.decided.take() else { return };
        self.cells[to].held.as_mut().unwrap().1 = Residence::Served;
    }

    fn disturb(&mut self, random: &mut StdRng) {
        let (one, yes) = (random.random_range(0..3), random.random::<bool>());
        let (served, is_moving) = (self.with(Residence::is_served), self.with(Residence::is_arriving).is_some());
        match random.random_range(0..12) {
            0 => self.cells[one].is_down ^= true,
            1 => self.cells[one].drains = yes,
            2 => self.cells[one].allows_moves = yes,
            3 => self.cells[one].is_full = yes,
            4 => self.object.wanted = yes.then(|| NAMES[one].to_string()),
            5 => self.cells.iter_mut().for_each(|cell| cell.is_listed = yes),
            6 if self.deleted.is_none() => self.recreate(yes),
            7 if self.deleted.is_none() => {
                self.object.deletion = Some(if yes { DeletionPolicy::Keep } else { DeletionPolicy::Delete });
            }
            // A client connects.
            8 => self.complete(),
            9 if !is_moving && served.is_some_and(|from| from != one) => {
                (0..2).for_each(|_| self.advance_move(served.unwrap(), one));
                self.complete();
            }
            10 if !is_moving && served.is_some() && self.object.name.is_some() && self.object.deletion.is_none() => {
                self.deleted = served.zip(self.object.name.clone());
                self.cells.iter_mut().for_each(|cell| cell.held = None);
            }
            _ => self.undelete(),
        }
    }

    fn undelete(&mut self) {
        if let Some((at, name)) = self.deleted.take() {
            self.cells[at].held = Some((name, Residence::Served));
        }
    }

    /// Returns false if a tenant was created that only the check for namesakes can report.
    fn take_step(&mut self) -> bool {
        let home = self.object.cell.as_deref().map(at);
        let is_open = |cell: &ModelHost| !cell.is_down && !cell.drains && !cell.is_full;
        match self.decide() {
            TenantStep::AskAllCells => panic!("all cells were asked"),
            TenantStep::Place(cell) => {
                assert!(is_open(&self.cells[at(&cell)]) && self.is_selected(at(&cell)) && self.object.claim.is_none());
                let holders: Vec<_> = (0..3).filter(|at| self.cells[*at].held.is_some()).collect();
                let is_hidden =
                    |at: &usize| self.cells[*at].is_down && !self.cells[*at].is_listed && !self.is_selected(*at);
                assert!(holders.iter().all(is_hidden), "an empty store beside the data");
                self.object.cell = Some(cell);
                return holders.is_empty();
            }
            TenantStep::Create => {
                assert!(self.cells.iter().all(|cell| cell.held.is_none()) && self.deleted.is_none(), "made twice");
                self.cells[home.unwrap()].held = Some((format!("t-{}", self.uid), Residence::Served));
            }
            TenantStep::Bind { cell, name, moving_to } => {
                assert_eq!(self.cells[at(&cell)].held.as_ref().unwrap().0, name);
                self.adoptions += u32::from(home.is_none());
                (self.object.cell, self.object.name, self.object.moving_to) = (Some(cell), Some(name), moving_to);
            }
            TenantStep::Announce(to) => {
                let (from, cell) = (&self.cells[home.unwrap()], &self.cells[at(&to)]);
                let is_allowed = match &self.object.wanted {
                    Some(wanted) => *wanted == to && cell.allows_moves && (from.allows_moves || from.drains),
                    None => from.drains,
                };
                assert!(is_allowed && is_open(cell) && self.object.moving_to.is_none(), "a move that nobody wants");
                self.object.moving_to = Some(to);
            }
            TenantStep::Complete => self.complete(),
            TenantStep::Serve(work) => {
                assert_eq!(self.with(Residence::is_served), home);
                self.object.claim.clone_from(&self.object.name);
                let to = self.object.moving_to.as_deref().map(at).filter(|to| !self.cells[*to].is_down);
                match (work, to) {
                    (Ok(Some(TenantWork::Move(cell))), Some(to)) => {
                        assert_eq!(at(&cell), to, "a copy that the status does not name");
                        self.advance_move(home.unwrap(), to);
                    }
                    (Ok(Some(TenantWork::Cancel(cells))), _) => {
                        for cell in &cells {
                            assert!(!self.cells[at(cell)].is_down, "a cancellation that waits");
                            self.cells[at(cell)].held.take_if(|(_, residence)| residence.is_arriving());
                        }
                        self.abandonments += u32::from(self.object.moving_to.is_some() && to.is_none());
                        self.object.abandoned.extend(self.object.moving_to.take());
                        self.object.abandoned.retain(|cell| !cells.contains(cell));
                    }
                    _ => {}
                }
            }
            TenantStep::Delete => {
                assert_eq!(self.object.deletion, Some(DeletionPolicy::Delete));
                self.cells.iter_mut().filter(|cell| !cell.is_down).for_each(|cell| cell.held = None);
                assert_eq!(self.with(Residence::is_served), None, "the object goes, and its data stays");
                // The records that are left are for `tenurectl check`.
                self.cells.iter_mut().for_each(|cell| cell.held = None);
                self.recreate(false);
            }
            TenantStep::Release => {
                assert!(self.object.deletion == Some(DeletionPolicy::Keep) || home.is_none());
                self.recreate(false);
            }
            TenantStep::Refuse(problem) => {
                assert!(problem.reason != Reason::Lost || self.deleted.is_some(), "it is not lost")
            }
        }
        true
    }
}

#[test]
fn no_fault_gives_an_empty_store_and_every_tenant_settles() {
    let (mut moves, mut adoptions, mut abandonments) = (0, 0, 0);
    'seeds: for seed in seeds(5_000) {
        let (mut random, mut fleet) = (StdRng::seed_from_u64(seed), ModelFleet::default());
        // The last line before a failure has its seed.
        eprintln!("seed {seed}");
        for _ in 0..200 {
            if random.random_ratio(1, 3) {
                fleet.disturb(&mut random);
            }
            if !fleet.take_step() {
                continue 'seeds;
            }
        }
        fleet.undelete();
        for cell in &mut fleet.cells {
            (cell.is_down, cell.is_full, cell.allows_moves) = (false, false, true);
        }
        let open = fleet.object.wanted.as_deref().map_or(0, at);
        fleet.cells[open].drains = false;
        (0..20).for_each(|_| assert!(fleet.take_step()));
        assert_eq!(fleet.decide(), TenantStep::Serve(Ok(None)), "{fleet:#?}");
        let home = fleet.with(Residence::is_served).unwrap();
        assert!(fleet.is_selected(home) && !fleet.cells[home].drains, "{fleet:#?}");
        assert!(fleet.object.abandoned.is_empty(), "{fleet:#?}");
        abandonments += fleet.abandonments;
        (moves, adoptions) = (moves + fleet.moves, adoptions + fleet.adoptions);
    }
    assert!(moves > 5_000 && adoptions > 5_000, "{moves} moves, {adoptions} adoptions");
    assert!(abandonments > 20, "{abandonments} moves to a cell that is down were cancelled");
}

/// Returns facts with cells that serve these tenants. The hash of each one's source is "same".
fn serving(tenants: [&[&str]; 2], object: TenantFacts) -> TenantFacts {
    let held = |name: &&str| HeldTenant {
        name: name.to_string(),
        residence: Residence::Served,
        source_hash: Some("same".into()),
    };
    let cell = |(names, name): (&[&str], &str)| CellFacts {
        name: name.to_string(),
        held: names.iter().map(held).collect(),
        is_selected: true,
        ..CellFacts::default()
    };
    TenantFacts { has_all_cells: true, cells: tenants.into_iter().zip(NAMES).map(cell).collect(), ..object }
}

fn outcome(facts: &TenantFacts) -> String {
    match next_step(facts) {
        TenantStep::Bind { cell, name, .. } => format!("{name} in {cell}"),
        TenantStep::Refuse(problem) => problem.reason.as_str().to_string(),
        other @ (TenantStep::AskAllCells
        | TenantStep::Place(_)
        | TenantStep::Create
        | TenantStep::Announce(_)
        | TenantStep::Complete
        | TenantStep::Serve(_)
        | TenantStep::Delete
        | TenantStep::Release) => format!("{other:?}"),
    }
}

#[test]
fn an_object_adopts_only_what_is_surely_its_own() {
    let (some, none) = (|text: &str| Some(text.to_string()), TenantFacts::default);
    let cases: [([&[&str]; 2], _, _); 12] = [
        ([&["old"], &["new"]], none(), "Ambiguous"),
        ([&["old"], &["new"]], TenantFacts { claim: some("new"), ..none() }, "new in b"),
        ([&["old"], &[]], TenantFacts { claim: some("new"), ..none() }, "Lost"),
        ([&[], &[]], TenantFacts { earlier_secret: some("etcd"), ..none() }, "Lost"),
        ([&[], &[]], TenantFacts { deleted_cell: some("c"), ..none() }, "Lost"),
        ([&["old"], &[]], TenantFacts { deleted_cell: some("c"), ..none() }, "old in a"),
        ([&["twin"], &["twin"]], none(), "Ambiguous"),
        ([&["twin"], &["twin"]], TenantFacts { wanted: some("b"), ..none() }, "twin in b"),
        // A source must not take a restored object back in time.
        ([&["copy"], &[]], TenantFacts { source_hash: some("same"), ..none() }, "copy in a"),
        ([&["copy"], &[]], TenantFacts { source_hash: some("other"), ..none() }, "Ambiguous"),
        ([&["old"], &[]], TenantFacts { source_name: some("old"), ..none() }, "Place(\"a\")"),
        ([&["copy", "old"], &[]], TenantFacts { source_name: some("old"), ..none() }, "copy in a"),
    ];
    for (tenants, object, wanted) in cases {
        assert_eq!(outcome(&serving(tenants, object)), wanted, "{tenants:?}");
    }
}

#[test]
fn clients_follow_a_twin_or_a_move_of_the_first_release_only_if_the_spec_says_so() {
    let object = TenantFacts { name: Some("t".into()), cell: Some("a".into()), ..TenantFacts::default() };
    let (mut down, mut old) = (serving([&[], &["t"]], object.clone()), serving([&["t"], &["t"]], object));
    down.cells[0].failure = Some(Problem::new(Reason::CellUnreachable, ""));
    (old.cells[0].held[0].residence, old.cells[0].is_old) = (LEFT, true);
    for (facts, refusal) in [(down, "CellUnreachable"), (old, "Moved")] {
        assert_eq!(outcome(&facts), refusal);
        assert_eq!(outcome(&TenantFacts { wanted: Some("b".into()), ..facts }), "t in b");
    }
}

#[test]
fn no_empty_store_is_made_beside_a_cell_that_is_being_restored() {
    let mut facts = serving([&[], &[]], TenantFacts::default());
    (facts.cells[1].is_selected, facts.cells[1].failure) = (false, Some(Problem::new(Reason::CellUnreachable, "")));
    assert_eq!(outcome(&facts), "Place(\"a\")");
    facts.cells[1].is_new = true;
    assert_eq!(outcome(&facts), "CellUnreachable");
    (facts.cells[1].failure, facts.cells[1].is_incomplete) = (None, true);
    assert_eq!(outcome(&facts), "Lost");
}

#[test]
fn no_empty_store_is_made_beside_a_lost_tenant_in_a_backup() {
    let mut lost = KnownState { cell: None, folder: "folder".into(), stay: Default::default() };
    lost.stay.name = "old".into();
    let object = TenantFacts {
        unserved: LostTenants { states: vec![lost], ..LostTenants::default() },
        ..TenantFacts::default()
    };
    let mut facts = serving([&[], &[]], object.clone());
    assert_eq!(outcome(&facts), "Lost");
    assert_eq!(outcome(&serving([&[], &["old"]], object)), "old in b");
    assert_eq!(outcome(&TenantFacts { source_name: Some("old".into()), ..facts.clone() }), "Place(\"a\")");
    let unserved = LostTenants { unread: Some("away".into()), ..LostTenants::default() };
    assert_eq!(outcome(&TenantFacts { unserved, ..facts.clone() }), "BackupUnread");
    let missing_folders = vec![NotedFolder { name: "folder".into(), cells: Vec::new() }];
    let unserved = LostTenants { missing_folders, ..LostTenants::default() };
    assert_eq!(outcome(&TenantFacts { unserved: unserved.clone(), ..facts.clone() }), "BackupUnread");
    facts.cells[0].given_up = vec!["folder".into()];
    assert_eq!(outcome(&TenantFacts { unserved, ..facts.clone() }), "Place(\"a\")");
    assert_eq!(outcome(&facts), "Place(\"a\")");

    // The choice has stayed in Git, and the tenant that began empty is lost too.
    facts.unserved.states.push(KnownState { cell: None, folder: "later".into(), stay: Default::default() });
    let TenantStep::Refuse(problem) = next_step(&TenantFacts { has_all_cells: true, ..facts }) else { panic!() };
    assert!(problem.message.contains("given-up-folders=folder,later"), "{}", problem.message);
}

#[test]
fn a_twin_is_reported_until_the_spec_chooses_and_stops_a_deletion() {
    let object = TenantFacts { name: Some("t".into()), cell: Some("a".into()), ..TenantFacts::default() };
    let facts = serving([&["t"], &["t"]], object);
    assert!(matches!(next_step(&facts), TenantStep::Serve(Err(problem)) if problem.reason == Reason::Ambiguous));
    assert_eq!(outcome(&TenantFacts { wanted: Some("b".into()), ..facts.clone() }), "t in b");
    assert_eq!(outcome(&TenantFacts { deletion: Some(DeletionPolicy::Delete), ..facts }), "Ambiguous");
}
