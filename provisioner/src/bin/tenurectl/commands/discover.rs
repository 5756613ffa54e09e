//! `cell discover`: adds the managed cells of a Kubernetes cluster to the known cells.

use std::env;
use std::process::Stdio;

use anyhow::{Context as _, anyhow, bail, ensure};
use tenure_provisioner::cells::{Cell, Cells};
use tenure_provisioner::fleet::identity::CellIdentity;
use tenure_provisioner::kubectl::session::members_in;
use tenure_provisioner::kubectl::{Kubectl, output_of};
use tenure_provisioner::output::{Format, printable};

use crate::args::DiscoverArgs;
use crate::commands::cell;
use crate::discovery::{is_in, unknown_without_pods};
use crate::target::Target;

pub(super) async fn run(target: &Target, format: Format, args: &DiscoverArgs) -> anyhow::Result<()> {
    let kubectl = chosen_cluster(args)?;
    let found = members_in(&kubectl).await?;
    let Kubectl { context, namespace, .. } = &kubectl;
    ensure!(
        !found.is_empty(),
        "the namespace {namespace:?} of the context {context:?} has no pods of a Cell: name the operator's \
         namespace with --namespace, or another cluster with --context"
    );

    let prefix = args.prefix.as_deref().unwrap_or_default();
    let mut known = target.known_cells()?;
    let mut cells = Vec::new();
    for (name, endpoints) in &found {
        let cell = Cell { name: format!("{prefix}{name}"), endpoints: endpoints.clone(), ..Cell::default() };
        let identity = identity_of(&known, &cell, &kubectl).await?;
        cells.push((cell, identity));
    }
    for (cell, identity) in cells {
        known.put(&cell, identity)?;
    }

    for advice in unknown_without_pods(&known, &kubectl, &found, prefix).await {
        eprintln!("tenurectl: warning: {}", printable(&advice));
    }
    for old in known.cells.iter().filter(|old| is_in(old, &kubectl)) {
        if found.values().all(|endpoints| *endpoints != old.endpoints) {
            let name = printable(&old.name);
            eprintln!(
                "tenurectl: warning: {name} has no pods: if its Cell is deleted, run tenurectl cell remove {name}"
            );
        }
    }
    cell::print_list(&known.cells, format).await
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

/// Returns the identity of a cell that was found, if it answers. Refuses one name for two cells,
/// and two names for one.
async fn identity_of(known: &Cells, new: &Cell, kubectl: &Kubectl) -> anyhow::Result<Option<CellIdentity>> {
    let name = &new.name;
    let answer = new.identify().await.ok();
    let Ok(old) = known.named(name) else {
        let Some((reached, identity)) = answer else { return Ok(None) };
        cell::check_unknown(known, &reached, &identity).await?;
        return Ok(Some(identity));
    };

    match answer {
        Some((reached, identity)) if cell::is_known_as(known, old, &reached, &identity).await => Ok(Some(identity)),
        Some((_, identity)) if is_in(old, kubectl) => match known.identity_of(name) {
            Some(bound) => bail!("{}. For the cells of another cluster say --prefix", bound.refusal(name, &identity)),
            None => Ok(Some(identity)),
        },
        None if is_in(old, kubectl) => Ok(None),
        Some(_) | None => bail!(
            "a cell {name:?} is known with another cluster or address: say --prefix for this cluster's cells, or \
             run tenurectl cell remove {name}"
        ),
    }
}
