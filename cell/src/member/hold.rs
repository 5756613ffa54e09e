//! This member's part in holding the cluster version: its setting, and how long it has waited.
//!
//! The time is in a file of the data directory, because a held cell must not write what the older
//! release cannot read. That release ignores the file.

use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::UNIX_EPOCH;
use std::{fs, io};

use tenure_storage::Rules;

/// Exists while the member knows newer rules than those in force. It has the program's version, and
/// was last written when that began.
const AHEAD: &str = "AHEAD";

const NOT_LOOKED: i64 = -1;

pub(crate) struct Hold {
    /// The member was started with `hold-cluster-version`.
    pub(crate) is_set: bool,
    ahead_since_ms: AtomicI64,
}

impl Hold {
    pub(crate) fn new(is_set: bool) -> Self {
        Hold { is_set, ahead_since_ms: AtomicI64::new(NOT_LOOKED) }
    }

    /// Returns since when this member has known newer rules than those in force, or 0.
    pub(crate) fn ahead_since_ms(&self) -> i64 {
        self.ahead_since_ms.load(Ordering::Relaxed).max(0)
    }

    /// Brings the time in line with the rules in force. The next call repeats what fails.
    pub(crate) async fn follow(&self, rules: Rules, data_dir: &Path) {
        let is_ahead = rules < Rules::NEWEST;
        let known = self.ahead_since_ms.load(Ordering::Relaxed);
        let is_recorded = if is_ahead { known > 0 } else { known == 0 };
        if is_recorded || !can_be_held(rules) {
            return;
        }

        let path = data_dir.join(AHEAD);
        if let Ok(Ok(since_ms)) = tenure_tasks::spawn_blocking("hold", move || record(&path, is_ahead)).await {
            self.ahead_since_ms.store(since_ms, Ordering::Relaxed);
        }
    }
}

/// A new cell has nothing to go back to, and no cell can be restored or forced without timelines.
pub(crate) fn can_be_held(rules: Rules) -> bool {
    rules.have_timelines()
}

/// Writes or removes the file, and returns its time. It is not synced, because its loss only delays
/// a reminder.
fn record(path: &Path, is_ahead: bool) -> io::Result<i64> {
    if !is_ahead {
        if path.exists() {
            fs::remove_file(path)?;
        }
        return Ok(0);
    }

    let version = env!("CARGO_PKG_VERSION");
    if !fs::read_to_string(path).is_ok_and(|written| written == version) {
        fs::write(path, version)?;
    }

    let since = fs::metadata(path)?.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
