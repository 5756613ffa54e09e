//! What is wrong with this member: the one list that `/health`, the status of the cell and the
//! metrics show.
//!
//! What must hold: a text has no number that changes all the time, because the operator writes it
//! into an object.

use tenure_raft_server::Stall;

use crate::member::inner::Inner;

/// Internal. The kinds of problems, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    DiskFull,
    OtherDisksFull,
    NoLeader,
    Stalled,
    DiskNearlyFull,
}

impl ProblemKind {
    pub const ALL: [ProblemKind; 5] =
        [Self::DiskFull, Self::OtherDisksFull, Self::NoLeader, Self::Stalled, Self::DiskNearlyFull];

    /// Returns the word of metrics and of the admin API.
    pub fn name(self) -> &'static str {
        match self {
            Self::DiskFull => "disk_full",
            Self::OtherDisksFull => "other_disks_full",
            Self::NoLeader => "no_leader",
            Self::Stalled => "stalled",
            Self::DiskNearlyFull => "disk_nearly_full",
        }
    }
}

/// Internal. Something that is wrong with this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberProblem {
    #[error("refuses writes, because its disk is full")]
    DiskFull,
    #[error("refuses writes, because the disks of most other members are full")]
    OtherDisksFull,
    #[error("knows no leader")]
    NoLeader,
    #[error(transparent)]
    Stalled(Stall),
    #[error("has a disk that is nearly full")]
    DiskNearlyFull,
}

impl MemberProblem {
    pub fn kind(self) -> ProblemKind {
        match self {
            Self::DiskFull => ProblemKind::DiskFull,
            Self::OtherDisksFull => ProblemKind::OtherDisksFull,
            Self::NoLeader => ProblemKind::NoLeader,
            Self::Stalled(_) => ProblemKind::Stalled,
            Self::DiskNearlyFull => ProblemKind::DiskNearlyFull,
        }
    }
}

impl Inner {
    /// Returns this member's problems, the worst first.
    pub(crate) fn problems(&self) -> Vec<MemberProblem> {
        let mut problems = Vec::new();
        if self.disk.is_full() {
            problems.push(MemberProblem::DiskFull);
        } else if self.lacks_room() {
            problems.push(MemberProblem::OtherDisksFull);
        } else if self.disk.is_nearly_full() {
            problems.push(MemberProblem::DiskNearlyFull);
        }

        if self.leader_id() == 0 {
            problems.push(MemberProblem::NoLeader);
        }
        problems.extend(self.raft.stall().map(MemberProblem::Stalled));

        problems.sort_by_key(|problem| problem.kind());
        problems
    }
}
