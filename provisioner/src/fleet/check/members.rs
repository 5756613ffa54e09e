//! The findings for what the members that are up say of themselves.
//!
//! The members' disks fill together, so one finding has all members with a problem.

use std::collections::BTreeMap;

use tenure_admin_api::v1::GetCellResponse;

use super::finding::Diagnosis;
use super::operated::CellChange;
use super::patience::is_down;
use crate::fleet::member_problems::{Meaning, MemberProblems};

const BY_SIZE: &str = "top --once --sort stored";

/// `command` completes a command of `tenurectl` for this cell.
pub(super) fn findings(
    status: &GetCellResponse,
    problems: &MemberProblems,
    command: impl Fn(&str) -> String,
) -> Vec<Diagnosis> {
    // A member that is down has a finding already.
    let is_up = |id| status.members.iter().any(|member| member.id == id && !is_down(member));

    let mut by_meaning = BTreeMap::<_, Vec<String>>::new();
    for (member, problem) in problems.all().filter(|(member, _)| is_up(member.id)) {
        by_meaning.entry(Meaning::of(problem)).or_default().push(format!("member {:?} {}", member.name, problem.text));
    }
    by_meaning
        .into_iter()
        .filter_map(|(meaning, texts)| finding(status, meaning, &texts.join("; "), &command))
        .collect()
}

fn finding(
    status: &GetCellResponse,
    meaning: Meaning,
    what: &str,
    command: impl Fn(&str) -> String,
) -> Option<Diagnosis> {
    let make_room = || {
        let enlarge = CellChange::EnlargeDisks.advice(status);
        format!("{what}. Move or delete a tenant, or {enlarge}, as in disk-full.md")
    };

    match meaning {
        Meaning::RefusesWrites => Some(Diagnosis::problem("disk", make_room(), command(BY_SIZE))),
        Meaning::NearlyFull => Some(Diagnosis::note("disk", make_room(), command(BY_SIZE))),
        Meaning::Unknown => Some(Diagnosis::problem("member", what.to_string(), command("cell status"))),
        Meaning::Passing | Meaning::Stalled => None,
    }
}

#[cfg(test)]
mod tests {
    use tenure_admin_api::v1::get_cell_response::{Health, Member};

    use super::*;

    /// The third member is down.
    fn found(kinds: [&str; 3]) -> Vec<(&'static str, bool)> {
        let member =
            |id| Member { id, health: Some(Health { is_up: id < 3, ..Health::default() }), ..Member::default() };
        let status = GetCellResponse { members: (1..=3).map(member).collect(), ..GetCellResponse::default() };

        let all = findings(&status, &MemberProblems::of_kinds(&kinds), str::to_string);
        all.iter().map(|found| (found.finding.kind, found.finding.is_problem)).collect()
    }

    #[test]
    fn full_disks_are_one_problem_and_an_unknown_kind_is_never_green() {
        assert_eq!(found(["disk_full", "other_disks_full", "disk_full"]), [("disk", true)]);
        assert_eq!(found(["disk_nearly_full", "no_leader", "disk_full stalled"]), [("disk", false)]);
        assert_eq!(found(["on_fire", "", ""]), [("member", true)]);
    }
}
