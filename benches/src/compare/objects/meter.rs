//! What writes cost a server, including the work that it does after it has answered them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::outcome::Outcome;
use crate::servers::{device, process};

/// Longest wait for a server's deferred work.
pub(super) const SETTLE_MAX: Duration = Duration::from_secs(60);

/// The counters of a server's processes and of its device, as they were at a start.
pub(super) struct Meter {
    pids: Vec<u32>,
    dir: PathBuf,
    cpu: Duration,
    device_bytes: Option<u64>,
}

impl Meter {
    /// Starts to count. The server must have settled. `dir` is on its disk.
    pub(super) fn start(pids: &[u32], dir: &Path) -> anyhow::Result<Meter> {
        let device_bytes = device::synced_bytes(dir)?;
        let cpu = process::usage_of_all(pids)?.cpu;
        Ok(Meter { pids: pids.to_vec(), dir: dir.to_path_buf(), cpu, device_bytes })
    }

    /// Waits until the server has settled. Notes the CPU for each of `writes`, and the bytes of the
    /// device for each of their `value_bytes`.
    pub(super) fn finish(self, writes: u64, value_bytes: u64, outcome: &mut Outcome) -> anyhow::Result<()> {
        if !process::settle_all(&self.pids, SETTLE_MAX) {
            outcome.add_errors(1, Some("the server did not settle, so some of its work is not counted"));
        }
        let end = Meter::start(&self.pids, &self.dir)?;

        let cpu = end.cpu.saturating_sub(self.cpu);
        outcome.set("cpu_us", cpu.as_secs_f64() * 1e6 / writes.max(1) as f64);

        if let (Some(before), Some(after)) = (self.device_bytes, end.device_bytes) {
            outcome.set("device_bytes_per_byte", after.saturating_sub(before) as f64 / value_bytes.max(1) as f64);
        }
        Ok(())
    }
}
