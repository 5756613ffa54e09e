//! `tenurectl top TENANT` says why one tenant is slow, or that the store is not the cause.

use std::time::Duration;

use serde_json::{Value, json};
use tenure_provisioner::fleet::member_problems::{DiskRoom, MemberProblems};
use tenure_provisioner::fleet::members::Members;
use tenure_provisioner::fleet::slowness::{Cause, Reading, Share, Verdict};
use tenure_provisioner::output::{self, Format, printable, shell_word};

use crate::commands::print::print_as;
use crate::target::{Target, complete};

/// Smaller shares are left out of the table.
const SHOWN_PART_MIN: f64 = 0.01;

/// The tenant and its cell, by their names.
struct Subject<'a> {
    tenant: &'a str,
    cell: &'a str,
    /// Why members have not answered.
    silences: Vec<String>,
    disk_room: DiskRoom,
}

pub(super) async fn run(target: &Target, format: Format, tenant: &str, interval: Duration) -> anyhow::Result<()> {
    let (mut home, _) = target.tenant(tenant).await?;
    let members = Members::of(&home.cell).await?;

    let before = Reading::of(&members).await?;
    tokio::time::sleep(interval).await;
    let verdict = Reading::of(&members).await?.verdict_since(&before, tenant);

    let silences = members.unanswered.iter().map(|error| error.of_one_member()).collect();
    let problems = MemberProblems::ask(&mut home.client).await.map_err(|status| home.cell.call_error(status))?;
    let subject = Subject { tenant, cell: &home.cell.name, silences, disk_room: problems.disk_room() };
    print_as(format, || text(&subject, &verdict), || data(&subject, &verdict))?;

    for silence in &subject.silences {
        eprintln!("tenurectl: warning: {silence}");
    }
    complete(subject.silences.len())
}

/// Returns the word for programs, and the words for people.
fn names(cause: Cause) -> (&'static str, &'static str) {
    match cause {
        Cause::OwnLimit => ("own_limit", "its own limit"),
        Cause::OwnPace => ("own_pace", "its own pace"),
        Cause::Neighbour => ("neighbour", "a neighbour"),
        Cause::Disk => ("disk", "the disk"),
        Cause::OtherMembers => ("other_members", "the other members"),
        Cause::StarvedMachine => ("starved_machine", "a starved machine"),
        Cause::LargeList => ("large_list", "a large list"),
        Cause::UnreadWatch => ("unread_watch", "a client that does not read its watch"),
    }
}

/// Returns what to do, and a command that shows more. No command changes anything.
fn next_step(subject: &Subject<'_>, cause: Option<Cause>) -> (&'static str, String) {
    let tenant = subject.tenant;
    let (advice, command) = match cause {
        Some(Cause::OwnLimit) => (
            "Raise the rate to a higher number, or have the tenant's owner reduce the load.",
            format!("tenant limits {tenant}"),
        ),
        Some(Cause::OwnPace) => (
            "The tenant floods the cell. Have its owner reduce the load, or move it to a cell of its own.",
            "top --once --sort bytes".to_string(),
        ),
        Some(Cause::Neighbour) => (
            "Limit that tenant, or move it to another cell. If somebody has set one of its rates to none, set that rate \
             to default, because none keeps the members from slowing the tenant.",
            "top --once --sort cpu".to_string(),
        ),
        Some(Cause::Disk) => {
            ("Take other load off that disk, or give the member a faster one.", "cell status".to_string())
        }
        Some(Cause::OtherMembers) => ("Look at the network between the members.", "cell status".to_string()),
        Some(Cause::StarvedMachine) => {
            ("Take other programs off that machine, or raise the member's CPU limit.", "cell status".to_string())
        }
        Some(Cause::LargeList) => (
            "Have the client read in pages. The member's log names the keys after \"request took too long\".",
            format!("tenant usage {tenant}"),
        ),
        Some(Cause::UnreadWatch) => {
            ("See whether that client hangs or lacks CPU, and restart it.", format!("tenant clients {tenant}"))
        }
        None if subject.disk_room == DiskRoom::None => ("Make room on the disks.", "check".to_string()),
        None => (
            "Look at the clients, their network, and a kube-apiserver's webhooks. Calls that fail at once are not counted here.",
            "check".to_string(),
        ),
    };
    (advice, format!("tenurectl {command} --cell {}", shell_word(subject.cell)))
}

fn headline(subject: &Subject<'_>, verdict: &Verdict) -> String {
    let tenant = subject.tenant;
    match verdict.shares.first() {
        Some(share) => format!("{tenant:?} is slow because of {}: {}.", names(share.cause).1, share.seen),
        None if subject.disk_room == DiskRoom::None => {
            format!("The cell refuses the writes of {tenant:?}, because its disks are full.")
        }
        None if !subject.silences.is_empty() => {
            format!(
                "A member does not answer, so calls of {tenant:?} may wait there. The other members are not the cause."
            )
        }
        None if verdict.calls == 0 => {
            format!("No call of {tenant:?} has ended, so its clients are idle, or do not get in.")
        }
        None => format!("The store is not the cause: few calls of {tenant:?} have waited there for 50 ms."),
    }
}

fn text(subject: &Subject<'_>, verdict: &Verdict) -> String {
    let Verdict { seconds, calls, slow_calls, slow_seconds, shares } = verdict;
    let mut text = format!("{}\n", printable(&headline(subject, verdict)));
    text += &format!("In {seconds:.0} s, {slow_calls} of {calls} calls took 50 ms or more");
    if *slow_calls > 0 {
        text += &format!(", {:.0} ms on average", slow_seconds * 1e3 / *slow_calls as f64);
    }
    text += ".\n";

    let row = |share: &Share| {
        vec![names(share.cause).1.to_string(), format!("{:.0} %", share.part * 100.0), share.seen.clone()]
    };
    let rows = Vec::from_iter(shares.iter().filter(|share| share.part >= SHOWN_PART_MIN).map(row));
    if !rows.is_empty() {
        text += &format!("\n{}", output::table(&["CAUSE", "SHARE", "SEEN"], &rows));
    }

    let (advice, command) = next_step(subject, shares.first().map(|share| share.cause));
    text + &format!("\n{advice}\n  {}\n", printable(&command))
}

fn data(subject: &Subject<'_>, verdict: &Verdict) -> Value {
    let share = |share: &Share| json!({ "cause": names(share.cause).0, "share": share.part, "seen": share.seen });
    json!({
        "cell": subject.cell,
        "tenant": subject.tenant,
        "cause": verdict.shares.first().map(|share| names(share.cause).0),
        "seconds": verdict.seconds,
        "calls": verdict.calls,
        "slow_calls": verdict.slow_calls,
        "slow_seconds": verdict.slow_seconds,
        "shares": Vec::from_iter(verdict.shares.iter().map(share)),
    })
}
