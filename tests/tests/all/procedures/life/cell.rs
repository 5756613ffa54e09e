//! A cell of one member that can be stopped, copied and lost, with a store that can fail.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use tempfile::TempDir;
use tenure_admin_api::v1 as api;
use tenure_archive::{Archive, OperatorKeys, StoredBackup};
use tenure_etcd_shim::Tenure;
use tenure_provisioner::fleet::{CellClient, RetryPolicy};
use tenure_tests::cluster::{Claim, free_address};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use crate::procedures::fleet::{cell_dir, listed, start_member};

/// Seconds after which the status must show a loss, because it may repeat an older listing.
const NOTICE_SECONDS: i64 = 4;

/// Ends a wait that hangs.
const PATIENCE: Duration = Duration::from_secs(300);

pub(super) fn now_seconds() -> i64 {
    tenure_cell::now_ms() / 1_000
}

pub(super) struct SimCell {
    running: Option<Running>,
    dir: TempDir,
    address: (SocketAddr, Claim),
    /// The last status of the backup that was green.
    pub(super) backup: api::GetBackupResponse,
    /// The seconds that a green status has named since the store last lost an object.
    pub(super) promised: Vec<i64>,
    noticed_seconds: i64,
    pub(super) is_store_away: bool,
}

/// The member has a runtime of its own, so that its tasks end with it as those of a process do.
struct Running {
    member: Tenure,
    admin: CellClient,
    runtime: Runtime,
}

impl SimCell {
    pub(super) fn new() -> Self {
        let (dir, address, backup) = (cell_dir(), free_address(), Default::default());
        let mut cell =
            SimCell { running: None, dir, address, backup, promised: vec![], noticed_seconds: 0, is_store_away: false };
        fs::create_dir(cell.path("objects")).unwrap();
        cell.set_store_away(false);
        cell.start("");
        cell
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn url(&self) -> String {
        format!("https://{}", self.address.0)
    }

    pub(super) fn admin(&self) -> CellClient {
        self.running.as_ref().unwrap().admin.clone()
    }

    pub(super) fn member(&self) -> &tenure_cell::Cell {
        self.running.as_ref().unwrap().member.cell()
    }

    pub(super) fn start(&mut self, flags: &str) {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let flags = format!("--backup file://{{}}/store/cells --backup-key-file {{}}/key --backup-interval 1s {flags}");
        let started = async { timeout(PATIENCE, start_member(self.dir.path(), self.address.0, &flags)).await };
        let member = runtime.block_on(started).expect("the member starts");
        let retry = RetryPolicy { attempts: 10, pause: Duration::from_millis(20), ..RetryPolicy::default() };
        let admin = runtime.block_on(CellClient::connect(&listed(self.dir.path(), "cell"), None, retry)).unwrap();
        self.running = Some(Running { member, admin, runtime });
    }

    pub(super) fn stop(&mut self) {
        if let Some(Running { member, runtime, .. }) = self.running.take() {
            runtime.block_on(member.stop_hurried_by(async {}));
        }
    }

    /// Replaces one of the stopped cell's directories with a copy of another.
    pub(super) fn copy(&self, from: &str, to: &str) {
        let _ = fs::remove_dir_all(self.path(to));
        assert!(Command::new("cp").arg("-a").args([self.path(from), self.path(to)]).status().unwrap().success());
    }

    /// The store is a link. While it is away it leads to itself, so that every request fails.
    pub(super) fn set_store_away(&mut self, is_away: bool) {
        std::os::unix::fs::symlink(if is_away { "store" } else { "objects" }, self.path("link")).unwrap();
        fs::rename(self.path("link"), self.path("store")).unwrap();
        self.is_store_away = is_away;
    }

    /// Deletes an object below this path of the cell's folder, and returns its name.
    pub(super) fn lose_object(&mut self, below: &str, choice: usize) -> PathBuf {
        let objects = files(&self.path("objects/cells").join(&self.backup.cell).join(below));
        let lost = objects[choice % objects.len()].clone();
        fs::remove_file(&lost).unwrap();
        (self.promised, self.noticed_seconds) = (Vec::new(), now_seconds() + NOTICE_SECONDS);
        lost
    }

    /// Opens the backup without the cell, as `tenurectl --backup` does.
    pub(super) async fn stored(&self) -> Result<StoredBackup> {
        let keys = OperatorKeys::parse(&fs::read(self.path("key"))?)?;
        let archive = Archive::open(&format!("file://{}", self.path("store/cells").display()), keys)?;
        Ok(StoredBackup::open(&archive, &self.backup.cell).await?)
    }

    /// Waits until the status is green for a later second than this one. While the store is away,
    /// waits until the status says so.
    pub(super) async fn settle(&mut self, seconds: i64) -> Result<()> {
        let (mut admin, mut status) = (self.admin(), api::GetBackupResponse::default());
        let settled = timeout(PATIENCE, async {
            let mut poll = tokio::time::interval(Duration::from_millis(100));
            loop {
                poll.tick().await;
                let request = api::GetBackupRequest { without_tenants: true, ..Default::default() };
                status = admin.client.get_backup(request).await?.into_inner();
                let is_green = status.problem.is_empty() && status.uncopied_tenants == 0;
                match self.is_store_away {
                    true if !status.problem.is_empty() => return anyhow::Ok(()),
                    false if is_green && status.until_seconds > seconds.max(self.noticed_seconds) => return Ok(()),
                    true | false => {}
                }
            }
        });
        settled.await.with_context(|| format!("the status of the backup stays {status:?}"))??;
        if !self.is_store_away {
            self.promised.push(status.until_seconds);
            self.backup = status;
        }
        Ok(())
    }
}

impl Drop for SimCell {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Returns the objects below a directory in order, without those that are being written.
fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let whole = paths.filter(|path| !path.to_string_lossy().contains('#'));
    let mut all: Vec<_> = whole.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    all.sort();
    all
}
