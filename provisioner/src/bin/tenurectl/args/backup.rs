//! The commands below `backup`, and the flags that say where a backup is.

use std::path::PathBuf;

use clap::{Arg, Args, Subcommand};

use super::moment::moment;

/// Where a backup is, if not where the cell keeps it.
#[derive(Args)]
pub(crate) struct StoreArgs {
    /// Reads the backup in its store, for a cell that is gone: s3://BUCKET/PATH, gs://BUCKET/PATH,
    /// az://CONTAINER/PATH or file:///DIRECTORY. `cell restore` needs it. For the other commands
    /// the cell reads its own backup by default.
    #[arg(long, value_name = "URL", env = "TENURECTL_BACKUP", requires = "backup_key_file", hide_short_help = true)]
    pub(crate) backup: Option<String>,
    /// File with the key of --backup.
    #[arg(long, value_name = "FILE", env = "TENURECTL_BACKUP_KEY_FILE", hide_short_help = true)]
    pub(crate) backup_key_file: Option<PathBuf>,
}

/// Puts the flags of [`StoreArgs`] into the short help, for a command that reads a lost cell's
/// backup.
pub(super) fn show_store(flag: Arg) -> Arg {
    if ["backup", "backup_key_file"].contains(&flag.get_id().as_str()) { flag.hide_short_help(false) } else { flag }
}

#[derive(Args)]
pub(crate) struct BackupArgs {
    #[command(flatten)]
    pub(crate) store: StoreArgs,
    /// Folder of the cell in --backup, if several cells have their backups there.
    #[arg(long, value_name = "NAME", requires = "backup", hide_short_help = true)]
    pub(crate) backup_cell: Option<String>,
}

#[derive(Subcommand)]
pub(crate) enum BackupCommands {
    /// Lists the tenants in the backup, with their copies and restorable times.
    List {
        /// Name of a tenant. Default: all tenants.
        name: Option<String>,
        #[command(flatten)]
        backup: BackupArgs,
    },
    /// Lists the cells that have a backup in the store, also lost ones.
    ///
    /// Each row has a cell's folder, last write, tenants, members, address and CA. With --backup
    /// the command needs no running cell.
    #[command(mut_args = show_store)]
    Cells(StoreArgs),
    /// Shows how recent the backup is.
    ///
    /// The command exits with 1 if the backup is not up to date.
    Status,
    /// Shows which encryption keys the backup needs, and until when.
    Keys,
    /// Makes a deleted tenant's backup unreadable for good.
    ///
    /// The command exits with 1 if the store keeps former versions that have to be deleted too.
    Shred {
        /// Name that the tenant had.
        name: String,
        /// Its UID, if several tenants had that name, or if it was lost and not deleted.
        #[arg(long, hide_short_help = true)]
        uid: Option<String>,
        /// Confirms that the tenant cannot be restored afterwards.
        #[arg(long, required = true)]
        yes: bool,
    },
    /// Tests the backup: restores copies of tenants, compares them and deletes the copies.
    ///
    /// The command exits with 1 if a copy differs from its tenant.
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
