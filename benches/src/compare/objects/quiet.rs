//! The quiet tenant of the floods: a program with etcd's own client (`tests/etcd/fleet/quiet`).
//!
//! This crate's client answers sooner than an ordinary one, because no request wakes a task in it.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::Deserialize;

use super::outcome::Outcome;

/// What the program prints.
#[derive(Deserialize)]
struct Seen {
    p50_ms: f64,
    p99_ms: f64,
    errors: u64,
    first_error: String,
}

/// Has the program create its keys for a second, and then update them for `duration`.
pub(super) fn measure(program: &Path, address: &str, duration: Duration) -> anyhow::Result<Outcome> {
    let mut command = Command::new(program);
    command.args(["-endpoint", address, "-duration", &format!("{}ms", duration.as_millis())]);
    let output = command.output().with_context(|| format!("start {}", program.display()))?;
    ensure!(output.status.success(), "the quiet client failed: {}", String::from_utf8_lossy(&output.stderr));
    let seen: Seen = serde_json::from_slice(&output.stdout).context("the figures of the quiet client")?;

    let mut outcome = Outcome::default();
    outcome.set("p50_ms", seen.p50_ms);
    outcome.set("p99_ms", seen.p99_ms);
    outcome.add_errors(seen.errors, Some(&format!("the quiet tenant: {}", seen.first_error)));
    Ok(outcome)
}
