//! Single decisions, each from a row of evidence.

use std::collections::BTreeSet;

use tenure_admin_api::v1 as api;
use tenure_archive::PastFacts;
use tenure_archive::summary::{FolderSummary, Stay, StayEnd};
use tenure_provisioner::fleet::life::{
    CellEvidence, CellWish, Evidence, Newest, RestoreStep, UndeleteWish, plan_cell, plan_shred, plan_take_over,
    plan_undelete,
};
use tenure_provisioner::transfer::restore::plan::{RestoreFacts, plan_restore};
use tenure_storage::{Profile, TenantPhase};

use crate::world::DAY;

fn uid() -> String {
    Profile::default().lineage("acme").uid_text()
}

/// Returns a stay on the first timeline.
fn stay(end: StayEnd, seconds: [i64; 2], revision: i64) -> Stay {
    let [since_seconds, until_seconds] = seconds;
    let name = "acme".to_string();
    Stay { name, uid: uid(), end: end.into(), since_seconds, until_seconds, revision, timeline: 1, ..Stay::default() }
}

/// Returns a stay that was restored from the first timeline, as of this second.
fn restored(end: StayEnd, seconds: [i64; 2], restored_seconds: i64) -> Stay {
    Stay { timeline: 2, parent: 1, fork_revision: 5, restored_seconds, ..stay(end, seconds, 1_000_000_005) }
}

fn folder(name: &str, former: &[&str], stay: Stay) -> FolderSummary {
    let former_folders = former.iter().map(ToString::to_string).collect();
    let until_seconds = stay.until_seconds;
    FolderSummary { name: name.to_string(), former_folders, until_seconds, stays: vec![stay], ..Default::default() }
}

fn cell(name: &str, tenants: &[&api::Tenant]) -> CellEvidence {
    let tenants = tenants.iter().copied().cloned().collect();
    CellEvidence { name: name.to_string(), folder: Some(name.to_string()), tenants, ..CellEvidence::default() }
}

fn tenant(uid: String, revision: i64) -> api::Tenant {
    let lineage = Some(api::Lineage { uid, timeline: "1".to_string(), ..Default::default() });
    let usage = Some(api::Usage { revision, ..Default::default() });
    api::Tenant { name: "acme".to_string(), lineage, usage, ..Default::default() }
}

#[test]
fn two_stays_are_ordered_or_in_doubt() {
    use StayEnd::{Awaited, Deleted, Moved, Open};
    for (case, in_a, in_b, wanted) in [
        ("a move that a's backup lacks", stay(Open, [0, 100], 5), stay(Open, [900, 950], 7), "b"),
        ("the same for a tenant that rests", stay(Open, [0, 100], 5), stay(Deleted, [900, 950], 5), "b"),
        ("a move into a cell whose clock is behind", stay(Moved, [0, 900], 5), stay(Open, [100, 200], 7), "b"),
        ("a decided move", stay(Moved, [0, 100], 5), stay(Awaited, [100, 100], 5), "b"),
        ("an abandoned move", stay(Open, [0, 100], 9), stay(Awaited, [50, 900], 5), "a"),
        ("a restore", stay(Open, [0, 100], 5), restored(Deleted, [200, 300], 100), "b"),
        ("a restore that passed a over", stay(Open, [150, 180], 9), restored(Open, [200, 300], 100), "doubt"),
        ("a cell that was cut off", stay(Open, [0, 900], 9), restored(Open, [200, 950], 100), "doubt"),
        ("an old rehearsal", stay(Open, [0, 9 * DAY], 9), restored(Open, [200, 900], 100), "a"),
        ("a cell that outlives the deletion", stay(Open, [0, 9 * DAY], 9), restored(Deleted, [200, 900], 100), "doubt"),
        ("a long split", stay(Open, [0, 9 * DAY], 9), restored(Open, [200, 7 * DAY], 100), "doubt"),
    ] {
        let evidence = Evidence { cells: Vec::new(), folders: vec![folder("a", &[], in_a), folder("b", &[], in_b)] };
        let found = match evidence.lives()[0].newest() {
            Newest::Certain(state) => state.folder,
            Newest::InDoubt(_) => "doubt".to_string(),
            other @ (Newest::Expired { .. } | Newest::Unknown) => format!("{other:?}"),
        };
        assert_eq!(found, wanted, "{case}");
    }
}

#[test]
fn a_restore_goes_where_the_evidence_says() {
    let (same, other, empty) = (tenant(uid(), 9), tenant("other".into(), 9), tenant("other".into(), 1));
    let lost = || folder("lost", &[], stay(StayEnd::Open, [0, 100], 5));
    let deleted_in_b = || folder("b", &[], restored(StayEnd::Deleted, [200, 300], 100));
    let rebuilt = || folder("rebuilt", &["lost"], restored(StayEnd::Open, [200, 300], 100));
    for (present, in_store, in_c, folders, wanted) in [
        (Some(&same), None, None, vec![], "Present Data { raises: false } false"),
        (Some(&other), None, None, vec![], "belonged to another tenant"),
        (Some(&empty), Some("lost"), None, vec![lost()], "Present Whole { raises: true, replaces_data: false } false"),
        (None, Some("lost"), None, vec![lost()], "Anywhere Whole { raises: true, replaces_data: false } false"),
        (None, None, None, vec![deleted_in_b()], "LastCell(\"b\") Whole { raises: true, replaces_data: false } true"),
        (
            None,
            Some("lost"),
            None,
            vec![lost(), deleted_in_b()],
            "Anywhere Whole { raises: true, replaces_data: false } true",
        ),
        (None, Some("lost"), None, vec![lost(), rebuilt()], "went on in the folder rebuilt"),
        (None, Some("lost"), Some(&same), vec![lost()], "is in cell \"c\" already"),
    ] {
        let cells = vec![cell("a", present.as_slice()), cell("b", &[]), cell("c", in_c.as_slice())];
        let planned = plan_restore(&RestoreFacts {
            name: "acme",
            past: &PastFacts::default(),
            folder_in_store: in_store,
            cells: &["a".to_string(), "b".to_string()],
            present,
            evidence: &Evidence { cells, folders },
            keeps_revisions: false,
            replaces_other: false,
        });
        let said = planned.map_or_else(
            |refusal| refusal.to_string(),
            |plan| format!("{:?} {:?} {}", plan.place, plan.comeback, plan.guards.has_ended),
        );
        assert!(said.contains(wanted), "want {wanted}, got {said}");
    }
}

#[test]
fn a_cell_that_was_lost_during_its_restore_gives_its_later_states() {
    let mut first = folder("first", &[], stay(StayEnd::Open, [0, 100], 5));
    first.stays.push(Stay { name: "globex".into(), uid: "g".into(), ..stay(StayEnd::Open, [0, 100], 5) });
    let second = folder("second", &["first"], restored(StayEnd::Open, [200, 300], 100));
    let evidence = Evidence { cells: vec![cell("third", &[])], folders: vec![first, second] };
    let names = BTreeSet::from(["acme", "globex"].map(String::from));
    let plan = plan_cell(&evidence, &evidence.cells[0], &evidence.folders[0], &names, CellWish::default()).unwrap();
    assert!(plan.tenants.iter().all(|(_, _, step)| matches!(step, RestoreStep::Restore(_))));
    let sources: Vec<_> = plan.tenants.iter().flat_map(|(_, state, _)| state).map(|state| &state.folder).collect();
    assert_eq!(sources, ["second", "first"]);
    assert_eq!(plan.folders(), ["first", "second"]);
}

#[test]
fn an_undelete_asks_which_tenant_is_meant() {
    let later = |revision| Stay { id: 2, uid: "later".into(), ..stay(StayEnd::Deleted, [200, 300], revision) };
    let evidence = |first_revision, later_revision| {
        let mut own = folder("a", &[], stay(StayEnd::Deleted, [0, 100], first_revision));
        own.stays.push(later(later_revision));
        Evidence { cells: vec![cell("a", &[])], folders: vec![own] }
    };
    let refusal = plan_undelete(&evidence(5, 1), "acme", &UndeleteWish::default()).unwrap_err();
    assert_eq!(refusal.candidates().len(), 2, "{refusal}");
    let first = plan_undelete(&evidence(5, 1), "acme", &UndeleteWish { uid: Some(uid()), folder: None }).unwrap();
    assert_eq!((first.state.stay.revision, first.name_reused_ms), (5, Some(100_000)));
    let last = plan_undelete(&evidence(1, 5), "acme", &UndeleteWish::default()).unwrap();
    assert_eq!((last.state.stay.uid.as_str(), last.name_reused_ms), ("later", None));
}

#[test]
fn an_end_that_no_folder_has_any_more_still_counts() {
    let acme = || vec!["acme".to_string()];
    let later = |former: &[&str]| FolderSummary {
        oldest_seconds: 9 * DAY,
        has_forgotten: true,
        stays: Vec::new(),
        ..folder("later", former, stay(StayEnd::Open, [0, 16 * DAY], 1))
    };
    for (case, later, is_expired) in [
        ("never restored", later(&["lost"]), false),
        ("deleted", FolderSummary { deleted_names: acme(), ..later(&["lost"]) }, true),
        ("moved on", FolderSummary { once_forwarded: acme(), ..later(&["lost"]) }, true),
        ("the folder between is gone", later(&["between", "lost"]), true),
        ("its earlier cell has dropped the record", FolderSummary { once_forwarded: acme(), ..later(&[]) }, false),
    ] {
        let lost = folder("lost", &[], stay(StayEnd::Open, [0, 100], 5));
        let evidence = Evidence { cells: Vec::new(), folders: vec![lost, later] };
        assert_eq!(plan_undelete(&evidence, "acme", &UndeleteWish::default()).is_err(), is_expired, "{case}");
        assert_eq!(evidence.lives()[0].unserved().is_none(), is_expired, "{case}");
        assert!(plan_shred(&evidence, "acme", None).is_err(), "{case}");
    }
}

#[test]
fn a_copy_does_not_lift_a_later_suspension() {
    let copy = api::Tenant { is_elsewhere: true, is_awaited: true, ..tenant(uid(), 5) };
    for (phase, is_served) in [(TenantPhase::Active, true), (TenantPhase::Suspended, false)] {
        let mut profile = Profile::default();
        profile.phase = phase;
        let lost = folder("a", &[], Stay { profile: profile.encode(), ..stay(StayEnd::Open, [0, 100], 5) });
        let evidence = Evidence { cells: vec![cell("b", &[&copy])], folders: vec![lost] };
        assert_eq!(plan_take_over(&evidence, "acme", "b").is_ok_and(|life| life.is_some()), is_served);
    }
}

#[test]
fn a_serving_cell_keeps_its_own_tenant_of_the_same_name() {
    let (namesake, other) =
        (tenant("other".into(), 1), api::Tenant { name: "shop".into(), ..tenant("shop".into(), 9) });
    let lost = folder("lost", &[], stay(StayEnd::Open, [0, 100], 5));
    let evidence = Evidence { cells: vec![cell("b", &[&namesake, &other])], folders: vec![lost] };
    let names = BTreeSet::from(["acme".to_string()]);
    let plan = plan_cell(&evidence, &evidence.cells[0], &evidence.folders[0], &names, CellWish::default()).unwrap();
    assert!(plan.keeps_settings && matches!(plan.tenants[0].2, RestoreStep::LeaveOut(_)));
}
