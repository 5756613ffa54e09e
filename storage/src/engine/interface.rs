//! Interface of an engine: reads, cursors, and the guarantees of writes and copies.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::batch::{Batch, Family};
use crate::error::Fault;

/// Ordered bytes at one point in time.
pub trait Reader {
    type Cursor<'a>: Cursor
    where
        Self: 'a;

    /// Returns the value at `key`, if there is one.
    ///
    /// # Errors
    /// Any [`Fault`] means that the data on this member cannot be read or trusted.
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Fault>;

    /// Internal. Does the same for several keys in ascending order, which may cost less.
    ///
    /// # Errors
    /// Same as [`Reader::get`].
    #[doc(hidden)]
    fn get_sorted(&self, family: Family, keys: &[Vec<u8>]) -> Result<Vec<Option<impl AsRef<[u8]>>>, Fault> {
        keys.iter().map(|key| self.get(family, key)).collect()
    }

    /// Returns a cursor over `[lower, upper)`, which stands on the first entry. The range is empty
    /// if `lower >= upper`.
    ///
    /// # Errors
    /// Same as [`Reader::get`].
    fn cursor(&self, family: Family, lower: &[u8], upper: &[u8]) -> Result<Self::Cursor<'_>, Fault>;
}

impl<R: Reader> Reader for Arc<R> {
    type Cursor<'a>
        = R::Cursor<'a>
    where
        R: 'a;

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        R::get(self, family, key)
    }

    fn get_sorted(&self, family: Family, keys: &[Vec<u8>]) -> Result<Vec<Option<impl AsRef<[u8]>>>, Fault> {
        R::get_sorted(self, family, keys)
    }

    fn cursor(&self, family: Family, lower: &[u8], upper: &[u8]) -> Result<Self::Cursor<'_>, Fault> {
        R::cursor(self, family, lower, upper)
    }
}

/// A position in an ordered range. It only moves forward.
pub trait Cursor {
    /// Returns the current entry. `None` after the last one, where the cursor stays.
    fn entry(&self) -> Option<(&[u8], &[u8])>;

    /// Moves to the next entry.
    ///
    /// # Errors
    /// Same as [`Reader::get`]. The cursor must not be used afterwards.
    fn advance(&mut self) -> Result<(), Fault>;

    /// Moves to the first entry `>= key` inside the bounds. `key` must not be before the current
    /// entry.
    ///
    /// # Errors
    /// Same as [`Cursor::advance`].
    fn seek(&mut self, key: &[u8]) -> Result<(), Fault>;

    /// Returns true if a seek is likely to be cheaper than a step, because the last step had to
    /// pass many deleted rows, or because a step may load a large value. The answer differs between
    /// members.
    fn prefers_seek(&self) -> bool {
        false
    }
}

/// An ordered key-value store. See the essay of [`engine`](crate::engine).
pub trait Engine: Send + Sync + 'static {
    type View<'a>: Reader
    where
        Self: 'a;

    /// Returns a view of everything written so far. Later writes do not change it.
    fn view(&self) -> Self::View<'_>;

    /// Returns the current value at `key`, if there is one. Cheaper than a view, for callers that
    /// do not need two values from one point in time.
    ///
    /// # Errors
    /// Same as [`Reader::get`].
    fn latest(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Fault>;

    /// Internal. Does the same, and lends the value to `read`, which spares a copy.
    ///
    /// # Errors
    /// Same as [`Reader::get`].
    #[doc(hidden)]
    fn read_latest<T>(&self, family: Family, key: &[u8], read: impl FnOnce(&[u8]) -> T) -> Result<Option<T>, Fault> {
        Ok(self.latest(family, key)?.map(|value| read(&value)))
    }

    /// Writes the batch atomically. It is visible on return, but not durable. The call is slower
    /// while the engine's compactions are behind.
    ///
    /// # Errors
    /// After any [`Fault`] the caller must stop using the engine, because it cannot know what was
    /// written.
    fn write(&self, batch: &Batch) -> Result<(), Fault>;

    /// Internal. Does the same, and may free the rows of a large batch on the way.
    ///
    /// # Errors
    /// Same as [`Engine::write`].
    #[doc(hidden)]
    fn write_draining(&self, batch: &mut Batch) -> Result<(), Fault> {
        batch.unpack();
        self.write(batch)
    }

    /// Makes all earlier writes durable.
    ///
    /// # Errors
    /// Same as [`Engine::write`].
    fn flush(&self) -> Result<(), Fault>;

    /// Starts to make all earlier writes durable, and returns at once, even while the engine takes
    /// no writes. [`Engine::durable_get`] shows when the writes are durable. A later failure is
    /// returned by the next [`Engine::flush`].
    ///
    /// # Errors
    /// Same as [`Engine::write`].
    fn begin_flush(&self) -> Result<(), Fault>;

    /// Returns the value at `key` that would survive a crash now. Slow; called once per truncation
    /// of the log.
    ///
    /// # Errors
    /// Same as [`Reader::get`].
    fn durable_get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Fault>;

    /// Rewrites the data without what was deleted. Reads and writes continue meanwhile.
    ///
    /// # Errors
    /// Same as [`Engine::write`].
    fn compact(&self) -> Result<(), Fault>;

    /// Returns the number of compactions and flushes that have failed since the engine was opened.
    /// The engine repeats them by itself.
    fn failed_jobs(&self) -> u64 {
        0
    }

    /// Releases the disk space of `[lower, upper)` in every family. The range must be empty, and
    /// whatever is left in it is deleted. A little space may stay in use until the files are
    /// compacted for another reason. Views that are already open keep their data.
    ///
    /// # Errors
    /// Same as [`Engine::write`].
    fn give_back(&self, lower: &[u8], upper: &[u8]) -> Result<(), Fault>;

    /// Interrupts [`Engine::compact`] and [`Engine::give_back`]. They return soon and leave their
    /// work unfinished, which does no harm. For an engine that is flushed and no longer written to.
    fn stop_compacting(&self);

    /// Internal. Says whether large values are kept in files of their own. If not, such files are
    /// emptied in the background. No read sees a difference. Cheap if nothing changes.
    ///
    /// # Errors
    /// Same as [`Engine::write`].
    #[doc(hidden)]
    fn use_blob_files(&self, _is_wanted: bool) -> Result<(), Fault> {
        Ok(())
    }

    /// Internal. Returns the bytes of the files of large values.
    #[doc(hidden)]
    fn blob_bytes(&self) -> u64 {
        0
    }

    /// Internal. Returns whether a flush is writing to the disk now.
    #[doc(hidden)]
    fn is_flushing(&self) -> bool {
        false
    }

    /// Says whose changes the last batch had. It changes only how fast a history arrives.
    fn note_writers(&self, _: Writers) {}

    fn pacing(&self) -> Pacing {
        Pacing::Free
    }

    /// Returns the bytes a second that one tenant may write, while compactions are behind.
    fn tenant_write_rate(&self) -> Option<u64> {
        None
    }

    /// Returns the bytes of all files on disk. 0 for an engine without files.
    fn disk_bytes(&self) -> u64;

    /// Writes a copy of the data at some point in time to the new directory `dir`, on the same file
    /// system. The copy is durable on return. Reads and writes continue meanwhile. Returns the
    /// copy's value at `key`, which tells the caller the point in time.
    ///
    /// # Errors
    /// Any [`Fault`] means that there is no copy. The engine continues to work.
    fn checkpoint(&self, dir: &Path, family: Family, key: &[u8]) -> Result<Option<Bytes>, Fault>;

    /// Checks every checksum of a copy that [`Engine::checkpoint`] wrote, here or on another
    /// member. The default is for an engine without checksums.
    ///
    /// # Errors
    /// Any [`Fault`] means that the copy must not be used.
    fn verify_copy(&self, _dir: &Path) -> Result<(), Fault> {
        Ok(())
    }

    /// Replaces the data by a copy that [`Engine::checkpoint`] wrote, and takes over its directory.
    /// `is_right` first checks that the copy is the expected one. Earlier views keep the old data.
    /// The new data is durable on return. After a crash or an error, the engine has either the old
    /// data or the new.
    ///
    /// # Errors
    /// Same as [`Engine::write`], and the errors of `is_right`.
    fn replace(&self, dir: &Path, is_right: &IsRight<'_>) -> Result<(), Fault>;
}

/// Check of a copy before it replaces the data. It can read the copy's rows.
pub type IsRight<'a> = dyn Fn(&GetRow<'_>) -> Result<(), Fault> + 'a;

/// Function that returns the row of a key, in any family.
pub type GetRow<'a> = dyn Fn(Family, &[u8]) -> Result<Option<Bytes>, Fault> + 'a;

/// Whose changes a batch has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Writers {
    /// A history that arrives.
    pub arrival: bool,
    pub clients: bool,
}

/// How fast a history may arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pacing {
    /// As fast as the engine takes it.
    Free,
    /// With pauses, because clients write too.
    Even,
    /// The engine does not keep up with both.
    Behind,
}
