//! The tables in `docs/benchmarks.md` and its appendix, written from the report of a run.
//!
//! The pages are edited by hand. Each table has a place of its own between two comments, and only
//! the text between them is replaced:
//!
//! ```text
//! <!-- bench: plain -->
//! | workload | …
//! <!-- end -->
//! ```
//!
//! A table whose section the report lacks stays as it is. Those of the sections that take minutes
//! name the run that they are from.
//!
//! The first page names the others by relative paths, in a comment that begins with `bench pages:`.

mod capacity;
mod cases;
mod figures;
mod markdown;
mod objects;
mod sections;
mod slower;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

use figures::Figures;

/// Makes a table; `None` if the report has no figures for it.
type Render = fn(Figures<'_>) -> Option<String>;

/// The tables by their names in the pages. A section with several tables has `section/table`, and
/// a section in a group has `group/section`.
const TABLES: [(&str, Render); 26] = [
    ("run", sections::run),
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
    ("fleet/costs", capacity::fleet_costs),
    ("round-trips", capacity::round_trips),
    ("catch-up", |figures| capacity::catching_up(figures, "catch-up")),
    ("join", |figures| capacity::catching_up(figures, "join")),
    ("tenfold", capacity::tenfold),
    ("objects/sizes", objects::sizes),
    ("objects/sizes/slower", |figures| objects::slower(figures, "sizes", "real sizes")),
    ("objects/floods", objects::floods),
    ("objects/floods/slower", |figures| objects::slower(figures, "floods", "floods")),
    ("objects/steady", objects::steady),
    ("objects/steady/slower", |figures| objects::slower(figures, "steady", "the steady state")),
];

/// The tables that the pages must have: where the figures are from, and where etcd is better.
const REQUIRED: [&str; 3] = ["run", "slower", "larger"];

const BEGIN: &str = "<!-- bench: ";
const BEGIN_END: &str = " -->\n";
const END: &str = "<!-- end -->";
const PAGES: &str = "<!-- bench pages: ";

/// Checks that a page and those that it names have valid places, so that a long run does not end
/// with an error.
///
/// # Errors
/// If a page cannot be read, or has a place for an unknown table, or none for a required one.
pub fn check(page: &Path) -> anyhow::Result<()> {
    filled(page, &Value::Null, None).map(drop)
}

/// Replaces the tables of a page, and of the pages that it names, by those of a report.
///
/// # Errors
/// Those of [`check`]; and if a page cannot be written.
pub fn write(page: &Path, report: &Value) -> anyhow::Result<()> {
    write_only(page, report, None)
}

/// Returns the tables of a section that the report has figures for.
pub(crate) fn tables(report: &Value, section: &str) -> String {
    let tables = TABLES.iter().filter(|(name, _)| is_in(name, section));
    tables.filter_map(|(_, render)| render(Figures(report))).collect::<Vec<_>>().join("\n")
}

fn is_in(table: &str, section: &str) -> bool {
    table.split('/').any(|part| part == section)
}

/// Replaces the tables of one section; `None`: all of them.
pub(crate) fn write_only(page: &Path, report: &Value, only: Option<&str>) -> anyhow::Result<()> {
    for (page, text) in filled(page, report, only)? {
        std::fs::write(&page, text).with_context(|| format!("write {}", page.display()))?;
    }
    Ok(())
}

/// The new text of a page and of each page that it names.
fn filled(first: &Path, report: &Value, only: Option<&str>) -> anyhow::Result<Vec<(PathBuf, String)>> {
    let read = |page: &Path| std::fs::read_to_string(page).with_context(|| format!("read {}", page.display()));
    let text = read(first)?;
    let named = text.split_once(PAGES).and_then(|(_, rest)| rest.split_once(BEGIN_END)).map_or("", |(named, _)| named);
    let others = named.split_whitespace().map(|name| first.with_file_name(name));
    let mut pages = Vec::new();
    for page in std::iter::once(first.to_path_buf()).chain(others) {
        let text =
            fill(&read(&page)?, report, only).with_context(|| format!("places of tables in {}", page.display()))?;
        pages.push((page, text));
    }
    let has_place = |name: &&str| pages.iter().any(|(_, text)| text.contains(&format!("{BEGIN}{name}{BEGIN_END}")));
    let missing: Vec<&str> = REQUIRED.into_iter().filter(|name| !has_place(name)).collect();
    ensure!(missing.is_empty(), "{} has no place for the tables {}", first.display(), missing.join(", "));
    Ok(pages)
}

/// The page with the tables of a report. Without figures for a table, its text stays.
fn fill(page: &str, report: &Value, only: Option<&str>) -> anyhow::Result<String> {
    let new = |name: &str, render: Render| {
        (report.is_object() && only.is_none_or(|only| is_in(name, only))).then(|| render(Figures(report))).flatten()
    };
    let (mut filled, mut rest) = (String::new(), page);
    while let Some((before, after)) = rest.split_once(BEGIN) {
        let (name, after) = after.split_once(BEGIN_END).context("a comment without its end")?;
        let (old, after) = after.split_once(END).with_context(|| format!("no `{END}` after the table {name}"))?;
        let Some((_, render)) = TABLES.iter().find(|(table, _)| *table == name) else { bail!("no table {name}") };
        filled.extend([before, BEGIN, name, BEGIN_END, new(name, *render).as_deref().unwrap_or(old), END]);
        rest = after;
    }
    filled.push_str(rest);
    Ok(filled)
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
            let path = std::env::current_dir().unwrap().join("src/report/document/testdata/page.md");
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
    fn one_section_replaces_its_own_tables_alone() {
        let report = serde_json::from_str(REPORT).unwrap();
        let page = fill(&empty_page(), &report, Some("fleet")).unwrap();
        let own = [capacity::fleet, capacity::fleet_costs].map(|render| render(Figures(&report)).unwrap());
        assert!(own.iter().all(|table| page.contains(table) && tables(&report, "fleet").contains(table)));
        assert_eq!(page.replace(&own[0], "-\n").replace(&own[1], "-\n"), empty_page());
    }

    #[test]
    fn the_objects_replace_their_own_tables_alone() {
        let report = serde_json::from_str(REPORT).unwrap();
        let page = fill(&empty_page(), &report, Some("objects")).unwrap();
        for (name, _) in TABLES {
            let is_empty = page.contains(&format!("{BEGIN}{name}{BEGIN_END}-\n"));
            assert_eq!(is_empty, !name.starts_with("objects/"), "{name}");
        }
    }

    #[test]
    fn a_page_without_a_place_is_refused() {
        let page = tempfile::NamedTempFile::new().unwrap();
        for (text, complaint) in [
            (empty_page().replace("bench: slower", "bench: faster"), "faster"),
            (String::new(), "slower"),
            ("<!-- bench: run -->\n".to_string(), END),
            (format!("{PAGES}lost{BEGIN_END}"), "lost"),
        ] {
            std::fs::write(&page, text).unwrap();
            let error = format!("{:#}", check(page.path()).unwrap_err());
            assert!(error.contains(complaint), "{error}");
        }
    }

    /// Works on copies of the manual's pages, so it also fails if one of them loses a place.
    #[test]
    fn a_report_reaches_the_appendix() {
        let (root, dir) = (std::env::current_dir().unwrap().join(".."), tempfile::tempdir().unwrap());
        std::fs::create_dir_all(dir.path().join("docs/reference")).unwrap();
        let pages = ["docs/benchmarks.md", "docs/reference/measurements.md"].map(|page| {
            std::fs::copy(root.join(page), dir.path().join(page)).unwrap();
            dir.path().join(page)
        });
        let read = |page: usize| std::fs::read_to_string(&pages[page]).unwrap();
        let report = serde_json::from_str(REPORT).unwrap();
        write_only(&pages[0], &report, Some("round-trips")).unwrap();
        assert!(read(1).contains(&tables(&report, "round-trips")));
        write(&pages[0], &report).unwrap();
        assert!(read(0).contains(&tables(&report, "noisy")));
    }
}
