//! The snapshot files in which a member keeps writes that the cell has skipped
//! (docs/design/replication.md, "Fatal commands").
//!
//! A member that was away may have the only state with such writes. Before it takes another
//! member's state, it writes the tenant into a file that `tenurectl tenant restore --from` reads.
//! `background/kept_states.rs` tells the cell of the file, and removes it once the tenant is
//! resumed.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::ops::{ControlFlow, RangeInclusive};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use tenure_etcd_file::snapshot::{SnapshotEnd, SnapshotWriter};
use tenure_etcd_file::{Change, ChangeKind, ChangePosition, SavedLease, SavedPermission, SavedRole, SavedUser};
use tenure_storage::engine::Reader;
use tenure_storage::{Auth, Fault, FaultCause, FaultKind, History, ReadError, Revision, RocksEngine, TenantReader};

/// The name of the file that is being written.
const UNFINISHED: &str = "unfinished";

/// A tenant, and the entry of the log from which on the cell has skipped its commands.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Kept {
    pub(crate) tenant: String,
    pub(crate) index: u64,
    /// The last entry that the kept state has applied.
    pub(crate) applied_index: u64,
}

impl Kept {
    fn of_file_name(name: &str) -> Option<Kept> {
        let (rest, applied_index) = name.strip_suffix(".db")?.rsplit_once('-')?;
        let (tenant, index) = rest.rsplit_once('-')?;
        Some(Kept {
            tenant: tenant.to_string(),
            index: index.parse().ok()?,
            applied_index: applied_index.parse().ok()?,
        })
    }
}

/// The files of one member. There is one for each skip that has lost writes, at most.
pub(crate) struct KeptStates {
    directory: PathBuf,
    all: Mutex<BTreeSet<Kept>>,
}

impl KeptStates {
    /// Lists the directory, which exists only once a state was kept.
    pub(crate) fn open(directory: &Path) -> io::Result<KeptStates> {
        let mut all = BTreeSet::new();
        if directory.exists() {
            for file in fs::read_dir(directory)? {
                all.extend(file?.file_name().to_str().and_then(Kept::of_file_name));
            }
        }
        Ok(KeptStates { directory: std::path::absolute(directory)?, all: Mutex::new(all) })
    }

    pub(crate) fn all(&self) -> BTreeSet<Kept> {
        self.all.lock().clone()
    }

    pub(crate) fn path(&self, Kept { tenant, index, applied_index }: &Kept) -> PathBuf {
        self.directory.join(format!("{tenant}-{index}-{applied_index}.db"))
    }

    /// Writes the tenant as this member has it now, durably. Blocks.
    ///
    /// # Errors
    /// The file cannot be written, or the tenant cannot be read.
    pub(crate) fn keep(&self, tenant: &TenantReader<RocksEngine>, entries: RangeInclusive<u64>) -> Result<(), Fault> {
        let (index, applied_index) = entries.into_inner();
        let kept = Kept { tenant: tenant.name().to_string(), index, applied_index };
        // After a crash the state may be an earlier one than the file has.
        if self.all.lock().iter().any(|other| other.tenant == kept.tenant && other.index == index) {
            return Ok(());
        }

        let path = self.path(&kept);
        let unfinished = self.directory.join(UNFINISHED);
        let written = self.write(tenant, &unfinished).and_then(|()| Ok(tenure_durable::rename(&unfinished, &path)?));
        if let Err(fault) = written {
            let _ = fs::remove_file(&unfinished);
            return Err(not_kept(&kept, &path, &fault));
        }

        tracing::warn!(tenant = kept.tenant, path = %path.display(), "kept writes that the cell has skipped");
        self.all.lock().insert(kept);
        Ok(())
    }

    fn write(&self, tenant: &TenantReader<RocksEngine>, path: &Path) -> Result<(), Fault> {
        tenure_durable::create_directories(&self.directory, 0o700)?;
        let file = File::options().read(true).write(true).create(true).truncate(true).mode(0o600).open(path)?;
        let history = tenant.history().map_err(|error| match error {
            ReadError::Fault(fault) => fault,
            other => io::Error::other(other).into(),
        })?;

        let mut writer = SnapshotWriter::new(&file);
        push_changes(&history, &mut writer)?;
        let end = end_of(&history)?;
        writer.finish(end).map_err(io::Error::other)?;
        Ok(())
    }

    /// Removes a file. Blocks.
    pub(crate) fn remove(&self, kept: &Kept) -> io::Result<()> {
        match fs::remove_file(self.path(kept)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        self.all.lock().remove(kept);
        Ok(())
    }
}

/// Damage stays damage. An undecodable row becomes an ordinary fault, as no command is to blame.
fn not_kept(kept: &Kept, path: &Path, fault: &Fault) -> Fault {
    let kind = if fault.is_undecodable() { FaultKind::Other } else { fault.kind() };
    let text = format!(
        "keep the skipped writes of tenant {:?} in {}: {fault}; free space there, or accept the loss as in \
         docs/operations/stopped-tenant.md",
        kept.tenant,
        path.display()
    );
    Fault::of_cause(FaultCause::new(kind, text))
}

fn push_changes<V: Reader>(history: &History<V>, writer: &mut SnapshotWriter<'_>) -> Result<(), Fault> {
    let mut next = Some(Revision { main: 0, sub: 0 });
    while let Some(from) = next {
        next = history.records(from, &mut |record| {
            let at = ChangePosition { main: record.at().main, sub: record.at().sub.into() };
            let kind = if record.is_tombstone() { ChangeKind::Tombstone } else { ChangeKind::Put };
            writer.push(&Change { at, kind, record: history.value(record)? })?;
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(())
}

fn end_of<V: Reader>(history: &History<V>) -> Result<SnapshotEnd, Fault> {
    let mut end = SnapshotEnd {
        revision: history.revision(),
        compact_revision: history.compact_revision(),
        ..Default::default()
    };

    let mut leases = history.leases(None)?;
    while let Some((last, _)) = leases.last().copied() {
        end.leases.extend(leases.iter().map(|(id, ttl_seconds)| SavedLease { id: id.0, ttl_seconds: *ttl_seconds }));
        leases = history.leases(Some(last))?;
    }

    let auth = history.auth()?;
    if auth != Auth::default() {
        add_users(&mut end, auth);
    }
    Ok(end)
}

fn add_users(end: &mut SnapshotEnd, auth: Auth) {
    end.are_users_enabled = auth.enabled;
    end.auth_revision = auth.revision;

    for (name, user) in auth.users {
        end.users.push(SavedUser { name, password: user.password, roles: user.roles.into_iter().collect() });
    }

    for (name, role) in auth.roles {
        let permissions = role.permissions.into_iter();
        let permissions = permissions.map(|((key, range_end), kind)| SavedPermission { kind: kind.0, key, range_end });
        end.roles.push(SavedRole { name, permissions: permissions.collect() });
    }
}
