//! New files of the log, filled with zeros in advance, so that a sync writes the data and nothing
//! else.
//!
//! Space that a file system has reserved for a file counts as unwritten until something is written
//! there. Recording that it is written, and where the file ends, takes writes of their own, and a
//! sync waits for them after the write of the data: two of a block each on ext4, and a commit of
//! the journal if there is one. A file that was written before needs none of that. raft-engine
//! reuses emptied files, so a log that has used all its files once is fast. This module makes it
//! fast from the first entry on (docs/design/replication.md, "The raft log").
//!
//! Life of a file: a thread of this module fills the file [`SPARE`] beside the log, syncs it and
//! sleeps. When raft-engine needs a file for entries and has no emptied one, it gets the spare,
//! renamed, and the thread fills the next. A log without any file waits for its first.
//!
//! The spare also stands in for an emptied file that a purge has removed, and for one that is short
//! because it was ended early.
//!
//! What must hold: a file with the name [`SPARE`] is filled and synced, since it is filled under
//! another name. The content of a spare has no meaning for raft-engine, which writes a header first
//! and takes zeros for the end, as after a crash.
//!
//! Limit: one spare. If there is none when a file is needed, because the disk is full or the thread
//! was too slow, the file is made as raft-engine makes it. Left out: the rest of a file that is
//! continued after a restart, because raft-engine has cut it off at its end.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::thread::JoinHandle;

use parking_lot::Mutex;
use raft_engine::env::{FileSystem, Permission};

use super::guarded_file::{FileCursor, GuardedFile, Syncs, Uncut};

/// Name of the filled file in the log's directory. raft-engine ignores names that are not its own.
const SPARE: &str = "spare";
const SPARE_NEW: &str = "spare.new";

/// Extension of files with entries.
const OF_ENTRIES: &str = "raftlog";

/// Bytes filled between two syncs. A sync of the log waits for no more than this.
const PIECE_BYTES: u64 = 1 << 20;

/// Bytes of one write. The system's cache keeps the bytes of one write together, up to megabytes,
/// and each small write to them later pays for all of them (docs/design/replication.md, "The raft
/// log").
const BLOCK_BYTES: usize = 4 << 10;

/// Free bytes below which no file is begun without need. Its header and its name take a few blocks.
const ROOM_BYTES_MIN: u64 = 256 << 10;

/// raft-engine's file system. See the module's essay.
pub(super) struct FilledFiles {
    pub(super) syncs: Syncs,
    pub(super) uncut: Uncut,
    spare: PathBuf,
    file_bytes: u64,
    /// Held while a spare is filled.
    filler: Arc<Mutex<Filler>>,
    /// Requests the next spare. Dropped to end the thread.
    wanted: Option<SyncSender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl FilledFiles {
    /// Opens the file system for the log in `dir`, which is created if it is missing, and whose
    /// files have `file_bytes`.
    ///
    /// # Errors
    /// The directory cannot be created or read, or the thread cannot be started.
    pub(super) fn open(dir: &Path, file_bytes: u64) -> io::Result<Self> {
        tenure_durable::create_directories(dir, tenure_durable::USUAL_DIRECTORY)?;
        let filler = Filler { spare: dir.join(SPARE), new: dir.join(SPARE_NEW), file_bytes };
        if fs::metadata(&filler.spare).is_ok_and(|spare| spare.len() != file_bytes) {
            // Files had another size in an earlier life.
            fs::remove_file(&filler.spare)?;
        }
        if !has_entries(dir)? {
            filler.fill_and_say(&|| false);
        }
        let spare = filler.spare.clone();
        let (wanted, asked) = sync_channel(1);
        let filler = Arc::new(Mutex::new(filler));
        let of_thread = Arc::clone(&filler);
        let thread = tenure_tasks::spawn_thread("log-spare", move || Filler::run(&of_thread, &asked))?;
        let files = FilledFiles {
            syncs: Syncs::default(),
            uncut: Uncut::default(),
            spare,
            file_bytes,
            filler,
            wanted: Some(wanted),
            thread: Some(thread),
        };
        files.want();
        Ok(files)
    }

    /// Fills a spare on this thread, if there is none. Returns whether there is one now.
    pub(super) fn prepare_spare(&self) -> bool {
        self.filler.lock().fill_and_say(&|| false);
        self.spare.exists()
    }

    /// Returns whether the disk has room to begin a file that is not filled.
    pub(super) fn has_room(&self) -> bool {
        has_room_beside(&self.spare, ROOM_BYTES_MIN)
    }

    /// Has the next spare filled, if there is none. Never waits: a pending request is enough.
    fn want(&self) {
        if let Some(wanted) = &self.wanted {
            let _ = wanted.try_send(());
        }
    }
}

impl Drop for FilledFiles {
    fn drop(&mut self) {
        drop(self.wanted.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Returns whether the disk of this file has so many bytes free. One that does not say has them.
fn has_room_beside(file: &Path, bytes: u64) -> bool {
    let Some(Ok(disk)) = file.parent().map(rustix::fs::statvfs) else { return true };
    disk.f_bavail.saturating_mul(disk.f_frsize) >= bytes
}

fn has_entries(dir: &Path) -> io::Result<bool> {
    for file in fs::read_dir(dir)? {
        if is_of_entries(&file?.path()) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_of_entries(path: &Path) -> bool {
    path.extension().is_some_and(|kind| kind == OF_ENTRIES)
}

struct Filler {
    spare: PathBuf,
    new: PathBuf,
    file_bytes: u64,
}

impl Filler {
    fn run(filler: &Mutex<Filler>, asked: &Receiver<()>) {
        while asked.recv().is_ok() {
            filler.lock().fill_and_say(&|| asked.try_recv() == Err(TryRecvError::Disconnected));
        }
    }

    /// Fills a spare if there is none. Without one the log works as well, only slower.
    fn fill_and_say(&self, is_stopped: &dyn Fn() -> bool) {
        if let Err(error) = self.fill(is_stopped) {
            tracing::warn!(%error, "fill the next file of the raft log");
            let _ = fs::remove_file(&self.new);
        }
    }

    fn fill(&self, is_stopped: &dyn Fn() -> bool) -> io::Result<()> {
        // Filled files only make syncs faster.
        if tenure_durable::is_throwaway(&self.spare) || self.spare.try_exists()? {
            return Ok(());
        }
        // Writes that cannot wait need the last bytes of the disk more.
        if !has_room_beside(&self.spare, self.file_bytes + ROOM_BYTES_MIN) {
            return Err(io::ErrorKind::StorageFull.into());
        }

        let zeros = vec![0; usize::try_from(PIECE_BYTES).expect("a piece is small")];
        let mut file = File::create(&self.new)?;
        let mut left = self.file_bytes;
        while left > 0 {
            if is_stopped() {
                drop(file);
                return fs::remove_file(&self.new);
            }
            let piece = left.min(PIECE_BYTES);
            for block in zeros[..usize::try_from(piece).expect("no longer than a piece")].chunks(BLOCK_BYTES) {
                file.write_all(block)?;
            }
            file.sync_data()?;
            left -= piece;
        }
        fs::rename(&self.new, &self.spare)
    }
}

impl FileSystem for FilledFiles {
    type Handle = GuardedFile;
    type Reader = FileCursor;
    type Writer = FileCursor;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<Self::Handle> {
        let path = path.as_ref();
        self.syncs.check()?;
        if is_of_entries(path) {
            // Without a spare the file is created empty.
            let _ = fs::rename(&self.spare, path);
            self.want();
        }
        let file = File::options().read(true).write(true).create(true).truncate(false).mode(0o644).open(path)?;
        // raft-engine syncs the directory for later files, but not for its first.
        tenure_durable::sync_name(path)?;
        Ok(GuardedFile::new(file, path, self.syncs.clone()))
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<Self::Handle> {
        let file = File::options().read(true).write(permission == Permission::ReadWrite).open(&path)?;
        let file = GuardedFile::new(file, path.as_ref(), self.syncs.clone());
        let is_newest = permission == Permission::ReadWrite && is_of_entries(path.as_ref());
        Ok(if is_newest { file.copied_before_cut(Arc::clone(&self.uncut)) } else { file })
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        self.syncs.check()?;
        fs::remove_file(path)
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        self.syncs.check()?;
        fs::rename(from, to)
    }

    fn reuse<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        let (from, to) = (from.as_ref(), to.as_ref());
        // raft-engine also renames its emptied files when it closes, and needs no new one then.
        let is_needed = is_of_entries(to);

        let is_short = fs::metadata(from).is_ok_and(|file| file.len() < self.file_bytes);
        if is_needed && is_short && self.spare.exists() {
            // If the file stays, it serves as well, only slower.
            let _ = self.delete(from);
        }

        match self.rename(from, to) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Err(_) if is_needed => self.create(to).map(drop),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn new_reader(&self, handle: Arc<Self::Handle>) -> io::Result<Self::Reader> {
        Ok(FileCursor::new(handle))
    }

    fn new_writer(&self, handle: Arc<Self::Handle>) -> io::Result<Self::Writer> {
        Ok(FileCursor::new(handle))
    }
}

#[cfg(test)]
mod tests {
    use raft_engine::env::Handle as _;

    use super::*;

    const FILE_BYTES: u64 = 3 * PIECE_BYTES + 7;

    fn bytes_of(path: &Path) -> Option<u64> {
        fs::metadata(path).ok().map(|file| file.len())
    }

    /// Waits for the thread, which has nothing else to do.
    fn wait_for_spare(files: &FilledFiles) {
        while bytes_of(&files.spare).is_none() {
            std::thread::yield_now();
        }
    }

    // The log's first file is filled, and so is each later one for which the thread had the time.
    // Files that are not for entries are not.
    #[test]
    fn files_for_entries_are_filled() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let files = FilledFiles::open(&log, FILE_BYTES).unwrap();
        for number in 0..3 {
            let path = log.join(format!("{number}.{OF_ENTRIES}"));
            let handle = files.create(&path).unwrap();
            assert_eq!(handle.file_size().unwrap() as u64, FILE_BYTES);
            assert!(fs::read(&path).unwrap().iter().all(|byte| *byte == 0));
            wait_for_spare(&files);
        }
        assert_eq!(files.create(log.join("0.rewrite")).unwrap().file_size().unwrap(), 0);
        assert_eq!(bytes_of(&files.spare), Some(FILE_BYTES), "that was not for it");
    }

    // The remains of an earlier life are used only if they are right: neither half a file nor one
    // of another size.
    #[test]
    fn what_an_earlier_life_left_is_used_or_removed() {
        let dir = tempfile::tempdir().unwrap();
        let first = dir.path().join(format!("1.{OF_ENTRIES}"));
        drop(FilledFiles::open(dir.path(), FILE_BYTES).unwrap().create(&first).unwrap());
        for left in [FILE_BYTES, 1, 2 * FILE_BYTES] {
            fs::write(dir.path().join(SPARE), vec![1; usize::try_from(left).unwrap()]).unwrap();
            fs::write(dir.path().join(SPARE_NEW), [1]).unwrap();
            let files = FilledFiles::open(dir.path(), FILE_BYTES).unwrap();
            wait_for_spare(&files);
            let used = fs::read(&files.spare).unwrap();
            assert_eq!(used.len() as u64, FILE_BYTES);
            assert_eq!(used[0] == 1, left == FILE_BYTES, "found with {left} bytes");
            fs::remove_file(&files.spare).unwrap();
        }
    }

    // A file can be created whatever becomes of the spare, and while the log stops.
    #[test]
    fn without_a_spare_files_are_made_as_ever() {
        let dir = tempfile::tempdir().unwrap();
        // Nothing can be written under this name.
        fs::create_dir(dir.path().join(SPARE_NEW)).unwrap();
        let files = FilledFiles::open(dir.path(), FILE_BYTES).unwrap();
        let path = dir.path().join(format!("1.{OF_ENTRIES}"));
        assert_eq!(files.create(&path).unwrap().file_size().unwrap(), 0);
        drop(files);
        assert_eq!(bytes_of(&dir.path().join(SPARE)), None);

        fs::remove_dir(dir.path().join(SPARE_NEW)).unwrap();
        let filler = Filler { spare: dir.path().join(SPARE), new: dir.path().join(SPARE_NEW), file_bytes: FILE_BYTES };
        filler.fill(&|| true).unwrap();
        assert_eq!((bytes_of(&filler.spare), bytes_of(&filler.new)), (None, None), "ended in the middle");
    }
}
