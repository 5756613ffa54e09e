//! Tables of the sections of objects, and the figures in them in which etcd is better.

use serde_json::Value;

use super::figures::{Figures, OURS, THEIRS, pair};
use super::markdown::{Table, bold_ratio, escape, figure};
use super::sections::{compared, origin};
use super::slower::is_worse;

/// A figure's name in the report, its name in tables, and whether more is better.
type Column = (&'static str, &'static str, bool);

const RATE: Column = ("per_second", "per second", true);
const P99: Column = ("p99_ms", "p99 ms", false);
const CPU: Column = ("cpu_us", "CPU µs", false);
const WRITTEN: Column = ("device_bytes_per_byte", "disk bytes a byte", false);
const SPACE: Column = ("disk_mib", "disk at the end, MiB", false);
const MEMORY: Column = ("peak_memory_mib", "peak memory, MiB", false);
const BACKUP: Column = ("backup_mib", "backup, MiB", false);
const ERRORS: Column = ("errors", "errors", false);

/// Each workload at each size.
pub(super) fn sizes(figures: Figures<'_>) -> Option<String> {
    let entries = figures.0["sizes"].as_array()?;

    let mut table = Table::new(&[
        "workload, values",
        "per second: Tenure",
        "etcd",
        "ratio",
        "p99 ms: Tenure",
        "etcd",
        "CPU µs: Tenure",
        "etcd",
        "ratio",
        "disk bytes a byte: Tenure",
        "etcd",
    ]);
    for entry in entries {
        let mut cells = vec![case(entry)];
        for ((name, ..), has_ratio) in [(RATE, true), (P99, false), (CPU, true), (WRITTEN, false)] {
            let (ours, theirs) = pair(entry, name);
            cells.extend([figure(ours), figure(theirs)]);
            if has_ratio {
                cells.push(bold_ratio((ours, theirs)));
            }
        }
        table.row(&cells);
    }

    Some(table.finish()? + &errors(entries) + &origin_with_rounds(figures))
}

/// The quiet tenant beside each flood. `make headline` reads this table.
pub(super) fn floods(figures: Figures<'_>) -> Option<String> {
    let entries = figures.0["floods"].as_array()?;
    let alone = entries.first()?;

    let mut table = Table::new(&[
        "flood",
        "Tenure: p99 ms",
        "times alone",
        "flood alone, MB/s",
        "keeps, %",
        "etcd: p99 ms",
        "times alone",
        "flood alone, MB/s",
        "keeps, %",
    ]);
    for entry in entries {
        let mut cells = vec![case(entry)];
        for server in [OURS, THEIRS] {
            let of = |entry: &Value, name: &str| entry["servers"][server][name].as_f64();
            cells.push(figure(of(entry, "p99_ms")));
            cells.push(bold_ratio((of(entry, "p99_ms"), of(alone, "p99_ms"))));
            cells.push(figure(of(entry, "flood_alone_mb_per_second")));
            cells.push(figure(of(entry, "flood_kept_percent")));
        }
        table.row(&cells);
    }

    Some(table.finish()? + &errors(entries) + &origin_with_rounds(figures))
}

/// The steady state, and its load.
pub(super) fn steady(figures: Figures<'_>) -> Option<String> {
    let entries = figures.0["steady"].as_array()?;
    let entry = entries.first()?;

    let rows = [RATE, P99, CPU, WRITTEN, SPACE, BACKUP, MEMORY].map(|(name, what, _)| (what, pair(entry, name)));
    let load = format!("\n{}\n", escape(entry["load"].as_str()?));
    Some(compared(rows)? + &load + &errors(entries) + &origin(figures))
}

/// The figures of a section in which etcd is better. `title` names the section for a reader.
pub(super) fn slower(figures: Figures<'_>, section: &str, title: &str) -> Option<String> {
    let mut table = Table::new(&[title, "Tenure", "etcd", "ratio"]);
    for entry in figures.0[section].as_array()? {
        for (name, what, more_is_better) in [RATE, P99, CPU, WRITTEN, SPACE, MEMORY, ERRORS] {
            let (ours, theirs) = pair(entry, name);
            if is_worse((ours, theirs), more_is_better) {
                let what = format!("{}: {what}", case(entry));
                table.row(&[what, figure(ours), figure(theirs), bold_ratio((ours, theirs))]);
            }
        }
    }

    Some(table.finish().unwrap_or_else(|| format!("In the table of {title}, etcd is nowhere better.\n")))
}

fn case(entry: &Value) -> String {
    escape(entry["case"].as_str().unwrap_or_default())
}

/// Returns a paragraph for each row and server that had errors.
fn errors(entries: &[Value]) -> String {
    let mut text = String::new();
    for entry in entries {
        for server in [OURS, THEIRS] {
            let summary = &entry["servers"][server];
            let count = summary["errors"].as_u64().unwrap_or(0);
            if count > 0 {
                let first = escape(summary["first_error"].as_str().unwrap_or_default());
                text.push_str(&format!("\n**Errors** of {server} in {}: {count}. The first: {first}\n", case(entry)));
            }
        }
    }
    text
}

/// These sections also write their tables after fewer rounds than a whole run has.
fn origin_with_rounds(figures: Figures<'_>) -> String {
    format!("{} Rounds: {}.\n", origin(figures).trim_end(), figures.0["rounds"])
}
