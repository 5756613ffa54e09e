//! The figures and failures of single runs, and the entry in the report that sums them up.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::compare::medians::median_of;
use crate::compare::plan::Audience;
use crate::servers::server::Kind;

/// What one run on one server has shown.
#[derive(Default)]
pub(super) struct Outcome {
    figures: BTreeMap<&'static str, f64>,
    errors: u64,
    first_error: Option<String>,
}

impl Outcome {
    pub(super) fn set(&mut self, name: &'static str, figure: f64) {
        self.figures.insert(name, figure);
    }

    pub(super) fn add_errors(&mut self, count: u64, first: Option<&str>) {
        self.errors += count;
        if count > 0 && self.first_error.is_none() {
            self.first_error = first.map(str::to_string);
        }
    }

    fn line(&self) -> String {
        let mut parts: Vec<String> = self.figures.iter().map(|(name, figure)| format!("{name} {figure:.2}")).collect();
        if self.errors > 0 {
            parts.push(format!("ERRORS {}: {}", self.errors, self.first_error.as_deref().unwrap_or_default()));
        }
        parts.join(", ")
    }
}

/// The runs of one row of a table, by server.
pub(super) struct Row {
    case: String,
    runs: BTreeMap<&'static str, Vec<Outcome>>,
}

impl Row {
    pub(super) fn new(case: String) -> Row {
        Row { case, runs: BTreeMap::new() }
    }

    /// Adds a run, and prints it.
    pub(super) fn add(&mut self, audience: &dyn Audience, kind: Kind, outcome: Outcome) {
        audience.line(&format!("{:<24} {:<8} {}", self.case, kind.name(), outcome.line()));
        self.runs.entry(kind.name()).or_default().push(outcome);
    }

    pub(super) fn entry(&self) -> Value {
        let servers: BTreeMap<_, _> = self.runs.iter().map(|(server, runs)| (server, summary(runs))).collect();
        json!({ "case": self.case, "servers": servers })
    }
}

/// Returns the median of each figure, and the sum of the errors, which a median would hide.
fn summary(runs: &[Outcome]) -> Value {
    let mut summary = json!({
        "errors": runs.iter().map(|run| run.errors).sum::<u64>(),
        "first_error": runs.iter().find_map(|run| run.first_error.as_deref()),
        "runs": runs.iter().map(|run| &run.figures).collect::<Vec<_>>(),
    });

    for name in runs.iter().flat_map(|run| run.figures.keys()) {
        let mut figures: Vec<f64> = runs.iter().filter_map(|run| run.figures.get(name).copied()).collect();
        summary[*name] = json!(median_of(&mut figures));
    }
    summary
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_errors_of_one_round_in_three_are_reported() {
        let mut runs: [Outcome; 3] = Default::default();
        for (run, figure) in runs.iter_mut().zip([9.0, 1.0, 4.0]) {
            run.set("p99_ms", figure);
        }
        runs[1].add_errors(5, Some("refused"));

        let summary = summary(&runs);
        assert_eq!(summary["p99_ms"], 4.0);
        assert_eq!(summary["errors"], 5);
        assert_eq!(summary["first_error"], "refused");
    }
}
