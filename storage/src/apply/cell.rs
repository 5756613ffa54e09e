//! Commands that change the cell: its members, its rules, and the limits that all tenants share.

use std::sync::Arc;

use bytes::Bytes;

use super::members;
use super::pending::{Notice, Pending};
use super::registry::Registry;
use crate::command::MembersCommand;
use crate::command::reply::{Outcome, Reply};
use crate::engine::{Family, Reader};
use crate::error::{ArrivalRefusal, Fault, Refusal};
use crate::key::meta;
use crate::mvcc::write::Step;
use crate::rules::Rules;
use crate::tenant::profile::{Limit, TenantLimits};

impl Registry {
    /// Changes the default limits, which hold for tenants without limits of their own.
    pub(super) fn set_defaults<R: Reader>(&mut self, pending: &mut Pending<R>, limits: Vec<(Limit, Option<u64>)>) {
        let mut defaults = TenantLimits::clone(&self.defaults);
        defaults.change(limits);
        if defaults != *self.defaults {
            pending.overlay.put(Family::Meta, meta::defaults_key(), defaults.encode_row());
            self.defaults = Arc::new(defaults);
            pending.notices.push(Notice::Defaults);
        }
    }

    /// Raises the rules, if the cell's members are exactly those that confirmed that they know
    /// them. A member that was added since may not know them.
    pub(super) fn raise_rules(&mut self, number: u32, members: &[u64]) -> Step<()> {
        if number <= self.cell.rules.number() {
            return Ok(Ok(()));
        }
        if !self.membership.members.iter().map(|member| member.id).eq(members.iter().copied()) {
            return Ok(Err(Refusal::MembersChanged));
        }

        self.cell.rules = Rules::of_number(number).ok_or(Fault::Rules { number })?;
        Ok(Ok(()))
    }

    /// Lowers the rules. The proposer has asked all members whether their release could take over.
    pub(super) fn lower_rules<R: Reader>(&mut self, pending: &mut Pending<R>, number: u32) -> Result<(), Refusal> {
        let Some(older) = Rules::of_number(number).filter(|older| *older >= Rules::LOWEST) else {
            return Err(ArrivalRefusal::NotCapable.into());
        };

        if older < self.cell.rules {
            self.cell.rules = older;
            pending.overlay.put(Family::Meta, meta::lowered_key(older), Bytes::new());
        }
        Ok(())
    }

    pub(super) fn change_members<R: Reader>(&mut self, pending: &mut Pending<R>, command: MembersCommand) -> Outcome {
        let membership = &mut self.membership;
        let touched = match members::apply(membership, command) {
            Ok(touched) => touched,
            Err(refusal) => return Outcome { revision: 0, result: Err(refusal) },
        };

        for id in touched {
            match membership.member(id) {
                Some(member) => pending.overlay.put(Family::Meta, meta::member_key(id), meta::encode_member(member)),
                None => {
                    pending.overlay.delete(Family::Meta, meta::member_key(id));
                    pending.overlay.put(Family::Meta, meta::removed_key(id), Bytes::new());
                }
            }
        }

        pending.notices.push(Notice::MembersChanged);
        Outcome { revision: 0, result: Ok(Reply::Members) }
    }
}
