//! The commands that end an upgrade, and that take one back.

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

/// Longest wait for a cell that gets past the fatal commands of its tenants. Each tenant takes
/// about a second, and all of them may meet one bug. The members cannot report their progress,
/// because they may end before they answer.
const OUTAGE_MAX: Duration = Duration::from_secs(900);

/// Longest wait for a cell whose members all refuse the connection, or hang.
const SILENCE_MAX: Duration = Duration::from_secs(90);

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
    let began_at = Instant::now();
    let mut longest_wait = Duration::ZERO;
    loop {
        let Err(error) = downgrade_now(&cell, format, to).await else { return Ok(()) };
        let Some(cause) = error.downcast_ref::<CellsError>() else { return Err(error) };

        let Some(wait) = wait_for(cause) else { return Err(error) };
        if wait > longest_wait {
            eprintln!("tenurectl: wait up to {} s: {cause}", wait.as_secs());
            longest_wait = wait;
        }

        if began_at.elapsed() >= longest_wait {
            return Err(error);
        }
        sleep(PAUSE).await;
    }
}

/// Returns how long this failure may last in a cell that gets past fatal commands.
fn wait_for(failure: &CellsError) -> Option<Duration> {
    if failure.kind() == FailureKind::Unavailable {
        return Some(if failure.status().is_some() { OUTAGE_MAX } else { SILENCE_MAX });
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
    use std::io::ErrorKind;

    use tenure_provisioner::connect::ConnectError;
    use tonic::Status;

    use super::*;

    #[test]
    fn only_a_cell_with_a_running_member_gets_the_long_wait() {
        let answered = |status| CellsError::Call { cell: "west".to_string(), status };
        assert_eq!(wait_for(&answered(Status::unknown("transport error"))), Some(OUTAGE_MAX));
        assert_eq!(wait_for(&answered(Status::unavailable("no leader"))), Some(OUTAGE_MAX));
        assert_eq!(wait_for(&answered(Status::permission_denied("no administrator"))), None);

        let kind = Some(ErrorKind::ConnectionRefused);
        let error = ConnectError::Transport { endpoint: String::new(), error: String::new(), kind };
        assert_eq!(wait_for(&CellsError::Unreachable { cell: "west".to_string(), error }), Some(SILENCE_MAX));
    }
}
