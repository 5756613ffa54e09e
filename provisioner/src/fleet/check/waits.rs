//! Watches that lag, and lists that are nearly too large. Both are notes, because a tenant's owner
//! can cause them at will.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use tenure_admin_api::v1::GetCellResponse;
use tenure_admin_api::v1::tenant_waits::{List, Watch};

use super::finding::Diagnosis;
use super::operated::CellChange;
use crate::fleet::client_list::some_of;
use crate::fleet::error::CellsError;
use crate::fleet::members::Members;
use crate::fleet::slowness::ask_for_warnings;
use crate::output::bytes;

/// The alert has the same threshold.
const WATCH_LAG_SECONDS: u64 = 10;

/// `command` completes a command of `tenurectl` for this cell.
pub(super) async fn findings(
    status: &GetCellResponse,
    members: &Members,
    command: impl Fn(&str) -> String,
) -> Result<Vec<Diagnosis>, CellsError> {
    let answers = try_join_all(members.reached().iter().cloned().map(ask_for_warnings)).await?;

    let mut watches = BTreeMap::new();
    let mut lists = BTreeMap::new();
    for tenant in answers.into_iter().flatten().flat_map(|answer| answer.tenants) {
        if let Some(watch) = tenant.watch.filter(|watch| watch.lag_us >= WATCH_LAG_SECONDS * 1_000_000) {
            watches.insert(tenant.tenant.clone(), watch);
        }
        if let Some(list) = tenant.large_list {
            lists.insert(tenant.tenant, list);
        }
    }
    Ok(of_watches(&watches, &command).into_iter().chain(of_lists(status, &lists, &command)).collect())
}

fn of_watches(watches: &BTreeMap<String, Watch>, command: impl Fn(&str) -> String) -> Option<Diagnosis> {
    let first = watches.keys().next()?;
    let each =
        watches.iter().map(|(name, watch)| format!("a watch of {name:?} lags by {} s", watch.lag_us / 1_000_000));
    Some(Diagnosis::note("watch", some_of(&Vec::from_iter(each)), command(&format!("top {first}"))))
}

fn of_lists(
    status: &GetCellResponse,
    lists: &BTreeMap<String, List>,
    command: impl Fn(&str) -> String,
) -> Option<Diagnosis> {
    let first = lists.keys().next()?;
    let each = lists.iter().map(|(name, list)| {
        let size =
            if list.bytes > list.bytes_max { "more than".to_string() } else { format!("{} of", bytes(list.bytes)) };
        format!(
            "{name:?} has listed \"{}\" without a limit, which took {size} the {} of one response",
            list.key,
            bytes(list.bytes_max)
        )
    });

    let what = format!(
        "{}. A larger list is refused, so have the client read in pages, or {}",
        some_of(&Vec::from_iter(each)),
        CellChange::AddMemory.advice(status)
    );
    Some(Diagnosis::note("list", what, command(&format!("tenant usage {first}"))))
}
