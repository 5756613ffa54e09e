//! The disaster of the fleet's simulation: several real cells are lost at once, and the backup of
//! one has missed its drain. An administrator restores them in any order, and then runs whatever
//! the real `tenurectl check` advises.

use std::process::Command;

use anyhow::{Result, bail, ensure};
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use serde_json::{Value, json};
use tenure_provisioner::fleet::life::LifeError;
use tenure_provisioner::transfer::cell::{Rebuild, whole_cell};
use tenure_provisioner::transfer::{Silent, TransferError};
use tenure_tests::child::program;
use tokio::runtime::Runtime;

use super::bug::Bug;
use super::cell::{SimCell, now_seconds};
use super::travel::{CELLS, drained, fleet, others};
use crate::procedures::fleet::listed;

/// Checks after which the advice counts as leading nowhere.
const CHECKS_MAX: usize = 5;

#[derive(Debug)]
pub(super) struct Disaster {
    /// In the order of their restores.
    lost: Vec<usize>,
    /// The lost cell whose backup ends before its drain.
    pub(super) stale: usize,
}

impl Disaster {
    pub(super) fn draw(random: &mut StdRng) -> Self {
        let mut lost = Vec::from_iter(0..CELLS);
        lost.shuffle(random);
        lost.truncate(random.random_range(2..=CELLS));
        Disaster { stale: lost[random.random_range(0..lost.len())], lost }
    }

    pub(super) fn strike(&self, cells: &mut [SimCell], runtime: &Runtime, bug: Option<Bug>) -> Result<()> {
        back_up(cells, runtime)?;
        cells[self.stale].stop();
        cells[self.stale].copy("objects", "old-objects");
        cells[self.stale].start("");
        runtime.block_on(drained(cells, self.stale, &Silent))?;
        back_up(cells, runtime)?;
        for &at in &self.lost {
            cells[at].stop();
            std::fs::remove_dir_all(cells[at].path("data"))?;
        }
        cells[self.stale].copy("old-objects", "objects");
        for &at in &self.lost {
            cells[at].start("");
        }
        for &at in &self.lost {
            runtime.block_on(self.restore(cells, at, bug))?;
        }
        if bug == Some(Bug::RestoresAlone) { Ok(()) } else { follow_advice(cells, runtime) }
    }

    async fn restore(&self, cells: &[SimCell], at: usize, bug: Option<Bug>) -> Result<()> {
        let fleet = fleet(cells, "first");
        let others = if bug == Some(Bug::RestoresAlone) { Vec::new() } else { others(&fleet, at) };
        let rebuilt = whole_cell(&fleet[at], others, &cells[at].stored().await?, Rebuild::default(), &Silent).await?;
        let has_moved = |error: &TransferError| {
            matches!(
                error,
                TransferError::Life(LifeError::LivesOn(_) | LifeError::ServedElsewhere { missed: None, .. })
            )
        };
        let left_out = rebuilt.left_out;
        ensure!(left_out.iter().all(|error| at == self.stale && has_moved(error)), "cell {at} leaves out {left_out:?}");
        Ok(())
    }
}

fn back_up(cells: &mut [SimCell], runtime: &Runtime) -> Result<()> {
    let seconds = now_seconds();
    cells.iter_mut().try_for_each(|cell| runtime.block_on(cell.settle(seconds)))
}

/// Gives each remedy to a shell, also those of notes, until `check` passes.
fn follow_advice(cells: &mut [SimCell], runtime: &Runtime) -> Result<()> {
    let home = tempfile::tempdir()?;
    let known = cells.iter().enumerate().map(|(at, cell)| listed(&cell.path(""), &format!("cell-{at}")));
    std::fs::write(home.path().join("cells.json"), json!({ "cells": Vec::from_iter(known) }).to_string())?;
    let shell = |command: &str| {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", command]).current_dir(home.path()).env_clear();
        shell.env("PATH", program("tenurectl").parent().unwrap()).env("TENURECTL_CONFIG", "cells.json").output()
    };
    let mut findings: Vec<Value> = Vec::new();
    for _ in 0..CHECKS_MAX {
        back_up(cells, runtime)?;
        let checked = shell("tenurectl check -o json")?;
        let reports: Vec<Value> = serde_json::from_slice(&checked.stdout)?;
        let mended = Vec::from_iter(findings.into_iter().filter(|finding| finding["fixes"] == true));
        findings = reports.iter().flat_map(|report| report["findings"].as_array().unwrap().clone()).collect();
        let stays = mended.iter().find(|finding| findings.contains(finding));
        ensure!(stays.is_none(), "a remedy has not mended {stays:?}");

        for finding in &findings {
            let followed = shell(finding["remedy"].as_str().unwrap())?;
            ensure!(followed.status.success(), "{finding}: {}", String::from_utf8_lossy(&followed.stderr));
        }
        if checked.status.success() {
            return Ok(());
        }
    }
    bail!("the advice of check does not mend {findings:?}")
}
