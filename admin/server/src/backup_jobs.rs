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
    /// The backup that was opened last, for as long as a job has it. So the tenants of a command
    /// share one listing.
    last: Mutex<Weak<StoredBackup>>,
}

impl BackupRestores {
    /// Returns the backup in these folders. Without any, it opens the cell's own anew.
    pub(crate) fn backup(&self, archiving: &Archiving, folders: &[String]) -> Arc<StoredBackup> {
        let mut last = self.last.lock();
        let backup = match folders {
            [] => archiving.backup().into(),
            [folder, former @ ..] => last
                .upgrade()
                .filter(|known| known.name() == folder && known.former_folders() == former && known.is_current())
                .unwrap_or_else(|| archiving.other_backup(folder, former).into()),
        };

        *last = Arc::downgrade(&backup);
        backup
    }
}
