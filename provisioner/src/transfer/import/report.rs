//! What the command shows on standard error: a bar on a terminal, and else a line every few
//! seconds.

use std::collections::VecDeque;
use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use tenure_provisioner::output;
use tokio::task::JoinHandle;

use crate::commands::restore;

/// Time between two lines.
const LINE_PERIOD: Duration = Duration::from_secs(5);

pub(super) struct Report {
    bar: ProgressBar,
    /// Writes the lines.
    lines: Option<JoinHandle<()>>,
}

impl Report {
    pub(super) fn new(name: &str) -> Report {
        let bar = restore::bar();
        let (shown, name) = (bar.clone(), name.to_string());
        let lines = async move {
            loop {
                tokio::time::sleep(LINE_PERIOD).await;
                let bytes = match shown.length() {
                    None | Some(0) => String::new(),
                    Some(total) => format!(": {} of {}", output::bytes(shown.position()), output::bytes(total)),
                };
                eprintln!("tenurectl: {name}: {}{bytes}", shown.message());
            }
        };
        Report { bar, lines: (!std::io::stderr().is_terminal()).then(|| tokio::spawn(lines)) }
    }

    /// Shows what is done at present.
    pub(super) fn show(&self, what: &str) {
        self.bar.set_message(what.to_string());
    }

    pub(super) fn show_bytes(&self, done: u64, total: u64) {
        self.bar.set_length(total);
        self.bar.set_position(done);
    }

    /// From now on there is no end to be shown, only a text.
    pub(super) fn show_text_alone(&self) {
        self.bar.set_length(0);
        self.bar.set_style(ProgressStyle::with_template("{spinner} {msg}").expect("the template is valid"));
    }

    /// Writes a line that stays.
    pub(super) fn say(&self, line: &str) {
        self.bar.suspend(|| eprintln!("tenurectl: {line}"));
    }

    /// For functions that show their own progress.
    pub(super) fn bar(&self) -> &ProgressBar {
        &self.bar
    }

    pub(super) fn finish(&self) {
        self.bar.finish_and_clear();
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
        if let Some(lines) = &self.lines {
            lines.abort();
        }
    }
}

/// How far the copy is behind the etcd.
pub(super) struct Distance {
    /// Revisions of the etcd that the cell does not have, each with the time at which the etcd had
    /// it.
    ahead: VecDeque<(i64, Instant)>,
    /// The etcd's revision, and the last one that the cell has.
    pub(super) source: i64,
    copied: i64,
    /// Changes written since `rate_since`.
    changes: usize,
    rate_since: Instant,
}

impl Distance {
    pub(super) fn new() -> Distance {
        Distance { ahead: VecDeque::new(), source: 0, copied: 0, changes: 0, rate_since: Instant::now() }
    }

    pub(super) fn source_is_at(&mut self, revision: i64) {
        if revision > self.source.max(self.copied) {
            self.ahead.push_back((revision, Instant::now()));
        }
        self.source = revision.max(self.source);
    }

    pub(super) fn copied(&mut self, revision: i64, changes: usize) {
        self.copied = revision.max(self.copied);
        self.changes += changes;
        while self.ahead.front().is_some_and(|(revision, _)| *revision <= self.copied) {
            self.ahead.pop_front();
        }
    }

    pub(super) fn is_none(&self) -> bool {
        self.source > 0 && self.copied >= self.source
    }

    /// Returns the distance as text, with the rate since the last call.
    pub(super) fn text(&mut self) -> String {
        let seconds = self.rate_since.elapsed().as_secs_f64().max(0.001);
        let rate = self.changes as f64 / seconds;
        (self.changes, self.rate_since) = (0, Instant::now());
        let revisions = self.source.saturating_sub(self.copied).max(0);
        let behind = self.ahead.front().map_or(0, |(_, since)| since.elapsed().as_secs());
        format!("follow: at revision {}, {revisions} revisions and {behind} s behind, {rate:.0} changes/s", self.copied)
    }
}
