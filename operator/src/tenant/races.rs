//! Interleaves a person's commands with the reconciles that keep a tenant's state and labels.
//!
//! Each call to the cell is one step. The operator and the person decide by the functions that the
//! programs use, and only the cell is a model.

use std::collections::VecDeque;

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::json;
use tenure_admin_api::v1::{self as api, State};
use tenure_provisioner::fleet::PROTECTED_LABEL;
use tenure_provisioner::fleet::hosted::is_suspended_by_hand;
use tenure_provisioner::fleet::state_change::{StateChange, StateStep, is_as_seen};

use super::settings::{label_changes, wanted_state};
use super::suspension::{state_change, suspender_among};
use crate::api::tenant::TenantObject;
use crate::seeds::seeds;

/// A record of a later release.
const LATER_LABEL: &str = "tenure.dev/of-a-later-release";

#[derive(Clone, Copy, PartialEq, Eq)]
enum CellVersion {
    /// The cell takes a change in steps, as 0.5.0 makes them.
    Ten,
    Eleven,
}

/// A call that is decided, and has not reached the cell yet.
enum Call {
    /// The conditional command. In a cell of version 10 it is the look before the steps.
    Change(Box<api::Tenant>, StateChange),
    Step(StateStep),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PersonCommand {
    Suspend,
    Resume,
    Protect,
    Unprotect,
}

struct World {
    version: CellVersion,
    tenant: api::Tenant,
    object: TenantObject,
    operator_calls: VecDeque<Call>,
    /// The command that is running, with its remaining calls.
    person: Option<(PersonCommand, VecDeque<Call>)>,
    /// What the commands that have ended have promised. `None`: a command is changing that.
    is_suspended_by_hand: Option<bool>,
    is_protected: Option<bool>,
    outdated_changes: u32,
}

fn object_with(state: &str, team: u8) -> TenantObject {
    let spec = json!({ "state": state, "labels": { "team": team.to_string() } });
    serde_json::from_value(json!({ "metadata": { "name": "acme", "namespace": "shop" }, "spec": spec })).unwrap()
}

impl World {
    fn new(version: CellVersion) -> Self {
        let labels = [(LATER_LABEL.to_string(), "kept".to_string())].into();
        World {
            version,
            tenant: api::Tenant { name: "acme".into(), state: State::Active.into(), labels, ..Default::default() },
            object: object_with("Active", 0),
            operator_calls: VecDeque::new(),
            person: None,
            is_suspended_by_hand: Some(false),
            is_protected: Some(false),
            outdated_changes: 0,
        }
    }

    /// Lets the cell take the first of these calls. Returns false if its condition did not hold.
    fn take(&mut self, calls: &mut VecDeque<Call>) -> bool {
        match calls.pop_front() {
            None => {}
            Some(Call::Step(step)) => self.apply(step),
            Some(Call::Change(seen, _)) if !is_as_seen(&self.tenant, &seen) => {
                self.outdated_changes += 1;
                calls.clear();
                return false;
            }
            Some(Call::Change(seen, change)) if self.version == CellVersion::Eleven => {
                change.steps(&seen).into_iter().for_each(|step| self.apply(step));
            }
            Some(Call::Change(seen, change)) => {
                change.steps(&seen).into_iter().rev().for_each(|step| calls.push_front(Call::Step(step)));
            }
        }
        true
    }

    fn apply(&mut self, step: StateStep) {
        match step {
            StateStep::State(request) => self.tenant.state = request.state,
            StateStep::Labels(request) => {
                self.tenant.labels.retain(|name, _| !request.remove_labels.contains(name));
                self.tenant.labels.extend(request.labels);
            }
        }
    }

    fn step_of_operator(&mut self) {
        let mut calls = std::mem::take(&mut self.operator_calls);
        if calls.is_empty() {
            calls = self.reconcile();
        } else {
            self.take(&mut calls);
        }
        self.operator_calls = calls;
    }

    /// Reads the tenant, and decides on all calls of one reconcile.
    fn reconcile(&self) -> VecDeque<Call> {
        let seen = &self.tenant;
        let by = suspender_among(&self.object, seen, false);
        let state = wanted_state(&self.object, by, false);

        let mut calls = VecDeque::new();
        calls.extend(state_change(seen, state, by).map(|change| Call::Change(Box::new(seen.clone()), change)));
        calls.push_back(Call::Step(StateStep::Labels(Box::new(label_changes(&self.object, seen)))));
        calls
    }

    fn step_of_person(&mut self, random: &mut StdRng) {
        let Some((command, mut calls)) = self.person.take() else {
            let commands =
                [PersonCommand::Suspend, PersonCommand::Resume, PersonCommand::Protect, PersonCommand::Unprotect];
            return self.begin(commands[random.random_range(0..commands.len())]);
        };

        if !self.take(&mut calls) {
            return self.begin(command);
        }
        if !calls.is_empty() {
            self.person = Some((command, calls));
            return;
        }

        match command {
            PersonCommand::Suspend => self.is_suspended_by_hand = Some(true),
            PersonCommand::Resume => self.is_suspended_by_hand = Some(false),
            PersonCommand::Protect => self.is_protected = Some(true),
            PersonCommand::Unprotect => self.is_protected = Some(false),
        }
    }

    fn begin(&mut self, command: PersonCommand) {
        let name = self.tenant.name.clone();
        let mut update = api::UpdateTenantRequest { name: name.clone(), ..Default::default() };
        let call = match command {
            PersonCommand::Suspend => {
                self.is_suspended_by_hand = None;
                Call::Change(Box::new(self.tenant.clone()), StateChange::suspension_by_hand(&self.tenant))
            }
            PersonCommand::Resume => {
                self.is_suspended_by_hand = None;
                Call::Step(StateStep::State(api::SetTenantStateRequest { name, state: State::Active.into() }))
            }
            PersonCommand::Protect => {
                self.is_protected = None;
                update.labels.insert(PROTECTED_LABEL.to_string(), "true".to_string());
                Call::Step(StateStep::Labels(Box::new(update)))
            }
            PersonCommand::Unprotect => {
                self.is_protected = None;
                update.remove_labels.push(PROTECTED_LABEL.to_string());
                Call::Step(StateStep::Labels(Box::new(update)))
            }
        };
        self.person = Some((command, VecDeque::from([call])));
    }

    /// Returns the promise that is broken, if there is one.
    fn violation(&self) -> Option<&'static str> {
        let is_protected = self.tenant.labels.contains_key(PROTECTED_LABEL);
        match (self.is_suspended_by_hand, is_suspended_by_hand(&self.tenant)) {
            (Some(true), false) => Some("a person's suspension is lost"),
            (Some(false), true) => Some("a suspension needs a person who has not made it"),
            _ if self.is_protected.is_some_and(|promised| promised != is_protected) => Some("a protection is undone"),
            _ if !self.tenant.labels.contains_key(LATER_LABEL) => Some("an unknown record is removed"),
            _ => None,
        }
    }

    /// Takes random steps, and returns the first violation.
    fn run(&mut self, seed: u64) -> Option<&'static str> {
        let mut random = StdRng::seed_from_u64(seed);
        for _ in 0..300 {
            match random.random_range(0..10) {
                0 => {
                    let state = ["Active", "ReadOnly", "Suspended"][random.random_range(0..3)];
                    self.object = object_with(state, random.random_range(0..2));
                }
                // The operator dies.
                1 => self.operator_calls.clear(),
                2..5 => self.step_of_person(&mut random),
                _ => self.step_of_operator(),
            }

            if let Some(violation) = self.violation() {
                return Some(violation);
            }
        }
        None
    }
}

#[test]
fn no_reconcile_undoes_a_command_of_a_person() {
    let mut outdated_changes = 0;
    for seed in seeds(300) {
        let mut world = World::new(CellVersion::Eleven);
        assert_eq!(world.run(seed), None, "seed {seed}");
        outdated_changes += world.outdated_changes;
    }
    assert!(outdated_changes > 100, "only {outdated_changes} changes have crossed each other");
}

/// This is why `tenant suspend` waits and looks again in a cell of version 10.
#[test]
fn a_change_in_steps_can_lose_a_suspension() {
    let found = Vec::from_iter(seeds(300).filter_map(|seed| World::new(CellVersion::Ten).run(seed)));
    assert!(found.contains(&"a person's suspension is lost"), "{found:?}");
}
