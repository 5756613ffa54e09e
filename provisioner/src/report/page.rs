//! The sections of a report. Every text that is not written here passes through `escape`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tenure_admin_api::v1 as api;

use super::charts::{Tile, bar, columns, escape, treemap};
use crate::cells::CellsError;
use crate::fleet::check::CellReport;
use crate::fleet::placement::hosted;
use crate::output::{self, bytes, member_row};
use crate::past::inspect::{Inspection, StoredSizes};

/// Columns of a chart over time.
pub(super) const BUCKETS: usize = 240;

/// Rows of a table that are shown before it is unfolded, and those of the deletions.
const ROWS_SHOWN: usize = 15;
const PEAKS: usize = 5;

/// Puts and deletions, by bucket and tenant.
pub(super) type Activity = BTreeMap<(usize, String), [u64; 2]>;

#[derive(Default)]
pub(super) struct PageContent {
    pub(super) cells: Vec<CellReport>,
    /// `None`: the page is about the fleet.
    pub(super) tenant: Option<(String, Inspection)>,
    /// The first and the last second of each span, by tenant.
    pub(super) restorable: BTreeMap<String, Vec<(i64, i64)>>,
    pub(super) activity: Activity,
    pub(super) from_seconds: i64,
    pub(super) now_seconds: i64,
}

fn time(seconds: i64) -> String {
    output::moment(seconds * 1_000)
}

/// Returns a table of cells that are HTML already.
fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    let of = |rows: &[Vec<String>]| {
        let rows: String = rows.iter().map(|row| format!("<tr><td>{}\n", row.join("<td>"))).collect();
        format!("<table><tr><th>{}\n{rows}</table>", head.join("<th>"))
    };
    match rows.split_at_checked(ROWS_SHOWN).filter(|(_, rest)| !rest.is_empty()) {
        Some((shown, rest)) => {
            format!("{}<details><summary>{} more</summary>{}</details>", of(shown), rest.len(), of(rest))
        }
        None => of(rows),
    }
}

fn problem(text: &str) -> String {
    format!("<span class=\"problem\">{}</span>", escape(text))
}

impl PageContent {
    pub(super) fn bucket_seconds(&self) -> i64 {
        (self.now_seconds - self.from_seconds) / (BUCKETS as u64).cast_signed()
    }

    pub(super) fn html(&self, missing: &[CellsError]) -> String {
        let title =
            self.tenant.as_ref().map_or("Tenure fleet".to_string(), |(name, _)| format!("Tenant {}", escape(name)));
        let missing: String =
            missing.iter().map(|error| format!("<p>{}</p>", problem(&format!("Incomplete: {error}")))).collect();
        format!(
            "<!DOCTYPE html>\n<html lang=\"en\"><meta charset=\"utf-8\">\
             <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\
             <meta name=\"viewport\" content=\"width=device-width\"><title>{title}</title>\n<style>{}</style>\n\
             <h1>{title}</h1><p>As of {}. Point at a box for its figures.</p>{missing}\n\
             <h2>Findings</h2>{}\n<h2>Cells</h2>{}\n<h2>Writes and deletions</h2>{}\n<h2>Stored data</h2>{}\n\
             <h2>Restorable times</h2>{}\n</html>\n",
            include_str!("page.css"),
            time(self.now_seconds),
            self.findings(),
            table(
                &["Cell", "Members", "Tenants", "Stored", "Backup until"],
                &self.cells.iter().map(cell_row).collect::<Vec<_>>()
            ),
            self.changes(),
            self.sizes(),
            self.times(),
        )
    }

    fn findings(&self) -> String {
        let mut all: Vec<_> =
            self.cells.iter().flat_map(|cell| cell.findings.iter().map(move |of| (&cell.name, of))).collect();
        all.sort_by_key(|(_, finding)| !finding.is_problem);
        let rows = all.into_iter().map(|(cell, of)| {
            let level = if of.is_problem { problem("problem") } else { "note".to_string() };
            vec![level, escape(cell), escape(&of.what), format!("<code>{}</code>", escape(&of.remedy))]
        });
        match &rows.collect::<Vec<_>>()[..] {
            [] => "<p><code>tenurectl check</code> finds nothing.</p>".to_string(),
            rows => table(&["Level", "Cell", "Finding", "Remedy"], rows),
        }
    }

    fn changes(&self) -> String {
        if self.restorable.is_empty() {
            return "<p>Only a backup knows the times of changes, and there is none.</p>".to_string();
        }
        let step = self.bucket_seconds();
        let begins = |bucket: usize| time(self.from_seconds + step * bucket.cast_signed() as i64);
        let chart = |what: &str, at: usize| {
            let mut counts = [0; BUCKETS];
            self.activity.iter().for_each(|((bucket, _), of)| counts[*bucket] += of[at]);
            let drawn =
                columns(&what.to_lowercase(), &counts, |bucket| format!("{}: {}", begins(bucket), counts[bucket]));
            format!(
                "<h3>{what}: {} in all, up to {} in a column</h3>{drawn}",
                counts.iter().sum::<u64>(),
                counts.iter().max().unwrap_or(&0)
            )
        };
        let axis: String = (0..=4).map(|at| format!("<span>{}</span>", begins(at * BUCKETS / 4))).collect();
        let mut peaks: Vec<_> = self.activity.iter().filter(|(_, [_, deletions])| *deletions > 0).collect();
        peaks.sort_by_key(|(_, [_, deletions])| Reverse(*deletions));
        let row = |((bucket, tenant), [_, deletions]): &(&(usize, String), &[u64; 2])| {
            let command = format!(
                "tenurectl tenant log {tenant} --deletions --from {} --to {}",
                begins(*bucket),
                begins(bucket + 1)
            );
            vec![deletions.to_string(), escape(tenant), format!("<code>{}</code>", escape(&command))]
        };
        let peaks: Vec<_> = peaks.iter().take(PEAKS).map(row).collect();
        format!(
            "<p>A column has {step} s. Kubernetes' events are left out.</p>{}{}<div class=\"axis\">{axis}</div>{}",
            chart("Writes", 0),
            chart("Deletions", 1),
            if peaks.is_empty() { String::new() } else { table(&["Most deletions", "Tenant", "To list them"], &peaks) }
        )
    }

    fn sizes(&self) -> String {
        let tile = |name: &str, place: &str, of: StoredSizes, hue| Tile {
            name: if name.is_empty() { "(none)" } else { name }.to_string(),
            detail: format!("{}, {} objects{place}", bytes(of.bytes()), of.objects),
            size: of.bytes(),
            shaded: of.history_bytes as f64 / of.bytes().max(1) as f64,
            hue,
        };
        let legend = "<p>The darker part of a box is history, which a compaction frees.</p>";
        let Some((_, all)) = &self.tenant else {
            let of_cell = |(hue, cell): (usize, &CellReport)| {
                let of_tenant = |tenant: &api::Tenant| {
                    let api::Usage { keys, stored_bytes, live_bytes, .. } = tenant.usage.clone().unwrap_or_default();
                    let history_bytes = stored_bytes.saturating_sub(live_bytes);
                    let sizes = StoredSizes { objects: keys, live_bytes, history_bytes, writes: 0 };
                    tile(&tenant.name, &format!(", in {}", cell.name), sizes, hue)
                };
                cell.served().map(of_tenant).collect()
            };
            return format!(
                "{legend}<h3>By tenant, with a colour for each cell</h3>{}",
                treemap(self.cells.iter().enumerate().map(of_cell).collect())
            );
        };
        let of = |groups: &BTreeMap<String, StoredSizes>, hue| {
            treemap(vec![groups.iter().map(|(name, of)| tile(name, "", *of, hue)).collect()])
        };
        format!("{legend}<h3>By resource</h3>{}<h3>By namespace</h3>{}", of(&all.resources, 0), of(&all.namespaces, 2))
    }

    fn times(&self) -> String {
        let mut all = self.restorable.clone();
        match &self.tenant {
            Some((name, _)) => _ = all.entry(name.clone()).or_default(),
            None => self
                .cells
                .iter()
                .flat_map(CellReport::served)
                .for_each(|of| _ = all.entry(of.name.clone()).or_default()),
        }
        let oldest = all.values().flatten().map(|(from, _)| *from).min().unwrap_or(0);
        let place = |seconds: i64| (seconds - oldest) as f64 / (self.now_seconds - oldest).max(1) as f64;
        let mut all: Vec<_> = all.into_iter().map(|(name, spans)| (name, joined(spans))).collect();
        // Tenants without a backup, and then those with gaps, come first.
        all.sort_by_key(|(_, spans)| (!spans.is_empty(), Reverse(spans.len())));
        let row = |(name, spans): (String, Vec<(i64, i64)>)| {
            let text = |(from, until): &(i64, i64)| format!("{} to {}", time(*from), time(*until));
            let last = spans.last().map_or_else(|| problem("nothing"), text);
            let earlier =
                if spans.len() > 1 { format!(", and {} earlier spans", spans.len() - 1) } else { String::new() };
            vec![
                escape(&name),
                bar(spans.iter().map(|span| (place(span.0), place(span.1), text(span)))),
                last + &earlier,
            ]
        };
        table(&["Tenant", "Until now", "Every second of"], &all.into_iter().map(row).collect::<Vec<_>>())
    }
}

/// Joins the spans that touch, such as those before and after a move.
fn joined(mut spans: Vec<(i64, i64)>) -> Vec<(i64, i64)> {
    spans.sort_unstable();
    spans.dedup_by(|next, span| (next.0 <= span.1 + 1).then(|| span.1 = span.1.max(next.1)).is_some());
    spans
}

fn cell_row(CellReport { name, status, placement, backup_until_seconds, .. }: &CellReport) -> Vec<String> {
    if status.members.is_empty() {
        return vec![escape(name), problem("not reached"), String::new(), String::new(), String::new()];
    }
    let member = |member: &api::get_cell_response::Member| {
        let row = member_row(member);
        format!("{} ({}): {}", escape(&row[0]), row[2], if row[5] == "up" { row[5].clone() } else { problem(&row[5]) })
    };
    let fill = |used: u64, most: u64, text: String| {
        format!("{text}{}", bar([(0.0, used as f64 / most.max(1) as f64, text.clone())]))
    };
    let (tenants, most) = (hosted(status), placement.tenants.unwrap_or(status.tenants_max));
    let room = placement.stored_bytes.unwrap_or(status.stored_bytes + status.disk_free_bytes);
    vec![
        escape(name) + if placement.is_cordoned { " (cordoned)" } else { "" },
        status.members.iter().map(member).collect::<Vec<_>>().join("<br>"),
        fill(tenants, most, format!("{tenants} of {most}")),
        fill(status.stored_bytes, room, format!("{} of {}", bytes(status.stored_bytes), bytes(room))),
        match backup_until_seconds {
            None => "none".to_string(),
            Some(0) => problem("not known"),
            Some(seconds) => time(*seconds),
        },
    ]
}
