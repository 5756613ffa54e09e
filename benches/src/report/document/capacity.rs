//! Tables of the sections on fleets, replication and size.

use serde_json::Value;

use super::figures::{Figures, OURS, THEIRS};
use super::markdown::{Table, bold_ratio, escape, figure, ratio};
use super::sections::{compared, origin};

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| figure(value.as_f64()), escape)
}

/// The largest fleets, and what one control plane of them takes.
pub(super) fn fleet(figures: Figures<'_>) -> Option<String> {
    const COLUMNS: [(&str, &str); 6] = [
        ("p99 ms: writes", "write_p99_ms"),
        ("reads", "read_p99_ms"),
        ("each: millicores", "millicores_each"),
        ("MiB", "memory_mib_each"),
        ("KiB written/s", "written_kib_per_second_each"),
        ("log syncs/s", "log_syncs_per_second_each"),
    ];
    let entries = figures.0["fleet"].as_array()?;
    let planes = |entry: &Value| entry["largest"]["control_planes"].as_f64();
    let heads = ["size", "members", "store", "control planes", "each search", "Tenure's ratio"];
    let mut table = Table::new(&[&heads[..], &COLUMNS.map(|(head, _)| head)].concat());
    for entry in entries {
        let is_alike = |other: &&Value| ["profile", "members"].iter().all(|name| other[name] == entry[name]);
        let ours = entries.iter().filter(is_alike).find(|other| other["server"] == OURS && *other != entry);
        let bound = if entry["largest"]["is_lower_bound"] == true { "≥ " } else { "" };
        let mut cells = ["profile", "members", "server"].map(|name| text(&entry[name])).to_vec();
        let searches: Vec<_> = entry["sizes"].as_array().into_iter().flatten().map(text).collect();
        cells.extend([
            format!("{bound}{}", figure(planes(entry))),
            searches.join("; "),
            bold_ratio((ours.and_then(planes), planes(entry))),
        ]);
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
