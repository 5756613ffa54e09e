//! The snapshots on which a mirror's etcd starts: at its beginning, and in a fall-back that the
//! running etcd cannot finish.
//!
//! Each is the snapshot of one side with other leases. A file under the wanted name is whole.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use chrono::Utc;
use tenure_etcd_client::{Etcd, EtcdAddress, EtcdError};
use tenure_etcd_file::snapshot::{SnapshotEnd, SnapshotWriter};
use tenure_etcd_file::{Change, ChangeKind, ChangePosition, EtcdFile, FileError, SavedLease};
use tenure_storage::key_value::KeyValue;
use tenure_storage::rise::raised_revision;

use super::error::MirrorError;
use super::fence::FENCE_KEY;
use super::leases::Stamp;
use super::replica::Replica;
use crate::fleet::CellClient;
use crate::held_ttl::{held, released};
use crate::import::{SpoolError, fetch_snapshot, path_of};
use crate::output;
use crate::transfer::progress::Silent;
use crate::transfer::snapshot::save_present;

/// How far the clock of a lost cell may have been ahead of this one.
const CLOCK_MARGIN_MS: i64 = 86_400_000;

/// A snapshot that was written and verified.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct MirrorFile {
    /// The last of the tenant's revisions that it has.
    pub revision: i64,
    /// It has every write that was acknowledged before this second.
    pub complete_seconds: i64,
    /// A comparison has found the etcd different, so its revisions may not be the tenant's.
    pub has_differed: bool,
}

/// Saves the tenant as the first state of its mirror.
///
/// # Errors
/// [`MirrorError`].
pub async fn seed(name: &str, from: &EtcdAddress, path: &Path) -> Result<MirrorFile, MirrorError> {
    let path = usable(path)?;
    let tenant = Etcd::connect_as_mirror(from).await.map_err(MirrorError::Tenant)?;
    let complete_seconds = Utc::now().timestamp();
    // A member makes its snapshot of what it has applied.
    let present = tenant.revision().await.map_err(MirrorError::Tenant)?;
    let snapshot = fetch(&tenant, &path, MirrorError::Tenant).await?;

    let stamp = Stamp::new(name, complete_seconds);
    let revision = rewrite(snapshot, path, move |end| {
        if end.revision < present {
            return Err(MirrorError::EmptyRevision(present));
        }
        end.leases.push(SavedLease { id: stamp.id, ttl_seconds: 1 });
        end.leases.iter_mut().for_each(|lease| lease.ttl_seconds = held(lease.ttl_seconds));
        Ok(None)
    });
    Ok(MirrorFile { revision: revision.await?, complete_seconds, has_differed: false })
}

/// Saves the etcd for clients that may know later revisions of the tenant. The running etcd then
/// refuses writes, because it would give those clients' revisions other contents.
///
/// # Errors
/// [`MirrorError`].
pub async fn rescue(name: &str, to: &EtcdAddress, path: &Path) -> Result<MirrorFile, MirrorError> {
    let path = usable(path)?;
    let replica = Replica::open(name, to).await?;
    let snapshot = fetch(&replica.etcd, &path, MirrorError::Etcd).await?;

    let tenant = name.to_string();
    let revision = rewrite(snapshot, path, move |end| {
        end.leases.retain(|lease| Stamp::of(&tenant, lease.id).is_none());
        end.leases.iter_mut().for_each(|lease| lease.ttl_seconds = released(lease.ttl_seconds));
        let inherited = end.revision;
        Ok(Some(raise_and_fence(&tenant, end, inherited, 0)))
    });
    let revision = revision.await?;

    replica.etcd.refuse_writes().await.map_err(MirrorError::Etcd)?;
    Ok(MirrorFile { revision, complete_seconds: replica.stamped_seconds(), has_differed: replica.has_differed(name) })
}

/// Does the same as [`rescue`] with the data of a suspended tenant, which has this revision.
///
/// Also returns whether the tenant has a change at the etcd's last revision.
pub(super) async fn rescue_tenant(
    cell: &CellClient,
    name: &str,
    revision: i64,
    replica: &Replica,
    path: &Path,
) -> Result<(MirrorFile, bool), MirrorError> {
    let path = usable(path)?;
    let directory = tempfile::Builder::new().prefix(".tenure-").tempdir_in(directory_of(&path))?;
    let saved_path = directory.path().join("tenant.db");
    let saved = save_present(cell, name, &saved_path, &Silent).await?;
    let snapshot = File::open(&saved_path)?;
    let has_last_of_etcd = has_change_at(saved_path, replica.revision).await?;

    let tenant = name.to_string();
    let known = revision.max(replica.revision);
    rewrite(snapshot, path, move |end| Ok(Some(raise_and_fence(&tenant, end, revision, known)))).await?;

    replica.etcd.refuse_writes().await.map_err(MirrorError::Etcd)?;
    Ok((MirrorFile { revision, complete_seconds: saved.seconds, has_differed: false }, has_last_of_etcd))
}

async fn has_change_at(snapshot: PathBuf, revision: i64) -> io::Result<bool> {
    let work = move || -> Result<bool, FileError> {
        let file = EtcdFile::open(&snapshot)?;
        for change in file.changes(Some(ChangePosition { main: revision - 1, sub: 0 })) {
            let found = change?.at.main;
            if found >= revision {
                return Ok(found == revision);
            }
        }
        Ok(false)
    };
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?.map_err(io::Error::other)
}

/// Raises a snapshot's revision above `known`, and above all that a cell can have reached. The
/// earlier ones count as compacted, so every client reads everything again.
///
/// Returns the put that keeps a running mirror from writing to the restarted etcd. That put
/// also notes `inherited`, the last of the tenant's revisions that the snapshot has.
fn raise_and_fence(name: &str, end: &mut SnapshotEnd, inherited: i64, known: i64) -> Change {
    let revision = raised_revision(end.revision.max(known), Utc::now().timestamp_millis() + CLOCK_MARGIN_MS);
    end.revision = revision;
    end.compact_revision = revision;

    let put = KeyValue {
        key: FENCE_KEY,
        create_revision: inherited + 1,
        mod_revision: revision,
        version: 1,
        value: name.as_bytes(),
        lease: 0,
    };
    Change { at: ChangePosition { main: revision, sub: 0 }, kind: ChangeKind::Put, record: put.encode() }
}

/// Returns the absolute path. An existing file may be the only copy of an earlier state.
fn usable(path: &Path) -> io::Result<PathBuf> {
    if std::fs::symlink_metadata(path).is_ok() {
        return Err(io::Error::other("it exists: name a new one"));
    }
    let path = std::path::absolute(path)?;
    if !directory_of(&path).is_dir() {
        return Err(io::Error::other("its directory does not exist: make it, or name another file"));
    }
    Ok(path)
}

fn directory_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

async fn fetch(etcd: &Etcd, beside: &Path, failed: fn(EtcdError) -> MirrorError) -> Result<File, MirrorError> {
    fetch_snapshot(etcd, directory_of(beside), &mut |_, _| {}).await.map_err(|error| match error {
        SpoolError::Etcd(error) => failed(error),
        SpoolError::Io { error, .. } => error.into(),
        SpoolError::Space { wanted_bytes, .. } => {
            io::Error::other(format!("its directory needs room for twice {}", output::bytes(wanted_bytes))).into()
        }
    })
}

/// Writes a snapshot again, with another end and perhaps a last change. Returns the revision that
/// the snapshot had.
async fn rewrite(
    snapshot: File,
    path: PathBuf,
    change: impl FnOnce(&mut SnapshotEnd) -> Result<Option<Change>, MirrorError> + Send + 'static,
) -> Result<i64, MirrorError> {
    let work = move || -> Result<i64, MirrorError> {
        let source = EtcdFile::open(&path_of(&snapshot)).map_err(io::Error::other)?;
        let mut end = end_of(&source).map_err(io::Error::other)?;
        let revision = end.revision;
        let last = change(&mut end)?;

        let new = tempfile::Builder::new().prefix(".tenure-").tempfile_in(directory_of(&path))?;
        let mut writer = SnapshotWriter::new(new.as_file());
        for change in source.changes(None) {
            writer.push(&change.map_err(io::Error::other)?)?;
        }
        if let Some(last) = last {
            writer.push(&last)?;
        }
        let written = writer.finish(end).map_err(io::Error::other)?;
        written.verify(new.path(), &mut |_, _| {}).map_err(io::Error::other)?;

        new.persist_noclobber(&path).map_err(io::Error::from)?;
        tenure_durable::sync_name(&path)?;
        Ok(revision)
    };
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

fn end_of(file: &EtcdFile) -> Result<SnapshotEnd, FileError> {
    let info = file.info();
    Ok(SnapshotEnd {
        revision: info.revision,
        compact_revision: info.compact_revision,
        are_users_enabled: info.are_users_enabled,
        auth_revision: info.auth_revision,
        leases: file.leases().collect::<Result<_, _>>()?,
        users: file.users().collect::<Result<_, _>>()?,
        roles: file.roles().collect::<Result<_, _>>()?,
    })
}
