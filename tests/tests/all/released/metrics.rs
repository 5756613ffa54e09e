//! Dashboards and alerts select metrics by their names.

use std::time::{Duration, Instant};

use tenure_tests::cluster::Cluster;
use tenure_tests::load::PATIENCE;

use super::command_lines::fixture;

#[tokio::test]
async fn a_member_has_every_metric() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    std::fs::write(&key, "ab".repeat(32)).unwrap();
    let backup = format!("--backup=file://{}/backup", dir.path().display());
    let flags = [&backup, &format!("--backup-key-file={}", key.display()), "--metrics=extensive"];
    let cluster = Cluster::start(1, dir.path(), &flags);
    let released = std::fs::read_to_string(fixture("metrics")).unwrap();
    let mut families = Vec::new();
    for (kind, names) in released.split("\n# ").skip(1).map(|names| names.split_once('\n').unwrap()) {
        families.extend(names.split_whitespace().map(|name| format!("# TYPE {name} {kind}\n")));
    }
    assert!(families.len() > 100, "{families:?}");
    // Some metrics appear only when the member has begun to write the backup.
    let (began, mut poll) = (Instant::now(), tokio::time::interval(Duration::from_millis(50)));
    while !cluster.members[0].metrics().contains("tenure_backup_behind_seconds") && began.elapsed() < PATIENCE {
        poll.tick().await;
    }
    let metrics = cluster.members[0].metrics();
    families.retain(|family| !metrics.contains(family));
    assert_eq!(families, [""; 0]);
}
