//! The simulation of a fleet: each seed has one name, whose tenants move between three cells, are
//! deleted and come back, by the hands of one administrator or of two at once.
//!
//! After each action one cell serves the tenant, with the data that the model has. Each certificate
//! opens it at every cell that serves or proxies it, or at none. Between two rounds a cell is
//! drained or restarted, or several are lost.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::join_all;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use tenure_admin_api::v1 as api;
use tenure_provisioner::cells::Reached;
use tenure_provisioner::fleet::{CellClient, RetryPolicy};
use tenure_provisioner::transfer::drain::drain;
use tenure_provisioner::transfer::moves::forwarding::{delete_everywhere, settle};
use tenure_provisioner::transfer::moves::{self, cancel, complete, move_tenant};
use tenure_provisioner::transfer::preflight::MoveOptions;
use tenure_provisioner::transfer::restore::undelete::undelete;
use tenure_provisioner::transfer::{Progress, Silent};
use tokio::runtime::Builder;

use super::bug::Bug;
use super::cell::SimCell;
use super::model::{Certificate, Held, Slot, try_access};
use super::region::Disaster;
use super::transfers::Manner;
use crate::procedures::fleet::run_until;

pub(super) const CELLS: usize = 3;

/// Actions of each seed before and after each event.
const ACTIONS: usize = 4;

#[derive(Clone, Copy, Debug)]
enum Action {
    Write,
    Issue,
    RevokeOne,
    RevokeAll,
    Suspend,
    Delete,
    Move(usize, Manner, Colleague),
}

/// What a second administrator does during a move.
#[derive(Clone, Copy, Debug)]
enum Colleague {
    Nothing,
    Moves(usize),
    Cancels,
    Revokes,
}

struct Traveller {
    random: StdRng,
    bug: Option<Bug>,
    /// It has the name and the certificates. Its cell is the one that has served the name last.
    slot: Slot,
    /// The tenant, or the last one that was deleted.
    held: Option<Held>,
    is_deleted: bool,
    /// The cells that have served the tenant since it was created or undeleted.
    been: [bool; CELLS],
    log: Vec<String>,
}

/// Returns the cells as one administrator knows them.
pub(super) fn fleet(cells: &[SimCell], administrator: &str) -> Vec<CellClient> {
    let known = |(at, cell): (usize, &SimCell)| {
        let mut admin = cell.admin();
        admin.cell.name = format!("{administrator}-{at}");
        admin.retry = RetryPolicy { attempts: 240, pause: Duration::from_millis(250), ..admin.retry };
        admin
    };
    cells.iter().enumerate().map(known).collect()
}

pub(super) fn others(fleet: &[CellClient], of: usize) -> Vec<Reached> {
    fleet.iter().enumerate().filter(|(at, _)| *at != of).map(|(_, cell)| (**cell).clone()).collect()
}

impl Traveller {
    /// Returns the cell that serves the name, once a decided move is complete.
    async fn home(&self, fleet: &mut [CellClient]) -> Result<(usize, api::Tenant)> {
        complete(fleet, &self.slot.name, &Silent).await?;
        let mut homes = Vec::new();
        for (at, cell) in fleet.iter_mut().enumerate() {
            homes.extend(cell.tenant(&self.slot.name).await?.filter(|of| !of.is_elsewhere).map(|of| (at, of)));
        }
        ensure!(homes.len() == 1, "{} cells serve it", homes.len());
        Ok(homes.remove(0))
    }

    async fn move_to(&self, mut fleet: Vec<CellClient>, to: usize, progress: &dyn Progress) -> Result<()> {
        let (from, tenant) = self.home(&mut fleet).await?;
        if from != to {
            let [from, to] = fleet.get_disjoint_mut([from, to])?;
            move_tenant(from, to, &tenant, MoveOptions::default(), progress).await?;
        }
        Ok(())
    }

    async fn cancel(&self, mut fleet: Vec<CellClient>) -> Result<()> {
        let (home, tenant) = self.home(&mut fleet).await?;
        Ok(cancel(&mut fleet[home].clone(), &others(&fleet, home), &tenant).await.map(drop)?)
    }

    /// Revokes the newest certificate. A cell that the tenant has left refuses that.
    async fn revoke(&self, mut home: CellClient, all: bool) -> Result<()> {
        let serial = self.slot.certificates.last().filter(|_| !all).map(|of| of.serial.clone()).unwrap_or_default();
        let request = api::RevokeCredentialsRequest { tenant: self.slot.name.clone(), serial, all, before_ms: 0 };
        Ok(home.client.revoke_credentials(request).await.map(drop)?)
    }

    async fn step(&mut self, cells: &[SimCell]) -> Result<()> {
        let (mut fleet, name) = (fleet(cells, "first"), self.slot.name.clone());
        if self.held.is_none() || self.is_deleted {
            return self.begin(cells).await;
        }
        let (to, elsewhere) =
            ((self.slot.cell + self.random.random_range(1..CELLS)) % CELLS, self.random.random_range(0..CELLS));
        let colleagues = [
            Colleague::Nothing,
            Colleague::Nothing,
            Colleague::Moves(elsewhere),
            Colleague::Cancels,
            Colleague::Revokes,
        ];
        let moving = Action::Move(
            to,
            Manner::draw(&mut self.random, &moves::STEPS),
            *colleagues.choose(&mut self.random).unwrap(),
        );
        let weights = [
            (moving, 8),
            (Action::Write, 2),
            (Action::Issue, 3),
            (Action::RevokeOne, 1),
            (Action::RevokeAll, 1),
            (Action::Suspend, 1),
            (Action::Delete, 3),
        ];
        let action = weights.choose_weighted(&mut self.random, |of| of.1).unwrap().0;
        self.log.push(format!("  {action:?} in cell {}", self.slot.cell));
        let (at, mut home) = (self.slot.cell, fleet[self.slot.cell].clone());
        match action {
            Action::Write => self.write(cells).await?,
            Action::Issue => self.issue(cells).await?,
            Action::RevokeOne => {
                self.revoke(home, false).await?;
                self.slot.certificates.last_mut().unwrap().is_revoked = true;
            }
            Action::RevokeAll => {
                self.revoke(home, true).await?;
                self.slot.certificates.iter_mut().for_each(|of| of.is_revoked = true);
                self.settle(&fleet).await;
            }
            Action::Suspend => {
                let is_suspended = &mut self.held.as_mut().unwrap().is_suspended;
                *is_suspended = !*is_suspended;
                let state = if *is_suspended { api::State::Suspended } else { api::State::Active };
                home.client.set_tenant_state(api::SetTenantStateRequest { name, state: state.into() }).await?;
            }
            Action::Delete => {
                let others = if self.bug == Some(Bug::DeletesInOneCell) { Vec::new() } else { others(&fleet, at) };
                delete_everywhere(&home, others, &self.home(&mut fleet).await?.1, &Silent).await?;
                (self.is_deleted, self.been) = (true, [false; CELLS]);
            }
            Action::Move(to, manner, colleague) => self.travel(cells, to, manner, colleague).await?,
        }
        self.check(cells).await
    }

    async fn travel(&mut self, cells: &[SimCell], to: usize, manner: Manner, colleague: Colleague) -> Result<()> {
        let (first, second) = (|| fleet(cells, "first"), || fleet(cells, "second"));
        let (step, from) = (*moves::STEPS.choose(&mut self.random).unwrap(), self.slot.cell);
        let gives_up = self.random.random_ratio(1, 2);
        let begun = tokio::sync::Notify::new();
        let moving = async {
            let told = crate::procedures::fleet::Steps::before(step, async { begun.notify_one() });
            let moved = match manner {
                Manner::StoppedBefore(stop) => {
                    run_until(stop, async |stops| self.move_to(first(), to, stops).await).await
                }
                Manner::Once | Manner::TwiceAtOnce => {
                    manner.run(async |_| self.move_to(first(), to, &told).await).await
                }
            };
            begun.notify_one();
            moved
        };
        let meanwhile = async {
            begun.notified().await;
            match colleague {
                Colleague::Nothing => Ok(()),
                Colleague::Moves(elsewhere) => self.move_to(second(), elsewhere, &Silent).await,
                Colleague::Cancels => self.cancel(second()).await,
                Colleague::Revokes => self.revoke(second().remove(from), false).await,
            }
        };
        let (moved, other) = tokio::join!(moving, meanwhile);
        self.log.push(format!("    from {step:?} on: {moved:?}, and the colleague: {other:?}"));
        match (colleague, moved) {
            (Colleague::Nothing, Some(moved)) => moved?,
            (Colleague::Revokes, _) if other.is_ok() => self.slot.certificates.last_mut().unwrap().is_revoked = true,
            _ => {}
        }
        // The administrator gives the command again, or gives up.
        if !gives_up {
            self.move_to(first(), to, &Silent).await.context("the repeated move")?;
        }
        self.cancel(first()).await.context("cancel")?;
        self.slot.cell = self.home(&mut first()).await?.0;
        ensure!(gives_up || self.slot.cell == to, "it is in cell {}", self.slot.cell);
        self.settle(&first()).await;
        Ok(())
    }

    async fn settle(&self, fleet: &[CellClient]) {
        if self.bug != Some(Bug::DoesNotSettle) {
            settle(fleet, std::slice::from_ref(&self.slot.name), &Silent).await;
        }
    }

    /// Undeletes the tenant, or gives its name to another customer.
    async fn begin(&mut self, cells: &[SimCell]) -> Result<()> {
        if self.is_deleted && self.random.random_ratio(2, 3) {
            self.log.push("  Undelete".to_string());
            undelete(fleet(cells, "second"), &self.slot.name, &Silent).await?;
            self.is_deleted = false;
        } else {
            (self.slot.cell, self.is_deleted) = (self.random.random_range(0..CELLS), false);
            self.log.push(format!("  Create in cell {}", self.slot.cell));
            cells[self.slot.cell].member().create_tenant(&self.slot.name).await?;
            self.held = self.slot.observe(&cells[self.slot.cell]).0;
            self.write(cells).await?;
            self.issue(cells).await?;
        }
        self.check(cells).await
    }

    async fn write(&mut self, cells: &[SimCell]) -> Result<()> {
        let (cell, held) = (&cells[self.slot.cell], self.held.as_mut().unwrap());
        if !held.is_suspended {
            self.slot.change(cell, &mut self.random).await?;
            held.data = self.slot.observe(cell).0.unwrap().data;
        }
        Ok(())
    }

    async fn issue(&mut self, cells: &[SimCell]) -> Result<()> {
        let uid = self.held.as_ref().unwrap().uid;
        self.slot.certificates.push(Certificate::issue(&cells[self.slot.cell], &self.slot.name, uid).await?);
        Ok(())
    }

    async fn check(&mut self, cells: &[SimCell]) -> Result<()> {
        let held = self.held.as_ref().filter(|_| !self.is_deleted);
        self.been[self.slot.cell] = held.is_some();
        let mut doors = Vec::new();
        for (at, cell) in cells.iter().enumerate() {
            let tenant = cell.member().tenant(&self.slot.name);
            ensure!(
                cell.member().arrivals().iter().all(|of| of.name != self.slot.name),
                "a history stays in cell {at}"
            );
            ensure!(held.is_some() || tenant.is_none(), "the deleted tenant stays in cell {at}");
            ensure!(tenant.is_some() || !self.been[at], "cell {at} does not proxy its clients");
            let (Some(tenant), (found, revision, _)) = (tenant, self.slot.observe(cell)) else { continue };
            match tenant.profile().served_by() {
                _ if at == self.slot.cell => {
                    ensure!(!tenant.reader().is_elsewhere(), "cell {at} does not serve it");
                    ensure!(found.as_ref() == held, "it has {found:?}, and the model has {held:?}");
                }
                Some(to) => {
                    ensure!(revision == 1 && found.unwrap().data == Default::default(), "old data stays in cell {at}");
                    ensure!(to.endpoints == [cells[self.slot.cell].url()], "cell {at} proxies to {to:?}");
                }
                None => anyhow::bail!("cell {at} has a second tenant"),
            }
            doors.push(at);
        }
        // Handshakes are most of a seed's cost, so each check tries the newest certificate and one
        // more, each at one cell.
        let all = &self.slot.certificates;
        for certificate in [all.last().unwrap(), all.choose(&mut self.random).unwrap()] {
            let at = *doors.choose(&mut self.random).unwrap_or(&self.slot.cell);
            let mut address = certificate.address.clone();
            (address.endpoints, address.tls.cacert) = (vec![cells[at].url()], Some(cells[at].path("ca.crt")));
            let is_valid =
                held.is_some_and(|of| of.uid == certificate.uid && !of.is_suspended) && !certificate.is_revoked;
            let (connected, serial) = (try_access(&address).await, &certificate.serial);
            ensure!(
                connected.is_ok() == is_valid,
                "cell {at} gives {connected:?} to {serial} of {:?}",
                certificate.address
            );
        }
        Ok(())
    }
}

/// Runs seeds on three cells. Returns each broken promise, with its seed and its steps.
pub(super) fn run(seeds: Range<u64>, bug: Option<Bug>) -> Vec<String> {
    let (mut cells, mut failures) = ([(); CELLS].map(|()| SimCell::new()), Vec::new());
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    for cell in &mut cells {
        // The administrators connect anew, and then know of the timeline.
        runtime.block_on(cell.member().know_timeline()).unwrap();
        runtime.block_on(cell.settle(0)).unwrap();
        cell.stop();
        cell.start("");
    }
    let new = |seed| {
        let (random, slot) = (StdRng::seed_from_u64(seed), Slot::new(0, format!("t{seed}")));
        Traveller { random, bug, slot, held: None, is_deleted: false, been: [false; CELLS], log: Vec::new() }
    };
    let mut all: Vec<_> = seeds.clone().map(new).collect();
    let mut each = |cells: &[SimCell], actions: usize, event: &str, forgetful: Option<usize>| {
        let live = async |one: &mut Traveller| {
            one.log.push(format!("== {event}"));
            forgetful.into_iter().for_each(|at| one.been[at] = false);
            if one.held.is_some() && !one.is_deleted {
                one.slot.cell = one.home(&mut fleet(cells, "first")).await?.0;
                one.check(cells).await?;
            }
            for _ in 0..actions {
                one.step(cells).await?;
            }
            anyhow::Ok(())
        };
        let results = runtime.block_on(join_all(all.iter_mut().map(live)));
        for (one, result) in std::mem::take(&mut all).into_iter().zip(results) {
            match result {
                Ok(()) => all.push(one),
                Err(error) => failures.push(format!("seed {}: {error:#}\n{}", &one.slot.name[1..], one.log.join("\n"))),
            }
        }
        failures.is_empty()
    };
    let mut random = StdRng::seed_from_u64(seeds.start / super::SEEDS_TOGETHER);
    let at = random.random_range(0..CELLS);
    let restarted = random.random_range(0..CELLS);
    let manner = Manner::draw(&mut random, &moves::STEPS);
    let disaster = Disaster::draw(&mut random);
    if !each(&cells, ACTIONS + 1, "Start", None) {
        return failures;
    }
    let _ = runtime.block_on(manner.run(async |progress| drained(&cells, at, progress).await));
    cells[restarted].stop();
    cells[restarted].start("");
    if let Err(error) = runtime.block_on(drained(&cells, at, &Silent)) {
        return vec![format!("seeds {seeds:?}: the repeated drain, after {manner:?}: {error:#}")];
    }
    if !each(&cells, ACTIONS, &format!("Drain {at} {manner:?}, restart {restarted}, and drain again"), None) {
        return failures;
    }
    if let Err(error) = disaster.strike(&mut cells, &runtime, bug) {
        return vec![format!("seeds {seeds:?}: {disaster:?}: {error:#}")];
    }
    each(&cells, ACTIONS, &format!("{disaster:?}"), Some(disaster.stale));
    failures
}

pub(super) async fn drained(cells: &[SimCell], at: usize, progress: &dyn Progress) -> Result<()> {
    let fleet = fleet(cells, "first");
    let others: Vec<_> = others(&fleet, at).into_iter().map(|other| other.cell).collect();
    let drained = drain(&mut fleet[at].clone(), &others, None, MoveOptions::default(), progress).await?;
    ensure!(drained.staying.is_empty(), "{:?} stay", drained.staying);
    Ok(())
}
