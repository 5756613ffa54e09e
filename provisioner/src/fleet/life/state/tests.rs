//! Each test has the name of a rule, and begins with the case in that rule's comment.

use tenure_archive::summary::StayEnd::{Deleted, Moved, Open};

use super::*;
use crate::fleet::life::cases::{HOUR, restored, stay};

fn state(folder: &str, stay: Stay) -> KnownState {
    KnownState { cell: None, folder: folder.to_string(), stay }
}

/// Returns the cell whose stay follows the other one's.
fn later_of(west: Stay, east: Stay) -> &'static str {
    let known = [state("west", west), state("east", east)];
    let [west, east] = &known;
    match (west.follows(east, false, &known), east.follows(west, false, &known)) {
        (true, false) => "west",
        (false, true) => "east",
        (false, false) => "neither",
        (true, true) => "both",
    }
}

#[test]
fn reach_on() {
    let once = state("east", restored(Open, [10, 11], 9));
    assert_eq!(once.reach_on(1, &[]), Some(5));
    assert_eq!(once.reach_on(2, &[]), Some(1_000));

    // Only the state in between links a second restore to the first timeline.
    let twice = state("north", Stay { timeline: 3, parent: 2, fork_revision: 900, ..restored(Open, [12, 13], 11) });
    assert_eq!(twice.reach_on(1, &[]), None);
    assert_eq!(twice.reach_on(1, &[once]), Some(5));
}

#[test]
fn includes() {
    let east = state("east", restored(Open, [10, 11], 9));
    assert!(east.includes(&state("west", stay(Open, [0, 9], 5)), &[]));
    assert!(!east.includes(&state("west", stay(Open, [0, 10], 6)), &[]));
}

#[test]
fn descends_from() {
    let west = state("west", stay(Open, [0, 10], 6));
    let east = state("east", restored(Open, [10, 11], 9));
    assert!(east.descends_from(&west, &[]));
    assert!(!west.descends_from(&east, &[]));
    assert!(!west.descends_from(&west, &[]));
}

#[test]
fn is_in_same_cell() {
    let [first, second, other] = ["west", "west-1f", "east"].map(|folder| state(folder, stay(Open, [0, 10], 5)));
    assert!(first.is_in_same_cell(&second));
    assert!(second.is_in_same_cell(&first));
    assert!(!first.is_in_same_cell(&other));
}

#[test]
fn is_later_in_cell() {
    let replaced = state("west", Stay { id: 7, ..stay(Deleted, [0, 12], 9) });
    let present = state("west", Stay { id: 8, ..restored(Open, [10, 11], 9) });
    assert!(present.follows(&replaced, false, &[]));
    assert!(!replaced.follows(&present, false, &[]));

    let in_format_2 = state("west-1f", present.stay.clone());
    assert!(in_format_2.follows(&present, false, &[]));
    assert!(!present.follows(&in_format_2, false, &[]));
}

#[test]
fn outlasts() {
    assert_eq!(later_of(stay(Open, [0, 36], 9), restored(Open, [10, 11], 9)), "west");
    assert_eq!(later_of(stay(Open, [0, 35], 9), restored(Open, [10, 11], 9)), "neither", "only a day alone");
    assert_eq!(later_of(stay(Open, [0, 100], 9), restored(Open, [10, 60], 9)), "neither", "longer together");
    assert_eq!(later_of(stay(Open, [0, 100], 9), restored(Deleted, [10, 11], 9)), "neither", "a deletion");
}

#[test]
fn began_before_end_of() {
    assert_eq!(later_of(stay(Open, [0, 11], 9), restored(Open, [10, 12], 9)), "neither");

    let within_the_clocks_error = Stay { until_seconds: 10 * HOUR + OVERLAP_SECONDS, ..stay(Open, [0, 10], 9) };
    assert_eq!(later_of(within_the_clocks_error, restored(Open, [10, 12], 9)), "east");
}

#[test]
fn is_further_than() {
    assert_eq!(later_of(stay(Moved, [0, 10], 5), stay(Open, [10, 11], 7)), "east");
    for end in [Open, Deleted, Moved] {
        assert_eq!(later_of(stay(Moved, [0, 10], 5), stay(end, [10, 11], 5)), "east", "{end:?}");
    }

    // West got the tenant after east's folder had ended, so west's move has led elsewhere.
    assert_eq!(later_of(stay(Moved, [12, 13], 5), stay(Open, [10, 11], 5)), "neither");
}

#[test]
fn ends_after() {
    assert_eq!(later_of(stay(Deleted, [0, 10], 9), restored(Open, [11, 12], 9)), "east");
    assert_eq!(later_of(stay(Deleted, [0, 13], 9), restored(Open, [11, 12], 9)), "neither");

    let within_the_clocks_error = Stay { until_seconds: 10 * HOUR - 1, ..restored(Deleted, [9, 10], 9) };
    assert_eq!(later_of(stay(Deleted, [0, 10], 9), within_the_clocks_error), "east");
}

#[test]
fn passes_over() {
    assert_eq!(later_of(stay(Open, [10, 11], 9), restored(Open, [12, 13], 9)), "neither");
    assert_eq!(later_of(stay(Open, [10, 11], 9), restored(Open, [12, 13], 10)), "east");

    let knows_folder = true;
    let west = state("west", stay(Open, [10, 11], 9));
    let east = state("east", restored(Open, [12, 13], 9));
    assert!(east.follows(&west, knows_folder, &[]));
}
