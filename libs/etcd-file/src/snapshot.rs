//! Internal. Writes a snapshot into a file in one pass, and proves it by reading it again.
//!
//! The first two pages are written last, because only then is the layout known.

use std::fs::File;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use bytes::Bytes;

use crate::error::FileError;
use crate::file::{EtcdFile, FileInfo, hash};
use crate::records::{Change, ChangeKind, ChangePosition, SavedLease, SavedRole, SavedUser};
use crate::writer::{Element, Layout, PAGE_BYTES, Pages, Tree};

/// Bytes of pages that wait in memory.
const WAITING_BYTES_MAX: usize = 256 << 10;

/// The oldest release of etcd that can read the whole file. Newer ones convert it.
pub const READABLE_SINCE: &str = "3.6.0";

/// The buckets of an etcd, in the order in which its files have them.
pub const BUCKETS: [&str; 10] =
    ["alarm", "auth", "authRoles", "authUsers", "cluster", "key", "lease", "members", "members_removed", "meta"];

/// What a snapshot has beside its changes. The fields are those of [`FileInfo`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SnapshotEnd {
    pub revision: i64,
    pub compact_revision: i64,
    pub are_users_enabled: bool,
    pub auth_revision: u64,
    pub leases: Vec<SavedLease>,
    /// These two are in the order of their names.
    pub users: Vec<SavedUser>,
    pub roles: Vec<SavedRole>,
}

/// A snapshot that is being written.
pub struct SnapshotWriter<'a> {
    file: &'a File,
    pages: Pages,
    changes: Tree,
    last_revision: i64,
    digest: DefaultHasher,
}

/// What a finished snapshot must have.
pub struct WrittenSnapshot {
    end: SnapshotEnd,
    digest: u64,
}

impl<'a> SnapshotWriter<'a> {
    /// Begins in an empty file that is open for reading too.
    pub fn new(file: &'a File) -> Self {
        let pages = Pages::written(Layout { root: 0, pages: 0 });
        SnapshotWriter { file, pages, changes: Tree::default(), last_revision: 1, digest: DefaultHasher::new() }
    }

    /// Adds the next change of the history.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn push(&mut self, change: &Change) -> io::Result<()> {
        add_to_digest(&mut self.digest, change);
        self.last_revision = change.at.main;
        self.changes.push(&mut self.pages, change.to_element());
        if self.pages.waiting_bytes() >= WAITING_BYTES_MAX {
            self.file.write_all(&self.pages.take())?;
        }
        Ok(())
    }

    /// Completes the file, and syncs it.
    ///
    /// # Errors
    /// [`FileError::Io`].
    pub fn finish(mut self, mut end: SnapshotEnd) -> Result<WrittenSnapshot, FileError> {
        // A part of a shared etcd has revisions without changes, and etcd must not repeat those.
        if end.revision > self.last_revision.max(end.compact_revision) {
            let at = ChangePosition { main: end.revision, sub: 0 };
            self.push(&Change { at, kind: ChangeKind::Nothing, record: Bytes::new() })?;
        }

        end.leases.sort_by_key(|lease| lease.id.cast_unsigned());
        let changes = self.changes.finish(&mut self.pages);
        let buckets = BUCKETS.map(|name| {
            let mut tree = Tree::default();
            for entry in end.entries_of(name) {
                tree.push(&mut self.pages, entry);
            }
            Element::bucket(name, if name == "key" { changes } else { tree.finish(&mut self.pages) })
        });

        let layout = self.pages.finish(&buckets);
        self.file.write_all(&self.pages.take())?;
        self.file.write_all_at(&Pages::written(layout).take(), 0)?;

        let sha256 = hash(self.file, layout.pages * PAGE_BYTES as u64, &mut |_, _| {})?;
        self.file.write_all(&sha256)?;
        self.file.sync_all()?;
        Ok(WrittenSnapshot { end, digest: self.digest.finish() })
    }
}

impl SnapshotEnd {
    fn entries_of(&self, bucket: &str) -> Vec<Element> {
        match bucket {
            "auth" if self.auth_revision > 0 => vec![
                Element::entry(b"authEnabled", vec![u8::from(self.are_users_enabled)]),
                Element::entry(b"authRevision", self.auth_revision.to_be_bytes().to_vec()),
            ],
            "authRoles" => self.roles.iter().map(SavedRole::to_element).collect(),
            "authUsers" => self.users.iter().map(SavedUser::to_element).collect(),
            "lease" => self.leases.iter().copied().map(SavedLease::to_element).collect(),
            "meta" => {
                let mut entries = Vec::new();
                if self.compact_revision >= 0 {
                    let compacted = ChangePosition { main: self.compact_revision, sub: 0 };
                    entries.push(Element::entry(b"finishedCompactRev", compacted.key()));
                    entries.push(Element::entry(b"scheduledCompactRev", compacted.key()));
                }
                entries.push(Element::entry(b"storageVersion", READABLE_SINCE));
                entries
            }
            _ => Vec::new(),
        }
    }
}

impl WrittenSnapshot {
    /// Reads the whole file, and compares it with what was written.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn verify(&self, path: &Path, progress: &mut dyn FnMut(u64, u64)) -> Result<FileInfo, FileError> {
        let file = EtcdFile::open_with(path, progress)?;
        let mut digest = DefaultHasher::new();
        for change in file.changes(None) {
            add_to_digest(&mut digest, &change?);
        }

        let FileInfo { has_hash, revision, compact_revision, are_users_enabled, auth_revision, .. } = *file.info();
        let end = SnapshotEnd {
            revision,
            compact_revision,
            are_users_enabled,
            auth_revision,
            leases: file.leases().collect::<Result<_, _>>()?,
            users: file.users().collect::<Result<_, _>>()?,
            roles: file.roles().collect::<Result<_, _>>()?,
        };

        if !has_hash || end != self.end || digest.finish() != self.digest {
            return Err(io::Error::other("it has other content than was written: check the disk").into());
        }
        Ok(file.info().clone())
    }
}

fn add_to_digest(digest: &mut DefaultHasher, change: &Change) {
    (change.at, change.kind == ChangeKind::Tombstone, &change.record).hash(digest);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_that_changes_before_the_hash_is_made_fails_the_verification() {
        for is_damaged in [false, true] {
            let file = tempfile::NamedTempFile::new().unwrap();
            let mut writer = SnapshotWriter::new(file.as_file());
            for main in 2..200 {
                let at = ChangePosition { main, sub: 0 };
                writer.push(&Change { at, kind: ChangeKind::Put, record: vec![7; 3_000].into() }).unwrap();
            }
            if is_damaged {
                file.as_file().write_all_at(&[8], 2 * PAGE_BYTES as u64 + 1_000).unwrap();
            }
            let leases = [-1, 5].map(|id| SavedLease { id, ttl_seconds: 60 }).to_vec();
            let end = SnapshotEnd { revision: 300, compact_revision: -1, leases, ..SnapshotEnd::default() };
            let verified = writer.finish(end).unwrap().verify(file.path(), &mut |_, _| {});
            assert_eq!(verified.ok().map(|info| info.revision), (!is_damaged).then_some(300));
            assert_eq!(EtcdFile::open(file.path()).unwrap().free_bytes().unwrap(), 0);
        }
    }
}
