//! An etcd's database file as the history of a tenant, in the pieces that a cell takes.
//!
//! The file is what `etcdctl snapshot save` wrote, or the database of a stopped etcd. Revisions
//! stay as they are, so clients that continue on the tenant see none of them go back. Alarms and
//! members are not taken over: they belong to the old cluster.
//!
//! Memory holds one piece, whatever the size of the file.

use std::path::Path;

use bytes::Bytes;
use tenure_etcd_file::{Change, ChangeKind, ChangePosition, EtcdFile, FileError, FileInfo};
use tenure_storage::key_value::KeyValue;
use tenure_storage::limits::ARRIVING_REVISION_MAX;
use tenure_storage::{Auth, AuthRefusal, HistoryEnd, LeaseId, PastChange, PermissionKind, Piece, Revision};

use crate::held_ttl::in_copy;
use crate::selection::{KeySelection, Unselectable, UnsentLeases};

/// Why a file cannot become a tenant.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("the change at revision {0} is damaged: take another snapshot")]
    Change(i64),
    #[error("its users and roles cannot be taken over: {0}")]
    Auth(#[from] AuthRefusal),
    #[error("the change at revision {0} is of the prefix alone, so no key is left of it: leave out --strip-prefix")]
    Selection(i64),
    #[error("revision {0} cannot be raised that much: take a smaller --bump-revision")]
    Bump(i64),
}

/// The history in one file, or that of some of its keys.
pub struct FileHistory {
    file: EtcdFile,
    selection: KeySelection,
}

impl FileHistory {
    /// Opens the file, and checks the hash of a snapshot. Meanwhile `progress` is called with the
    /// bytes that were read and with their total.
    ///
    /// # Errors
    /// [`RestoreError::File`].
    pub fn open(
        path: &Path,
        selection: KeySelection,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Self, RestoreError> {
        Ok(FileHistory { file: EtcdFile::open_with(path, progress)?, selection })
    }

    pub fn info(&self) -> &FileInfo {
        self.file.info()
    }

    /// Returns the bytes by which a cell recognizes the file when a restore is repeated. Copies of
    /// one database have the same, if the same keys are selected.
    pub fn source(&self) -> Vec<u8> {
        [&self.info().sha256[..], &self.selection.source()].concat()
    }

    /// Returns the leases, and the changes after this position, in pieces. Of a selection there are
    /// only the leases that its keys name.
    pub fn pieces(&self, after: Revision) -> impl Iterator<Item = Result<Piece, RestoreError>> {
        let position = ChangePosition { main: after.main, sub: i64::from(after.sub) };
        let mut leases = self.file.leases();
        let mut changes = self.file.changes(Some(position).filter(|at| at.main > 0));
        let mut after = after;
        let mut unsent = UnsentLeases::default();

        std::iter::from_fn(move || {
            let mut piece = Piece { after, ..Piece::default() };
            while !piece.is_full()
                && let Some(lease) = leases.next()
            {
                match lease {
                    Ok(lease) if !self.selection.is_all() => {
                        unsent.insert(LeaseId(lease.id), in_copy(lease.ttl_seconds))
                    }
                    Ok(lease) => piece.leases.push((LeaseId(lease.id), in_copy(lease.ttl_seconds))),
                    Err(error) => return Some(Err(error.into())),
                }
            }

            while !piece.is_full()
                && let Some(change) = changes.next()
            {
                match change.map_err(RestoreError::from).and_then(|change| self.selected(change)) {
                    Ok(Some(change)) => {
                        piece.leases.extend(unsent.take_for(&change));
                        piece.changes.push(change);
                    }
                    Ok(None) => {}
                    Err(error) => return Some(Err(error)),
                }
            }

            after = piece.last();
            let is_empty = piece.leases.is_empty() && piece.changes.is_empty();
            if is_empty { None } else { Some(Ok(piece)) }
        })
    }

    /// Returns the ids of all leases.
    ///
    /// # Errors
    /// [`RestoreError::File`].
    pub fn lease_ids(&self) -> Result<Vec<i64>, RestoreError> {
        self.file.leases().map(|lease| Ok(lease?.id)).collect()
    }

    /// Passes the key and the value of every change to `visit`, whether it is selected or not.
    pub(crate) fn visit_all(&self, visit: &mut impl FnMut(&[u8], Option<&[u8]>)) -> Result<(), RestoreError> {
        for change in self.file.changes(None) {
            let Some(change) = past_change(change?)? else { continue };
            let fields = change.fields().ok_or(RestoreError::Change(change.at.main))?;
            let value = if change.is_tombstone { None } else { Some(fields.value) };
            visit(fields.key, value);
        }
        Ok(())
    }

    pub(crate) fn free_bytes(&self) -> Result<u64, RestoreError> {
        Ok(self.file.free_bytes()?)
    }

    fn selected(&self, change: Change) -> Result<Option<PastChange>, RestoreError> {
        let Some(change) = past_change(change)? else { return Ok(None) };
        let at = change.at.main;
        self.selection.select(change).map_err(|Unselectable| RestoreError::Selection(at))
    }

    /// Returns what completes the history. The users and roles of an etcd that several share are
    /// left out with the other keys. `bump` raises the revision by so much, and marks
    /// everything before it as compacted.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn end(&self, bump: Option<u64>) -> Result<HistoryEnd, RestoreError> {
        let FileInfo { revision, compact_revision, are_users_enabled, auth_revision, .. } = *self.info();

        let mut users = Vec::new();
        for user in self.file.users() {
            let user = user?;
            users.push((user.name, user.password, user.roles.into_iter().collect()));
        }

        let mut roles = Vec::new();
        for role in self.file.roles() {
            let role = role?;
            let permissions = role.permissions.into_iter();
            let permissions = permissions.map(|of| (of.key, of.range_end, PermissionKind(of.kind))).collect();
            roles.push((role.name, permissions));
        }

        let has_auth = self.selection.is_all() && (are_users_enabled || !users.is_empty() || !roles.is_empty());
        let auth = if has_auth { Some(Auth::arrived(are_users_enabled, auth_revision, users, roles)?) } else { None };

        let (revision, compact_revision) = match bump {
            None => (revision, compact_revision),
            Some(bump) => {
                let raised = revision.checked_add_unsigned(bump).filter(|raised| *raised <= ARRIVING_REVISION_MAX);
                let raised = raised.ok_or(RestoreError::Bump(revision))?;
                (raised, raised)
            }
        };
        Ok(HistoryEnd { revision, compact_revision, auth })
    }
}

/// Returns the change in the form of a piece. `None`: it only raised the revision.
fn past_change(change: Change) -> Result<Option<PastChange>, RestoreError> {
    let Change { at, kind, record } = change;
    let damaged = || RestoreError::Change(at.main);
    let at = Revision { main: at.main, sub: u32::try_from(at.sub).map_err(|_| damaged())? };
    Ok(match kind {
        ChangeKind::Nothing => None,
        ChangeKind::Put => Some(PastChange { at, is_tombstone: false, stored: record }),
        ChangeKind::Tombstone => {
            let key = KeyValue::decode(&record).map_err(|_| damaged())?.key;
            Some(PastChange { at, is_tombstone: true, stored: Bytes::copy_from_slice(key) })
        }
    })
}
