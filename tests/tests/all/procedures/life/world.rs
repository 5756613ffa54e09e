//! Two cells, the seeds that share them, and what happens to the cells between two rounds.

use std::ops::Range;

use anyhow::{Result, ensure};
use futures::future::join_all;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use tenure_admin_api::v1 as api;
use tenure_provisioner::transfer::cell::{Rebuild, whole_cell};
use tenure_provisioner::transfer::{Progress, Silent, Step};
use tokio::runtime::{Builder, Runtime};

use super::bug::Bug;
use super::cell::{SimCell, now_seconds};
use super::model::{Held, Slot};
use super::seed::Life;
use super::transfers::Manner;

/// Events of a world, and the actions of each seed before and after each of them.
const EVENTS: usize = 5;
const ACTIONS: usize = 5;

/// What happens to the cell of this number.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// The member stops before the backup has the last round, and its data directory is copied.
    Restart(usize),
    /// The cell starts from the newest copy with `--force-new-cluster`.
    Force {
        cell: usize,
        bumps: bool,
    },
    /// A new cell with the same CA takes its place, and `cell restore` fills it.
    Loss {
        cell: usize,
        manner: Manner,
    },
    /// The store is away for the next round.
    Outage(usize),
    LostObject {
        cell: usize,
        below: &'static str,
        choice: usize,
    },
}

impl Event {
    pub(super) fn draw(world: u64) -> [Event; EVENTS] {
        let (mut random, mut has_copy) = (StdRng::seed_from_u64(world), [false; 2]);
        [(); EVENTS].map(|()| {
            let cell = usize::from(random.random_ratio(1, 5));
            match random.random_range(0..10) {
                0 => Event::Outage(cell),
                1 => {
                    let below = ["changes", "changes", "copies", "keys"].choose(&mut random).unwrap();
                    Event::LostObject { cell, below, choice: random.random_range(0..1_000) }
                }
                2..5 => {
                    let manner = Manner::draw(&mut random, &[Step::Adopt, Step::Begin, Step::Write, Step::Open]);
                    Event::Loss { cell, manner }
                }
                5..9 if has_copy[cell] => Event::Force { cell, bumps: random.random() },
                _ => {
                    has_copy[cell] = true;
                    Event::Restart(cell)
                }
            }
        })
    }
}

pub(super) struct World {
    seeds: Range<u64>,
    bug: Option<Bug>,
    /// The seeds that have broken no promise yet.
    lives: Vec<Life>,
    failures: Vec<String>,
    cells: [SimCell; 2],
    clients: Runtime,
}

impl World {
    pub(super) fn new(seeds: Range<u64>, bug: Option<Bug>) -> Self {
        let lives = seeds.clone().map(|seed| Life::new(seed, bug)).collect();
        let clients = Builder::new_current_thread().enable_all().build().unwrap();
        World { seeds, bug, lives, failures: Vec::new(), cells: [SimCell::new(), SimCell::new()], clients }
    }

    /// Returns each broken promise, with its seed and the steps that led there. A seed that runs
    /// alone prints its steps in any case.
    pub(super) fn run(mut self, events: &[Event]) -> Vec<String> {
        self.round();
        for (at, event) in events.iter().enumerate() {
            if let Err(error) = self.suffer(*event) {
                self.failures.push(format!("seeds {:?}: {error:#}\n  after {:?}", self.seeds, &events[..=at]));
                return self.failures;
            }
            if self.bug.is_some_and(|bug| bug.is_among(&self.failures)) {
                return self.failures;
            }
            self.round();
        }
        self.each(async |life, cells| life.resume(cells).await);
        if let [only] = &self.lives[..] {
            eprintln!("seed {}:\n{}", only.seed, only.log.join("\n"));
        }
        self.failures
    }

    /// Has all seeds do something at once.
    fn each(&mut self, act: impl AsyncFn(&mut Life, &[SimCell]) -> Result<()>) {
        let results = self.clients.block_on(join_all(self.lives.iter_mut().map(|life| act(life, &self.cells))));
        for (life, result) in std::mem::take(&mut self.lives).into_iter().zip(results) {
            match result {
                Ok(()) => self.lives.push(life),
                Err(error) => self.failures.push(format!("seed {}: {error:#}\n{}", life.seed, life.log.join("\n"))),
            }
        }
    }

    /// Does the same for each of their slots in one cell.
    fn each_slot(&mut self, cell: usize, act: impl AsyncFn(&mut Slot, &SimCell) -> Result<()>) {
        self.each(async |life, cells| {
            for slot in life.slots.iter_mut().filter(|slot| slot.cell == cell) {
                act(slot, &cells[cell]).await?;
            }
            Ok(())
        });
    }

    fn note(&mut self, what: &str) {
        self.lives.iter_mut().for_each(|life| life.note(format!("== {what}")));
    }

    fn round(&mut self) {
        self.each(async |life, cells| {
            for _ in 0..ACTIONS {
                life.step(cells).await?;
            }
            Ok(())
        });
    }

    /// Waits until the backups have everything.
    fn settle(&mut self) -> Result<()> {
        let seconds = now_seconds();
        self.cells.iter_mut().try_for_each(|cell| self.clients.block_on(cell.settle(seconds)))
    }

    fn suffer(&mut self, event: Event) -> Result<()> {
        // A stopped procedure waits for a restart only, after which its result is still the same.
        if !matches!(event, Event::Restart(_)) {
            self.each(async |life, cells| life.resume(cells).await);
        }
        self.cells.iter_mut().for_each(|cell| cell.set_store_away(false));
        self.note(&format!("{event:?}"));
        let cell = match event {
            Event::Restart(cell) => {
                self.cells[cell].stop();
                self.cells[cell].copy("data", "old-data");
                if self.bug == Some(Bug::StaleStore) {
                    self.cells[cell].copy("objects", "old-objects");
                }
                self.cells[cell].start("");
                self.each_slot(cell, async |slot, _| {
                    slot.copy();
                    Ok(())
                });
                cell
            }
            Event::Force { cell, bumps } => self.force(cell, bumps).map(|()| cell)?,
            Event::Loss { cell, manner } => self.lose(cell, manner).map(|()| cell)?,
            Event::Outage(cell) => {
                self.cells[cell].set_store_away(true);
                return self.settle();
            }
            Event::LostObject { cell, below, choice } => {
                self.settle()?;
                let lost = self.cells[cell].lose_object(below, choice);
                self.note(&format!("lost {}", lost.display()));
                // The next round meets the store before the cell has repaired it.
                return Ok(());
            }
        };
        self.each_slot(cell, async |slot, _| slot.check_access(usize::MAX).await);
        self.each(async |life, cells| life.check(cells));
        self.settle()
    }

    fn force(&mut self, at: usize, bumps: bool) -> Result<()> {
        self.settle()?;
        let cell = &mut self.cells[at];
        cell.stop();
        cell.copy("old-data", "data");
        if self.bug == Some(Bug::StaleStore) {
            cell.copy("old-objects", "objects");
        }
        cell.start(if bumps { "--force-new-cluster --force-new-cluster-bump-revision" } else { "--force-new-cluster" });
        self.each_slot(at, async |slot, cell| {
            cell.admin().client.cancel_restore(api::CancelRestoreRequest { name: slot.name.clone() }).await?;
            let mut allowed = slot.copied.as_ref().map_or(vec![None], |then| slot.comebacks(then));
            // It is suspended if a later tenant has had its name.
            let succeeded = slot.copied.clone().filter(|_| slot.seen.len() > 1);
            allowed.extend(succeeded.map(|then| Some(Held { is_suspended: true, ..then })));
            slot.forks(cell, &allowed)
        });
        Ok(())
    }

    fn lose(&mut self, at: usize, manner: Manner) -> Result<()> {
        self.settle()?;
        // The backup may lack these writes.
        self.each(async |life, cells| life.write(cells, 2 * at).await);
        self.cells[at].stop();
        std::fs::remove_dir_all(self.cells[at].path("data"))?;
        self.cells[at].start("");
        let rebuild = async |cell: &SimCell, progress: &dyn Progress| {
            let rebuilt =
                whole_cell(&cell.admin(), Vec::new(), &cell.stored().await?, Rebuild::default(), progress).await?;
            ensure!(rebuilt.left_out.is_empty(), "cell restore leaves out {:?}", rebuilt.left_out);
            Ok(rebuilt.seconds)
        };
        let first = self.clients.block_on(manner.run(async |progress| rebuild(&self.cells[at], progress).await));
        self.each_slot(at, async |slot, _| slot.check_revocations().await);
        let seconds = first.unwrap_or_else(|| self.clients.block_on(rebuild(&self.cells[at], &Silent)))?;
        ensure!(seconds >= self.cells[at].backup.until_seconds, "the cell is back as of {seconds} only");
        self.each_slot(at, async |slot, cell| slot.forks(cell, &slot.at(seconds)));
        // A repeated command must leave these writes alone.
        self.each(async |life, cells| life.write(cells, 2 * at).await);
        self.clients.block_on(rebuild(&self.cells[at], &Silent)).map(drop)
    }
}
