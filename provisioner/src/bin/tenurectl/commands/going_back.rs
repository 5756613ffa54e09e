//! What a command says before it takes control planes back in time, and checks afterwards.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::{bail, ensure};
use tenure_admin_api::v1 as api;
use tenure_kube_data::ObjectName;
use tenure_provisioner::cells::Reached;
use tenure_provisioner::fleet::AdminRefusal;
use tenure_provisioner::output::{printable, shell_word};
use tenure_provisioner::past::controllers::{ClientTraces, deleted_after, traces};
use tenure_provisioner::past::{PastError, PastReader};
use tenure_provisioner::transfer::Silent;
use tokio::time::{sleep, timeout};

use crate::args::going_back::WatchArgs;

/// Time in which somebody at a terminal can read what must be stopped, and interrupt.
const READING_TIME: Duration = Duration::from_secs(10);

/// Objects that a printed command names one by one.
const NAMED_MAX: usize = 50;

/// The default does nothing, for a restore that no running controller can meet.
#[derive(Default)]
pub(super) struct GoingBack {
    watch: Duration,
    had_compaction_key: bool,
}

impl GoingBack {
    /// Says what must be stopped of `whose` programs.
    pub(super) fn announce(whose: &str, WatchArgs { watch }: WatchArgs) -> Self {
        eprintln!(
            "tenurectl: stop the kube-controller-manager and the operators of {whose} before the restore, and start them \
             after it: they remember deleted owners, and would delete restored objects again"
        );
        GoingBack { watch, had_compaction_key: false }
    }

    /// Does the same for one tenant, unless it `has_data` that is not Kubernetes'.
    pub(super) async fn of_tenant(cell: &Reached, name: &str, has_data: bool, args: WatchArgs) -> Self {
        // A tenant that cannot be read must still be restored.
        let found = if has_data { open(cell, &mut None, name).await.ok() } else { None };
        match found.map(|(_, traces)| traces) {
            Some(ClientTraces { is_kubernetes: false, has_compaction_key: false }) => GoingBack::default(),
            traces => {
                let had_compaction_key = traces.is_some_and(|traces| traces.has_compaction_key);
                GoingBack { had_compaction_key, ..GoingBack::announce(&format!("{name:?}"), args) }
            }
        }
    }

    /// Waits at a terminal. It asks nothing, because a script may run there too.
    pub(super) async fn allow_interrupt(&self) -> anyhow::Result<()> {
        if !self.watch.is_zero() && std::io::stderr().is_terminal() {
            eprintln!("tenurectl: the restore begins in {} s: press Ctrl-C if they still run", READING_TIME.as_secs());
            let interrupt = timeout(READING_TIME, tokio::signal::ctrl_c()).await;
            ensure!(interrupt.is_err(), "interrupted: nothing was changed");
        }
        Ok(())
    }

    /// Watches the tenants, which are as the restore has returned them.
    ///
    /// # Errors
    /// If restored objects are deleted, or if that cannot be told.
    pub(super) async fn watch(&self, cell: &Reached, tenants: &[api::Tenant]) -> anyhow::Result<()> {
        if !self.had_compaction_key && self.watch.is_zero() {
            return Ok(());
        }

        let mut watched = Vec::new();
        let mut problems = Vec::new();
        let mut connection = None;
        for tenant in tenants {
            match open(cell, &mut connection, &tenant.name).await {
                Ok((reader, traces)) => {
                    if self.had_compaction_key && !traces.has_compaction_key {
                        eprintln!(
                            "tenurectl: restart the kube-apiservers of {:?} too: they would panic at their next \
                             compaction, because that moment is before their first one",
                            tenant.name
                        );
                    }

                    let is_at_risk =
                        traces.is_kubernetes && tenant.state() == api::State::Active && !self.watch.is_zero();
                    if is_at_risk {
                        watched.push((reader, restored_revision(tenant)));
                    }
                }
                Err(PastError::Cell(error))
                    if error.status().map(AdminRefusal::of) == Some(AdminRefusal::UnknownCall) => {}
                Err(error) => problems.push(unwatched(&tenant.name, error)),
            }
        }

        if !watched.is_empty() {
            eprintln!("tenurectl: watching for {} s whether restored objects are deleted again", self.watch.as_secs());
            sleep(self.watch).await;
        }
        for (reader, revision) in &mut watched {
            match deleted_after(reader, *revision).await {
                Ok(deleted) if deleted.is_empty() => {}
                Ok(deleted) => problems.push(tell_deleted(cell, reader.name(), *revision, &deleted)),
                Err(error) => problems.push(unwatched(reader.name(), error)),
            }
        }

        ensure!(problems.is_empty(), "the restore is done, but {}", problems.join("; "));
        if !watched.is_empty() {
            eprintln!(
                "tenurectl: no restored object was deleted: start the controllers, or restart any that kept running"
            );
        }
        Ok(())
    }
}

fn unwatched(name: &str, error: PastError) -> String {
    format!("{name:?} could not be watched: {error}")
}

/// Returns the revision at which a tenant opened, or else the oldest that it has. An earlier run of
/// the same command may have restored it.
fn restored_revision(tenant: &api::Tenant) -> i64 {
    let usage = tenant.usage.clone().unwrap_or_default();
    let forked = tenant.lineage.as_ref().map_or(usage.revision, |lineage| lineage.fork_revision);
    forked.max(usage.compact_revision).max(1)
}

/// Reads a tenant's traces. The tenants share a `connection`, which is made anew after a failure.
async fn open(
    cell: &Reached,
    connection: &mut Option<Reached>,
    name: &str,
) -> Result<(PastReader<'static>, ClientTraces), PastError> {
    let reached = match connection.take() {
        Some(reached) => reached,
        None => cell.cell.reach().await?,
    };
    let mut reader = PastReader::open(vec![reached.clone()], name, &Silent).await?;
    let traces = traces(&mut reader).await?;

    *connection = Some(reached);
    Ok((reader, traces))
}

/// Names the objects. Returns the problem, with the command that brings them back.
fn tell_deleted(cell: &Reached, name: &str, revision: i64, deleted: &BTreeMap<Vec<u8>, ObjectName>) -> String {
    for object in deleted.values() {
        eprintln!("tenurectl: {name}: {} was deleted again", printable(&object.to_string()));
    }

    let tenant = format!("{name} --cell {}", shell_word(&cell.cell.name));
    let step = if deleted.len() <= NAMED_MAX {
        let keys: Vec<String> = deleted.keys().map(|key| shell_word(&String::from_utf8_lossy(key))).collect();
        format!("run tenurectl tenant undo {tenant} {} --to-revision {revision}", keys.join(" "))
    } else {
        format!("undo all writes since the restore with tenurectl tenant restore {tenant} --at-revision {revision}")
    };
    format!(
        "{} objects of {name:?} were deleted again: unless that was meant, stop its controllers, and {step}",
        deleted.len()
    )
}

/// Runs what follows a restore. An interrupt must not advise to repeat the command then.
pub(super) async fn once_restored(rest: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    tokio::select! {
        ended = rest => ended,
        Ok(()) = tokio::signal::ctrl_c() => bail!(
            "interrupted: the restore is done, so do not repeat it; tenurectl tenant log --deletions shows what was \
             deleted since"
        ),
    }
}
