//! `tenure-operator`: cells and tenants as Kubernetes objects (docs/design/operator.md).
//!
//! The process waits until it leads, and then runs two controllers (`process`). Each reads one
//! object (`api`), asks its cell (`link`), does what is missing (`cell`, `tenant`), and writes the
//! object's status (`context`). Copies and moves run beside the reconciles (`jobs`).
//!
//! What must hold:
//!
//! - Every decision follows from Kubernetes' objects and the cell. Memory holds only caches and
//!   work that can be repeated, so the process may end between any two calls.
//! - Nothing is written where nothing has changed, and no object of another owner is written.
//! - An object that cannot be served gets a condition and an event. It stops no other object.
//!
//! Left out: what gives data up, such as the choice of a survivor. A person decides that.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod api;
mod cell;
mod context;
mod jobs;
mod kept;
mod keyring;
mod link;
mod listings;
mod loads;
mod lockout;
mod objects;
mod pki;
mod planes;
mod problem;
mod process;
mod reason;
mod reservations;
mod returns;
#[cfg(test)]
mod seeds;
mod tenant;
mod unserved;

use std::io::Write as _;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::context::Operator;
use crate::process::leader::Candidate;
use crate::process::metrics::{OperatorMetrics, listen};

/// Runs the Cells and Tenants of a Kubernetes cluster. It finds the cluster as kubectl does.
#[derive(Parser)]
#[command(version)]
struct OperatorArgs {
    /// Namespace of the cells' pods and Secrets. Default: that of the pod, or of the kubeconfig.
    #[arg(long)]
    namespace: Option<String>,
    /// Seconds between two looks at an unchanged object. It is also the longest backoff.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3600))]
    resync_seconds: u64,
    /// Seconds after which another operator takes over from a leader that is silent.
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u16).range(2..))]
    lease_seconds: u16,
    /// Address and port of /healthz and /metrics; 0.0.0.0 and [::] both mean IPv4 and IPv6.
    /// Default: they are not served.
    #[arg(long)]
    listen: Option<SocketAddr>,
    /// Prints the CustomResourceDefinitions and exits.
    #[arg(long)]
    print_crds: bool,
}

/// An unoptimised reconcile that restores a tenant from the backup needs more than the usual 2 MiB.
/// Only the pages that a thread touches take memory.
const STACK_BYTES: usize = 8 << 20;

fn main() -> ExitCode {
    let args = OperatorArgs::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_stack_size(STACK_BYTES)
        .enable_all()
        .build();

    match runtime.map_err(anyhow::Error::from).and_then(|runtime| runtime.block_on(run(args))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("tenure-operator: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(args: OperatorArgs) -> anyhow::Result<()> {
    if args.print_crds {
        return Ok(std::io::stdout().write_all(api::definitions().as_bytes())?);
    }

    let wanted = std::env::var(EnvFilter::DEFAULT_ENV).ok().filter(|wanted| !wanted.is_empty());
    let filter = wanted.and_then(|wanted| EnvFilter::try_new(wanted).ok()).unwrap_or_else(|| EnvFilter::new("info"));
    let log = tracing_subscriber::fmt().json().flatten_event(true).with_span_list(false).with_current_span(false);
    log.with_env_filter(filter).with_writer(std::io::stderr).init();

    let config = kube::Config::infer().await;
    let config = config.map_err(|error| anyhow::anyhow!("find the cluster: {error}; set KUBECONFIG"))?;
    let namespace = args.namespace.unwrap_or_else(|| config.default_namespace.clone());
    let operator = Arc::new(Operator::new(config.try_into()?, namespace, Duration::from_secs(args.resync_seconds)));
    let metrics = Arc::new(OperatorMetrics::of(Arc::clone(&operator.loads)));

    let supervisor = tenure_tasks::Supervisor::default();
    let mut tasks = tokio::task::JoinSet::new();
    if let Some(address) = args.listen {
        let listener = listen(address).await.with_context(|| format!("listen on {address}"))?;
        supervisor.needed(&mut tasks, "metrics", Arc::clone(&metrics).serve(listener));
    }

    let mut terminated = signal(SignalKind::terminate())?;
    let mut candidate = Candidate::new(operator.own_api(), args.lease_seconds);
    tokio::select! {
        () = candidate.lead(process::controllers::run(operator, metrics)) => {
            anyhow::bail!("the Lease was not renewed in time, so another operator may lead: start this one again")
        }
        panicked = supervisor.failed() => return Err(panicked.into()),
        _ = terminated.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    candidate.resign().await;
    Ok(())
}
