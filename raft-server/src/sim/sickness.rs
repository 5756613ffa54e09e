//! Runs in which one machine is sick for a long time, or all are slow.
//!
//! A seed draws the size of the group, the [`Sickness`], the member that has it, and the load. All
//! clocks tick alike, so that time can be checked. While the sickness lasts:
//!
//! - Every healthy member answers writes and reads again within five election timeouts.
//! - A member that cannot serve reports a stall, and no other member does.
//! - The leader changes only if it is the sick one, or may be.
//!
//! Then the machine recovers, and the run ends with the checks of every other run. Rot must not
//! have spread by then.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::Ordering;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::bug::Bug;
use super::violation::Violation;
use super::world::{Run, World};
use crate::health::STALL_TIMEOUTS;

/// Times that messages travel between two ticks.
const HOPS_PER_TICK: usize = 3;

/// Election timeouts for which the sickness lasts.
const SICK_TIMEOUTS: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sickness {
    LogStalls,
    ApplyStalls,
    /// As with a wrong MTU.
    LargeMessagesFromItAreLost,
    LargeMessagesToItAreLost,
    /// As with a wrong rule of a firewall.
    NothingFromItArrives,
    NothingReachesIt,
    /// The leader's state has a flipped bit, and another member needs a snapshot.
    StateRots,
    /// Snapshots rot on their way to the member.
    TransfersRot,
    /// Every disk takes this many election timeouts for each write.
    AllDisksAreSlow(usize),
}

const SICKNESSES: [Sickness; 11] = [
    Sickness::LogStalls,
    Sickness::ApplyStalls,
    Sickness::LargeMessagesFromItAreLost,
    Sickness::LargeMessagesToItAreLost,
    Sickness::NothingFromItArrives,
    Sickness::NothingReachesIt,
    Sickness::StateRots,
    Sickness::TransfersRot,
    Sickness::AllDisksAreSlow(1),
    Sickness::AllDisksAreSlow(3),
    Sickness::AllDisksAreSlow(6),
];

struct SickDay {
    world: World,
    rng: StdRng,
    /// The longest election timeout of all members.
    timeout_ticks: usize,
    /// Chance of a write at each member in each tick.
    load: f64,
}

/// Runs one seed, and returns the first violation, if there is one.
pub(super) fn run(seed: u64, bug: Bug, dir: &Path) -> Result<Run, Violation> {
    let mut rng = StdRng::seed_from_u64(seed);
    let world = World::new(StdRng::seed_from_u64(seed), [3, 3, 5][rng.random_range(0..3)], bug, dir, None);
    let timeout_ticks = world.lives.values().map(|life| life.election_timeout_ticks()).max().unwrap_or(0);
    let sickness = SICKNESSES[rng.random_range(0..SICKNESSES.len())];
    let mut day = SickDay { load: rng.random_range(0.02..0.3), world, rng, timeout_ticks };
    day.pass(3 * timeout_ticks)?;
    let (leader, members) = (day.leader(), day.world.alive());
    let follower = members.iter().copied().filter(|id| *id != leader).nth(day.rng.random_range(0..2)).unwrap_or(0);
    let sick = if day.rng.random_bool(0.6) { leader } else { follower };
    match sickness {
        Sickness::AllDisksAreSlow(timeouts) => day.with_slow_disks(timeouts * timeout_ticks)?,
        Sickness::StateRots => day.with_rotten_state(leader, follower)?,
        Sickness::TransfersRot => day.with_rotten_transfers(follower)?,
        Sickness::LogStalls => day.beside(sick, |world| world.life(sick).disk_hangs = true)?,
        Sickness::ApplyStalls => day.beside(sick, |world| world.life(sick).apply_hangs = true)?,
        Sickness::LargeMessagesFromItAreLost => day.beside(sick, |world| world.narrow = from(sick, &members))?,
        Sickness::LargeMessagesToItAreLost => day.beside(sick, |world| world.narrow = to(sick, &members))?,
        Sickness::NothingFromItArrives => day.beside(sick, |world| world.cut = from(sick, &members))?,
        Sickness::NothingReachesIt => day.beside(sick, |world| world.cut = to(sick, &members))?,
    }
    let mut world = day.world;
    world.narrow.clear();
    world.lives.values_mut().for_each(|life| (life.disk_hangs, life.apply_hangs) = (false, false));
    world.disks.values().for_each(|disk| disk.is_rotten.store(false, Ordering::Relaxed));
    world.settle()?;
    world.verdict()
}

fn from(member: u64, others: &[u64]) -> BTreeSet<(u64, u64)> {
    others.iter().map(|other| (member, *other)).collect()
}

fn to(member: u64, others: &[u64]) -> BTreeSet<(u64, u64)> {
    others.iter().map(|other| (*other, member)).collect()
}

impl SickDay {
    fn leader(&self) -> u64 {
        let leaders = self.world.lives.values().map(|life| life.handle().status()).filter(|status| status.is_leader);
        leaders.max_by_key(|status| status.term).map_or(0, |status| status.id)
    }

    /// Returns the term of a member that has a leader. One without may only ask for votes.
    fn term(&self) -> u64 {
        let led = self.world.lives.values().map(|life| life.handle().status()).filter(|status| status.leader_id != 0);
        led.map(|status| status.term).max().unwrap_or(0)
    }

    /// Lets ticks pass, while clients write at all members.
    fn pass(&mut self, ticks: usize) -> Result<(), Violation> {
        for _ in 0..ticks {
            for id in self.world.alive() {
                if self.rng.random_bool(self.load) {
                    self.world.write(id);
                }
            }
            self.world.round(&self.world.alive())?;
            (1..HOPS_PER_TICK).try_for_each(|_| self.world.round(&[]))?;
        }
        Ok(())
    }

    /// Checks that these members answer a write and a read each within five election timeouts.
    fn must_serve(&mut self, members: &[u64]) -> Result<(), Violation> {
        let first = self.world.writes_requested();
        members.iter().for_each(|id| self.world.write(*id));
        self.pass(STALL_TIMEOUTS * self.timeout_ticks)?;
        members.iter().for_each(|id| self.world.read(*id));
        self.pass(3)?;
        let world = &self.world;
        let is_served = |(number, id): &(usize, u64)| {
            world.is_answered(*number) && world.reading.iter().all(|reading| reading.member != *id)
        };
        match (first..).zip(members.iter().copied()).find(|asked| !is_served(asked)) {
            Some((_, member)) => {
                Err(Violation::Unserved { member, members: world.lives.values().map(|life| life.describe()).collect() })
            }
            None => Ok(()),
        }
    }

    /// Checks that `sick` reports a stall, and no other member.
    fn must_report(&self, sick: Option<u64>) -> Result<(), Violation> {
        for (member, life) in &self.world.lives {
            let stall = life.handle().stall();
            if stall.is_some() != (Some(*member) == sick) {
                return Err(Violation::Misjudged { member: *member, stall });
            }
        }
        Ok(())
    }

    fn must_keep_term(&self, before: u64) -> Result<(), Violation> {
        if self.term() == before { Ok(()) } else { Err(Violation::NeedlessElection { terms: (before, self.term()) }) }
    }

    /// Makes one member sick.
    fn beside(&mut self, sick: u64, infect: impl FnOnce(&mut World)) -> Result<(), Violation> {
        let healthy: Vec<u64> = self.world.alive().into_iter().filter(|id| *id != sick).collect();
        let (leads, term) = (self.leader() == sick, self.term());
        infect(&mut self.world);
        // So that the sick member has work, also under a light load.
        healthy.iter().for_each(|id| self.world.write(*id));
        self.pass(2)?;
        self.must_serve(&healthy)?;
        // Commands that do not arrive do not show which end is sick, so one leader may change.
        if !leads && !self.world.narrow.contains(&(sick, healthy[0])) {
            self.must_keep_term(term)?;
        }
        let term = self.term();
        self.world.write(sick);
        self.must_serve(&healthy)?;
        self.pass((SICK_TIMEOUTS - 2 * STALL_TIMEOUTS) * self.timeout_ticks)?;
        self.must_report(Some(sick))?;
        if leads { self.must_keep_term(term) } else { Ok(()) }
    }

    fn with_slow_disks(&mut self, write_ticks: usize) -> Result<(), Violation> {
        let (term, before) = (self.term(), self.world.acknowledged);
        // Each disk is at another point of its first write.
        let phases: Vec<usize> = self.world.lives.keys().map(|_| self.rng.random_range(0..write_ticks / 4)).collect();
        let mut waited = vec![0; phases.len()];
        for _ in 0..(SICK_TIMEOUTS * self.timeout_ticks).max(4 * write_ticks) {
            for ((life, waited), phase) in self.world.lives.values_mut().zip(&mut waited).zip(&phases) {
                life.begin_write();
                *waited = if life.is_writing() { *waited + 1 } else { 0 };
                life.disk_hangs = *waited < write_ticks + phase;
                if !life.disk_hangs {
                    life.finish_write().expect("memory has no faults");
                    (life.disk_hangs, *waited) = (true, 0);
                }
            }
            self.pass(1)?;
            self.must_keep_term(term)?;
            self.must_report(None)?;
        }
        assert!(self.world.acknowledged > before, "slow disks still write");
        Ok(())
    }

    /// Keeps a member away until the others have truncated what it lacks.
    fn leave_behind(&mut self, late: u64) -> Result<(), Violation> {
        self.world.cut_off(&BTreeSet::from([late]));
        for _ in 0..20 {
            self.world.write(self.leader());
            self.world.disks.values().for_each(|disk| disk.flush_state());
            self.pass(2)?;
        }
        self.world.cut.clear();
        Ok(())
    }

    fn with_rotten_state(&mut self, leader: u64, late: u64) -> Result<(), Violation> {
        self.leave_behind(late)?;
        self.world.disks[&leader].is_rotten.store(true, Ordering::Relaxed);
        // The offer of a snapshot is repeated only now and then.
        self.pass(3 * self.timeout_ticks)?;
        self.must_serve(&self.world.alive())?;
        assert!(self.world.damaged.iter().all(|id| *id == leader), "{:?}", self.world.damaged);
        self.must_report(None)
    }

    fn with_rotten_transfers(&mut self, late: u64) -> Result<(), Violation> {
        let term = self.term();
        self.leave_behind(late)?;
        let rotting = self.rng.random_range(1..3);
        self.world.rotting_transfers = rotting;
        self.pass(3 * self.timeout_ticks)?;
        self.must_serve(&self.world.alive())?;
        assert!(self.world.rotting_transfers < rotting, "a snapshot was sent");
        assert!(self.world.damaged.is_empty(), "the sender is sound");
        self.must_keep_term(term)
    }
}
