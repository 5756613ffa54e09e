//! The tables in `docs/benchmarks.md`, written from the report of a whole run.
//!
//! The page is edited by hand. Each table has a place of its own between two comments, and only the
//! text between them is replaced:
//!
//! ```text
//! <!-- bench: plain -->
//! | workload | …
//! <!-- end -->
//! ```
//!
//! A table whose section the report lacks stays as it is. Those of the sections that take minutes
//! name the run that they are from.

mod capacity;
mod cases;
mod figures;
mod goal;
mod goal_tables;
mod markdown;
mod sections;
mod slower;

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

use figures::Figures;

/// Makes a table; `None` if the report has no figures for it.
type Render = fn(Figures<'_>) -> Option<String>;

/// The tables by their names in the page.
const TABLES: [(&str, Render); 21] = [
    ("run", sections::run),
    ("goals-by-workload", goal_tables::by_workload),
    ("goals", goal_tables::others),
    ("slower", |figures| Some(slower::slower(figures))),
    ("larger", |figures| Some(slower::larger(figures))),
    ("plain", |figures| cases::section(figures, "plain")),
    ("tls", |figures| cases::section(figures, "tls")),
    ("tenants", |figures| cases::section(figures, "tenants")),
    ("tenants-tls", |figures| cases::section(figures, "tenants-tls")),
    ("three-members", |figures| cases::section(figures, "three members")),
    ("members", sections::members_table),
    ("other-servers", cases::other_servers),
    ("large", sections::large_table),
    ("tail", sections::tail_table),
    ("noisy", sections::noisy),
    ("scale", sections::scale),
    ("fleet", capacity::fleet),
    ("round-trips", capacity::round_trips),
    ("catch-up", |figures| capacity::catching_up(figures, "catch-up")),
    ("join", |figures| capacity::catching_up(figures, "join")),
    ("tenfold", capacity::tenfold),
];

const BEGIN: &str = "<!-- bench: ";
const BEGIN_END: &str = " -->\n";
const END: &str = "<!-- end -->";

/// Checks that a page has a place for each table, so that a long run does not end with an error.
///
/// # Errors
/// If the page cannot be read, or lacks a place, or has one for an unknown table.
pub fn check(page: &Path) -> anyhow::Result<()> {
    filled(page, &Value::Null, None).map(drop)
}

/// Replaces the tables of a page by those of a report.
///
/// # Errors
/// Those of [`check`]; and if the page cannot be written.
pub fn write(page: &Path, report: &Value) -> anyhow::Result<()> {
    write_only(page, report, None)
}

/// Returns one table of a report; `None` without figures for it.
pub(crate) fn table(report: &Value, name: &str) -> Option<String> {
    TABLES.iter().find(|(table, _)| *table == name)?.1(Figures(report))
}

/// Replaces the table of this name; `None`: all of them.
pub(crate) fn write_only(page: &Path, report: &Value, only: Option<&str>) -> anyhow::Result<()> {
    let text = filled(page, report, only)?;
    std::fs::write(page, text).with_context(|| format!("write {}", page.display()))
}

fn filled(page: &Path, report: &Value, only: Option<&str>) -> anyhow::Result<String> {
    let text = std::fs::read_to_string(page).with_context(|| format!("read {}", page.display()))?;
    fill(&text, report, only).with_context(|| format!("places of tables in {}", page.display()))
}

/// The page with the tables of a report. Without figures for a table, its text stays.
fn fill(page: &str, report: &Value, only: Option<&str>) -> anyhow::Result<String> {
    let mut missing: Vec<&str> = TABLES.iter().map(|(name, _)| *name).collect();
    let (mut filled, mut rest) = (String::new(), page);
    while let Some((before, after)) = rest.split_once(BEGIN) {
        let (name, after) = after.split_once(BEGIN_END).context("a comment without its end")?;
        let (old, after) = after.split_once(END).with_context(|| format!("no `{END}` after the table {name}"))?;
        let Some((_, render)) = TABLES.iter().find(|(table, _)| *table == name) else { bail!("no table {name}") };
        missing.retain(|table| *table != name);
        let new =
            (report.is_object() && only.is_none_or(|only| only == name)).then(|| render(Figures(report))).flatten();
        filled.extend([before, BEGIN, name, BEGIN_END, new.as_deref().unwrap_or(old), END]);
        rest = after;
    }
    ensure!(missing.is_empty(), "no place for the tables {}", missing.join(", "));
    Ok(filled + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A report of a whole run, cut to a few cases, and a server with an awkward name.
    const REPORT: &str = include_str!("testdata/report.json");

    /// The page that it makes. `UPDATE_GOLDENFILES=1` writes it anew.
    const PAGE: &str = include_str!("testdata/page.md");

    fn empty_page() -> String {
        TABLES.iter().map(|(name, _)| format!("{BEGIN}{name}{BEGIN_END}-\n{END}\n\n")).collect()
    }

    #[test]
    fn a_report_becomes_the_tables_of_a_page() {
        let report = serde_json::from_str(REPORT).unwrap();
        let page = fill(&empty_page(), &report, None).unwrap();
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/report/document/testdata/page.md");
            return std::fs::write(path, page).unwrap();
        }
        assert_eq!(page, PAGE);
        assert_eq!(fill(&page, &report, None).unwrap(), page, "a second run replaces the first");
    }

    #[test]
    fn text_between_the_tables_stays_and_so_do_tables_without_figures() {
        let page = format!("# Title\n\n{}The end.\n", empty_page());
        let filled = fill(&page, &serde_json::json!({ "medians": [] }), None).unwrap();
        assert!(filled.starts_with("# Title\n\n<!-- bench: run -->\n| "), "{filled}");
        assert!(filled.contains("<!-- bench: plain -->\n-\n<!-- end -->\n\n<!-- bench: tls -->"), "{filled}");
        assert!(filled.ends_with("<!-- end -->\n\nThe end.\n"), "{filled}");
    }

    #[test]
    fn one_section_replaces_its_own_table_alone() {
        let report = serde_json::from_str(REPORT).unwrap();
        let page = fill(&empty_page(), &report, Some("fleet")).unwrap();
        assert_ne!(page, empty_page());
        assert_eq!(page.replace(&table(&report, "fleet").unwrap(), "-\n"), empty_page());
    }

    #[test]
    fn a_page_without_a_place_is_refused() {
        let without = empty_page().replace("bench: slower", "bench: faster");
        assert!(fill(&without, &Value::Null, None).unwrap_err().to_string().contains("faster"));
        assert!(fill("", &Value::Null, None).unwrap_err().to_string().contains("slower"));
        assert!(fill("<!-- bench: run -->\n", &Value::Null, None).unwrap_err().to_string().contains("<!-- end -->"));
    }
}
