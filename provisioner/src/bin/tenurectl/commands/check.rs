//! The command that shows all cells, and what is wrong with them.

use anyhow::ensure;
use futures::future::join_all;
use serde_json::{Value, json};
use tenure_provisioner::fleet::check::{CellReport, Diagnosis, Effect, check};
use tenure_provisioner::fleet::placement::hosted;
use tenure_provisioner::output::{Format, bytes, moment, printable, table};

use crate::commands::cell::follow_members;
use crate::commands::print::print_as;
use crate::target::Target;

pub(super) async fn run(target: &Target, format: Format) -> anyhow::Result<()> {
    let chosen = target.chosen().await?;
    let reports = check(&chosen, chosen == target.known_cells()?.cells).await;
    print_as(format, || text(&reports), || reports.iter().map(data).collect())?;

    join_all(chosen.iter().zip(&reports).map(|(cell, report)| follow_members(target, cell, &report.status))).await;

    let problems = reports.iter().flat_map(|report| &report.findings).filter(|finding| finding.is_problem).count();
    ensure!(problems == 0, "{problems} of the findings are problems");
    Ok(())
}

fn members_up(report: &CellReport) -> usize {
    report.status.members.iter().filter(|member| member.health.as_ref().is_none_or(|health| health.is_up)).count()
}

fn text(reports: &[CellReport]) -> String {
    let head =
        ["CELL", "MEMBERS UP", "AGREE", "TENANTS", "STORED", "DISK FREE", "CORDONED", "BACKUP UNTIL", "COMPARED"];
    let mut text = table(&head, &reports.iter().map(row).collect::<Vec<_>>());

    for report in reports {
        for found in &report.diagnoses {
            let finding = &found.finding;
            let level = if finding.is_problem { "problem" } else { "note" };
            let line = format!("{level} in {}: {}", report.name, found.text());
            // The texts have names that others have chosen.
            let [line, remedy] = [&line, &finding.remedy].map(|text| printable(&text.replace(char::is_control, " ")));
            text += &format!("\n{line}\n  {remedy}\n");
        }
    }
    text
}

fn row(report: &CellReport) -> Vec<String> {
    let CellReport { name, status, placement, backup_until_seconds, .. } = report;
    if status.members.is_empty() {
        return [vec![name.clone()], vec!["?".to_string(); 8]].concat();
    }

    let of = |used: String, most: Option<String>| most.map_or(used.clone(), |most| format!("{used} of {most}"));
    vec![
        name.clone(),
        format!("{} of {}", members_up(report), status.members.len()),
        report.members_agree().map_or("-", |agree| if agree { "yes" } else { "no" }).to_string(),
        of(hosted(status).to_string(), placement.tenants.map(|most| most.to_string())),
        of(bytes(status.stored_bytes), placement.stored_bytes.map(bytes)),
        bytes(status.disk_free_bytes),
        if placement.is_cordoned { "yes" } else { "no" }.to_string(),
        match backup_until_seconds {
            None => "none".to_string(),
            Some(0) => "?".to_string(),
            Some(seconds) => moment(seconds * 1_000),
        },
        match status.compared_at_ms {
            0 => "-".to_string(),
            at_ms => format!("{} min ago", (status.now_ms - at_ms).max(0) / 60_000),
        },
    ]
}

fn data(report: &CellReport) -> Value {
    let CellReport { name, status, placement, backup_until_seconds, diagnoses, .. } = report;
    json!({
        "cell": name,
        "members": status.members.len(),
        "members_up": members_up(report),
        "members_agree": report.members_agree(),
        "compared_at": if status.compared_at_ms == 0 { None } else { Some(moment(status.compared_at_ms)) },
        "tenants": hosted(status),
        "stored_bytes": status.stored_bytes,
        "disk_free_bytes": status.disk_free_bytes,
        "capacity": { "tenants": placement.tenants, "stored_bytes": placement.stored_bytes },
        "cordoned": placement.is_cordoned,
        "backup_until": backup_until_seconds.map(|seconds| moment(seconds * 1_000)),
        "findings": Vec::from_iter(diagnoses.iter().map(finding_data)),
    })
}

fn finding_data(found: &Diagnosis) -> Value {
    let mut data = json!(found.finding);
    data["fixes"] = (found.effect == Effect::Fixes).into();
    data
}
