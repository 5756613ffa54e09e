//! One file of [spilled](super::spill) entries. Only the run that has written a file reads it, so
//! the layout has no version.
//!
//! ```text
//! file:   blocks, whose places are known only in memory
//! block:  entries (protobuf, each after its length), check u32 le (CRC-32 of the entries)
//! ```

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use protobuf::{CodedInputStream, Message as _};
use raft::eraftpb::Entry;
use tenure_storage::{Fault, LostPart};

use super::store::entry_bytes;
use crate::position::Position;

#[derive(Clone, Copy)]
struct Block {
    first_index: u64,
    offset: u64,
    end: u64,
}

/// It is opened for each read, because a long absence makes hundreds of files.
pub(super) struct SpillFile {
    path: PathBuf,
    first_index: u64,
    last: Position,
    blocks: Vec<Block>,
    /// The first entry of each term. Raft asks for terms often, and must not wait for the disk.
    terms: Vec<Position>,
}

/// A file that is being written. Dropping it removes the file.
pub(super) struct SpillWriter {
    output: File,
    /// `None` once it is finished.
    file: Option<SpillFile>,
}

impl SpillWriter {
    pub(super) fn create(dir: &Path, first_index: u64) -> io::Result<Self> {
        let path = dir.join(format!("log-{first_index}"));
        let output = File::create(&path)?;
        let last = Position { index: first_index - 1, term: 0 };
        Ok(SpillWriter {
            output,
            file: Some(SpillFile { path, first_index, last, blocks: Vec::new(), terms: Vec::new() }),
        })
    }

    /// Writes the next entries as one block.
    pub(super) fn append(&mut self, entries: &[Entry]) -> io::Result<()> {
        let (Some(file), Some(first), Some(last)) = (&mut self.file, entries.first(), entries.last()) else {
            return Ok(());
        };

        let mut block = Vec::with_capacity(entries.iter().map(entry_bytes).sum());
        for entry in entries {
            entry.write_length_delimited_to_vec(&mut block).map_err(io::Error::other)?;
        }
        let check = crc32fast::hash(&block);
        block.extend(check.to_le_bytes());

        self.output.write_all(&block)?;
        tenure_system::continue_writeback(&self.output);

        let offset = file.bytes();
        file.blocks.push(Block { first_index: first.index, offset, end: offset + block.len() as u64 });
        file.terms.extend(entries.iter().map(|entry| Position { index: entry.index, term: entry.term }));
        file.terms.dedup_by_key(|first| first.term);
        file.last = Position { index: last.index, term: last.term };
        Ok(())
    }

    pub(super) fn first_index(&self) -> u64 {
        self.file.as_ref().map_or(0, SpillFile::first_index)
    }

    pub(super) fn last_index(&self) -> u64 {
        self.file.as_ref().map_or(0, |file| file.last.index)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.file.as_ref().map_or(0, SpillFile::bytes)
    }

    pub(super) fn finish(mut self) -> SpillFile {
        let mut file = self.file.take().expect("only this call takes the file");
        file.terms.shrink_to_fit();
        file
    }
}

impl Drop for SpillWriter {
    fn drop(&mut self) {
        if let Some(file) = &self.file {
            file.remove();
        }
    }
}

impl SpillFile {
    pub(super) fn first_index(&self) -> u64 {
        self.first_index
    }

    pub(super) fn last(&self) -> Position {
        self.last
    }

    pub(super) fn bytes(&self) -> u64 {
        self.blocks.last().map_or(0, |block| block.end)
    }

    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        self.terms.iter().rev().find(|first| first.index <= index).map(|first| first.term)
    }

    /// Returns entries from `low` on, as [`LogStore::entries`](super::LogStore::entries) does. They
    /// end with their block at the latest.
    pub(super) fn entries(&self, low: u64, high: u64, bytes_max: u64) -> Result<Vec<Entry>, Fault> {
        let lost = || Fault::lost(LostPart::LogEntry, low.to_be_bytes());
        let block = self.blocks_from(low).first().ok_or_else(lost)?;
        let mut stored = vec![0; usize::try_from(block.end - block.offset).map_err(|_| lost())?];
        File::open(&self.path)?.read_exact_at(&mut stored, block.offset)?;

        let stored = Bytes::from(stored);
        let (encoded, check) = stored.split_last_chunk::<4>().ok_or_else(lost)?;
        if crc32fast::hash(encoded) != u32::from_le_bytes(*check) {
            return Err(lost());
        }

        let encoded = stored.slice_ref(encoded);
        let mut input = CodedInputStream::from_carllerche_bytes(&encoded);
        let mut entries = Vec::new();
        let mut bytes = 0;
        while !input.eof().map_err(|_| lost())? && (entries.is_empty() || bytes < bytes_max) {
            let entry: Entry = input.read_message().map_err(|_| lost())?;
            if (low..high).contains(&entry.index) {
                bytes += entry_bytes(&entry) as u64;
                entries.push(entry);
            }
        }

        if entries.first().is_some_and(|first| first.index == low) { Ok(entries) } else { Err(lost()) }
    }

    /// Returns whether so many bytes from an entry on can be read without the disk.
    pub(super) fn is_cached(&self, index: u64, bytes: u64) -> bool {
        // The read itself reports a file that cannot be opened.
        let Ok(file) = File::open(&self.path) else { return true };
        self.blocks_within(index, bytes).all(|block| tenure_system::is_cached(&file, block.end - 1))
    }

    /// Brings so many bytes from an entry on into the system's cache. Returns how many of those
    /// bytes this file has.
    pub(super) fn read_ahead(&self, index: u64, bytes: u64) -> io::Result<u64> {
        let file = File::open(&self.path)?;
        let mut buffer = Vec::new();
        let mut found_bytes = 0;
        for block in self.blocks_within(index, bytes) {
            found_bytes += block.end - block.offset;
            if !tenure_system::is_cached(&file, block.end - 1) {
                buffer.resize(usize::try_from(block.end - block.offset).map_err(io::Error::other)?, 0);
                file.read_exact_at(&mut buffer, block.offset)?;
            }
        }
        Ok(found_bytes.min(bytes))
    }

    pub(super) fn remove(&self) {
        if let Err(error) = std::fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "remove old entries of the raft log; the next start does");
        }
    }

    fn blocks_from(&self, index: u64) -> &[Block] {
        let after = self.blocks.partition_point(|block| block.first_index <= index);
        &self.blocks[after.saturating_sub(1)..]
    }

    fn blocks_within(&self, index: u64, bytes: u64) -> impl Iterator<Item = &Block> {
        let blocks = self.blocks_from(index);
        let end = blocks.first().map_or(0, |first| first.offset.saturating_add(bytes));
        blocks.iter().take_while(move |block| block.offset < end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_changed_byte_is_read_as_an_entry() {
        let dir = tempfile::tempdir().unwrap();
        let entries = [5, 6].map(|index| Entry { index, term: 2, data: vec![7; 20].into(), ..Entry::default() });
        let mut writer = SpillWriter::create(dir.path(), 5).unwrap();
        writer.append(&entries).unwrap();
        let file = writer.finish();
        assert_eq!(file.entries(5, 7, u64::MAX).unwrap(), entries);

        let sound = std::fs::read(&file.path).unwrap();
        for at in 0..sound.len() {
            let mut damaged = sound.clone();
            damaged[at] ^= 1;
            std::fs::write(&file.path, damaged).unwrap();
            assert!(file.entries(6, 7, 0).unwrap_err().is_damage(), "byte {at}");
        }
    }
}
