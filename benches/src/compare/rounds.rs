//! The rounds of a section: each server meets each case in turn, and the report grows.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::cases::Case;
use super::medians::{median, ratios};
use super::plan::{Audience, Plan};
use crate::load::{self, Load, Measured, Stage, Target};
use crate::report;
use crate::servers::server::{Kind, Server, Setup};
use crate::servers::tls;

/// Runs of one case on one server.
type Runs = Vec<Value>;

/// A comparison that goes on: the figures so far.
pub(super) struct Comparison<'a> {
    pub(super) plan: &'a Plan,
    pub(super) audience: &'a dyn Audience,
    /// Runs by case and server, in the order of the cases.
    cases: Vec<(String, BTreeMap<String, Runs>)>,
    /// Figures of the sections that have no cases, by name.
    others: serde_json::Map<String, Value>,
}

/// A server of a section, as the loads see it.
pub(super) struct Contestant {
    pub(super) target: Target,
    /// Names of the cases that this server meets; empty = all.
    pub(super) cases: Vec<&'static str>,
    /// Processes, which end with this value.
    pub(super) servers: Vec<Server>,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(plan: &'a Plan, audience: &'a dyn Audience) -> Self {
        Comparison { plan, audience, cases: Vec::new(), others: serde_json::Map::new() }
    }

    /// Runs the selected cases of a section on servers of its own.
    pub(super) fn section(
        &mut self,
        section: &str,
        tenants: usize,
        with_tls: bool,
        cases: &[Case],
    ) -> anyhow::Result<()> {
        let named = |case: &Case| format!("{section}: {}", case.name);
        if !cases.iter().any(|case| self.plan.extent.selects(&named(case))) {
            return Ok(());
        }
        let contestants = self.contestants(section, tenants, with_tls)?;
        self.rounds(section, &contestants, cases)?;
        self.save()
    }

    /// Adds the figures of a section to the report.
    pub(super) fn note(&mut self, name: &str, figures: Value) -> anyhow::Result<()> {
        self.others.insert(name.to_owned(), figures);
        self.save()
    }

    /// Writes the report as it is now, so that a run that is interrupted keeps its finished
    /// sections.
    fn save(&self) -> anyhow::Result<()> {
        let report = serde_json::to_string_pretty(&self.report())?;
        let (new, path) = (self.plan.dir.join("report.json.new"), self.plan.dir.join("report.json"));
        std::fs::write(&new, report)?;
        Ok(std::fs::rename(new, path)?)
    }

    pub(super) fn report(&self) -> Value {
        let mut report = self.others.clone();
        report.insert("rounds".to_owned(), json!(self.plan.extent.rounds));
        report.insert("seconds_per_run".to_owned(), json!(self.plan.extent.duration.as_secs_f64()));
        report.insert("medians".to_owned(), json!(self.medians()));
        let runs: Vec<Value> =
            self.cases.iter().map(|(case, servers)| json!({ "case": case, "servers": servers })).collect();
        report.insert("runs".to_owned(), json!(runs));
        Value::Object(report)
    }

    /// One entry a case: the medians of its servers, and Tenure's ratios to etcd.
    pub(super) fn medians(&self) -> Vec<Value> {
        let entry = |(case, servers): &(String, BTreeMap<String, Runs>)| {
            let medians: BTreeMap<&String, Value> =
                servers.iter().map(|(server, runs)| (server, median(runs))).collect();
            json!({ "case": case, "servers": medians, "ratios": ratios(&medians) })
        };
        self.cases.iter().map(entry).collect()
    }

    /// Runs the selected cases: in each round, each server in turn.
    pub(super) fn rounds(&mut self, section: &str, contestants: &[Contestant], cases: &[Case]) -> anyhow::Result<()> {
        self.audience.line(&format!("\n{section}\n{}", report::head()));
        for case in cases {
            let name = format!("{section}: {}", case.name);
            if !self.plan.extent.selects(&name) {
                continue;
            }
            let mut servers: BTreeMap<String, Runs> = BTreeMap::new();
            for round in 0..self.plan.extent.rounds {
                for contestant in contestants.iter().filter(|c| c.cases.is_empty() || c.cases.contains(&case.name)) {
                    // Keys stay from round to round.
                    let measured = self.run(&contestant.target, &case.load, round > 0)?;
                    let run = report::json(case.load.workload, &contestant.target.name, &measured);
                    servers.entry(contestant.target.name.clone()).or_default().push(run);
                }
            }
            for (server, runs) in &servers {
                self.audience.line(&report::median_row(case.name, server, &median(runs)));
            }
            self.cases.push((name, servers));
        }
        Ok(())
    }

    fn run(&self, target: &Target, load: &Load, is_filled: bool) -> anyhow::Result<Measured> {
        let what = format!("{} {}", target.name, load.workload.name());
        let progress = |stage: Stage, part: f64| self.audience.progress(&what, stage, part);
        if is_filled {
            load::block_on(load::run_filled(target, load, &progress))
        } else {
            load::block_on(load::run(target, load, &progress))
        }
    }

    /// Starts the servers of a section. All run at once; only one has work at a time.
    fn contestants(&self, section: &str, tenants: usize, with_tls: bool) -> anyhow::Result<Vec<Contestant>> {
        let tls_dir = with_tls.then(|| self.plan.dir.join("data").join(format!("{section}-certificates")));
        let mut client_tls = Vec::new();
        if let Some(dir) = &tls_dir {
            let named = if tenants > 1 { 0..tenants } else { 0..0 };
            tls::make(dir, &named.collect::<Vec<_>>())?;
            for tenant in 0..tenants {
                let files = (dir.join(format!("{tenant}.crt")), dir.join(format!("{tenant}.key")));
                let identity = (tenants > 1).then_some((files.0.as_path(), files.1.as_path()));
                client_tls.push(Arc::new(tls::client(&dir.join("ca.crt"), identity)?));
            }
        }
        let mut contestants = Vec::new();
        for kind in [Kind::Tenured, Kind::Etcd, Kind::Floor] {
            // The floor has neither TLS nor tenants.
            if kind == Kind::Floor && (with_tls || tenants > 1) {
                continue;
            }
            let server = Server::start(Setup { tenants, tls_dir: tls_dir.clone(), ..self.plan.setup(kind, section) })?;
            let target = Target { tls: client_tls.clone(), ..Target::of(kind.name(), &server) };
            let cases =
                if kind == Kind::Floor { vec!["put", "put, 1 client", "put, 1000 clients"] } else { Vec::new() };
            contestants.push(Contestant { target, cases, servers: vec![server] });
        }
        if !with_tls && tenants == 1 {
            for (name, address) in &self.plan.endpoints {
                let target = Target::at(name, address);
                contestants.push(Contestant { target, cases: Vec::new(), servers: Vec::new() });
            }
        }
        Ok(contestants)
    }
}
