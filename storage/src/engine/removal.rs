//! Slow release of the disk space of removed files.
//!
//! Some file systems tell the disk at once which blocks are free (`mount -o discard`, the default
//! of many images). The removal of a file of 64 MiB then keeps the disk busy for 50 ms. No sync
//! completes meanwhile, not even that of the raft log, for which every write waits
//! (docs/design/storage.md, "Removed files"). The engine removes such files whenever it has
//! rewritten them, and many in a row after a deletion or a defragmentation.
//!
//! So each of the engine's files gets a second name in the directory [`REMOVED`]. A file that the
//! engine removes keeps that name. It is then truncated piece by piece, until it is small enough to
//! be removed. One thread per engine gives the names and truncates the files, in a round every
//! [`ROUND`]. Rounds are more frequent while there are new files ([`BUSY_ROUND`]), because an
//! engine that rewrites data removes some of the files it has just written. Nothing waits for the
//! space, so the less there is to release, the slower the release ([`Pace`]).
//!
//! What must hold: only a file without any other name is truncated. A copy for another member has
//! names of its own, and readers keep the engine from removing the files that they read. No state
//! has to be stored: after a crash, the number of a file's names still tells whether it may be
//! truncated.
//!
//! Limit: the files that wait are work that can wait, in the disk's [budget](super::room). Files
//! beyond this limit are removed at once. If the disk is short of space, this applies to all files.
//!
//! Left out: files that exist for less than a round, which are small. On a file system that has no
//! second names, or does not count them, the thread ends.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, DirEntry, OpenOptions};
use std::io;
use std::os::unix::fs::{DirEntryExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_tasks::Supervisor;

use super::room::Budget;
use super::worker::Worker;

/// Directory of the second names, inside the engine's directory.
pub(super) const REMOVED: &str = "removed";

/// Size of a piece. A disk as described above is busy with it for a millisecond.
const PIECE_BYTES: u64 = 1 << 20;

/// Upper limit of a piece, which grows when the pauses cannot get shorter.
const PIECE_BYTES_MAX: u64 = 8 << 20;

const PAUSE_MIN_MS: u64 = 5;

/// Time in which everything that waits would be released at the current pace. The pace falls as the
/// amount shrinks, but not below the minimum.
const GIVE_BACK_SECONDS: u64 = 20;
const BYTES_PER_SECOND_MIN: u64 = 32 << 20;

const ROUND: Duration = Duration::from_millis(250);

/// Shortest length of a busy round. A round also takes at least ten times as long as the look at
/// all files.
const BUSY_ROUND: Duration = Duration::from_millis(10);

/// Time after a new file during which rounds are short.
const BUSY: Duration = Duration::from_secs(1);

/// The thread. It ends when this is dropped, even in the middle of a file.
pub(super) struct Remover {
    rounds: Arc<Rounds>,
    worker: Worker,
}

impl Remover {
    /// Starts the thread for the files in `base`, and in those of its directories whose names begin
    /// with `prefix`.
    pub(super) fn start(
        supervisor: &Supervisor,
        base: &Path,
        prefix: &'static str,
        budget: Arc<Budget>,
    ) -> io::Result<Self> {
        let rounds = Arc::new(Rounds::new(base, prefix, budget));
        let of_thread = Arc::clone(&rounds);
        let worker = Worker::start(supervisor, "removal", move |asked| of_thread.run(asked))?;
        Ok(Remover { rounds, worker })
    }

    /// Asks for an immediate round, because the caller is about to create files.
    pub(super) fn ask(&self) {
        self.worker.ask();
    }

    /// Removes all files that wait, because the caller needs their room now.
    pub(super) fn release_all(&self) {
        // The thread reports a round that fails.
        let Ok(found) = self.rounds.round() else { return };
        let _changing = self.rounds.changing.lock();
        for path in found.dead {
            let _ = fs::remove_file(path);
        }
    }
}

/// Speed of the release: a piece, then a pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Pace {
    piece_bytes: u64,
    pause: Duration,
}

impl Pace {
    /// Returns the pace for this many waiting bytes.
    fn of(waiting_bytes: u64) -> Self {
        let bytes_per_second = (waiting_bytes / GIVE_BACK_SECONDS).max(BYTES_PER_SECOND_MIN);
        let in_shortest_pause = bytes_per_second * PAUSE_MIN_MS / 1000;
        let piece_bytes = in_shortest_pause.clamp(PIECE_BYTES, PIECE_BYTES_MAX);
        let pause =
            Duration::from_micros(piece_bytes * 1_000_000 / bytes_per_second).max(Duration::from_millis(PAUSE_MIN_MS));
        Pace { piece_bytes, pause }
    }
}

/// The work of the thread, round by round.
struct Rounds {
    base: PathBuf,
    prefix: &'static str,
    budget: Arc<Budget>,
    /// Locked while a thread changes the directory [`REMOVED`].
    changing: Mutex<()>,
}

/// Result of a round.
#[derive(Debug, PartialEq, Eq)]
struct Found {
    /// True if there were files without a second name.
    has_new: bool,
    /// Files without any other name, the oldest first. `pace` is the speed of their release.
    dead: Vec<PathBuf>,
    pace: Pace,
}

impl Default for Found {
    fn default() -> Self {
        Found { has_new: false, dead: Vec::new(), pace: Pace::of(0) }
    }
}

/// A file as listed in its directory.
struct Listed {
    inode: u64,
    path: PathBuf,
}

impl Rounds {
    fn new(base: &Path, prefix: &'static str, budget: Arc<Budget>) -> Self {
        Rounds { base: base.to_path_buf(), prefix, budget, changing: Mutex::new(()) }
    }

    fn run(&self, asked: &Receiver<()>) {
        let busy_until = Cell::new(Instant::now());
        // Returns false when the thread has to end.
        let wait = |pause| {
            let waited = asked.recv_timeout(pause);
            if waited.is_ok() {
                busy_until.set(Instant::now() + BUSY);
            }
            waited != Err(RecvTimeoutError::Disconnected)
        };
        let mut failed = false;
        loop {
            let looked_from = Instant::now();
            let Found { has_new, dead, pace } = match self.round() {
                Ok(found) => found,
                Err(error) if matches!(error.kind(), io::ErrorKind::Unsupported | io::ErrorKind::PermissionDenied) => {
                    return tracing::info!(%error, "removed files are given back at once, not piece by piece");
                }
                Err(error) => {
                    if !failed {
                        tracing::warn!(%error, "give the space of removed files back");
                    }
                    failed = true;
                    Found::default()
                }
            };
            let from = Instant::now();
            if has_new {
                busy_until.set(from + BUSY);
            }
            let busy_length = BUSY_ROUND.max(10 * (from - looked_from));
            let length = || if busy_until.get() > from { busy_length } else { ROUND };
            if dead.is_empty() && !wait(length()) {
                return;
            }
            let mut files = dead.iter();
            let mut next = files.next();
            while from.elapsed() < length() {
                let Some(file) = next else { break };
                // A file that cannot be truncated is found again in the next round.
                let changing = self.changing.lock();
                if cut(file, pace.piece_bytes).unwrap_or(true) {
                    next = files.next();
                }
                drop(changing);
                if !wait(pace.pause) {
                    return;
                }
            }
        }
    }

    /// Gives second names to new files, and finds the files to be released.
    fn round(&self) -> io::Result<Found> {
        let _changing = self.changing.lock();
        let removed = self.base.join(REMOVED);
        let live = self.files()?;
        let live_inodes = live.values().map(|file| file.inode).collect::<BTreeSet<_>>();
        let mut named = BTreeSet::new();
        let mut dead = Vec::new();
        let mut pinned_bytes = 0;
        match fs::read_dir(&removed) {
            Ok(entries) => {
                for entry in entries {
                    let entry = entry?;
                    if live_inodes.contains(&entry.ino()) {
                        named.insert(entry.ino());
                    } else if live.contains_key(&entry.file_name()) {
                        // After a crash the engine may reuse the number of a file that it had not
                        // recorded.
                        fs::remove_file(entry.path())?;
                    } else {
                        let metadata = entry.metadata()?;
                        if metadata.nlink() == 1 {
                            dead.push((metadata.mtime(), metadata.len(), entry.path()));
                        } else {
                            pinned_bytes += metadata.len();
                        }
                    }
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => fs::create_dir_all(&removed)?,
            Err(error) => return Err(error),
        }
        self.budget.pinned_bytes.store(pinned_bytes, Ordering::Relaxed);
        let mut has_new = false;
        for (name, file) in live.iter().filter(|(_, file)| !named.contains(&file.inode)) {
            name_again(&file.path, &removed.join(name))?;
            has_new = true;
        }
        dead.sort();
        let mut waiting = dead.iter().map(|(_, bytes, _)| bytes).sum::<u64>();
        if dead.is_empty() {
            return Ok(Found { has_new, ..Found::default() });
        }
        let mut room = self.budget.room(0);
        let mut paths = Vec::new();
        for (_, bytes, path) in dead {
            if room.may_hold(waiting + pinned_bytes) {
                paths.push(path);
            } else {
                fs::remove_file(&path)?;
                waiting -= bytes;
                room.free_bytes += bytes;
            }
        }
        Ok(Found { has_new, dead: paths, pace: Pace::of(waiting) })
    }

    /// Returns the engine's files by their second names.
    fn files(&self) -> io::Result<BTreeMap<OsString, Listed>> {
        let mut files = BTreeMap::new();
        let mut add = |prefix: OsString, entry: &DirEntry| {
            let mut name = prefix;
            name.push(entry.file_name());
            files.insert(name, Listed { inode: entry.ino(), path: entry.path() });
        };
        for entry in fs::read_dir(&self.base)? {
            let entry = entry?;
            if is_data_file(&entry) {
                add(OsString::new(), &entry);
            } else if entry.file_name().to_string_lossy().starts_with(self.prefix) && entry.file_type()?.is_dir() {
                let mut prefix = entry.file_name();
                prefix.push("-");
                let inners = match fs::read_dir(entry.path()) {
                    // The whole directory was removed meanwhile.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    inners => inners?,
                };
                for inner in inners {
                    let inner = inner?;
                    if is_data_file(&inner) {
                        add(prefix.clone(), &inner);
                    }
                }
            }
        }
        Ok(files)
    }
}

/// Returns true for the large files, which the engine writes only once.
fn is_data_file(entry: &DirEntry) -> bool {
    Path::new(&entry.file_name()).extension().is_some_and(|extension| extension == "sst" || extension == "blob")
}

/// Gives a file a second name, if it still exists and the name is free.
fn name_again(path: &Path, name: &Path) -> io::Result<()> {
    match fs::hard_link(path, name) {
        Ok(()) => {}
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists) => return Ok(()),
        Err(error) => return Err(error),
    }
    // The number of names later shows that nothing else uses the file. A file system that does not
    // count names cannot be used for this.
    let names = fs::metadata(path).map(|metadata| metadata.nlink());
    if names.is_ok_and(|names| names < 2) {
        fs::remove_file(name)?;
        return Err(io::Error::new(io::ErrorKind::Unsupported, "the file system does not count names of files"));
    }
    Ok(())
}

/// Truncates the file by one piece, or removes what is left. Returns true if the file is gone.
fn cut(path: &Path, piece_bytes: u64) -> io::Result<bool> {
    let bytes = fs::metadata(path)?.len();
    if bytes <= piece_bytes {
        fs::remove_file(path)?;
        return Ok(true);
    }
    OpenOptions::new().write(true).open(path)?.set_len(bytes - piece_bytes)?;
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file that something else still uses must stay whole. Only a file that has lost every other
    /// name is truncated, also after a restart in the middle.
    #[test]
    fn only_what_nobody_else_has_is_cut() {
        let dir = tempfile::tempdir().unwrap();
        let base = dir.path();
        fs::create_dir(base.join("db-1")).unwrap();
        let tables = ["1.sst", "2.sst", "db-1/1.sst"].map(|name| base.join(name));
        let bytes = vec![7; 3 << 20];
        for table in &tables {
            fs::write(table, &bytes).unwrap();
        }
        fs::write(base.join("LOG"), "small").unwrap();
        let removed = base.join(REMOVED);
        let sizes = || {
            let entries = fs::read_dir(&removed).unwrap().map(Result::unwrap);
            entries.map(|entry| (entry.file_name(), entry.metadata().unwrap().len())).collect::<BTreeMap<_, _>>()
        };
        let rounds = || Rounds::new(base, "db-", Arc::new(Budget::new(base)));
        let found = |has_new, dead: &[&str], bytes| Found {
            has_new,
            dead: dead.iter().map(|name| removed.join(name)).collect(),
            pace: Pace::of(bytes),
        };
        let first = rounds();
        assert_eq!(first.round().unwrap(), found(true, &[], 0));
        assert_eq!(sizes().into_keys().collect::<Vec<_>>(), ["1.sst", "2.sst", "db-1-1.sst"]);

        // A copy for another member.
        let copy = base.join("copy");
        fs::hard_link(&tables[1], &copy).unwrap();
        fs::remove_file(&tables[0]).unwrap();
        fs::remove_file(&tables[1]).unwrap();
        assert_eq!(first.round().unwrap(), found(false, &["1.sst"], 3 << 20));
        assert_eq!(first.budget.pinned_bytes.load(Ordering::Relaxed), 3 << 20);
        assert!(!cut(&removed.join("1.sst"), PIECE_BYTES).unwrap());
        assert_eq!(sizes()[&OsString::from("1.sst")], 2 << 20);

        let rounds = rounds();
        assert_eq!(rounds.round().unwrap(), found(false, &["1.sst"], 2 << 20), "it goes on where it was");
        // The engine reuses the number.
        fs::write(&tables[0], &bytes).unwrap();
        assert_eq!(rounds.round().unwrap(), found(true, &[], 0));
        rounds.round().unwrap();
        for whole in [&tables[0], &tables[2], &copy] {
            assert_eq!(fs::read(whole).unwrap(), bytes, "{}", whole.display());
        }
        assert_eq!(sizes().into_values().collect::<Vec<_>>(), [3 << 20; 3]);
        fs::remove_file(copy).unwrap();
        assert_eq!(rounds.round().unwrap(), found(false, &["2.sst"], 3 << 20));
    }

    /// If the disk is short of space, the space is needed at once.
    #[test]
    fn nothing_waits_on_a_disk_that_is_short() {
        let dir = tempfile::tempdir().unwrap();
        let budget = Arc::new(Budget::new(dir.path()));
        let rounds = Rounds::new(dir.path(), "db-", Arc::clone(&budget));
        let removed = dir.path().join(REMOVED);
        fs::create_dir(&removed).unwrap();
        fs::write(removed.join("1.sst"), "was removed").unwrap();
        assert_eq!(rounds.round().unwrap().dead, [removed.join("1.sst")]);
        budget.reserve_bytes.store(u64::MAX, Ordering::Relaxed);
        assert!(rounds.round().unwrap().dead.is_empty());
        assert_eq!(fs::read_dir(&removed).unwrap().count(), 0);
    }

    /// Small amounts are released slowly, so that they disturb nothing. Large amounts must not
    /// accumulate while the engine rewrites data continuously.
    #[test]
    fn the_more_waits_the_faster_it_goes() {
        let (mut before, mib) = (0, 1 << 20);
        for (waiting_mib, at_least_mib, at_most_mib) in
            [(0, 30, 32), (600, 30, 32), (2_000, 95, 105), (10_000, 490, 510), (1_000_000, 1_590, 1_610)]
        {
            let Pace { piece_bytes, pause } = Pace::of(waiting_mib * mib);
            let bytes_per_second = piece_bytes * 1_000_000 / pause.as_micros() as u64;
            assert!(pause >= Duration::from_millis(PAUSE_MIN_MS) && piece_bytes <= PIECE_BYTES_MAX, "{waiting_mib}");
            assert!(
                (at_least_mib * mib..=at_most_mib * mib).contains(&bytes_per_second) && bytes_per_second >= before,
                "{waiting_mib}: {bytes_per_second}"
            );
            before = bytes_per_second;
        }
    }

    /// Space must be released without a request, and closing the engine must not wait for that.
    #[test]
    fn removed_files_go() {
        let dir = tempfile::tempdir().unwrap();
        let remover =
            Remover::start(&Supervisor::default(), dir.path(), "db-", Arc::new(Budget::new(dir.path()))).unwrap();
        for name in ["1.sst", "2.blob"] {
            let file = dir.path().join(name);
            fs::write(&file, vec![7; 5 << 20]).unwrap();
            let second = dir.path().join(REMOVED).join(name);
            while !second.exists() {
                std::thread::yield_now();
            }
            fs::remove_file(&file).unwrap();
            while second.exists() {
                std::thread::yield_now();
            }
        }
        drop(remover);
    }
}
