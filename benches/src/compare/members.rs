//! Three members of each server on this machine: the same loads, the time without a leader, and how
//! a member catches up.

use std::collections::BTreeMap;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::cases::member_cases;
use super::cluster;
use super::medians::median_of;
use super::plan::base;
use super::rounds::{Comparison, Contestant};
use crate::load::{Load, Stage, Target, Workload};
use crate::servers::server::{Kind, Server};

const SECTION: &str = "three members";

/// Measures. Returns one entry a server, none if only cases are selected.
pub(super) fn run(comparison: &mut Comparison<'_>) -> anyhow::Result<Vec<Value>> {
    let (plan, audience) = (comparison.plan, comparison.audience);
    let cases = member_cases(plan);
    let is_section = plan.extent.selects(SECTION);
    if !is_section && !cases.iter().any(|case| plan.extent.selects(&format!("{SECTION}: {}", case.name))) {
        return Ok(Vec::new());
    }
    let mut contestants = Vec::new();
    for kind in [Kind::Tenured, Kind::Etcd] {
        let servers = Server::start_cell(&plan.setup(kind, "members"), 3)?;
        let members: Vec<String> = servers.iter().flat_map(Server::addresses).collect();
        let pids = servers.iter().map(Server::pid).collect();
        let target = Target { members: members.clone(), pids, ..Target::at(kind.name(), &members[0]) };
        contestants.push(Contestant { target, cases: Vec::new(), servers });
    }
    comparison.rounds(SECTION, &contestants, &cases)?;
    if !is_section {
        return Ok(Vec::new());
    }
    let mut leaderless: BTreeMap<String, Vec<f64>> = BTreeMap::new();
    for _ in 0..plan.extent.rounds {
        for contestant in &mut contestants {
            let name = contestant.target.name.clone();
            audience.progress(&format!("{name} kill -9"), Stage::Measuring, 0.0);
            let seconds = cluster::leaderless_seconds(&mut contestant.servers, &contestant.target)?;
            leaderless.entry(name).or_default().push(seconds);
        }
    }
    let writes = plan.extent.catch_up_writes;
    let mut figures = Vec::new();
    for contestant in &mut contestants {
        let name = contestant.target.name.clone();
        let progress = |stage: Stage, part: f64| audience.progress(&format!("{name} catch-up"), stage, part);
        let load = Load { keys: writes, clients: 16, connections: 16, ..base(plan, Workload::Fill) };
        let caught = cluster::catch_up(&mut contestant.servers, &contestant.target, &load, &progress)?;
        let mut without = leaderless.remove(&name).unwrap_or_default();
        let median = median_of(&mut without).context("a round")?;
        let longest = without[without.len() - 1];
        audience.line(&format!(
            "{name:<8} no leader after kill -9: {median:.2} s median, {longest:.2} s longest of {}; \
             {writes} keys missed: written by the others in {:.1} s, caught up {:.2} s after its start",
            without.len(),
            caught.written_seconds,
            caught.seconds,
        ));
        figures.push(json!({
            "server": name,
            "leaderless_seconds": without,
            "catch_up_writes": writes,
            "written_seconds": caught.written_seconds,
            "catch_up_seconds": caught.seconds,
        }));
    }
    Ok(figures)
}
