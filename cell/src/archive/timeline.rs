//! The cell's timeline, and the folders of the backup that belong to it (docs/design/backup.md,
//! "Timelines").

use tenure_archive::folder_name;
use tenure_storage::LifeCommand;

use crate::member::inner::Inner;
use crate::tenant_name::DEFAULT_TENANT;

impl Inner {
    /// Returns the folder of the cell's backup, and those that have its past.
    pub(crate) fn folders(&self) -> (String, Vec<String>) {
        let timeline = self.store.timeline();
        if timeline.id == 0 { self.first_folders() } else { (timeline.folder.clone(), timeline.former_folders.clone()) }
    }

    /// Returns the same for a cell that has no timeline yet. The millisecond tells apart cells that
    /// were made by the same flags. The former folder is that of format 1.
    pub(crate) fn first_folders(&self) -> (String, Vec<String>) {
        let default = self.store.tenant_id(DEFAULT_TENANT).and_then(|id| self.store.reader(id));
        let created_ms = default.map_or(0, |tenant| tenant.profile().created_at_ms);
        let name = |tail| folder_name(self.identity().cluster_id, created_ms / 1_000, tail);
        (name(Some(created_ms.unsigned_abs() % 1_000)), vec![name(None)])
    }

    /// Returns the command that gives the cell another timeline. Without `may_differ` its history
    /// simply goes on, in the same folder.
    pub(crate) fn fork(&self, may_differ: bool) -> LifeCommand {
        let timeline = rand::random::<u64>().max(1);
        let (present, mut former_folders) = self.folders();
        former_folders.insert(0, present.clone());

        let now_seconds = std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs().cast_signed());
        let folder =
            if may_differ { folder_name(self.identity().cluster_id, now_seconds, Some(timeline)) } else { present };

        LifeCommand::Fork {
            from: self.store.timeline().id,
            timeline,
            folder,
            former_folders,
            forks_tenants: may_differ,
        }
    }
}
