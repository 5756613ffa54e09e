//! What restores take: from a backup in a slow store (`backup.rs`), which `day.rs` writes, and from
//! a snapshot beside etcd (`snapshot.rs`). The programs run as processes.
//!
//! What must hold: a restore has a row only if its data was checked.
//!
//! Left out: cells of several members, TLS, and a limit to the store's bandwidth.

mod backup;
mod day;
mod plan;
mod snapshot;
mod tool;

use anyhow::Context as _;

pub use plan::RestorePlan;

use crate::servers::disk;

/// Measures, and returns the sizes and the table in Markdown.
///
/// # Errors
/// If a program fails, or a restored tenant differs from its source. The files stay then.
pub fn measure(plan: &RestorePlan) -> anyhow::Result<String> {
    std::fs::create_dir_all(&plan.dir)?;
    let mut sizes = String::new();
    let mut table = "| restore | seconds | requests | tool, MiB | server, MiB | neighbour's p99, ms |\n".to_string();
    table += "|---|---:|---:|---:|---:|---:|\n";
    for (name, part) in [("backup", backup::measure as fn(&_, &_) -> _), ("snapshot", snapshot::measure)] {
        if plan.only.as_ref().is_some_and(|only| only != name) {
            continue;
        }
        let dir = tempfile::tempdir_in(plan.dir.canonicalize()?)?.keep();
        let (size, rows) = part(plan, dir.as_path()).with_context(|| format!("{name}, in {}", dir.display()))?;
        disk::remove(&dir)?;
        sizes += &format!("{size}\n\n");
        for (name, row) in rows {
            let requests = row.requests.map_or("-".to_string(), |requests| requests.to_string());
            let p99 = row.p99_us.map_or("-".to_string(), |us| format!("{:.1}", us as f64 / 1e3));
            let (seconds, tool, server) = (row.took.as_secs_f64(), row.tool_bytes >> 20, row.server_bytes >> 20);
            table += &format!("| {name} | {seconds:.1} | {requests} | {tool} | {server} | {p99} |\n");
        }
    }
    Ok(sizes + &table)
}
