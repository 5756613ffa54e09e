//! A deterministic simulation of tenants' lives: cells with real storage, the real writer and real
//! restores, on a virtual clock and an object store in memory.
//!
//! A seed draws what clients and operators do (`world.rs`), and what happens to members
//! (`cell.rs`), clocks and the store (`store.rs`). A plain model records what each tenant held in
//! each second, and the promises are checked against it with restores (`model.rs`). A failure
//! prints its seed and its steps.
//!
//! Periods are scaled down, so that 200 seconds have what weeks have: copies, packs and expiry.
//! `TENURE_SIM_FIRST` and `TENURE_SIM_SEEDS` choose the seeds. `quirks.rs` has scripted cases of
//! stores that refuse something, and `growth.rs` counts requests and bytes at two sizes.
//!
//! Left out: raft, whose log is a list here, and gRPC. `tests/tests` stops the procedures of
//! `tenurectl` at each step, on real members.

mod cell;
mod growth;
mod model;
mod quirks;
mod store;
mod world;

use self::world::{Formats, World};
use crate::bug::{PLANTED, PlantedBug};
use crate::moment::HAS_SHORT_HOURS;

/// Returns the broken promise with the steps that led there.
fn run(seed: u64, formats: Formats) -> Result<(), String> {
    HAS_SHORT_HOURS.set(true);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let mut world = World::new(seed, formats);
        let result = world.live().await;
        result.map_err(|broken| format!("seed {seed}, {formats:?}: {broken}\n{}", world.steps.join("\n")))
    })
}

/// The seeds take turns with the formats. The four kinds of stores take turns too, so each format
/// meets each kind.
fn formats_of(seed: u64) -> Formats {
    [Formats::Third, Formats::Second, Formats::Changing][usize::try_from(seed % 3).unwrap()]
}

#[test]
fn no_seed_breaks_a_promise() {
    let seeds = tenure_seeds::chosen(60, 200);
    let broken: Vec<String> = seeds.filter_map(|seed| run(seed, formats_of(seed)).err()).take(8).collect();
    assert!(broken.is_empty(), "{}", broken.join("\n\n"));
}

#[test]
fn every_planted_bug_is_found() {
    use PlantedBug::{
        DropFirst, GuardsOfThen, IgnoreForks, OverlookHoles, PackWithoutAmendments, SettingsNeedRevision, TrustClock,
        TrustMemory,
    };
    for bug in [
        IgnoreForks,
        SettingsNeedRevision,
        TrustMemory,
        TrustClock,
        DropFirst,
        GuardsOfThen,
        OverlookHoles,
        PackWithoutAmendments,
    ] {
        PLANTED.set(Some(bug));
        let found = (0..200).find_map(|seed| run(seed, Formats::Third).err());
        eprintln!("{bug:?}: {}", found.expect("the bug is found").lines().next().unwrap());
    }
}
