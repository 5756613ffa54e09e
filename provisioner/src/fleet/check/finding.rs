//! One result of a check.

use serde::Serialize;

/// The commands that end a finding by themselves. Any other only shows more, or is a first step.
const MENDING_COMMANDS: [&str; 5] = [
    "tenurectl cell finalize ",
    "tenurectl tenant limits ",
    "tenurectl tenant move ",
    "tenurectl tenant restore ",
    "tenurectl tenant undelete ",
];

/// Something that an administrator should know.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// One word for programs, which stays when the text changes.
    pub kind: &'static str,
    /// False for what is fine until the administrator wants to change it.
    pub is_problem: bool,
    pub what: String,
    /// A command of `tenurectl` that runs as it is, and destroys nothing. It mends the finding. If
    /// that takes a decision or a step on a machine, `what` says so, and the command is a start.
    pub remedy: String,
}

impl Finding {
    /// Internal. Returns whether the finding is gone once its command has run. Only such a command
    /// may be offered as a remedy.
    #[doc(hidden)]
    pub fn is_fixed_by_command(&self) -> bool {
        MENDING_COMMANDS.iter().any(|command| self.remedy.starts_with(command))
    }

    /// Internal. Returns the text that stands before the command.
    #[doc(hidden)]
    pub fn text(&self) -> String {
        if !self.is_problem || self.is_fixed_by_command() {
            return self.what.clone();
        }

        // The text may end with a command, to which nothing must stick.
        format!("{} (the command below is only a start)", self.what)
    }

    pub(super) fn problem(kind: &'static str, what: String, remedy: String) -> Self {
        Finding { kind, is_problem: true, what, remedy }
    }

    pub(super) fn note(kind: &'static str, what: String, remedy: String) -> Self {
        Finding { kind, is_problem: false, what, remedy }
    }
}
