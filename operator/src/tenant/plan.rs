//! The next step for a `Tenant`, from what its object and the cells say.
//!
//! What must hold:
//!
//! - No tenant is created while a cell or a backup may have the data of an earlier object with this
//!   namespace and name.
//! - The status names the cell before anything is written there, also the cell that a move goes to.
//! - A tenant moves only because a spec says so, and only where the `Cell`s allow it.
//! - Clients are led to another cell only if the former one has given the tenant up, or the spec
//!   names the other.

use std::collections::BTreeSet;

use tenure_provisioner::fleet::Residence;
use tenure_provisioner::fleet::life::KnownState;
use tenure_provisioner::fleet::member_problems::DiskRoom;
use tenure_provisioner::fleet::placement::{CellLoad, Order, least_loaded, with_backup_if_any, with_room_if_any};
use tenure_provisioner::output::{moment, shell_word};

use crate::api::cell::{GIVEN_UP_ANNOTATION, INCOMPLETE_ANNOTATION};
use crate::api::tenant::{DeletionPolicy, NAME_ANNOTATION, NEW_ANNOTATION};
use crate::jobs::TenantWork;
use crate::kept::KEPT_MAP;
use crate::objects::AS_PERSON;
use crate::problem::Problem;
use crate::reason::Reason;
use crate::unserved::LostTenants;

#[derive(Clone, Debug, Default)]
pub(super) struct TenantFacts {
    /// Of the status: `nameInCell`, `cell` and `movingTo`.
    pub(super) name: Option<String>,
    pub(super) cell: Option<String>,
    pub(super) moving_to: Option<String>,
    /// `status.abandonedCells`.
    pub(super) abandoned: Vec<String>,
    /// `spec.cell`.
    pub(super) wanted: Option<String>,
    /// The name in the cell that the object's annotation has.
    pub(super) claim: Option<String>,
    /// A Secret that an earlier object of this name had.
    pub(super) earlier_secret: Option<String>,
    /// A `Cell` that was deleted with the data of such an object.
    pub(super) deleted_cell: Option<String>,
    /// The tenants of such objects that only a backup has, although nobody has deleted them.
    pub(super) unserved: LostTenants,
    /// `source.nameInCell`, and the hash of the whole `source`.
    pub(super) source_name: Option<String>,
    pub(super) source_hash: Option<String>,
    /// The object is being deleted.
    pub(super) deletion: Option<DeletionPolicy>,
    /// Former cells may have old data, an old address or CA, or a revoked certificate.
    pub(super) is_unsettled: bool,
    /// A hash of the tenant's revocations, and of its cell's members.
    pub(super) revocations: String,
    /// A cell that the status does not name has listed the tenant.
    pub(super) is_elsewhere_too: bool,
    /// Otherwise `cells` has only the one in the status.
    pub(super) has_all_cells: bool,
    pub(super) cells: Vec<CellFacts>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct CellFacts {
    pub(super) name: String,
    /// Why it has not answered.
    pub(super) failure: Option<Problem>,
    /// It has the tenant of the status, or else these with the object's labels.
    pub(super) held: Vec<HeldTenant>,
    /// Whether it had one of those when it last answered. `None`: that is not known.
    pub(super) had_namesake: Option<bool>,
    /// It has not served since its object was made, as after the loss of all objects.
    pub(super) is_new: bool,
    /// Its restore was given up, so its backup may have more than it does.
    pub(super) is_incomplete: bool,
    /// The folders of a backup whose lost tenants may begin empty in it.
    pub(super) given_up: Vec<String>,
    /// `spec.cell` names it, or else `cellSelector` matches it.
    pub(super) is_selected: bool,
    pub(super) drains: bool,
    pub(super) allows_moves: bool,
    /// A member runs version 0.1.0.
    pub(super) is_old: bool,
    /// Why it does not take this tenant.
    pub(super) refusal: Option<Problem>,
    /// Why it takes no further tenant.
    pub(super) fullness: Option<Problem>,
    pub(super) has_capacity: bool,
    pub(super) lacks_backup: bool,
    pub(super) disk_room: DiskRoom,
    /// Tenants and bytes, with those on their way.
    pub(super) load: CellLoad,
}

#[derive(Clone, Debug)]
pub(super) struct HeldTenant {
    pub(super) name: String,
    pub(super) residence: Residence,
    pub(super) source_hash: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum TenantStep {
    AskAllCells,
    /// Writes into the status where the tenant will be created.
    Place(String),
    /// Creates it there.
    Create,
    /// Writes into the status where the tenant is, and what has to be moved or cancelled.
    Bind {
        cell: String,
        name: String,
        moving_to: Option<String>,
    },
    /// Checks that the tenant can move there, and writes that into the status.
    Announce(String),
    /// Has the new cell serve a move that is decided.
    Complete,
    /// Sets the tenant and its Secret right. `Err` says why it is not where it should be.
    Serve(Result<Option<TenantWork>, Problem>),
    /// Deletes the tenant in all cells.
    Delete,
    /// Lets the object go.
    Release,
    Refuse(Problem),
}

impl CellFacts {
    fn has(&self, is_wanted: fn(&Residence) -> bool) -> bool {
        self.held.iter().any(|held| is_wanted(&held.residence))
    }
}

impl TenantFacts {
    pub(super) fn cell(&self, name: &str) -> Option<&CellFacts> {
        self.cells.iter().find(|cell| cell.name == name)
    }

    fn failure(&self, is_needed: impl Fn(&CellFacts) -> bool) -> Option<Problem> {
        self.cells.iter().filter(|cell| is_needed(cell)).find_map(|cell| cell.failure.clone())
    }
}

pub(super) fn next_step(facts: &TenantFacts) -> TenantStep {
    let home = facts.cell.as_deref().and_then(|cell| facts.cell(cell));
    let step = match (home, &facts.name, facts.deletion) {
        (_, _, Some(DeletionPolicy::Keep)) | (None, _, Some(_)) => Ok(TenantStep::Release),
        (None, ..) if !facts.has_all_cells => Ok(TenantStep::AskAllCells),
        (None, ..) => adopt_or_place(facts),
        (Some(home), None, None) => Ok(match (&home.failure, home.held.first()) {
            (Some(failure), _) => TenantStep::Refuse(failure.clone()),
            (None, Some(held)) => {
                TenantStep::Bind { cell: home.name.clone(), name: held.name.clone(), moving_to: None }
            }
            (None, None) => TenantStep::Create,
        }),
        (Some(home), ..) if home.has(Residence::is_served) && facts.deletion.is_none() => Ok(serve(facts, home)),
        (Some(_), ..) if !facts.has_all_cells => Ok(TenantStep::AskAllCells),
        (Some(home), ..) if home.has(Residence::is_served) => delete(facts),
        (Some(home), ..) => follow(facts, home),
    };
    step.unwrap_or_else(TenantStep::Refuse)
}

/// Decides for an object without a status.
fn adopt_or_place(facts: &TenantFacts) -> Result<TenantStep, Problem> {
    let is_meant = |held: &HeldTenant| match &facts.claim {
        Some(claim) => held.name == *claim,
        None => Some(&held.name) != facts.source_name.as_ref(),
    };
    let found = facts.cells.iter().flat_map(|cell| cell.held.iter().map(move |held| (cell, held)));
    let found: Vec<_> = found.filter(|(_, held)| is_meant(held)).collect();
    let with =
        |is_wanted: fn(&Residence) -> bool| found.iter().copied().filter(move |(_, held)| is_wanted(&held.residence));

    let is_certain = facts.claim.is_some() && with(Residence::is_served).next().is_some();
    let is_restored = facts.claim.is_some() || facts.earlier_secret.is_some();
    // Beside the tenant that the annotation names there can only be a twin.
    let is_likely = |cell: &CellFacts| {
        if is_certain {
            Some(&cell.name) == facts.wanted.as_ref()
        } else {
            cell.is_selected || cell.is_new || is_restored
        }
    };
    if let Some(failure) = facts.failure(|cell| cell.had_namesake.unwrap_or(is_likely(cell))) {
        return Err(Problem::new(failure.reason, failure.message + "; it may have this Tenant's data"));
    }

    let Some((_, first)) = found.first() else { return place_unless_lost(facts) };
    let names = Vec::from_iter(found.iter().map(|(_, held)| held.name.as_str()).collect::<BTreeSet<_>>());
    let has_other_source = facts.source_hash.is_some() && first.source_hash != facts.source_hash;
    if facts.claim.is_none() && (names.len() > 1 || has_other_source) {
        let message = format!(
            "earlier Tenants of this name have left data, or had another source: choose another name, or set the \
             annotation {NAME_ANNOTATION} to one of: {}",
            names.join(", ")
        );
        return Err(Problem::new(Reason::Ambiguous, message));
    }

    let awaited = with(Residence::is_arriving).next().map(|(cell, _)| cell.name.clone());
    let served = one_of(facts, with(Residence::is_served).map(|(cell, _)| cell).collect())?;
    let left = if awaited.is_some() { with(Residence::has_left).next().map(|(cell, _)| cell) } else { None };
    let cell = served.or(left).ok_or_else(|| unknown_home(&first.name))?;
    Ok(TenantStep::Bind { cell: cell.name.clone(), name: first.name.clone(), moving_to: awaited })
}

/// Places an object whose data no cell has, unless something shows that it may have had data.
fn place_unless_lost(facts: &TenantFacts) -> Result<TenantStep, Problem> {
    let what = if let Some(claim) = &facts.claim {
        format!(
            "{claim} for this Tenant: add its Cell, run tenurectl tenant undelete {} if that tenant was deleted, or \
             remove {NAME_ANNOTATION}",
            shell_word(claim)
        )
    } else if let Some(secret) = &facts.earlier_secret {
        format!("the Secret {secret}: add its Cell, undelete the tenant with tenurectl, or delete the Secret")
    } else if let Some(cell) = &facts.deleted_cell {
        format!(
            "this Tenant, which Cell {cell} kept: create that Cell again, or remove the Tenant from the ConfigMap \
             {KEPT_MAP} of the operator"
        )
    } else if let Some(CellFacts { name, .. }) = facts.cells.iter().find(|cell| cell.is_incomplete) {
        format!(
            "this Tenant, and the backup of Cell {name} may: restore it, or remove that Cell's annotation \
             {INCOMPLETE_ANNOTATION}"
        )
    } else {
        return place(facts);
    };
    Err(Problem::new(Reason::Lost, format!("no Cell has the data of {what} to begin anew")))
}

/// Decides for an object whose data no cell has.
fn place(facts: &TenantFacts) -> Result<TenantStep, Problem> {
    let cell = choose(facts, None)?;
    let mut given_up = facts.cell(&cell).map(|cell| cell.given_up.clone()).unwrap_or_default();

    let is_meant =
        |state: &&KnownState| Some(&state.stay.name) != facts.source_name.as_ref() && !given_up.contains(&state.folder);
    let Some(KnownState { folder, stay, .. }) = facts.unserved.states.iter().find(is_meant) else {
        check_backups_read(&facts.unserved, &given_up)?;
        return Ok(TenantStep::Place(cell));
    };

    given_up.push(folder.clone());
    let annotation = shell_word(&format!("{GIVEN_UP_ANNOTATION}={}", given_up.join(",")));
    let message = format!(
        "no Cell serves this Tenant's data, which the backup's folder {folder} has as {name} until {until}: add or \
         restore the Cell of that folder, run tenurectl tenant undelete {name} --cell {cell}, or give the Tenant \
         another name. To let the Tenants of that folder begin empty in Cell {cell}, first undelete all that you want \
         back, and then run kubectl annotate --overwrite cell {cell} {annotation} {AS_PERSON}",
        name = stay.name,
        until = moment(stay.until_seconds * 1_000),
    );
    Err(Problem::new(Reason::Lost, message))
}

/// Refuses while a folder or a store that cannot be read may have the object's data.
fn check_backups_read(backups: &LostTenants, given_up: &[String]) -> Result<(), Problem> {
    if let Some(folder) = backups.missing_folders.iter().find(|folder| !given_up.contains(&folder.name)) {
        let message = format!(
            "the backup's folder {name} had this Tenant's data, and no Cell can read that folder now: bring back the \
             store in which Cell {cells} found it. To begin without that data, delete this Tenant and create it again",
            name = folder.name,
            cells = folder.cells.join(" and "),
        );
        return Err(Problem::new(Reason::BackupUnread, message));
    }

    backups.unread.as_ref().map_or(Ok(()), |why| Err(store_unread(why)))
}

pub(super) fn store_unread(why: &str) -> Problem {
    let remedy = format!("repair that store, or set the annotation {NEW_ANNOTATION}=true to begin without such data");
    let message = format!("a backup's store may have this Tenant's data: {remedy}; {why}");
    Problem::new(Reason::BackupUnread, message)
}

/// Returns the one of these cells that serves the tenant. A restore can put it into two.
fn one_of<'a>(facts: &TenantFacts, served: Vec<&'a CellFacts>) -> Result<Option<&'a CellFacts>, Problem> {
    match (served.iter().find(|cell| Some(&cell.name) == facts.wanted.as_ref()), &served[..]) {
        (None, [one, other, ..]) => Err(twins(one, other)),
        (wanted, all) => Ok(wanted.or(all.first()).copied()),
    }
}

fn twins(one: &CellFacts, other: &CellFacts) -> Problem {
    let remedy = "name the right one in spec.cell, and delete the other with tenurectl tenant delete --cell";
    Problem::new(Reason::Ambiguous, format!("Cells {} and {} both serve the tenant: {remedy}", one.name, other.name))
}

fn unknown_home(name: &str) -> Problem {
    let remedy = "add its Cell, or if it was deleted, delete its record as tenurectl check says";
    Problem::new(Reason::Moved, format!("{name} has moved, and no Cell serves it: {remedy}"))
}

/// Returns the selected cell with the fewest tenants that takes this one. Cells with room on
/// their disks come first, and among those the cells with a backup.
fn choose(facts: &TenantFacts, leaving: Option<&CellFacts>) -> Result<String, Problem> {
    let is_other = |cell: &&CellFacts| cell.is_selected && leaving.is_none_or(|home| home.name != cell.name);
    let mut open = Vec::new();
    let mut closed = Vec::new();
    let mut begun = None;
    for cell in facts.cells.iter().filter(is_other) {
        let is_begun = Some(&cell.name) == facts.moving_to.as_ref();
        let old = leaving.filter(|home| home.is_old || cell.is_old).map(|home| {
            let message = format!("Cell {} or {} has a member of 0.1.0: upgrade it", home.name, cell.name);
            Problem::new(Reason::NotMoved, message)
        });
        // A move that has begun is counted in the load. If its cell is down, it takes another.
        let passing = if is_begun { None } else { cell.failure.as_ref().or(cell.fullness.as_ref()) };
        match passing.or(cell.refusal.as_ref()).cloned().or(old) {
            Some(problem) => closed.push(problem),
            None if is_begun && cell.failure.is_none() => return Ok(cell.name.clone()),
            None if is_begun => begun = Some(cell),
            None => open.push(cell),
        }
    }

    let open = with_room_if_any(open, |cell| cell.disk_room);
    let open = with_backup_if_any(open, |cell| cell.lacks_backup);
    let best = least_loaded(open, Order::FewestTenants, |cell| cell.load).or(begun);
    match (best, &facts.wanted, &closed[..]) {
        (Some(cell), ..) => Ok(cell.name.clone()),
        (None, Some(_), [only]) => Err(only.clone()),
        (None, Some(name), _) => Err(Problem::new(Reason::CellNotFound, format!("there is no Cell {name}: create it"))),
        (None, None, []) => Err(Problem::new(Reason::NoCell, "no Cell matches: create one, or change cellSelector")),
        (None, None, all) => {
            Err(Problem::new(Reason::NoCell, Vec::from_iter(all.iter().map(|why| &*why.message)).join("; ")))
        }
    }
}

/// Decides for a tenant that the cell in its status serves.
fn serve(facts: &TenantFacts, home: &CellFacts) -> TenantStep {
    let should_leave = facts.wanted.as_ref().map_or(home.drains, |wanted| *wanted != home.name);
    let copies = || facts.moving_to.iter().chain(&facts.abandoned);
    let concerns_other_cells =
        should_leave || copies().next().is_some() || facts.is_unsettled || facts.is_elsewhere_too;
    if concerns_other_cells && !facts.has_all_cells {
        return TenantStep::AskAllCells;
    }

    if let Some(twin) = facts.cells.iter().find(|cell| cell.name != home.name && cell.has(Residence::is_served)) {
        // A move that has ended since the first cell answered looks the same.
        if facts.wanted.as_ref().or(facts.moving_to.as_ref()) != Some(&twin.name) {
            return TenantStep::Serve(Err(twins(home, twin)));
        }
        let moving_to = facts.moving_to.clone().filter(|to| *to != twin.name);
        return TenantStep::Bind { cell: twin.name.clone(), name: facts.name.clone().unwrap_or_default(), moving_to };
    }

    let goal = if should_leave { Some(goal_of_move(facts, home)) } else { None };
    // A cell that is down keeps its copy for now. One without a `Cell` keeps it for good.
    let is_down = |cell: &&String| facts.cell(cell).is_some_and(|cell| cell.failure.is_some());
    let cancelled = Vec::from_iter(copies().filter(|cell| !is_down(cell)).cloned());
    match (&facts.moving_to, goal) {
        (Some(begun), Some(Ok(goal))) if *begun == goal => TenantStep::Serve(Ok(Some(TenantWork::Move(goal)))),
        (Some(_), _) => TenantStep::Serve(Ok(Some(TenantWork::Cancel(cancelled)))),
        (None, _) if !cancelled.is_empty() => TenantStep::Serve(Ok(Some(TenantWork::Cancel(cancelled)))),
        (None, Some(Ok(goal))) => TenantStep::Announce(goal),
        (None, _) if facts.is_unsettled => TenantStep::Serve(Ok(Some(TenantWork::Forward(facts.revocations.clone())))),
        (None, Some(Err(problem))) => TenantStep::Serve(Err(problem)),
        (None, None) => TenantStep::Serve(Ok(None)),
    }
}

/// Returns the cell for a tenant that should leave its `home`.
fn goal_of_move(facts: &TenantFacts, home: &CellFacts) -> Result<String, Problem> {
    let forbidding = match facts.wanted.as_deref().and_then(|wanted| facts.cell(wanted)) {
        Some(_) if !home.allows_moves && !home.drains => home,
        Some(to) if !to.allows_moves => to,
        Some(_) | None => return choose(facts, Some(home)),
    };

    let name = facts.name.clone().unwrap_or_default();
    let to = facts.wanted.clone().unwrap_or_default();
    let message = format!(
        "Cell {} has the tenant: set allowMoves in Cell {}, or run tenurectl tenant move {name} --to-cell {to}",
        home.name, forbidding.name
    );
    Err(Problem::new(Reason::NotMoved, message))
}

fn delete(facts: &TenantFacts) -> Result<TenantStep, Problem> {
    if let [one, other, ..] = Vec::from_iter(facts.cells.iter().filter(|cell| cell.has(Residence::is_served)))[..] {
        return Err(twins(one, other));
    }

    // Such a cell may have a copy of the data.
    let is_needed = |cell: &CellFacts| {
        facts.cell.iter().chain(&facts.moving_to).chain(&facts.abandoned).any(|name| *name == cell.name)
            || cell.had_namesake == Some(true)
    };
    facts.failure(is_needed).map_or(Ok(TenantStep::Delete), Err)
}

/// Decides for a tenant that the cell in its status does not serve, or that cannot be asked there.
fn follow(facts: &TenantFacts, home: &CellFacts) -> Result<TenantStep, Problem> {
    let name = facts.name.clone().unwrap_or_default();
    let is_named =
        |cell: &CellFacts| facts.wanted.as_ref() == Some(&cell.name) || facts.moving_to.as_ref() == Some(&cell.name);

    // A cell that is down may still have the tenant, and another one an older copy.
    let served =
        facts.cells.iter().filter(|cell| cell.has(Residence::is_served) && (home.failure.is_none() || is_named(cell)));
    if let Some(cell) = one_of(facts, served.collect())? {
        // A running kube-apiserver would show the new cell's certificate to the old cell.
        if home.has(Residence::has_left) && (home.is_old || cell.is_old) && !is_named(cell) {
            let message =
                format!("Cell {} serves the tenant: set spec.cell, then restart its kube-apiservers", cell.name);
            return Err(Problem::new(Reason::Moved, message));
        }
        let moving_to = facts.moving_to.clone().filter(|to| *to != cell.name);
        let name = cell.held.first().map_or(name, |held| held.name.clone());
        return Ok(TenantStep::Bind { cell: cell.name.clone(), name, moving_to });
    }

    if home.failure.is_some() || !home.held.is_empty() {
        if let Some(failure) = home.failure.clone().or(facts.failure(|_| true)) {
            return Err(failure);
        }
        let is_arriving = facts.cells.iter().any(|cell| cell.has(Residence::is_arriving));
        return if is_arriving { Ok(TenantStep::Complete) } else { Err(unknown_home(&name)) };
    }

    // It may have been restored there.
    if let Some(failure) = facts.failure(|cell| cell.had_namesake != Some(false)) {
        return Err(failure);
    }
    if facts.deletion.is_some() {
        return delete(facts);
    }
    let message =
        format!("Cell {} has no tenant {name} any more: undelete, restore or create it with tenurectl", home.name);
    Err(Problem::new(Reason::Lost, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_object_of_a_deleted_tenant_is_told_to_undelete() {
        let annotated = TenantFacts { claim: Some("acme-1f".into()), ..TenantFacts::default() };
        let with_secret = TenantFacts { earlier_secret: Some("acme-etcd".into()), ..TenantFacts::default() };
        for (facts, words) in [(annotated, "run tenurectl tenant undelete acme-1f "), (with_secret, "undelete")] {
            let problem = place_unless_lost(&facts).unwrap_err();
            assert!(problem.message.contains(words), "{}", problem.message);
        }
    }
}
