//! A tenant's quota: the bytes it may hold, the bytes that count, and the bytes that a write may
//! add.

use crate::command::{ArrivalCommand, Command};
use crate::limits::EMPTY_TENANT_BYTES;
use crate::types::{TxnOp, TxnRequest, Usage};

/// Default quota of a tenant, unless [`Command::Configure`] changes it. The number is etcd's
/// default.
pub const QUOTA_BYTES_DEFAULT: i64 = 2 << 30;

/// Bytes by which a lease counts against the quota. The number is etcd's estimate.
pub const LEASE_COST_BYTES: u64 = 64;

impl Command {
    /// Returns the bytes by which the command counts against the quota, as etcd estimates them. 0:
    /// the command does not make the store grow.
    pub fn quota_cost_bytes(&self) -> u64 {
        match self {
            Command::Put(put) => put_cost(put.key.len(), put.value.len()),
            Command::Txn(request) => quota_cost(request),
            Command::LeaseGrant { .. } => LEASE_COST_BYTES,
            Command::Arrival(ArrivalCommand::Write(piece)) => piece.stored_bytes() as u64 + 1,
            Command::DeleteRange(_)
            | Command::Compact { .. }
            | Command::LeaseRevoke { .. }
            | Command::Reclaim { .. }
            | Command::Alarm { .. }
            | Command::Auth(_)
            | Command::Arrival(_)
            | Command::Tenant(_)
            | Command::Configure { .. }
            | Command::SetDefaults { .. }
            | Command::Access(_)
            | Command::RaiseRules { .. }
            | Command::Members(_) => 0,
        }
    }
}

/// Returns etcd's estimate for a put, in bytes.
pub fn put_cost(key_len: usize, value_len: usize) -> u64 {
    256 + (key_len + value_len) as u64
}

/// Returns the bytes that the more expensive branch of a txn may add to the tenant's size
/// (docs/etcd-behaviour.md, "NOSPACE alarm").
pub fn quota_cost(txn: &TxnRequest) -> u64 {
    branch_cost(&txn.success).max(branch_cost(&txn.failure))
}

fn branch_cost(ops: &[TxnOp]) -> u64 {
    ops.iter().fold(0u64, |sum, op| {
        sum.saturating_add(match op {
            TxnOp::Put(put) => put_cost(put.key.len(), put.value.len()),
            TxnOp::Txn(inner) => quota_cost(inner),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) => 0,
        })
    })
}

/// Returns a tenant's quota in bytes: its own limit, or else that of the cell. Negative = no limit.
pub(crate) fn quota_bytes(limit: Option<u64>, of_cell: i64) -> i64 {
    match limit {
        None => of_cell,
        Some(0) => -1,
        Some(bytes) => i64::try_from(bytes).unwrap_or(i64::MAX),
    }
}

pub(crate) fn db_size_bytes(usage: &Usage) -> u64 {
    EMPTY_TENANT_BYTES + usage.total_bytes
}

/// Returns true if a write of this cost would reach the quota (docs/etcd-behaviour.md,
/// "NOSPACE alarm"). A negative limit is never reached.
pub fn exceeds_quota(limit_bytes: i64, size_bytes: u64, cost_bytes: u64) -> bool {
    u64::try_from(limit_bytes).is_ok_and(|limit| cost_bytes > 0 && size_bytes.saturating_add(cost_bytes) >= limit)
}
