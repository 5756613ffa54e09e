//! One result of a check.

use serde::Serialize;

/// Something that an administrator should know.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// One word for programs, which stays when the text changes.
    pub kind: &'static str,
    /// False for what is fine until the administrator wants to change it.
    pub is_problem: bool,
    pub what: String,
    /// A command of `tenurectl` that runs as it is. It mends the finding, and destroys nothing but
    /// the copy of an unfinished transfer. If mending takes a decision or a step on a machine,
    /// `what` says so, and the command is a start.
    pub remedy: String,
}

/// Internal. What the command of a finding does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The finding is gone once the command has run, and no data is.
    Fixes,
    /// The command only shows more, or is a first step.
    Starts,
    /// The command ends the finding by dropping data, so a person has to decide.
    DropsData,
}

/// Internal. A [`Finding`], with what its command does.
#[derive(Clone, Debug)]
pub struct Diagnosis {
    pub finding: Finding,
    pub effect: Effect,
}

impl Diagnosis {
    /// Returns a finding whose command is only a start.
    pub(super) fn new(kind: &'static str, is_problem: bool, what: String, remedy: String) -> Self {
        Diagnosis { finding: Finding { kind, is_problem, what, remedy }, effect: Effect::Starts }
    }

    pub(super) fn problem(kind: &'static str, what: String, remedy: String) -> Self {
        Diagnosis::new(kind, true, what, remedy)
    }

    pub(super) fn note(kind: &'static str, what: String, remedy: String) -> Self {
        Diagnosis::new(kind, false, what, remedy)
    }

    pub(super) fn with(self, effect: Effect) -> Self {
        Diagnosis { effect, ..self }
    }

    /// Returns the text that stands before the command.
    pub fn text(&self) -> String {
        let Finding { is_problem, what, .. } = &self.finding;

        // The text may end with a command, to which nothing must stick.
        match self.effect {
            Effect::DropsData => format!("{what} (the command below drops data)"),
            Effect::Starts if *is_problem => format!("{what} (the command below is only a start)"),
            Effect::Starts | Effect::Fixes => what.clone(),
        }
    }
}
