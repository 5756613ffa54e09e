//! The revoke of a lease that has too many bytes of keys for one step.
//!
//! 1. The first revoke shares its entry with other commands. It finds the lease too large, deletes
//!    nothing, and replies [`Reply::lease_remains`].
//! 2. Its proposer repeats it as a *lone* revoke, which gets an entry of its own, and deletes a
//!    part of the keys. That goes on until the lease is gone.
//!
//! [`Envelope`] and [`Reply`] are released and cannot grow. So this file keeps both facts in values
//! that a revoke does not otherwise have, and no other file knows those values.

use bytes::Bytes;

use super::envelope::{Command, Envelope};
use super::reply::{Outcome, Reply};

/// The [`Envelope::member_id`] of a lone revoke. Unlike a further command, every release reads it.
const NO_MEMBER: u64 = 0;

/// Returns the member that an envelope's `member_id` names. That of a lone revoke names none.
pub(super) fn proposer_of(member_id: u64) -> Option<u64> {
    (member_id != NO_MEMBER).then_some(member_id)
}

impl Envelope {
    /// Internal. Returns what to propose next, if `encoded` is the revoke of a large lease and its
    /// outcome says that the lease is still there.
    #[doc(hidden)]
    pub fn rest_of_revoke(encoded: &Bytes, outcome: &Outcome) -> Option<Bytes> {
        if !outcome.result.as_ref().is_ok_and(Reply::is_lease_remaining) {
            return None;
        }

        let envelope = Envelope::decode(encoded.clone()).ok()?;
        if !envelope.is_revoke() {
            return None;
        }
        Some(envelope.into_lone_revoke().encode())
    }

    /// Returns whether this is a revoke that gets an entry of its own.
    pub(crate) fn is_lone_revoke(&self) -> bool {
        self.is_revoke() && self.member_id == NO_MEMBER
    }

    fn into_lone_revoke(self) -> Envelope {
        Envelope { member_id: NO_MEMBER, ..self }
    }

    fn is_revoke(&self) -> bool {
        matches!(self.command, Command::LeaseRevoke { .. })
    }
}

impl Reply {
    /// Returns the reply to a revoke after which the lease is still there.
    pub(crate) fn lease_remains() -> Reply {
        Reply::Reclaim { more: true }
    }

    /// It holds only for the reply to a revoke.
    fn is_lease_remaining(&self) -> bool {
        *self == Reply::lease_remains()
    }
}
