//! The archive: continuous backups of all tenants in an object store.
//!
//! [`tenure_archive::writer`] decides what is written. This module gives it the log and the reading
//! threads (`leader.rs`), and the timers (`tasks.rs`).
//!
//! What must hold: clients do not wait for the store. Only the space of compacted changes and of
//! deleted tenants does, until the backup has them (`member/retention.rs`).
//!
//! Left out: reading the archive, which needs no cell.

mod archiving;
mod leader;
mod settings;
mod tasks;
mod timeline;

use std::sync::Arc;

use tenure_archive::{Archive, Keep, short_retention};

pub use self::archiving::{ArchiveProgress, Archiving};
pub use self::settings::{BackupSettings, BackupSettingsError};
use crate::cell::Cell;

impl Cell {
    /// Keeps an archive of this cell while this member leads. Call it once, when the cell is open.
    pub fn keep_archive(&self, archive: &Archive, keep: Keep) -> Arc<Archiving> {
        if let Some(warning) = short_retention(keep.seconds) {
            tracing::warn!("{warning}");
        }

        let archiving = Arc::new(Archiving::new(self, archive, keep));
        self.0.retention.keep_for(Arc::clone(&archiving.keeper));

        self.0.start_task("backup-samples", tasks::sample(Arc::downgrade(&self.0), Arc::clone(&archiving)));
        self.0.start_task("backup", tasks::write(Arc::downgrade(&self.0), Arc::clone(&archiving)));
        archiving
    }
}
