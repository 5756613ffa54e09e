//! The conditional change of a tenant's phase and labels.

use tenure_storage::limits::LABELS_MAX;
use tenure_storage::missing::RESTRICTED_LABEL;
use tenure_storage::{
    ArrivalRefusal, Command, LifeCommand, PhaseChange, Profile, Refusal, Rules, TenantCommand, TenantId, TenantPhase,
};

use crate::cell::Cell;

fn change(seen: &Profile, phase: TenantPhase, labels: &[(&str, Option<&str>)]) -> Command {
    let labels = labels.iter().map(|(name, value)| (name.to_string(), value.map(str::to_string))).collect();
    let change = PhaseChange { seen_phase: seen.phase, seen_labels: seen.labels.clone(), phase, labels };
    LifeCommand::ChangePhase(Box::new(change)).into()
}

fn label(cell: &mut Cell, id: TenantId, name: String) {
    let update = TenantCommand::Update { limits: Vec::new(), labels: vec![(name, Some(String::new()))] };
    cell.apply(id, Command::Tenant(update)).result.unwrap();
}

#[test]
fn a_change_holds_only_for_the_tenant_that_was_seen() {
    let mut cell = Cell::new();
    let id = cell.create("acme");
    let active = cell.profile(id);
    cell.apply(id, change(&active, TenantPhase::Suspended, &[("by", Some("operator"))])).result.unwrap();
    cell.restart();
    let by_operator = cell.profile(id);
    assert_eq!((by_operator.phase, by_operator.labels["by"].as_str()), (TenantPhase::Suspended, "operator"));

    // A person takes the suspension over, which changes only a label.
    cell.apply(id, change(&by_operator, TenantPhase::Suspended, &[("by", None)])).result.unwrap();
    let by_hand = cell.profile(id);
    for outdated in [active, by_operator] {
        let resumed = cell.apply(id, change(&outdated, TenantPhase::Active, &[("late", Some(""))]));
        assert_eq!(resumed.result, Err(PhaseChange::OUTDATED));
        assert_eq!(cell.profile(id), by_hand);
    }
}

#[test]
fn a_refused_change_leaves_the_phase() {
    let mut cell = Cell::new();
    let id = cell.create("acme");
    (0..LABELS_MAX).for_each(|number| label(&mut cell, id, number.to_string()));
    let full = cell.profile(id);

    let crowded = cell.apply(id, change(&full, TenantPhase::Suspended, &[("more", Some(""))]));
    assert_eq!(crowded.result, Err(Refusal::TooManyLabels));

    cell.apply(id, Command::Tenant(TenantCommand::Pause { number: 1 })).result.unwrap();
    assert_eq!(cell.apply(id, change(&full, TenantPhase::Suspended, &[])).result, Err(Refusal::Paused));
    cell.apply(id, Command::Tenant(TenantCommand::Resume { number: 1 })).result.unwrap();

    let lower = LifeCommand::LowerRules { number: Rules::OF_RELEASE_BEFORE.number() };
    cell.apply(TenantId(0), lower.into()).result.unwrap();
    let too_new = cell.apply(id, change(&full, TenantPhase::Suspended, &[]));
    assert_eq!(too_new.result, Err(ArrivalRefusal::NotCapable.into()));
    assert_eq!(cell.profile(id), full);

    // A label of a stop has room even here.
    cell.raise_rules(Rules::NEWEST);
    cell.apply(id, change(&full, TenantPhase::Suspended, &[(RESTRICTED_LABEL, Some("true"))])).result.unwrap();
}
