//! Servers side by side: the same loads against each in turn, round by round, and the medians of
//! all rounds.
//!
//! The machine is shared and noisy, so no figure stands alone. Each server meets each case in each
//! round, close in time, and beside the medians the report has their ratios. All servers of a
//! section run at once on the same disk with fsync on; only one has work at a time.

mod cases;
mod choice;
mod cluster;
mod fleet;
mod idle;
mod large;
mod medians;
mod members;
mod noise;
mod noisy;
mod objects;
mod plan;
mod replication;
mod rounds;
mod scale;
mod tail;
mod tenfold;

use anyhow::Context as _;
use serde_json::{Value, json};

pub use noise::STANDING;
pub use plan::{Audience, Extent, Plan};

use crate::report::{chart, document, machine};
use crate::servers::{disk, process};

/// Measures what the plan requests of a section. Returns its entries in the report.
type Measure = fn(&Plan, &dyn Audience) -> anyhow::Result<Vec<Value>>;

/// Sections with one name in `--only`, in the report and in the document.
const SECTIONS: [(&str, Measure); 5] = [
    ("fleet", fleet::run),
    ("round-trips", replication::round_trips::run),
    ("catch-up", replication::catching_up::missed),
    ("join", replication::catching_up::joined),
    ("tenfold", tenfold::run),
];

/// The sections of objects. `--only` finds each as `objects: NAME`.
const OF_OBJECTS: [(&str, Measure); 3] =
    [("sizes", objects::sizes::run), ("floods", objects::floods::run), ("steady", objects::steady::run)];

/// Compares the servers. Writes `report.json` after each section, and at the end the charts and the
/// tables of the document. Returns the report.
///
/// # Errors
/// If a server cannot be started or driven, or a file cannot be written.
pub fn compare(plan: &Plan, audience: &dyn Audience) -> anyhow::Result<Value> {
    let extent = &plan.extent;
    let document = plan.document.as_ref().filter(|_| extent.deviations().is_empty() || plan.only_table().is_some());
    if let Some(page) = document {
        document::check(page)?;
    }
    let data = plan.dir.join("data");
    if data.exists() {
        std::fs::remove_dir_all(&data)?;
    }
    std::fs::create_dir_all(&data)?;
    let fdatasync_us = medians::median_of(&mut disk::fdatasync_us(&data)?).context("a sync")?;
    audience.line(&format!("fdatasync of 4 KiB on this disk: median {fdatasync_us:.0} µs"));
    let mut comparison = rounds::Comparison::new(plan, audience);
    comparison.note("run", machine::circumstances(&data, &plan.tenured, &plan.etcd))?;
    comparison.note("fdatasync_us", json!(fdatasync_us))?;
    comparison.section("plain", 1, false, &cases::all_cases(plan))?;
    comparison.section("tls", 1, true, &cases::main_cases(plan, 1))?;
    if extent.tenants > 1 {
        comparison.section("tenants", extent.tenants, false, &cases::main_cases(plan, extent.tenants))?;
        comparison.section("tenants-tls", extent.tenants, true, &cases::main_cases(plan, extent.tenants))?;
    }
    if extent.catch_up_writes > 0 {
        let members = members::run(&mut comparison)?;
        comparison.note("three_members", json!(members))?;
    }
    if extent.large_keys > 0 {
        comparison.note("large", json!(large::run(plan, audience)?))?;
    }
    if extent.tail_revisions > 0 {
        comparison.note("tail", json!(tail::run(plan, audience)?))?;
    }
    // An ordinary client must not inherit the scheduling that this thread gets next.
    compare_objects(&mut comparison)?;
    process::before_servers();
    if extent.tenants > 1 && noisy::is_requested(plan) {
        comparison.note("noisy_neighbour", json!(noisy::run(plan, audience)?))?;
    }
    if extent.idle_tenants > 0 {
        comparison.note("idle_tenants", idle::run(plan, audience)?)?;
    }
    if extent.idle_tenants > 0 && extent.large_keys > 0 && extent.requests("scale") {
        comparison.note("scale", scale::run(plan, audience)?)?;
    }
    for (name, section) in SECTIONS {
        run_section(&mut comparison, name, section)?;
    }
    let report = comparison.report();
    chart::write(&plan.dir, &comparison.medians())?;
    if let Some(page) = document {
        document::write_only(page, &report, plan.only_table())?;
    }
    std::fs::remove_dir_all(&data)?;
    Ok(report)
}

/// Measures the selected sections of objects. If they are all that the run has, each writes its
/// tables at once, so that a later one that fails does not lose them.
fn compare_objects(comparison: &mut rounds::Comparison<'_>) -> anyhow::Result<()> {
    let plan = comparison.plan;
    for (name, section) in OF_OBJECTS {
        if !plan.extent.selects(&format!("objects: {name}")) {
            continue;
        }

        comparison.audience.line(&format!("\nobjects: {name}"));
        run_section(comparison, name, section)?;

        if let Some(page) = &plan.document
            && plan.only_table().is_some()
        {
            document::write_only(page, &comparison.report(), Some(name))?;
        }
    }
    Ok(())
}

/// Measures a section, adds its entries to the report, and prints its tables.
fn run_section(comparison: &mut rounds::Comparison<'_>, name: &str, section: Measure) -> anyhow::Result<()> {
    let entries = section(comparison.plan, comparison.audience)?;
    if !entries.is_empty() {
        comparison.note(name, json!(entries))?;
        comparison.audience.line(&format!("\n{}", document::tables(&comparison.report(), name)));
    }
    Ok(())
}
