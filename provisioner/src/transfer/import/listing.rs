//! The keys of a kine as a history. A kine lists them by name, and a cell takes them by revision.
//! So they wait in a file without a name, and memory holds 24 bytes for each.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use tenure_etcd_client::kine_ttl_seconds;
use tenure_storage::{PastChange, Piece, Revision};
use tokio::sync::mpsc::Sender;

use crate::import::SpoolError;
use crate::selection::lease_of;
use crate::transfer::error::TransferError;
use crate::transfer::history::HistorySource;

pub(super) struct KeyListing {
    dir: PathBuf,
    file: File,
    pub(super) bytes: u64,
    /// The revision of each key, and its place and length in the file.
    places: Vec<(i64, u64, usize)>,
}

fn failed(dir: &Path) -> impl Fn(io::Error) -> SpoolError {
    |error| SpoolError::Io { dir: dir.to_path_buf(), error }
}

impl KeyListing {
    pub(super) fn create(dir: &Path) -> Result<Self, SpoolError> {
        let file = tempfile::tempfile_in(dir).map_err(failed(dir))?;
        Ok(KeyListing { dir: dir.to_path_buf(), file, bytes: 0, places: Vec::new() })
    }

    pub(super) fn add(&mut self, change: &PastChange) -> Result<(), SpoolError> {
        self.file.write_all_at(&change.stored, self.bytes).map_err(failed(&self.dir))?;
        self.places.push((change.at.main, self.bytes, change.stored.len()));
        self.bytes += change.stored.len() as u64;
        Ok(())
    }
}

impl HistorySource for KeyListing {
    async fn send(&mut self, after: Revision, pieces: Sender<Piece>) -> Result<(), TransferError> {
        self.places.sort_unstable();
        let mut piece = Piece { after, ..Piece::default() };
        let mut rest = self.places[self.places.partition_point(|(revision, ..)| *revision <= after.main)..].iter();
        while let Some(&(main, place, length)) = rest.next() {
            let mut stored = vec![0; length];
            self.file.read_exact_at(&mut stored, place).map_err(failed(&self.dir))?;
            let change = PastChange { at: Revision { main, sub: 0 }, is_tombstone: false, stored: stored.into() };
            let lease = lease_of(&change).and_then(|id| Some((id, kine_ttl_seconds(id.0)?)));
            piece.leases.extend(lease.filter(|lease| !piece.leases.contains(lease)));
            piece.changes.push(change);
            if piece.is_full() || rest.len() == 0 {
                let next = Piece { after: piece.last(), ..Piece::default() };
                let _ = pieces.send(std::mem::replace(&mut piece, next)).await;
            }
        }
        Ok(())
    }
}
