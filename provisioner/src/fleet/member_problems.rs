//! Internal. What the members of a cell say is wrong with them. `cell status`, `check`, the
//! placement of tenants and the operator all read this one list.

use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::admin_client::AdminClient;
use tenure_admin_api::v1::member_problems::{Copy, Problem};
use tonic::Status;
use tonic::transport::Channel;

use super::problem::is_of_older_member;

/// What a problem means for the cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Meaning {
    RefusesWrites,
    /// The member works, and will refuse writes if its disk fills further.
    NearlyFull,
    /// The member is in an election. If that lasts, the member stalls.
    Passing,
    /// The member has stalled, so it counts as down unless it only fetches a copy.
    Stalled,
    /// The member is of a newer release.
    Unknown,
}

impl Meaning {
    pub fn of(problem: &Problem) -> Self {
        match problem.kind.as_str() {
            "disk_full" | "other_disks_full" => Meaning::RefusesWrites,
            "disk_nearly_full" => Meaning::NearlyFull,
            "no_leader" => Meaning::Passing,
            "stalled" => Meaning::Stalled,
            _ => Meaning::Unknown,
        }
    }
}

/// How much room the disks of a cell have for a further tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskRoom {
    #[default]
    Enough,
    /// A disk is full, or nearly so.
    Little,
    /// Most members refuse writes, and so the others do too.
    None,
}

/// The members that answer. It is empty for a cell of 0.5.0 or before.
#[derive(Clone, Debug, Default)]
pub struct MemberProblems(pub(super) Vec<api::MemberProblems>);

impl MemberProblems {
    /// Asks one member, which asks the others.
    ///
    /// # Errors
    /// The refusal of the call.
    pub async fn ask(member: &mut AdminClient<Channel>) -> Result<Self, Status> {
        match member.get_member_problems(api::GetMemberProblemsRequest {}).await {
            Ok(answer) => Ok(MemberProblems(answer.into_inner().members)),
            Err(refusal) if is_of_older_member(&refusal) => Ok(MemberProblems::default()),
            Err(refusal) => Err(refusal),
        }
    }

    pub fn of(&self, id: u64) -> Option<&api::MemberProblems> {
        self.0.iter().find(|member| member.id == id)
    }

    /// Returns each problem with its member.
    pub fn all(&self) -> impl Iterator<Item = (&api::MemberProblems, &Problem)> {
        self.0.iter().flat_map(|member| member.problems.iter().map(move |problem| (member, problem)))
    }

    pub fn disk_room(&self) -> DiskRoom {
        let count = |meaning| self.all().filter(|(_, problem)| meaning == Meaning::of(problem)).count();
        match (count(Meaning::RefusesWrites), count(Meaning::NearlyFull)) {
            (0, 0) => DiskRoom::Enough,
            (refusing, _) if 2 * refusing > self.0.len() => DiskRoom::None,
            _ => DiskRoom::Little,
        }
    }

    /// Returns what a member that is up says of itself, in words that follow its name.
    pub fn in_words(&self, id: u64) -> Vec<String> {
        let Some(member) = self.of(id) else { return Vec::new() };

        // A member that is up stalls only for a copy, or for the lack of a majority.
        let problems = member.problems.iter().filter(|problem| Meaning::of(problem) != Meaning::Stalled);
        problems.map(|problem| problem.text.clone()).chain(member.copy.map(progress_in_words)).collect()
    }
}

fn progress_in_words(copy: Copy) -> String {
    let percent = copy.copied_bytes.saturating_mul(100) / copy.whole_bytes.max(1);
    let left = match copy.seconds_left {
        Some(seconds @ ..100) => format!(", about {seconds} s left"),
        Some(seconds) => format!(", about {} min left", seconds.div_ceil(60)),
        None => String::new(),
    };
    format!("has copied {percent} % of {} MiB{left}", copy.whole_bytes.div_ceil(1 << 20))
}

#[cfg(test)]
impl MemberProblems {
    /// Each text has the kinds of one member's problems. The members' ids count from 1.
    pub(super) fn of_kinds(members: &[&str]) -> Self {
        let problem = |kind: &str| Problem { kind: kind.to_string(), text: format!("has {kind}") };
        let member = |(id, kinds): (u64, &&str)| api::MemberProblems {
            id,
            name: format!("m{id}"),
            problems: kinds.split_whitespace().map(problem).collect(),
            copy: None,
        };
        MemberProblems((1..).zip(members).map(member).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_has_no_room_only_if_most_members_refuse_writes() {
        for (members, wanted) in [
            (&[][..], DiskRoom::Enough),
            (&["", "no_leader", ""], DiskRoom::Enough),
            (&["", "disk_nearly_full", ""], DiskRoom::Little),
            (&["disk_full", "", ""], DiskRoom::Little),
            (&["disk_full", "disk_full", ""], DiskRoom::None),
            (&["disk_full", "disk_full stalled", "other_disks_full"], DiskRoom::None),
        ] {
            assert_eq!(MemberProblems::of_kinds(members).disk_room(), wanted, "{members:?}");
        }
    }

    #[test]
    fn a_member_that_fetches_a_copy_shows_its_progress_in_place_of_its_stall() {
        let mut problems = MemberProblems::of_kinds(&["stalled"]);
        problems.0[0].copy = Some(Copy { copied_bytes: 43 << 20, whole_bytes: 100 << 20, seconds_left: Some(110) });
        assert_eq!(problems.in_words(1), ["has copied 43 % of 100 MiB, about 2 min left"]);
    }
}
