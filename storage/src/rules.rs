//! Numbered rules by which `apply` decides commands, so that members of different releases agree.
//!
//! All members must get the same result from a command, and get it again when they replay the log.
//! A release that decided anything differently would break both: members of different releases
//! would diverge, and so would a member that is stopped with the old program and started with the
//! new one. So the rules have numbers, and the number in force is replicated state. It is stored in
//! the cell's row, beside the applied index. Each command is decided by the rules in force at its
//! place in the log. A release knows the rules of all earlier releases.
//!
//! Life of a change: a release that decides something differently gives the new behaviour the next
//! number, and asks a method of [`Rules`] at the place of the decision. When all members of a cell
//! run that release, the leader raises the number with
//! [`Command::RaiseRules`](crate::Command::RaiseRules), as etcd raises its cluster version. The new
//! rules then hold, unless an administrator takes them back with
//! [`LifeCommand::LowerRules`](crate::LifeCommand::LowerRules).
//!
//! What must hold:
//!
//! - Only this module compares numbers.
//! - The meaning of a number never changes.
//! - Under a number, nothing is stored or proposed that the release of that number would refuse or
//!   misread. What newer rules have stored either prevents lowering, or is harmless to that
//!   release.
//! - A member that finds an unknown number stops with [`Fault::Rules`](crate::Fault::Rules): at
//!   start, at the command that raises it, or when it is offered a copy of the state.

use crate::limits;

/// Number of the rules in force. The methods tell how the rules differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rules(u32);

impl Rules {
    /// Rules of a new cell, and of data that has no number.
    pub const FIRST: Rules = Rules(1);

    /// The memory that a command needs is bounded, whatever the tenant has stored:
    /// [`limits::DELETED_KEYS_MAX`], [`limits::LEASE_KEYS_MAX`], [`limits::LEASES_MAX`],
    /// [`limits::TXN_STORED_BYTES_MAX`].
    const BOUNDED: Rules = Rules(2);

    /// A tenant can have users and roles ([`crate::auth`]), and commands may name their caller.
    const WITH_USERS: Rules = Rules(3);

    /// The history of a tenant can arrive from elsewhere
    /// ([`ArrivalCommand`](crate::ArrivalCommand)).
    const WITH_ARRIVALS: Rules = Rules(4);

    /// A tenant can move to another cell while it serves ([`Transit`](crate::Transit)).
    const WITH_MOVES: Rules = Rules(5);

    /// The cell records how clients reach it ([`AccessCommand`](crate::AccessCommand)).
    const WITH_ACCESS: Rules = Rules(6);

    /// Tenants and the cell have timelines, and the backup gets data before it is dropped
    /// ([`LifeCommand`](crate::LifeCommand)). A lease that arrives again takes the new TTL. The
    /// settings of a tenant that is moving or has moved cannot be changed.
    const WITH_TIMELINES: Rules = Rules(7);

    /// A full tenant of a shared cell gets no alarm, and has headroom for what keeps it alive.
    const WITH_HEADROOM: Rules = Rules(8);

    /// One tenant endangers no other. The bounds of a command count bytes, a tenant whose command
    /// ends members is stopped, and a full tenant can finish its deletions.
    ///
    /// Internal, and public for the tests of going back.
    #[doc(hidden)]
    pub const CONTAINED: Rules = Rules(9);

    /// Large values lie in RocksDB's blob files, which the release before would neither verify nor
    /// clean up. An administrator can have a command of the cell skipped, and nothing refuses the
    /// record of a tenant's missing writes. The backup has format 3. A full tenant has headroom for
    /// locks and elections.
    pub(crate) const WITH_BLOB_FILES: Rules = Rules(10);

    /// One conditional command changes a tenant's phase together with its labels.
    const WITH_PHASE_CHANGES: Rules = Rules(11);

    /// Newest rules that this release knows.
    pub const NEWEST: Rules = Rules::WITH_PHASE_CHANGES;

    /// Internal. Newest rules that the release before knows.
    #[doc(hidden)]
    pub const OF_RELEASE_BEFORE: Rules = Rules::WITH_BLOB_FILES;

    /// Internal. Oldest rules to which a cell can be lowered.
    #[doc(hidden)]
    pub const LOWEST: Rules = Rules::WITH_HEADROOM;

    /// Returns the rules with this number, or `None` if they belong to a later release.
    pub fn of_number(number: u32) -> Option<Rules> {
        (Rules::FIRST.0..=Rules::NEWEST.0).contains(&number).then_some(Rules(number))
    }

    pub fn number(self) -> u32 {
        self.0
    }

    /// Returns true if a tenant can have users. Until then no command may name its caller, because
    /// earlier releases could not read such a command.
    pub fn have_users(self) -> bool {
        self >= Rules::WITH_USERS
    }

    /// Returns true if the history of a tenant can arrive from elsewhere. Until then no such
    /// command may be proposed, because earlier releases could not read it.
    pub fn have_arrivals(self) -> bool {
        self >= Rules::WITH_ARRIVALS
    }

    /// Returns true if a tenant can move to another cell. Until then no such command may be
    /// proposed, because earlier releases could not read it.
    pub fn have_moves(self) -> bool {
        self >= Rules::WITH_MOVES
    }

    /// Returns true if the cell records how clients reach it. Until then no such command may be
    /// proposed, because earlier releases could not read it.
    pub fn have_access(self) -> bool {
        self >= Rules::WITH_ACCESS
    }

    /// Returns true if tenants and the cell have timelines. Until then no such command may be
    /// proposed, because earlier releases could not read it.
    pub fn have_timelines(self) -> bool {
        self >= Rules::WITH_TIMELINES
    }

    pub(crate) fn have_headroom(self) -> bool {
        self >= Rules::WITH_HEADROOM
    }

    /// Internal. Returns true if the bounds count bytes, tenants can be stopped, and a full tenant
    /// can finish its deletions.
    #[doc(hidden)]
    pub fn are_contained(self) -> bool {
        self >= Rules::CONTAINED
    }

    pub(crate) fn have_blob_files(self) -> bool {
        self >= Rules::WITH_BLOB_FILES
    }

    /// Internal. Returns true if all members know the order to skip a command of the cell, and if
    /// the note of a stop reaches a tenant that moves or has no room for a label.
    #[doc(hidden)]
    pub fn record_all_skips(self) -> bool {
        self >= Rules::WITH_BLOB_FILES
    }

    /// Internal. Returns true if the backup may amend its catalog, which earlier releases cannot
    /// read.
    #[doc(hidden)]
    pub fn amend_backup_catalog(self) -> bool {
        self >= Rules::WITH_BLOB_FILES
    }

    pub(crate) fn have_headroom_for_candidates(self) -> bool {
        self >= Rules::WITH_BLOB_FILES
    }

    /// Internal. Returns true if all members know a `PhaseChange`. Until then none may be proposed,
    /// because earlier releases could not read it.
    #[doc(hidden)]
    pub fn change_phase_with_labels(self) -> bool {
        self >= Rules::WITH_PHASE_CHANGES
    }

    fn are_bounded(self) -> bool {
        self >= Rules::BOUNDED
    }

    pub(crate) fn deleted_keys_max(self) -> usize {
        if self.are_bounded() { limits::DELETED_KEYS_MAX } else { usize::MAX }
    }

    pub(crate) fn txn_stored_bytes_max(self) -> usize {
        if self.are_bounded() { limits::TXN_STORED_BYTES_MAX } else { usize::MAX }
    }

    /// Default limit of leases, for a tenant without a limit of its own.
    pub(crate) fn leases_max(self) -> u64 {
        if self.are_bounded() { limits::LEASES_MAX } else { u64::MAX }
    }

    /// Upper limit of the keys of a lease. `None`: the keys of a lease are not counted.
    pub(crate) fn lease_keys_max(self) -> Option<u64> {
        self.are_bounded().then_some(limits::LEASE_KEYS_MAX)
    }

    /// Returns true if reading the value that a put keeps counts as work of its txn.
    pub(crate) fn kept_values_are_work(self) -> bool {
        self.are_bounded()
    }

    /// Returns true if a compaction visits again the rows at the previous compact revision, while
    /// those are still being reclaimed.
    pub(crate) fn compactions_look_again(self) -> bool {
        self.are_bounded()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_of_later_releases_are_not_known() {
        assert_eq!(Rules::of_number(0), None);
        assert_eq!(Rules::of_number(1), Some(Rules::FIRST));
        assert_eq!(Rules::of_number(Rules::NEWEST.number()), Some(Rules::NEWEST));
        assert_eq!(Rules::of_number(Rules::NEWEST.number() + 1), None);
    }
}
