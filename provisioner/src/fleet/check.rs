//! Looks at all cells of a fleet for what needs an administrator. It changes nothing, so a
//! read-only administrator may run it.
//!
//! What must hold: whatever cannot be asked is a problem, so that a report without one is true.
//! What passes by itself within seconds is none (`patience.rs`). Every command runs as it is
//! printed. It mends its problem and destroys nothing, unless the text says otherwise.

mod across;
mod addresses;
mod backups;
mod behind;
mod clients;
mod clocks;
mod finding;
mod hold;
mod members;
mod operated;
mod patience;
mod report;
mod secrets;
mod waits;

use futures::future::join_all;
use tenure_archive::summary::SummaryScope;

#[doc(hidden)]
pub use self::backups::lone_leader;
pub use self::finding::Finding;
#[doc(hidden)]
pub use self::finding::{Diagnosis, Effect};
pub(crate) use self::report::NEAR_LIMIT_PERCENT;
pub use self::report::{CellReport, is_revoked};
use super::cell::Cell;
use super::features::CellFeatures;
use super::life::{CellEvidence, Evidence, Witnesses};

/// Returns a report of each cell. `is_whole` says that the fleet has no others.
pub async fn check(cells: &[Cell], is_whole: bool) -> Vec<CellReport> {
    let mut reports = join_all(cells.iter().map(CellReport::of)).await;
    // Version 0.1.0 does not tell a tenant that has left from one that is coming back.
    let is_whole =
        is_whole && reports.iter().all(|cell| cell.tenants.is_some() && CellFeatures::of(&cell.status).is_current);

    let witnesses = store_readers(&reports, cells).await;
    let look = || gather(&reports, &witnesses);
    // Only the whole fleet can show a tenant as lost, so a part of it has nothing to wait for.
    let mut evidence = if is_whole { patience::evidence(&witnesses, look).await } else { look().await };
    let unread: Vec<_> =
        evidence.cells.iter_mut().filter_map(|cell| Some((cell.name.clone(), cell.unread.take()?))).collect();

    let lives = evidence.lives();
    let by_name = lives.chunk_by(|one, other| one.name == other.name);
    let mut found: Vec<_> = by_name.flat_map(|namesakes| across::findings(namesakes, &reports, is_whole)).collect();
    found.extend(lives.iter().flat_map(behind::findings));
    if is_whole {
        found.extend(backups::of_folders(&witnesses, &evidence, &lives).await);
    }

    for report in &mut reports {
        let of_clients = [clients::findings(report, &evidence), addresses::findings(report).await].concat();
        report.diagnoses.extend(of_clients);
        report.diagnoses.extend(secrets::finding(report));
        if let Some((_, error)) = unread.iter().find(|(cell, _)| *cell == report.name) {
            report.add("backup", format!("the store's folders cannot be read: {error}"), "backup status");
        }

        let CellReport { name, diagnoses, findings, .. } = report;
        diagnoses.extend(found.extract_if(.., |(cell, _)| cell == name).map(|(_, diagnosis)| diagnosis));
        *findings = diagnoses.iter().map(|diagnosis| diagnosis.finding.clone()).collect();
    }
    reports
}

/// Returns the cells through which the stores are read. A store that fails is not asked again.
async fn store_readers(reports: &[CellReport], cells: &[Cell]) -> Witnesses {
    let is_well = |report: &CellReport| report.backup_folder.is_some() && !report.has("backup");
    let readers = cells.iter().zip(reports).filter(|(_, report)| is_well(report)).map(|(cell, _)| cell.reach());
    Witnesses::of_cells(join_all(readers).await.into_iter().flatten())
}

/// Adds the stores' folders to what the cells have said.
async fn gather(reports: &[CellReport], witnesses: &Witnesses) -> Evidence {
    let mut evidence = Evidence { cells: reports.iter().filter_map(evidence_of).collect(), folders: Vec::new() };
    witnesses.add_folders(&mut evidence, &SummaryScope::default()).await;
    evidence
}

fn evidence_of(report: &CellReport) -> Option<CellEvidence> {
    Some(CellEvidence {
        name: report.name.clone(),
        folder: report.backup_folder.clone(),
        tenants: report.tenants.clone()?,
        ca_pem: report.status.ca_pem.clone(),
        now_seconds: report.status.now_ms / 1_000,
        ..CellEvidence::default()
    })
}
