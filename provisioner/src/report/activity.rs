//! The section on writes and deletions, which both pages have.

use super::charts::{columns, legend};
use super::history::Activity;
use super::html::{aside, command, duration, escape, number, paragraph, table, times};
use super::peaks::Peak;
use crate::output::{moment, shell_word};

/// Returns the charts and the peaks. `cell_of` names the cell of a peak if its command needs that.
pub(super) fn html(activity: Option<&Activity>, cell_of: impl Fn(&Peak) -> Option<&str>) -> String {
    let Some(activity @ Activity { timeline, gaps, writes, deletions, peaks }) = activity else {
        return paragraph("No data: only a backup knows the times of changes, and none was read for this time.");
    };

    let marks: Vec<_> = peaks.iter().filter_map(|peak| highest_column(activity, peak)).collect();
    let rows = (1..).zip(peaks).map(|(rank, peak)| peak_row(rank, peak, cell_of(peak)));
    let list = table([("Peak", 24, "wide"), ("Deletions", 9, "figure"), ("What was deleted", 67, "wide")], rows);
    [
        paragraph(&format!("{}. Kubernetes' Events are left out.", times(timeline.with_data))),
        chart(activity, "Writes", writes, &[]),
        chart(activity, "Deletions", deletions, &marks),
        if gaps.is_empty() { String::new() } else { legend([("gap", "no data".to_string())]) },
        list,
    ]
    .concat()
}

fn chart(Activity { timeline, gaps, .. }: &Activity, title: &str, counts: &[u64], marks: &[usize]) -> String {
    if counts.iter().all(|count| *count == 0) && gaps.is_empty() {
        return format!("<h3>{title}: none</h3>");
    }

    let total = number(counts.iter().sum());
    let length = duration(timeline.column_seconds);
    let drawn = columns(timeline, gaps, counts, marks);
    format!("<h3>{title}: {total} in all <small>a column is {length}</small></h3>{drawn}")
}

fn highest_column(Activity { timeline, deletions, .. }: &Activity, peak: &Peak) -> Option<usize> {
    let (first, last) = peak.burst.span;
    (timeline.column_of(first)?..=timeline.column_of(last)?).max_by_key(|column| deletions.get(*column))
}

fn peak_row(rank: usize, Peak { tenant, burst, deleted, .. }: &Peak, cell: Option<&str>) -> [String; 3] {
    let what = match deleted.as_ref().map(|deleted| (escape(&deleted.containers()), escape(&deleted.objects()))) {
        None => "could not be read".to_string(),
        Some((containers, objects)) if containers.is_empty() => objects,
        Some((containers, objects)) if objects.is_empty() => format!("<b>{containers}</b>"),
        Some((containers, objects)) => format!("<b>{containers}</b>, and {objects}"),
    };

    let listing = format!(
        "tenurectl tenant log {} --deletions --from {} --to {}{}",
        shell_word(tenant),
        moment(burst.span.0 * 1_000),
        moment((burst.span.1 + 1) * 1_000),
        cell.map(|cell| format!(" --cell {}", shell_word(cell))).unwrap_or_default(),
    );

    [
        format!("<b class=\"rank\">{rank}</b> {}{}", escape(tenant), aside(&times(burst.span))),
        number(burst.deletions),
        format!("<div>{what}</div>{}", command(&listing)),
    ]
}
