//! Rules that are lowered.

use tenure_storage::{LifeCommand, Rules, TenantId};

use crate::cell::Cell;

fn lower(cell: &mut Cell, number: u32) -> bool {
    cell.apply(TenantId(0), LifeCommand::LowerRules { number }.into()).result.is_ok()
}

/// Returns the rules in force, and whether they are lowered ones.
fn state(cell: &Cell) -> (Rules, bool) {
    let store = cell.machine.store();
    (store.rules(), store.was_lowered_to(store.rules()).unwrap())
}

#[test]
fn lowered_rules_are_remembered_until_they_are_raised() {
    let mut cell = Cell::new();
    for number in [0, Rules::LOWEST.number() - 1, u32::MAX] {
        assert!(!lower(&mut cell, number));
        assert_eq!(state(&cell), (Rules::NEWEST, false));
    }
    for number in [Rules::LOWEST, Rules::LOWEST, Rules::NEWEST].map(Rules::number) {
        assert!(lower(&mut cell, number));
        cell.restart();
        assert_eq!(state(&cell), (Rules::LOWEST, true));
    }
    cell.raise_rules(Rules::NEWEST);
    assert_eq!(state(&cell), (Rules::NEWEST, false));
}
