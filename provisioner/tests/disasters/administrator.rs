//! An administrator who runs the real plans, and whatever their messages advise.

use std::collections::{BTreeMap, BTreeSet};

use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use tenure_archive::summary::StayEnd;
use tenure_provisioner::fleet::life::{
    CellWish, Evidence, Guards, KnownState, LifeError, Newest, RestoreStep, TenantLife, UndeleteWish, plan_cell,
    plan_shred, plan_take_over, plan_undelete,
};

use crate::Checked;
use crate::world::{CellState, Instance, NAMES, World, cell_name};

/// A mistake in gathering the evidence or in using a plan, which the checks must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    ReadsOneFolder,
    TakesNoGuards,
    OverlooksExpiry,
    DoesNotWatch,
    /// The timelines and revisions of stays are not read.
    TrustsClocks,
}

pub(crate) struct Administrator {
    pub(crate) bug: Option<Bug>,
}

fn number_of(folder: &str) -> usize {
    folder[1..].parse().unwrap()
}

/// Returns the word after the first `words` in a message.
fn word_after<'a>(message: &'a str, words: &str) -> Option<&'a str> {
    message.split_once(words)?.1.split([' ', ',']).next()
}

fn instance_of(world: &World, state: &KnownState) -> Instance {
    let folder = &world.cells[number_of(&state.folder)].folder;
    folder.instances.iter().find(|instance| instance.stay.id == state.stay.id).unwrap().clone()
}

impl Administrator {
    fn evidence(&self, world: &World) -> Evidence {
        let mut evidence = world.evidence();
        for folder in &mut evidence.folders {
            if self.bug == Some(Bug::OverlooksExpiry) {
                folder.deleted_names.clear();
            }
            for stay in folder.stays.iter_mut().filter(|_| self.bug == Some(Bug::TrustsClocks)) {
                (stay.timeline, stay.parent, stay.restored_seconds) = (u64::from(stay.id), 0, 0);
            }
        }
        evidence
    }

    /// Returns whether watching a folder shows that a cell writes it.
    fn is_written(&self, world: &World, folder: &str) -> bool {
        let cell = &world.cells[number_of(folder)];
        cell.state != CellState::Lost && cell.backs_up && self.bug != Some(Bug::DoesNotWatch)
    }

    /// Restores a state, and checks it. One that the administrator has `chosen` may be older.
    fn bring_back(&self, world: &mut World, cell: usize, state: &KnownState, guards: &Guards, chosen: bool) -> Checked {
        let mut instance = instance_of(world, state);
        let (name, uid) = (instance.stay.name.clone(), instance.stay.uid.clone());
        if self.bug != Some(Bug::TakesNoGuards) {
            instance.guard(|profile| guards.apply_to(profile));
        }
        let is_served = instance.stay.end() != StayEnd::Awaited;
        if is_served && !chosen {
            world.check_newest(&instance)?;
        }
        let twins: Vec<usize> = world.homes(&name).into_iter().filter(|_| is_served).collect();
        for twin in twins
            .into_iter()
            .filter(|twin| world.cells[*twin].live.held(&name).unwrap().stay.uid == uid)
            .collect::<Vec<_>>()
        {
            // Nothing tells a cell that is cut off from its store too from a lost one.
            let was_seen = world.cells[twin].folder.held(&name).is_some() && world.cells[twin].backs_up;
            let durable = world.durable.entry(uid.clone()).or_default();
            if was_seen && !durable.has_split && !chosen {
                return Err(format!("two cells serve {name}: {twin} and {cell}"));
            }
            durable.has_split = true;
        }
        world.restore(cell, instance, guards.revision, guards.has_ended);
        if is_served { world.check_guards(world.cells[cell].live.held(&name).unwrap()) } else { Ok(()) }
    }

    /// Starts a new cell for each of these, and restores them. Another order must give the same.
    pub(crate) fn rebuild(&self, world: &mut World, lost: &[usize], random: &mut StdRng) -> Checked {
        let mut pairs: Vec<(usize, usize)> = lost.iter().map(|old| (*old, world.add_cell(random))).collect();
        world.pass(1);
        let (mut other, mut advice) = (world.clone(), Vec::new());
        for (old, new) in &pairs {
            advice.extend(self.restore_cell(world, *old, *new, false)?.into_iter().map(|advice| (*new, advice)));
        }
        pairs.shuffle(random);
        for (old, new) in &pairs {
            self.restore_cell(&mut other, *old, *new, false)?;
        }
        let (fleet, other_fleet) = (served(world), served(&other));
        // Two tenants of one name cannot both come back, and the first one stays.
        // If one lost cell was restored from another, either folder gives the tenant.
        let former = |cell: &usize| &world.cells[*cell].folder.former_folders;
        let are_related = lost.iter().any(|one| lost.iter().any(|other| former(one).contains(&cell_name(*other))));
        let result = |fleet: &Fleet, name: &str| {
            fleet.get(name).map(|(cell, state)| ((!are_related).then_some(*cell), state.clone()))
        };
        let differs = |name: &str| has_one_uid(world, name) && result(&fleet, name) != result(&other_fleet, name);
        if let Some(name) = NAMES.into_iter().find(|name| differs(name)) {
            return Err(format!("{name} depends on the order: {fleet:?}, and in {pairs:?} {other_fleet:?}"));
        }
        for _ in 0..20 {
            let Some((cell, message)) = advice.pop() else { break };
            advice.extend(self.obey(world, cell, &message, random)?.into_iter().map(|advice| (cell, advice)));
        }
        self.check_nothing_is_hidden(world)
    }

    /// Returns the messages of the command.
    fn restore_cell(
        &self,
        world: &mut World,
        old: usize,
        new: usize,
        allows_stale: bool,
    ) -> Result<Vec<String>, String> {
        let (mut evidence, folder) = (self.evidence(world), cell_name(old));
        if self.bug == Some(Bug::ReadsOneFolder) {
            evidence.folders.retain(|other| other.name == folder);
        }
        let contents = world.cells[old].folder.clone();
        let names: BTreeSet<String> =
            NAMES.into_iter().filter(|name| contents.held(name).is_some()).map(String::from).collect();
        let (target, summary) = (evidence.cell(&cell_name(new)).unwrap(), evidence.folder(&folder).unwrap());
        world.note(format!("cell {new} is restored from {folder}, allows_stale: {allows_stale}"));
        let plan = match plan_cell(&evidence, target, summary, &names, CellWish { at_seconds: None, allows_stale }) {
            Ok(plan) if plan.folders().into_iter().any(|folder| self.is_written(world, folder)) => {
                return Ok(Vec::new());
            }
            Ok(plan) => plan,
            Err(refusal) => return Ok(vec![refusal.to_string()]),
        };
        let live = &mut world.cells[new].live;
        live.former_folders.extend([folder].into_iter().chain(contents.former_folders));
        let records: Vec<String> = contents.records.into_iter().filter(|name| live.held(name).is_none()).collect();
        live.records.extend(records);
        let mut messages = Vec::new();
        for (name, state, step) in plan.tenants {
            match (step, state) {
                (RestoreStep::Restore(guards), Some(state)) if world.cells[new].live.held(&name).is_none() => {
                    let was_deleted =
                        world.durable.get(&state.stay.uid).is_some_and(|it| it.is_deleted && !it.has_split);
                    if was_deleted && !guards.has_ended && state.end() == StayEnd::Open && self.bug.is_none() {
                        return Err(format!("the deleted {name} has its access back"));
                    }
                    self.bring_back(world, new, &state, &guards, allows_stale)?;
                }
                (RestoreStep::LeaveOut(why), _) => messages.push(why.to_string()),
                (RestoreStep::Restore(_) | RestoreStep::Skip(_), _) => {}
            }
        }
        world.pass(1);
        Ok(messages)
    }

    /// Runs the command that a message names. Returns that command's messages.
    fn obey(&self, world: &mut World, cell: usize, message: &str, random: &mut StdRng) -> Result<Vec<String>, String> {
        world.note(format!("told: {message}"));
        let folder = word_after(message, "with --backup-cell ").or(word_after(message, "went on in the folder "));
        if let Some(name) = word_after(message, "tenurectl tenant undelete ") {
            let uid = word_after(message, "--uid ").map(String::from);
            self.undelete_as(world, name, cell, UndeleteWish { uid, folder: None }, random)?;
        } else if let Some(folder) = folder {
            return self.restore_cell(world, number_of(folder), cell, random.random_ratio(1, 8));
        }
        Ok(Vec::new())
    }

    pub(crate) fn undelete(&self, world: &mut World, name: &str, cell: usize, random: &mut StdRng) -> Checked {
        self.undelete_as(world, name, cell, UndeleteWish::default(), random)
    }

    fn undelete_as(
        &self,
        world: &mut World,
        name: &str,
        cell: usize,
        wish: UndeleteWish,
        random: &mut StdRng,
    ) -> Checked {
        let known = world.cells_in(CellState::Known);
        // The command refuses while a store fails, and if the name is in use.
        if known.iter().any(|cell| !world.cells[*cell].backs_up || world.cells[*cell].live.held(name).is_some()) {
            return Ok(());
        }
        world.pass(1);
        let evidence = self.evidence(world);
        let plan = match plan_undelete(&evidence, name, &wish) {
            Ok(plan) => plan,
            Err(LifeError::SeveralTenants(states)) => {
                let uid = Some(states.choose(random).unwrap().stay.uid.clone());
                return self.undelete_as(world, name, cell, UndeleteWish { uid, ..wish }, random);
            }
            Err(LifeError::InDoubt { states, .. }) => {
                let folder = Some(states.choose(random).unwrap().folder.clone());
                return self.undelete_as(world, name, cell, UndeleteWish { folder, ..wish }, random);
            }
            Err(_) => return Ok(()),
        };
        let home = evidence.owner(&plan.state.folder).map_or(cell, |owner| number_of(&owner.name));
        let is_running = plan.state.end() == StayEnd::Open && self.is_written(world, &plan.state.folder);
        if is_running || world.cells[home].live.records.contains(name) {
            return Ok(());
        }
        world.note(format!("{name} is undeleted, with {wish:?}"));
        let mut guards = plan.guards;
        guards.has_ended = false;
        self.bring_back(world, home, &plan.state, &guards, wish.folder.is_some())
    }

    pub(crate) fn take_over(&self, world: &mut World, name: &str, cell: usize) -> Checked {
        let evidence = self.evidence(world);
        let Ok(Some(life)) = plan_take_over(&evidence, name, &cell_name(cell)) else { return Ok(()) };
        let mut copy = world.cells[cell].live.held(name).unwrap().clone();
        copy.guard(|profile| profile.add_revocations(&life.guards().revocations));
        world.check_guards(&copy)?;
        // The copy is chosen against whatever else may still run.
        world.durable.entry(life.uid.clone()).or_default().has_split = true;
        world.serve(cell, copy);
        Ok(())
    }

    /// Without `--uid`, only a tenant that nobody needs may be chosen. Nothing is shredded here.
    pub(crate) fn shred(&self, world: &World, name: &str) -> Checked {
        let Ok(plan) = plan_shred(&self.evidence(world), name, None) else { return Ok(()) };
        let is_seen = |cell: usize| world.cells[cell].folder.held(name).is_some_and(|held| held.stay.uid == plan.uid);
        let has_split = world.durable.get(&plan.uid).is_some_and(|durable| durable.has_split);
        match world.homes(name).into_iter().find(|cell| is_seen(*cell) && world.cells[*cell].backs_up) {
            Some(cell) if !has_split => Err(format!("{name} would be shredded, and cell {cell} serves it")),
            Some(_) | None => Ok(()),
        }
    }

    /// A lost tenant whose newest state a folder still has is served, or `check` names it.
    fn check_nothing_is_hidden(&self, world: &World) -> Checked {
        let evidence = world.evidence();
        let lives = evidence.lives();
        let named: BTreeSet<_> = lives.iter().filter_map(TenantLife::unserved).map(|state| state.stay.uid).collect();
        // A known cell may have deleted a tenant before its backup has that.
        let is_in_known = |life: &TenantLife<'_>| life.newest().candidates().iter().any(|state| state.cell.is_some());
        for life in lives.iter().filter(|life| life.held.is_empty() && !named.contains(&life.uid) && !is_in_known(life))
        {
            let last =
                life.stays.iter().map(|state| instance_of(world, state)).max_by_key(|instance| instance.generation);
            let is_lost = last.is_some_and(|last| last.stay.end() == StayEnd::Open && world.is_durable_end(&last));
            if is_lost && world.skew_max < 5 && !matches!(life.newest(), Newest::Expired { .. }) {
                return Err(format!("{} is lost, and nothing says so: {:?}", life.name, life.newest()));
            }
        }
        Ok(())
    }
}

/// By name, the cell of a tenant, and its UID with the revision at which it came back.
type Fleet = BTreeMap<&'static str, (usize, (String, i64))>;

fn served(world: &World) -> Fleet {
    let mut all = BTreeMap::new();
    for name in NAMES {
        for cell in world.homes(name) {
            let stay = &world.cells[cell].live.held(name).unwrap().stay;
            all.insert(name, (cell, (stay.uid.clone(), stay.fork_revision)));
        }
    }
    all
}

fn has_one_uid(world: &World, name: &str) -> bool {
    let held = world.cells.iter().filter_map(|cell| cell.folder.held(name));
    held.map(|instance| &instance.stay.uid).collect::<BTreeSet<_>>().len() <= 1
}
