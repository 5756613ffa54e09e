//! `tenant inspect`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;
use serde_json::{Value, json};
use tenure_admin_api::v1 as api;
use tenure_kube_data::{ObjectSelection, Undecoded};
use tenure_provisioner::output::{bytes, table};
use tenure_provisioner::past::inspect::{self, DetailedInspection, OTHERS, RankedObject, StoredSizes};
use tenure_provisioner::selection::KeySelection;
use tenure_provisioner::transfer::restore::check_file;
use tenure_provisioner::transfer::restore::unpack::unpack;
use tenure_provisioner::transfer::{Progress as _, ProgressEvent, Step};
use tenure_storage::limits::EMPTY_TENANT_BYTES;

use super::reading::{OBJECT_HEAD, Reading, object_row, with_object};
use crate::args::past::{InspectArgs, moment_of};
use crate::commands::print::print_as;

pub(super) async fn run(reading: Reading<'_>, mut args: InspectArgs) -> anyhow::Result<()> {
    // A file has no name, so all words are objects.
    if let Some(word) = args.name.take_if(|_| args.from.is_some()) {
        args.objects.prepend(word);
    }
    let (name, rows, selection) = (args.name.as_deref().unwrap_or("the file"), args.rows.into(), args.objects.read());
    let (all, present) = match &args.from {
        Some(path) => {
            let all = of_file(reading, name, path, &args, selection).await;
            (all.with_context(|| format!("inspect {}", path.display()))?, None)
        }
        None => {
            let (mut reader, at) = (reading.open(name).await?, moment_of(args.at.at, args.at.at_revision));
            (inspect::details_of_tenant(&mut reader, &selection, at, rows).await?, reader.present)
        }
    };
    reading.pause(name);
    let is_whole = args.objects.words().is_empty();
    if !is_whole && all.summary.total.bytes() == 0 {
        eprintln!("tenurectl: nothing is selected; without objects and namespaces this command lists the names");
    }
    let text = || present.iter().map(fullness).chain([text(&all, rows)]).collect();
    print_as(reading.format, text, || data(&all, is_whole, present.as_ref()))
}

fn limit_of(tenant: &api::Tenant) -> Option<u64> {
    tenant.effective_limits?.stored_bytes.filter(|limit| *limit > 0)
}

/// Returns the line that says how full the whole tenant is now.
fn fullness(tenant: &api::Tenant) -> String {
    let api::Usage { stored_bytes, alarms, .. } = tenant.usage.clone().unwrap_or_default();
    let limit = limit_of(tenant).map_or("and has no limit".to_string(), |limit| {
        format!("which is {} % of its limit of {}", stored_bytes.saturating_mul(100) / limit, bytes(limit))
    });
    let alarms: String = alarms.iter().map(|alarm| format!(" It has the alarm {alarm}.")).collect();
    format!("Now {} stores {}, {limit}.{alarms}\n", tenant.name, bytes(stored_bytes))
}

async fn of_file(
    Reading { terminal, .. }: Reading<'_>,
    name: &str,
    path: &Path,
    args: &InspectArgs,
    selection: ObjectSelection,
) -> anyhow::Result<DetailedInspection> {
    let unpacked = unpack(path, args.spool.as_deref(), name, terminal).await?;
    let file = check_file(unpacked.path(), KeySelection::default(), true, name, terminal).await?;
    terminal.event(name, ProgressEvent::Ended);
    terminal.step(name, Step::Read).await;
    let (rows, bar) = (args.rows.into(), terminal.bar(name));
    Ok(tokio::task::spawn_blocking(move || inspect::details_of_file(&file, &selection, rows, &|bytes| bar.inc(bytes)))
        .await??)
}

fn largest_first(groups: &BTreeMap<String, StoredSizes>) -> Vec<(&str, StoredSizes)> {
    let mut all: Vec<_> = groups.iter().map(|(name, sizes)| (&name[..], *sizes)).collect();
    all.sort_by_key(|(_, sizes)| Reverse(sizes.bytes()));
    all
}

fn managers(ranked: &RankedObject) -> String {
    match &ranked.managers {
        Some(Ok(names)) => names.join(","),
        Some(Err(Undecoded::Encrypted(_))) => "(encrypted)".to_string(),
        Some(Err(Undecoded::Damaged(_))) => "(damaged)".to_string(),
        Some(Err(Undecoded::Cbor)) => "(CBOR)".to_string(),
        Some(Err(Undecoded::Foreign)) => String::new(),
        None => "(not read)".to_string(),
    }
}

fn text(details: &DetailedInspection, rows: usize) -> String {
    let all = &details.summary;
    let of_groups = |head: &str, groups| {
        let mut shown = largest_first(groups);
        if shown.len() > rows + 1 {
            let mut others = StoredSizes::default();
            shown.drain(rows..).for_each(|(_, sizes)| others.add(&sizes));
            shown.push((OTHERS, others));
        }
        let row = |(name, of): &(&str, StoredSizes)| {
            let name = if name.is_empty() { "(none)" } else { name };
            vec![
                name.to_string(),
                of.objects.to_string(),
                bytes(of.live_bytes),
                bytes(of.history_bytes),
                of.writes.to_string(),
            ]
        };
        table(&[head, "OBJECTS", "LIVE", "HISTORY", "WRITES"], &shown.iter().map(row).collect::<Vec<_>>())
    };
    let largest = |of: &RankedObject| [bytes(of.sizes.live_bytes)].into_iter().chain(object_row(&of.object)).collect();
    // The figure by which a table is ranked comes first.
    let ranking = |head: [&str; 2], objects: &[RankedObject], figures: fn(&StoredSizes) -> [String; 2]| {
        let row = |ranked: &RankedObject| {
            figures(&ranked.sizes).into_iter().chain(object_row(&ranked.object)).chain([managers(ranked)]).collect()
        };
        table(&[&head, &OBJECT_HEAD[..], &["MANAGERS"]].concat(), &objects.iter().map(row).collect::<Vec<_>>())
    };
    let by_history = |sizes: &StoredSizes| [bytes(sizes.history_bytes), sizes.writes.to_string()];
    let by_writes = |sizes: &StoredSizes| [sizes.writes.to_string(), bytes(sizes.history_bytes)];
    let StoredSizes { objects, live_bytes, history_bytes, writes } = all.total;
    [
        format!(
            "At revision {}: {objects} objects take {}, and the history of {writes} writes since revision {} takes {}.\n",
            all.revision,
            bytes(live_bytes),
            all.compact_revision.max(1),
            bytes(history_bytes)
        ),
        of_groups("RESOURCE", &all.resources),
        of_groups("NAMESPACE", &all.namespaces),
        table(&[&["LARGEST"], &OBJECT_HEAD[..]].concat(), &all.largest.iter().map(largest).collect::<Vec<_>>()),
        ranking(["HISTORY", "WRITES"], &details.most_history, by_history),
        ranking(["WRITES", "HISTORY"], &details.busiest, by_writes),
        ranking(["HEARTBEATS", "HISTORY"], &details.heartbeats, by_writes),
    ]
    .join("\n")
}

fn data(details: &DetailedInspection, is_whole: bool, present: Option<&api::Tenant>) -> Value {
    let all = &details.summary;
    let of_groups = |groups| -> Value {
        let named = |(name, sizes)| {
            let mut group = json!(sizes);
            group["name"] = json!(name);
            group
        };
        largest_first(groups).into_iter().map(named).collect()
    };
    let written = |of: &RankedObject| {
        let mut data = with_object(json!(of.sizes), &of.object);
        data["managers"] = json!(of.managers.as_ref().and_then(|read| read.as_ref().ok()));
        data["undecoded"] = json!(of.managers.as_ref().and_then(|read| Some(read.as_ref().err()?.to_string())));
        data
    };
    json!({
        "revision": all.revision,
        "compact_revision": all.compact_revision,
        "stored_bytes": is_whole.then_some(all.total.bytes() + EMPTY_TENANT_BYTES),
        "limit_bytes": present.and_then(limit_of),
        "alarms": present.and_then(|tenant| Some(&tenant.usage.as_ref()?.alarms)),
        "total": all.total,
        "resources": of_groups(&all.resources),
        "namespaces": of_groups(&all.namespaces),
        "largest": all.largest.iter().map(|of| with_object(json!(of.sizes), &of.object)).collect::<Value>(),
        "most_history": details.most_history.iter().map(written).collect::<Value>(),
        "most_written": all.most_written.iter().map(written).collect::<Value>(),
        "busiest": details.busiest.iter().map(written).collect::<Value>(),
        "heartbeats": details.heartbeats.iter().map(written).collect::<Value>(),
    })
}
