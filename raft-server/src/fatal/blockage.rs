//! What an administrator learns of a member that is blocked, and the answers to an order to skip.

use std::fmt;

/// Internal. The fatal command before which this member waits.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blockage {
    pub index: u64,
    /// `None` for a command of the cell.
    pub tenant: Option<String>,
    /// The call, key and size.
    pub request: String,
    /// The highest cluster version to which a committed command from this entry on raises the cell,
    /// or 0.
    pub raised_rules: u32,
}

/// The text follows the member's name.
impl fmt::Display for Blockage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Blockage { index, tenant, request, .. } = self;
        match tenant {
            Some(tenant) => write!(
                f,
                "waits before entry {index} of the log, whose command of tenant {tenant:?} ({request}) has failed \
                 twice: start all members, and the cell gets past it"
            )?,
            None => write!(
                f,
                "waits before entry {index} of the log, whose command of the cell ({request}) has failed twice: if \
                 no member gets past it, go on without that command with tenurectl cell skip --entry {index}"
            )?,
        }
        f.write_str(" (docs/operations/stopped-tenant.md)")
    }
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
        "up to {0} later commands may have been acknowledged with that command in force, and may now be refused. \
         Start the members that are down, or the release that has applied that command. To skip it all the same, \
         give --accept-loss"
    )]
    MayLose(u64),
}
