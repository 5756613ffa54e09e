//! The commands that end an upgrade, and that take one back.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::json;
use tenure_admin_api::v1::{ClusterVersionResponse, Tenant};
use tenure_provisioner::cells::{Cell, CellsError};
use tenure_provisioner::fleet::cluster_version::{VersionCall, ask};
use tenure_provisioner::fleet::hosted::{has_fallen_back, stopped_because};
use tenure_provisioner::fleet::members::Members;
use tenure_provisioner::fleet::{AdminRefusal, FailureKind, blockage};
use tenure_provisioner::output::{Format, table};
use tokio::time::{Instant, sleep};

use crate::commands::print::print_as;
use crate::target::Target;

/// Longest wait for a cell to get past the fatal command of one tenant.
const OUTAGE_MAX: Duration = Duration::from_secs(90);

/// Longest wait for a member that restarts, while the others serve.
const RESTART_MAX: Duration = Duration::from_secs(10);

const PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn finalize(target: &Target, format: Format) -> anyhow::Result<()> {
    let cell = target.only_chosen().await?;
    change(&cell, &Members::of(&cell).await?, format, VersionCall::Finalize).await
}

/// Lowers the version. Waits for a cell that does not serve, because a bug of the newer release may
/// be the reason to go back.
pub(super) async fn downgrade(target: &Target, format: Format, to: Option<u32>) -> anyhow::Result<()> {
    let cell = target.only_chosen().await?;
    let mut outage = Outage::since(Instant::now());
    loop {
        let Err(error) = downgrade_now(&cell, format, to).await else { return Ok(()) };
        let Some(cause) = error.downcast_ref::<CellsError>() else { return Err(error) };

        if !outage.may_end(cause, Instant::now()) {
            return Err(error);
        }
        sleep(PAUSE).await;
    }
}

/// What the failures of a downgrade have shown of a cell that does not serve.
///
/// Each tenant that meets the bug prolongs the outage. So the wait begins anew whenever the cell
/// has come to a further fatal command.
struct Outage {
    progressed_at: Instant,
    longest_wait: Duration,
    /// The members' refusals. There is one for each tenant that the cell has stopped, at most.
    fatal_commands: HashSet<String>,
}

impl Outage {
    fn since(began_at: Instant) -> Self {
        Outage { progressed_at: began_at, longest_wait: Duration::ZERO, fatal_commands: HashSet::new() }
    }

    /// Returns whether to try again after this failure. Says so whenever the wait gets longer.
    fn may_end(&mut self, failure: &CellsError, now: Instant) -> bool {
        let Some(wait) = wait_for(failure) else { return false };

        if let Some(command) = fatal_command(failure)
            && self.fatal_commands.insert(command.to_string())
        {
            self.progressed_at = now;
            self.longest_wait = Duration::ZERO;
        }

        if wait > self.longest_wait {
            eprintln!("tenurectl: wait up to {} s: {failure}", wait.as_secs());
            self.longest_wait = wait;
        }
        now < self.progressed_at + self.longest_wait
    }
}

/// Returns the refusal of a member that waits before a fatal command.
fn fatal_command(failure: &CellsError) -> Option<&str> {
    let status = failure.status()?;
    (AdminRefusal::of(status) == AdminRefusal::FatalCommand).then(|| status.message())
}

/// Returns how long this failure may last in a cell that gets past fatal commands.
fn wait_for(failure: &CellsError) -> Option<Duration> {
    if failure.kind() == FailureKind::Unavailable {
        return Some(OUTAGE_MAX);
    }
    let refusal = AdminRefusal::of(failure.status()?);
    if refusal == AdminRefusal::SilentMember { Some(RESTART_MAX) } else { None }
}

async fn downgrade_now(cell: &Cell, format: Format, to: Option<u32>) -> anyhow::Result<()> {
    let mut members = match Members::of(cell).await {
        Ok(members) => members,
        // A member answers, and does not serve. It may wait before a fatal command.
        Err(error) if error.is_retryable() => {
            print_version(cell, format, blockage::downgrade(cell, to).await?)?;
            eprintln!("tenurectl: now restart the members with the older release");
            return Ok(());
        }
        Err(error) => return Err(error.into()),
    };

    change(cell, &members, format, VersionCall::Downgrade(to)).await?;
    // The version is lowered, whether or not the cell answers once more.
    match members.tenants().await {
        Ok(tenants) => tenants.iter().for_each(warn_of_unknown_state),
        Err(error) => eprintln!(
            "tenurectl: warning: cannot list the tenants: {error}. Keep this tenurectl, and let its check name any \
             tenant that is stopped or has fallen back"
        ),
    }
    eprintln!("tenurectl: now restart the members with the older release, one at a time");
    Ok(())
}

/// Names a state of the tenant that an older release may not know.
fn warn_of_unknown_state(tenant: &Tenant) {
    let name = &tenant.name;
    if has_fallen_back(tenant) {
        eprintln!(
            "tenurectl: warning: an etcd has taken over from {name:?}. Keep this tenurectl, because an older one \
             would resume the tenant beside that etcd. An older operator removes the record of the fall-back, so tell \
             your colleagues not to resume the tenant before it has come in again, as in way-back.md"
        );
    } else if let Some(cause) = stopped_because(tenant) {
        eprintln!(
            "tenurectl: {name:?} is stopped, because {cause}. The older release may show it only as suspended. After \
             the restarts, bring it back as in stopped-tenant.md"
        );
    }
}

async fn change(cell: &Cell, members: &Members, format: Format, wanted: VersionCall) -> anyhow::Result<()> {
    let now = ask(members, wanted).await?.context(
        "the members that answer run version 0.3.0 or older, which lacks this command: the cell has the cluster \
         version of that release, so any newer member can go back by a restart",
    )?;
    print_version(cell, format, now)
}

fn print_version(cell: &Cell, format: Format, now: ClusterVersionResponse) -> anyhow::Result<()> {
    let row = vec![cell.name.clone(), now.version.to_string(), if now.is_held { "yes" } else { "no" }.to_string()];
    print_as(
        format,
        || table(&["CELL", "CLUSTER VERSION", "HELD"], &[row]),
        || json!({ "cell": cell.name, "cluster_version": now.version, "held": now.is_held }),
    )
}

#[cfg(test)]
mod tests {
    use tenure_admin_api::reason::RefusalReason;
    use tonic::Status;

    use super::*;

    fn refusal(reason: RefusalReason, text: &str) -> CellsError {
        CellsError::Call { cell: "west".to_string(), status: reason.attach(&Status::unavailable(text)) }
    }

    /// Returns after how many seconds the downgrade gives up, if it meets one failure a second.
    fn seconds_waited(failure_at: impl Fn(u64) -> CellsError) -> Option<u64> {
        let began_at = Instant::now();
        let mut outage = Outage::since(began_at);
        (0..3600).find(|&second| !outage.may_end(&failure_at(second), began_at + Duration::from_secs(second)))
    }

    #[test]
    fn the_wait_lasts_while_the_cell_comes_to_further_fatal_commands() {
        let failure_at = |second: u64| match second {
            0..=600 if second.is_multiple_of(60) => refusal(RefusalReason::FatalCommand, &format!("entry {second}")),
            _ => refusal(RefusalReason::Other, "no leader"),
        };
        assert_eq!(seconds_waited(failure_at), Some(690));
    }

    #[test]
    fn members_that_stay_before_different_commands_are_no_progress() {
        let failure_at = |second: u64| refusal(RefusalReason::FatalCommand, &format!("entry {}", second % 2));
        assert_eq!(seconds_waited(failure_at), Some(91));
    }

    #[test]
    fn other_changing_words_are_no_progress() {
        let failure_at = |second: u64| refusal(RefusalReason::Other, &format!("stalled for {second} s"));
        assert_eq!(seconds_waited(failure_at), Some(90));
    }
}
