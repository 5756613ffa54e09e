//! A seeded simulation of a fleet's bad days, against the resolver of `fleet/life`.
//!
//! `world.rs` models cells and their folders on a virtual clock, so it reaches what real cells
//! cannot in a test: retentions that pass, a backup that fails long before a move, wrong clocks,
//! several cells lost at once, and a cell that is only cut off. `administrator.rs` runs the real
//! plans, knows only some of the cells, and does whatever a message advises. The world knows what
//! each state really has, and checks every state that comes back.
//!
//! `TENURE_SIM_FIRST` and `TENURE_SIM_SEEDS` choose the seeds.
//!
//! Left out: the cells' own code, which the simulation in `tests/` runs.

#![allow(clippy::unwrap_used)]

mod administrator;
mod tables;
mod world;

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};

use self::administrator::{Administrator, Bug};
use self::world::{CellState, DAY, NAMES, World};

/// Failures after which no further seed runs.
const FAILURES_MAX: usize = 40;

type Checked = Result<(), String>;

#[test]
fn no_seed_of_disasters_breaks_a_promise() {
    let failed = |seed| run(seed, None).err().map(|broken| format!("seed {seed}: {broken}"));
    let mut failures: Vec<String> = tenure_seeds::chosen(300, 300).filter_map(failed).take(FAILURES_MAX).collect();
    // The shortest story is the easiest to read.
    failures.sort_by_key(String::len);
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[test]
fn every_planted_bug_is_found() {
    for (bug, finding) in [
        (Bug::ReadsOneFolder, "is older than"),
        (Bug::TakesNoGuards, "gets in again"),
        (Bug::OverlooksExpiry, "gets in again"),
        (Bug::DoesNotWatch, "two cells serve"),
        (Bug::TrustsClocks, "is older than"),
    ] {
        let is_found = (0..3_000).any(|seed| run(seed, Some(bug)).is_err_and(|broken| broken.contains(finding)));
        assert!(is_found, "{bug:?} is not found");
    }
}

fn run(seed: u64, bug: Option<Bug>) -> Checked {
    let mut random = StdRng::seed_from_u64(seed);
    // A third of the fleets have clocks that are hours apart.
    let mut world = World::new(if seed % 3 == 2 { 3 * 3_600 } else { 2 });
    for _ in 0..3 {
        world.add_cell(&mut random);
    }
    let administrator = Administrator { bug };
    let lived = (0..60).try_for_each(|_| step(&mut world, &administrator, &mut random));
    lived.map_err(|broken| format!("{broken}\n{}", world.log.join("\n")))
}

fn step(world: &mut World, administrator: &Administrator, random: &mut StdRng) -> Checked {
    let name = NAMES[random.random_range(0..NAMES.len())];
    let mut known = world.cells_in(CellState::Known);
    known.shuffle(random);
    let cell = known[0];
    match random.random_range(0..100) {
        0..12 => world.create(name, cell),
        12..28 => world.write(name),
        28..38 => world.revoke(name),
        38..50 => world.move_to(name, cell),
        50..53 => world.abandon_move(name, cell),
        53..59 => world.delete(name),
        59..64 => world.set_backup(cell, random.random_ratio(1, 2)),
        64..68 => world.pass(random.random_range(1..10) * DAY),
        68..76 => administrator.undelete(world, name, cell, random)?,
        76..79 => administrator.take_over(world, name, cell)?,
        79..82 => administrator.shred(world, name)?,
        82..85 => world.cells_in(CellState::CutOff).into_iter().for_each(|cell| world.set_state(cell, CellState::Lost)),
        85..88 if known.len() > 1 => {
            world.set_state(cell, CellState::CutOff);
            administrator.rebuild(world, &[cell], random)?;
            if random.random() {
                world.set_state(cell, CellState::Known);
            }
        }
        88..96 => {
            let lost = &known[..random.random_range(1..=known.len())];
            lost.iter().for_each(|cell| world.set_state(*cell, CellState::Lost));
            world.pass(random.random_range(1..3_600));
            administrator.rebuild(world, lost, random)?;
        }
        _ => {}
    }
    world.pass([1, 1, 8, 60, 3_600][random.random_range(0..5)]);
    Ok(())
}
