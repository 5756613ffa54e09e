//! The second look at damage, by a start that finds the file `DAMAGED`.
//!
//! A disk may fail a read, or return wrong bytes, and still have the data. So the start reads every
//! block of the state and every entry of the log, and removes the mark if all are sound.
//!
//! What must hold: checksums disprove only what a read has found. They say nothing about a log that
//! is too short, about keys in the wrong order, or about data that differs from the other members'.

use std::fs;
use std::path::{Path, PathBuf};

use tenure_raft_server::EngineLog;
use tenure_storage::{FaultCause, FaultKind, RocksEngine};

/// The kinds of damage, each with its word in the file `DAMAGED.kind`.
const KINDS: [(FaultKind, &str); 3] =
    [(FaultKind::WrongBytes, "wrong-bytes"), (FaultKind::Unreadable, "unreadable"), (FaultKind::Lost, "lost")];

/// Ends the mark while the data is read. A kubelet kills a start that takes too long. The next one
/// then refuses at once, so that the operator still learns of the damage.
const UNFINISHED: &str = "; the last start was ended while it verified the data again";

fn kind_file(mark: &Path) -> PathBuf {
    mark.with_extension("kind")
}

/// Records the kind of the damage in the file `mark`. It has a file of its own, because earlier
/// releases take the whole mark for the cause.
pub(super) fn record_kind(mark: &Path, cause: &FaultCause) {
    let Some((_, word)) = KINDS.iter().find(|(kind, _)| *kind == cause.kind) else { return };
    if let Err(error) = tenure_durable::write_whole(&kind_file(mark), format!("{word}\n{cause}\n").as_bytes(), 0o666) {
        tracing::warn!(%error, "record the kind of the damage");
    }
}

/// Returns the kind that was recorded for this cause. The record of another cause does not count,
/// because a person or an earlier release may have removed that mark.
fn recorded_kind(mark: &Path, cause: &str) -> Option<FaultKind> {
    let record = fs::read_to_string(kind_file(mark)).ok()?;
    let (word, recorded_cause) = record.split_once('\n')?;
    if recorded_cause.trim() != cause.trim_end_matches(UNFINISHED) {
        return None;
    }
    KINDS.iter().find(|(_, known)| *known == word).map(|(kind, _)| *kind)
}

/// Removes the file `mark` if the data disproves it. The caller has locked the data directory.
pub(super) fn clear_if_disproved(mark: &Path, log: &Path, state: &Path) {
    let Ok(cause) = fs::read_to_string(mark) else { return };
    let cause = cause.trim();

    // Fallback for a mark of 0.4.0 or before, which has only a text.
    let kind = recorded_kind(mark, cause).unwrap_or_else(|| FaultKind::of_corruption(cause));
    if matches!(kind, FaultKind::WrongBytes | FaultKind::Unreadable) {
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
    let _ = fs::remove_file(kind_file(mark));
    Ok(tenure_durable::sync_name(mark)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::DataDir;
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

        // The recorded kind decides, whatever the words are.
        DataDir::mark_damaged(dir.path(), &FaultCause::new(FaultKind::WrongBytes, "other words")).unwrap();
        assert!(starts().await && !path("DAMAGED.kind").exists());
        DataDir::mark_damaged(dir.path(), &FaultCause::new(FaultKind::Lost, CHECKSUM)).unwrap();
        assert!(!starts().await);

        // An earlier release has replaced the mark, and has left the kind of the one before.
        DataDir::mark_damaged(dir.path(), &FaultCause::new(FaultKind::WrongBytes, "other words")).unwrap();
        fs::write(path("DAMAGED"), "storage engine: Corruption: Compaction sees out-of-order keys").unwrap();
        assert!(!starts().await);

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
