//! The commands below `backup`, and the flags that say where a backup is.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::moment::moment;

/// Where a backup is, if not where the cell keeps it.
#[derive(Args)]
pub(crate) struct StoreArgs {
    /// Reads the backup in its store, for a cell that is gone: s3://BUCKET/PATH, gs://BUCKET/PATH,
    /// az://CONTAINER/PATH or file:///DIRECTORY. `cell restore` needs it. For the other commands
    /// the cell reads its own backup by default.
    #[arg(long, value_name = "URL", env = "TENURECTL_BACKUP", requires = "backup_key_file")]
    pub(crate) backup: Option<String>,
    /// File with the key of --backup.
    #[arg(long, value_name = "FILE", env = "TENURECTL_BACKUP_KEY_FILE")]
    pub(crate) backup_key_file: Option<PathBuf>,
}

#[derive(Args)]
pub(crate) struct BackupArgs {
    #[command(flatten)]
    pub(crate) store: StoreArgs,
    /// Folder of the cell in --backup, if several cells have their backups there.
    #[arg(long, value_name = "NAME", requires = "backup")]
    pub(crate) backup_cell: Option<String>,
}

#[derive(Subcommand)]
pub(crate) enum BackupCommands {
    /// Lists the tenants in the backup, with their copies and the times that can be restored.
    List {
        /// Name of a tenant. Default: all tenants.
        name: Option<String>,
        #[command(flatten)]
        backup: BackupArgs,
    },
    /// Lists the cells that have a folder in the store, with their last write, tenants, members,
    /// address and CA. With --backup it needs no cell.
    Cells(StoreArgs),
    /// Shows until when the backup reaches; exits with 1 if it is not up to date.
    Status,
    /// Shows which keys the backup needs, and when a replaced one can be removed.
    Keys,
    /// Makes the backup of a deleted tenant unreadable, for good. Exits with 1 if the store keeps
    /// former versions that have to be deleted too.
    Shred {
        /// Name that the tenant had.
        name: String,
        /// Its UID, if several tenants had that name, or if it was lost and not deleted.
        #[arg(long)]
        uid: Option<String>,
        /// Confirms that the tenant cannot be restored afterwards.
        #[arg(long, required = true)]
        yes: bool,
    },
    /// Restores tenants under another name, compares them with the present ones and deletes them
    /// again; exits with 1 if one differs.
    Verify {
        /// Names of the tenants. Default: all tenants, one after the other.
        names: Vec<String>,
        /// Restores them as they were at this moment. Default: the newest that the backup has.
        #[arg(long, value_name = "TIME", value_parser = moment, allow_hyphen_values = true)]
        at: Option<i64>,
        #[command(flatten)]
        backup: BackupArgs,
    },
}
