//! `tenant diff` and `tenant log`.

use anyhow::bail;
use serde_json::{Value, json};
use tenure_kube_data::{FieldChange, ObjectSelection};
use tenure_provisioner::output::{self, Format, moment, table};
use tenure_provisioner::past::PastError;
use tenure_provisioner::past::changes::{self, DetailedChange, ObjectChange};

use super::reading::{OBJECT_HEAD, Reading, object_row, with_object, word_of};
use crate::args::past::{DiffArgs, LogArgs, moment_of};
use crate::commands::print::print;

/// Rows that are printed together. A longer table has its head again after them.
const PAGE_ROWS: usize = 10_000;

/// What `log` lists without `--from`.
const LOG_SECONDS: i64 = 3_600;

/// Characters of a field's value in a table, and those of them that precede the first difference.
const VALUE_CHARS_MAX: usize = 60;
const CONTEXT_CHARS: usize = 20;

/// What is printed of a change besides its object.
#[derive(Clone, Copy)]
enum Details {
    None,
    Managers,
    Fields,
}

impl Details {
    fn head(self) -> &'static [&'static str] {
        match self {
            Details::None => &[],
            Details::Managers => &["MANAGER"],
            Details::Fields => &["FIELD", "BEFORE", "AFTER"],
        }
    }

    /// Returns the further cells of each row that a change has.
    fn rows(self, change: &DetailedChange) -> Vec<Vec<String>> {
        match (self, &change.fields) {
            (Details::Managers, _) if change.managers.is_empty() => vec![vec!["-".to_string()]],
            (Details::Managers, _) => vec![vec![change.managers.join(",")]],
            (Details::Fields, Some(Err(why))) => vec![vec!["(not known)".to_string(), String::new(), why.to_string()]],
            (Details::Fields, Some(Ok(fields))) if !fields.is_empty() => fields.iter().map(field_row).collect(),
            (Details::Fields | Details::None, _) => vec![Vec::new()],
        }
    }

    fn add_to(self, mut data: Value, change: &DetailedChange) -> Value {
        let field = |field: &FieldChange| json!({ "path": field.path, "before": field.before, "after": field.after });
        match (self, &change.fields) {
            (Details::Managers, _) => data["managers"] = json!(change.managers),
            (Details::Fields, Some(Ok(fields))) => data["fields"] = fields.iter().map(field).collect(),
            (Details::Fields, Some(Err(why))) => data["undecoded"] = json!(why.to_string()),
            (Details::Fields | Details::None, _) => {}
        }
        data
    }
}

/// A long value is cut to the part in which the two begin to differ.
fn field_row(field: &FieldChange) -> Vec<String> {
    let [before, after] =
        [&field.before, &field.after].map(|value| if value.is_null() { "-".into() } else { value.to_string() });
    let same = before.chars().zip(after.chars()).take_while(|(old, new)| old == new).count();
    vec![field.path.clone(), cut_value(&before, same), cut_value(&after, same)]
}

fn cut_value(text: &str, same_chars: usize) -> String {
    let length = text.chars().count();
    let skipped = if length > VALUE_CHARS_MAX { same_chars.saturating_sub(CONTEXT_CHARS) } else { 0 };
    let part: String = text.chars().skip(skipped).take(VALUE_CHARS_MAX).collect();

    let dots = |is_cut| if is_cut { "..." } else { "" };
    format!("{}{part}{}", dots(skipped > 0), dots(length > skipped + VALUE_CHARS_MAX))
}

pub(super) async fn diff(reading: Reading<'_>, args: DiffArgs) -> anyhow::Result<()> {
    let DiffArgs { name, objects, span, fields, show_secrets } = args;
    let moments = (moment_of(span.from, span.from_revision), moment_of(span.to, span.to_revision));
    let mut reader = reading.open(&name).await?;
    let selection = objects.read();

    let changed = changes::diff(&mut reader, &selection, moments).await?;
    let mut all: Vec<DetailedChange> = changed.into_iter().map(DetailedChange::from).collect();
    if fields {
        changes::add_fields(&mut reader, &selection, moments, &mut all, show_secrets).await?;
    }

    reading.pause(&name);
    let details = if fields { Details::Fields } else { Details::None };
    print_all(reading.format, &selection, details, all.into_iter().map(Ok))
}

pub(super) async fn log(
    reading: Reading<'_>,
    LogArgs { name, objects, span, deletions }: LogArgs,
) -> anyhow::Result<()> {
    let mut reader = reading.open(&name).await?;
    let selection = objects.read();

    let mut from = moment_of(span.from, span.from_revision);
    let to = moment_of(span.to, span.to_revision);
    if span.from.or(span.from_revision).is_none() {
        from.seconds = reader.last_seconds().await?.map_or(0, |last| span.to.unwrap_or(last) - LOG_SECONDS);
        match from.seconds {
            0 => eprintln!(
                "tenurectl: no backup has {name:?}, so this is what changed since its last compaction, without times"
            ),
            seconds => eprintln!(
                "tenurectl: this is what changed since {}; --from looks further back",
                moment(seconds * 1_000)
            ),
        }
    }

    let log = changes::log(&mut reader, &selection, (from, to)).await?;
    reading.pause(&name);
    if let Some(seconds) = log.begins_seconds {
        eprintln!("tenurectl: the backup has {name:?} only since {}", moment(seconds * 1_000));
    }

    let gaps: Vec<_> =
        log.gaps.iter().map(|(from, to)| format!("{} to {}", moment(from * 1_000), moment(to * 1_000))).collect();
    let is_wanted = |change: &DetailedChange| !deletions || change.summary.may_delete;
    let wanted = log.read_details(&selection)?.filter(|read| read.as_ref().map_or(true, is_wanted));
    print_all(reading.format, &selection, Details::Managers, wanted)?;

    if !gaps.is_empty() {
        bail!(
            "what is printed is not all: no known cell's backup has the changes from {}, because of a restore, a \
             move, an import, a gap or their age. The printed lines are right: give a --from after that time, or see \
             tenurectl backup list for what there is",
            gaps.join(", and from ")
        );
    }
    Ok(())
}

/// Prints a table or a list, page by page. Names what is selected and has no row, because it may
/// be misspelled.
fn print_all(
    format: Format,
    selection: &ObjectSelection,
    details: Details,
    mut all: impl Iterator<Item = Result<DetailedChange, PastError>>,
) -> anyhow::Result<()> {
    let mut unmatched = selection.terms();
    for number in 0.. {
        let page: Vec<DetailedChange> = all.by_ref().take(PAGE_ROWS).collect::<Result<_, _>>()?;
        if page.is_empty() && number > 0 {
            break;
        }

        unmatched.retain(|(_, term)| !page.iter().any(|row| term.has(&row.summary.change.key, &row.summary.object)));
        print(&page_text(format, details, &page, number == 0))?;
    }

    for (text, _) in &unmatched {
        eprintln!("tenurectl: no such change of {text:?} is found; tenant inspect lists the names");
    }
    if format == Format::Json { print("\n]\n") } else { Ok(()) }
}

/// The pages of JSON make one list, which the caller closes.
fn page_text(format: Format, details: Details, page: &[DetailedChange], is_first: bool) -> String {
    let data = || page.iter().map(|change| change_data(details, change)).collect::<Value>();
    match format {
        Format::Table => {
            let head = [&["TIME", "REVISION", "CHANGE"], &OBJECT_HEAD[..], details.head()].concat();
            let rows: Vec<_> = page.iter().flat_map(|change| change_rows(details, change)).collect();
            table(&head, &rows)
        }
        Format::Yaml => output::data(format, &data()),
        Format::Json => {
            let list = output::data(format, &data());
            let elements = list.trim_end().trim_matches(['[', ']']).trim_end();
            let opening = if is_first { '[' } else { ',' };
            format!("{opening}{elements}")
        }
    }
}

fn change_rows(details: Details, detailed: &DetailedChange) -> Vec<Vec<String>> {
    let of = &detailed.summary;
    let known = [time_of(of), revision_of(of).map(|revision| revision.to_string()), Some(word_of(of.event))];
    let first: Vec<_> =
        known.into_iter().map(|text| text.unwrap_or("-".into())).chain(object_row(&of.object)).collect();
    details.rows(detailed).into_iter().map(|further| [first.clone(), further].concat()).collect()
}

fn change_data(details: Details, detailed: &DetailedChange) -> Value {
    let of = &detailed.summary;
    let key = String::from_utf8_lossy(&of.change.key);
    let data = json!({ "time": time_of(of), "revision": revision_of(of), "change": word_of(of.event), "key": key });
    details.add_to(with_object(data, &of.object), detailed)
}

fn time_of(of: &ObjectChange) -> Option<String> {
    let time = moment(of.change.seconds * 1_000);
    if time.is_empty() { None } else { Some(time) }
}

fn revision_of(of: &ObjectChange) -> Option<i64> {
    if of.change.revision == 0 { None } else { Some(of.change.revision) }
}

#[cfg(test)]
mod tests {
    use tenure_kube_data::KubeObject;

    use super::*;

    #[test]
    fn a_long_value_is_shown_where_it_differs() {
        let objects = ["old", "new"].map(|word| {
            let text = format!("{}{word}{}", "ä".repeat(100), "z".repeat(100));
            KubeObject::decode(json!({ "apiVersion": "v1", "kind": "A", "text": text }).to_string().as_bytes())
                .expect("it is an object")
        });
        let cut = |word| format!("...{}{word}{}...", "ä".repeat(20), "z".repeat(37));
        assert_eq!(field_row(&FieldChange::between(objects, false)[0]), ["text".to_string(), cut("old"), cut("new")]);
    }
}
