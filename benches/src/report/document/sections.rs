//! Tables of the sections that have no cases, and of the run itself.

use serde_json::Value;

use super::figures::{Figures, OURS, Pair, THEIRS};
use super::markdown::{Table, bold_ratio, escape, figure};

/// Machine, commit, date and versions.
pub(super) fn run(figures: Figures<'_>) -> Option<String> {
    let run = &figures.0["run"];
    let text = |name: &str| run[name].as_str().map_or("-".to_string(), escape);
    let gib = run["memory_bytes"].as_f64().map(|bytes| bytes / f64::from(1 << 30));
    let system: Vec<String> = ["system", "kernel"].iter().filter_map(|name| run[*name].as_str()).map(escape).collect();
    let mut table = Table::new(&["", "this run"]);
    for (what, value) in [
        ("date", text("date")),
        ("commit", text("commit")),
        ("Tenure", text("tenured")),
        ("etcd", text("etcd")),
        ("processor", format!("{}, {} cores", text("processor"), run["cores"])),
        ("memory", format!("{} GiB", gib.map_or("-".to_string(), |gib| format!("{gib:.0}")))),
        ("disk", text("disk")),
        ("fdatasync of 4 KiB, median", format!("{} µs", figure(figures.0["fdatasync_us"].as_f64()))),
        ("system", system.join(", ")),
        ("rounds of each case", figures.0["rounds"].to_string()),
    ] {
        table.row(&[what.to_string(), value]);
    }
    table.finish()
}

/// A table with one row for each figure that both servers have.
pub(super) fn compared<'a>(rows: impl IntoIterator<Item = (&'a str, Pair)>) -> Option<String> {
    let mut table = Table::new(&["", "Tenure", "etcd", "ratio"]);
    for (what, (ours, theirs)) in rows {
        if ours.is_some() || theirs.is_some() {
            table.row(&[what.to_string(), figure(ours), figure(theirs), bold_ratio((ours, theirs))]);
        }
    }
    table.finish()
}

/// Figures of both servers under their names, for tables and for the list of what is slower.
pub(super) fn members(figures: Figures<'_>) -> Vec<(&'static str, Pair)> {
    let leaderless = |server| {
        let times = figures.entry("three_members", server)?["leaderless_seconds"].as_array()?;
        let times: Vec<f64> = times.iter().filter_map(Value::as_f64).collect();
        // The report has them in ascending order.
        Some((*times.get(times.len() / 2)?, *times.last()?))
    };
    let (ours, theirs) = (leaderless(OURS), leaderless(THEIRS));
    vec![
        ("no leader after `kill -9`: median, s", (ours.map(|of| of.0), theirs.map(|of| of.0))),
        ("no leader after `kill -9`: longest, s", (ours.map(|of| of.1), theirs.map(|of| of.1))),
        ("a member catches up with missed writes, s", figures.section("three_members", "/catch_up_seconds")),
    ]
}

pub(super) fn members_table(figures: Figures<'_>) -> Option<String> {
    compared(members(figures))
}

pub(super) fn large(figures: Figures<'_>) -> Vec<(&'static str, Pair)> {
    let mib = |pointer: &str| {
        let (ours, theirs) = figures.section("large", pointer);
        let mib = |bytes: f64| bytes / f64::from(1 << 20);
        (ours.map(mib), theirs.map(mib))
    };
    vec![
        ("time to write all keys, s", figures.section("large", "/fill_seconds")),
        ("resident memory after writing, MiB", mib("/rss_bytes_filled")),
        ("resident memory after reading, MiB", mib("/rss_bytes_after_reads")),
        ("a page of 500 keys: CPU, µs", figures.section("large", "/page_cpu_us")),
        ("a page of 500 keys: p50, µs", figures.section("large", "/page_p50_us")),
        ("pages with a wrong count", figures.section("large", "/page_errors")),
        ("a get with 100 clients: CPU, µs", figures.section("large", "/get_cpu_us")),
        ("a start, s", figures.section("large", "/start_seconds")),
        ("disk, MiB", mib("/disk_bytes")),
    ]
}

pub(super) fn large_table(figures: Figures<'_>) -> Option<String> {
    compared(large(figures))
}

pub(super) fn tail(figures: Figures<'_>) -> Vec<(&'static str, Pair)> {
    vec![
        ("quiet: p50, µs", figures.section("tail", "/quiet/latency/p50_us")),
        ("quiet: p99, µs", figures.section("tail", "/quiet/latency/p99_us")),
        ("quiet: p99.9, µs", figures.section("tail", "/quiet/latency/p999_us")),
        ("disturbed: p50, µs", figures.section("tail", "/disturbed/latency/p50_us")),
        ("disturbed: p99, µs", figures.section("tail", "/disturbed/latency/p99_us")),
        ("disturbed: p99.9, µs", figures.section("tail", "/disturbed/latency/p999_us")),
        ("p99.9 disturbed / quiet", figures.section("tail", "/p999_ratio")),
    ]
}

pub(super) fn tail_table(figures: Figures<'_>) -> Option<String> {
    compared(tail(figures))
}

/// Date, commit and machine, for tables of sections that not every whole run has.
pub(super) fn origin(figures: Figures<'_>) -> String {
    let text = |name: &str| figures.0["run"][name].as_str().map_or("-".to_string(), escape);
    let (cores, sync_us) = (&figures.0["run"]["cores"], figure(figures.0["fdatasync_us"].as_f64()));
    let [date, commit, processor] = ["date", "commit", "processor"].map(text);
    format!("\nMeasured on {date}, commit {commit}, {processor}, {cores} cores, fdatasync {sync_us} µs.\n")
}

/// p99 of the quiet tenants under each noise, as ratio to their p99 alone.
pub(super) fn noisy(figures: Figures<'_>) -> Option<String> {
    let servers = figures.0["noisy_neighbour"].as_array()?;
    let noises: Vec<&str> =
        servers.first()?["under"].as_array()?.iter().filter_map(|under| under["noise"].as_str()).collect();
    let heads: Vec<&str> = ["server", "alone, µs"].into_iter().chain(noises.iter().copied()).collect();
    let mut table = Table::new(&heads);
    for server in servers {
        let name = server["server"].as_str().unwrap_or_default();
        let mut cells = vec![escape(name), figure(server.pointer("/alone/latency/p99_us").and_then(Value::as_f64))];
        for noise in &noises {
            let under = server["under"].as_array()?.iter().find(|under| under["noise"] == *noise);
            let p99 = under.and_then(|under| under.pointer("/quiet/latency/p99_us")?.as_f64());
            let ratio = under.and_then(|under| under["p99_ratio"].as_f64());
            cells.push(format!("{} (× {})", figure(p99), ratio.map_or("-".to_string(), |ratio| format!("{ratio:.1}"))));
        }
        table.row(&cells);
    }
    Some(table.finish()? + &origin(figures))
}

/// Times of one cell with thousands of tenants.
pub(super) fn scale(figures: Figures<'_>) -> Option<String> {
    let scale = figures.0.get("scale").filter(|scale| scale.is_object())?;
    let at = |pointer: &str| scale.pointer(pointer).and_then(Value::as_f64);
    let closed = |way: &str| {
        let ways = scale.pointer("/closed/ways")?.as_array()?;
        ways.iter().find(|entry| entry["way"] == way)?["closed_seconds"].as_f64()
    };
    let mut table = Table::new(&["", "this run"]);
    for (what, value) in [
        ("tenants", at("/made/tenants")),
        ("to create one: p50, µs", at("/made/p50_us")),
        ("to create one: p99, µs", at("/made/p99_us")),
        ("resident memory of one, bytes", at("/made/rss_bytes_each")),
        ("the others' p99 alone, µs", at("/made/others_alone/latency/p99_us")),
        ("the others' p99 while tenants are created, µs", at("/made/others_meanwhile/latency/p99_us")),
        ("a start with all of them, s", at("/start_seconds")),
        ("keys of the deleted tenant", at("/deleted/keys")),
        ("its deletion is acknowledged after, s", at("/deleted/answered_seconds")),
        ("its space is released after, s", at("/deleted/freed_seconds")),
        ("the others' p99 before, µs", at("/deleted/others_alone/latency/p99_us")),
        ("the others' p99 during the deletion, µs", at("/deleted/others_meanwhile/latency/p99_us")),
        ("connections closed after a tenant is suspended, s", closed("suspend")),
        ("connections closed after a certificate is rotated, s", closed("rotate")),
        ("connections closed after all certificates are revoked, s", closed("revoke")),
    ] {
        table.row(&[what.to_string(), figure(value)]);
    }
    Some(table.finish()? + &origin(figures))
}
