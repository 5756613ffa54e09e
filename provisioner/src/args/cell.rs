//! The commands below `cell`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use tenure_provisioner::limits::{self, Setting};

use super::backup::BackupArgs;
use super::credentials::AdminCredentialsArgs;
use super::limits::LimitArgs;
use super::moment::moment;
use super::transfer::MoveArgs;

#[derive(Subcommand)]
pub(crate) enum CellCommands {
    /// Makes a CA, certificates for members and for an administrator, and prints the commands that
    /// start the members.
    Init(InitArgs),
    /// Adds a cell to the known ones, if it answers at --endpoint.
    Add {
        /// Name for the cell.
        name: String,
    },
    /// Removes a cell from the known ones. The cell itself keeps running.
    Remove {
        /// Name of the cell.
        name: String,
    },
    /// Lists the known cells and how full they are.
    List,
    /// Shows the members of one cell and which are up. Needs no majority; exits with 1 if it is
    /// lost.
    Status,
    /// Issues an administrator's certificate signed by the cell, to replace one that expires or was
    /// revoked, or for another person.
    AdminCredentials(AdminCredentialsArgs),
    /// Changes the limits of all tenants of a cell that have none of their own; shows them if no
    /// limit is given.
    Limits(LimitArgs),
    /// Changes how clients reach a cell: whether it is shared, and its stable address. Shows both
    /// if no flag is given.
    Access(AccessArgs),
    /// Lists the certificates that a cell has signed for tenants and administrators, those that end
    /// first at the top.
    Certificates {
        /// Lists only those of this tenant. Administrators belong to `default`.
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
    /// Moves all tenants of a cell to other cells while they serve, and shows which clients still
    /// come here. An interrupted command goes on when it is given again.
    Drain {
        /// Name of the cell to be emptied.
        name: String,
        /// Name of the cell that takes them. Default: each goes to the least loaded one.
        #[arg(long, value_name = "NAME")]
        to_cell: Option<String>,
        #[command(flatten)]
        how: MoveArgs,
    },
    /// Places no new tenant in a cell, unless the cell is named. That holds for all administrators
    /// and for the operator.
    Cordon {
        /// Name of the cell.
        name: String,
    },
    /// Places new tenants in a cell again.
    Uncordon {
        /// Name of the cell.
        name: String,
    },
    /// Shows or sets the load at which no new tenant is placed in a cell, unless the cell is named.
    Capacity {
        /// Name of the cell.
        name: String,
        /// Tenants beside `default`, or none.
        #[arg(long, value_name = "NUMBER", value_parser = capacity)]
        tenants: Option<u64>,
        /// Stored data of all tenants, such as 100GiB, or none.
        #[arg(long, value_name = "BYTES", value_parser = capacity)]
        stored_bytes: Option<u64>,
    },
    /// Checks that nothing needs a cell any more, or names what does and exits with 1. Changes
    /// nothing.
    Retire {
        /// Name of the cell.
        name: String,
        /// You keep its backup and the key, so the moments that only it has do not count.
        #[arg(long)]
        keep_backup: bool,
    },
    /// Restores a cell that is gone from its backup: its settings and all tenants. Exits with 1 if
    /// anything is left out. An interrupted command goes on when it is given again.
    Restore(CellRestoreArgs),
}

/// Reads a capacity. 0: none.
fn capacity(text: &str) -> Result<u64, String> {
    limits::parse(text).map(|setting| if let Setting::To(most) = setting { most } else { 0 })
}

#[derive(Args)]
pub(crate) struct AccessArgs {
    /// true refuses client certificates that name no tenant. false lets them in as `default`, which
    /// must be the only tenant.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub(crate) shared: Option<bool>,
    /// A DNS name or virtual IP that new credentials name in place of the members: HOST, HOST:PORT
    /// or a URL; may be repeated. The members' certificates must name it. Default port: 2379.
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    pub(crate) address: Vec<String>,
    /// Lets new credentials name the members again.
    #[arg(long, conflicts_with = "address")]
    pub(crate) no_address: bool,
}

#[derive(Args)]
pub(crate) struct CellRestoreArgs {
    /// Restores the tenants as they were at this moment, such as 2026-01-31T12:00:00Z. Default: the
    /// newest that the backup has.
    #[arg(long, value_name = "TIME", value_parser = moment, allow_hyphen_values = true)]
    pub(crate) at: Option<i64>,
    #[command(flatten)]
    pub(crate) backup: BackupArgs,
    /// Keeps the tenants' revisions and histories. Only for clients that know no later revision
    /// than the backup has. Default: revisions rise, so that all clients read everything again.
    #[arg(long)]
    pub(crate) keep_revisions: bool,
    /// Also replaces tenants that have other data by now, which is lost.
    #[arg(long)]
    pub(crate) replace: bool,
    /// Takes the tenants of --backup-cell although other folders may have later writes. Their later
    /// revocations still hold.
    #[arg(long, requires = "backup_cell")]
    pub(crate) allow_stale: bool,
    /// Takes a folder that a cell with the same CA still writes, for a rehearsal. Give no client
    /// the new cell.
    #[arg(long)]
    pub(crate) allow_running: bool,
    /// Checks everything and prints what would become of each tenant, but changes nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Args)]
pub(crate) struct InitArgs {
    /// Directory for the certificates and keys.
    #[arg(long)]
    pub(crate) out: PathBuf,
    /// Domain of the tenants' server names, NAME.DOMAIN. Default: none, only certificates say which
    /// tenant a client is.
    #[arg(long)]
    pub(crate) domain: Option<String>,
    /// A member and the names or addresses of its host, NAME=HOST[,HOST]…; once for each member.
    #[arg(long = "member", required = true)]
    pub(crate) members: Vec<String>,
    /// Keeps the CA in --out and signs certificates for these members, new ones if they have some.
    #[arg(long, conflicts_with = "force")]
    pub(crate) add_members: bool,
    /// Keeps the CA in --out, and makes all other files for a new cell, such as after a disaster.
    #[arg(long, conflicts_with_all = ["force", "add_members"])]
    pub(crate) existing_ca: bool,
    /// Replaces all files in --out, the CA too.
    #[arg(long)]
    pub(crate) force: bool,
}
