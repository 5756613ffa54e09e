//! The errors of this crate, and what the caller should do about each.

use tenure_storage::Fault;

/// Reason why a proposal has no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The lane's share of the queue is used up. Nothing was proposed. The caller tells its client
    /// to slow down.
    #[error("too many requests are waiting")]
    QueueFull,
    /// The command is larger than `command_bytes_max`. Nothing was proposed, and a retry fails
    /// alike.
    #[error("command is too large")]
    TooLarge,
    /// The member stopped, or a snapshot replaced its state, while the command was on its way.
    /// **The outcome is unknown**: the command may still take effect. Retry only what may be
    /// applied twice, or read first.
    #[error("outcome is unknown: the member lost track of the command")]
    Dropped,
    /// The command took effect. Its reply was dropped, because replies that are not fetched yet use
    /// up the memory for them.
    #[error("the command was applied, and there was no room for its reply")]
    NoRoomForReply,
    /// The command was meant for a term that this member does not lead, or no longer leads. It was
    /// not applied and never will be.
    #[error("the member does not lead the term that the command was for")]
    OtherTerm,
    /// The member is stopping. Nothing was proposed. Retry at another member.
    #[error("the member is stopping")]
    Stopped,
}

/// Reason why a change of members was not made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This member does not lead. Nothing was proposed. Retry at `leader`, or here after a moment
    /// if it is `None`.
    #[error("not the leader (leader: {leader:?})")]
    NotLeader { leader: Option<u64> },
    /// An earlier change is not complete. Nothing was proposed. Retry after a moment.
    #[error("another change of members is under way")]
    UnderWay,
    /// Raft refuses the change, for instance because it would leave no voter. Nothing was proposed,
    /// and a retry fails alike.
    #[error("the change of members is not possible")]
    Invalid,
    /// The command that belongs to the change failed. [`ProposeError::Dropped`] also stands for a
    /// leader that lost its leadership: the change may still be made.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// Reason why a reader got no read point. Reads change nothing, so each of these may be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The read point was not reached within `read_timeout_ticks`: no leader confirmed it, or this
    /// member has not applied that much. Retry here or elsewhere.
    #[error("no leader confirmed the read in time")]
    Timeout,
    /// `read_waiters_max` reads wait already. The caller tells its client to slow down.
    #[error("too many reads are waiting")]
    QueueFull,
    /// The member is stopping. Retry at another one.
    #[error("the member is stopping")]
    Stopped,
}

/// Reason why the member did not start. Nothing serves, and an operator has to look.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("configuration: {0}")]
    Config(String),
    /// Another member wrote the log: the directories were mixed up.
    #[error("the log belongs to member {found}, not {expected}")]
    OtherMember { found: u64, expected: u64 },
    /// `force_sole_voter` is set, but according to the log this member is not in the group.
    #[error("the member is not in the group that it should go on alone as: it never got its data")]
    NotAMember,
    /// The state lacks entries that the log has already dropped. The state was lost, or restored
    /// from an older copy.
    #[error("the state ends at index {applied}, but the log begins at {first}")]
    StateBehindLog { applied: u64, first: u64 },
    /// The state has entries that the log lacks. The log was lost, or restored from an older copy.
    #[error("the state contains index {applied}, but the log ends at {last}")]
    LogBehindState { applied: u64, last: u64 },
    #[error(transparent)]
    Fault(#[from] Fault),
    #[error("raft: {0}")]
    Raft(String),
    #[error("start thread: {0}")]
    Thread(std::io::Error),
}

/// The fault that stopped the member, as its `fault_handler` gets it.
#[derive(Clone, Debug)]
pub struct MemberFault {
    /// Name of the thread that failed.
    pub thread: &'static str,
    /// Text of the fault, or the panic's message.
    pub cause: String,
}

/// Internal. Why a command of the cell is not skipped.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SkipRefusal {
    #[error("the member does not lead, or is busy: repeat the command")]
    NotLeader,
    #[error("the leader does not wait before a command of the cell in that entry: see tenurectl cell status")]
    NotBlocked,
    #[error("a member has applied that entry, and the others take its state: nothing needs to be skipped")]
    Survived,
    #[error(
        "too few members wait before that entry, or one that is down has applied it: start all members with this \
         release, and repeat the command"
    )]
    MembersAway,
    #[error(
        "that command and later ones may have been acknowledged, up to {0} in all. A skip undoes that command, may \
         refuse the later ones, and may stop the tenants that were created since. Start the members that are down, or \
         the release that has applied that command. To skip it all the same, give --accept-loss"
    )]
    MayLose(u64),
}
