//! `tenant inspect`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;
use serde_json::{Value, json};
use tenure_kube_data::Undecoded;
use tenure_provisioner::output::{bytes, table};
use tenure_provisioner::past::inspect::{self, Inspection, OTHERS, RankedObject, StoredSizes};
use tenure_provisioner::selection::KeySelection;
use tenure_provisioner::transfer::restore::check_file;
use tenure_provisioner::transfer::restore::unpack::unpack;
use tenure_provisioner::transfer::{Progress as _, ProgressEvent, Step};
use tenure_storage::limits::EMPTY_TENANT_BYTES;

use super::reading::{OBJECT_HEAD, Reading, object_row, with_object};
use crate::args::past::{InspectArgs, moment_of};
use crate::commands::print::print_as;

pub(super) async fn run(reading: Reading<'_>, args: InspectArgs) -> anyhow::Result<()> {
    let (name, rows) = (args.name.as_deref().unwrap_or("the file"), args.rows.into());
    let all = match &args.from {
        Some(path) => {
            of_file(reading, name, path, &args).await.with_context(|| format!("inspect {}", path.display()))?
        }
        None => {
            let at = moment_of(args.at.at, args.at.at_revision);
            inspect::of_tenant(&mut reading.open(name).await?, &args.objects.read(), at, rows).await?
        }
    };
    reading.pause(name);
    print_as(reading.format, || text(&all, rows), || data(&all, args.objects.words().is_empty()))
}

async fn of_file(
    Reading { terminal, .. }: Reading<'_>,
    name: &str,
    path: &Path,
    args: &InspectArgs,
) -> anyhow::Result<Inspection> {
    let unpacked = unpack(path, args.spool.as_deref(), name, terminal).await?;
    let file = check_file(unpacked.path(), KeySelection::default(), true, name, terminal).await?;
    terminal.event(name, ProgressEvent::Ended);
    terminal.step(name, Step::Read).await;
    let (selection, rows, bar) = (args.objects.read(), args.rows.into(), terminal.bar(name));
    Ok(tokio::task::spawn_blocking(move || inspect::of_file(&file, &selection, rows, &|bytes| bar.inc(bytes)))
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

fn text(all: &Inspection, rows: usize) -> String {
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
    let written = |of: &RankedObject| {
        let figures = [of.sizes.writes.to_string(), bytes(of.sizes.history_bytes)];
        figures.into_iter().chain(object_row(&of.object)).chain([managers(of)]).collect()
    };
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
        table(
            &[&["WRITES", "HISTORY"], &OBJECT_HEAD[..], &["MANAGERS"]].concat(),
            &all.most_written.iter().map(written).collect::<Vec<_>>(),
        ),
    ]
    .join("\n")
}

fn data(all: &Inspection, is_whole: bool) -> Value {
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
        "total": all.total,
        "resources": of_groups(&all.resources),
        "namespaces": of_groups(&all.namespaces),
        "largest": all.largest.iter().map(|of| with_object(json!(of.sizes), &of.object)).collect::<Value>(),
        "most_written": all.most_written.iter().map(written).collect::<Value>(),
    })
}
