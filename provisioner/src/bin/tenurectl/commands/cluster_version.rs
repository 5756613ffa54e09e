//! The commands that end an upgrade, and that take one back.

use std::time::Duration;

use anyhow::Context as _;
use serde_json::json;
use tenure_admin_api::v1::{CellProblem, ClusterVersionResponse, Tenant};
use tenure_provisioner::advice;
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

/// A further cause of the wait is printed once it has lasted so long. Causes that pass sooner need
/// no person, and each of hundreds of fatal commands is such a cause.
const LASTING: Duration = Duration::from_secs(5);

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
    let mut waiting = Waiting::default();
    loop {
        let Err(error) = downgrade_now(&cell, format, to).await else { return Ok(()) };
        let Some(failure) = error.downcast_ref::<CellsError>() else { return Err(error) };
        let Some(wait) = wait_for(failure) else { return Err(error) };

        let cause = cause_of(&cell, failure).await;
        let elapsed = began_at.elapsed();
        let notice = waiting.note(cause, wait, elapsed);
        if elapsed >= waiting.longest {
            return Err(error);
        }

        if let Some(notice) = notice {
            eprintln!("tenurectl: {notice}");
        }
        sleep(PAUSE).await;
    }
}

/// What the failed attempts of one downgrade have shown. Times count from the first attempt.
#[derive(Default)]
struct Waiting {
    longest: Duration,
    cause: String,
    cause_since: Duration,
    printed_cause: String,
}

impl Waiting {
    /// Records a failed attempt. Returns a line if the wait has become longer, or has another cause
    /// that lasts. An example is a member that stays down after the outage.
    fn note(&mut self, cause: String, wait: Duration, elapsed: Duration) -> Option<String> {
        if cause != self.cause {
            self.cause = cause;
            self.cause_since = elapsed;
        }

        let has_lasted = elapsed >= self.cause_since + LASTING;
        let is_news = wait > self.longest || has_lasted && self.cause != self.printed_cause;
        self.longest = self.longest.max(wait);
        if !is_news {
            return None;
        }

        self.printed_cause.clone_from(&self.cause);
        let seconds_left = self.longest.as_secs().saturating_sub(elapsed.as_secs());
        Some(format!("wait up to {seconds_left} s: {}", self.cause))
    }
}

/// Returns how long this failure may last in a cell that gets past fatal commands.
fn wait_for(failure: &CellsError) -> Option<Duration> {
    if failure.is_retryable() {
        return Some(OUTAGE_MAX);
    }
    if failure.kind() == FailureKind::Unavailable {
        return Some(SILENCE_MAX);
    }
    let refusal = AdminRefusal::of(failure.status()?);
    if refusal == AdminRefusal::SilentMember { Some(RESTART_MAX) } else { None }
}

/// Returns the cause of a failure. A member without a majority only says that its time has run out.
async fn cause_of(cell: &Cell, failure: &CellsError) -> String {
    match cell.status_with_problems().await {
        Ok((status, CellProblem::MajorityLost, _)) => {
            format!("cell {:?}: {}: {}", cell.name, status.problem, advice::MAJORITY_LOST)
        }
        Ok(_) | Err(_) => failure.to_string(),
    }
}

async fn downgrade_now(cell: &Cell, format: Format, to: Option<u32>) -> anyhow::Result<()> {
    let mut members = match Members::of(cell).await {
        Ok(members) => {
            change(cell, &members, format, VersionCall::Downgrade(to)).await?;
            members
        }
        // A member answers, and does not serve. It may wait before a fatal command.
        Err(error) if error.is_retryable() => {
            print_version(cell, format, blockage::downgrade(cell, to).await?)?;

            // The outage may have ended during that call.
            let Ok(members) = Members::of(cell).await else {
                eprintln!("tenurectl: now restart the members with the older release");
                return Ok(());
            };
            members
        }
        Err(error) => return Err(error.into()),
    };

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
    fn a_longer_wait_and_a_lasting_cause_are_printed_once() {
        let mut waiting = Waiting::default();
        let mut said = Vec::new();
        let mut fail = |second, cause: &str, wait| {
            said.extend(waiting.note(cause.to_string(), wait, Duration::from_secs(second)));
        };

        fail(0, "refused", SILENCE_MAX);
        for second in 1..100 {
            fail(second, &format!("entry {second}"), OUTAGE_MAX);
        }
        for second in 100..200 {
            fail(second, "m3 is down", RESTART_MAX);
        }

        assert_eq!(said, ["wait up to 90 s: refused", "wait up to 899 s: entry 1", "wait up to 795 s: m3 is down"]);
    }

    #[test]
    fn only_a_cell_with_a_running_member_gets_the_long_wait() {
        let answered = |status| CellsError::Call { cell: "west".to_string(), status };
        assert_eq!(wait_for(&answered(Status::internal("h2 protocol error"))), Some(OUTAGE_MAX));
        assert_eq!(wait_for(&answered(Status::unknown("transport error"))), Some(OUTAGE_MAX));
        assert_eq!(wait_for(&answered(Status::unavailable("no leader"))), Some(OUTAGE_MAX));
        assert_eq!(wait_for(&answered(Status::permission_denied("no administrator"))), None);

        let kind = Some(ErrorKind::ConnectionRefused);
        let error = ConnectError::Transport { endpoint: String::new(), error: String::new(), kind };
        assert_eq!(wait_for(&CellsError::Unreachable { cell: "west".to_string(), error }), Some(SILENCE_MAX));
    }
}
