//! Mistakes that a run can make on purpose, to test that the checks find them.

/// A deliberate mistake of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    None,
    /// A linearizable read asks nobody.
    StaleRead,
    /// One member applies the commands of some entries in reverse order.
    ApplyOutOfOrder,
    /// A command is proposed again at once, before it is known to be lost.
    RetryTooEarly,
    /// The watch hub skips some events.
    DroppedEvent,
    /// The record of a change of members reaches the disk with the next entries. That may be after
    /// the state that contains its entry, and such an entry is not read again. Two seeds found this
    /// when it was not deliberate.
    LateRecord,
    /// The role for readers is published some turns after the messages that say more.
    LateRole,
    /// Members do not learn the addresses of others from each other, so one that was away answers
    /// to old addresses.
    OldAddresses,
    /// A leader looks at its log alone, and not at whether it applies.
    BlindToApply,
    /// A leader hands over only to a member that has its whole log.
    NoStepDown,
    /// A leader does not notice that the commands of others get lost on their way to it.
    DeafToForwards,
    /// A member that knows a leader counts as one that can confirm reads.
    HeartbeatIsHealth,
    /// A member takes the others for prompt, whatever they say.
    OthersArePrompt,
    /// Nobody verifies a snapshot.
    UnverifiedSnapshot,
    /// A member that starts believes that it has never applied more than its state has.
    ForgottenLife,
    /// A command names another member than the one that answers its client.
    OtherProposer,
    /// A member replaces a state with skipped writes, and keeps nothing.
    NothingKept,
    /// A member goes on after a panic with the memory that the batch has left.
    NothingDiscarded,
}
