//! Estimates of the work that a command does beyond its length, for batching.

use bytes::Bytes;

use super::access::AccessCommand;
use super::envelope::{ArrivalCommand, Command, Envelope};
use super::life::LifeCommand;
use crate::tenant::auth::{AuthCommand, Caller};
use crate::types::{KeyRange, LeaseId, TxnOp, TxnRequest};

/// Cost, in addition to its length, of a command that may read any number of rows, or that stores a
/// value it does not carry.
const UNSEEN_WORK_BYTES: usize = 1 << 20;

/// The same for a command that visits all keys of a lease. Their number is limited, and usually
/// small.
const LEASE_WORK_BYTES: usize = 64 << 10;

/// The same for a reclaim step. It removes at least one version, whose key may have megabytes.
const RECLAIM_WORK_BYTES: usize = 128 << 10;

/// The same for each change or lease of a piece. It has a few bytes in the log, and several rows.
const ARRIVING_ROW_BYTES: usize = 32;

/// Returns the cost of an encoded envelope where commands are batched: its length, plus an estimate
/// of its work beyond that. So an entry, which is applied as a whole, gets few expensive commands,
/// and few of them are in flight at a time.
pub fn cost_bytes(encoded: &Bytes) -> usize {
    match Envelope::decode(encoded.clone()) {
        Ok(envelope) => encoded.len() + envelope.unseen_bytes(),
        // Apply refuses the command.
        Err(_) => encoded.len(),
    }
}

impl Envelope {
    /// Returns the cost that [`cost_bytes`] adds to the envelope's length.
    pub fn unseen_bytes(&self) -> usize {
        let command = &self.command;
        // A user who attaches a key to a lease must have permission for all keys of that lease.
        let is_user = matches!(self.caller, Caller::User { .. });
        let is_txn_of_leases = || matches!(command, Command::Txn(txn) if !txn.leases().is_empty());
        let is_put_of_lease = matches!(command, Command::Put(put) if put.lease != LeaseId::NONE);
        let is_revoke = matches!(command, Command::LeaseRevoke { .. });

        if command.has_unseen_work() || self.is_lone_revoke() || (is_user && is_txn_of_leases()) {
            UNSEEN_WORK_BYTES
        } else if is_revoke || (is_user && is_put_of_lease) {
            LEASE_WORK_BYTES
        } else if command.is_reclaim() {
            RECLAIM_WORK_BYTES
        } else if let Command::Arrival(ArrivalCommand::Write(piece)) = command {
            (piece.changes.len() + piece.leases.len()) * ARRIVING_ROW_BYTES
        } else {
            0
        }
    }
}

impl Command {
    fn is_reclaim(&self) -> bool {
        if let Command::Access(AccessCommand::Life(command)) = self {
            return matches!(**command, LifeCommand::Reclaim { .. } | LifeCommand::Prune { .. });
        }
        matches!(self, Command::Reclaim { .. })
    }

    fn has_unseen_work(&self) -> bool {
        match self {
            Command::Put(put) => put.ignore_value,
            Command::DeleteRange(delete) => is_many(&delete.range),
            Command::Txn(txn) => txn.has_unseen_work(),
            Command::Tenant(_)
            | Command::Configure { .. }
            | Command::SetDefaults { .. }
            | Command::Access(_)
            | Command::RaiseRules { .. }
            | Command::Members(_)
            | Command::Compact { .. }
            | Command::Reclaim { .. }
            | Command::LeaseGrant { .. }
            | Command::LeaseRevoke { .. }
            | Command::Alarm { .. }
            | Command::Arrival(_)
            | Command::Auth(AuthCommand::LogIn { .. }) => false,
            // The command reads all users and roles, and rewrites them.
            Command::Auth(_) => true,
        }
    }
}

impl TxnRequest {
    fn has_unseen_work(&self) -> bool {
        self.compares.iter().any(|compare| is_many(&compare.range))
            || self.success.iter().chain(&self.failure).any(TxnOp::has_unseen_work)
    }
}

impl TxnOp {
    fn has_unseen_work(&self) -> bool {
        match self {
            TxnOp::Put(put) => put.ignore_value,
            TxnOp::Range(range) => is_many(&range.range),
            TxnOp::DeleteRange(delete) => is_many(&delete.range),
            TxnOp::Txn(txn) => txn.has_unseen_work(),
        }
    }
}

fn is_many(range: &KeyRange) -> bool {
    !matches!(range, KeyRange::Single(_))
}
