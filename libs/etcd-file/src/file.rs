//! A database file, opened for reading.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use sha2::{Digest as _, Sha256};

use crate::error::FileError;
use crate::image::{Image, PageEntry, PageNode, read_up_to};
use crate::recognize::other;
use crate::records::{Change, ChangePosition, SavedLease, SavedRole, SavedUser};
use crate::walk::Walk;

/// etcd and its tools recognize the hash behind a snapshot by the file's length: an image is a
/// multiple of this.
const IMAGE_UNIT_BYTES: u64 = 512;

/// Size of a SHA-256.
const HASH_BYTES: u64 = 32;

/// How much is hashed between two calls of the progress function.
const HASH_STEP_BYTES: usize = 1 << 20;

/// Greater than each position's key, with the mark of a tombstone or without it.
const AFTER_MARK: u8 = u8::MAX;

/// A database file of an etcd. Reads by position, so several threads may share it.
///
/// An etcd that starts while this exists waits for the file.
#[derive(Debug)]
pub struct EtcdFile {
    image: Image,
    info: FileInfo,
}

/// What a file says about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileInfo {
    /// Size of the file.
    pub bytes: u64,
    /// Whether the file is a snapshot with a hash, which was right.
    pub has_hash: bool,
    /// SHA-256 of the database, without the hash behind a snapshot.
    pub sha256: [u8; 32],
    /// The revision of an etcd with this file. 1 if nothing was written.
    pub revision: i64,
    /// Earlier revisions cannot be read. -1 if there was no compaction. Changes that a compaction
    /// removes may still be in the file, if it had not finished.
    pub compact_revision: i64,
    pub are_users_enabled: bool,
    /// Grows with each change of users and roles. 0 if the file does not name it.
    pub auth_revision: u64,
    /// The oldest etcd that can read the file. Only those since 3.6 write it.
    pub storage_version: Option<String>,
}

impl EtcdFile {
    /// Opens a snapshot or a plain database. The whole file is read, for its hash.
    ///
    /// # Errors
    /// See [`FileError`].
    pub fn open(path: &Path) -> Result<EtcdFile, FileError> {
        EtcdFile::open_with(path, &mut |_, _| {})
    }

    /// Does the same, and calls `progress` with the bytes that were hashed and with their total.
    ///
    /// # Errors
    /// See [`FileError`].
    pub fn open_with(path: &Path, progress: &mut dyn FnMut(u64, u64)) -> Result<EtcdFile, FileError> {
        let file = open_regular(path)?;
        let bytes = file.metadata()?.len();
        let mut head = [0; 512];
        let head_bytes = read_up_to(&file, 0, &mut head)?;
        if bytes == 0 {
            return Err(FileError::Empty);
        }

        let image = Image::open(file)?.ok_or_else(|| other(&head[..head_bytes]))?;
        let has_hash = ends_with_hash(bytes)?;

        let image_bytes = if has_hash { bytes - HASH_BYTES } else { bytes };
        let sha256 = hash(image.file(), image_bytes, progress)?;
        if has_hash {
            let mut saved = [0; 32];
            read_up_to(image.file(), image_bytes, &mut saved)?;
            if sha256 != saved {
                return Err(FileError::WrongHash);
            }
        }

        let info = FileInfo {
            bytes,
            has_hash,
            sha256,
            revision: 1,
            compact_revision: -1,
            are_users_enabled: false,
            auth_revision: 0,
            storage_version: None,
        };
        let mut file = EtcdFile { image, info };
        file.read_info()?;
        Ok(file)
    }

    fn read_info(&mut self) -> Result<(), FileError> {
        if self.bucket("key")?.is_none() {
            let what = "a database of another program that uses bbolt";
            return Err(FileError::Other { what, next: "name a file that etcdctl snapshot save wrote" });
        }

        let mut compact_revision = -1;
        for name in ["finishedCompactRev", "scheduledCompactRev"] {
            let at = self.value("meta", name)?.and_then(|value| ChangePosition::of_key(&value));
            compact_revision = at.map_or(-1, |(at, _)| at.main).max(compact_revision);
        }

        let last = self.last_change()?.map_or(1, |last| last.main);
        let auth_revision = self.value("auth", "authRevision")?;
        let auth_revision = auth_revision.and_then(|value| Some(u64::from_be_bytes(*value.first_chunk()?)));
        let version = self.value("meta", "storageVersion")?;
        self.info = FileInfo {
            revision: last.max(compact_revision),
            compact_revision,
            are_users_enabled: self.value("auth", "authEnabled")?.is_some_and(|value| *value == [1]),
            auth_revision: auth_revision.unwrap_or_default(),
            storage_version: version.map(|version| String::from_utf8_lossy(&version).into_owned()),
            ..self.info.clone()
        };
        Ok(())
    }

    pub fn info(&self) -> &FileInfo {
        &self.info
    }

    /// Returns the changes after a position, in order; `None`: all of them. A page of the file is
    /// read when its first change is due.
    pub fn changes(&self, after: Option<ChangePosition>) -> Entries<'_, Change> {
        let from = after.map(|after| [&after.key()[..], &[AFTER_MARK]].concat());
        self.entries("key", &from.unwrap_or_default(), Change::from_entry)
    }

    /// Returns the position of the last change. `None`: the file has none.
    ///
    /// # Errors
    /// [`FileError::Damaged`] or [`FileError::Io`].
    pub fn last_change(&self) -> Result<Option<ChangePosition>, FileError> {
        let Some(root) = self.bucket("key")? else { return Ok(None) };
        let Some((page, key)) = Walk::begin(&self.image, root, &[u8::MAX])?.key_before()? else { return Ok(None) };
        match ChangePosition::of_key(&key) {
            Some((last, _)) => Ok(Some(last)),
            None => Err(FileError::Damaged { page, what: "it has a key that is no revision" }),
        }
    }

    /// Returns the leases in the order of their ids, negative ones last.
    pub fn leases(&self) -> Entries<'_, SavedLease> {
        self.entries("lease", &[], SavedLease::from_entry)
    }

    /// Returns the users in the order of their names.
    pub fn users(&self) -> Entries<'_, SavedUser> {
        self.entries("authUsers", &[], SavedUser::from_entry)
    }

    /// Returns the roles in the order of their names.
    pub fn roles(&self) -> Entries<'_, SavedRole> {
        self.entries("authRoles", &[], SavedRole::from_entry)
    }

    /// Internal. Returns the bytes of the pages that no bucket uses. It reads all other pages.
    ///
    /// # Errors
    /// [`FileError::Damaged`] or [`FileError::Io`].
    #[doc(hidden)]
    pub fn free_bytes(&self) -> Result<u64, FileError> {
        // etcd keeps its list of free pages in memory alone.
        let mut used = self.image.meta_bytes() + self.info.bytes % IMAGE_UNIT_BYTES;
        let mut buckets = Walk::begin(&self.image, self.image.root()?, &[])?;
        while used < self.info.bytes
            && let Some(bucket) = buckets.next()?
        {
            let Some(root) = self.bucket(&String::from_utf8_lossy(&bucket.key))? else { continue };
            let mut entries = Walk::begin(&self.image, root, &[])?;
            while entries.next()?.is_some() {}
            used += entries.visited_bytes;
        }
        Ok(self.info.bytes.saturating_sub(used + buckets.visited_bytes))
    }

    /// Returns the root of a bucket.
    fn bucket(&self, name: &str) -> Result<Option<PageNode>, FileError> {
        let mut buckets = Walk::begin(&self.image, self.image.root()?, name.as_bytes())?;
        let Some(bucket) = buckets.next()?.filter(|bucket| bucket.key == name) else { return Ok(None) };

        // A bucket has the number of its root and a counter that etcd does not use. Without a root,
        // its only node follows.
        match bucket.value.split_first_chunk() {
            Some((root, rest)) if bucket.is_bucket && rest.len() >= 8 => match u64::from_le_bytes(*root) {
                0 => PageNode::inline(bucket.page, bucket.value.slice(16..)).map(Some),
                root => self.image.node(root).map(Some),
            },
            _ => Err(FileError::Damaged { page: bucket.page, what: "it has something else in place of a bucket" }),
        }
    }

    fn value(&self, bucket: &str, name: &str) -> Result<Option<bytes::Bytes>, FileError> {
        let Some(root) = self.bucket(bucket)? else { return Ok(None) };
        let entry = Walk::begin(&self.image, root, name.as_bytes())?.next()?;
        Ok(entry.filter(|entry| entry.key == name).map(|entry| entry.value))
    }

    /// Returns the entries of a bucket whose keys are `from` or greater.
    fn entries<T>(&self, bucket: &str, from: &[u8], decode: Decode<T>) -> Entries<'_, T> {
        let root = self.bucket(bucket).transpose();
        let walk = root.map(|root| root.and_then(|root| Walk::begin(&self.image, root, from)));
        Entries { walk, decode }
    }
}

type Decode<T> = fn(PageEntry) -> Result<T, FileError>;

/// The entries of a bucket, in order. An error ends them.
pub struct Entries<'a, T> {
    /// `None` once the end or an error was returned.
    walk: Option<Result<Walk<'a>, FileError>>,
    decode: Decode<T>,
}

impl<T> Iterator for Entries<'_, T> {
    type Item = Result<T, FileError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut walk = match self.walk.take()? {
            Ok(walk) => walk,
            Err(error) => return Some(Err(error)),
        };
        let entry = match walk.next() {
            Ok(entry) => entry?,
            Err(error) => return Some(Err(error)),
        };

        if entry.is_bucket {
            let what = "it has a bucket in place of an entry";
            return Some(Err(FileError::Damaged { page: entry.page, what }));
        }

        let decoded = (self.decode)(entry);
        if decoded.is_ok() {
            self.walk = Some(Ok(walk));
        }
        Some(decoded)
    }
}

/// Tells by a file's length whether a hash follows its image.
fn ends_with_hash(bytes: u64) -> Result<bool, FileError> {
    match bytes % IMAGE_UNIT_BYTES {
        0 => Ok(false),
        HASH_BYTES => Ok(true),
        // The end of the hash is missing.
        behind @ ..HASH_BYTES => Err(FileError::Truncated { bytes, expected_bytes: bytes - behind + HASH_BYTES }),
        behind => {
            let text = format!(
                "it has {} bytes more than a snapshot, behind its end: copy or save it again",
                behind - HASH_BYTES
            );
            Err(std::io::Error::new(std::io::ErrorKind::InvalidData, text).into())
        }
    }
}

/// Opens a file and makes sure that no etcd writes to it.
fn open_regular(path: &Path) -> Result<File, FileError> {
    // To open a pipe would wait for its other end.
    let metadata = fs::metadata(path).map_err(error_of_opening)?;
    if metadata.is_dir() {
        return Err(FileError::Directory { database: database_in(path) });
    }
    if !metadata.is_file() {
        return Err(FileError::NotRegular);
    }

    let file = File::open(path).map_err(error_of_opening)?;
    // Some file systems have no locks. An etcd there has none either.
    match flock(&file, FlockOperation::NonBlockingLockShared) {
        Err(error) if error == rustix::io::Errno::WOULDBLOCK => Err(FileError::InUse),
        _ => Ok(file),
    }
}

fn error_of_opening(error: io::Error) -> FileError {
    let kind = error.kind();
    if kind == ErrorKind::NotFound {
        FileError::NotFound
    } else if kind == ErrorKind::PermissionDenied {
        FileError::PermissionDenied
    } else {
        error.into()
    }
}

/// Returns the newest database in an etcd's directory. A backup by kubespray has a snapshot beside
/// an older `member` without keys.
fn database_in(directory: &Path) -> Option<PathBuf> {
    let places = ["db", "snap/db", "member/snap/db", "snapshot.db"].map(|path| directory.join(path));
    let files = places.into_iter().filter(|path| path.is_file());
    files.max_by_key(|path| fs::metadata(path).and_then(|file| file.modified()).ok())
}

/// Returns the SHA-256 of an image.
pub(crate) fn hash(file: &File, image_bytes: u64, progress: &mut dyn FnMut(u64, u64)) -> Result<[u8; 32], FileError> {
    let mut hash = Sha256::new();
    let mut done = 0;
    let mut step = vec![0; HASH_STEP_BYTES];

    while done < image_bytes {
        let left = usize::try_from(image_bytes - done).unwrap_or(usize::MAX);
        let wanted = left.min(HASH_STEP_BYTES);
        let bytes = read_up_to(file, done, &mut step[..wanted])?;
        if bytes < wanted {
            return Err(io::Error::from(ErrorKind::UnexpectedEof).into());
        }

        hash.update(&step[..bytes]);
        done += bytes as u64;
        progress(done, image_bytes);
    }
    Ok(hash.finalize().into())
}
