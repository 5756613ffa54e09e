//! Each test has the name of a rule, and begins with the case in that rule's comment.

use tenure_archive::summary::Stay;
use tenure_storage::OtherCell;
use tonic::Status;

use super::*;
use crate::fleet::life::CellEvidence;

const AT_NINE: Until = Until::Seconds(9 * 60 * 60);
const TEN: i64 = 10 * 60 * 60;

/// Returns what a backup says of an acme. The time of its creation tells which one it is.
fn facts(created_at_ms: i64) -> PastFacts {
    let mut facts = PastFacts::default();
    facts.newest.created_at_ms = created_at_ms;
    facts
}

fn acme(created_at_ms: i64, revision: i64) -> api::Tenant {
    let usage = Some(api::Usage { revision, ..Default::default() });
    api::Tenant { name: "acme".to_string(), created_at_ms, usage, ..Default::default() }
}

fn wanted(until: Until, present: Option<&api::Tenant>) -> WantedPast<'_> {
    WantedPast { name: "acme", until, present }
}

#[test]
fn fit_of() {
    let present = acme(2, 9);
    assert_eq!(wanted(AT_NINE, Some(&present)).fit_of(&facts(1)), Fit::Possible);
    assert_eq!(wanted(Until::Revision(5), Some(&present)).fit_of(&facts(1)), Fit::FormerTenant);
    assert_eq!(wanted(Until::Revision(5), Some(&present)).fit_of(&facts(2)), Fit::Certain);
    assert_eq!(wanted(Until::Revision(5), None).fit_of(&facts(2)), Fit::Possible);

    let endpoints = vec!["https://east:2379".to_string()];
    let record = api::Tenant { is_elsewhere: true, served_by: endpoints.clone(), ..acme(2, 9) };
    let to = OtherCell { endpoints, trusted_ca: String::new(), certificate: String::new(), key: String::new() };
    let mut moved = facts(2);
    moved.newest.transit = Some(Transit::Moved { to });
    assert_eq!(wanted(AT_NINE, Some(&record)).fit_of(&moved), Fit::Possible);
    assert_eq!(wanted(AT_NINE, Some(&present)).fit_of(&moved), Fit::Certain);
}

#[test]
fn needs_every_cell() {
    assert!(wanted(Until::Revision(5), None).needs_every_cell());
    assert!(!wanted(Until::Revision(5), Some(&acme(1, 9))).needs_every_cell());
    assert!(!wanted(AT_NINE, None).needs_every_cell());
}

#[test]
fn required_tenant() {
    let empty = acme(2, 1);
    let with_data = acme(2, 9);
    assert_eq!(wanted(AT_NINE, Some(&empty)).required_tenant(false), None);
    assert_eq!(wanted(AT_NINE, Some(&with_data)).required_tenant(false), Some(&with_data));
    assert_eq!(wanted(AT_NINE, Some(&with_data)).required_tenant(true), None, "the store is named");

    assert_eq!(wanted(Until::Revision(5), Some(&empty)).required_tenant(false), Some(&empty));
    let default = WantedPast { name: "default", ..wanted(AT_NINE, Some(&empty)) };
    assert_eq!(default.required_tenant(false), Some(&empty));
}

#[test]
fn are_rivals() {
    let [west, east] = ["west", "east"].map(|source| PastFacts { source: source.to_string(), ..facts(1) });
    assert!(wanted(AT_NINE, None).are_rivals(&west, &east));
    assert!(!wanted(AT_NINE, None).are_rivals(&west, &west));
    assert!(!wanted(Until::Revision(5), None).are_rivals(&west, &east));
    assert!(wanted(Until::Revision(5), None).are_rivals(&facts(1), &facts(2)));
}

#[test]
fn ends_the_search() {
    assert!(super::ends_the_search(&TransferError::Backup(Status::unavailable("away"))));
    assert!(super::ends_the_search(&TransferError::InSeveralBackups(Vec::new())));
    assert!(!super::ends_the_search(&TransferError::Backup(Status::not_found("no such tenant"))));
}

#[test]
fn folders_with() {
    fn names(evidence: &Evidence, uid: Option<&str>, until: Until) -> Vec<String> {
        super::folders_with(evidence, uid, until).iter().map(|folder| folder.name.clone()).collect()
    }
    let folder = |name: &str, until_seconds| FolderSummary { name: name.into(), until_seconds, ..Default::default() };
    let stay = Stay { name: "acme".to_string(), uid: "1".to_string(), until_seconds: TEN, ..Stay::default() };
    let west = FolderSummary { stays: vec![stay], ..folder("west", TEN) };
    let rebuilt = FolderSummary { former_folders: vec!["west".to_string()], ..folder("rebuilt", 2 * TEN) };

    let mut evidence = Evidence { cells: Vec::new(), folders: vec![west, rebuilt] };
    assert_eq!(names(&evidence, None, Until::Newest), ["west"]);
    assert_eq!(names(&evidence, None, AT_NINE), ["rebuilt"]);
    assert!(names(&evidence, Some("2"), AT_NINE).is_empty());

    // A folder that cannot be read may have anything.
    evidence.folders.push(FolderSummary { unreadable: "another key".to_string(), ..folder("sealed", 0) });
    assert_eq!(names(&evidence, None, Until::Newest), ["west", "sealed"]);

    // A running cell has searched its own past already.
    evidence.cells.push(CellEvidence { folder: Some("rebuilt".to_string()), ..CellEvidence::default() });
    assert_eq!(names(&evidence, None, AT_NINE), ["sealed"]);
}

#[test]
fn reaches_end_of() {
    let uid = facts(1).newest.lineage("acme").uid_text();
    let stay = Stay { name: "acme".to_string(), uid, until_seconds: TEN, ..Stay::default() };
    let state = KnownState { cell: None, folder: "west".to_string(), stay };

    let mut found = PastFacts { seconds: TEN, ..facts(1) };
    assert!(super::reaches_end_of(&found, &state));
    assert!(!super::reaches_end_of(&PastFacts { seconds: TEN - 1, ..facts(1) }, &state));
    assert!(!super::reaches_end_of(&PastFacts { seconds: TEN, ..facts(2) }, &state));
    found.newest.transit = Some(Transit::Awaited { until_then: None });
    assert!(!super::reaches_end_of(&found, &state));
}
