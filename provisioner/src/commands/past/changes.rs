//! `tenant diff` and `tenant log`.

use anyhow::bail;
use serde_json::json;
use tenure_kube_data::ObjectSelection;
use tenure_provisioner::output::{self, Format, moment, table};
use tenure_provisioner::past::PastError;
use tenure_provisioner::past::changes::{self, ObjectChange};

use super::reading::{OBJECT_HEAD, Reading, object_row, with_object, word_of};
use crate::args::past::{DiffArgs, LogArgs, moment_of};
use crate::commands::print::print;

/// Rows that are printed together. A longer table has its head again after them.
const PAGE_ROWS: usize = 10_000;

/// What `log` lists without `--from`.
const LOG_SECONDS: i64 = 3_600;

pub(super) async fn diff(reading: Reading<'_>, DiffArgs { name, objects, span }: DiffArgs) -> anyhow::Result<()> {
    let moments = (moment_of(span.from, span.from_revision), moment_of(span.to, span.to_revision));
    let all = changes::diff(&mut reading.open(&name).await?, &objects.read(), moments).await?;
    reading.pause(&name);
    print_all(reading.format, &objects.read(), all.into_iter().map(Ok))
}

pub(super) async fn log(
    reading: Reading<'_>,
    LogArgs { name, objects, span, deletions }: LogArgs,
) -> anyhow::Result<()> {
    let (mut reader, selection) = (reading.open(&name).await?, objects.read());
    let (mut from, to) = (moment_of(span.from, span.from_revision), moment_of(span.to, span.to_revision));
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
    let is_wanted = |of: &ObjectChange| !deletions || of.may_delete;
    print_all(reading.format, &selection, log.read(&selection)?.filter(|of| of.as_ref().map_or(true, is_wanted)))?;
    if !gaps.is_empty() {
        bail!(
            "what is printed is not all: no backup has the changes from {}, because of a restore, a gap or their \
             age: tenurectl backup list shows what there is",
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
    mut all: impl Iterator<Item = Result<ObjectChange, PastError>>,
) -> anyhow::Result<()> {
    let time = |of: &ObjectChange| Some(moment(of.change.seconds * 1_000)).filter(|time| !time.is_empty());
    let revision = |of: &ObjectChange| Some(of.change.revision).filter(|revision| *revision != 0);
    let row = |of: &ObjectChange| {
        let known = [time(of), revision(of).map(|of| of.to_string()), Some(word_of(of.event))];
        known.into_iter().map(|text| text.unwrap_or("-".into())).chain(object_row(&of.object)).collect()
    };
    let data = |of: &ObjectChange| {
        let key = String::from_utf8_lossy(&of.change.key);
        with_object(
            json!({ "time": time(of), "revision": revision(of), "change": word_of(of.event), "key": key }),
            &of.object,
        )
    };
    let mut unmatched = selection.terms();
    for number in 0.. {
        let page: Vec<ObjectChange> = all.by_ref().take(PAGE_ROWS).collect::<Result<_, _>>()?;
        if page.is_empty() && number > 0 {
            break;
        }
        unmatched.retain(|(_, term)| !page.iter().any(|of| term.has(&of.change.key, &of.object)));
        print(&match format {
            Format::Table => table(
                &[&["TIME", "REVISION", "CHANGE"], &OBJECT_HEAD[..]].concat(),
                &page.iter().map(row).collect::<Vec<_>>(),
            ),
            Format::Yaml => output::data(format, &page.iter().map(data).collect()),
            Format::Json => {
                let list = output::data(format, &page.iter().map(data).collect());
                format!(
                    "{}{}",
                    if number == 0 { '[' } else { ',' },
                    list.trim_end().trim_matches(['[', ']']).trim_end()
                )
            }
        })?;
    }
    unmatched.iter().for_each(|(text, _)| {
        eprintln!("tenurectl: no such change of {text:?} is found; tenant inspect lists the names")
    });
    if format == Format::Json { print("\n]\n") } else { Ok(()) }
}
