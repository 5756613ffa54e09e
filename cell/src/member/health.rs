//! Which members are up, as this member found them last, and what that means for the cell.

use std::sync::Arc;

use tenure_storage::Member;
use tokio::time::Instant;

/// A member and its state, as this member found it.
#[derive(Clone, Debug)]
pub struct MemberHealth {
    pub member: Member,
    pub state: MemberState,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberState {
    Up {
        /// Committed log entries that the member has yet to apply. `None`: it runs an earlier
        /// release, which does not report them.
        entries_behind: Option<u64>,
    },
    Down {
        /// For operators. Tenants are told which members are down, not why.
        reason: String,
    },
}

/// Beginning of the reason of a member that runs and can be reached, but makes no progress.
const STALLED: &str = "answers, but ";

impl MemberState {
    pub(crate) fn stalled(stall: &str) -> Self {
        MemberState::Down { reason: format!("{STALLED}{stall}") }
    }
}

impl MemberHealth {
    fn is_up(&self) -> bool {
        matches!(self.state, MemberState::Up { .. })
    }

    /// Returns the name to show. A member that never started has none yet, so its first peer URL
    /// stands in.
    fn name(&self) -> &str {
        match self.member.name.as_str() {
            "" => self.member.peer_urls.first().map_or("a member without peer URLs", String::as_str),
            name => name,
        }
    }
}

/// The newest result and the time at which it was complete. Locked while the members are asked.
#[derive(Default)]
pub(crate) struct LastHealth(pub(crate) tokio::sync::Mutex<Option<(Instant, CellHealth)>>);

/// Internal. Whether enough voters answer for a write. A member that has stalled counts, because it
/// still has its data and its vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Majority {
    Answers,
    Lost {
        answering: usize,
        voters: usize,
    },
    /// The list of members is empty until a leader has recorded it, or has sent it here.
    NotBegun,
}

impl Majority {
    /// `answers` has an item for each voter.
    pub(crate) fn of(answers: impl Iterator<Item = bool>) -> Self {
        let answers: Vec<bool> = answers.collect();
        let voters = answers.len();
        let answering = answers.iter().filter(|answers| **answers).count();

        if voters == 0 {
            Majority::NotBegun
        } else if answering <= voters / 2 {
            Majority::Lost { answering, voters }
        } else {
            Majority::Answers
        }
    }

    /// Returns a text for people, unless a majority answers.
    pub fn problem(self) -> Option<String> {
        match self {
            Majority::Answers => None,
            Majority::Lost { answering, voters } => Some(format!("majority lost: {answering} of {voters} answer")),
            Majority::NotBegun => Some(
                "the cell has not begun: a majority of --initial-cluster has yet to start. If this member was added \
                 to a cell, it has no data yet: ask another member"
                    .to_string(),
            ),
        }
    }
}

/// Internal. What this member has found by asking all members.
#[derive(Clone, Debug)]
pub struct CellHealth {
    pub members: Arc<[MemberHealth]>,
    pub majority: Majority,
    /// What the members that answer say of themselves.
    pub notes: Vec<MemberNotes>,
}

/// Internal. What one member says of itself.
#[derive(Clone, Debug)]
pub struct MemberNotes {
    pub id: u64,
    /// The kind and the text of each problem. A newer member may have other kinds than this one.
    pub problems: Vec<(String, String)>,
    /// While it fetches a copy of the state: the bytes that it has, and those of the whole.
    pub copied_bytes: Option<(u64, u64)>,
    pub copy_seconds_left: Option<u64>,
}

impl CellHealth {
    /// Returns the problems as texts for `Status`: first a lost majority, then each member that is
    /// down.
    pub fn problems(&self) -> Vec<String> {
        let down = self.members.iter().filter(|of| !of.is_up()).map(|of| format!("{} is down", of.name()));
        self.majority.problem().into_iter().chain(down).collect()
    }

    /// Fallback for callers of the two released functions below. Their [`MemberState`] shows only
    /// in its reason that a member has stalled.
    fn of_released(members: &[MemberHealth]) -> Self {
        let answers = |of: &MemberHealth| match &of.state {
            MemberState::Up { .. } => true,
            MemberState::Down { reason } => reason.starts_with(STALLED),
        };
        let voters = members.iter().filter(|of| !of.member.is_learner);
        CellHealth { members: members.into(), majority: Majority::of(voters.map(answers)), notes: Vec::new() }
    }
}

/// Returns the problems of the members as texts for `Status`: first a lost majority, then each
/// member that is down.
pub fn problems(health: &[MemberHealth]) -> Vec<String> {
    CellHealth::of_released(health).problems()
}

/// Returns a text if too few voters answer for any write.
pub fn majority_lost(health: &[MemberHealth]) -> Option<String> {
    CellHealth::of_released(health).majority.problem()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(name: &str, is_learner: bool, is_up: bool) -> MemberHealth {
        let member = Member {
            name: name.to_string(),
            peer_urls: vec!["http://10.0.0.4:2380".to_string()],
            is_learner,
            ..Member::default()
        };
        let state = match is_up {
            true => MemberState::Up { entries_behind: None },
            false => MemberState::Down { reason: "does not answer".to_string() },
        };
        MemberHealth { member, state }
    }

    #[test]
    fn a_majority_is_one_of_voters() {
        let (m1, m2) = (of("m1", false, true), of("m2", false, false));
        let learner = |is_up| of("m3", true, is_up);
        assert_eq!(majority_lost(&[m1.clone(), learner(false)]), None);
        assert_eq!(majority_lost(&[m1.clone(), m1.clone(), m2.clone()]), None);
        assert_eq!(majority_lost(&[m1, m2, learner(true)]).as_deref(), Some("majority lost: 1 of 2 answer"));
        assert!(majority_lost(&[]).is_some_and(|lost| lost.contains("has not begun")));
    }

    // The advice for a lost majority is to force a new cell, which loses writes.
    #[test]
    fn members_that_have_stalled_are_down_but_not_lost() {
        let stalled =
            |name| MemberHealth { state: MemberState::stalled("cannot apply its log"), ..of(name, false, true) };
        assert_eq!(problems(&[of("m1", false, true), stalled("m2"), stalled("m3")]), ["m2 is down", "m3 is down"]);
    }

    #[test]
    fn whoever_is_down_is_named_learners_too() {
        let (m1, m2, learner) = (of("m1", false, true), of("m2", false, true), of("m3", true, false));
        assert_eq!(problems(&[m1.clone(), m2.clone()]), Vec::<String>::new());
        assert_eq!(problems(&[m1.clone(), m2, learner]), ["m3 is down"]);
        let never_started = of("", false, false);
        assert_eq!(problems(&[m1, never_started]), ["majority lost: 1 of 2 answer", "http://10.0.0.4:2380 is down"]);
    }
}
