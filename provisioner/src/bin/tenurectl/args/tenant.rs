//! The commands below `tenant`.

use std::path::PathBuf;

use clap::Subcommand;

use super::backup::show_store;
use super::credentials::{CredentialsArgs, RenewalArgs};
use super::limits::{LimitArgs, show_all_limits};
use super::mirror::MirrorArgs;
use super::past::PastCommands;
use super::transfer::{ImportArgs, MoveArgs, RestoreArgs, SnapshotArgs, UndeleteArgs};

#[derive(Subcommand)]
pub(crate) enum TenantCommands {
    /// Creates a tenant, an empty etcd.
    ///
    /// If a tenant has that name, the command shows the tenant and changes nothing.
    Create {
        /// Name of the tenant: 1 to 63 of a-z, 0-9 and inner hyphens.
        name: String,
        #[command(flatten)]
        limits: LimitArgs,
        /// A label, NAME=VALUE; may be repeated.
        #[arg(long = "label", value_name = "NAME=VALUE")]
        labels: Vec<String>,
    },
    /// Restores a tenant to a point in time or a revision, or from an etcd snapshot.
    ///
    /// A snapshot brings its revisions, history, leases, users and roles. To take a snapshot, see
    /// `tenant snapshot`. To bring back only some objects, use `tenant undo`.
    ///
    /// Before a control plane goes back in time, stop its kube-controller-manager and operators.
    ///
    /// If the command is interrupted, run it again and it continues.
    Restore {
        /// Name of the tenant.
        name: String,
        #[command(flatten)]
        args: Box<RestoreArgs>,
    },
    /// Migrates a running etcd, kine or tenant of another cell into a tenant.
    ///
    /// The source keeps serving meanwhile. If the command is interrupted, run it again and it
    /// continues.
    Import {
        /// Name of the tenant.
        name: String,
        #[command(flatten)]
        args: Box<ImportArgs>,
    },
    /// Keeps an etcd equal to a tenant, or falls back to it.
    Mirror {
        /// Name of the tenant.
        name: String,
        #[command(flatten)]
        args: Box<MirrorArgs>,
    },
    /// Saves a tenant, or all, as a snapshot that etcdutl restores.
    ///
    /// With --backup the command needs no running cell. It verifies each file, and exits with 1 if
    /// a tenant is not saved.
    #[command(mut_args = show_store)]
    Snapshot(SnapshotArgs),
    /// Copies a tenant within its cell, as it is or was at a revision.
    ///
    /// The copy has the revisions, history, leases, users and roles. If the command is interrupted,
    /// run it again and it continues.
    Clone {
        /// Name of the tenant to be copied.
        from: String,
        /// Name of the copy.
        name: String,
        /// Copies the tenant as it was at this revision, if that is not compacted yet. Default: as
        /// it is now.
        #[arg(long, value_name = "REVISION")]
        at_revision: Option<i64>,
        #[command(flatten)]
        limits: LimitArgs,
        /// A label of the copy, NAME=VALUE; may be repeated.
        #[arg(long = "label", value_name = "NAME=VALUE")]
        labels: Vec<String>,
    },
    /// Moves a tenant to another cell while it serves, or cancels or takes over such a move.
    ///
    /// Clients keep their connections to the old cell, which forwards them.
    Move {
        /// Name of the tenant.
        name: String,
        /// Name of the known cell that takes it.
        #[arg(long, value_name = "NAME", required_unless_present = "cancel")]
        to_cell: Option<String>,
        /// Deletes what an unfinished move has written into other cells. The tenant stays.
        #[arg(long, conflicts_with = "dry_run")]
        cancel: bool,
        /// Has that cell serve the whole copy of an unfinished move, because the old cell is lost.
        #[arg(long, conflicts_with_all = ["dry_run", "cancel"], hide_short_help = true)]
        take_over: bool,
        #[command(flatten)]
        how: MoveArgs,
    },
    /// Shows a tenant's cell, state, size and alarms.
    ///
    /// With -o json or -o yaml the output also has its limits, labels, usage and revoked
    /// certificates. To print a Kubernetes object, use `tenant show`.
    Get {
        /// Name of the tenant.
        name: String,
    },
    /// Lists the tenants of all known cells.
    ///
    /// --cell or --endpoint chooses one cell.
    List {
        /// Lists only tenants with this label, NAME=VALUE; may be repeated, for tenants with all of
        /// them.
        #[arg(long = "label", value_name = "NAME=VALUE")]
        labels: Vec<String>,
        /// Also lists deleted tenants whose disk space is not released yet.
        #[arg(long)]
        deleting: bool,
    },
    /// Shows or sets a tenant's limits.
    #[command(mut_args = show_all_limits)]
    Limits {
        /// Name of the tenant.
        name: String,
        #[command(flatten)]
        limits: LimitArgs,
    },
    /// Shows, sets or removes a tenant's labels.
    Labels {
        /// Name of the tenant.
        name: String,
        /// NAME=VALUE sets a label, NAME- removes it. Default: shows the labels.
        labels: Vec<String>,
    },
    /// Closes a tenant's connections and refuses new ones.
    ///
    /// The tenant's leases do not expire meanwhile.
    Suspend {
        /// Name of the tenant.
        name: String,
    },
    /// Returns a suspended or read-only tenant to normal.
    ///
    /// A stopped tenant that may lack acknowledged writes is refused, with the restore that returns
    /// them.
    Resume {
        /// Name of the tenant.
        #[arg(required_unless_present = "stopped")]
        name: Option<String>,
        /// Resumes all tenants that their cell has stopped for a bug.
        #[arg(long, conflicts_with = "name")]
        stopped: bool,
        /// Resumes a tenant although acknowledged writes may be missing. A member that has kept
        /// them deletes them then.
        #[arg(long)]
        accept_loss: bool,
        /// Resumes a tenant although an etcd has taken over from it. The tenant lacks what was
        /// written to that etcd, so stop the etcd's clients first.
        #[arg(long, conflicts_with = "stopped")]
        end_fall_back: bool,
    },
    /// Refuses the requests that make a tenant grow.
    ///
    /// The tenant can still read, watch, delete and compact.
    ReadOnly {
        /// Name of the tenant.
        name: String,
    },
    /// Discards a tenant's history to free its space.
    ///
    /// Watchers that lag read everything again.
    Compact {
        /// Name of the tenant.
        name: String,
        /// Keeps the history from this revision on. Default: the present one.
        #[arg(long, value_parser = clap::value_parser!(i64).range(1..))]
        revision: Option<i64>,
    },
    /// Clears a tenant's alarms, so that it can write again.
    ///
    /// Compact the tenant or raise its limit first.
    Disarm {
        /// Name of the tenant.
        name: String,
    },
    /// Prevents deleting or replacing a tenant.
    ///
    /// The tenant can still move.
    Protect {
        /// Name of the tenant.
        name: String,
    },
    /// Allows deleting or replacing a tenant again.
    Unprotect {
        /// Name of the tenant.
        name: String,
    },
    /// Deletes a tenant with all its data.
    ///
    /// If the cell keeps a backup, `tenant undelete` brings the tenant back until the retention
    /// ends.
    Delete {
        /// Name of the tenant.
        name: String,
        /// Deletes without a question.
        #[arg(long)]
        yes: bool,
    },
    /// Brings a deleted or lost tenant back from the backup.
    ///
    /// The tenant returns as of its last write, from the backup of its last cell. It has its UID,
    /// and the credentials that were valid then.
    Undelete {
        /// Name that the tenant had.
        name: String,
        #[command(flatten)]
        args: UndeleteArgs,
    },
    /// Counts a tenant's keys and bytes by resource.
    ///
    /// The command reads all the tenant's keys, and groups them by their first two parts. `tenant
    /// inspect` also shows history and namespaces.
    Usage {
        /// Name of the tenant.
        name: String,
    },
    #[command(flatten)]
    Past(PastCommands),
    /// Issues a client certificate, with the flags or the Secret for a kube-apiserver.
    ///
    /// etcdctl takes the same files.
    Credentials {
        /// Name of the tenant.
        name: String,
        #[command(flatten)]
        to: CredentialsArgs,
        /// Replaces files that exist.
        #[arg(long)]
        force: bool,
    },
    /// Lists the connected and the refused clients, with their certificates' expiry dates.
    ///
    /// A row is one host with one certificate. A client stays listed for a day after it has left,
    /// unless the members restart.
    Clients {
        /// Name of the tenant. Default: all tenants.
        name: Option<String>,
    },
    /// Renews the credentials in a directory, or all that need it, and can revoke the old ones.
    Rotate {
        /// Name of the tenant.
        #[arg(required_unless_present = "all")]
        name: Option<String>,
        #[command(flatten)]
        all: RenewalArgs,
        #[command(flatten)]
        to: CredentialsArgs,
        /// Revokes the old certificate once the new one is in --out. Not with --format: pods use
        /// the old one until the Secret is applied.
        #[arg(long)]
        revoke_old: bool,
    },
    /// Revokes one or all certificates of a tenant, and closes their connections.
    Revoke {
        /// Name of the tenant; `default` also for an administrator's certificate.
        name: String,
        /// Serial number of the one certificate to revoke, in hexadecimal.
        #[arg(long, required_unless_present = "all")]
        serial: Option<String>,
        /// Revokes all certificates that were issued before now.
        #[arg(long, conflicts_with = "serial")]
        all: bool,
        /// With --all: a moment in place of now, such as 2026-01-31T12:00:00Z or -10m. A repeated
        /// command with the same moment spares certificates issued since.
        #[arg(long, value_name = "TIME", requires = "all", allow_hyphen_values = true, hide_short_help = true)]
        before: Option<String>,
    },
    /// Sets the CA of a tenant's client certificates, or returns to the cell's CA.
    ///
    /// The tenant's connections are closed, and its clients reconnect.
    TrustedCa {
        /// Name of the tenant.
        name: String,
        /// PEM file with the certificate of the CA, or of several; at most 32 KiB. A client's
        /// certificate in the file counts too, so that the client can change its CA later.
        #[arg(long, required_unless_present = "of_cell")]
        file: Option<PathBuf>,
        /// Returns to the cell's CA.
        #[arg(long, conflicts_with = "file")]
        of_cell: bool,
    },
}
