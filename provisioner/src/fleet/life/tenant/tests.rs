//! A test with the name of a rule begins with the case in that rule's comment.

use tenure_archive::summary::StayEnd::{Awaited, Deleted, Moved, Open};
use tenure_storage::TenantPhase;

use super::*;
use crate::fleet::hosted::OPERATOR_SUSPENSION_LABEL;
use crate::fleet::life::cases::{HOUR, acme, cell, folder, folder_with, restored, stay};

fn of_folders(folders: Vec<FolderSummary>) -> Evidence {
    Evidence { cells: Vec::new(), folders }
}

/// Returns acme's newest state in words.
fn newest_in(folders: Vec<FolderSummary>) -> String {
    let newest = of_folders(folders).lives()[0].newest();
    match &newest {
        Newest::Expired { in_folder, .. } => format!("expired in {in_folder}"),
        Newest::Certain(_) | Newest::InDoubt(_) | Newest::Unknown => {
            let folders: Vec<&str> = newest.candidates().iter().map(|state| state.folder.as_str()).collect();
            folders.join(" or ")
        }
    }
}

/// Returns the folder of a cell that has served acme until 10:00.
fn west(end: StayEnd) -> FolderSummary {
    folder_with("west", stay(end, [0, 10], 5))
}

/// Returns a folder that has kept only a later week.
fn rebuilt(former: &[&str]) -> FolderSummary {
    folder("rebuilt", former, [200, 368])
}

fn with_deleted_name(folder: FolderSummary) -> FolderSummary {
    FolderSummary { deleted_names: vec!["acme".to_string()], ..folder }
}

fn with_forwarded_name(folder: FolderSummary) -> FolderSummary {
    FolderSummary { once_forwarded: vec!["acme".to_string()], ..folder }
}

fn revoking(serial: &[u8]) -> Profile {
    let mut profile = Profile::default();
    profile.revoked.insert(serial.to_vec().into(), i64::MAX);
    profile
}

fn arriving_acme() -> api::Tenant {
    api::Tenant { is_elsewhere: true, is_awaited: true, ..acme() }
}

#[test]
fn apply_to() {
    let mut suspended = Profile::default();
    suspended.phase = TenantPhase::Suspended;
    let guards = Guards { newest: vec![suspended], revocations: revoking(b"leaked"), ..Guards::default() };

    let mut profile = Profile::default();
    guards.apply_to(&mut profile);
    assert_eq!(profile.phase, TenantPhase::Suspended);
    assert!(profile.is_revoked(b"leaked", 0));
}

#[test]
fn an_earlier_state_does_not_hand_a_later_suspension_to_the_operator() {
    let mut by_hand = Profile::default();
    by_hand.phase = TenantPhase::Suspended;
    let mut by_operator = by_hand.clone();
    by_operator.labels.insert(OPERATOR_SUSPENSION_LABEL.to_string(), "true".to_string());
    for (newest, is_by_hand) in [(by_hand, true), (by_operator.clone(), false)] {
        let mut restored = by_operator.clone();
        Guards { newest: vec![newest], ..Guards::default() }.apply_to(&mut restored);
        assert_eq!(has_suspension_by_hand(&restored), is_by_hand);
    }
}

#[test]
fn successor() {
    let mut evidence = of_folders(vec![west(Open), folder("rebuilt", &["west"], [11, 12])]);
    assert_eq!(evidence.successor("west", None), None);

    evidence.folders.push(folder_with("east", restored(Open, [11, 12], 10)));
    assert_eq!(evidence.successor("west", None).unwrap().name, "rebuilt");
    assert_eq!(evidence.successor("west", Some("east")), None);
    assert_eq!(evidence.successor("west", Some("rebuilt")), None);
}

#[test]
fn is_blank_default() {
    for (keys, is_missed) in [(0, false), (1, true)] {
        let default = Stay { name: "default".to_string(), keys: Some(keys), ..stay(Open, [0, 10], 5) };
        let evidence = of_folders(vec![folder_with("west", default), folder("rebuilt", &["west"], [11, 12])]);
        assert_eq!(evidence.lives()[0].unserved().is_some(), is_missed);
        assert_eq!(evidence.successor("west", None).is_none(), is_missed);
    }
}

#[test]
fn with_cells_ahead() {
    for (tenants, end) in [(vec![], Deleted), (vec![acme()], Open), (vec![arriving_acme()], Moved)] {
        let evidence = Evidence { cells: vec![cell("west", tenants)], folders: vec![west(Open)] };
        assert_eq!(evidence.lives()[0].stays[0].end(), end);
    }
}

#[test]
fn last_stays() {
    let east = folder_with("east", restored(Open, [11, 13], 10));
    assert_eq!(newest_in(vec![west(Open), east.clone()]), "east");
    assert_eq!(newest_in(vec![folder_with("west", stay(Open, [0, 12], 9)), east]), "west or east");

    // East's stay begins last and north's ends last, so each follows the other.
    let east = restored(Deleted, [10, 10], 9);
    let north = Stay { timeline: 3, until_seconds: 10 * HOUR + 2, ..restored(Open, [9, 10], 8) };
    assert_eq!(newest_in(vec![folder_with("east", east), folder_with("north", north)]), "east or north");
}

#[test]
fn passed_over_deletions() {
    let west = folder_with("west", stay(Open, [0, 72], 9));
    let east = folder_with("east", restored(Deleted, [10, 11], 9));
    let north = folder_with("north", Stay { timeline: 3, ..restored(Open, [12, 13], 9) });
    assert_eq!(newest_in(vec![west.clone(), east, north.clone()]), "west or east");
    assert_eq!(newest_in(vec![west, north]), "west");
}

#[test]
fn copy_of_decided_move() {
    let copy = folder_with("east", stay(Awaited, [10, 10], 5));
    assert_eq!(newest_in(vec![west(Moved), copy.clone()]), "east");
    assert_eq!(newest_in(vec![west(Open), copy.clone()]), "west", "the move was not decided");
    assert_eq!(newest_in(vec![copy]), "east", "no folder has the old cell");

    let earlier_copy = folder_with("east", stay(Awaited, [9, 9], 4));
    assert_eq!(newest_in(vec![west(Moved), earlier_copy]), "west");
}

#[test]
fn was_deleted_in() {
    assert_eq!(newest_in(vec![west(Open), with_deleted_name(rebuilt(&["west"]))]), "expired in rebuilt");
    assert_eq!(newest_in(vec![west(Open), rebuilt(&["west"])]), "west");

    // Another cell would still list the stay, unless it has forgotten some.
    let other = with_deleted_name(rebuilt(&[]));
    assert_eq!(newest_in(vec![west(Open), other.clone()]), "west");
    assert_eq!(newest_in(vec![west(Open), FolderSummary { has_forgotten: true, ..other }]), "expired in rebuilt");
}

#[test]
fn has_deleted_a_predecessor_again() {
    let first = |stay| Stay { uid: "2".to_string(), ..stay };
    let stays = vec![first(stay(Deleted, [0, 4], 5)), stay(Open, [5, 10], 5)];
    let west = FolderSummary { stays, ..folder("west", &[], [0, 10]) };
    let forced = |again| FolderSummary {
        stays: vec![first(again)],
        has_forgotten: true,
        ..with_deleted_name(folder("forced", &["west"], [11, 12]))
    };
    assert_eq!(newest_in(vec![west.clone(), forced(stay(Deleted, [11, 12], 9))]), "west");

    // The first acme may have been undeleted after the second one's deletion, which has expired.
    assert_eq!(newest_in(vec![west, forced(restored(Deleted, [11, 12], 4))]), "expired in forced");
}

#[test]
fn a_folder_without_its_names_may_have_deleted_any_tenant_but_its_own() {
    let without_names = |folder| FolderSummary { has_forgotten: true, lacks_deleted_names: true, ..folder };
    assert_eq!(newest_in(vec![without_names(west(Open))]), "west");
    assert_eq!(newest_in(vec![west(Open), without_names(folder("east", &[], [0, 20]))]), "west");

    let evidence = of_folders(vec![west(Open), without_names(rebuilt(&[]))]);
    let Newest::Expired { last_known, in_folder } = evidence.lives()[0].newest() else { panic!("acme returns") };
    assert!(matches!(evidence.refusal_of_expired(last_known, in_folder), LifeError::MayBeDeleted { .. }));
}

#[test]
fn has_gone_on_through() {
    assert_eq!(newest_in(vec![west(Open), with_forwarded_name(rebuilt(&["west"]))]), "expired in rebuilt");
    assert_eq!(newest_in(vec![west(Open), with_forwarded_name(rebuilt(&[]))]), "west");
    assert_eq!(newest_in(vec![west(Open), rebuilt(&["gone", "west"])]), "expired in rebuilt");
    assert_eq!(newest_in(vec![west(Moved), rebuilt(&["gone", "west"])]), "west");
}

#[test]
fn keeps_nothing_since() {
    assert_eq!(newest_in(vec![west(Open), with_deleted_name(folder("rebuilt", &["west"], [9, 20]))]), "west");

    let later = with_deleted_name(folder("rebuilt", &["west"], [10, 20]));
    assert_eq!(newest_in(vec![west(Open), later]), "expired in rebuilt");
}

#[test]
fn unserved() {
    let shredded = Stay { is_shredded: true, ..stay(Open, [0, 10], 5) };
    for (folders, in_east, is_unserved) in [
        (vec![west(Open)], vec![], true),
        (vec![west(Open)], vec![acme()], false),
        (vec![west(Open)], vec![arriving_acme()], false),
        (vec![west(Deleted)], vec![], false),
        (vec![folder_with("west", shredded)], vec![], false),
        (vec![west(Open), with_deleted_name(rebuilt(&["west"]))], vec![], false),
    ] {
        let evidence = Evidence { cells: vec![cell("east", in_east)], folders };
        assert_eq!(evidence.lives()[0].unserved().is_some(), is_unserved, "{evidence:?}");
    }
}

#[test]
fn unproxied_cell() {
    for (in_west, as_of_hour, unproxied) in [(vec![], 12, Some("west")), (vec![acme()], 12, None), (vec![], 11, None)] {
        let folders = vec![with_forwarded_name(west(Moved)), folder_with("east", stay(Deleted, [10, 12], 9))];
        let evidence = Evidence { cells: vec![cell("west", in_west)], folders };
        let served = KnownState { cell: None, folder: "east".to_string(), stay: restored(Open, [13, 14], as_of_hour) };
        assert_eq!(evidence.lives()[0].unproxied_cell(&served), unproxied);
    }
}

#[test]
fn guards() {
    let deleted = Stay { profile: Profile::default().encode(), ..stay(Deleted, [0, 10], 9) };
    let guards = of_folders(vec![folder_with("west", deleted)]).lives()[0].guards();
    assert!(guards.has_ended && guards.knows_end && !guards.lacks_end);
    assert_eq!(guards.revision, 9);

    let mut expired = of_folders(vec![west(Open), with_deleted_name(rebuilt(&["west"]))]);
    let guards = expired.lives()[0].guards();
    assert!(guards.has_ended && !guards.knows_end && guards.lacks_end);

    expired.cells.push(cell("east", vec![acme()]));
    let guards = expired.lives()[0].guards();
    assert!(!guards.has_ended && !guards.lacks_end, "a cell serves it");
}

#[test]
fn all_revocations() {
    let in_west = Stay { profile: revoking(&[1]).encode(), ..stay(Open, [0, 10], 5) };
    let in_east = api::Tenant { revoked_serials: vec!["02".to_string()], ..acme() };
    let evidence = Evidence { cells: vec![cell("east", vec![in_east])], folders: vec![folder_with("west", in_west)] };

    let revocations = evidence.lives()[0].guards().revocations;
    assert_eq!([1, 2, 3].map(|serial| revocations.is_revoked(&[serial], 0)), [true, true, false]);
}
