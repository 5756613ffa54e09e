//! Tenants as operators see them: created, changed and deleted.
//!
//! A change is a command like any other, so all members make it alike, wholly or not at all. Life
//! of a creation:
//!
//! 1. [`Cell::create_tenant_with`] proposes the command, unless the tenant exists
//!    (`member/inner.rs`).
//! 2. `apply` gives the tenant its id and its rows (`storage/src/apply/tenants.rs`), and publishes
//!    it to readers.
//! 3. The reply returns, and the tenant is found by its name.
//!
//! When this member applies a change, the apply thread must not be blocked. So it only passes the
//! news on (`member/tenant_changes.rs`):
//!
//! - The tenant's connections are woken, and check whether they may go on
//!   ([`Tenant::next_change`]).
//! - A counter moves, for those who follow all tenants ([`Cell::tenants_changed`]). The creation of
//!   a tenant moves another one ([`Cell::tenants_made`]).
//! - The lessor learns whether the tenant's leases may end
//!   ([`Lessor::suspend`](crate::member::lessor::Lessor::suspend)).
//! - A deleted tenant also joins a queue. A task (`background/deleted_tenants.rs`) has the engine
//!   release its space. When that is done on the leader, the leader has the cell forget the tenant.
//!   Then nothing is known of it except that its id is not used again.
//!
//! The queue holds each tenant once. It is not persisted: when a member opens its state, storage
//! reports the tenants again that are deleted and not forgotten.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use tenure_archive::loss::Loss;
use tenure_storage::limits::LABELS_MAX;
use tenure_storage::missing::RESTRICTED_LABEL;
use tenure_storage::profile::{HAD_CLIENTS_LABEL, PROTECTED_LABEL, STOPPED_LABEL};
use tenure_storage::{
    AccessCommand, ArrivalRefusal, Command, Labels, LifeCommand, Limit, Outcome, PhaseChange, Profile, Refusal, Reply,
    Rules, TenantCommand, TenantId, TenantLimits, TenantPhase, next_second_ms,
};
use tokio::sync::watch;
use tonic::Code;

use crate::cell::Cell;
use crate::error::{CellError, MembershipError};
use crate::member::inner::Inner;
use crate::member::tenant_changes::ChangedTenants;
use crate::tenant::handle::Tenant;
use crate::tenant_name::{CreateTenantError, check_tenant_name};

/// Returns the milliseconds since 1970 by this machine's clock. For times that people read and for
/// certificates. Nothing else depends on it.
pub fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let ms = i64::try_from(since.as_millis()).unwrap_or(i64::MAX);
    #[cfg(debug_assertions)]
    let ms = ms.saturating_add(PLANTED_CLOCK_ERROR_MS.get());
    ms
}

#[cfg(debug_assertions)]
thread_local! {
    /// Internal. Lets a test give the members of one process different clocks.
    #[doc(hidden)]
    pub static PLANTED_CLOCK_ERROR_MS: std::cell::Cell<i64> = const { std::cell::Cell::new(0) };
}

/// An operator's changes to a tenant. Limits and labels that are not listed stay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantUpdate {
    /// `None` restores the cell's default.
    pub limits: Vec<(Limit, Option<u64>)>,
    /// `None` removes the label.
    pub labels: Vec<(String, Option<String>)>,
}

impl Cell {
    /// Creates a tenant, or returns the existing one.
    ///
    /// # Errors
    /// [`CreateTenantError`]; `Refusal::TooManyTenants` at the cell's limit.
    pub async fn create_tenant(&self, name: &str) -> Result<Tenant, CreateTenantError> {
        let (tenant, _) = self.create_tenant_with(name, TenantLimits::default(), Labels::default()).await?;
        Ok(tenant)
    }

    /// Creates a tenant, or returns the existing one. The second value is true if it was created.
    ///
    /// # Errors
    /// [`CreateTenantError`]; `Refusal::TooManyTenants` at the cell's limit,
    /// `Refusal::TooManyLabels`.
    pub async fn create_tenant_with(
        &self,
        name: &str,
        limits: TenantLimits,
        labels: Labels,
    ) -> Result<(Tenant, bool), CreateTenantError> {
        check_tenant_name(name)?;

        loop {
            if let Some(tenant) = self.tenant(name) {
                return Ok((tenant, false));
            }

            let create = TenantCommand::Create {
                name: name.to_string(),
                limits: limits.clone(),
                labels: labels.clone(),
                created_at_ms: now_ms(),
            };
            let (_, created) = self.0.change_tenant(TenantId(0), create).await?;

            // Storage publishes a tenant before it replies. But the tenant may have been deleted
            // again since.
            if let Some(tenant) = self.tenant(name) {
                return Ok((tenant, created));
            }
        }
    }

    /// Changes a tenant's limits and labels.
    ///
    /// # Errors
    /// `Refusal::TenantNotFound`, `Refusal::TooManyLabels`; nothing was changed.
    pub async fn update_tenant(&self, tenant: &Tenant, update: TenantUpdate) -> Result<(), CellError> {
        let TenantUpdate { limits, mut labels } = update;

        make_room(&tenant.profile(), &mut labels);
        self.0.change_tenant(tenant.id(), TenantCommand::Update { limits, labels }).await.map(drop)
    }

    /// Changes the limits of tenants that have none of their own. `None` restores the default that
    /// members have built in.
    ///
    /// # Errors
    /// If it is not known whether the change was applied.
    pub async fn update_defaults(&self, limits: Vec<(Limit, Option<u64>)>) -> Result<(), CellError> {
        let Outcome { result, .. } = self.0.propose(TenantId(0), Command::SetDefaults { limits }).await?;
        Ok(result.map(drop)?)
    }

    /// Changes how clients reach the cell. `tenant` is that of a certificate to be recorded.
    /// Returns false, and changes nothing, while a member runs a release that does not know such
    /// changes.
    ///
    /// # Errors
    /// `Refusal::TenantNotFound`, or if it is not known whether the change was applied.
    pub async fn change_access(&self, tenant: Option<&Tenant>, command: AccessCommand) -> Result<bool, CellError> {
        // The members of a new cell are about to agree on their rules.
        let agreed = self.know_rules(|rules| rules != Rules::FIRST, Refusal::MembersChanged).await;
        if agreed.is_err() || !self.0.store.rules().have_access() {
            return Ok(false);
        }

        self.0.propose(tenant.map_or(TenantId(0), Tenant::id), Command::Access(command)).await?.result?;
        Ok(true)
    }

    /// Suspends a tenant, resumes it or makes it read-only. On return this holds on this member,
    /// and on the others as soon as they have applied it.
    ///
    /// # Errors
    /// `Refusal::TenantNotFound`. Also if a stopped tenant may lack acknowledged writes.
    pub async fn set_tenant_phase(&self, tenant: &Tenant, phase: TenantPhase) -> Result<(), CellError> {
        // First, because a label that stayed would make a later suspension look like a stop.
        let labels = end_of_stop(tenant, &tenant.profile(), phase)?;
        if !labels.is_empty() {
            self.update_tenant(tenant, TenantUpdate { labels, ..TenantUpdate::default() }).await?;
        }

        self.0.change_tenant(tenant.id(), TenantCommand::SetPhase(phase)).await.map(drop)
    }

    /// Internal. Does the same and changes labels, in one command. Returns false, and changes
    /// nothing, if the tenant's phase or labels are no longer those of `seen`.
    ///
    /// # Errors
    /// Those of [`Cell::set_tenant_phase`], and `Refusal::TooManyLabels`.
    /// `ArrivalRefusal::NotCapable` below cluster version 11.
    #[doc(hidden)]
    pub async fn change_tenant_phase(
        &self,
        tenant: &Tenant,
        seen: &Profile,
        phase: TenantPhase,
        mut labels: Vec<(String, Option<String>)>,
    ) -> Result<bool, CellError> {
        if !self.0.store.rules().change_phase_with_labels() {
            return Err(Refusal::from(ArrivalRefusal::NotCapable).into());
        }
        if seen.is_stand_in() {
            return Err(CellError::undecodable());
        }

        labels.extend(end_of_stop(tenant, seen, phase)?);
        make_room(seen, &mut labels);

        let change = PhaseChange { seen_phase: seen.phase, seen_labels: seen.labels.clone(), phase, labels };
        match self.0.propose_to_tenant(tenant.id(), LifeCommand::ChangePhase(Box::new(change)).into()).await {
            Ok(_) => Ok(true),
            Err(CellError::Refused(PhaseChange::OUTDATED)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Refuses one certificate of a tenant until `ends_at_ms`.
    ///
    /// # Errors
    /// `Refusal::TenantNotFound`, `Refusal::TooManyRevoked`.
    pub async fn revoke_serial(&self, tenant: &Tenant, serial: Bytes, ends_at_ms: i64) -> Result<(), CellError> {
        let revoke = TenantCommand::RevokeSerial { serial, ends_at_ms, now_ms: now_ms() };
        self.0.change_tenant(tenant.id(), revoke).await.map(drop)
    }

    /// Refuses every certificate of a tenant that became valid before the given moment, or before
    /// now if the moment is in the future. Certificates have whole seconds, so one made within the
    /// same second is refused too. Calling it again with the same moment refuses no more.
    ///
    /// # Errors
    /// `Refusal::TenantNotFound`.
    pub async fn revoke_before(&self, tenant: &Tenant, moment_ms: i64) -> Result<(), CellError> {
        let valid_from_ms = next_second_ms(moment_ms.min(now_ms()));
        self.0.change_tenant(tenant.id(), TenantCommand::RevokeBefore { valid_from_ms }).await.map(drop)
    }

    /// Sets the CAs, in DER, that sign the certificates of a tenant's clients. With none, the
    /// cell's CA signs them again. Connections made before are closed.
    ///
    /// # Errors
    /// `Refusal::TenantNotFound`.
    pub async fn set_trusted_ca(&self, tenant: &Tenant, certificates: Vec<Bytes>) -> Result<(), CellError> {
        self.0.change_tenant(tenant.id(), TenantCommand::SetTrustedCa { certificates }).await.map(drop)
    }

    /// Deletes a tenant. On return its data is gone and its name is free. Check
    /// [`may_be_deleted`](crate::may_be_deleted) first, because members expect `default` to exist.
    ///
    /// # Errors
    /// `Refusal::TenantNotFound`. Also if a stopped tenant may lack acknowledged writes.
    pub async fn delete_tenant(&self, tenant: &Tenant) -> Result<(), CellError> {
        check_no_loss(tenant, "deleted")?;
        self.0.change_tenant(tenant.id(), TenantCommand::Delete).await.map(drop)
    }

    /// Returns a counter that moves whenever a tenant changes on this member, except when one is
    /// created.
    pub fn tenants_changed(&self) -> watch::Receiver<u64> {
        self.0.changes.seen.subscribe()
    }

    /// Returns a counter that moves whenever a tenant is created.
    pub fn tenants_made(&self) -> watch::Receiver<u64> {
        self.0.changes.made.subscribe()
    }

    /// Internal. Returns the tenants that have changed since an answer with this count.
    #[doc(hidden)]
    pub fn tenants_changed_since(&self, count: Option<u64>) -> ChangedTenants {
        self.0.changes.since(count)
    }

    /// Returns deleted tenants whose space is still being released, with the names that they had.
    pub fn deleted_tenants(&self) -> BTreeMap<TenantId, String> {
        self.0.store.deleted_tenants()
    }
}

/// Lets the hidden label give way, so that an administrator has room for all of their own.
fn make_room(profile: &Profile, labels: &mut Vec<(String, Option<String>)>) {
    let added = labels.iter().filter(|(name, value)| value.is_some() && !profile.labels.contains_key(name));
    if profile.labels.len() + added.count() > LABELS_MAX {
        labels.push((HAD_CLIENTS_LABEL.to_string(), None));
    }
}

/// Checks that a tenant may have this phase. Returns the removal of its labels of a stop, if the
/// phase ends one.
fn end_of_stop(
    tenant: &Tenant,
    profile: &Profile,
    phase: TenantPhase,
) -> Result<Vec<(String, Option<String>)>, CellError> {
    let stays_suspended = profile.phase == TenantPhase::Suspended && phase == TenantPhase::Suspended;
    let is_resumed = profile.phase == TenantPhase::Suspended && !stays_suspended;
    if is_resumed {
        check_no_loss(tenant, "resumed")?;
    }

    if stays_suspended || !profile.labels.contains_key(STOPPED_LABEL) {
        return Ok(Vec::new());
    }
    tenant.check_decodable()?;
    Ok(vec![(STOPPED_LABEL.to_string(), None), (RESTRICTED_LABEL.to_string(), None)])
}

/// Refuses a change after which nobody would keep the writes that a tenant may lack.
pub(crate) fn check_no_loss(tenant: &Tenant, refused: &str) -> Result<(), CellError> {
    // Nobody can accept a loss in settings that cannot be decoded, and only a deletion mends those.
    let profile = tenant.profile();
    if profile.is_stand_in() {
        return Ok(());
    }

    let Some(loss) = Loss::of_profile(&profile) else { return Ok(()) };
    let name = tenant.name();
    let text = format!("tenant {name:?} is not {refused}, because {}", loss.describe(name, name));
    Err(MembershipError::AtLeader { code: Code::FailedPrecondition.into(), text }.into())
}

impl Inner {
    /// Changes a tenant. While it moves, a change of its settings waits for the move's decision.
    pub(crate) async fn change_tenant(
        &self,
        tenant: TenantId,
        command: TenantCommand,
    ) -> Result<(TenantId, bool), CellError> {
        if self.store.reader(tenant).is_some_and(|reader| reader.profile().is_stand_in()) {
            // This member would not store a change of the settings.
            if command != TenantCommand::Delete {
                return Err(CellError::undecodable());
            }
            // A member that still knows of a protection must decide as this member does.
            let labels = vec![(PROTECTED_LABEL.to_string(), None)];
            self.propose(tenant, Command::Tenant(TenantCommand::Update { limits: Vec::new(), labels })).await?;
        }

        self.propose_to_tenant(tenant, Command::Tenant(command)).await
    }

    /// Proposes a change of a tenant, and does so again after a move has been given up.
    async fn propose_to_tenant(&self, tenant: TenantId, command: Command) -> Result<(TenantId, bool), CellError> {
        let deadline = tokio::time::Instant::now() + self.request_timeout;
        loop {
            match self.propose(tenant, command.clone()).await?.result {
                // If the tenant has left by then, the next attempt is refused for good.
                Err(Refusal::Paused) => match self.decided(tenant, deadline).await {
                    Ok(()) | Err(CellError::Moved) => {}
                    Err(error) => return Err(error),
                },
                result => {
                    let Reply::Tenant { id, created } = result? else {
                        unreachable!("the reply to a change of a tenant")
                    };
                    return Ok((id, created));
                }
            }
        }
    }
}
