//! Changes that have arrived from an etcd and are not in the cell yet.
//!
//! They wait on disk, because there is no bound on them: while the base copy is made, an etcd may
//! write more than memory holds.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_storage::{Piece, Revision};

use super::spool::SpoolError;

/// Once the file is empty and longer than this, its space is released.
const FILE_BYTES_KEPT: u64 = 64 << 20;

/// A queue of changes in a file without a name. Clones share it.
#[derive(Clone)]
pub struct ChangeQueue(Arc<Mutex<Queue>>);

struct Queue {
    file: File,
    /// Where the next entry goes.
    end: u64,
    /// Length of each entry that was not taken yet. The last one ends at `end`.
    lengths: VecDeque<usize>,
    /// Sum of `lengths`.
    bytes: u64,
}

impl ChangeQueue {
    /// Makes an empty one, with its file in `dir`.
    ///
    /// # Errors
    /// [`SpoolError::Io`].
    pub fn create(dir: &Path) -> Result<ChangeQueue, SpoolError> {
        let file = tempfile::tempfile_in(dir).map_err(|error| SpoolError::Io { dir: dir.to_path_buf(), error })?;
        let queue = Queue { file, end: 0, lengths: VecDeque::new(), bytes: 0 };
        Ok(ChangeQueue(Arc::new(Mutex::new(queue))))
    }

    /// Adds changes, which come after all those before them. The piece may have any size.
    pub(super) fn add(&self, piece: &Piece) -> io::Result<()> {
        let encoded = piece.encode();

        let mut queue = self.0.lock();
        queue.file.write_all_at(&encoded, queue.end)?;
        queue.end += encoded.len() as u64;
        queue.bytes += encoded.len() as u64;
        queue.lengths.push_back(encoded.len());
        Ok(())
    }

    /// Takes changes of about so many bytes, or `None` if there are none.
    ///
    /// # Errors
    /// Errors of the operating system, and a damaged file.
    pub fn take(&self, bytes_max: u64) -> io::Result<Option<Piece>> {
        let mut queue = self.0.lock();
        let mut taken: Option<Piece> = None;
        let mut taken_bytes = 0;

        while taken_bytes < bytes_max
            && let Some(length) = queue.lengths.pop_front()
        {
            let mut encoded = vec![0; length];
            queue.file.read_exact_at(&mut encoded, queue.end - queue.bytes)?;
            queue.bytes -= length as u64;
            taken_bytes += length as u64;

            let piece = Piece::decode(&Bytes::from(encoded)).map_err(io::Error::other)?;
            match &mut taken {
                None => taken = Some(piece),
                Some(taken) => {
                    taken.leases.extend(piece.leases);
                    taken.changes.extend(piece.changes);
                }
            }
        }

        if queue.bytes == 0 && queue.end > 0 {
            if queue.end > FILE_BYTES_KEPT {
                queue.file.set_len(0)?;
            }
            queue.end = 0;
        }
        Ok(taken)
    }

    /// Returns how many bytes wait.
    pub fn bytes(&self) -> u64 {
        self.0.lock().bytes
    }
}

/// Returns the changes after a position in pieces that a cell takes. All leases are in the first of
/// them.
pub fn pieces_of(all: &Piece, after: Revision) -> impl Iterator<Item = Piece> {
    let mut leases = all.leases.iter().copied();
    let first_wanted = all.changes.partition_point(|change| change.at <= after);
    let mut changes = all.changes[first_wanted..].iter().cloned();
    let mut after = after;

    std::iter::from_fn(move || {
        let mut piece = Piece { after, ..Piece::default() };
        while !piece.is_full()
            && let Some(lease) = leases.next()
        {
            piece.leases.push(lease);
        }
        while !piece.is_full()
            && let Some(change) = changes.next()
        {
            piece.changes.push(change);
        }

        after = piece.last();
        let is_empty = piece.leases.is_empty() && piece.changes.is_empty();
        if is_empty { None } else { Some(piece) }
    })
}

#[cfg(test)]
mod tests {
    use tenure_storage::{LeaseId, PastChange};

    use super::*;

    fn changes(revisions: std::ops::Range<i64>) -> Piece {
        let change =
            |main| PastChange { at: Revision { main, sub: 0 }, is_tombstone: true, stored: Bytes::from_static(b"key") };
        Piece { changes: revisions.map(change).collect(), ..Piece::default() }
    }

    #[test]
    fn changes_come_out_in_order_and_once() {
        let dir = tempfile::tempdir().unwrap();
        let queue = ChangeQueue::create(dir.path()).unwrap();
        assert_eq!(queue.take(1).unwrap(), None);
        for round in 0..3 {
            for start in [2, 5, 9] {
                queue.add(&changes(start..start + 3)).unwrap();
            }
            assert_eq!(queue.take(1).unwrap(), Some(changes(2..5)), "round {round}");
            let rest = Piece { changes: [changes(5..8).changes, changes(9..12).changes].concat(), ..Piece::default() };
            assert_eq!(queue.take(u64::MAX).unwrap(), Some(rest), "round {round}");
            assert_eq!(queue.take(u64::MAX).unwrap(), None, "round {round}");
        }
    }

    #[test]
    fn pieces_continue_one_another_after_what_has_arrived() {
        let all = Piece { leases: (1..=300).map(|id| (LeaseId(id), 60)).collect(), ..changes(2..1000) };
        let start = Revision { main: 500, sub: 0 };
        let (mut after, mut leases, mut arrived) = (start, Vec::new(), Vec::new());
        for piece in pieces_of(&all, start) {
            assert_eq!(piece.after, after);
            assert!(arrived.is_empty() || piece.leases.is_empty(), "leases come first");
            after = piece.last();
            leases.extend(piece.leases);
            arrived.extend(piece.changes);
        }
        assert_eq!((leases, arrived), (all.leases, changes(501..1000).changes));
    }
}
