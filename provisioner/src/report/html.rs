//! The parts of a page. A parameter with `html` in its name is taken as it is, and other text is
//! escaped.

use chrono::DateTime;

use super::timeline::{DAY_SECONDS, Span};
use crate::output::printable;

/// Characters of a name that are shown. A key may have a million.
const NAME_CHARS_MAX: usize = 200;

/// Rows of a table that are shown before it is unfolded.
const ROWS_SHOWN: usize = 10;

/// Returns text as HTML, also for an attribute in double quotes.
pub(super) fn escape(text: &str) -> String {
    printable(text).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

pub(super) fn shortened(name: &str) -> String {
    let mut characters = name.chars();
    let shown: String = characters.by_ref().take(NAME_CHARS_MAX).collect();
    if characters.next().is_some() { shown + "…" } else { shown }
}

/// Returns a number with commas between its thousands.
pub(super) fn number(value: u64) -> String {
    if value < 1_000 { value.to_string() } else { format!("{},{:03}", number(value / 1_000), value % 1_000) }
}

/// Returns a number with its noun, as in "1 cell" and "2 cells".
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", number(count), if count == 1 { "" } else { "s" })
}

pub(super) fn formatted(seconds: i64, format: &str) -> String {
    DateTime::from_timestamp(seconds, 0).map(|time| time.format(format).to_string()).unwrap_or_default()
}

pub(super) fn time(seconds: i64) -> String {
    formatted(seconds, "%F %T UTC")
}

/// Returns both ends of a span, and its day only once.
pub(super) fn times((first, last): Span) -> String {
    if first == last {
        return time(first);
    }
    let end = if first / DAY_SECONDS == last / DAY_SECONDS { formatted(last, "%T UTC") } else { time(last) };
    format!("{} to {end}", formatted(first, "%F %T"))
}

/// Returns a time in the largest unit of which it has two, rounded down.
pub(super) fn duration(seconds: i64) -> String {
    let units = [(DAY_SECONDS, "day"), (3_600, "hour"), (60, "minute")];
    let fits = |(length, _): &(i64, &str)| seconds >= 2 * length || seconds == *length;
    let (length, unit) = units.into_iter().find(fits).unwrap_or((1, "second"));
    counted((seconds / length).unsigned_abs(), unit)
}

/// Returns text with the colour and the sign of a class: `bad`, `warn`, `good`, `calm` or `plain`.
pub(super) fn signed(class: &str, text: &str) -> String {
    format!("<b class=\"sign {class}\">{}</b>", escape(text))
}

/// Returns a line of less importance, below another.
pub(super) fn aside(text: &str) -> String {
    format!("<small>{}</small>", escape(text))
}

pub(super) fn command(text: &str) -> String {
    format!("<code>{}</code>", escape(text))
}

pub(super) fn paragraph(text: &str) -> String {
    format!("<p>{}</p>", escape(text))
}

/// Returns a statement at the top of a page.
pub(super) fn notice(class: &str, headline: &str, detail: &str) -> String {
    format!("<p class=\"notice {class}\">{} {}</p>", signed(class, headline), escape(detail))
}

/// Returns one figure of a summary.
pub(super) fn figure(label: &str, value: &str, detail_html: &str) -> String {
    format!("<div><dt>{}</dt><dd><strong>{}</strong>{detail_html}</dd></div>", escape(label), escape(value))
}

/// Returns nothing for a section without content.
pub(super) fn section(title: &str, html: &str) -> String {
    if html.is_empty() { String::new() } else { format!("<section><h2>{}</h2>\n{html}</section>\n", escape(title)) }
}

pub(super) fn document(title: &str, now_seconds: i64, notices_html: &str, figures: &[String], html: &str) -> String {
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><meta charset=\"utf-8\">\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\
         <meta name=\"viewport\" content=\"width=device-width\"><title>{title}</title>\n<style>{style}</style>\n\
         <header><h1>{title}</h1><p>As of {now}</p></header>\n\
         {notices_html}<dl class=\"summary\">{figures}</dl>\n{html}</html>\n",
        title = escape(title),
        style = include_str!("page.css"),
        now = time(now_seconds),
        figures = figures.concat(),
    )
}

/// The title of a column, its width in percent, and its class in the style sheet: `figure` for
/// numbers, and `wide` for what needs a whole line on a narrow screen.
pub(super) type TableColumn = (&'static str, u8, &'static str);

/// Returns a table whose later rows are folded, or nothing if it has no rows.
pub(super) fn table<const N: usize>(columns: [TableColumn; N], rows_html: impl Iterator<Item = [String; N]>) -> String {
    let heading =
        |(title, width, class): TableColumn| format!("<th class=\"{class}\" style=\"width:{width}%\">{title}");
    let row = |cells: [String; N]| {
        let cell = |((title, _, class), html)| format!("<td class=\"{class}\" data-title=\"{title}\">{html}");
        format!("<tr>{}\n", columns.into_iter().zip(cells).map(cell).collect::<String>())
    };
    let rows: Vec<_> = rows_html.map(row).collect();
    if rows.is_empty() {
        return String::new();
    }

    let head = columns.map(heading).concat();
    let whole = |rows: &[String]| format!("<table><thead><tr>{head}<tbody>\n{}</table>", rows.concat());
    match rows.split_at_checked(ROWS_SHOWN) {
        Some((shown, rest)) if rest.len() > 2 => {
            let more = number(rest.len() as u64);
            format!("{}<details><summary>{more} more</summary>{}</details>", whole(shown), whole(rest))
        }
        _ => whole(&rows),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_for_people() {
        assert_eq!([0, 999, 1_000, 12_003_040].map(number), ["0", "999", "1,000", "12,003,040"]);
        assert_eq!(
            [1, 60, 119, 7_300, 86_400].map(duration),
            ["1 second", "1 minute", "119 seconds", "2 hours", "1 day"]
        );
        assert_eq!(times((60, 120)), "1970-01-01 00:01:00 to 00:02:00 UTC");
        assert_eq!(times((60, 86_400)), "1970-01-01 00:01:00 to 1970-01-02 00:00:00 UTC");
        assert_eq!(shortened(&"é".repeat(201)), "é".repeat(200) + "…");
    }

    #[test]
    fn a_folded_table_has_every_row() {
        for rows in [0, 1, 12, 13, 1_000] {
            let html = table([("Name", 100, "")], (0..rows).map(|row| [row.to_string()]));
            assert_eq!((html.matches("<td").count(), html.contains("<details>")), (rows, rows > 12));
        }
    }
}
