//! The commands below `tenant`.

use std::path::PathBuf;

use clap::Subcommand;

use super::credentials::CredentialsArgs;
use super::limits::LimitArgs;
use super::past::PastCommands;
use super::transfer::{ImportArgs, MoveArgs, RestoreArgs, UndeleteArgs};

#[derive(Subcommand)]
pub(crate) enum TenantCommands {
    /// Creates a tenant, an empty etcd. If one of that name exists, shows it and changes nothing.
    Create {
        /// Name of the tenant: 1 to 63 of a-z, 0-9 and inner hyphens.
        name: String,
        #[command(flatten)]
        limits: LimitArgs,
        /// A label, NAME=VALUE; may be repeated.
        #[arg(long = "label")]
        labels: Vec<String>,
    },
    /// Makes a tenant of an etcd's snapshot or database, with its revisions, history, leases, users
    /// and roles. An interrupted restore continues when the command is given again.
    Restore {
        /// Name of the tenant.
        name: String,
        #[command(flatten)]
        args: RestoreArgs,
    },
    /// Makes a tenant of an etcd or a kine that runs, or of a tenant of another cell, while it
    /// serves. An interrupted import continues when the command is given again.
    Import {
        /// Name of the tenant.
        name: String,
        #[command(flatten)]
        args: ImportArgs,
    },
    /// Copies a tenant within its cell, with its revisions, history, leases, users and roles. An
    /// interrupted copy continues when the command is given again.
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
        #[arg(long = "label")]
        labels: Vec<String>,
    },
    /// Moves a tenant to another cell while it serves. Its clients keep their connections to the
    /// old cell, which passes them on.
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
        #[arg(long, conflicts_with_all = ["dry_run", "cancel"])]
        take_over: bool,
        #[command(flatten)]
        how: MoveArgs,
    },
    /// Shows a tenant; with -o json or -o yaml also its limits, labels, usage and revoked
    /// certificates.
    Get {
        /// Name of the tenant.
        name: String,
    },
    /// Lists the tenants of all known cells, or of those that --cell or --endpoint names.
    List {
        /// Lists only tenants with this label, NAME=VALUE; may be repeated, for tenants with all of
        /// them.
        #[arg(long = "label")]
        labels: Vec<String>,
        /// Also lists deleted tenants whose disk space is not released yet.
        #[arg(long)]
        deleting: bool,
    },
    /// Changes a tenant's limits; shows them if no limit is given.
    Limits {
        /// Name of the tenant.
        name: String,
        #[command(flatten)]
        limits: LimitArgs,
    },
    /// Sets and removes a tenant's labels.
    Labels {
        /// Name of the tenant.
        name: String,
        /// NAME=VALUE sets a label, NAME- removes it.
        #[arg(required = true)]
        labels: Vec<String>,
    },
    /// Closes a tenant's connections and accepts no new ones. Its leases do not expire meanwhile.
    Suspend {
        /// Name of the tenant.
        name: String,
    },
    /// Returns a suspended or read-only tenant to normal use.
    Resume {
        /// Name of the tenant.
        name: String,
    },
    /// Refuses requests that make a tenant grow. It can still read, watch, delete and compact.
    ReadOnly {
        /// Name of the tenant.
        name: String,
    },
    /// Discards a tenant's history and frees its space. Watchers that lag read everything again.
    Compact {
        /// Name of the tenant.
        name: String,
        /// Keeps the history from this revision on. Default: the present one.
        #[arg(long, value_parser = clap::value_parser!(i64).range(1..))]
        revision: Option<i64>,
    },
    /// Clears a tenant's alarms, so that it can write again. Compact it or raise its limit first.
    Disarm {
        /// Name of the tenant.
        name: String,
    },
    /// Lets nobody delete or replace a tenant. It can still move.
    Protect {
        /// Name of the tenant.
        name: String,
    },
    /// Ends a tenant's protection.
    Unprotect {
        /// Name of the tenant.
        name: String,
    },
    /// Deletes a tenant with all its data.
    Delete {
        /// Name of the tenant.
        name: String,
        /// Deletes without a question.
        #[arg(long)]
        yes: bool,
    },
    /// Brings a deleted or lost tenant back from the backup of its last cell, as of its last write,
    /// with its UID and the credentials that counted then.
    Undelete {
        /// Name that the tenant had.
        name: String,
        #[command(flatten)]
        args: UndeleteArgs,
    },
    /// Shows how many keys and bytes a tenant has, by Kubernetes resource (the first two parts of a
    /// key). Reads all its keys.
    Usage {
        /// Name of the tenant.
        name: String,
    },
    #[command(flatten)]
    Past(PastCommands),
    /// Makes a key for a client of a tenant and a certificate signed by the cell, with the flags
    /// for a kube-apiserver.
    Credentials {
        /// Name of the tenant.
        name: String,
        #[command(flatten)]
        to: CredentialsArgs,
        /// Replaces files that exist.
        #[arg(long)]
        force: bool,
    },
    /// Replaces the credentials in --out with new ones.
    Rotate {
        /// Name of the tenant.
        name: String,
        #[command(flatten)]
        to: CredentialsArgs,
        /// Revokes the old certificate once the new one is in --out. Not with --format: pods use
        /// the old one until the Secret is applied.
        #[arg(long)]
        revoke_old: bool,
    },
    /// Revokes certificates of a tenant and closes the connections that use them.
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
        #[arg(long, value_name = "TIME", requires = "all", allow_hyphen_values = true)]
        before: Option<String>,
    },
    /// Sets the CA that signs this tenant's client certificates, or returns to the cell's.
    /// Connections are closed; clients reconnect.
    TrustedCa {
        /// Name of the tenant.
        name: String,
        /// PEM file with the certificate of the CA, or of several; at most 32 KiB.
        #[arg(long, required_unless_present = "of_cell")]
        file: Option<PathBuf>,
        /// Returns to the cell's CA.
        #[arg(long, conflicts_with = "file")]
        of_cell: bool,
    },
}
