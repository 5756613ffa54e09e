//! Tables of the sections on fleets, replication and size.

use serde_json::Value;

use super::figures::{Figures, OURS, THEIRS};
use super::markdown::{Table, bold_ratio, escape, figure, ratio};
use super::sections::{compared, origin};

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| figure(value.as_f64()), escape)
}

/// The number of control planes in the largest fleet of an entry.
fn planes(entry: &Value) -> String {
    let bound = if entry["largest"]["is_lower_bound"] == true { "≥ " } else { "" };
    format!("{bound}{}", text(&entry["largest"]["control_planes"]))
}

/// The result of each search, of which [`planes`] is the median.
fn searches(entry: &Value) -> String {
    entry["sizes"].as_array().into_iter().flatten().map(text).collect::<Vec<_>>().join("; ")
}

/// The entry of a store in the section `fleet`; null if it was not measured.
fn fleet_entry<'a>(entries: &'a [Value], profile: &str, members: u64, store: &str) -> &'a Value {
    let is_it = |entry: &&Value| entry["profile"] == profile && entry["members"] == members && entry["server"] == store;
    entries.iter().find(is_it).unwrap_or(&Value::Null)
}

/// The largest fleets of the three stores, side by side.
pub(super) fn fleet(figures: Figures<'_>) -> Option<String> {
    let entries = figures.0["fleet"].as_array()?;
    let mut table = Table::new(&["size", "members", "Tenure", "an etcd each", "ratio", "shared etcd", "ratio"]);
    let cell = |entry: &Value| match searches(entry) {
        none if none.is_empty() => planes(entry),
        searches => format!("{} ({searches})", planes(entry)),
    };
    let count = |entry: &Value| entry["largest"]["control_planes"].as_f64();
    for row in entries.chunk_by(|a, b| a["profile"] == b["profile"] && a["members"] == b["members"]) {
        let (profile, members) = (row[0]["profile"].as_str()?, row[0]["members"].as_u64()?);
        let [ours, each, shared] =
            [OURS, "an etcd each", "shared etcd"].map(|store| fleet_entry(row, profile, members, store));
        let mut cells = vec![escape(profile), members.to_string(), cell(ours)];
        cells.extend(
            [each, shared].into_iter().flat_map(|theirs| [cell(theirs), bold_ratio((count(ours), count(theirs)))]),
        );
        table.row(&cells);
    }
    Some(table.finish()? + &origin(figures))
}

/// The latency of the largest fleets, and what one control plane of them takes.
pub(super) fn fleet_costs(figures: Figures<'_>) -> Option<String> {
    const COLUMNS: [(&str, &str); 6] = [
        ("p99 ms: writes", "write_p99_ms"),
        ("reads", "read_p99_ms"),
        ("each: millicores", "millicores_each"),
        ("MiB", "memory_mib_each"),
        ("KiB written/s", "written_kib_per_second_each"),
        ("log syncs/s", "log_syncs_per_second_each"),
    ];
    let mut table = Table::new(&[&["size", "members", "store"][..], &COLUMNS.map(|(head, _)| head)].concat());
    for entry in figures.0["fleet"].as_array()? {
        let mut cells = ["profile", "members", "server"].map(|name| text(&entry[name])).to_vec();
        cells.extend(COLUMNS.map(|(_, name)| text(&entry["largest"][name])));
        table.row(&cells);
    }
    Some(table.finish()? + &origin(figures))
}

pub(super) fn round_trips(figures: Figures<'_>) -> Option<String> {
    let mut table = Table::new(&["clients", "round trip, ms", "p50 µs: Tenure", "etcd", "ratio"]);
    for entry in figures.0["round-trips"].as_array()? {
        let [ours, theirs] = [OURS, THEIRS].map(|server| entry["p50_us"][server].as_f64());
        table.row(&[
            text(&entry["clients"]),
            text(&entry["round_trip_ms"]),
            figure(ours),
            figure(theirs),
            bold_ratio((ours, theirs)),
        ]);
    }
    Some(table.finish()? + &origin(figures))
}

/// A member that gets the state. `section`: `catch-up` or `join`.
pub(super) fn catching_up(figures: Figures<'_>, section: &str) -> Option<String> {
    let rows = [
        ("until the member has everything, s", "/seconds"),
        ("clients' p99 before, ms", "/alone_p99_ms"),
        ("clients' p99 meanwhile, ms", "/meanwhile_p99_ms"),
    ];
    Some(compared(rows.map(|(what, pointer)| (what, figures.section(section, pointer))))? + &origin(figures))
}

pub(super) fn tenfold(figures: Figures<'_>) -> Option<String> {
    let sizes = &figures.0["tenfold"];
    let mut table = Table::new(&["", "smaller", "larger", "ratio"]);
    for (smaller, larger) in sizes[0].as_array()?.iter().zip(sizes[1].as_array()?) {
        table.row(&[
            text(&smaller[0]),
            text(&smaller[1]),
            text(&larger[1]),
            ratio(larger[1].as_f64(), smaller[1].as_f64()),
        ]);
    }
    Some(table.finish()? + &origin(figures))
}
