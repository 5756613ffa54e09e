//! A mark beside the log that says how much of it was synced, so that bit rot at its end is not
//! taken for a torn tail.
//!
//! After a crash, the newest file ends somewhere in a write that was never acknowledged, in
//! whatever bytes the disk has there. Recovery cuts the file off at the first broken batch. Rot in
//! an earlier batch looks the same, and the cut would remove everything after it: acknowledged
//! entries, or a vote. So each synced write records in a small file how much the log holds at
//! least, and a recovered log must not hold less.
//!
//! What must hold: no version of the mark says more than the disk has. The mark is written after
//! the sync and is not synced itself. So it costs a write into the system's memory, which survives
//! the end of the process. A power failure may leave an older version, which says less, or garbage,
//! which says nothing. Before a write that shortens the log, which is rare, the mark is lowered and
//! synced, because every older version would say more. The first version is synced too. A start
//! without a mark keeps a copy of the newest file for ever, and with it values that get deleted.
//!
//! ```text
//! check u32 le (CRC-32 of the rest), last index u64 le, term u64 le, vote u64 le
//! ```

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use raft::eraftpb::HardState;

const FILE: &str = "synced";
const BYTES: usize = 28;

/// Least content of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Mark {
    pub(super) last_index: u64,
    pub(super) term: u64,
    pub(super) vote: u64,
}

impl Mark {
    /// Returns the mark after a write. New entries replace those that follow them.
    pub(super) fn after(self, last_index: Option<u64>, hard_state: Option<&HardState>) -> Mark {
        let (term, vote) = hard_state.map_or((self.term, self.vote), |state| (state.term, state.vote));
        Mark { last_index: last_index.unwrap_or(self.last_index), term, vote }
    }

    /// Returns whether a log with this content has everything that was marked.
    pub(super) fn is_met_by(self, last_index: u64, hard_state: &HardState) -> bool {
        let voted = hard_state.term > self.term || self.vote == 0 || hard_state.vote == self.vote;
        last_index >= self.last_index && hard_state.term >= self.term && voted
    }

    fn encode(self) -> [u8; BYTES] {
        let mut bytes = [0; BYTES];
        for (at, number) in [self.last_index, self.term, self.vote].into_iter().enumerate() {
            bytes[4 + 8 * at..12 + 8 * at].copy_from_slice(&number.to_le_bytes());
        }
        let check = crc32fast::hash(&bytes[4..]);
        bytes[..4].copy_from_slice(&check.to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Mark> {
        let (check, rest) = bytes.split_first_chunk::<4>()?;
        let (numbers, []) = rest.as_chunks::<8>() else { return None };
        let [last_index, term, vote] = *numbers else { return None };
        let [last_index, term, vote] = [last_index, term, vote].map(u64::from_le_bytes);
        (crc32fast::hash(rest) == u32::from_le_bytes(*check)).then_some(Mark { last_index, term, vote })
    }
}

/// The file, and its content.
pub(super) struct MarkFile {
    file: File,
    said: Mark,
}

impl MarkFile {
    /// Opens or creates the mark in the log's directory. An unreadable file counts as the lowest
    /// mark.
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        let path = dir.join(FILE);
        let mut file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path)?;
        tenure_durable::sync_name(&path)?;
        let mut bytes = Vec::new();
        (&mut file).take(2 * BYTES as u64).read_to_end(&mut bytes)?;
        let found = Mark::decode(&bytes);
        if found.is_none() && !bytes.is_empty() {
            tracing::warn!(path = %path.display(), "the mark of the synced log is unreadable, perhaps after a power failure: ignore it");
        }
        Ok(MarkFile { file, said: found.unwrap_or_default() })
    }

    pub(super) fn said(&self) -> Mark {
        self.said
    }

    pub(super) fn say(&mut self, mark: Mark) -> io::Result<()> {
        if mark == self.said {
            return Ok(());
        }

        self.file.write_all_at(&mark.encode(), 0)?;
        let is_first = std::mem::replace(&mut self.said, mark) == Mark::default();
        if is_first { self.file.sync_data() } else { Ok(()) }
    }

    /// Lowers the mark before a write that leaves the log with nothing after this index. Synced on
    /// return.
    pub(super) fn lower(&mut self, last_index: u64) -> io::Result<()> {
        if last_index < self.said.last_index {
            self.say(Mark { last_index, ..self.said })?;
            self.file.sync_data()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_read_as_it_was_written_or_not_at_all() {
        let mark = Mark { last_index: 7, term: 3, vote: 2 };
        let bytes = mark.encode();
        assert_eq!(Mark::decode(&bytes), Some(mark));
        for at in 0..BYTES {
            let mut other = bytes;
            other[at] ^= 1;
            assert_eq!(Mark::decode(&other), None);
            assert_eq!(Mark::decode(&bytes[..at]), None);
        }
        assert_eq!(Mark::decode(&[&bytes[..], &[0]].concat()), None);
    }

    #[test]
    fn a_log_that_lost_an_entry_a_term_or_a_vote_is_less() {
        let mark = Mark { last_index: 7, term: 3, vote: 2 };
        let met =
            |last_index, term, vote| mark.is_met_by(last_index, &HardState { term, vote, ..HardState::default() });
        assert!(met(7, 3, 2) && met(8, 3, 2) && met(7, 4, 1) && met(7, 4, 0));
        assert!(!met(6, 3, 2) && !met(7, 2, 2) && !met(7, 3, 0) && !met(7, 3, 1) && !met(6, 4, 2));
        assert!(Mark { vote: 0, ..mark }.is_met_by(7, &HardState { term: 3, vote: 1, ..HardState::default() }));
    }
}
