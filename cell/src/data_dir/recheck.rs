//! The second look at damage, by a start that finds the file `DAMAGED`.
//!
//! A disk may fail a read, or return wrong bytes, and still have the data. So the start reads every
//! block of the state and every entry of the log, and removes the mark if all are sound.
//!
//! What must hold: checksums disprove only what a read has found. They say nothing about a log that
//! is too short, about keys in the wrong order, or about data that differs from the other members'.

use std::fs;
use std::path::Path;

use tenure_raft_server::EngineLog;
use tenure_storage::{Fault, RocksEngine};

/// What RocksDB and raft-engine say of wrong bytes, in lower case.
const WRONG_BYTES: [&str; 8] = [
    "checksum mismatch",
    "checksum expected",
    "truncated block read",
    "bad table magic number",
    "crc mismatch",
    "magic number mismatch",
    "mismatch when reading blob",
    "failed to read data from blob file",
];

/// Ends the mark while the data is read. A kubelet kills a start that takes too long. The next one
/// then refuses at once, so that the operator still learns of the damage.
const UNFINISHED: &str = "; the last start was ended while it verified the data again";

/// Removes the file `mark` if the data disproves it. The caller has locked the data directory.
pub(super) fn clear_if_disproved(mark: &Path, log: &Path, state: &Path) {
    let Ok(cause) = fs::read_to_string(mark) else { return };
    let cause = cause.trim();
    let is_of_a_read =
        Fault::tells_of_failed_read(cause) || WRONG_BYTES.iter().any(|sign| cause.to_lowercase().contains(sign));
    if is_of_a_read {
        match disprove(mark, cause, log, state) {
            Ok(()) => tracing::warn!(cause, "the data is sound, so the member starts: have its disk checked"),
            Err(error) => tracing::warn!(%error, "the mark of damage stays"),
        }
    }
}

fn disprove(mark: &Path, cause: &str, log: &Path, state: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let write = |text: &str| tenure_durable::write_whole(mark, format!("{text}\n").as_bytes(), 0o666);
    if let Some(cause) = cause.strip_suffix(UNFINISHED) {
        write(cause)?;
        return Err("the last start was ended while it verified the data; the next start verifies it again".into());
    }
    if !EngineLog::knows_its_end(log)? {
        return Err("without log/synced nothing shows that the log is complete".into());
    }
    tracing::info!(cause, "the data is marked as damaged: verify all of it again");
    write(&format!("{cause}{UNFINISHED}"))?;
    if let Err(fault) = EngineLog::verify_closed(log).and_then(|()| RocksEngine::verify_closed(state)) {
        write(cause)?;
        return Err(fault.into());
    }
    fs::remove_file(mark)?;
    Ok(tenure_durable::sync_name(mark)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Cell, CellConfig};

    const CHECKSUM: &str = "storage engine: Corruption: block checksum mismatch: stored = 1, computed = 2";

    #[tokio::test]
    async fn a_start_clears_only_a_mark_that_it_disproves() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let starts = async || match Cell::open(CellConfig::new(dir.path())).await {
            Ok(cell) => {
                cell.stop().await;
                assert!(!path("DAMAGED").exists());
                true
            }
            Err(error) => {
                assert!(error.is_damage() && path("DAMAGED").exists(), "{error}");
                false
            }
        };
        assert!(starts().await);
        for (cause, is_cleared) in [
            (CHECKSUM, true),
            ("storage engine: Corruption: IO error: While pread offset 0 len 9: 1.sst: Input/output error", true),
            ("storage engine: raft log: Corruption: Checksum expected 1 but got 2", true),
            ("corrupt raft log: what was on the disk is lost after entry 7", false),
            ("storage engine: Corruption: Compaction sees out-of-order keys", false),
            (&format!("{CHECKSUM}{UNFINISHED}"), false),
        ] {
            fs::write(path("DAMAGED"), cause).unwrap();
            assert_eq!(starts().await, is_cleared, "{cause}");
        }
        assert!(starts().await, "only one start refuses after an unfinished one");

        fs::write(path("DAMAGED"), CHECKSUM).unwrap();
        fs::write(path("DIFFERS"), CHECKSUM).unwrap();
        assert!(!starts().await);
        fs::remove_file(path("DIFFERS")).unwrap();

        let log = fs::File::options().write(true).open(path("log/0000000000000001.raftlog")).unwrap();
        log.set_len(log.metadata().unwrap().len() / 2).unwrap();
        assert!(!starts().await);
        fs::remove_file(path("log/synced")).unwrap();
        assert!(!starts().await);
    }
}
