//! Execution of one command on a tenant's keys, leases or alarms: the checks, and then the change.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use super::pending::{Notice, Pending};
use super::space::{EventBytes, Space};
use super::tenants::check_transit;
use crate::command::Command;
use crate::command::reply::Reply;
use crate::engine::Reader;
use crate::error::Refusal;
use crate::headroom::Headroom;
use crate::key::meta::TenantRow;
use crate::limits::{ALARMS_MAX, DELETED_KEYS_MAX, ROW_WORK_BYTES};
use crate::mvcc::delete::Revoked;
use crate::mvcc::write::{Step, Writer, accept, visit_attached};
use crate::mvcc::{compact, txn};
use crate::quota::{db_size_bytes, exceeds_quota};
use crate::rules::Rules;
use crate::store::{LeaseChange, SpaceCause};
use crate::tenant::auth::{Auth, Caller, Need};
use crate::tenant::profile::{Profile, TenantPhase};
use crate::types::{Alarm, AlarmKind, KeyRange, LeaseId, TenantId};

/// Quota that a command must not exceed.
pub(super) struct Quota<'a> {
    /// Negative = no quota.
    pub(super) limit_bytes: i64,
    /// Member under whose id the alarm is raised.
    pub(super) member_id: u64,
    /// `None`: etcd's rule holds, with its alarm.
    pub(super) headroom: Option<Headroom>,
    pub(super) event_bytes: &'a mut EventBytes,
    /// Set when the command is refused by the rule of the headroom.
    pub(super) lacked: Option<SpaceCause>,
}

/// One command of one tenant, while it runs.
pub(super) struct Execution<'a, R> {
    /// The command is a revoke that has an entry of its own.
    pub(super) is_lone_revoke: bool,
    pub(super) pending: &'a mut Pending<R>,
    /// The raft index of the command.
    pub(super) index: u64,
    pub(super) tenant: TenantId,
    /// The tenant's users, and the caller. `None` if users are not enabled.
    pub(super) who: Option<(&'a Auth, &'a Caller)>,
    pub(super) row: &'a mut TenantRow,
    pub(super) profile: &'a Profile,
    pub(super) quota: Quota<'a>,
    pub(super) rules: Rules,
    /// Limit set for the tenant. `None` and 0: the limit of the rules holds.
    pub(super) leases_max: Option<u64>,
    pub(super) capture_prev: bool,
}

impl<R: Reader> Execution<'_, R> {
    /// Runs the command after its checks. The first check is whether the tenant may be used at all.
    /// The others follow in etcd's order (docs/etcd-behaviour.md, "Order of checks"): CORRUPT,
    /// NOSPACE, the caller's permission, and the command's own conditions. For a compaction the
    /// caller's permission is checked before the alarms.
    pub(super) fn run(&mut self, command: Command) -> Step<Reply> {
        if let Err(refusal) = self.check_profile(&command) {
            return Ok(Err(refusal));
        }

        let is_compaction = matches!(command, Command::Compact { .. });
        if is_compaction {
            accept!(self.check_caller(&command));
        }

        if let Err(refusal) = self.check_alarms(&command) {
            return Ok(Err(refusal));
        }
        accept!(self.check_space(&command));

        if !is_compaction {
            accept!(self.check_caller(&command));
        }

        match command {
            Command::Put(put) => self.change(|writer| {
                accept!(writer.check_put(&put));
                Ok(writer.put(&put)?.map(|prev_kv| Reply::Put { prev_kv }))
            }),
            Command::DeleteRange(delete) => self.change(|writer| {
                Ok(writer.delete_range(&delete)?.map(|(deleted, prev_kvs)| Reply::DeleteRange { deleted, prev_kvs }))
            }),
            Command::Txn(request) => self.change(|writer| Ok(txn::txn(writer, &request)?.map(Reply::Txn))),
            Command::LeaseGrant { id, ttl_seconds } => {
                accept!(self.change(|writer| writer.grant(id, ttl_seconds)));
                self.note_lease(id, ttl_seconds, true);
                self.pending.notices.push(Notice::LeaseGranted { tenant: self.tenant, id, ttl_seconds });
                Ok(Ok(Reply::LeaseGrant { id, ttl_seconds }))
            }
            Command::LeaseRevoke { id } => self.revoke(id),
            Command::Compact { revision } => Ok(self.compact(revision)),
            Command::Reclaim { rows_max } => {
                let more =
                    compact::reclaim(&mut self.pending.overlay, self.tenant, self.row, i64::MAX, rows_max, self.rules)?;
                if !more {
                    self.pending.notices.push(Notice::Reclaimed(self.tenant));
                }
                Ok(Ok(Reply::Reclaim { more }))
            }
            Command::Alarm { activate, member_id, kind } => {
                let alarm = Alarm { member_id, kind };
                if activate && self.row.alarms.len() >= ALARMS_MAX && !self.row.alarms.contains(&alarm) {
                    return Ok(Err(Refusal::TooManyAlarms));
                }
                Ok(Ok(self.alarm(activate, alarm)))
            }
            Command::Tenant(_)
            | Command::Configure { .. }
            | Command::SetDefaults { .. }
            | Command::Access(_)
            | Command::RaiseRules { .. }
            | Command::Members(_)
            | Command::Auth(_)
            | Command::Arrival(_) => unreachable!("these change the registry"),
        }
    }

    /// Revokes a lease, or takes a step of that (`command/revoke.rs`).
    fn revoke(&mut self, id: LeaseId) -> Step<Reply> {
        let is_alone = self.is_lone_revoke;
        match accept!(self.change(|writer| writer.revoke(id, is_alone))) {
            Revoked::Wholly { ttl_seconds } => {
                self.note_lease(id, ttl_seconds, false);
                self.pending.notices.push(Notice::LeaseRevoked { tenant: self.tenant, id });
                return Ok(Ok(Reply::LeaseRevoke));
            }
            Revoked::Partly => self.pending.notices.push(Notice::LeaseExpired { tenant: self.tenant, id }),
            Revoked::NotYet => {}
        }
        Ok(Ok(Reply::lease_remains()))
    }

    fn note_lease(&mut self, id: LeaseId, ttl_seconds: i64, is_grant: bool) {
        self.pending.leases.push(LeaseChange { index: self.index, tenant: self.tenant, id, ttl_seconds, is_grant });
    }

    /// Checks the caller's permission. A caller that attaches a key to a lease, or revokes the
    /// lease, must have permission to write all keys of that lease, because it decides when they
    /// are deleted.
    fn check_caller(&self, command: &Command) -> Step<()> {
        let Some((auth, caller)) = self.who else { return Ok(Ok(())) };

        let rights = auth.rights(caller);
        let mut leases = BTreeSet::new();
        let checked = match command {
            Command::Put(put) => {
                if put.lease != LeaseId::NONE {
                    leases.insert(put.lease);
                }
                rights.check_put(put)
            }
            Command::DeleteRange(delete) => rights.check_delete(&delete.range, delete.prev_kv),
            Command::Txn(txn) => {
                leases = txn.leases();
                rights.check_txn(txn)
            }
            Command::LeaseRevoke { id } => {
                leases.insert(*id);
                rights.check(Need::User)
            }
            Command::LeaseGrant { .. } => rights.check(Need::User),
            Command::Compact { .. } | Command::Alarm { .. } => rights.check(Need::Root),
            // A reclaim frees only what a compaction has already released.
            Command::Reclaim { .. } => Ok(()),
            Command::Tenant(_)
            | Command::Configure { .. }
            | Command::SetDefaults { .. }
            | Command::Access(_)
            | Command::RaiseRules { .. }
            | Command::Members(_)
            | Command::Auth(_)
            | Command::Arrival(_) => unreachable!("these change the registry"),
        };
        if let Err(refusal) = checked {
            return Ok(Err(refusal.into()));
        }

        if rights.are_all() {
            return Ok(Ok(()));
        }

        let rows_max = DELETED_KEYS_MAX as u64;
        let mut rows = 0;
        let mut allowed = Ok(());
        for lease in leases {
            visit_attached(&self.pending.overlay, self.tenant, lease, b"", &mut |key| {
                rows += 1 + if self.rules.are_contained() { key.len() as u64 / ROW_WORK_BYTES } else { 0 };
                allowed = allowed.and_then(|()| rights.check(Need::Write(&KeyRange::key(key))));
                Ok(if rows > rows_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
            if rows > rows_max {
                return Ok(Err(Refusal::TxnTooLarge));
            }
            if let Err(refusal) = allowed {
                return Ok(Err(refusal.into()));
            }
        }
        Ok(Ok(()))
    }

    /// Checks the tenant's phase and its limit of leases. Space can be reclaimed in every phase.
    fn check_profile(&self, command: &Command) -> Result<(), Refusal> {
        if !matches!(command, Command::Reclaim { .. }) {
            check_transit(self.profile)?;
        }

        match self.profile.phase {
            TenantPhase::Active => {}
            TenantPhase::ReadOnly if command.quota_cost_bytes() > 0 => return Err(Refusal::ReadOnly),
            TenantPhase::Suspended if !matches!(command, Command::Reclaim { .. }) => return Err(Refusal::Suspended),
            TenantPhase::ReadOnly | TenantPhase::Suspended => {}
        }

        if matches!(command, Command::LeaseGrant { .. }) {
            let leases_max = self.leases_max.filter(|max| *max > 0).unwrap_or_else(|| self.rules.leases_max());
            if self.row.usage.leases >= leases_max {
                return Err(Refusal::TooManyLeases);
            }
        }
        Ok(())
    }

    /// Runs a change of keys, and records the events of its revision.
    fn change<T>(&mut self, run: impl FnOnce(&mut Writer<'_, R>) -> Step<T>) -> Step<T> {
        let mut writer = Writer::new(&mut self.pending.overlay, self.tenant, self.row, self.rules, self.capture_prev);
        let reply = accept!(run(&mut writer));

        self.quota.event_bytes.add(writer.added_event_bytes);
        let changes = writer.finish();
        if !changes.events.is_empty() {
            let revision = self.row.revision;
            self.pending.notices.push(Notice::Revision { tenant: self.tenant, revision, changes });
        }
        Ok(Ok(reply))
    }

    fn check_alarms(&mut self, command: &Command) -> Result<(), Refusal> {
        let changes_keys = match command {
            Command::Put(_)
            | Command::Txn(_)
            | Command::LeaseGrant { .. }
            | Command::DeleteRange(_)
            | Command::Compact { .. }
            | Command::LeaseRevoke { .. } => true,
            Command::Reclaim { .. }
            | Command::Alarm { .. }
            | Command::Auth(_)
            | Command::Arrival(_)
            | Command::Tenant(_)
            | Command::Configure { .. }
            | Command::SetDefaults { .. }
            | Command::Access(_)
            | Command::RaiseRules { .. }
            | Command::Members(_) => false,
        };

        let active = |kind| self.row.alarms.iter().any(|alarm| alarm.kind == kind);
        if changes_keys && active(AlarmKind::CORRUPT) {
            return Err(Refusal::Corrupt);
        }
        if active(AlarmKind::NOSPACE) && command.quota_cost_bytes() > 0 {
            return Err(Refusal::NoSpace);
        }
        Ok(())
    }

    fn check_space(&mut self, command: &Command) -> Step<()> {
        let cost_bytes = command.quota_cost_bytes();
        let tenant = self.tenant;
        let usage = self.row.usage;
        let is_refused = match self.quota.headroom {
            _ if cost_bytes == 0 => false,
            Some(headroom) => {
                let event_bytes = &*self.quota.event_bytes;
                // These rows do not count towards the bound of the command, in any release.
                let lack =
                    |reader: &_| Space { reader, tenant, usage, event_bytes }.lack(headroom, command, cost_bytes);
                self.quota.lacked = self.pending.overlay.uncounted(lack)?;
                self.quota.lacked.is_some()
            }
            None if exceeds_quota(self.quota.limit_bytes, db_size_bytes(&usage), cost_bytes) => {
                self.alarm(true, Alarm { member_id: self.quota.member_id, kind: AlarmKind::NOSPACE });
                true
            }
            None => false,
        };
        Ok(if is_refused { Err(Refusal::NoSpace) } else { Ok(()) })
    }

    fn compact(&mut self, revision: i64) -> Result<Reply, Refusal> {
        if revision <= self.row.compact_revision {
            return Err(Refusal::Compacted { compact_revision: self.row.compact_revision });
        }
        if revision > self.row.revision {
            return Err(Refusal::FutureRevision);
        }

        if self.rules.compactions_look_again() && self.row.reclaim_cursor.main == self.row.compact_revision {
            // The previous compaction kept tombstones at its own revision. This one releases them,
            // so it visits the rows of that revision again.
            self.row.reclaim_cursor.sub = 0;
        }
        self.row.compact_revision = revision;
        self.pending.notices.push(Notice::ReclaimPending(self.tenant));
        Ok(Reply::Compact)
    }

    /// Activates or clears an alarm. Returns the alarms affected: the activated one, even if it was
    /// active already, or the cleared one.
    fn alarm(&mut self, activate: bool, alarm: Alarm) -> Reply {
        match (self.row.alarms.binary_search(&alarm), activate) {
            (Err(position), true) => self.row.alarms.insert(position, alarm),
            (Ok(position), false) => {
                self.row.alarms.remove(position);
            }
            (Ok(_), true) => {}
            (Err(_), false) => return Reply::Alarm { alarms: Vec::new() },
        }
        Reply::Alarm { alarms: vec![alarm] }
    }
}
