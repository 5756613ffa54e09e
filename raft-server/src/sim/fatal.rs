//! Runs in which a second tenant's command ends some members, or all of them.
//!
//! The first tenant is the neighbour, and gets all checks of an ordinary run. Members must agree on
//! every row of the second tenant too. A *calm* run has no other trouble, so its deaths and its
//! result are known. A *wild* run has the trouble of an ordinary run as well.

use std::path::Path;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};
use tenure_storage::{
    Command, Envelope, MemoryEngine, PutRequest, RowsFrom, Store, TenantCommand, TenantId, TenantPhase,
};

use super::bug::Bug;
use super::planted::{Death, FATAL_TEXT};
use super::violation::Violation;
use super::world::{Run, World};
use crate::event::MembersChange;

const CULPRIT: TenantId = TenantId(2);

/// Enough for the leader's patience with a member that is away.
const CALM_ROUNDS: usize = 1_000;
const WILD_STEPS: usize = 3_000;

pub(super) fn run(seed: u64, dir: &Path) -> Result<Run, Violation> {
    let mut rng = StdRng::seed_from_u64(!seed);
    let mut world = World::drawn(seed, Bug::None, dir);
    let mut members = world.alive();
    members.shuffle(&mut rng);
    create_tenants(&mut world, &mut rng, members[0])?;

    let weak = &members[..rng.random_range(1..=members.len())];
    let death = [Death::Panic, Death::Abort, Death::Panic, Death::Abort, Death::Kill][rng.random_range(0..5)];
    weak.iter().for_each(|id| world.disks[id].weakness.lock().death = Some(death));
    let is_calm = rng.random_bool(0.5);
    let away = members.last().copied().filter(|_| is_calm && members.len() > 1 && rng.random_ratio(1, 3));
    match is_calm {
        true => calm(&mut world, &mut rng, away, death)?,
        false => wild(&mut world, &mut rng)?,
    }
    if death == Death::Kill {
        weak.iter().for_each(|id| world.disks[id].weakness.lock().death = None);
    }
    // The member that returns may apply the skipped command, and then dies at the order.
    let resumes = away.is_some() && death != Death::Kill && weak.len() + 1 == members.len();
    if resumes {
        ask(&mut world, members[0], Command::Tenant(TenantCommand::SetPhase(TenantPhase::Active)));
    }
    world.settle()?;

    let survivors = world.agreeing().expect("it has settled");
    let store = &survivors[0].store;
    assert!(survivors.iter().all(|other| rows(&other.store) == rows(store)), "the members agree on the culprit");
    assert!(has(store, "<kept>"), "the culprit's data is kept");
    let is_stopped = |id| store.reader(id).is_some_and(|tenant| tenant.profile().stopped_because().is_some());
    assert!(!is_stopped(TenantId(1)), "the neighbour is not stopped");
    if death == Death::Kill || (is_calm && 2 * weak.len() < members.len()) {
        assert!(!is_stopped(CULPRIT), "kills, and the deaths of a minority, stop no tenant");
    }
    if is_calm && death != Death::Kill {
        assert!(weak.iter().all(|id| world.disks[id].weakness.lock().deaths <= 2), "the third start stays");
        let has_survivor = members.iter().any(|id| !weak.contains(id) && Some(*id) != away);
        assert_eq!(has(store, FATAL_TEXT), has_survivor, "a command counts if a member has applied it");
        assert!(has_survivor || is_stopped(CULPRIT) != resumes, "a skip stops its tenant once");
    }
    world.verdict()
}

fn create_tenants(world: &mut World, rng: &mut StdRng, member: u64) -> Result<(), Violation> {
    // The first write creates the neighbour.
    world.settle()?;
    world.write(member);
    world.settle()?;
    for command in [Command::Tenant(TenantCommand::create("culprit")), put("<kept>")] {
        ask(world, member, command);
        rounds(world, rng, 10)?;
    }
    world.settle()
}

/// Sends one fatal command, while a member may be away. The others must serve again without it.
fn calm(world: &mut World, rng: &mut StdRng, away: Option<u64>, death: Death) -> Result<(), Violation> {
    if let Some(id) = away {
        world.lose(id);
        rounds(world, rng, 60)?;
    }
    ask(world, world.alive()[0], put(FATAL_TEXT));
    rounds(world, rng, 100)?;
    let before = world.acknowledged;
    for _ in 0..CALM_ROUNDS {
        if death == Death::Kill || world.acknowledged > before {
            return Ok(());
        }
        rounds(world, rng, 1)?;
    }
    Err(Violation::Unserved { member: 0, members: world.lives.values().map(|life| life.describe()).collect() })
}

/// Sends several fatal commands among the culprit's other writes.
fn wild(world: &mut World, rng: &mut StdRng) -> Result<(), Violation> {
    for step in 0..WILD_STEPS {
        if let Some(id) = world.alive().choose(rng).filter(|_| step % 50 == 0) {
            ask(world, *id, put(if rng.random_ratio(1, 10) { FATAL_TEXT } else { "<harmless>" }));
        }
        world.step()?;
        world.collect()?;
    }
    Ok(())
}

/// Lets time pass, in which the neighbour's clients write and read.
fn rounds(world: &mut World, rng: &mut StdRng, count: usize) -> Result<(), Violation> {
    for _ in 0..count {
        let alive = world.alive();
        if let Some(id) = alive.choose(rng).filter(|_| rng.random_ratio(1, 3)) {
            world.write(*id);
            world.read(*id);
        }
        world.round(&alive)?;
    }
    Ok(())
}

fn put(key: &str) -> Command {
    Command::Put(PutRequest::new(key, ""))
}

fn ask(world: &mut World, member: u64, command: Command) {
    let command = Envelope::new(CULPRIT, member, command).encode();
    world.unheard.extend(world.lives[&member].handle().enqueue(CULPRIT.0, command, None));
}

fn rows(store: &Store<MemoryEngine>) -> Vec<u8> {
    let mut rows = Vec::new();
    let read = store.view().rows(CULPRIT, RowsFrom::default(), usize::MAX, &mut |row| rows.extend(row));
    read.expect("memory has no faults");
    rows
}

fn has(store: &Store<MemoryEngine>, key: &str) -> bool {
    rows(store).windows(key.len()).any(|window| window == key.as_bytes())
}

/// The new voter is empty, and the order that skips the command would need its vote.
#[test]
fn a_sole_voter_gets_past_a_fatal_command_whenever_a_voter_is_added() -> Result<(), Violation> {
    for delay in 0..8 {
        let dir = tempfile::tempdir().expect("a directory for snapshots");
        let mut rng = StdRng::seed_from_u64(0);
        let mut world = World::new(StdRng::seed_from_u64(0), 1, Bug::None, dir.path(), None);
        create_tenants(&mut world, &mut rng, 1)?;
        world.propose_change(1, MembersChange::AddLearner(2));
        world.lose(2);
        rounds(&mut world, &mut rng, 10)?;

        world.disks.values().for_each(|disk| disk.weakness.lock().death = Some(Death::Panic));
        ask(&mut world, 1, put(FATAL_TEXT));
        rounds(&mut world, &mut rng, delay)?;
        world.propose_change(1, MembersChange::AddVoter(2));
        world.settle()?;
        assert!(!has(&world.lives[&2].store, FATAL_TEXT), "after {delay} rounds");
        world.verdict()?;
    }
    Ok(())
}
