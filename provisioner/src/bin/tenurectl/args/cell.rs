//! The commands below `cell`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use tenure_provisioner::limits::{self, Setting};

use super::backup::{BackupArgs, show_store};
use super::credentials::AdminCredentialsArgs;
use super::going_back::WatchArgs;
use super::limits::{LimitArgs, show_all_limits};
use super::moment::moment;
use super::objects::word;
use super::transfer::MoveArgs;
use crate::target::{Mistake, Target};

#[derive(Subcommand)]
pub(crate) enum CellCommands {
    /// Creates the CA and certificates of a cell, and prints the commands that start its members.
    ///
    /// The certificates are for the members and for one administrator. The output is for a shell,
    /// whatever --output says.
    Init(InitArgs),
    /// Adds a running cell to the known cells.
    ///
    /// The cell must answer at --endpoint. Later commands then find the cell without flags. One
    /// member is enough. Give the command again to change the endpoints or files of a known cell.
    Add {
        /// Name for the cell.
        name: String,
    },
    /// Adds the managed cells of a Kubernetes cluster to the known cells.
    ///
    /// Later commands reach those cells through `kubectl exec`, with your rights in that cluster.
    /// They ask the cluster for its Cells each time, and add the new ones.
    Discover(DiscoverArgs),
    /// Binds the name of a known cell to the cell that answers there now.
    ///
    /// Every command refuses another cell than the one that it knows by that name. Run this one
    /// only after you have rebuilt the cell.
    Bind {
        /// Name of the cell.
        name: String,
    },
    /// Joins standard input and output to a member's admin socket.
    ///
    /// tenurectl runs this command in the pods that `cell discover` has found.
    Relay,
    /// Removes a cell from the known cells. The cell keeps running.
    Remove {
        /// Name of the cell.
        name: String,
    },
    /// Lists the known cells and how full they are.
    List,
    /// Shows a cell's members and their health.
    ///
    /// The command works without a quorum, and then exits with 1.
    Status {
        #[command(flatten)]
        cell: CellName,
    },
    /// Issues an administrator's certificate.
    ///
    /// Use it for another person, or to replace a certificate that expires or was revoked.
    AdminCredentials {
        #[command(flatten)]
        cell: CellName,
        #[command(flatten)]
        args: AdminCredentialsArgs,
    },
    /// Shows or sets the default limits of a cell's tenants.
    ///
    /// A default holds for each tenant that has no such limit of its own.
    #[command(mut_args = show_all_limits)]
    Limits {
        #[command(flatten)]
        cell: CellName,
        #[command(flatten)]
        limits: LimitArgs,
    },
    /// Shows or sets a cell's stable address, and whether the cell is shared.
    Access {
        #[command(flatten)]
        cell: CellName,
        #[command(flatten)]
        args: AccessArgs,
    },
    /// Lists the certificates that a cell has issued, by expiry.
    ///
    /// The list has those of tenants and of administrators. The first to expire is at the top.
    Certificates {
        #[command(flatten)]
        cell: CellName,
        /// Lists only those of this tenant. Administrators belong to `default`.
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
    /// Checks that a new ca.crt on the members would shut out no connected client.
    ///
    /// If there are such clients, the command names them and exits with 1. It installs nothing, but
    /// renews the forwarding records if other cells proxy clients to this one.
    CheckCa {
        #[command(flatten)]
        cell: CellName,
        /// PEM file with the CAs that the members are to trust. The first one is to sign.
        #[arg(long)]
        file: PathBuf,
    },
    /// Finishes an upgrade by raising a cluster version that is held.
    ///
    /// All members must be up and run the new release. The older release then no longer starts,
    /// unless `cell downgrade` lowers the cluster version again.
    Finalize {
        #[command(flatten)]
        cell: CellName,
    },
    /// Lowers the cluster version, so that the members can go back to the older release.
    ///
    /// The cell serves meanwhile, and all members must be up. The cluster version is then held
    /// until `cell finalize`. If the command is interrupted, run it again before you restart a
    /// member.
    Downgrade {
        #[command(flatten)]
        cell: CellName,
        /// The cluster version of the older release. Default: that of the release before.
        #[arg(long, value_name = "NUMBER")]
        to: Option<u32>,
    },
    /// Lets a cell go on without an administrator's command that crashes its members.
    ///
    /// `tenurectl check` names the command and its entry. All other commands are kept. A held
    /// cluster version rises, because the release before cannot skip.
    Skip {
        #[command(flatten)]
        cell: CellName,
        /// The entry of the log before which the members wait.
        #[arg(long, value_name = "NUMBER")]
        entry: u64,
        /// Skips the command although it, or later ones, may have been acknowledged.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Cordons a cell, moves all its tenants away while they serve, and shows which clients still
    /// use the cell.
    ///
    /// If the command is interrupted, run it again and it continues.
    Drain {
        /// Name of the cell to be emptied.
        name: String,
        /// Name of the cell that takes them. Default: each goes to the least loaded one.
        #[arg(long, value_name = "NAME")]
        to_cell: Option<String>,
        #[command(flatten)]
        how: MoveArgs,
    },
    /// Stops placing new tenants in a cell.
    ///
    /// That holds for all administrators and for the operator. A command that names the cell can
    /// still place a tenant there.
    Cordon {
        /// Name of the cell.
        name: String,
    },
    /// Places new tenants in a cell again.
    Uncordon {
        /// Name of the cell.
        name: String,
    },
    /// Shows or sets the load at which a cell gets no new tenants.
    ///
    /// A command that names the cell can still place a tenant there.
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
    /// Checks that a cell can be shut down for good.
    ///
    /// The command changes nothing. If something still needs the cell, the command names it and
    /// exits with 1.
    Retire {
        /// Name of the cell.
        name: String,
        /// You keep its backup and the key, so the moments that only it has do not count.
        #[arg(long)]
        keep_backup: bool,
    },
    /// Restores the settings and all tenants of a lost cell from its backup, into a new cell.
    ///
    /// --cell names the new cell. The command exits with 1 if anything is left out. If the command
    /// is interrupted, run it again and it continues.
    Restore(CellRestoreArgs),
}

/// The cell of a command that also works without its name.
#[derive(Args)]
pub(crate) struct CellName {
    /// Name of the cell, in place of --cell. Default: the only known cell.
    #[arg(value_parser = word)]
    name: Option<String>,
}

impl CellName {
    /// Returns the flags as if `--cell` had the name.
    ///
    /// # Errors
    /// If `--cell` has another name.
    pub(crate) fn choose(self, target: &Target) -> Result<Target, Mistake> {
        let mut target = target.clone();
        match (self.name, &target.cell) {
            (Some(name), Some(flag)) if name != *flag => {
                return Err(Mistake(format!("{name:?} and --cell {flag:?} name two cells: give one of them")));
            }
            (Some(name), _) => target.cell = Some(name),
            (None, _) => {}
        }
        Ok(target)
    }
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
#[command(mut_args = show_store)]
pub(crate) struct CellRestoreArgs {
    /// Restores the tenants as they were at this moment, such as 2026-01-31T12:00:00Z. Default: the
    /// newest that the backup has.
    #[arg(long, value_name = "TIME", value_parser = moment, allow_hyphen_values = true)]
    pub(crate) at: Option<i64>,
    #[command(flatten)]
    pub(crate) backup: BackupArgs,
    /// Keeps the tenants' revisions and histories. Only for clients that know no later revision
    /// than the backup has. Default: revisions rise, so that all clients read everything again.
    #[arg(long, hide_short_help = true)]
    pub(crate) keep_revisions: bool,
    /// Also replaces tenants that have other data by now, which is lost.
    #[arg(long, hide_short_help = true)]
    pub(crate) replace: bool,
    /// Takes the tenants of --backup-cell although other folders may have later writes. Their later
    /// revocations still hold.
    #[arg(long, requires = "backup_cell", hide_short_help = true)]
    pub(crate) allow_stale: bool,
    /// Takes a folder that a cell with the same CA still writes, for a rehearsal. The new cell
    /// must not have the same store. Give no client the new cell.
    #[arg(long, hide_short_help = true)]
    pub(crate) allow_running: bool,
    #[command(flatten)]
    pub(crate) watch: WatchArgs,
    /// Checks everything and prints what would become of each tenant, but changes nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Args)]
pub(crate) struct DiscoverArgs {
    /// The operator's namespace.
    #[arg(short, long, value_name = "NAME", default_value = "tenure", value_parser = word)]
    pub(crate) namespace: String,
    /// The cluster's context in the kubeconfig. Default: the current one.
    #[arg(long, value_name = "NAME", value_parser = word)]
    pub(crate) context: Option<String>,
    /// The kubeconfig. Default: KUBECONFIG, or ~/.kube/config.
    #[arg(long, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// Text before each cell's name, such as eu-, to tell the Cells of two clusters apart.
    #[arg(long, value_name = "TEXT", value_parser = word)]
    pub(crate) prefix: Option<String>,
}

#[derive(Args)]
pub(crate) struct InitArgs {
    /// Directory for the certificates and keys.
    #[arg(long, value_name = "DIR")]
    pub(crate) out: PathBuf,
    /// Domain of the tenants' server names, NAME.DOMAIN. Default: none, only certificates say which
    /// tenant a client is.
    #[arg(long, hide_short_help = true)]
    pub(crate) domain: Option<String>,
    /// A member and the names or addresses of its host, NAME=HOST[,HOST]…; once for each member.
    #[arg(long = "member", value_name = "NAME=HOST", required = true)]
    pub(crate) members: Vec<String>,
    /// Keeps the CA in --out and signs certificates for these members, new ones if they have some.
    #[arg(long, conflicts_with = "force")]
    pub(crate) add_members: bool,
    /// Keeps the CA in --out, and makes all other files for a new cell, such as after a disaster.
    #[arg(long, conflicts_with_all = ["force", "add_members"], hide_short_help = true)]
    pub(crate) existing_ca: bool,
    /// Replaces all files in --out, the CA too.
    #[arg(long, hide_short_help = true)]
    pub(crate) force: bool,
}
