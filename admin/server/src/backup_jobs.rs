//! The state of the restores that this member reads from the backup's store.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tenure_admin_api::v1 as api;
use tenure_archive::{FoundTenant, StoredBackup};
use tenure_cell::archive::Archiving;

use crate::jobs::Jobs;

#[derive(Default)]
pub(crate) struct BackupRestores {
    pub(crate) jobs:
        Jobs<api::RestoreFromBackupRequest, (api::RestoreFromBackupResponse, FoundTenant, Arc<StoredBackup>)>,
    /// Another cell's backup, for as long as a job has it. So its tenants share one listing.
    other: Mutex<Weak<StoredBackup>>,
}

impl BackupRestores {
    /// Returns the backup in these folders, or without any the cell's own.
    pub(crate) fn backup(&self, archiving: &Archiving, folders: &[String]) -> Arc<StoredBackup> {
        let [folder, former @ ..] = folders else { return archiving.backup().into() };
        let mut other = self.other.lock();
        let known = other
            .upgrade()
            .filter(|known| known.name() == folder && known.former_folders() == former && known.is_current());
        let backup = known.unwrap_or_else(|| archiving.other_backup(folder, former).into());
        *other = Arc::downgrade(&backup);
        backup
    }
}
