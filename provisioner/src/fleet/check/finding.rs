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
    /// The command that mends it, or that leads to the mending. It destroys nothing. A step on the
    /// members' machines is a comment, which begins with `#`.
    pub remedy: String,
}

impl Finding {
    pub(super) fn problem(kind: &'static str, what: String, remedy: String) -> Self {
        Finding { kind, is_problem: true, what, remedy }
    }

    pub(super) fn note(kind: &'static str, what: String, remedy: String) -> Self {
        Finding { kind, is_problem: false, what, remedy }
    }
}
