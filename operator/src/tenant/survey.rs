//! Asks the cells what the plan needs to know of a `Tenant`.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{join_all, try_join_all};
use k8s_openapi::api::core::v1::{Namespace, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt as _;
use kube::api::ListParams;
use kube::core::{Selector, SelectorExt as _};
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::member_problems::DiskRoom;
use tenure_provisioner::fleet::placement::{CellLoad, PlacementChange, change, disk_room, has_left, why_without_room};
use tenure_provisioner::fleet::{CellClient, Residence};
use tenure_provisioner::output;

use super::plan::{CellFacts, HeldTenant, TenantFacts};
use super::source::source_object;
use crate::api::amount::{check_within, limits_of};
use crate::api::cell::{CellObject, FOUNDED, GIVEN_UP_ANNOTATION, INCOMPLETE_ANNOTATION, WantedCapacity};
use crate::api::schema::short_hash;
use crate::api::tenant::{NAME_ANNOTATION, NAMESPACE_LABEL, SOURCE_LABEL, TenantObject, TenantObjectStatus, uid_in};
use crate::context::{Operator, is_false};
use crate::jobs::TenantWork;
use crate::kept;
use crate::link::CellLink;
use crate::listings::is_hosted;
use crate::objects::OWNER_LABEL;
use crate::problem::Problem;
use crate::reason::Reason;

/// What the cells have answered.
#[derive(Default)]
pub(super) struct TenantSurvey {
    pub(super) facts: TenantFacts,
    /// By the cell's name: the connection, and the tenants of `CellFacts::held`.
    pub(super) answers: BTreeMap<String, (CellLink, Vec<api::Tenant>)>,
}

impl TenantSurvey {
    /// Asks the cell that the object's status names.
    pub(super) async fn of_home(operator: &Operator, object: &TenantObject) -> Self {
        let status = object.status.clone().unwrap_or_default();
        let facts = TenantFacts {
            name: status.name_in_cell.clone(),
            cell: status.cell.clone(),
            moving_to: status.moving_to.clone(),
            abandoned: status.abandoned_cells.clone().unwrap_or_default(),
            wanted: object.spec.cell.clone(),
            claim: object.annotations().get(NAME_ANNOTATION).map(|name| name.trim().to_string()),
            source_name: object.spec.source.as_ref().and_then(|source| source.name_in_cell.clone()),
            source_hash: object.source_hash(),
            ..TenantFacts::default()
        };
        let mut survey = TenantSurvey { facts, answers: BTreeMap::new() };
        let Some(name) = &status.cell else { return survey };

        let answer = ask(operator, object, name).await;
        if let Ok((link, tenants)) = &answer {
            survey.facts.revocations = tenants.first().map(|tenant| revocations_of(link, tenant)).unwrap_or_default();
            survey.facts.is_unsettled = !status.is_forwarded(link.ca_bundle(), &survey.facts.revocations);
        }

        let is_known = |cell: &String| cell == name || status.former_cells.iter().flatten().any(|of| of == cell);
        let mut listed = operator.listings.namesakes(object).into_iter();
        // A record that version 0.1.0 has left stays, because Kamaji would restart for its CA.
        survey.facts.is_elsewhere_too = status.adopted.is_some()
            && listed.any(|(cell, names)| !is_known(&cell) && names.contains(&object.name_in_cell()));

        survey.add(name, answer);
        survey
    }

    fn add(&mut self, name: &str, answer: Result<(CellLink, Vec<api::Tenant>), Problem>) {
        let mut cell = CellFacts { name: name.to_string(), ..CellFacts::default() };
        match answer {
            Err(problem) => cell.failure = Some(problem),
            Ok((link, tenants)) => {
                cell.held = tenants.iter().map(held).collect();
                cell.drains = link.object.spec.drain;
                cell.is_old = link.is_old();
                self.answers.insert(name.to_string(), (link, tenants));
            }
        }
        self.facts.cells.push(cell);
    }

    /// Asks all other cells. The tenant's own was asked before them, so a move that it has decided
    /// is found in the new one.
    pub(super) async fn widen(&mut self, operator: &Operator, object: &TenantObject) -> Result<(), Problem> {
        let cells = operator.cluster_api::<CellObject>().list(&ListParams::default()).await?.items;
        let others: Vec<_> =
            cells.iter().map(|cell| cell.name_any()).filter(|name| self.facts.cell(name).is_none()).collect();
        let answers = join_all(others.iter().map(|name| ask(operator, object, name))).await;
        for (name, answer) in others.iter().zip(answers) {
            self.add(name, answer);
        }
        self.facts.has_all_cells = true;

        let is_new = self.facts.cell.is_none();
        let keepers = if is_new { kept::cells_of(operator, object).await? } else { Vec::new() };
        if is_new {
            self.facts.earlier_secret = earlier_secret(operator, object).await?;
            self.facts.deleted_cell = keepers.iter().find(|cell| self.facts.cell(cell).is_none()).cloned();
            self.drop_disowned(object).await?;
            let has_noted_folders = object.status.as_ref().is_some_and(|status| status.backup_folders.is_some());
            if has_noted_folders || self.facts.cells.iter().all(|cell| cell.held.is_empty()) {
                self.facts.unserved = operator.unserved.lost(object, self.fleet(), operator.resync).await;
                if object.is_marked_new() {
                    self.facts.unserved.unread = None;
                }
            }
        }

        // A copy is made in its source's cell. A source that is gone must not stop an adoption.
        let source = if is_new { source_object(operator, object).await.ok().flatten() } else { None };
        let of_source = source.and_then(|source| source.status?.cell);

        let mut namespace = BTreeMap::new();
        if cells.iter().any(|cell| cell.spec.namespace_selector.is_some()) {
            let name = object.namespace().unwrap_or_default();
            namespace.clone_from(operator.cluster_api::<Namespace>().get_metadata(&name).await?.labels());
        }

        let namesakes = operator.listings.namesakes(object);
        let failure = operator.jobs.failure(object);
        let selector = selector_of(object.spec.cell_selector.as_ref(), "cellSelector");
        let formers = object.status.as_ref().and_then(|status| status.former_cells.clone()).unwrap_or_default();
        for cell in &cells {
            let name = cell.name_any();
            let Some(facts) = self.facts.cells.iter_mut().find(|facts| facts.name == name) else { continue };
            facts.drains = cell.spec.drain;
            facts.allows_moves = cell.spec.allow_moves;
            facts.had_namesake = if formers.contains(&name) {
                Some(true)
            } else if let Some(listed) = namesakes.get(&name) {
                Some(!listed.is_empty())
            } else if keepers.contains(&name) {
                Some(true)
            } else {
                None
            };
            facts.is_new =
                cell.status.as_ref().is_none_or(|of| of.members.is_empty() || is_false(&of.conditions, FOUNDED));
            facts.lacks_backup = cell.lacks_backup();
            facts.is_incomplete = cell.annotations().contains_key(INCOMPLETE_ANNOTATION);
            if let Some(folders) = cell.annotations().get(GIVEN_UP_ANNOTATION) {
                facts.given_up = folders.split(',').map(|folder| folder.trim().to_string()).collect();
            }

            let matches = selector.as_ref().map_or(true, |selector| selector.matches(cell.labels()));
            facts.is_selected = match &object.spec.cell {
                Some(wanted) => *wanted == name,
                None => matches && of_source.as_ref().is_none_or(|of| *of == name),
            };

            let unfit = failure
                .clone()
                .filter(|(work, why)| *work == TenantWork::Move(name.clone()) && why.reason == Reason::CellUnfit);
            facts.refusal =
                selector.clone().and(check_admits(cell, object, &namespace)).err().or(unfit.map(|(_, why)| why));

            if facts.is_selected
                && facts.refusal.is_none()
                && let Some((link, _)) = self.answers.get_mut(&name)
            {
                let weighed = weigh(operator, cell, link, facts).await;
                facts.fullness = weighed.and(weigh_namespace(operator, cell, link, object).await).err();
            }
        }
        Ok(())
    }

    /// Forgets the records of tenants that have lost the object's labels. A record keeps those that
    /// its tenant had when it left.
    async fn drop_disowned(&mut self, object: &TenantObject) -> Result<(), Problem> {
        let held = self.facts.cells.iter().flat_map(|cell| &cell.held);
        let records: Vec<_> = held.filter(|held| held.residence.has_left()).map(|held| held.name.clone()).collect();
        let is_disowned =
            |tenant: api::Tenant| Residence::of(&tenant).is_served() && !object.is_named_in(&tenant.labels);

        for name in records {
            for (link, _) in self.answers.values_mut() {
                if link.tenant(&name).await?.is_some_and(is_disowned) {
                    for cell in &mut self.facts.cells {
                        cell.held.retain(|held| held.name != name || !held.residence.has_left());
                    }
                }
            }
        }
        Ok(())
    }

    /// Asks the cells again, and returns whether one has got a tenant with the object's labels.
    ///
    /// The backups are asked after the cells, and tell only of tenants that no cell serves. So a
    /// tenant that is undeleted between the two questions is in neither answer.
    pub(super) async fn has_missed_tenant(&self, operator: &Operator, object: &TenantObject) -> Result<bool, Problem> {
        let answers = try_join_all(self.answers.keys().map(|cell| ask(operator, object, cell))).await?;
        for ((_, seen), (_, present)) in self.answers.values().zip(answers) {
            if present.iter().any(|tenant| seen.iter().all(|earlier| earlier.name != tenant.name)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns a cell that has answered, and the tenant in it.
    pub(super) fn answer(&self, cell: &str) -> Result<(CellLink, Option<api::Tenant>), Problem> {
        if let Some((link, tenants)) = self.answers.get(cell) {
            return Ok((link.clone(), tenants.first().cloned()));
        }
        if let Some(failure) = self.facts.cell(cell).and_then(|facts| facts.failure.clone()) {
            return Err(failure);
        }
        Err(Problem::new(Reason::CellNotFound, format!("there is no Cell {cell}: create it")))
    }

    /// Returns the cells that have answered, for long work.
    pub(super) fn fleet(&self) -> Vec<CellClient> {
        self.answers.values().map(|(link, _)| link.patient()).collect()
    }

    /// Returns the cells beside `home` that proxy the tenant's clients. One that is down counts if
    /// it had the tenant before.
    pub(super) fn former_cells(&self, status: &TenantObjectStatus, home: &str) -> Option<Vec<String>> {
        let proxies = |cell: &&CellFacts| match self.answers.get(&cell.name) {
            Some((_, tenants)) => tenants.iter().any(|tenant| Residence::of(tenant).is_proxied()),
            None => status.former_cells.iter().flatten().chain(&status.cell).any(|name| *name == cell.name),
        };
        let all = self.facts.cells.iter().filter(|cell| cell.name != home).filter(proxies);
        let mut names: Vec<_> = all.map(|cell| cell.name.clone()).collect();
        names.sort();
        Some(names).filter(|names| !names.is_empty())
    }
}

async fn ask(operator: &Operator, object: &TenantObject, cell: &str) -> Result<(CellLink, Vec<api::Tenant>), Problem> {
    match ask_member(object, operator.link(cell).await?).await {
        // The loss of one member is no news for a tenant.
        Err(problem) if problem.reason == Reason::CellUnreachable => {
            operator.links.forget(cell);
            ask_member(object, operator.link(cell).await?).await
        }
        answer => answer,
    }
}

async fn ask_member(object: &TenantObject, mut link: CellLink) -> Result<(CellLink, Vec<api::Tenant>), Problem> {
    let is_placed = object.status.as_ref().is_some_and(|status| status.cell.is_some());
    let mut tenants = if is_placed {
        Vec::from_iter(link.tenant(&object.name_in_cell()).await?)
    } else {
        link.tenants(api::ListTenantsRequest { labels: object.owner_labels(), ..Default::default() }).await?
    };

    // A name without a UID may be another customer's.
    tenants
        .retain(|tenant| is_hosted(tenant) && (uid_in(&tenant.name).is_some() || object.is_named_in(&tenant.labels)));
    Ok((link, tenants))
}

/// Any revocation may have hit the certificate with which a former cell proxies the clients. And
/// its record names the voters of the present cell.
fn revocations_of(link: &CellLink, tenant: &api::Tenant) -> String {
    let voters = link.status.members.iter().filter(|member| !member.is_learner);
    let urls = BTreeSet::from_iter(voters.flat_map(|member| &member.client_urls));
    short_hash(format!("{} {} {urls:?}", tenant.credentials_valid_from_ms, tenant.revoked_serials.join(" ")))
}

fn held(tenant: &api::Tenant) -> HeldTenant {
    let source_hash = tenant.labels.get(SOURCE_LABEL).cloned();
    HeldTenant { name: tenant.name.clone(), residence: Residence::of(tenant), source_hash }
}

/// Returns the name of the object's Secret, if the operator wrote that for no other `Tenant`.
async fn earlier_secret(operator: &Operator, object: &TenantObject) -> Result<Option<String>, Problem> {
    let found = operator.api_beside::<Secret>(object).get_metadata_opt(&object.secret_name()).await?;
    let earlier = found.filter(|secret| {
        secret.labels().contains_key(OWNER_LABEL)
            && secret.owner_references().iter().all(|of| of.name == object.name_any())
    });
    Ok(earlier.map(|secret| secret.name_any()))
}

fn selector_of(selector: Option<&LabelSelector>, field: &str) -> Result<Selector, Problem> {
    Selector::try_from(selector.cloned().unwrap_or_default())
        .map_err(|error| Problem::new(Reason::NoCell, format!("{field}: {error}")))
}

/// Refuses a tenant that a `Cell` does not want. `namespace` has the labels of the object's.
fn check_admits(cell: &CellObject, object: &TenantObject, namespace: &BTreeMap<String, String>) -> Result<(), Problem> {
    let name = cell.name_any();
    let selector = selector_of(cell.spec.namespace_selector.as_ref(), &format!("namespaceSelector of Cell {name}"))?;
    if !selector.matches(namespace) {
        return Err(Problem::new(Reason::NotAllowed, format!("Cell {name} is not for this namespace: choose another")));
    }
    if cell.spec.placement().is_cordoned || cell.metadata.deletion_timestamp.is_some() {
        return Err(Problem::new(Reason::NoCell, format!("Cell {name} is cordoned by its spec, or is being deleted")));
    }

    if cell.spec.max_limits.is_empty() {
        return Ok(());
    }
    check_within(&limits_of(&object.spec.limits)?, &cell.spec.max_limits, &name)
}

/// Reads how full a cell is now, and refuses one that takes no further tenant.
async fn weigh(
    operator: &Operator,
    cell: &CellObject,
    link: &mut CellLink,
    facts: &mut CellFacts,
) -> Result<(), Problem> {
    if !link.access.is_shared {
        let message = "would shut out certificates that name none: run tenurectl cell access --shared";
        return Err(Problem::new(Reason::CellNotShared, format!("a tenant in Cell {} {message}", link.name)));
    }

    let (tenants, bytes) = operator.reservations.arriving(&link.name, None);
    link.refresh().await?;
    link.status.tenants += tenants;
    link.status.stored_bytes += bytes;
    facts.load = CellLoad::of(&link.status);

    // The cell learns of a changed spec only after this may have run.
    let of_spec = cell.spec.placement();
    let of_cell = change(link, PlacementChange::default()).await?;
    facts.has_capacity = [of_spec, of_cell].iter().any(|of| of.tenants.or(of.stored_bytes).is_some())
        || cell.spec.max_per_namespace.is_some();

    facts.disk_room = disk_room(link).await?;
    let without_room = (facts.disk_room == DiskRoom::None).then(|| why_without_room(&link.name));

    match of_spec.why_closed(link).or(of_cell.why_closed(link)).or(without_room) {
        Some(why) => Err(Problem::new(Reason::NoCell, why)),
        None => Ok(()),
    }
}

/// Refuses a cell in which the object's namespace has as much as it may.
async fn weigh_namespace(
    operator: &Operator,
    cell: &CellObject,
    link: &mut CellLink,
    object: &TenantObject,
) -> Result<(), Problem> {
    let Some((tenants_max, bytes_max)) = cell.spec.max_per_namespace.as_ref().map(WantedCapacity::bounds) else {
        return Ok(());
    };

    let namespace = object.namespace().unwrap_or_default();
    let (arriving, arriving_bytes) = operator.reservations.arriving(&link.name, Some(&namespace));
    let labels = [(NAMESPACE_LABEL.to_string(), namespace.clone())].into();
    let mut held = link.tenants(api::ListTenantsRequest { labels, ..Default::default() }).await?;
    held.retain(|tenant| !has_left(tenant));

    let tenants = held.len() as u64 + arriving;
    let bytes =
        held.iter().flat_map(|tenant| &tenant.usage).map(|usage| usage.stored_bytes).sum::<u64>() + arriving_bytes;
    if tenants_max.is_none_or(|most| tenants < most) && bytes_max.is_none_or(|most| bytes < most) {
        return Ok(());
    }

    let mut message = format!(
        "namespace {namespace} has reached maxPerNamespace of Cell {} with {tenants} tenants and {}",
        link.name,
        output::bytes(bytes)
    );
    let names = Vec::from_iter(kept::among(operator, &link.name, &held).await?.into_iter().map(|kept| kept.name));
    if !names.is_empty() {
        message +=
            "; to erase a kept tenant, create a Tenant of its name with deletionPolicy Delete, and delete that; kept: ";
        message += &names.join(", ");
    }
    Err(Problem::new(Reason::NoCell, message))
}
