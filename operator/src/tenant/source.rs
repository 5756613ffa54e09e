//! The first data of a tenant: none, a clone of another tenant, or a moment out of a backup.
//!
//! An object may copy only tenants of its own namespace. All others count as missing, in the same
//! words.
//!
//! A source may stay in Git. So one that names a past, or a tenant without an object, is not copied
//! a second time for the same namespace and name, unless a person says so.

use kube::ResourceExt as _;
use kube::api::ListParams;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::hosted::is_suspended_by_hand;
use tenure_provisioner::fleet::life::KnownState;
use tenure_provisioner::fleet::{CellClient, Residence};
use tenure_provisioner::output::{moment, shell_word};
use tenure_provisioner::transfer::backup::{PastHistory, Until};
use tenure_provisioner::transfer::clone::clone_tenant;
use tenure_provisioner::transfer::locate::{WantedPast, locate};
use tenure_provisioner::transfer::restore::{Comeback, from_backup, last_states};
use tenure_provisioner::transfer::{NewTenant, TransferError};
use tonic::Code;

use super::plan::store_unread;
use crate::api::amount::limits_of;
use crate::api::cell::CellObject;
use crate::api::tenant::{COPY_AGAIN_ANNOTATION, NAMESPACE_LABEL, SOURCE_LABEL, TenantObject};
use crate::context::Operator;
use crate::jobs::JobProgress;
use crate::link::CellLink;
use crate::problem::Problem;
use crate::reason::Reason;

/// A source that exists, and that the object may read.
pub(super) enum FirstData {
    Empty,
    Clone { from: Box<api::Tenant>, at_revision: i64 },
    Backup(Box<PastHistory>),
}

/// Returns the object that `source.tenant` names.
pub(super) async fn source_object(operator: &Operator, object: &TenantObject) -> Result<Option<TenantObject>, Problem> {
    let Some(name) = object.spec.source.as_ref().and_then(|source| source.tenant.as_ref()) else {
        return Ok(None);
    };
    let missing =
        Problem::new(Reason::SourceNotFound, format!("this namespace has no Tenant {name}: name another source"));
    let source = operator.api_beside(object).get_opt(name).await?.ok_or(missing)?;
    Ok(Some(source))
}

/// Refuses a source of which an earlier object of this name had a copy, by what the backups know.
/// The same manifest would otherwise bring back an older state than that copy had at its end.
/// A store that fails may hide such a copy.
pub(super) async fn check_unused(
    operator: &Operator,
    object: &TenantObject,
    cells: Vec<CellClient>,
) -> Result<(), Problem> {
    let Some(source) = &object.spec.source else { return Ok(()) };
    let is_fresh_clone = source.tenant.is_some() && source.revision.is_none() && source.time.is_none();
    if is_fresh_clone {
        return Ok(());
    }

    let copies = operator.unserved.copies(object, cells).await?;
    let is_of_source = |state: &&KnownState| state.labels().get(SOURCE_LABEL) == object.source_hash().as_ref();
    let of_source = copies.states.iter().filter(is_of_source);
    let last_copy = of_source.max_by_key(|state| (state.stay.until_seconds, state.stay.id));
    if let Some(copy) = last_copy {
        check_copied_again(object, copy)?;
    }

    match copies.unread {
        Some(why) if !object.is_marked_new() => Err(store_unread(&why)),
        _ => Ok(()),
    }
}

fn check_copied_again(object: &TenantObject, copy: &KnownState) -> Result<(), Problem> {
    if object.annotations().get(COPY_AGAIN_ANNOTATION) == Some(&copy.stay.name) {
        return Ok(());
    }
    let message = format!(
        "spec.source was copied for an earlier Tenant of this name, which had its own data until {until}. To get that \
         data back, run tenurectl tenant undelete {name}; to go back to the source once more, set the annotation \
         {COPY_AGAIN_ANNOTATION}={name}",
        name = shell_word(&copy.stay.name),
        until = moment(copy.stay.until_seconds * 1_000),
    );
    Err(Problem::new(Reason::SourceUsed, message))
}

pub(super) async fn find(
    operator: &Operator,
    object: &TenantObject,
    link: &mut CellLink,
) -> Result<FirstData, Problem> {
    let Some(source) = &object.spec.source else {
        return Ok(FirstData::Empty);
    };

    let of_object = source_object(operator, object).await?.map(|source| source.name_in_cell());
    let from = of_object.or(source.name_in_cell.clone()).unwrap_or_default();
    let served = link.tenant(&from).await?.filter(|from| Residence::of(from).is_served());

    let has_revision = |from: &api::Tenant| {
        source.revision.zip(from.usage.as_ref()).is_none_or(|(revision, usage)| revision >= usage.compact_revision)
    };
    let until = source.time.as_ref().map(|time| Until::Seconds(time.0.as_second()));
    let mut fleet = SourceFleet { present: served.clone(), ..SourceFleet::default() };
    let clonable = served.filter(|from| until.is_none() && has_revision(from));
    let until = until.or(source.revision.map(Until::Revision));
    let found = match (clonable, until) {
        (Some(from), _) => Ok(FirstData::Clone { from: Box::new(from), at_revision: source.revision.unwrap_or(0) }),
        (None, Some(until)) => {
            fleet.ask_all(operator, &from).await?;
            match locate(&fleet.cells, None, WantedPast { name: &from, until, present: fleet.present.as_ref() }).await {
                Ok(past) => Ok(FirstData::Backup(past.into())),
                Err(error) => Err(why_missing(error)?),
            }
        }
        (None, None) => Err(None),
    };

    let owner = match &found {
        Ok(FirstData::Clone { from, .. }) => from.labels.get(NAMESPACE_LABEL),
        Ok(FirstData::Backup(past)) => past.facts.newest.labels.get(NAMESPACE_LABEL),
        Ok(FirstData::Empty) | Err(_) => None,
    };
    let is_own = owner == object.namespace().as_ref() && !fleet.has_disowned(&found, owner).await?;

    match found {
        // The copy would be a way round the suspension.
        Ok(data) if is_own && fleet.has_suspended(&from, &data).await? => {
            let message = format!("the platform has suspended {from}, so only tenurectl can copy that tenant");
            Err(Problem::new(Reason::NotAllowed, message))
        }
        Ok(data) if is_own => Ok(data),
        Err(Some(why)) => Err(Problem::new(Reason::SourceNotFound, why)),
        Ok(_) | Err(None) => {
            let cell = &link.name;
            let namespace = object.namespace().unwrap_or_default();
            let message = format!("Cell {cell} knows no tenant {from} with the label {NAMESPACE_LABEL}={namespace}");
            Err(Problem::new(Reason::SourceNotFound, message + ": name another source, or its cell"))
        }
    }
}

/// The cells that were asked for a source.
#[derive(Default)]
struct SourceFleet {
    /// Those that answer. The one that serves the source is first, because it knows the newest
    /// settings.
    cells: Vec<CellClient>,
    /// The name of one that does not answer.
    silent: Option<String>,
    /// The source as a cell serves it now.
    present: Option<api::Tenant>,
}

impl SourceFleet {
    async fn ask_all(&mut self, operator: &Operator, name: &str) -> Result<(), Problem> {
        for cell in operator.cluster_api::<CellObject>().list_metadata(&ListParams::default()).await? {
            let Ok(mut link) = operator.link(&cell.name_any()).await else {
                self.silent = Some(cell.name_any());
                continue;
            };
            let served = link.tenant(name).await?.filter(|tenant| Residence::of(tenant).is_served());
            self.cells.insert(if served.is_some() { 0 } else { self.cells.len() }, link.patient());
            self.present = self.present.take().or(served);
        }
        Ok(())
    }

    /// Returns whether the source has lost this owner after a move. The backup of a former cell
    /// has only the labels with which the source has left.
    async fn has_disowned<E>(&self, found: &Result<FirstData, E>, owner: Option<&String>) -> Result<bool, Problem> {
        let Ok(FirstData::Backup(past)) = found else { return Ok(false) };
        if !past.facts.newest.has_left() {
            return Ok(false);
        }
        if let Some(present) = &self.present {
            return Ok(present.labels.get(NAMESPACE_LABEL) != owner);
        }

        let last = last_states(self.cells.clone(), past).await?;
        Ok(last.iter().any(|state| !state.has_moved() && state.labels().get(NAMESPACE_LABEL) != owner))
    }

    /// Returns whether `tenurectl` has suspended the source, wherever that was last.
    async fn has_suspended(&self, name: &str, data: &FirstData) -> Result<bool, Problem> {
        let (None, FirstData::Backup(past)) = (&self.present, data) else {
            return Ok(self.present.as_ref().is_some_and(is_suspended_by_hand));
        };
        let last = last_states(self.cells.clone(), past).await?;

        if let Some(cell) = &self.silent
            && last.iter().any(KnownState::has_moved)
        {
            let message = format!(
                "{name} has moved, perhaps to Cell {cell}, which does not answer and may have suspended it: wait for \
                 that Cell, delete the Cell if it is lost, or copy with tenurectl tenant restore"
            );
            return Err(Problem::new(Reason::CellUnreachable, message));
        }
        Ok(past.was_suspended_by_hand() || last.iter().any(KnownState::is_suspended_by_hand))
    }
}

/// Returns why a backup lacks a moment, or `None` if it lacks the tenant. Other failures stay.
fn why_missing(error: TransferError) -> Result<Option<String>, Problem> {
    match error.status().map(|status| (status.code(), status.message())) {
        Some((Code::NotFound, _)) => Ok(None),
        Some((Code::FailedPrecondition | Code::OutOfRange, message)) => Ok(Some(message.to_string())),
        Some(_) => Err(error.into()),
        None => Ok(Some(error.to_string())),
    }
}

impl FirstData {
    /// Returns about how large the copy will be, or 0 if that is not known.
    pub(super) fn bytes(&self) -> u64 {
        if let FirstData::Clone { from, .. } = self {
            from.usage.as_ref().map_or(0, |usage| usage.stored_bytes)
        } else {
            0
        }
    }
}

pub(super) fn new_tenant(object: &TenantObject) -> Result<NewTenant, Problem> {
    let limits = limits_of(&object.spec.limits)?;
    Ok(NewTenant { name: object.name_in_cell(), limits, labels: object.labels_in_cell(), replace: false })
}

/// Creates the tenant as a copy. One that was interrupted goes on.
pub(super) async fn copy(
    mut cell: CellClient,
    new: NewTenant,
    data: FirstData,
    progress: JobProgress,
) -> Result<(), Problem> {
    match data {
        FirstData::Empty => {}
        FirstData::Clone { from, at_revision } => {
            drop(clone_tenant(&mut cell, &from, at_revision, new, &progress).await?)
        }
        FirstData::Backup(mut past) => {
            from_backup(&mut cell, new, &mut past, Comeback::Data { raises: false }, &progress).await?;
        }
    }
    Ok(())
}
