//! A seeded simulation of tenants' lives on real cells, with the real backup, admin API and
//! procedures of `tenurectl` and the operator.
//!
//! A seed draws what clients and operators do to four tenants, two in each of two cells
//! (`seed.rs`, `actions.rs`, `transfers.rs`). A plain model has what each tenant held in each
//! second and which certificates count, and the cells are compared with it after each action
//! (`model.rs`).
//!
//! The cells run on the real clock, and a backup advances once a second. So [`SEEDS_TOGETHER`]
//! seeds share their cells and their waits. They act in rounds, and between two rounds something
//! happens to a cell or its store (`world.rs`, `cell.rs`). A seed that runs alone meets the same
//! events, but timing is not repeated. `TENURE_SIM_FIRST` and `TENURE_SIM_SEEDS` choose the seeds.
//!
//! `travel.rs` has moves, drains and undelete, on three cells. `region.rs` then loses several.
//! `year.rs` has cells of several members, and judges `check` by whether their clients get in.
//!
//! Left out: the loss of a cell during a move. Wrong clocks, packs and the backup's expiry need a
//! virtual clock, which the simulation in `libs/archive` has.

mod actions;
mod bug;
mod cell;
mod model;
mod region;
mod seed;
mod transfers;
mod travel;
mod world;
mod year;

use std::ops::Range;
use std::sync::Mutex;
use std::thread;

use self::bug::Bug;
use self::world::{Event, World};

/// Seeds that share two cells. With more, the small tier would have fewer events.
const SEEDS_TOGETHER: u64 = 10;

/// Worlds that run at once for each processor, because a world waits most of the time.
const WORLDS_PER_PROCESSOR: usize = 4;

/// Failures after which no further world begins.
const FAILURES_MAX: usize = 8;

#[test]
fn no_seed_breaks_a_promise() {
    all_seeds(|seeds| World::new(seeds.clone(), None).run(&Event::draw(seeds.start / SEEDS_TOGETHER)));
}

#[test]
fn no_seed_of_a_fleet_breaks_a_promise() {
    all_seeds(|seeds| travel::run(seeds, None));
}

/// A year changes whole cells, so only the first seed of each world has one.
#[test]
fn no_seed_of_a_year_shuts_a_client_out() {
    all_seeds(|seeds| {
        Vec::from_iter(year::run(seeds.start).err().map(|error| format!("seed {}: {error:#}", seeds.start)))
    });
}

fn all_seeds(run: impl Fn(Range<u64>) -> Vec<String> + Sync) {
    let Range { start: first, end } = tenure_seeds::chosen(SEEDS_TOGETHER, 20 * SEEDS_TOGETHER);
    let (worlds, failures) = (Mutex::new(first / SEEDS_TOGETHER..end.div_ceil(SEEDS_TOGETHER)), Mutex::new(Vec::new()));
    let next = || worlds.lock().unwrap().next().filter(|_| failures.lock().unwrap().len() < FAILURES_MAX);
    thread::scope(|scope| {
        for _ in 0..WORLDS_PER_PROCESSOR * thread::available_parallelism().unwrap().get() {
            scope.spawn(|| {
                while let Some(world) = next() {
                    let seeds = first.max(world * SEEDS_TOGETHER)..end.min((world + 1) * SEEDS_TOGETHER);
                    let failed = run(seeds);
                    failures.lock().unwrap().extend(failed);
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[test]
fn every_planted_bug_is_found() {
    let events = [Event::Restart(0), Event::Force { cell: 0, bumps: true }].repeat(3);
    thread::scope(|scope| {
        for bug in [
            Bug::KeepsRevisions,
            Bug::IgnoresMoment,
            Bug::StaleStore,
            Bug::DoesNotSettle,
            Bug::DeletesInOneCell,
            Bug::RestoresAlone,
        ] {
            let events = &events;
            scope.spawn(move || {
                let failures = match bug {
                    Bug::DoesNotSettle | Bug::DeletesInOneCell | Bug::RestoresAlone => {
                        travel::run(0..SEEDS_TOGETHER, Some(bug))
                    }
                    Bug::KeepsRevisions | Bug::IgnoresMoment | Bug::StaleStore => {
                        World::new(0..SEEDS_TOGETHER, Some(bug)).run(events)
                    }
                };
                assert!(bug.is_among(&failures), "{bug:?} is not found: {}", failures.join("\n\n"));
            });
        }
    });
}
