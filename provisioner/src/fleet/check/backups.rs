//! What the stores show: members that would write another backup, and tenants that no cell serves.

use std::collections::BTreeMap;

use futures::future::join_all;
use tenure_admin_api::v1 as api;
use tenure_archive::summary::{FolderSummary, StayEnd};

use super::finding::{Diagnosis, Effect};
use crate::fleet::cell::Reached;
use crate::fleet::life::{Evidence, KnownState, Newest, TenantLife, Witnesses, is_recent, named};
use crate::fleet::members::{Members, is_without_backup};
use crate::fleet::retry::call;
use crate::output::moment;

/// Seconds by which a member may see less of the folder than the leader, as on a network share.
const LAG_SECONDS_MAX: i64 = 60;

const LIST_CELLS: &str = "tenurectl backup cells";

/// How a member's view of the backup differs from the leader's.
#[derive(PartialEq)]
enum Difference {
    /// The member does not see what the leader writes.
    OtherPlace,
    Other(String),
}

/// Returns how each member differs from the leader, which has `written` the backup.
pub(super) async fn of_members(members: &Members, written: &api::GetBackupResponse) -> Vec<String> {
    let differences = differences(members, written).await;
    if let Some(lone) = of_lone_leader(members, &differences) {
        return vec![lone];
    }

    let line = |(title, difference)| match difference {
        Difference::OtherPlace => format!("{title} does not see what the leader writes, so it has another place"),
        Difference::Other(why) => format!("{title} {why}"),
    };
    differences.into_iter().map(line).collect()
}

/// Internal. Says so if the leader writes the backup where most members do not see it.
#[doc(hidden)]
pub async fn lone_leader(members: &Members, written: &api::GetBackupResponse) -> Option<String> {
    if members.reached().len() < 3 {
        return None;
    }
    of_lone_leader(members, &differences(members, written).await)
}

/// Returns the title of each member that differs, with its difference.
async fn differences(members: &Members, written: &api::GetBackupResponse) -> Vec<(String, Difference)> {
    let ask = |(title, member): (String, Reached)| async move { Some((title, of_member(member, written).await?)) };
    join_all(members.titled().into_iter().map(ask)).await.into_iter().flatten().collect()
}

fn of_lone_leader(members: &Members, differences: &[(String, Difference)]) -> Option<String> {
    let all = &members.reached()[0].status.members;
    let leader = all.iter().find(|member| member.is_leader)?;
    let elsewhere = differences.iter().filter(|(_, difference)| *difference == Difference::OtherPlace).count();
    if elsewhere <= all.len() / 2 {
        return None;
    }
    Some(format!(
        "most members do not see what the leader writes, so member {:?} has another place, or its share is not mounted",
        leader.name
    ))
}

/// Has a member read the backup that the leader has `written`, as it would on becoming the leader.
/// Returns what is wrong with that.
async fn of_member(mut member: Reached, written: &api::GetBackupResponse) -> Option<Difference> {
    let request = api::GetBackupRequest { tenant: "default".to_string(), without_tenants: false };
    let why = match call!(member.get_backup(request)) {
        Err(error) if is_without_backup(&error) => "keeps no backup".to_string(),
        Err(error) => format!("cannot read the backup: {}", error.status()?.message()),
        Ok(read) if read.cell == written.cell && read.until_seconds + LAG_SECONDS_MAX < written.until_seconds => {
            return Some(Difference::OtherPlace);
        }
        // Version 0.1.0 does not tell its retention.
        Ok(read) if read.retention_seconds.min(written.retention_seconds) == 0 => return None,
        Ok(read) if read.retention_seconds != written.retention_seconds => {
            format!("has a retention of {} s, and the leader {} s", read.retention_seconds, written.retention_seconds)
        }
        Ok(_) => return None,
    };
    Some(Difference::Other(why))
}

/// Finds a member that could not read what another one seals. Each has its title and its keys.
pub(super) fn of_keys(members: &[(String, Vec<String>)]) -> Option<String> {
    members.iter().find_map(|(sealer, keys)| {
        let key = keys.first()?;
        let (reader, _) = members.iter().find(|(_, keys)| !keys.is_empty() && !keys.contains(key))?;
        Some(format!("{sealer} seals with the key {key}, which {reader} lacks"))
    })
}

/// Returns what the folders of no known cell show, each with the name of a cell that sees them.
pub(super) async fn of_folders(
    witnesses: &Witnesses,
    evidence: &Evidence,
    lives: &[TenantLife<'_>],
) -> Vec<(String, Diagnosis)> {
    let mut unserved = BTreeMap::<_, Vec<_>>::new();
    let mut doubled = BTreeMap::<_, Vec<_>>::new();
    for life in lives {
        if let Some(state) = life.unserved() {
            unserved.entry(state.folder.clone()).or_default().push(state);
        } else if life.served().next().is_some()
            && let Newest::InDoubt(states) = life.newest()
        {
            for state in states.into_iter().filter(|state| state.cell.is_none() && state.end() == StayEnd::Open) {
                doubled.entry(state.folder.clone()).or_default().push(state);
            }
        }
    }

    let with_unserved = unserved.keys().filter_map(|name| evidence.folder(name)).collect();
    let running = written_by_unknown_cells(witnesses, evidence, with_unserved).await;

    let mut all = Vec::new();
    for folder in &evidence.folders {
        let name = &folder.name;
        let until = moment(folder.until_seconds * 1_000);
        let owner = evidence.owner(name);
        let Some(cell) = owner.or(evidence.reader(name)) else {
            continue;
        };

        let mut add = |finding| all.push((cell.name.clone(), finding));
        let lost = unserved.remove(name).unwrap_or_default();
        if let Some(states) = doubled.remove(name)
            && is_recent(folder, cell.now_seconds)
        {
            let what = format!(
                "a cell that is not known has written the folder {name} until {until}, and serves {} too: stop its \
                 members, or add it with tenurectl cell add",
                names(&states)
            );
            add(Diagnosis::problem("duplicate", what, LIST_CELLS.to_string()));
        } else if owner.is_some() {
            lost.iter().map(|state| missing_in_cell(state, lives)).for_each(add);
        } else if running.contains(name) {
            let what = format!(
                "a cell that is not known writes the folder {name}, with {}: add it with tenurectl cell add",
                names(&lost)
            );
            add(Diagnosis::note("unserved", what, LIST_CELLS.to_string()));
        } else if !folder.unreadable.is_empty() {
            let what = format!(
                "the folder {name} is of no known cell, and its tenants are not checked: {}",
                folder.unreadable
            );
            add(Diagnosis::note("store", what, LIST_CELLS.to_string()));
        } else if !lost.is_empty() {
            let what = format!(
                "no cell serves {}, of the folder {name}, which ends at {until}: if that cell runs, add it with \
                 tenurectl cell add, and otherwise restore it as in disaster-recovery.md",
                names(&lost)
            );
            add(Diagnosis::problem("unserved", what, LIST_CELLS.to_string()));
        }
    }
    all
}

/// Returns the names of those folders that a cell writes which is not known. Only a write made
/// during the check shows that a cell runs, because the folder of a cell that was lost a moment ago
/// is recent too, and its replica may still grow.
async fn written_by_unknown_cells(
    witnesses: &Witnesses,
    evidence: &Evidence,
    mut folders: Vec<&FolderSummary>,
) -> Vec<String> {
    folders.retain(|folder| {
        evidence.owner(&folder.name).is_none() && evidence.cells.iter().any(|cell| is_recent(folder, cell.now_seconds))
    });
    let now_seconds = evidence.cells.iter().map(|cell| cell.now_seconds).max().unwrap_or_default();
    // A failed watch shows no write, so the folders' tenants stay a problem.
    witnesses.watch::<anyhow::Error>(folders, now_seconds).await.map(|(grown, _)| grown).unwrap_or_default()
}

/// The cell has gone back in time, or its restore has left the tenant out.
fn missing_in_cell(state: &KnownState, lives: &[TenantLife<'_>]) -> Diagnosis {
    let name = &state.stay.name;
    let uid = &state.stay.uid;
    let until = moment(state.stay.until_seconds * 1_000);
    let what = format!("no cell serves {name:?}, which nobody has deleted, and which this cell had until {until}");
    let undelete = format!("tenurectl tenant undelete {name} --uid {uid}");

    let is_in_doubt = |life: &TenantLife<'_>| life.uid == *uid && matches!(life.newest(), Newest::InDoubt(_));
    let step = if name == "default" {
        "repeat the cell restore if it was interrupted, or restore this tenant with --as".to_string()
    } else if named(lives, name).iter().any(is_in_doubt) {
        format!("two cells have served it, so choose one of the states that {undelete} lists")
    } else {
        return Diagnosis::problem("unserved", what, undelete).with(Effect::Fixes);
    };
    Diagnosis::problem("unserved", format!("{what}: {step}"), LIST_CELLS.to_string())
}

fn names(states: &[KnownState]) -> String {
    let first: Vec<String> = states.iter().take(3).map(|state| format!("{:?}", state.stay.name)).collect();
    match states.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
