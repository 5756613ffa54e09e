//! `cell discover`: adds the managed cells of a Kubernetes cluster to the known cells.

use std::collections::BTreeMap;
use std::env;
use std::process::Stdio;

use anyhow::{Context as _, anyhow, ensure};
use tenure_provisioner::cells::{Cell, Cells};
use tenure_provisioner::kubectl::{Kubectl, PodEndpoint};
use tenure_provisioner::output::{Format, printable};

use crate::args::DiscoverArgs;
use crate::commands::cell;
use crate::target::Target;

/// Prints a line `CELL POD` for each member.
const MEMBER_LINES: &str =
    r#"--output=jsonpath={range .items[*]}{.metadata.labels.tenure\.dev/cell} {.metadata.name}{"\n"}{end}"#;

const CELL_NAMES: &str = "--output=jsonpath={.items[*].metadata.name}";

pub(super) async fn run(target: &Target, format: Format, args: &DiscoverArgs) -> anyhow::Result<()> {
    let kubectl = chosen_cluster(args)?;
    let found = endpoints_by_cell(&kubectl)?;
    let prefix = args.prefix.as_deref().unwrap_or_default();
    let cells = Vec::from_iter(found.iter().map(|(name, endpoints)| Cell {
        name: format!("{prefix}{name}"),
        endpoints: endpoints.clone(),
        ..Cell::default()
    }));
    let mut known = target.known_cells()?;
    for new in &cells {
        check_name(&known, new, &kubectl).await?;
    }
    for new in cells {
        known.cells.retain(|old| old.name != new.name);
        known.add(new)?;
    }

    // The caller need not have the right to list Cells.
    let objects = output_of(&kubectl, &["get", "cells.tenure.dev", CELL_NAMES], Stdio::null()).ok();
    let objects = objects.map(|names| Vec::from_iter(names.split_whitespace().map(|name| format!("{prefix}{name}"))));
    for name in objects.iter().flatten().filter(|name| known.named(name).is_err()) {
        let name = printable(name);
        eprintln!("tenurectl: warning: Cell {name} has no pods: if it is external, add it with tenurectl cell add");
    }
    for old in known.cells.iter().filter(|old| is_in(old, &kubectl)) {
        if found.values().all(|endpoints| *endpoints != old.endpoints) {
            let name = printable(&old.name);
            eprintln!(
                "tenurectl: warning: {name} has no pods: if its Cell is deleted, run tenurectl cell remove {name}"
            );
        }
    }
    cell::list(target, format).await
}

fn is_in(cell: &Cell, kubectl: &Kubectl) -> bool {
    cell.endpoints.iter().filter_map(|endpoint| PodEndpoint::parse(endpoint)).any(|pod| pod.kubectl == *kubectl)
}

async fn are_one(old: &Cell, new: &Cell) -> bool {
    let (Ok(old), Ok(new)) = tokio::join!(old.reach(), new.reach()) else { return false };
    old.is_same_cell(&new).await
}

/// Returns the cluster that `kubectl` would use here, in a form that holds in any other shell.
fn chosen_cluster(args: &DiscoverArgs) -> anyhow::Result<Kubectl> {
    let files = match &args.kubeconfig {
        Some(file) => vec![std::fs::canonicalize(file).with_context(|| format!("read {}", file.display()))?],
        None => {
            env::split_paths(&env::var_os("KUBECONFIG").unwrap_or_default()).flat_map(std::path::absolute).collect()
        }
    };
    let kubeconfig =
        env::join_paths(files)?.into_string().map_err(|path| anyhow!("{} is not UTF-8", path.display()))?;
    let context = args.context.clone().unwrap_or_default();
    let mut kubectl = Kubectl { kubeconfig, context, namespace: args.namespace.clone() };
    if kubectl.context.is_empty() {
        kubectl.context = output_of(&kubectl, &["config", "current-context"], Stdio::inherit())
            .context("choose a cluster with --kubeconfig or --context")?;
    }
    Ok(kubectl)
}

fn endpoints_by_cell(kubectl: &Kubectl) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
    let mut cells = BTreeMap::<String, Vec<String>>::new();
    // A login may ask the user something.
    let members = output_of(kubectl, &["get", "pods", "--selector=tenure.dev/cell", MEMBER_LINES], Stdio::inherit())?;
    for (cell, pod) in members.lines().filter_map(|line| line.split_once(' ')) {
        let endpoint = PodEndpoint { kubectl: kubectl.clone(), pod: pod.to_string() };
        cells.entry(cell.to_string()).or_default().push(endpoint.to_string());
    }
    let Kubectl { context, namespace, .. } = kubectl;
    ensure!(
        !cells.is_empty(),
        "the namespace {namespace:?} of the context {context:?} has no pods of a Cell: name the operator's \
         namespace with --namespace, or another cluster with --context"
    );
    Ok(cells)
}

/// Refuses one name for two cells, and two names for one.
async fn check_name(known: &Cells, new: &Cell, kubectl: &Kubectl) -> anyhow::Result<()> {
    let name = &new.name;
    if let Ok(old) = known.named(name) {
        ensure!(
            is_in(old, kubectl) || are_one(old, new).await,
            "a cell {name:?} is known with another cluster or address: say --prefix for this cluster's cells, or \
             run tenurectl cell remove {name}"
        );
    } else if !known.cells.is_empty()
        && let Ok(reached) = new.reach().await
    {
        cell::check_unknown(&reached, &known.cells).await?;
    }
    Ok(())
}

fn output_of(kubectl: &Kubectl, words: &[&str], complaints: Stdio) -> anyhow::Result<String> {
    let ended = kubectl.command().args(words).stdin(Stdio::inherit()).stderr(complaints).output();
    let ended = ended.context("run kubectl, which must be on the PATH")?;
    ensure!(ended.status.success(), "kubectl has failed, as it says above");
    Ok(String::from_utf8_lossy(&ended.stdout).trim().to_string())
}
