//! Carries out the plan's steps, but for the upkeep of a tenant that is served (`upkeep`).

use std::collections::BTreeSet;

use kube::ResourceExt as _;
use kube::runtime::events::EventType;
use serde_json::json;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::labels::ERASED_LABEL;
use tenure_provisioner::fleet::lockout::AccessChange;
use tenure_provisioner::fleet::placement::has_left;
use tenure_provisioner::fleet::{CellClient, PROTECTED_LABEL, Residence};
use tenure_provisioner::transfer::Silent;
use tenure_provisioner::transfer::moves::forwarding::{delete_everywhere, settle};
use tenure_provisioner::transfer::moves::{abandon, cancel, complete, move_tenant};
use tenure_provisioner::transfer::preflight::{MoveOptions, check};

use super::source;
use super::survey::TenantSurvey;
use super::suspension::is_by_administrator;
use crate::api::amount::{check_within, limits_of};
use crate::api::tenant::{NAME_ANNOTATION, ReportedUsage, Suspender, TenantObject, TenantObjectStatus};
use crate::context::{Operator, READY, set_condition, write_status};
use crate::jobs::{JobProgress, JobState, TenantWork};
use crate::objects::merge;
use crate::problem::Problem;
use crate::reason::Reason;
use crate::{kept, lockout};

/// One reconcile of a `Tenant`.
pub(super) struct TenantScope<'a> {
    pub(super) operator: &'a Operator,
    pub(super) object: TenantObject,
    /// What is written into the object at the end, or before a step that needs it there.
    pub(super) status: TenantObjectStatus,
}

impl TenantScope<'_> {
    pub(super) async fn save(&mut self) -> Result<(), Problem> {
        write_status(&self.operator.api_beside(&self.object), &mut self.object, &self.status).await?;
        self.operator.reservations.renew(&self.object, &self.status, 0);
        Ok(())
    }

    pub(super) async fn event(&self, reason: &str, message: &str) {
        self.operator.event(&self.object, EventType::Normal, reason, message).await;
    }

    pub(super) fn report_usage(&mut self, tenant: &api::Tenant) {
        let api::Usage { keys, stored_bytes, leases, revision, .. } = tenant.usage.clone().unwrap_or_default();
        let [keys, stored_bytes, leases] = [keys, stored_bytes, leases].map(u64::cast_signed);
        self.status.usage = Some(ReportedUsage { keys, stored_bytes, leases, revision });
    }

    pub(super) fn home(&self) -> String {
        self.status.cell.clone().unwrap_or_default()
    }

    /// Everything that can refuse the tenant comes before the status, because that is for good.
    /// Places nothing if the survey is outdated, so that the next one decides.
    pub(super) async fn place(&mut self, survey: &TenantSurvey, cell: String) -> Result<(), Problem> {
        limits_of(&self.object.spec.limits)?;
        source::check_unused(self.operator, &self.object, survey.fleet()).await?;
        source::find(self.operator, &self.object, &mut survey.answer(&cell)?.0).await?;
        if survey.has_missed_tenant(self.operator, &self.object).await? {
            return Ok(());
        }

        self.status.cell = Some(cell);
        self.status.adopted = Some(false);
        let message = "the tenant is being made";
        set_condition(&self.object, &mut self.status.conditions, (READY, false), "Creating", message);
        self.save().await
    }

    /// Creates an empty tenant, or returns how far its copy is.
    pub(super) async fn create(&mut self, survey: &TenantSurvey) -> Result<(), Problem> {
        let (mut link, _) = survey.answer(&self.home())?;
        let new = source::new_tenant(&self.object)?;
        check_within(&new.limits, &link.object.spec.max_limits, &link.name)?;

        if self.object.spec.source.is_none() {
            let request = api::CreateTenantRequest { name: new.name, limits: Some(new.limits), labels: new.labels };
            return Ok(link.client.create_tenant(request).await.map(drop)?);
        }

        let operator = self.operator;
        let work = TenantWork::Copy(link.name.clone());
        let job = match operator.jobs.present(&self.object, &work) {
            Some(job) => job,
            None => {
                let data = match source::find(operator, &self.object, &mut link).await {
                    // The source may have moved, so the tenant is placed anew.
                    Err(problem) if problem.reason == Reason::SourceNotFound => {
                        operator.jobs.stop(&self.object);
                        link.client.cancel_restore(api::CancelRestoreRequest { name: new.name }).await?;
                        self.status.cell = None;
                        return Err(problem);
                    }
                    found => found?,
                };
                operator.reservations.renew(&self.object, &self.status, data.bytes());
                let cell = link.patient();
                operator.jobs.ensure(&self.object, work, |progress| source::copy(cell, new, data, progress))
            }
        };
        self.report(job, Problem::new(Reason::Creating, "the source is being copied"))
    }

    /// Puts a job into the status. Returns `running` or its failure, unless it is done.
    fn report(&mut self, job: JobState, running: Problem) -> Result<(), Problem> {
        if job.is_done {
            return Ok(());
        }
        self.status.operation = Some(job.operation);
        Err(job.failure.unwrap_or(running))
    }

    /// This is recorded before any client gets credentials.
    pub(super) async fn bind(
        &mut self,
        survey: &TenantSurvey,
        cell: String,
        name: String,
        moving_to: Option<String>,
    ) -> Result<(), Problem> {
        let (reason, message) = match (&self.status.cell, &self.status.name_in_cell) {
            (None, _) => ("Adopted", format!("took over {name} in Cell {cell}, {}", contents(survey, &cell))),
            (Some(_), None) => ("Created", format!("created {name} in Cell {cell}")),
            (Some(old), Some(_)) => ("Moved", format!("Cell {cell} serves the tenant, in place of {old}")),
        };

        let status = &mut self.status;
        if status.cell.is_none() {
            status.adopted = Some(true);
        }
        status.former_cells = survey.former_cells(status, &cell);
        status.forwarding_hash = None;
        status.cell = Some(cell.clone());
        status.name_in_cell = Some(name);
        status.moving_to = moving_to;
        self.save().await?;

        self.operator.listings.add(&cell, &self.object);
        self.event(reason, &message).await;
        Ok(())
    }

    /// Has a copy of the object, as a backup of Kubernetes makes it, know that it had data.
    pub(super) async fn annotate(&mut self) -> Result<(), Problem> {
        let name = self.status.name_in_cell.as_ref();
        if name.is_some() && self.object.annotations().get(NAME_ANNOTATION) != name {
            let patch = json!({ "metadata": { "annotations": { NAME_ANNOTATION: name } } });
            self.object = merge(&self.operator.api_beside(&self.object), &self.object, patch).await?;
        }
        Ok(())
    }

    /// Returns why the tenant would not work in that cell, or else announces its move.
    pub(super) async fn announce(&mut self, survey: &TenantSurvey, to: &str) -> Result<Option<Problem>, Problem> {
        let (mut from, tenant) = survey.answer(&self.home())?;
        let (mut link, _) = survey.answer(to)?;
        let tenant = tenant.unwrap_or_default();
        if let Err(unfit) = check(&mut from, &mut link, &tenant, MoveOptions::default()).await {
            return Ok(Some(unfit.into()));
        }

        // The reservation takes its size from the status, which may have none yet.
        self.report_usage(&tenant);
        self.status.moving_to = Some(to.to_string());
        self.save().await?;
        self.event("Moving", &format!("the tenant moves from Cell {} to {to}", from.name)).await;
        Ok(None)
    }

    pub(super) async fn complete(&self, survey: &TenantSurvey) -> Result<(), Problem> {
        let mut fleet: Vec<CellClient> = survey.answers.values().map(|(link, _)| (**link).clone()).collect();
        let name = self.object.name_in_cell();
        if complete(&mut fleet, &name, &Silent).await?.is_some() {
            return Ok(());
        }

        // The move itself or a client may have been first.
        for cell in &mut fleet {
            if cell.tenant(&name).await?.is_some_and(|tenant| Residence::of(&tenant).is_served()) {
                return Ok(());
            }
        }

        let message = format!("no Cell serves {name}, and a move is unfinished: run tenurectl check");
        Err(Problem::new(Reason::Moved, message))
    }

    /// Has work on a served tenant run. Returns what is under way, or that the survey is outdated.
    pub(super) async fn work(&mut self, survey: &TenantSurvey, work: TenantWork) -> Result<(), Problem> {
        let (home, tenant) = survey.answer(&self.home())?;
        let mut home = home.patient();
        let tenant = tenant.unwrap_or_default();
        let jobs = &self.operator.jobs;

        match work.clone() {
            TenantWork::Move(to) => {
                let (link, _) = survey.answer(&to).map_err(|why| {
                    let remedy = format!("to cancel it, set spec.cell to {} or to a third Cell", home.cell.name);
                    Problem::new(why.reason, format!("the move waits for Cell {to}: {remedy}; {}", why.message))
                })?;

                let link = link.patient();
                let object = self.object.clone();
                let job = jobs.ensure(&self.object, work, |progress| leave(home, link, object, progress));
                self.report(job, Problem::new(Reason::Moving, format!("the tenant moves to Cell {to}")))?;
                Err(Problem::new(Reason::Outdated, "the tenant has moved"))
            }
            TenantWork::Cancel(cells) => {
                // A `Cell` may have been deleted.
                let others =
                    Vec::from_iter(cells.iter().filter_map(|cell| Some((**survey.answer(cell).ok()?.0).clone())));
                let is_begun = self.status.moving_to.is_some();
                let job = jobs.ensure(&self.object, work, |_| async move {
                    if is_begun {
                        abandon(&mut home, &tenant.name).await?;
                    }
                    Ok(cancel(&mut home, &others, &tenant).await.map(drop)?)
                });
                self.report(job, Problem::new(Reason::Cancelling, "the copy of a move is being deleted"))?;

                let abandoned = self.status.abandoned_cells.take().unwrap_or_default();
                let copies = abandoned.into_iter().chain(self.status.moving_to.take());
                let left = BTreeSet::from_iter(copies.filter(|cell| !cells.contains(cell)));
                self.status.abandoned_cells = Some(Vec::from_iter(left)).filter(|left| !left.is_empty());
                self.save().await?;
                Err(Problem::new(Reason::Outdated, "the move is cancelled"))
            }
            TenantWork::Forward(_) | TenantWork::Copy(_) => {
                let fleet = survey.fleet();
                let mut formers = self.status.former_cells.iter().flatten();
                let are_up = formers.try_for_each(|former| survey.answer(former).map(drop));
                let job = jobs.ensure(&self.object, work, |progress| async move {
                    settle(&fleet, &[tenant.name], &progress).await;
                    are_up
                });
                self.report(job, Problem::new(Reason::Forwarding, "former cells are being pointed at this one"))?;

                let (link, _) = survey.answer(&self.home())?;
                self.status.forwarding_hash =
                    self.status.wanted_forwarding(link.ca_bundle(), &survey.facts.revocations);
                Ok(())
            }
        }
    }

    /// Deletes the tenant, with its records and unfinished copies.
    pub(super) async fn delete(&mut self, survey: &TenantSurvey) -> Result<(), Problem> {
        let (mut home, tenant) = survey.answer(&self.home())?;
        let name = self.object.name_in_cell();

        // The cell would refuse only after the records are gone.
        if tenant.as_ref().is_some_and(|tenant| tenant.labels.contains_key(PROTECTED_LABEL)) {
            let message = format!("the tenant is protected: run tenurectl tenant unprotect {name}");
            return Err(Problem::new(Reason::CellRefused, message));
        }

        // A new Tenant of this name would be active.
        if tenant.as_ref().is_some_and(|tenant| is_by_administrator(&self.object, tenant)) {
            self.status.suspended_by = Some(Suspender::Administrator);
            let message = format!(
                "the platform has suspended the tenant: this deletion erases its data after tenurectl tenant resume {name}"
            );
            return Err(Problem::new(Reason::Suspended, message));
        }

        home.client.cancel_restore(api::CancelRestoreRequest { name: name.clone() }).await?;
        let others: Vec<_> = survey.answers.values().filter(|(link, _)| link.name != home.name).cloned().collect();
        if let Some(tenant) = tenant {
            let others = others.iter().map(|(link, _)| (***link).clone()).collect();
            delete_everywhere(&home, others, &tenant, &Silent).await?;
        } else {
            // It was deleted by hand, and may have left records.
            for (mut link, tenants) in others {
                if let Some(record) = tenants.first().filter(|tenant| has_left(tenant)) {
                    let request = api::DeleteTenantRequest { name: name.clone(), id: Some(record.id) };
                    link.client.delete_tenant(request).await?;
                }
            }
        }

        kept::forget(self.operator, &self.object).await?;
        self.event("Deleted", &format!("deleted {name} and its data")).await;
        Ok(())
    }

    /// Leaves the tenant as it is. A cell that is gone must not hold the object back.
    pub(super) async fn keep(&self, survey: &TenantSurvey) -> Result<(), Problem> {
        let Some(cell) = &self.status.cell else { return Ok(()) };
        let name = self.object.name_in_cell();

        // Half a copy is of no use.
        match (survey.answer(cell), &self.status.moving_to) {
            (Ok((mut home, None)), _) if self.status.name_in_cell.is_none() => {
                home.client.cancel_restore(api::CancelRestoreRequest { name: name.clone() }).await?;
            }
            (Ok((home, Some(tenant))), Some(to)) if Residence::of(&tenant).is_served() => {
                if let Ok(to) = self.operator.link(to).await {
                    cancel(&mut home.patient(), &[(**to).clone()], &tenant).await?;
                }
            }
            _ => {}
        }

        if !matches!(survey.answer(cell), Ok((_, None))) {
            kept::note(self.operator, cell, &self.object).await?;
        }
        self.event("Kept", &format!("Cell {cell} keeps the data as {name}")).await;
        Ok(())
    }
}

/// Says what an adopted tenant has.
fn contents(survey: &TenantSurvey, cell: &str) -> String {
    let tenant = survey.answer(cell).ok().and_then(|(_, tenant)| tenant).unwrap_or_default();
    if tenant.labels.contains_key(ERASED_LABEL) {
        return "which Kamaji has erased".to_string();
    }
    match tenant.usage.map_or(0, |usage| usage.keys) {
        0 => "which has no keys".to_string(),
        keys => format!("with its data of {keys} keys"),
    }
}

/// Moves a tenant as it is now, because the job may have been queued for long.
async fn leave(
    mut from: CellClient,
    mut to: CellClient,
    object: TenantObject,
    progress: JobProgress,
) -> Result<(), Problem> {
    let name = object.name_in_cell();
    if let Some(tenant) = from.tenant(&name).await?.filter(|tenant| Residence::of(tenant).is_served()) {
        let change_name = format!("leave-{}", from.cell.name);
        lockout::ask(&from, &object, AccessChange::Move { tenant: &name }, &change_name).await?;
        move_tenant(&mut from, &mut to, &tenant, MoveOptions::default(), &progress).await?;
    }
    Ok(())
}
