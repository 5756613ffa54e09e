//! Prometheus' text format, in which a scrape is answered.

use std::fmt::{Display, Write as _};

use tenure_raft_server::HistogramSnapshot;

/// Appends the head of a family, once and before its samples. `help` has the unit and says what is
/// counted. It must have no backslash and no line break, which would need escaping.
pub(crate) fn family(out: &mut String, name: &str, kind: &str, help: &str) {
    let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
}

/// Appends a family with one sample and no labels.
pub(crate) fn metric(out: &mut String, name: &str, kind: &str, help: &str, value: impl Display) {
    family(out, name, kind, help);
    let _ = writeln!(out, "{name} {value}");
}

/// Appends families as [`metric`] does. A row has the kind, the name, the value and the help.
macro_rules! metric_table {
    ($out:ident, $($kind:ident $name:literal = $value:expr, $help:literal;)*) => {
        $($crate::metrics::text::metric($out, $name, stringify!($kind), $help, $value);)*
    };
}
pub(super) use metric_table;

/// Appends a family with one histogram and no labels.
pub(super) fn histogram(out: &mut String, name: &str, help: &str, snapshot: &HistogramSnapshot) {
    family(out, name, "histogram", help);
    buckets(out, name, "", snapshot);
}

/// Appends the samples of a histogram. `labels` come before the label of each bucket, each with its
/// comma.
pub(super) fn buckets(out: &mut String, name: &str, labels: &str, snapshot: &HistogramSnapshot) {
    for (bound, count) in &snapshot.buckets {
        let bound = if bound.is_finite() { bound.to_string() } else { "+Inf".to_string() };
        let _ = writeln!(out, "{name}_bucket{{{labels}le=\"{bound}\"}} {count}");
    }
    let alone = labels.trim_end_matches(',');
    let braces = if alone.is_empty() { String::new() } else { format!("{{{alone}}}") };
    let _ = writeln!(out, "{name}_sum{braces} {}\n{name}_count{braces} {}", snapshot.sum_seconds, snapshot.count);
}
