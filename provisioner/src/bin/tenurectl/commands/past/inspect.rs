//! `tenant inspect`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use anyhow::Context as _;
use serde_json::{Value, json};
use tenure_admin_api::v1 as api;
use tenure_kube_data::{ObjectName, Undecoded};
use tenure_provisioner::output::{bytes, table};
use tenure_provisioner::past::inspect::{self, DetailedInspection, OTHERS, RankedObject, StoredSizes};
use tenure_storage::limits::EMPTY_TENANT_BYTES;

use super::reading::{OBJECT_HEAD, Reading, object_row, with_object};
use crate::args::past::{InspectArgs, moment_of};
use crate::commands::into_etcd::Bump;
use crate::commands::print::print_as;

pub(super) async fn run(reading: Reading<'_>, mut args: InspectArgs) -> anyhow::Result<()> {
    // A file has no name, so all words are objects.
    if args.file.from.is_some()
        && let Some(word) = args.name.take()
    {
        args.objects.prepend(word);
    }
    let name = args.name.as_deref().unwrap_or_default();
    let rows = args.rows.into();
    let selection = args.objects.read();

    let (all, present, file_revision) = match &args.file.from {
        Some(path) => {
            let all = reading.in_file(path, args.file.spool.as_deref(), move |file, progress| {
                Ok((inspect::details_of_file(file, &selection, rows, progress)?, file.info().clone()))
            });
            let (all, info) = all.await.with_context(|| format!("inspect {}", path.display()))?;
            // etcdutl reads no archive, and no database without a hash.
            let is_snapshot = info.has_hash && path.metadata().is_ok_and(|file| file.len() == info.bytes);
            let revision = if is_snapshot { Some(info.revision) } else { None };
            (all, None, revision)
        }
        None => {
            let mut reader = reading.open(name).await?;
            let at = moment_of(args.at.at, args.at.at_revision);
            let mut all = inspect::details_of_tenant(&mut reader, &selection, at, rows).await?;
            inspect::add_writers(&mut reader, &selection, at, &mut all).await?;
            (all, reader.present, None)
        }
    };
    reading.pause(name);

    let is_whole = args.objects.words().is_empty();
    if !is_whole && all.summary.total.bytes() == 0 {
        eprintln!("tenurectl: nothing is selected; without objects and namespaces this command lists the names");
    }
    let text = || present.iter().map(fullness).chain(all.file_bytes.map(file_size)).chain([text(&all, rows)]).collect();
    print_as(reading.format, text, || data(&all, is_whole, present.as_ref()))?;

    if is_whole && let (Some(path), Some(revision)) = (&args.file.from, file_revision) {
        Bump::of(revision, revision).advise(path);
    }
    Ok(())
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

/// Returns the line that says why a file is as large as it is.
fn file_size((total, free): (u64, u64)) -> String {
    let percent = free.saturating_mul(100) / total.max(1);
    format!(
        "The file has {}: {} of pages in use, and {} ({percent} %) of free pages, which etcdctl defrag releases.\n",
        bytes(total),
        bytes(total - free),
        bytes(free)
    )
}

fn busiest_first(writers: &BTreeMap<String, StoredSizes>) -> Vec<(&str, StoredSizes)> {
    let mut all = largest_first(writers);
    all.sort_by_key(|(_, sizes)| Reverse(sizes.writes));
    all
}

/// Adds up the groups after so many rows.
fn with_others(mut groups: Vec<(&str, StoredSizes)>, rows: usize) -> Vec<(&str, StoredSizes)> {
    if groups.len() > rows + 1 {
        let mut others = StoredSizes::default();
        for (_, sizes) in groups.drain(rows..) {
            others.add(&sizes);
        }
        groups.push((OTHERS, others));
    }
    groups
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

fn groups_table(head: &str, groups: &BTreeMap<String, StoredSizes>, rows: usize) -> String {
    let shown = with_others(largest_first(groups), rows);
    table(&[head, "OBJECTS", "LIVE", "HISTORY", "WRITES"], &shown.into_iter().map(group_row).collect::<Vec<_>>())
}

fn group_row((name, of): (&str, StoredSizes)) -> Vec<String> {
    let name = if name.is_empty() { "(none)" } else { name };
    vec![name.to_string(), of.objects.to_string(), bytes(of.live_bytes), bytes(of.history_bytes), of.writes.to_string()]
}

fn writer_row((name, sizes): (&str, StoredSizes)) -> Vec<String> {
    vec![name.to_string(), sizes.writes.to_string(), bytes(sizes.history_bytes)]
}

/// Returns the columns that name an object. Its control plane comes first, if the etcd is shared.
fn name_columns(object: &ObjectName, is_shared: bool) -> Vec<String> {
    let mut columns = Vec::new();
    if is_shared {
        columns.push(object.prefix.as_ref().map_or("-".to_string(), |prefix| format!("{prefix}/")));
    }
    columns.extend(object_row(object));
    columns
}

fn text(details: &DetailedInspection, rows: usize) -> String {
    let all = &details.summary;

    // In a shared etcd, objects of several control planes have the same name.
    let is_shared = details.control_planes.keys().filter(|prefix| !prefix.is_empty()).count() > 1;
    let mut object_head = OBJECT_HEAD.to_vec();
    if is_shared {
        object_head.insert(0, "CONTROL PLANE");
    }

    let writers: Vec<_> = with_others(busiest_first(&details.writers), rows).into_iter().map(writer_row).collect();
    let largest = |of: &RankedObject| [vec![bytes(of.sizes.live_bytes)], name_columns(&of.object, is_shared)].concat();

    // The figure by which a table is ranked comes first.
    let ranking = |head: [&str; 2], objects: &[RankedObject], figures: fn(&StoredSizes) -> [String; 2]| {
        let row = |ranked: &RankedObject| {
            let names = name_columns(&ranked.object, is_shared);
            figures(&ranked.sizes).into_iter().chain(names).chain([managers(ranked)]).collect()
        };
        table(&[&head, &object_head[..], &["MANAGERS"]].concat(), &objects.iter().map(row).collect::<Vec<_>>())
    };
    let by_history = |sizes: &StoredSizes| [bytes(sizes.history_bytes), sizes.writes.to_string()];
    let by_writes = |sizes: &StoredSizes| [sizes.writes.to_string(), bytes(sizes.history_bytes)];

    let StoredSizes { objects, live_bytes, history_bytes, writes } = all.total;
    let mut parts = vec![
        format!(
            "At revision {}: {objects} objects take {}, and the history of {writes} writes since revision {} takes {}.\n",
            all.revision,
            bytes(live_bytes),
            all.compact_revision.max(1),
            bytes(history_bytes)
        ),
        groups_table("RESOURCE", &all.resources, rows),
        groups_table("NAMESPACE", &all.namespaces, rows),
        table(&[&["LARGEST"], &object_head[..]].concat(), &all.largest.iter().map(largest).collect::<Vec<_>>()),
        ranking(["HISTORY", "WRITES"], &details.most_history, by_history),
        ranking(["WRITES", "HISTORY"], &details.busiest, by_writes),
        ranking(["HEARTBEATS", "HISTORY"], &details.heartbeats, by_writes),
        table(&["MANAGER", "WRITES", "WRITTEN"], &writers),
    ];
    if is_shared {
        parts.insert(1, groups_table("CONTROL PLANE", &details.control_planes, rows));
    }

    parts.retain(|part| !part.starts_with("HEARTBEATS") || !details.heartbeats.is_empty());
    parts.join("\n")
}

fn data(details: &DetailedInspection, is_whole: bool, present: Option<&api::Tenant>) -> Value {
    let all = &details.summary;
    let stored_bytes = all.total.bytes() + EMPTY_TENANT_BYTES;
    json!({
        "revision": all.revision,
        "compact_revision": all.compact_revision,
        "stored_bytes": if is_whole { Some(stored_bytes) } else { None },
        "limit_bytes": present.and_then(limit_of),
        "alarms": present.and_then(|tenant| Some(&tenant.usage.as_ref()?.alarms)),
        "total": all.total,
        "file_bytes": details.file_bytes.map(|(total, _)| total),
        "free_bytes": details.file_bytes.map(|(_, free)| free),
        "control_planes": groups_data(&details.control_planes),
        "managers": busiest_first(&details.writers).into_iter().map(writer_data).collect::<Value>(),
        "resources": groups_data(&all.resources),
        "namespaces": groups_data(&all.namespaces),
        "largest": all.largest.iter().map(ranked_data).collect::<Value>(),
        "most_history": details.most_history.iter().map(written_data).collect::<Value>(),
        "most_written": all.most_written.iter().map(written_data).collect::<Value>(),
        "busiest": details.busiest.iter().map(written_data).collect::<Value>(),
        "heartbeats": details.heartbeats.iter().map(written_data).collect::<Value>(),
    })
}

fn groups_data(groups: &BTreeMap<String, StoredSizes>) -> Value {
    largest_first(groups).into_iter().map(group_data).collect()
}

fn group_data((name, sizes): (&str, StoredSizes)) -> Value {
    let mut group = json!(sizes);
    group["name"] = json!(name);
    group
}

fn writer_data((name, sizes): (&str, StoredSizes)) -> Value {
    json!({ "name": name, "writes": sizes.writes, "bytes": sizes.history_bytes })
}

fn ranked_data(of: &RankedObject) -> Value {
    let mut data = with_object(json!(of.sizes), &of.object);
    data["control_plane"] = json!(of.object.prefix.as_ref().map(|prefix| format!("{prefix}/")));
    data
}

fn written_data(of: &RankedObject) -> Value {
    let mut data = ranked_data(of);
    data["managers"] = json!(of.managers.as_ref().and_then(|read| read.as_ref().ok()));
    data["undecoded"] = json!(of.managers.as_ref().and_then(|read| Some(read.as_ref().err()?.to_string())));
    data
}
