//! The data directory: its layout, its lock and its identity.
//!
//! | path | content |
//! |---|---|
//! | `LOCK` | empty; the process that serves the directory holds an exclusive `flock` on it |
//! | `MEMBERS` | the cell's members when this one began, and how it began; written first, once |
//! | `IDENTITY` | the ids of this member and cell, which never change; written after `MEMBERS` |
//! | `DIFFERS` | why the data must not be served: it differs from that of the other members |
//! | `DAMAGED` | the same for data that has failed a checksum; see `recheck.rs` |
//! | `DAMAGED.kind` | the kind of that damage in one word, and then its cause again |
//! | `AHEAD` | since when this program has known a newer cluster version than the cell has |
//! | `DEATHS` | the commands of the log that have ended this member, in raft-server's format |
//! | `VERIFIED` | when the last whole check of the data began, in seconds since 1970 |
//! | `PURGED` | the same for the last whole purge of deleted values |
//! | `REVISIONS` | past revisions of the tenants, for `background/auto_compaction/saved.rs` |
//! | `log/` | the raft log, in raft-server's format; with `--wal-dir` a link to it |
//! | `state/` | the replicated state of all tenants, in storage's format |
//! | `kept/` | tenants with writes that the cell has skipped, as snapshot files of etcd |
//! | `snapshot/` | snapshots on their way to or from other members; emptied at start |
//!
//! A crash releases the lock. `IDENTITY` is text, so that an operator can read it, in exactly this
//! form:
//!
//! ```text
//! tenure-data 3
//! member 8e9e05c52164694d
//! cluster cdf818194e3a8c32
//! token etcd-cluster
//! check 5f3a9c01
//! ```
//!
//! - The number in the first line is the version of the whole directory's layout, including its log
//!   and its state. A program that does not know the version refuses to start. An older version is
//!   read, and becomes the newest when the directory is opened, because older programs would
//!   misread what is written from then on.
//! - `token` is the `--initial-cluster-token` of the first start. It is missing if the directory
//!   was made in version 1.
//! - `check` is the CRC-32 of everything before its line, as eight hexadecimal digits.
//!
//! The file is written under another name, synced and renamed, so it is there either whole or not
//! at all.
//!
//! | version | new in it |
//! |---|---|
//! | 1 | |
//! | 2 | the token |
//! | 3 | tenants' phases, limits, revoked certificates and CAs; the cell's limits; `log/synced` |
//!
//! `MEMBERS` is what a member knows of its cell until its state says more. After a crash that
//! knowledge may be in the log alone, and the flags describe how to begin, not how to go on.
//! Directories that earlier releases made do not have the file. It is text too:
//!
//! ```text
//! tenure-members 1
//! begun new
//! member 8e9e05c52164694d http://10.0.0.1:2380,http://10.0.1.1:2380
//! member ac7c97ef0ec193b0 http://10.0.0.2:2380
//! check 5f3a9c01
//! ```
//!
//! A directory without `IDENTITY` must be empty, except for `LOCK`, `MEMBERS`, hidden files, an
//! empty log, sockets, and files that this process has open.
//! So a mistyped `--data-dir` is not filled with files, and a directory of etcd's is not
//! taken for one of Tenure's.

mod recheck;
pub mod verify;

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{FlockOperation, flock};
use tenure_durable::{PRIVATE_DIRECTORY, USUAL_DIRECTORY, create_directories, sync_name};
use tenure_storage::FaultCause;

use crate::ids::CLUSTER_TOKEN_DEFAULT;

const LOCK: &str = "LOCK";
const DIFFERS: &str = "DIFFERS";
const DAMAGED: &str = "DAMAGED";
const VERIFIED: &str = "VERIFIED";
const PURGED: &str = "PURGED";
const LOG: &str = "log";
const STATE: &str = "state";
const IDENTITY: &str = "IDENTITY";
const MEMBERS: &str = "MEMBERS";

/// The beginning of the error of a directory with `DAMAGED` or `DIFFERS`.
const REFUSE: &str = "refuse to start because of";

/// Half-written files that a crash of version 0.2.0 may have left.
const DRAFTS: [&str; 2] = ["IDENTITY.new", "MEMBERS.new"];

/// Version of the layout that this program writes. It also reads all earlier versions.
const LAYOUT_VERSION: u32 = 3;

/// Why a data directory cannot be used. Each error is one clear line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    #[error("{what} {}: {error}", path.display())]
    Io { what: &'static str, path: PathBuf, error: io::Error },
    #[error("data directory {} is in use by another process", .0.display())]
    InUse(PathBuf),
    #[error("{} is a data directory of etcd, not of tenured", .0.display())]
    OfEtcd(PathBuf),
    #[error("{} is not empty and is not a data directory of tenured: remove {:?}, or name another --data-dir (with --config-file: data-dir in that file)", .0.display(), stray_in(.0, &linked_log(.0)).ok().flatten().unwrap_or_default())]
    NotOurs(PathBuf),
    #[error("{} has layout version {version}, which this release does not know", path.display())]
    UnknownVersion { path: PathBuf, version: String },
    #[error("{} is damaged", .0.display())]
    Damaged(PathBuf),
    #[error("{} is of a cluster with --initial-cluster-token {found:?}, not {given:?}", path.display())]
    OtherToken { path: PathBuf, found: String, given: String },
}

impl DataDirError {
    /// Returns whether the directory has lost data, so that another start is of no use.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, DataDirError::Damaged(_))
            || matches!(self, DataDirError::Io { what: REFUSE, path, .. } if path.ends_with(DAMAGED))
    }
}

/// The identity of a member. It never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    pub member_id: u64,
    pub cluster_id: u64,
}

/// The beginning of a member: with a new cell, or by joining one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct First {
    pub is_new_cell: bool,
    /// Ids and peer URLs of all members, including this one.
    pub members: Vec<(u64, Vec<String>)>,
}

/// A data directory, locked by this process until the value is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    identity: Identity,
    /// The content of `IDENTITY`, if it has an earlier layout.
    earlier: Option<Written>,
    /// Not `parking_lot`'s lock, with which this type would not be `RefUnwindSafe`.
    verified_at: Mutex<SystemTime>,
    purged_at: Mutex<Option<SystemTime>>,
    /// Closing it releases the lock.
    _lock: File,
}

impl DataDir {
    /// Locks the directory. If it has no identity yet, it is created with `identity`, `token` and
    /// `first`. A directory that is marked as damaged is verified, and opens if it is sound.
    ///
    /// # Errors
    /// [`DataDirError`]; nothing was changed, except that the directory and its lock file may exist
    /// now.
    pub fn open(path: &Path, identity: Identity, token: &str, first: &First) -> Result<Self, DataDirError> {
        // Only its user may read it, as with etcd's.
        create_directories(path, PRIVATE_DIRECTORY).map_err(io("create", path))?;
        if !path.join(IDENTITY).exists() {
            check_unused(path)?;
        }

        let lock = take_lock(path)?;
        let found = read_identity(path)?;
        if !path.join(DIFFERS).exists() {
            recheck::clear_if_disproved(&path.join(DAMAGED), &path.join(LOG), &path.join(STATE));
        }
        refuse_marked(path)?;

        let (identity, earlier) = match found {
            Some(found) => (found.identity, Some(found).filter(|found| found.version < LAYOUT_VERSION)),
            None => {
                check_unused(path)?;
                write_whole(path, MEMBERS, &first.encode())?;
                let token = Some(written(token));
                write_identity(path, &Written { version: LAYOUT_VERSION, identity, token })?;
                (identity, None)
            }
        };

        let verified_at = Mutex::new(read_verified_at(path));
        let purged_at = Mutex::new(fs::read_to_string(path.join(PURGED)).ok().and_then(|text| parse_time(&text)));
        let this = DataDir { path: path.to_path_buf(), identity, earlier, verified_at, purged_at, _lock: lock };
        for part in [this.log(), this.state()] {
            create_directories(&part, USUAL_DIRECTORY).map_err(io("create", &part))?;
        }
        Ok(this)
    }

    /// Makes `log/` a link to a directory in `wal_dir`, unless it is that link already. Call it
    /// before [`DataDir::open`]. It moves nothing.
    ///
    /// # Errors
    /// [`DataDirError::Io`], also where a log and a state would meet that do not belong together.
    pub fn link_log(path: &Path, wal_dir: &Path) -> Result<(), DataDirError> {
        let link = path.join(LOG);
        let target = std::path::absolute(wal_dir).map_err(io("use", wal_dir))?.join(LOG);
        let refuse = |why: &str| Err(io("keep the log in", &target)(io::Error::other(why)));

        let has_identity = path.join(IDENTITY).exists();
        let is_target_empty = is_empty(&target);
        let has_log = link.symlink_metadata().is_ok();
        match (has_identity, is_target_empty, has_log) {
            (_, _, true) if link.canonicalize().ok() != target.canonicalize().ok() => {
                return refuse(&format!("it is in {}: move it there, or leave --wal-dir out", link.display()));
            }
            (true, true, _) if !is_empty(&path.join(STATE)) => {
                return refuse("this member's log is not there: is the disk of --wal-dir mounted?");
            }
            (false, false, _) => {
                return refuse("it has the log of another data directory: empty it, or name another --wal-dir");
            }
            (_, _, true) => return Ok(()),
            (false, true, false) if path.exists() => check_unused_beside(path, &target)?,
            (_, _, false) => {}
        }

        for directory in [path, &target] {
            create_directories(directory, PRIVATE_DIRECTORY).map_err(io("create", directory))?;
        }
        std::os::unix::fs::symlink(&target, &link).map_err(io("create", &link))?;
        sync_name(&link).map_err(io("sync", &link))
    }

    /// Gives the directory this release's layout, which earlier releases then refuse. Call it when
    /// nothing keeps this member from going on with the data, and before anything is written.
    ///
    /// # Errors
    /// [`DataDirError::Io`].
    pub fn adopt_layout(&mut self) -> Result<(), DataDirError> {
        let Some(earlier) = self.earlier.take() else { return Ok(()) };
        let from = earlier.version;
        let to = LAYOUT_VERSION;
        write_identity(&self.path, &Written { version: LAYOUT_VERSION, ..earlier })?;
        tracing::info!(from, to, "the data directory has another layout from now on");
        Ok(())
    }

    /// Returns the identity that the directory has already. `None`: it may be given one, because it
    /// is empty or does not exist.
    ///
    /// `token` must be the one that the directory was made with, if that is known. etcd's default
    /// fits any, because it stands for a token that was not given.
    ///
    /// # Errors
    /// Those of [`DataDir::open`], and [`DataDirError::OtherToken`].
    pub fn identity_in(path: &Path, token: &str) -> Result<Option<Identity>, DataDirError> {
        let Some(found) = read_identity(path)? else {
            return if path.exists() { check_unused(path).map(|()| None) } else { Ok(None) };
        };
        match found.token {
            Some(found) if found != written(token) && token != CLUSTER_TOKEN_DEFAULT => {
                Err(DataDirError::OtherToken { path: path.to_path_buf(), found, given: token.to_string() })
            }
            Some(_) | None => Ok(Some(found.identity)),
        }
    }

    /// Returns how the member began; `None` if an earlier release made the directory.
    ///
    /// # Errors
    /// [`DataDirError::Io`], [`DataDirError::Damaged`].
    pub fn first_in(path: &Path) -> Result<Option<First>, DataDirError> {
        let path = path.join(MEMBERS);
        match fs::read_to_string(&path) {
            Ok(text) => First::decode(&text).map(Some).ok_or(DataDirError::Damaged(path)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io("read", &path)(error)),
        }
    }

    /// Keeps the directory from being opened again, because a supervisor restarts the member.
    pub(crate) fn mark_differing(&self, cause: &str) -> Result<(), DataDirError> {
        write_whole(&self.path, DIFFERS, &format!("{cause}\n"))
    }

    /// Does the same for the directory at `path`, whose data is damaged.
    pub(crate) fn mark_damaged(path: &Path, cause: &FaultCause) -> Result<(), DataDirError> {
        write_whole(path, DAMAGED, &format!("{cause}\n"))?;
        recheck::record_kind(&path.join(DAMAGED), cause);
        Ok(())
    }

    /// Returns when the last whole check of the data began, or else when the directory was made.
    pub(crate) fn verified_at(&self) -> SystemTime {
        *self.verified_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn mark_verified(&self, began: SystemTime) -> Result<(), DataDirError> {
        *self.verified_at.lock().unwrap_or_else(PoisonError::into_inner) = began;
        self.write_time(VERIFIED, began)
    }

    /// Returns when the last whole purge began.
    pub(crate) fn purged_at(&self) -> Option<SystemTime> {
        *self.purged_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn mark_purged(&self, began: SystemTime) -> Result<(), DataDirError> {
        *self.purged_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(began);
        self.write_time(PURGED, began)
    }

    fn write_time(&self, name: &str, time: SystemTime) -> Result<(), DataDirError> {
        let seconds = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        write_whole(&self.path, name, &format!("{seconds}\n"))
    }

    /// Internal. Returns whether a member has found that the data at `path` must not be served.
    #[doc(hidden)]
    pub fn is_marked(path: &Path) -> bool {
        [DAMAGED, DIFFERS].iter().any(|mark| path.join(mark).exists())
    }

    /// Returns whether an engine has ever been opened in the directory.
    pub(crate) fn has_state(&self) -> bool {
        !is_empty(&self.state())
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn identity(&self) -> Identity {
        self.identity
    }

    pub(crate) fn identity_file(&self) -> PathBuf {
        self.path.join(IDENTITY)
    }

    /// Returns the path of the raft log.
    pub fn log(&self) -> PathBuf {
        self.path.join(LOG)
    }

    pub(crate) fn deaths(&self) -> PathBuf {
        Self::deaths_in(&self.path)
    }

    pub(crate) fn deaths_in(path: &Path) -> PathBuf {
        path.join("DEATHS")
    }

    pub(crate) fn kept(&self) -> PathBuf {
        self.path.join("kept")
    }

    /// Returns the path for snapshots that are sent or received.
    pub fn snapshots(&self) -> PathBuf {
        self.path.join("snapshot")
    }

    /// Returns the path of the replicated state.
    pub fn state(&self) -> PathBuf {
        self.path.join(STATE)
    }
}

fn io(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DataDirError {
    let path = path.to_path_buf();
    move |error| DataDirError::Io { what, path, error }
}

/// Refuses a directory whose member has found that its data must not be served.
fn refuse_marked(directory: &Path) -> Result<(), DataDirError> {
    for mark in [DAMAGED, DIFFERS].map(|name| directory.join(name)) {
        match fs::read(&mark) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(io("read", &mark)(error)),
            Ok(cause) => return Err(io(REFUSE, &mark)(io::Error::other(String::from_utf8_lossy(&cause).trim()))),
        }
    }
    Ok(())
}

/// A time that cannot be read counts as long ago, so that the data is checked soon.
fn read_verified_at(directory: &Path) -> SystemTime {
    let recorded = match fs::read_to_string(directory.join(VERIFIED)) {
        Ok(text) => parse_time(&text),
        Err(_) => fs::metadata(directory.join(IDENTITY)).and_then(|made| made.modified()).ok(),
    };
    recorded.unwrap_or(UNIX_EPOCH)
}

fn parse_time(text: &str) -> Option<SystemTime> {
    UNIX_EPOCH.checked_add(Duration::from_secs(text.trim().parse().ok()?))
}

fn take_lock(directory: &Path) -> Result<File, DataDirError> {
    let path = directory.join(LOCK);
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path).map_err(io("open", &path))?;
    let Err(error) = flock(&file, FlockOperation::NonBlockingLockExclusive) else { return Ok(file) };

    let error = io::Error::from(error);
    if error.kind() == io::ErrorKind::WouldBlock {
        return Err(DataDirError::InUse(directory.to_path_buf()));
    }
    Err(io("lock", &path)(error))
}

/// Checks that a directory without an identity holds nothing else.
fn check_unused(directory: &Path) -> Result<(), DataDirError> {
    check_unused_beside(directory, &linked_log(directory))
}

/// Checks the same. The directories on the way to `log` may be there too.
fn check_unused_beside(directory: &Path, log: &Path) -> Result<(), DataDirError> {
    let stray = stray_in(directory, log).map_err(io("list", directory))?;
    let sign_of_etcd = if stray.is_some() { "member" } else { "member/snap" };
    if directory.join(sign_of_etcd).is_dir() {
        return Err(DataDirError::OfEtcd(directory.to_path_buf()));
    }
    if stray.is_some() {
        return Err(DataDirError::NotOurs(directory.to_path_buf()));
    }
    Ok(())
}

fn linked_log(directory: &Path) -> PathBuf {
    directory.join(LOG).read_link().unwrap_or_default()
}

/// Returns the name of something in a new data directory that does not belong there.
fn stray_in(directory: &Path, log: &Path) -> io::Result<Option<OsString>> {
    for entry in fs::read_dir(std::path::absolute(directory)?)? {
        let (name, path) = entry.map(|entry| (entry.file_name(), entry.path()))?;
        // A crash may have left a new file half written. An empty volume has `lost+found`.
        let belongs = [LOCK, MEMBERS, "lost+found"].iter().chain(&DRAFTS).any(|known| name == *known)
            || name.as_encoded_bytes().starts_with(b".")
            || (name == LOG && path.is_dir() && is_empty(&path))
            || log.starts_with(&path)
            || is_of_this_start(&path);
        if !belongs {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Returns whether this process may have made a file before it opens its data directory: a socket,
/// the file of its log lines, or a directory with nothing else.
fn is_of_this_start(path: &Path) -> bool {
    let Ok(kind) = path.symlink_metadata().map(|found| found.file_type()) else { return false };
    if kind.is_dir() {
        let Ok(entries) = fs::read_dir(path) else { return false };
        let mut entries = entries.peekable();
        return entries.peek().is_some()
            && entries.all(|entry| entry.is_ok_and(|entry| is_of_this_start(&entry.path())));
    }

    kind.is_socket() || is_open_in_this_process(path)
}

fn is_open_in_this_process(path: &Path) -> bool {
    let Ok(open) = fs::read_dir("/proc/self/fd") else { return false };
    let Ok(path) = path.canonicalize() else { return false };
    open.flatten().any(|fd| fd.path().read_link().is_ok_and(|to| to == path))
}

/// Returns whether a directory is missing, or as empty as a new volume.
fn is_empty(directory: &Path) -> bool {
    let Ok(entries) = fs::read_dir(directory) else { return true };
    entries.flatten().all(|entry| entry.file_name() == "lost+found")
}

impl First {
    fn encode(&self) -> String {
        let begun = if self.is_new_cell { "new" } else { "existing" };
        let mut body = format!("tenure-members 1\nbegun {begun}\n");
        for (id, urls) in &self.members {
            body.push_str(&format!("member {id:016x} {}\n", urls.join(",")));
        }
        let check = crc32fast::hash(body.as_bytes());
        format!("{body}check {check:08x}\n")
    }

    fn decode(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        if lines.next()? != "tenure-members 1" {
            return None;
        }

        let is_new_cell = lines.next()? == "begun new";
        let members = lines.map_while(|line| {
            let (id, urls) = line.strip_prefix("member ")?.split_once(' ')?;
            Some((u64::from_str_radix(id, 16).ok()?, urls.split(',').map(str::to_string).collect()))
        });

        let first = First { is_new_cell, members: members.collect() };
        if first.encode() == text { Some(first) } else { None }
    }
}

/// Returns a token in its written form, which is one line.
fn written(token: &str) -> String {
    token.escape_default().to_string()
}

/// The content of `IDENTITY`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Written {
    version: u32,
    identity: Identity,
    /// In its written form.
    token: Option<String>,
}

impl Written {
    fn encode(&self) -> String {
        let Written { version, identity: Identity { member_id, cluster_id }, token } = self;
        let mut body = format!("tenure-data {version}\nmember {member_id:016x}\ncluster {cluster_id:016x}\n");
        if let Some(token) = token {
            body.push_str(&format!("token {token}\n"));
        }
        let check = crc32fast::hash(body.as_bytes());
        format!("{body}check {check:08x}\n")
    }
}

fn read_identity(directory: &Path) -> Result<Option<Written>, DataDirError> {
    let path = directory.join(IDENTITY);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io("read", &path)(error)),
    };

    let mut lines = text.lines();
    let mut field = |name: &str| lines.next()?.strip_prefix(name)?.strip_prefix(' ');
    // The version comes first. Of an unknown layout nothing else is known, not even whether it has
    // a checksum.
    let Some(version) = field("tenure-data") else { return Err(DataDirError::Damaged(path)) };
    let version = match version.parse() {
        Ok(known @ 1..=LAYOUT_VERSION) => known,
        Ok(_) | Err(_) => return Err(DataDirError::UnknownVersion { version: version.to_string(), path }),
    };

    let mut id = |name: &str| field(name).and_then(|digits| u64::from_str_radix(digits, 16).ok());
    let identity = id("member").zip(id("cluster")).map(|(member_id, cluster_id)| Identity { member_id, cluster_id });
    let token = field("token").map(str::to_string);

    match identity.map(|identity| Written { version, identity, token }) {
        Some(found) if found.encode() == text => Ok(Some(found)),
        Some(_) | None => Err(DataDirError::Damaged(path)),
    }
}

fn write_identity(directory: &Path, identity: &Written) -> Result<(), DataDirError> {
    write_whole(directory, IDENTITY, &identity.encode())
}

/// Writes a file that is durable on return, and whole at every moment.
fn write_whole(directory: &Path, name: &str, text: &str) -> Result<(), DataDirError> {
    let path = directory.join(name);
    tenure_durable::write_whole(&path, text.as_bytes(), 0o666).map_err(io("write", &path))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::os::unix::net::UnixListener;

    use super::*;

    const FIRST: Identity = Identity { member_id: 0x8e9e_05c5_2164_694d, cluster_id: 0xcdf8_1819_4e3a_8c32 };

    const TOKEN: &str = "a b";

    fn first() -> First {
        let urls = ["http://10.0.0.1:2380", "http://10.0.1.1:2380"].map(str::to_string);
        First {
            is_new_cell: true,
            members: vec![(FIRST.member_id, urls.to_vec()), (7, vec!["http://b:2380".to_string()])],
        }
    }

    #[test]
    fn what_it_began_with_stays_too() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path();
        // A crash came between writing `MEMBERS` and `IDENTITY`.
        fs::write(path.join(MEMBERS), "half").unwrap();
        drop(DataDir::open(path, FIRST, TOKEN, &first()).unwrap());
        drop(DataDir::open(path, FIRST, TOKEN, &First { is_new_cell: false, members: Vec::new() }).unwrap());
        assert_eq!(DataDir::first_in(path).unwrap(), Some(first()));
        let good = fs::read_to_string(path.join(MEMBERS)).unwrap();
        for bad in ["", "tenure-members 1\n", &good.replace("new", "old"), &good[..good.len() - 1]] {
            fs::write(path.join(MEMBERS), bad).unwrap();
            assert!(matches!(DataDir::first_in(path), Err(DataDirError::Damaged(_))), "{bad:?}");
        }
        fs::remove_file(path.join(MEMBERS)).unwrap();
        assert_eq!(DataDir::first_in(path).unwrap(), None);
    }

    #[test]
    fn the_first_identity_stays() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("d");
        assert_eq!(DataDir::open(&path, FIRST, TOKEN, &first()).unwrap().identity(), FIRST);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700, "only its user may read it");
        let other = Identity { member_id: 1, cluster_id: 2 };
        assert_eq!(DataDir::open(&path, other, TOKEN, &first()).unwrap().identity(), FIRST);
    }

    #[test]
    fn one_process_at_a_time() {
        let scratch = tempfile::tempdir().unwrap();
        let held = DataDir::open(scratch.path(), FIRST, TOKEN, &first()).unwrap();
        let error = DataDir::open(scratch.path(), FIRST, TOKEN, &first()).unwrap_err();
        assert!(matches!(error, DataDirError::InUse(_)), "{error}");
        drop(held);
        DataDir::open(scratch.path(), FIRST, TOKEN, &first()).unwrap();
    }

    #[test]
    fn foreign_directories_are_refused() {
        let scratch = tempfile::tempdir().unwrap();
        fs::create_dir(scratch.path().join("member")).unwrap();
        assert!(matches!(DataDir::open(scratch.path(), FIRST, TOKEN, &first()), Err(DataDirError::OfEtcd(_))));
        let scratch = tempfile::tempdir().unwrap();
        fs::write(scratch.path().join("thesis.txt"), "").unwrap();
        assert!(matches!(DataDir::open(scratch.path(), FIRST, TOKEN, &first()), Err(DataDirError::NotOurs(_))));
    }

    // Listeners and the log are opened before the data directory.
    #[test]
    fn own_sockets_and_log_files_are_no_strays() {
        let scratch = tempfile::tempdir().unwrap();
        fs::create_dir(scratch.path().join("run")).unwrap();
        let _sockets =
            ["etcd.sock", "run/peer.sock"].map(|name| UnixListener::bind(scratch.path().join(name)).unwrap());
        drop(File::create(scratch.path().join("tenured.log")).unwrap());
        assert!(matches!(DataDir::open(scratch.path(), FIRST, TOKEN, &first()), Err(DataDirError::NotOurs(_))));
        let _log = File::create(scratch.path().join("tenured.log")).unwrap();
        DataDir::open(scratch.path(), FIRST, TOKEN, &first()).unwrap();
    }

    #[test]
    fn a_restart_remembers_checks_and_damage() {
        let scratch = tempfile::tempdir().unwrap();
        let open = || DataDir::open(scratch.path(), FIRST, TOKEN, &first());
        let checked = UNIX_EPOCH + Duration::from_secs(1_000);
        open().unwrap().mark_verified(checked).unwrap();
        assert_eq!(open().unwrap().verified_at(), checked);
        DataDir::mark_damaged(scratch.path(), &FaultCause::new(tenure_storage::FaultKind::Lost, "a bad block"))
            .unwrap();
        let refusal = open().unwrap_err();
        assert!(refusal.is_damage() && refusal.to_string().ends_with("DAMAGED: a bad block"), "{refusal}");
    }

    #[test]
    fn damage_and_other_versions_are_named() {
        let scratch = tempfile::tempdir().unwrap();
        drop(DataDir::open(scratch.path(), FIRST, TOKEN, &first()).unwrap());
        let path = scratch.path().join(IDENTITY);
        let good = fs::read_to_string(&path).unwrap();
        for bad in ["", "tenure-data 3\n", &good.replace("8e9e", "8e9f"), &good[..good.len() - 1]] {
            fs::write(&path, bad).unwrap();
            assert!(
                matches!(DataDir::open(scratch.path(), FIRST, TOKEN, &first()), Err(DataDirError::Damaged(_))),
                "{bad:?}"
            );
        }
        for (version, unknown) in [("0", "0"), ("4", "4"), ("x y", "x y")] {
            fs::write(&path, good.replace("tenure-data 3", &format!("tenure-data {version}"))).unwrap();
            let error = DataDir::open(scratch.path(), FIRST, TOKEN, &first()).unwrap_err();
            assert!(matches!(&error, DataDirError::UnknownVersion { version, .. } if version == unknown), "{error}");
        }
    }

    // Earlier releases wrote these. They refuse the directory once it has the newest layout,
    // because they would miss the tenants' phases.
    #[test]
    fn an_older_layout_is_read_and_becomes_the_newest() {
        let version_1 = "tenure-data 1\nmember 8e9e05c52164694d\ncluster cdf818194e3a8c32\ncheck 42b6d483\n";
        let version_2 = Written { version: 2, identity: FIRST, token: Some(written(TOKEN)) }.encode();
        for (text, token) in [(version_1, None), (&version_2, Some(written(TOKEN)))] {
            let scratch = tempfile::tempdir().unwrap();
            let path = scratch.path().join(IDENTITY);
            fs::write(&path, text).unwrap();
            assert_eq!(DataDir::identity_in(scratch.path(), TOKEN).unwrap(), Some(FIRST));
            assert_eq!(fs::read_to_string(&path).unwrap(), text, "looking up the identity writes nothing");
            let mut opened =
                DataDir::open(scratch.path(), Identity { member_id: 1, cluster_id: 2 }, TOKEN, &first()).unwrap();
            assert_eq!(opened.identity(), FIRST);
            assert_eq!(fs::read_to_string(&path).unwrap(), text, "only adopt_layout changes the layout");
            opened.adopt_layout().unwrap();
            assert_eq!(read_identity(scratch.path()).unwrap(), Some(Written { version: 3, identity: FIRST, token }));
        }
    }

    #[test]
    fn another_clusters_token_is_refused() {
        let scratch = tempfile::tempdir().unwrap();
        drop(DataDir::open(scratch.path(), FIRST, "one\ntwo ä", &first()).unwrap());
        for token in ["one\ntwo ä", CLUSTER_TOKEN_DEFAULT] {
            assert_eq!(DataDir::identity_in(scratch.path(), token).unwrap(), Some(FIRST));
        }
        let error = DataDir::identity_in(scratch.path(), "another").unwrap_err().to_string();
        assert!(error.contains("of a cluster with --initial-cluster-token") && !error.contains('\n'), "{error}");
    }
}
