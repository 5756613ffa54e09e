//! `tenant undo`.

use std::io::IsTerminal as _;

use anyhow::{Context as _, bail, ensure};
use serde_json::json;
use tenure_kube_data::ObjectName;
use tenure_provisioner::output::{printable, shell_word, table};
use tenure_provisioner::past::undo::{DetailedAction, DetailedObject, UndoOptions, UndoOutcome, UndoPlan};

use super::reading::{OBJECT_HEAD, Reading, object_row, with_object, word_of};
use crate::args::past::moment_of;
use crate::args::undo::UndoArgs;
use crate::commands::print::print_as;
use crate::target::Mistake;

/// Keys that the command which undoes an undo names one by one.
const NAMED_MAX: usize = 50;

const UNFINISHED: &str = "some objects may be back, and the same command with the same moment goes on";

pub(super) async fn run(reading: Reading<'_>, args: UndoArgs) -> anyhow::Result<()> {
    let name = &args.name;
    let mut reader = reading.open(name).await?;
    let options = UndoOptions {
        overwrites: args.overwrite,
        deletes: args.delete,
        allows_unreadable_values: args.allow_unreadable_values,
    };
    let to = moment_of(args.to, args.to_revision);
    let mut plan = UndoPlan::make(&mut reader, args.selection(), to, options).await?;

    if plan.only_cancels() && !args.dry_run {
        reading.pause(name);
        // The standard output has one plan, which is the last.
        let cancelled: Vec<_> =
            sorted(&plan).into_iter().filter(|planned| planned.action == DetailedAction::Cancel).collect();
        eprint!("{}", text(&cancelled));
        let summary = format!("first cancels the deletion of {} objects of {name:?}", cancelled.len());
        if !args.yes {
            confirm(&summary).await?;
        }

        eprintln!("tenurectl: the plan {summary}; a new plan follows in some seconds");
        plan.carry_out(&mut reader).await.context(UNFINISHED)?;
        plan = UndoPlan::make(&mut reader, args.selection(), to, options).await?;
        ensure!(
            !plan.only_cancels(),
            "a Namespace or a CRD is being deleted still or again: repeat the command at once"
        );
    }

    reading.pause(name);
    if let Some(revision) = plan.earlier_revision {
        eprintln!(
            "tenurectl: Helm was uninstalling the release at that moment, so the plan goes back to revision {revision}"
        );
    }

    let objects = sorted(&plan);
    let data = |planned: &&DetailedObject| {
        with_object(json!({ "action": word_of(planned.action), "note": planned.note }), &planned.object)
    };
    print_as(
        reading.format,
        || text(&objects),
        || json!({ "revision": plan.revision, "objects": objects.iter().map(data).collect::<Vec<_>>() }),
    )?;

    let count = |action| objects.iter().filter(|planned| planned.action == action).count();
    let [cancelled, restored, overwritten, deleted] =
        [DetailedAction::Cancel, DetailedAction::Restore, DetailedAction::Overwrite, DetailedAction::Delete].map(count);
    let unselected = count(DetailedAction::Unselected);
    let blocked = count(DetailedAction::Blocked);

    let mut summary =
        format!("restores {restored}, overwrites {overwritten} and deletes {deleted} objects of {name:?}");
    if cancelled > 0 {
        summary += &format!(", and cancels the deletion of {cancelled}");
    }
    if unselected > 0 {
        eprintln!("tenurectl: {unselected} objects went in the same burst and are not selected: the plan names them");
    }

    if cancelled + restored + overwritten + deleted == 0 {
        eprintln!("tenurectl: there is nothing to write");
    } else if args.dry_run {
        let urge = if cancelled > 0 { ": carry it out soon, because their finalizers go on" } else { "" };
        eprintln!("tenurectl: the plan {summary}{urge}");
        if let Err(error) = plan.check_room(&reader).await {
            eprintln!("tenurectl: warning: {error}");
        }
    } else {
        plan.check_room(&reader).await?;
        if !args.yes {
            confirm(&summary).await?;
        }

        if restored + overwritten + deleted > 0 {
            // The selection would also take in what others write later.
            let selection = match plan.keys().filter(|keys| keys.len() <= NAMED_MAX) {
                Some(keys) => keys.into_iter().map(String::from).collect(),
                None => args.selection_words(),
            };
            let mut words: Vec<String> = selection.iter().map(|word| printable(&shell_word(word))).collect();
            if overwritten > 0 {
                words.push("--overwrite".to_string());
            }
            if restored > 0 {
                words.push("--delete".to_string());
            }

            let words = words.join(" ");
            eprintln!("tenurectl: to undo this: tenurectl tenant undo {name} {words} --to-revision {}", plan.revision);
        }

        let outcome = plan.carry_out(&mut reader).await.context(UNFINISHED)?;
        reading.pause(name);
        judge(&outcome)?;
    }
    ensure!(blocked == 0, "{blocked} objects are blocked, and the plan says why");
    Ok(())
}

fn sorted(plan: &UndoPlan) -> Vec<&DetailedObject> {
    let mut objects: Vec<_> = plan.details().collect();
    objects.sort_by_key(|planned| (planned.action, &planned.object));
    objects
}

/// Returns the plan. Objects that are skipped for one reason share a row for each resource.
fn text(objects: &[&DetailedObject]) -> String {
    let head = [&["ACTION"], &OBJECT_HEAD[..], &["NOTE"]].concat();
    let rows: Vec<_> = objects.chunk_by(|one, other| share_a_row(one, other)).map(row).collect();
    table(&head, &rows)
}

fn share_a_row(one: &DetailedObject, other: &DetailedObject) -> bool {
    let are_skipped = one.action == DetailedAction::Skip && other.action == DetailedAction::Skip;
    let is_same_place = one.object.namespace == other.object.namespace && one.object.resource == other.object.resource;
    are_skipped && is_same_place && one.note == other.note
}

fn row(alike: &[&DetailedObject]) -> Vec<String> {
    let DetailedObject { object, action, note, .. } = alike[0];
    let [namespace, resource, name] = object_row(object);
    let name = if alike.len() > 1 { format!("({} objects)", alike.len()) } else { name };
    vec![word_of(action), namespace, resource, name, note.clone()]
}

async fn confirm(summary: &str) -> anyhow::Result<()> {
    if !std::io::stdin().is_terminal() {
        bail!(Mistake(format!("the plan {summary}: say --yes")));
    }

    eprint!("The plan {summary}. Type yes to carry it out: ");
    // On a thread of its own, so that an interrupt is noticed.
    let answer = tokio::task::spawn_blocking(|| std::io::stdin().lines().next().transpose()).await??;

    let is_confirmed = answer.is_some_and(|answer| ["y", "yes"].contains(&&*answer.trim().to_lowercase()));
    ensure!(is_confirmed, "nothing is written");
    Ok(())
}

fn judge(UndoOutcome { written, changed, untried, deleted_again }: &UndoOutcome) -> anyhow::Result<()> {
    tell(changed, "is not written, because it, its namespace or its address has changed after the plan");
    tell(deleted_again, "was deleted again: the log of the kube-apiserver or of a controller says by whom");

    eprintln!("tenurectl: {written} objects are written");
    let missing = changed.len() + untried + deleted_again.len();
    ensure!(
        missing == 0,
        "{missing} objects are not as planned: the same command with the same moment makes a new plan"
    );
    Ok(())
}

fn tell(objects: &[ObjectName], what: &str) {
    for object in objects {
        eprintln!("tenurectl: {} {what}", printable(&object.to_string()));
    }
}
