//! Commands that create, change and delete tenants, or change a tenant's users.

use std::sync::Arc;

use bytes::Bytes;

use super::observer::TenantChange;
use super::pending::{Notice, Pending};
use super::registry::{Registered, Registry};
use crate::command::TenantCommand;
use crate::command::phase::PhaseChange;
use crate::command::reply::{Outcome, Reply};
use crate::command::stop::is_note_of_stop;
use crate::engine::{Family, Reader};
use crate::error::{ArrivalRefusal, AuthRefusal, MoveRefusal, Refusal};
use crate::key;
use crate::key::meta::{self, TenantRow};
use crate::limits::{OTHER_CELL_BYTES_MAX, TENANTS_MAX};
use crate::mvcc::write::Step;
use crate::rules::Rules;
use crate::tenant::auth::{Auth, AuthCommand, Caller, Need};
use crate::tenant::lineage::Lineage;
use crate::tenant::profile::{Profile, TenantPhase};
use crate::tenant::transit::{OtherCell, Transit};
use crate::types::TenantId;

impl Registry {
    /// Runs the command. Returns the tenant's id, and true if the tenant is new.
    pub(super) fn change_tenant<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        id: TenantId,
        command: TenantCommand,
    ) -> Step<(TenantId, bool)> {
        Ok(match command {
            TenantCommand::Create { name, limits, labels, created_at_ms } => {
                let labels = labels.into_iter().map(|(name, value)| (name, Some(value))).collect();
                let mut profile = Profile { limits, created_at_ms, ..Profile::default() };
                if let Err(refusal) = profile.change_labels(labels) {
                    return Ok(Err(refusal));
                }

                // Certificates name their tenant. Those of a deleted tenant with the same name must
                // not give access to the new one.
                if pending.overlay.get(Family::Meta, &meta::former_key(&name))?.is_some() {
                    profile.credentials_valid_from_ms = next_second_ms(created_at_ms);
                }
                self.identify(TenantId(self.cell.next_tenant), &mut profile);
                self.create_tenant(pending, name, profile)
            }
            TenantCommand::Delete => self.check_unprotected(id).and_then(|()| {
                self.end_access(pending, id);
                self.delete_tenant(pending, id)
            }),
            TenantCommand::Forget if self.retired.contains(&id) => Err(Refusal::TenantNotFound),
            TenantCommand::Forget => match self.deleted.remove(&id) {
                None => Err(Refusal::TenantNotFound),
                Some(_) => {
                    pending.overlay.delete(Family::Meta, meta::deleted_key(id));
                    pending.notices.push(Notice::Forgotten(id));
                    Ok((id, false))
                }
            },
            TenantCommand::Update { ref labels, .. }
                if self.cell.rules.record_all_skips() && is_note_of_stop(&command) =>
            {
                self.note_stop(pending, id, labels).map(|()| (id, false))
            }
            TenantCommand::Pause { .. }
            | TenantCommand::Resume { .. }
            | TenantCommand::Leave { .. }
            | TenantCommand::Serve
                if !self.cell.rules.have_moves() =>
            {
                Err(MoveRefusal::NotCapable.into())
            }
            TenantCommand::Pause { .. }
            | TenantCommand::Resume { .. }
            | TenantCommand::Leave { .. }
            | TenantCommand::Serve
            | TenantCommand::Update { .. }
            | TenantCommand::SetPhase(_)
            | TenantCommand::RevokeSerial { .. }
            | TenantCommand::RevokeBefore { .. }
            | TenantCommand::SetTrustedCa { .. } => {
                let Some(tenant) = self.tenants.get(&id) else { return Ok(Err(Refusal::TenantNotFound)) };
                let mut profile = Profile::clone(&tenant.profile);

                if self.cell.rules.have_timelines()
                    && let Err(refusal) = check_reaches(&profile, &command)
                {
                    return Ok(Err(refusal));
                }
                if let Err(refusal) = change_profile(&mut profile, command) {
                    return Ok(Err(refusal));
                }

                if profile.trusted_ca != tenant.profile.trusted_ca && self.timeline.id != 0 {
                    let lineage = profile.lineage(&tenant.row.name);
                    profile.lineage = Some(Lineage { ca_changes: lineage.ca_changes.saturating_add(1), ..lineage });
                }
                self.set_profile(pending, id, profile);
                Ok((id, false))
            }
        })
    }

    pub(super) fn change_phase<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        id: TenantId,
        change: PhaseChange,
    ) -> Result<(), Refusal> {
        // The rules may have been lowered since the command was proposed.
        if !self.cell.rules.change_phase_with_labels() {
            return Err(ArrivalRefusal::NotCapable.into());
        }

        let tenant = self.tenants.get(&id).ok_or(Refusal::TenantNotFound)?;
        check_transit(&tenant.profile)?;

        let profile = change.applied_to(&tenant.profile)?;
        self.set_profile(pending, id, profile);
        Ok(())
    }

    pub(super) fn create_tenant<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        name: String,
        profile: Profile,
    ) -> Result<(TenantId, bool), Refusal> {
        if let Some(id) = self.names.get(&name) {
            return Ok((*id, false));
        }
        self.check_room()?;

        let id = TenantId(self.cell.next_tenant);
        self.cell.next_tenant += 1;
        self.names.insert(name.clone(), id);
        if profile != Profile::default() {
            pending.overlay.put(Family::Meta, meta::profile_key(id), profile.encode());
        }

        let registered = Registered { profile: Arc::new(profile), ..Registered::new(TenantRow::new(name)) };
        assert!(self.tenants.insert(id, registered).is_none(), "tenant ids are never reused");
        pending.dirty.insert(id);
        pending.notices.push(Notice::Created { tenant: id, revision: self.tenants[&id].row.revision });
        Ok((id, true))
    }

    fn check_room(&self) -> Result<(), Refusal> {
        let is_full = self.tenants.len() + self.deleted.len() + self.arrivals.len() >= TENANTS_MAX;
        if is_full { Err(Refusal::TooManyTenants) } else { Ok(()) }
    }

    /// Runs [`LifeCommand::Forward`](crate::LifeCommand::Forward). The data goes as that of a
    /// deleted tenant does, so it waits for this cell's backup.
    pub(super) fn forward<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        id: TenantId,
        to: Option<Box<OtherCell>>,
        drops_data: bool,
    ) -> Result<(), Refusal> {
        let tenant = self.tenants.get(&id).ok_or(Refusal::TenantNotFound)?;
        let transit = match (&tenant.profile.transit, to) {
            (_, Some(to)) if to.bytes() > OTHER_CELL_BYTES_MAX => return Err(MoveRefusal::TooLong.into()),
            (Some(Transit::Moved { .. }), Some(to)) => Transit::Moved { to: *to },
            (Some(Transit::Moved { to }), None) => Transit::Moved { to: to.clone() },
            // A move back goes on, or is cancelled.
            (Some(Transit::Awaited { until_then: Some(_) }), Some(to)) if !drops_data => {
                Transit::Awaited { until_then: Some(*to) }
            }
            (Some(Transit::Awaited { until_then: Some(to) }), None) if drops_data => Transit::Moved { to: to.clone() },
            _ => return Err(MoveRefusal::GivenUp.into()),
        };

        let has_data = !tenant.is_empty() || tenant.auth.is_some() || tenant.row.usage.leases > 0;
        let name = tenant.row.name.clone();
        let is_replaced = self.arrivals.values().any(|of| of.replaces == Some(id));
        let profile = Profile { transit: Some(transit), ..Profile::clone(&tenant.profile) };

        // An arrival knows the tenant that it replaces by its id, and drops the data itself.
        if drops_data && has_data && !is_replaced {
            self.check_room()?;
            self.delete_tenant(pending, id)?;
            self.create_tenant(pending, name, profile)?;
        } else {
            self.set_profile(pending, id, profile);
        }
        Ok(())
    }

    /// Checks that a tenant may be deleted or replaced. The admin API has a better text for it.
    pub(super) fn check_unprotected(&self, id: TenantId) -> Result<(), Refusal> {
        let is_protected = self.tenants.get(&id).is_some_and(|tenant| tenant.profile.is_protected());
        if is_protected && self.cell.rules.have_timelines() { Err(Refusal::ReadOnly) } else { Ok(()) }
    }

    pub(super) fn delete_tenant<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        id: TenantId,
    ) -> Result<(TenantId, bool), Refusal> {
        let Some(Registered { row, profile, .. }) = self.tenants.remove(&id) else {
            return Err(Refusal::TenantNotFound);
        };
        assert_eq!(self.names.remove(&row.name), Some(id), "a name is one tenant's");
        // Earlier changes of the same batch no longer matter to anyone.
        pending.dirty.remove(&id);

        let mut mark = Vec::new();
        if self.cell.rules.have_timelines() {
            mark.extend(profile.lineage(&row.name).uid.to_be_bytes());
            // It lives on in another cell, and may move back.
            if profile.transit.as_ref().is_some_and(Transit::is_elsewhere) {
                mark.extend(profile.signed_from_ms().to_be_bytes());
            }
        }
        pending.overlay.put(Family::Meta, meta::former_key(&row.name), Bytes::from(mark));
        pending.notices.push(Notice::Named(row.name.clone()));

        // The backup cannot read a tenant that is undecodable, so waiting for it is of no use.
        let is_undecodable = self.undecodable.remove(&id);
        if self.timeline.is_backed_up() && !is_undecodable {
            // Readers find no row. The others stay until `LifeCommand::Release`.
            pending.overlay.delete(Family::Meta, meta::tenant_key(id));
            pending.overlay.put(Family::Meta, meta::retired_key(id), row.encode());
            self.retired.insert(id);
            self.mark_deleted(pending, id, row.name);
        } else {
            self.clear_tenant(pending, id, row.name);
        }
        Ok((id, false))
    }

    /// Deletes all rows of a tenant that is no longer in the registry, and has its space released.
    pub(super) fn clear_tenant<R: Reader>(&mut self, pending: &mut Pending<R>, id: TenantId, name: String) {
        let bounds = key::tenant_bounds(id);
        pending.overlay.clear_range(bounds.lower, bounds.upper);
        self.mark_deleted(pending, id, name);
    }

    fn mark_deleted<R: Reader>(&mut self, pending: &mut Pending<R>, id: TenantId, name: String) {
        pending.notices.retain(|notice| notice.tenant() != Some(id));
        pending.overlay.put(Family::Meta, meta::deleted_key(id), Bytes::from(name.clone().into_bytes()));
        self.deleted.insert(id, name);
        pending.notices.push(Notice::Tenant(id, TenantChange::Deleted));
    }

    pub(super) fn change_auth<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        id: TenantId,
        caller: &Caller,
        command: AuthCommand,
    ) -> Outcome {
        let Some(tenant) = self.tenants.get_mut(&id) else {
            return Outcome { revision: 0, result: Err(Refusal::TenantNotFound) };
        };

        let revision = tenant.row.revision;
        Outcome { revision, result: change_users(pending, id, tenant, self.cell.rules, caller, command) }
    }
}

fn change_users<R: Reader>(
    pending: &mut Pending<R>,
    id: TenantId,
    tenant: &mut Registered,
    rules: Rules,
    caller: &Caller,
    command: AuthCommand,
) -> Result<Reply, Refusal> {
    if !rules.have_users() {
        return Err(AuthRefusal::NotCapable.into());
    }
    check_transit(&tenant.profile)?;
    if tenant.profile.phase == TenantPhase::Suspended {
        return Err(Refusal::Suspended);
    }

    let none = Auth::default();
    let before = tenant.auth.as_deref().unwrap_or(&none);
    if let AuthCommand::LogIn { name, auth_revision, token } = command {
        before.check_login(&name, auth_revision)?;
        pending.notices.push(Notice::LoggedIn { tenant: id, name, auth_revision, token });
        return Ok(Reply::Auth);
    }

    before.check(caller, Need::Root)?;
    let mut auth = before.clone();
    auth.apply(command)?;
    if auth != *before {
        let row = auth.encode().ok_or(AuthRefusal::TooMany)?;
        pending.overlay.put(Family::Meta, meta::auth_key(id), row);
        tenant.auth = Some(Arc::new(auth));
        pending.notices.push(Notice::Auth(id));
    }
    Ok(Reply::Auth)
}

/// Returns the first whole second after this moment, because certificates state their times in
/// whole seconds.
pub fn next_second_ms(moment_ms: i64) -> i64 {
    moment_ms.div_euclid(1_000).saturating_add(1).saturating_mul(1_000)
}

/// Checks that a change of settings reaches the cell that serves the tenant. Those of a paused
/// tenant may have been copied already.
fn check_reaches(profile: &Profile, command: &TenantCommand) -> Result<(), Refusal> {
    match command {
        // This cell verifies the certificates of the clients that it proxies.
        TenantCommand::SetTrustedCa { .. } if profile.has_left() => Ok(()),
        TenantCommand::Update { .. }
        | TenantCommand::SetPhase(_)
        | TenantCommand::RevokeSerial { .. }
        | TenantCommand::RevokeBefore { .. }
        | TenantCommand::SetTrustedCa { .. } => check_transit(profile),
        TenantCommand::Create { .. }
        | TenantCommand::Delete
        | TenantCommand::Forget
        | TenantCommand::Pause { .. }
        | TenantCommand::Resume { .. }
        | TenantCommand::Leave { .. }
        | TenantCommand::Serve => Ok(()),
    }
}

/// Changes the profile.
///
/// # Errors
/// A [`Refusal`]. The profile must not be used then.
fn change_profile(profile: &mut Profile, command: TenantCommand) -> Result<(), Refusal> {
    match command {
        TenantCommand::Update { limits, labels } => {
            profile.limits.change(limits);
            profile.change_labels(labels)
        }
        TenantCommand::SetPhase(phase) => {
            profile.phase = phase;
            Ok(())
        }
        TenantCommand::RevokeSerial { serial, ends_at_ms, now_ms } => profile.revoke(serial, ends_at_ms, now_ms),
        TenantCommand::RevokeBefore { valid_from_ms } => {
            profile.revoke_before(valid_from_ms);
            Ok(())
        }
        TenantCommand::SetTrustedCa { certificates } => {
            profile.trusted_ca = certificates;
            Ok(())
        }
        TenantCommand::Pause { number } => match profile.transit {
            Some(Transit::Paused { number: other }) if other != number => Err(MoveRefusal::Other.into()),
            Some(Transit::Moved { .. } | Transit::Awaited { .. }) => Err(Refusal::Moved),
            Some(Transit::Paused { .. }) | None => {
                profile.transit = Some(Transit::Paused { number });
                Ok(())
            }
        },
        TenantCommand::Resume { number } => {
            if profile.transit == Some(Transit::Paused { number }) {
                profile.transit = None;
            }
            Ok(())
        }
        TenantCommand::Leave { to, .. } if to.bytes() > OTHER_CELL_BYTES_MAX => Err(MoveRefusal::TooLong.into()),
        TenantCommand::Leave { number, to } => match &profile.transit {
            Some(Transit::Paused { number: other }) if *other == number => {
                profile.transit = Some(Transit::Moved { to: *to });
                Ok(())
            }
            // The reply to an earlier command may have been lost.
            Some(Transit::Moved { to: known }) if *known == *to => Ok(()),
            Some(_) | None => Err(MoveRefusal::GivenUp.into()),
        },
        TenantCommand::Serve => match profile.transit {
            Some(Transit::Moved { .. }) => Err(Refusal::Moved),
            Some(Transit::Awaited { .. }) => {
                profile.transit = None;
                Ok(())
            }
            Some(Transit::Paused { .. }) | None => Ok(()),
        },
        TenantCommand::Create { .. } | TenantCommand::Delete | TenantCommand::Forget => {
            unreachable!("no change of a profile")
        }
    }
}

/// Checks that this cell takes the tenant's commands.
pub(super) fn check_transit(profile: &Profile) -> Result<(), Refusal> {
    match &profile.transit {
        None => Ok(()),
        Some(Transit::Paused { .. }) => Err(Refusal::Paused),
        Some(Transit::Moved { .. } | Transit::Awaited { .. }) => Err(Refusal::Moved),
    }
}
