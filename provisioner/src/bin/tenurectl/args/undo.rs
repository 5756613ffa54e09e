//! The flags of `tenant undo`.

use clap::{Args, value_parser};
use tenure_kube_data::{LabelSelector, ObjectSelection};

use super::moment::moment;
use super::objects::{ObjectArgs, word};

#[derive(Args)]
#[command(mut_group("selection", |group| group.required(true).args(["release", "selector"])))]
#[command(override_usage = "tenurectl tenant undo [OPTIONS] <NAME> [OBJECT]... --to <TIME>")]
pub(crate) struct UndoArgs {
    /// Name of the tenant.
    pub(crate) name: String,
    #[command(flatten)]
    objects: ObjectArgs,
    /// A Helm release as it was last deployed, with its cluster-wide objects; may be repeated.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = word, conflicts_with = "selector")]
    release: Vec<String>,
    /// Only objects that had these labels, as kubectl takes them, and what their deletion took.
    #[arg(short = 'l', long, value_name = "LABELS")]
    selector: Option<LabelSelector>,
    /// Leaves out this RESOURCE/NAME, RESOURCE or key, and its dependents; may be repeated.
    #[arg(long, value_name = "OBJECT", value_delimiter = ',', value_parser = word, hide_short_help = true)]
    except: Vec<String>,
    /// Takes the objects as they were at this moment, such as 2026-01-31T12:00:00Z or -10m. A time
    /// that tenant log shows is before that change.
    #[arg(long, visible_alias = "at", value_name = "TIME", value_parser = moment, allow_hyphen_values = true)]
    #[arg(required_unless_present = "to_revision")]
    pub(crate) to: Option<i64>,
    /// Takes them as they were at this revision.
    #[arg(long, visible_alias = "at-revision", value_name = "REVISION", value_parser = value_parser!(i64).range(1..))]
    #[arg(conflicts_with = "to", hide_short_help = true)]
    pub(crate) to_revision: Option<i64>,
    /// Also gives selected objects that exist their former content. They keep their status, and
    /// whatever may only grow or be set once.
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// Also deletes selected objects that did not exist then. Their finalizers do not run.
    #[arg(long)]
    pub(crate) delete: bool,
    /// Also writes values that are damaged, or whose key of encryption may be gone. If the
    /// kube-apiserver cannot read one, all its lists of the resource fail.
    #[arg(long, hide_short_help = true)]
    pub(crate) allow_unreadable_values: bool,
    /// Prints the plan, but changes nothing.
    #[arg(long, conflicts_with = "yes")]
    pub(crate) dry_run: bool,
    /// Carries the plan out without a question.
    #[arg(long)]
    pub(crate) yes: bool,
}

impl UndoArgs {
    pub(crate) fn selection(&self) -> ObjectSelection {
        let mut selection = self.objects.read();
        selection.releases = self.release.clone();
        selection.labels = self.selector.clone();
        selection.exceptions = self.except.clone();
        selection
    }

    /// Returns the flags that select, as the words of a command line.
    pub(crate) fn selection_words(&self) -> Vec<String> {
        let mut words = self.objects.words();
        words.extend(self.release.iter().map(|release| format!("--release={release}")));
        words.extend(self.selector.iter().map(|labels| format!("--selector={}", labels.text())));
        words.extend(self.except.iter().map(|object| format!("--except={object}")));
        words
    }
}
