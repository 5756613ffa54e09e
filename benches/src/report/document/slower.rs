//! Figures in which etcd is better.

use super::figures::{Figures, Pair, pair};
use super::markdown::{Table, escape, figure, ratio};
use super::sections::{large, members, tail};

/// Each section's name in the report, and its title on the page.
const SECTIONS: [(&str, &str); 5] = [
    ("plain", "one tenant without TLS"),
    ("tls", "one tenant with TLS"),
    ("tenants", "many tenants without TLS"),
    ("tenants-tls", "many tenants with TLS"),
    ("three members", "three members"),
];

/// Smaller differences are left out: they change sides from run to run.
const DIFFERENCE: f64 = 1.05;

/// The text of an empty table.
const NOTHING: &str = "Nothing in this run.\n";

/// True if Tenure's figure is worse than that of etcd.
pub(super) fn is_worse((ours, theirs): Pair, more_is_better: bool) -> bool {
    let Some((ours, theirs)) = ours.zip(theirs) else { return false };
    if more_is_better { ours * DIFFERENCE < theirs } else { ours > theirs * DIFFERENCE }
}

fn table(rows: impl IntoIterator<Item = (String, Pair, bool)>) -> String {
    let mut table = Table::new(&["", "Tenure", "etcd", "ratio"]);
    for (what, pair, more_is_better) in rows {
        if is_worse(pair, more_is_better) {
            table.row(&[what, figure(pair.0), figure(pair.1), ratio(pair.0, pair.1)]);
        }
    }
    table.finish().unwrap_or_else(|| NOTHING.to_string())
}

/// One row for each case and figure.
fn of_cases(figures: Figures<'_>, names: &[(&str, &str, bool)]) -> Vec<(String, Pair, bool)> {
    let mut rows = Vec::new();
    for (section, title) in SECTIONS {
        for (case, entry) in figures.cases(section) {
            for (name, what, more_is_better) in names {
                rows.push((format!("{title}: {}, {what}", escape(case)), pair(entry, name), *more_is_better));
            }
        }
    }
    rows
}

/// Throughput, latency and CPU time.
pub(super) fn slower(figures: Figures<'_>) -> String {
    let names = [
        ("units_per_second", "per second", true),
        ("p50_us", "p50 µs", false),
        ("p99_us", "p99 µs", false),
        ("p999_us", "p99.9 µs", false),
        ("server_cpu_us_per_unit", "CPU µs", false),
    ];
    let of = |section: &'static str, rows: Vec<(&'static str, Pair)>| {
        let rows = rows.into_iter().filter(|(what, _)| !what.ends_with("MiB"));
        rows.map(move |(what, pair)| (format!("{section}, {what}"), pair, false))
    };
    let sections = of("three members", members(figures))
        .chain(of("1 million keys", large(figures)))
        .chain(of("tail", tail(figures)));
    table(of_cases(figures, &names).into_iter().chain(sections))
}

/// Memory and disk: in how many cases Tenure takes more, and the case with the greatest ratio.
pub(super) fn larger(figures: Figures<'_>) -> String {
    let mut table = Table::new(&["", "cases", "most in", "Tenure", "etcd", "ratio"]);
    for (name, what) in
        [("peak_rss_mib", "peak memory, MiB"), ("written_bytes_per_unit", "bytes written to disk per unit")]
    {
        let all = of_cases(figures, &[(name, "", false)]);
        let count = all.len();
        let mut worse: Vec<_> = all.into_iter().filter(|(_, pair, _)| is_worse(*pair, false)).collect();
        worse.sort_by(|(_, a, _), (_, b, _)| to_etcds(*a).total_cmp(&to_etcds(*b)));
        if let Some((case, (ours, theirs), _)) = worse.last() {
            let cases = format!("{} of {count}", worse.len());
            let case = case.trim_end_matches(", ").to_string();
            table.row(&[what.to_string(), cases, case, figure(*ours), figure(*theirs), ratio(*ours, *theirs)]);
        }
    }
    for (what, (ours, theirs)) in large(figures).into_iter().filter(|(what, _)| what.ends_with("MiB")) {
        if is_worse((ours, theirs), false) {
            let cells = [what.to_string(), String::new(), "1 million keys".to_string()];
            table.row(&[&cells[..], &[figure(ours), figure(theirs), ratio(ours, theirs)]].concat());
        }
    }
    table.finish().unwrap_or_else(|| NOTHING.to_string())
}

/// Tenure's figure divided by that of etcd; infinite if etcd's is 0 or unknown.
fn to_etcds((ours, theirs): Pair) -> f64 {
    ours.unwrap_or(f64::INFINITY) / theirs.unwrap_or(0.0)
}
