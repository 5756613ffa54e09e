//! `tenure-bench` drives servers of the etcd v3 API and prints what they did. See the library's
//! essay.

mod args;

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use clap::Parser as _;
use indicatif::{ProgressBar, ProgressStyle};
use tenure_benches::compare::{self, Plan, STANDING};
use tenure_benches::load::{self, Load, Stage, Target};
use tenure_benches::servers::floor::Floor;
use tenure_benches::servers::{idle, process, tls};
use tenure_benches::{report, restores};

use args::{Cli, Command, RunArgs};

/// The allocator of tenured, because `idle-tenants` measures a member in this process.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> anyhow::Result<()> {
    match Cli::parse().command {
        Command::Run(args) => run(&args),
        Command::Compare(plan) => compare(plan),
        Command::Restores(plan) => restores::measure(&plan).map(|table| say(table.trim_end())),
        Command::Document { report, document } => write_document(&report, &document),
        Command::IdleTenants { tenants, dir } => {
            let runtime = tokio::runtime::Runtime::new()?;
            say(&runtime.block_on(idle::rss_bytes_per_tenant(dir, tenants))?.to_string());
            Ok(())
        }
        Command::Floor { listen, delay_ms } => {
            let runtime = tokio::runtime::Runtime::new()?;
            runtime.block_on(Floor { delay: Duration::from_millis(delay_ms) }.serve_at(listen))
        }
    }
}

fn run(args: &RunArgs) -> anyhow::Result<()> {
    let tls = match &args.cacert {
        Some(ca) => vec![Arc::new(tls::client(ca, args.cert.as_deref().zip(args.key.as_deref()))?)],
        None => Vec::new(),
    };
    let target = Target {
        name: args.name.clone(),
        addresses: args.endpoints.clone(),
        tls,
        members: args.members.clone(),
        pids: args.pids.clone(),
    };
    if !args.json {
        say(&report::head());
    }
    if args.rate.is_some() {
        process::before_servers();
    }
    let cut = args.announce.then(|| {
        let cut = Arc::new(AtomicBool::new(false));
        let ended = Arc::clone(&cut);
        std::thread::spawn(move || {
            let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
            ended.store(true, Ordering::Relaxed);
        });
        cut
    });
    for workload in &args.workloads {
        let load = Load {
            workload: *workload,
            clients: args.clients,
            connections: args.connections,
            keys: args.keys,
            value_bytes: args.value_bytes,
            values: args.values,
            page_keys: args.page_keys,
            rate: args.rate,
            tenants: args.tenants,
            zipf: args.zipf,
            watchers: args.watchers,
            warm_up: Duration::from_secs_f64(args.warm_up),
            duration: Duration::from_secs_f64(args.duration),
            requests: args.requests,
            prefix: if args.same_keys { args.prefix.clone() } else { format!("{}{}/", args.prefix, workload.name()) },
            cut: cut.clone(),
        };
        let bar = progress_bar();
        let announced = Cell::new(!args.announce);
        let progress = |stage: Stage, part: f64| {
            if stage != Stage::Preparing && !announced.replace(true) {
                say(STANDING);
            }
            show(&bar, &workload.name(), stage, part);
        };
        let measured = if args.filled {
            load::block_on(load::run_filled(&target, &load, &progress))
        } else {
            load::block_on(load::run(&target, &load, &progress))
        };
        bar.finish_and_clear();
        let measured = measured.with_context(|| workload.name())?;
        if args.json {
            say(&report::json(*workload, &args.name, &measured).to_string());
        } else {
            say(&report::row(*workload, &args.name, &measured));
            if let Some(error) = &measured.error {
                say(&format!("  first error: {error}"));
            }
        }
    }
    Ok(())
}

struct Terminal(ProgressBar);

impl compare::Audience for Terminal {
    fn line(&self, line: &str) {
        self.0.suspend(|| say(line));
    }

    fn progress(&self, what: &str, stage: Stage, part: f64) {
        show(&self.0, what, stage, part);
    }
}

fn compare(mut plan: Plan) -> anyhow::Result<()> {
    plan.extent.rounds = plan.extent.rounds.max(1);
    plan.bench = std::env::current_exe()?;
    let terminal = Terminal(progress_bar());
    let compared = compare::compare(&plan, &terminal);
    terminal.0.finish_and_clear();
    say(&report::ratio_table(&compared?));
    say(&format!("report and charts: {}", plan.dir.display()));
    if let Some(document) = &plan.document {
        let (document, deviations) = (document.display(), plan.extent.deviations());
        say(&match deviations[..] {
            [] => format!("tables written: {document}"),
            _ if plan.only_table().is_some() => format!("table written: {document}"),
            _ => format!(
                "{document} is unchanged: a whole run writes its tables (make bench), and this one had {}",
                deviations.join(", "),
            ),
        });
    }
    Ok(())
}

fn write_document(report: &Path, document: &Path) -> anyhow::Result<()> {
    let text = std::fs::read_to_string(report).with_context(|| format!("read {}", report.display()))?;
    let parsed = serde_json::from_str(&text).with_context(|| format!("parse {}", report.display()))?;
    report::document::write(document, &parsed)?;
    say(&format!("tables written: {}", document.display()));
    Ok(())
}

fn show(bar: &ProgressBar, what: &str, stage: Stage, part: f64) {
    bar.set_message(format!("{what}: {stage:?}"));
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a share of a thousand")]
    bar.set_position((part.clamp(0.0, 1.0) * 1000.0) as u64);
}

fn progress_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{msg:32} {bar:40} {percent:>3}%").expect("a fixed template");
    ProgressBar::new(1000).with_style(style)
}

#[expect(clippy::print_stdout, reason = "the program's output")]
fn say(line: &str) {
    println!("{line}");
}
