//! Keeps the known cells in step with the Kubernetes clusters in which they were discovered.
//!
//! What must hold: a command for the whole fleet reaches each Cell of those clusters, or ends with
//! an error that names it. And a Cell is added only if a known cell proves that the kubeconfig
//! still leads to the same cluster.

use std::process::Stdio;

use anyhow::{Context as _, bail, ensure};
use futures::future::join_all;
use tenure_provisioner::cells::{Cell, Cells};
use tenure_provisioner::kubectl::session::{MembersByCell, members_in};
use tenure_provisioner::kubectl::{Kubectl, PodEndpoint, output_of};
use tenure_provisioner::output::{printable, shell_word};
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;

/// Prints a line for each Cell, with its name and its external endpoints.
const CELL_LINES: &str =
    r#"--output=jsonpath={range .items[*]}{.metadata.name} {.spec.external.endpoints[*]}{"\n"}{end}"#;

/// What the clusters have said, once this command has asked.
static ASKED: OnceCell<Vec<Listing>> = OnceCell::const_new();

/// One cluster's answer.
struct Listing {
    kubectl: Kubectl,
    /// What precedes a Cell's name in that of the known cell. `None`: no known cell tells.
    prefix: Option<String>,
    /// `None`: the cluster has not answered.
    members: Option<MembersByCell>,
    /// Each says which cell the command does not reach, and why.
    left_out: Vec<String>,
}

/// Asks each cluster for its Cells, once for a command, and adds the new ones to the known cells.
pub(crate) async fn refresh(mut known: Cells) {
    let ask_all = async {
        let mut listings = Vec::new();
        for kubectl in clusters_of(&known) {
            let listing = ask(&mut known, kubectl).await;
            for why in &listing.left_out {
                eprintln!("tenurectl: warning: {}", printable(why));
            }
            listings.push(listing);
        }
        listings
    };
    ASKED.get_or_init(|| ask_all).await;
}

/// Returns whether the command has asked the clusters.
pub(crate) fn has_asked() -> bool {
    ASKED.get().is_some_and(|listings| !listings.is_empty())
}

/// Ends a command for the whole fleet.
///
/// # Errors
/// If the command has left a Cell out.
pub(crate) async fn require_all(known: &Cells) -> anyhow::Result<()> {
    let Some(listings) = ASKED.get() else { return Ok(()) };

    let mut left_out = Vec::new();
    for listing in listings {
        left_out.extend(listing.left_out.iter().cloned());
        let Some(members) = &listing.members else { continue };
        let prefix = listing.prefix.as_deref().unwrap_or_default();
        left_out.extend(unknown_without_pods(known, &listing.kubectl, members, prefix).await);
    }
    ensure!(left_out.is_empty(), "this is not the whole fleet: {}", left_out.join("; "));
    Ok(())
}

/// Returns what to do about each Cell that has no pods, and that is not known by another way.
pub(crate) async fn unknown_without_pods(
    known: &Cells,
    kubectl: &Kubectl,
    members: &MembersByCell,
    prefix: &str,
) -> Vec<String> {
    let asked = kubectl.clone();
    let listed = spawn_blocking(move || output_of(&asked, &["get", "cells.tenure.dev", CELL_LINES], Stdio::null()));
    // The role of 0.4.0's manual may not list Cells, and its commands must keep working.
    let Ok(Ok(lines)) = listed.await else {
        eprintln!(
            "tenurectl: warning: kubectl get cells fails in {}, so an external Cell may be left out",
            printable(&kubectl.context)
        );
        return Vec::new();
    };

    let mut unknown = Vec::new();
    for line in lines.lines() {
        let mut words = line.split_whitespace();
        let Some(object) = words.next() else { continue };
        let endpoints = Vec::from_iter(words);
        let name = format!("{prefix}{object}");

        let has_endpoint = |cell: &Cell| cell.endpoints.iter().any(|own| endpoints.contains(&own.as_str()));
        let is_named = known.named(object).is_ok() || known.named(&name).is_ok();
        if members.contains_key(object) || is_named || known.cells.iter().any(has_endpoint) {
            continue;
        }

        unknown.push(if endpoints.is_empty() {
            format!("Cell {object} has no pods: kubectl describe cell {object} says why")
        } else {
            format!(
                "Cell {object} is external: add it with tenurectl cell add {name} --endpoint {}, and with an \
                 administrator's --cacert, --cert and --key",
                shell_word(&endpoints.join(","))
            )
        });
    }
    unknown
}

/// Returns whether a cell is reached through pods in this namespace.
pub(crate) fn is_in(cell: &Cell, kubectl: &Kubectl) -> bool {
    pods_of(&cell.endpoints).any(|pod| pod.kubectl == *kubectl)
}

fn pods_of(endpoints: &[String]) -> impl Iterator<Item = PodEndpoint> {
    endpoints.iter().filter_map(|endpoint| PodEndpoint::parse(endpoint))
}

fn clusters_of(known: &Cells) -> Vec<Kubectl> {
    let mut clusters = Vec::new();
    for pod in known.cells.iter().flat_map(|cell| pods_of(&cell.endpoints)) {
        if !clusters.contains(&pod.kubectl) {
            clusters.push(pod.kubectl);
        }
    }
    clusters
}

/// Returns the name of the StatefulSet of some members.
fn set_of(endpoints: &[String]) -> Option<String> {
    let first = pods_of(endpoints).next()?;
    first.pod.rsplit_once('-').map(|(set, _)| set.to_string())
}

async fn ask(known: &mut Cells, kubectl: Kubectl) -> Listing {
    let place = format!("{} of {}", kubectl.namespace, kubectl.context);
    let members = match members_in(&kubectl).await {
        Ok(members) => members,
        Err(error) => {
            let left_out = vec![format!("the Cells in {place} are not listed: {error}")];
            return Listing { kubectl, prefix: None, members: None, left_out };
        }
    };

    let own = Vec::from_iter(known.cells.iter().filter(|cell| is_in(cell, &kubectl)).cloned());
    let mut prefix = None;
    let mut new = Vec::new();
    for (object, endpoints) in &members {
        let Some(cell) = own.iter().find(|cell| set_of(&cell.endpoints) == set_of(endpoints)) else {
            new.push((object, endpoints));
            continue;
        };
        prefix = prefix.or(cell.name.strip_suffix(object.as_str()).map(str::to_string));
        if cell.endpoints != *endpoints {
            // One of the former pods is enough, so a list that cannot be written does no harm.
            let _ = known.update(&Cell { endpoints: endpoints.clone(), ..cell.clone() });
        }
    }

    let mut left_out = Vec::new();
    for (object, endpoints) in new {
        let name = format!("{}{object}", prefix.as_deref().unwrap_or_default());
        let cell = Cell { name, endpoints: endpoints.clone(), ..Cell::default() };
        if let Err(error) = add(known, cell, &kubectl, prefix.as_deref()).await {
            left_out.push(format!("the Cell {object} in {place} is left out: {error:#}"));
        }
    }
    Listing { kubectl, prefix, members: Some(members), left_out }
}

/// Adds a Cell that its cluster has listed, unless it is known by another way.
async fn add(known: &mut Cells, cell: Cell, kubectl: &Kubectl, prefix: Option<&str>) -> anyhow::Result<()> {
    let discover = discover_command(kubectl, prefix.unwrap_or_default());
    ensure!(!known.was_removed(&cell.name), "it was removed from the known cells: {discover} adds it again");

    let (_, identity) = cell.identify().await?;
    if known.name_of(&identity).is_some() {
        return Ok(());
    }
    if prefix.is_none() || known.named(&cell.name).is_ok() {
        bail!("it has no name among the known cells: give it one with {discover}, or another --prefix");
    }

    let neighbours = known.cells.iter().filter(|other| is_in(other, kubectl));
    let is_same_cluster = join_all(neighbours.map(Cell::reach)).await.iter().any(Result::is_ok);
    ensure!(is_same_cluster, "no known cell answers there, so the kubeconfig may lead to another cluster");

    known.put(&cell, Some(identity)).with_context(|| format!("run {discover} where the list can be written"))?;
    eprintln!("tenurectl: the cluster has a new Cell, which is now known as {:?}", cell.name);
    Ok(())
}

fn discover_command(Kubectl { kubeconfig, context, namespace }: &Kubectl, prefix: &str) -> String {
    let variable =
        if kubeconfig.is_empty() { String::new() } else { format!("KUBECONFIG={} ", shell_word(kubeconfig)) };
    let flag = if prefix.is_empty() { String::new() } else { format!(" --prefix {}", shell_word(prefix)) };
    let [context, namespace] = [context, namespace].map(|text| shell_word(text));
    format!("{variable}tenurectl cell discover --context {context} --namespace {namespace}{flag}")
}
