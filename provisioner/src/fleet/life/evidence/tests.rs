//! Each test has the name of a rule, and begins with the case in that rule's comment.

use super::*;
use crate::fleet::life::cases::{HOUR, acme, cell, folder, folder_with, stay};

fn of_folders(folders: &[&FolderSummary]) -> Evidence {
    Evidence { cells: Vec::new(), folders: folders.iter().copied().cloned().collect() }
}

fn unreadable(folder: FolderSummary) -> FolderSummary {
    FolderSummary { unreadable: "another key".to_string(), ..folder }
}

#[test]
fn owner() {
    let folders = vec![folder("rebuilt", &["west"], [11, 12])];
    let evidence = Evidence { cells: vec![cell("rebuilt", Vec::new())], folders };
    assert_eq!(evidence.owner("west").unwrap().name, "rebuilt");
    assert_eq!(evidence.owner("rebuilt").unwrap().name, "rebuilt");
    assert!(evidence.owner("east").is_none());
}

#[test]
fn compare_with_known_copy() {
    let cells = ["west", "east", "north"].map(|name| cell(name, Vec::new())).into();
    let mut evidence = Evidence { cells, folders: Vec::new() };
    for (reader, copy, kept_until_hour, readers) in [
        ("east", folder("west", &[], [0, 10]), 10, "east"),
        ("north", folder("west", &[], [0, 11]), 11, "north"),
        ("east", unreadable(folder("west", &[], [0, 12])), 11, "north"),
        ("east", folder("west", &[], [0, 11]), 11, "east north"),
        ("west", folder("west", &[], [0, 9]), 9, "west"),
        ("north", folder("west", &[], [0, 13]), 9, "west"),
    ] {
        evidence.add_copy(copy, Some(reader));

        let have_read = evidence.cells.iter().filter(|cell| cell.has_read("west"));
        let names: Vec<&str> = have_read.map(|cell| cell.name.as_str()).collect();
        assert_eq!(names.join(" "), readers);
        assert_eq!(evidence.folder("west").unwrap().until_seconds, kept_until_hour * HOUR);
    }
}

#[test]
fn is_former() {
    let west = folder("west", &[], [0, 10]);
    assert!(of_folders(&[&folder("rebuilt", &["west"], [11, 12])]).is_former(&west));
    assert!(!of_folders(&[&folder("rehearsal", &["west"], [8, 9])]).is_former(&west));
    assert!(!of_folders(&[&folder("east", &[], [11, 12])]).is_former(&west));
}

#[test]
fn succeeds() {
    let third = folder("third", &["second", "west"], [20, 21]);
    let evidence = of_folders(&[&folder("second", &["west"], [10, 20]), &third]);
    assert!(evidence.succeeds(&third, "west", 10 * HOUR));
    assert!(!evidence.succeeds(&third, "west", 11 * HOUR));
    assert!(!evidence.succeeds(&third, "east", 10 * HOUR));
}

#[test]
fn has_gap() {
    let second = folder("second", &["west"], [10, 20]);
    let third = folder("third", &["second", "west"], [20, 21]);
    assert!(of_folders(&[]).has_gap(&third, "west"));
    assert!(!of_folders(&[]).has_gap(&third, "second"));
    assert!(!of_folders(&[&second]).has_gap(&third, "west"));
    assert!(of_folders(&[&unreadable(second)]).has_gap(&third, "west"));
}

#[test]
fn is_name_in_format_1() {
    let third = folder("third-2a", &["third", "second-1f", "second", "west"], [20, 21]);
    assert!(!of_folders(&[&folder("second-1f", &["west"], [10, 20])]).has_gap(&third, "west"));
    assert!(of_folders(&[&folder("second", &["west"], [10, 20])]).has_gap(&third, "west"));
}

#[test]
fn behind() {
    let deleting = api::Tenant { state: api::State::Deleting.into(), ..acme() };
    for (tenants, end, is_behind) in [
        (vec![], StayEnd::Open, true),
        (vec![], StayEnd::Deleted, false),
        (vec![deleting], StayEnd::Deleted, true),
        (vec![acme()], StayEnd::Open, false),
    ] {
        let folders = vec![folder_with("west", stay(end, [0, 10], 5))];
        let evidence = Evidence { cells: vec![cell("west", tenants)], folders };
        assert_eq!(evidence.behind().is_some(), is_behind, "{evidence:?}");
    }
}

#[test]
fn is_recent() {
    let west = folder("west", &[], [0, 10]);
    assert!(super::is_recent(&west, 10 * HOUR + 42));
    assert!(!super::is_recent(&west, 10 * HOUR + 43));
}
