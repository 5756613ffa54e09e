//! Commands for cells: their first certificates, the list of known cells, their state and limits.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use futures::future::join_all;
use serde_json::{Value, json};
use tenure_admin_api::limits::{TENANT_LIMITS, TenantLimit};
use tenure_admin_api::v1 as api;
use tenure_provisioner::advice;
use tenure_provisioner::cell_init::{self, Member, Start};
use tenure_provisioner::cells::{Cell, Cells, CellsError, Reached};
use tenure_provisioner::connect::TlsFiles;
use tenure_provisioner::fleet::identity::CellIdentity;
use tenure_provisioner::fleet::member_problems::{DiskRoom, MemberProblems};
use tenure_provisioner::fleet::members::Members;
use tenure_provisioner::fleet::zones::{self, ZoneSpread, ZoneVerdict, Zones};
use tenure_provisioner::kubectl::PodEndpoint;
use tenure_provisioner::output::{self, Format, limit_text};
use tenure_provisioner::transfer::SHUT_OUT;
use tokio::time::timeout;

use crate::args::{InitArgs, LimitArgs};
use crate::commands::print::{explain_limits, print, print_as};
use crate::target::{Mistake, Target, complete};

/// Longest wait of `cell status` for the zones.
const ZONES_WITHIN: Duration = Duration::from_secs(2);

pub(crate) fn init(args: &InitArgs) -> anyhow::Result<()> {
    let InitArgs { out, domain, members, add_members, existing_ca, force } = args;
    let domain = domain.as_deref();
    let start = match (add_members | existing_ca, force) {
        (true, _) => Start::AddMembers,
        (false, true) => Start::Force,
        (false, false) => Start::New,
    };
    let members = members.iter().map(|text| Member::parse(text)).collect::<Result<Vec<_>, _>>()?;
    if let Some(domain) = domain.filter(|domain| !cell_init::is_host_name(domain)) {
        bail!(Mistake(format!("--domain {domain:?}: want a DNS name such as etcd.example")));
    }

    let mut cell = if *add_members { cell_init::members_in(out) } else { Vec::new() };
    if cell.is_empty() {
        cell.clone_from(&members);
    }

    cell_init::init(out, domain, &members, start)?;
    if *existing_ca {
        cell_init::sign_administrator(out)?;
    }

    for member in &members {
        // Members join one at a time, so a line does not name those that come later.
        match cell.iter_mut().find(|known| known.name == member.name) {
            Some(known) => known.clone_from(member),
            None => cell.push(member.clone()),
        }

        let name = &member.name;
        let host = member.host();
        if let Some(first) = cell.iter().find(|other| other.host() == host).filter(|first| first.name != *name) {
            eprintln!("tenurectl: warning: {} and {name} are both at {host}: give them different ports", first.name);
        }

        let state = if *add_members { " --initial-cluster-state existing" } else { "" };
        print(&format!("{}{state}\n", cell_init::command(out, domain, &cell, member)))?;
    }

    if *add_members {
        eprintln!(
            "tenurectl: add a new member with `etcdctl member add` before you start it; --initial-cluster names all \
             that have a directory in {}, so take out those that were removed. For a new cell say --existing-ca",
            out.display()
        );
    } else {
        eprintln!("tenurectl: with --shared-cell, {SHUT_OUT}");
    }
    Ok(())
}

pub(crate) async fn add(target: &Target, name: String) -> anyhow::Result<()> {
    if target.endpoint.is_empty() {
        bail!(Mistake("where is it? --endpoint https://HOST:2382, with --cacert, --cert and --key".to_string()));
    }

    let absolute = |path: &Option<PathBuf>| path.as_deref().map(std::path::absolute).transpose();
    let tls =
        TlsFiles { cacert: absolute(&target.cacert)?, cert: absolute(&target.cert)?, key: absolute(&target.key)? };
    let cell = Cell { name, endpoints: target.endpoint.clone(), tls };
    let (new, identity) = cell.identify().await?;
    let mut known = target.known_cells()?;

    if let Ok(old) = known.named(&cell.name) {
        let is_same = is_known_as(&known, old, &new, &identity).await;
        // A cell is rebuilt at its old endpoints, or with its old CA.
        let has_old_ca = old.tls.cacert.is_some() && old.tls.cacert == cell.tls.cacert;
        let may_be_rebuilt = old.endpoints == cell.endpoints || has_old_ca;
        let may_replace = is_same || (may_be_rebuilt && old.reach().await.is_err());
        if !may_replace {
            bail!(CellsError::Exists(cell.name));
        }
        if !is_same || *old != cell {
            eprintln!("tenurectl: this replaces cell {:?} at {}", cell.name, old.endpoints.join(","));
        } else if known.identity_of(&cell.name) == Some(&identity) {
            return Ok(());
        }
    }

    check_unknown(&known, &new, &identity).await?;
    Ok(known.put(&cell, Some(identity))?)
}

/// Returns whether a cell that has answered is this known one, perhaps by another way.
pub(super) async fn is_known_as(known: &Cells, old: &Cell, new: &Reached, identity: &CellIdentity) -> bool {
    if let Some(bound) = known.identity_of(&old.name) {
        return bound.is(identity);
    }
    match old.reach().await {
        Ok(old) => old.is_same_cell(new).await,
        Err(_) => false,
    }
}

/// Refuses a cell that is known under another name.
pub(super) async fn check_unknown(known: &Cells, new: &Reached, identity: &CellIdentity) -> anyhow::Result<()> {
    let own_name = new.cell.name.as_str();
    let mut other_name = known.name_of(identity).filter(|name| *name != own_name).map(str::to_string);

    // The identity of these is not enough: they have none yet, or have been forced since.
    let in_doubt = known.cells.iter().filter(|other| {
        other.name != own_name && known.identity_of(&other.name).is_none_or(|bound| bound.is(identity))
    });
    for other in join_all(in_doubt.map(Cell::reach)).await.into_iter().flatten() {
        if new.is_same_cell(&other).await {
            other_name = Some(other.cell.name);
        }
    }

    let Some(name) = other_name else { return Ok(()) };
    bail!(Mistake(format!("this cell is known as {name:?} already: use that name, or tenurectl cell remove {name}")))
}

pub(crate) async fn bind(target: &Target, format: Format, name: &str) -> anyhow::Result<()> {
    let mut known = target.known_cells()?;
    let (new, identity) = known.named(name)?.identify().await?;
    check_unknown(&known, &new, &identity).await?;
    known.bind(name, identity)?;

    eprintln!("tenurectl: {name:?} now stands for this cell");
    print_list(&[new.cell], format).await
}

/// Writes the endpoints of a known cell's present members into the list of cells, while all are up.
pub(super) async fn follow_members(target: &Target, cell: &Cell, status: &api::GetCellResponse) {
    let are_up = status.members.iter().all(|member| member.health.as_ref().is_some_and(|health| health.is_up));
    if status.members.is_empty() || !are_up || !target.known_cells().is_ok_and(|known| known.cells.contains(cell)) {
        return;
    }

    let Some(endpoints) = Members::present_endpoints(cell).await else { return };
    let name = &cell.name;
    let urls = endpoints.join(",");
    let present = Cell { endpoints, ..cell.clone() };
    match target.known_cells().and_then(|mut known| Ok(known.update(&present)?)) {
        Ok(()) => eprintln!("tenurectl: cell {name:?} is now known by the endpoints of its present members: {urls}"),
        Err(error) => eprintln!("tenurectl: warning: the members of cell {name:?} are now at {urls}: {error}"),
    }
}

pub(crate) fn remove(target: &Target, name: &str) -> anyhow::Result<()> {
    Ok(target.known_cells()?.remove(name)?)
}

pub(crate) async fn list(target: &Target, format: Format) -> anyhow::Result<()> {
    print_list(&target.fleet().await?.cells, format).await
}

pub(super) async fn print_list(cells: &[Cell], format: Format) -> anyhow::Result<()> {
    let answers = join_all(cells.iter().map(Cell::reach)).await;
    let missing = answers.iter().filter(|answer| answer.is_err()).count();

    let mut rows = Vec::new();
    let mut all = Vec::new();
    for (cell, answer) in cells.iter().zip(answers) {
        let (figures, problem) = match answer {
            Ok(Reached { status, .. }) => {
                all.push(cell_data(cell, &status));
                let members = status.members.len().to_string();
                let tenants = format!("{}/{}", status.tenants, status.tenants_max);
                let stored = output::bytes(status.stored_bytes);
                let free = output::bytes(status.disk_free_bytes);
                ([members, tenants, stored, free], String::new())
            }
            Err(error) => {
                let error = error.to_string();
                all.push(json!({ "name": cell.name, "endpoints": cell.endpoints, "error": error }));
                (Default::default(), error)
            }
        };

        let mut row = vec![cell.name.clone(), endpoints_text(cell)];
        row.extend(figures);
        row.push(problem);
        rows.push(row);
    }

    let head = ["NAME", "ENDPOINTS", "MEMBERS", "TENANTS", "STORED", "DISK FREE", "PROBLEM"];
    print_as(format, || output::table(&head, &rows), || Value::Array(all))?;
    complete(missing)
}

/// Returns the endpoints for a table. Those of pods are too long for that.
fn endpoints_text(cell: &Cell) -> String {
    match cell.endpoints.first().and_then(|endpoint| PodEndpoint::parse(endpoint)) {
        Some(PodEndpoint { kubectl, .. }) => format!("pods in {} of {}", kubectl.namespace, kubectl.context),
        None => cell.endpoints.join(","),
    }
}

pub(crate) async fn status(target: &Target, format: Format) -> anyhow::Result<()> {
    let cell = target.only_chosen().await?;
    let (status, kind, problems) = cell.status_with_problems().await?;
    let zones = zones_of(&cell, &status).await;
    let spread = ZoneSpread::of(&status, &zones);

    let rows = || status.members.iter().map(|member| member_row(member, &problems)).collect::<Vec<_>>();
    let data = || with_zones(cell_status_data(&cell, &status, &problems), &status, &zones);
    print_as(format, || output::table(&output::MEMBER_HEAD, &rows()), data)?;
    if let Some(spread) = spread {
        eprintln!("tenurectl: {}", output::printable(&spread.to_string()));
    }

    follow_members(target, &cell, &status).await;

    let voters = || status.members.iter().filter(|member| !member.is_learner);
    let working = voters().filter(|member| member.health.as_ref().is_none_or(|health| health.is_up)).count();
    match status.problem.as_str() {
        "" if 2 * working <= voters().count() => bail!(
            "only {working} of {} voters make progress: fix what the others fail at, as in \
             docs/operations/sick-machines.md or on the page that they name",
            voters().count()
        ),
        // Members that have only just started say that they are up.
        "" if !status.members.iter().any(|member| member.is_leader) => {
            bail!("the cell has no leader, so it serves nobody: repeat this in a few seconds")
        }
        "" if problems.disk_room() == DiskRoom::None => {
            bail!("the cell refuses all writes, because its disks are full: see docs/operations/disk-full.md")
        }
        "" => Ok(()),
        problem if matches!(kind, api::CellProblem::MajorityLost | api::CellProblem::NotBegun) => {
            bail!("{problem}: {}", advice::MAJORITY_LOST)
        }
        problem => bail!("{problem}"),
    }
}

/// Returns a member's row. The state of one that is up ends with what it says of itself.
fn member_row(member: &api::get_cell_response::Member, problems: &MemberProblems) -> Vec<String> {
    let mut row = output::member_row(member);
    let words = problems.in_words(member.id);
    if let Some(state) = row.last_mut()
        && member.health.as_ref().is_some_and(|health| health.is_up)
        && !words.is_empty()
    {
        *state = format!("up: {}", words.join("; "));
    }
    row
}

/// Returns no zones for a cell that does not serve, because its status matters more then.
async fn zones_of(cell: &Cell, status: &api::GetCellResponse) -> Zones {
    if !status.problem.is_empty() {
        return Zones::default();
    }

    let read = async { zones::read(&mut cell.reach().await.ok()?).await.ok() };
    timeout(ZONES_WITHIN, read).await.ok().flatten().unwrap_or_default()
}

/// A cell without zones gets no further fields.
fn with_zones(mut data: Value, status: &api::GetCellResponse, zones: &Zones) -> Value {
    let Some(spread) = ZoneSpread::of(status, zones) else { return data };

    for (at, member) in status.members.iter().enumerate() {
        data["members"][at]["zone"] = json!(zones.of(member.id));
    }
    data["survives_zone_loss"] = match spread.verdict() {
        ZoneVerdict::Survives => json!(true),
        ZoneVerdict::DependsOn(_) | ZoneVerdict::WeakenedTo(_) => json!(false),
        ZoneVerdict::Unknown => Value::Null,
    };
    data
}

pub(crate) async fn limits(target: &Target, format: Format, limits: &LimitArgs) -> anyhow::Result<()> {
    let mut reached = target.only_cell().await?;
    let (set, reset) = limits.read()?;

    // A read-only administrator may look.
    if set != api::Limits::default() || !reset.is_empty() {
        let request = api::UpdateCellRequest { default_limits: Some(set), reset_limits: reset };
        let answer = reached.client.update_cell(request).await.map_err(|status| reached.cell.call_error(status))?;
        reached.status = answer.into_inner();
    }

    let in_force = reached.status.default_limits.unwrap_or_default();
    let limits = output::limits(&in_force);
    explain_limits(format, &set, &in_force);
    let row = |limit: &TenantLimit| vec![limit.name.to_string(), limit_text(&limits, limit)];
    print_as(
        format,
        || output::table(&["LIMIT", "VALUE"], &TENANT_LIMITS.iter().map(row).collect::<Vec<_>>()),
        || json!({ "cell": reached.cell.name, "default_limits": limits }),
    )
}

fn cell_data(cell: &Cell, status: &api::GetCellResponse) -> Value {
    let members = status.members.iter().map(|member| {
        json!({
            "name": member.name,
            "id": format!("{:x}", member.id),
            "is_leader": member.is_leader,
            "is_learner": member.is_learner,
            "client_urls": member.client_urls,
        })
    });

    json!({
        "name": cell.name,
        "endpoints": cell.endpoints,
        "cluster_id": format!("{:x}", status.cluster_id),
        "timeline": Some(&status.timeline).filter(|id| !id.is_empty()),
        "members": members.collect::<Vec<_>>(),
        "tenants": status.tenants,
        "tenants_max": status.tenants_max,
        "stored_bytes": status.stored_bytes,
        "disk_free_bytes": status.disk_free_bytes,
        "version": status.version,
        "issues_credentials": status.issues_credentials,
        "default_limits": output::limits(&status.default_limits.unwrap_or_default()),
    })
}

/// Returns [`cell_data`] with the health of each member.
fn cell_status_data(cell: &Cell, status: &api::GetCellResponse, problems: &MemberProblems) -> Value {
    let mut data = cell_data(cell, status);
    for (at, member) in status.members.iter().enumerate() {
        output::add_health(&mut data["members"][at], member);
        add_problems(&mut data["members"][at], problems.of(member.id));
    }
    data["problem"] = Some(&status.problem).filter(|problem| !problem.is_empty()).cloned().into();
    data
}

/// Both fields are null for a member that does not tell.
fn add_problems(data: &mut Value, member: Option<&api::MemberProblems>) {
    let problem = |problem: &api::member_problems::Problem| json!({ "kind": problem.kind, "text": problem.text });
    data["problems"] = json!(member.map(|member| Vec::from_iter(member.problems.iter().map(problem))));
    data["copy"] = json!(member.and_then(|member| member.copy).map(|copy| {
        json!({ "copied_bytes": copy.copied_bytes, "whole_bytes": copy.whole_bytes, "seconds_left": copy.seconds_left })
    }));
}
