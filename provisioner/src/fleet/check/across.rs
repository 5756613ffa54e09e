//! What only all cells together show: names that two cells serve, and forwarding that fails.

use tenure_admin_api::v1 as api;

use super::finding::{Diagnosis, Effect};
use super::operated::tenant_object;
use super::report::CellReport;
use crate::fleet::Residence;
use crate::fleet::life::TenantLife;
use crate::fleet::members::connections;
use crate::fleet::placement::is_remnant_of;
use crate::output::shell_word;

/// What one cell has under a name.
#[derive(Clone, Copy)]
struct Holding<'a> {
    cell: &'a CellReport,
    tenant: &'a api::Tenant,
    life: &'a TenantLife<'a>,
}

/// Returns the findings on the tenants of one name, each with the name of its cell.
pub(super) fn findings(namesakes: &[TenantLife<'_>], cells: &[CellReport], is_whole: bool) -> Vec<(String, Diagnosis)> {
    let mut holdings = Vec::new();
    for life in namesakes.iter().filter(|life| life.name != "default") {
        for (state, tenant) in &life.held {
            if let Some(cell) = cells.iter().find(|cell| Some(&cell.name) == state.cell.as_ref()) {
                holdings.push(Holding { cell, tenant, life });
            }
        }
    }
    let is_held = holdings.iter().any(|holding| !Residence::of(holding.tenant).has_left());

    let mut all = Vec::new();
    for &own in &holdings {
        let is_other =
            |other: &Holding<'_>| other.cell.name != own.cell.name && Residence::of(other.tenant).is_served();
        let mut served = holdings.iter().copied().filter(is_other);
        let residence = Residence::of(own.tenant);

        let found = if residence.is_served() {
            [served.next().and_then(|other| duplicate(own, other)), unproxied(own), None]
        } else if !residence.has_left() {
            continue;
        } else if let Some(home) = served.find(|home| is_remnant_of(own.tenant, home.tenant)) {
            [old_data(own, home), forwarding(own, home, cells), proxied_clients(own, home)]
        } else if is_held {
            continue;
        } else {
            [without_home(own, cells, is_whole), None, None]
        };
        all.extend(found.into_iter().flatten().map(|finding| (own.cell.name.clone(), finding)));
    }
    all
}

impl Holding<'_> {
    fn has_data(self) -> bool {
        self.tenant.usage.as_ref().is_some_and(|usage| usage.revision > 1)
    }

    fn is_suspended(self) -> bool {
        self.tenant.state() == api::State::Suspended
    }

    /// Returns a command of `tenurectl tenant` for this tenant in this cell.
    fn command(self, verb: &str) -> String {
        format!("tenurectl tenant {verb} {} --cell {}", self.tenant.name, shell_word(&self.cell.name))
    }

    /// Returns the command that points all records of a served tenant at its cell.
    fn settle(self) -> String {
        format!("tenurectl tenant move {} --to-cell {}", self.tenant.name, shell_word(&self.cell.name))
    }

    /// Returns why a client would not get through this record, if that is known.
    fn failure(self, cells: &[CellReport]) -> Option<String> {
        let name = &self.tenant.name;
        if let Some(probe) = self.cell.forwardings.get(name)
            && !probe.error.is_empty()
        {
            return Some(probe.error.clone());
        }

        let residence = Residence::of(self.tenant);
        let lacks_name = |cell: &&CellReport| {
            residence.leads_to(&cell.member_urls())
                && cell.tenants.as_ref().is_some_and(|tenants| tenants.iter().all(|tenant| tenant.name != *name))
        };
        cells.iter().find(lacks_name).map(|cell| format!("cell {:?} does not have it", cell.name))
    }
}

fn duplicate(own: Holding<'_>, other: Holding<'_>) -> Option<Diagnosis> {
    // A restored tenant keeps that time, also where it has no UID.
    let is_one = own.tenant.created_at_ms == other.tenant.created_at_ms;
    let delete = own.command("delete");
    let show = own.command("get");

    let (which, remedy) = if !own.has_data() {
        // Of two empty ones, one may stay.
        let may_stay = !other.has_data() && own.cell.name <= other.cell.name;
        if may_stay {
            return None;
        }
        (format!("this one is empty: {delete} deletes it"), show)
    } else if !other.has_data() || (is_one && other.is_suspended() && !own.is_suspended()) {
        return None;
    } else if !is_one {
        let copy = format!("tenurectl tenant clone {0} {0}-{1}", own.tenant.name, own.tenant.id);
        let which = "they are different tenants: one needs another name".to_string();
        (which, format!("{copy} --cell {}", shell_word(&own.cell.name)))
    } else if own.is_suspended() {
        (format!("this copy is suspended: once you need none of its writes, {delete} deletes it"), show)
    } else if connections(own.tenant) == 0 && connections(other.tenant) > 0 {
        ("both are one tenant, whose clients use the other one".to_string(), own.command("suspend"))
    } else {
        ("both are one tenant: suspend the one that its clients do not use".to_string(), show)
    };

    let what = format!("cell {:?} serves a tenant {:?} too, and {which}", other.cell.name, own.tenant.name);
    Some(Diagnosis::problem("duplicate", what, remedy))
}

/// A deletion also deletes the forwarding records, and an undelete does not bring those back.
fn unproxied(home: Holding<'_>) -> Option<Diagnosis> {
    let served = home.life.served().find(|state| state.cell.as_ref() == Some(&home.cell.name))?;
    let is_unused = connections(home.tenant) == 0 && !home.is_suspended();
    if !is_unused {
        return None;
    }
    let former = home.life.unproxied_cell(served)?;

    let name = &home.tenant.name;
    let what = format!(
        "{name:?} is undeleted and has no client, and its former cell {former:?} proxies it no more: move it back, give \
         its clients this cell's addresses, or suspend it"
    );
    let remedy = format!("tenurectl tenant move {name} --to-cell {}", shell_word(former));
    Some(Diagnosis::problem("forwarding", what, remedy).with(Effect::Fixes))
}

fn old_data(record: Holding<'_>, home: Holding<'_>) -> Option<Diagnosis> {
    if !record.has_data() {
        return None;
    }

    let what = format!("{:?} has left, and its old data is still here", record.tenant.name);
    Some(Diagnosis::problem("leftover", what, home.settle()).with(Effect::Fixes))
}

fn forwarding(record: Holding<'_>, home: Holding<'_>, cells: &[CellReport]) -> Option<Diagnosis> {
    let name = &record.tenant.name;
    let residence = Residence::of(record.tenant);
    let proxied = format!("{name:?} is proxied to {}", residence.proxied_to().join(","));

    // A certificate counts that was signed in the second of the revocation.
    let signed_ms = record.cell.forwardings.get(name).map(|probe| probe.not_before_ms + 1_000);
    let is_revoked = signed_ms.is_some_and(|signed_ms| signed_ms < home.tenant.credentials_valid_from_ms);
    let revocation = if is_revoked { Some("the record's certificate is revoked".to_string()) } else { None };
    if let Some(why) = record.failure(cells).or(revocation) {
        let what = format!("{proxied}, where its clients get no answer: {why}");
        return Some(Diagnosis::problem("forwarding", what, home.settle()).with(Effect::Fixes));
    }

    let listed = home.cell.client_list.tenants.get(name).map(|of| of.member_endpoints.clone());
    let present = listed.unwrap_or_else(|| home.cell.member_urls());
    let named = present.iter().filter(|url| residence.proxied_to().contains(url)).count();
    let what = match named {
        _ if named == present.len() && named == residence.proxied_to().len() => return None,
        0 => format!("{proxied}, and not to the members of its cell"),
        _ => format!("{proxied}, but the members of its cell are now at {}", present.join(",")),
    };

    // The loss of one member would cut the tenant's clients off.
    let is_problem = named == 1 && present.len() > 1;
    Some(Diagnosis::new("forwarding", is_problem, what, home.settle()).with(Effect::Fixes))
}

fn proxied_clients(record: Holding<'_>, home: Holding<'_>) -> Option<Diagnosis> {
    let count = connections(record.tenant);
    if count == 0 {
        return None;
    }

    let name = &record.tenant.name;
    let what =
        format!("{count} connections of {name:?} are proxied to its cell, until its clients restart with new flags");
    let (what, remedy) = match tenant_object(home.tenant) {
        Some(object) => (format!("{what}, which are in the Secret of the Tenant {object}"), home.command("clients")),
        None => (what, format!("tenurectl tenant credentials {name} --out {name}-credentials --force")),
    };
    Some(Diagnosis::note("forwarding", what, remedy))
}

/// Looks at a record whose tenant is in none of these cells.
fn without_home(record: Holding<'_>, cells: &[CellReport], is_whole: bool) -> Option<Diagnosis> {
    let name = &record.tenant.name;
    let has_left = format!("{name:?} has left for {}", Residence::of(record.tenant).proxied_to().join(","));
    let find_cell = "tenurectl backup cells".to_string();

    Some(match record.failure(cells) {
        _ if record.life.was_deleted() && is_whole => {
            let what = format!("{has_left}, and was deleted there: {} frees its name", record.command("delete"));
            Diagnosis::note("leftover", what, record.command("get"))
        }
        Some(why) => {
            let what = format!("{has_left}, where its clients get no answer: {why}. Start or restore that cell");
            Diagnosis::problem("leftover", what, find_cell)
        }
        None if is_whole => {
            let what = format!("{has_left}, which is no known cell: add that cell with tenurectl cell add");
            Diagnosis::note("leftover", what, find_cell)
        }
        None => return None,
    })
}
