//! The flags of the commands that copy a whole tenant: restore, import, undelete, move, snapshot.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use tenure_etcd_client::{EtcdAddress, EtcdTls};
use tenure_provisioner::selection::KeySelection;
use tenure_provisioner::transfer::restore::procedure::RevisionBump;

use super::backup::{BackupArgs, StoreArgs};
use super::going_back::WatchArgs;
use super::limits::LimitArgs;
use super::moment::{moment, seconds};
use super::past::AtArgs;
use crate::target::Mistake;

#[derive(Args, Clone, Copy)]
pub(crate) struct MoveArgs {
    /// Checks everything and prints the plan, but changes nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Lets a tenant that has a backup go to a cell that keeps none. With --take-over: goes on
    /// although a store of backups does not answer.
    #[arg(long, hide_short_help = true)]
    pub(crate) without_backup: bool,
}

#[derive(Args)]
pub(crate) struct UndeleteArgs {
    /// UID of the tenant, if several had the name.
    #[arg(long)]
    pub(crate) uid: Option<String>,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
    /// Folder whose state is taken, if two cells have served the tenant at the same time.
    #[arg(long, value_name = "NAME", hide_short_help = true)]
    pub(crate) backup_cell: Option<String>,
}

/// Which keys of an etcd to take.
#[derive(Args)]
pub(crate) struct SelectionArgs {
    /// Takes only keys that begin with this, such as /acme/, without users and roles. For an etcd
    /// that several control planes share.
    #[arg(long, value_name = "KEY", hide_short_help = true)]
    prefix: Option<String>,
    /// Removes --prefix from the keys, but for a slash at its end: /acme/pods/a becomes /pods/a.
    #[arg(long, requires = "prefix", hide_short_help = true)]
    strip_prefix: bool,
    /// With --strip-prefix: also takes values that kube-apiserver has encrypted with aesgcm or KMS.
    /// It cannot decrypt them under their new keys.
    #[arg(long, requires = "strip_prefix", hide_short_help = true)]
    pub(crate) allow_unreadable_values: bool,
    /// Lets --prefix select the keys of several control planes. The tenant's clients can then read
    /// the Secrets of all.
    #[arg(long, requires = "prefix", hide_short_help = true)]
    pub(crate) allow_several_control_planes: bool,
}

impl SelectionArgs {
    pub(crate) fn read(&self) -> KeySelection {
        let prefix = self.prefix.clone().unwrap_or_default();
        KeySelection { prefix: prefix.into(), is_stripped: self.strip_prefix }
    }
}

/// Who reads the etcd or the tenant that `--from` names.
#[derive(Args)]
pub(crate) struct FromAccessArgs {
    /// PEM file with the CA certificate of --from. Default: the CAs of this system.
    #[arg(long, value_name = "FILE")]
    from_cacert: Option<PathBuf>,
    /// PEM file with a client certificate for --from.
    #[arg(long, value_name = "FILE")]
    from_cert: Option<PathBuf>,
    /// PEM file with the private key of --from-cert.
    #[arg(long, value_name = "FILE")]
    from_key: Option<PathBuf>,
    /// A user with the role root, USER:PASSWORD.
    #[arg(
        long,
        value_name = "USER:PASSWORD",
        env = "TENURECTL_FROM_USER",
        hide_env_values = true,
        hide_short_help = true
    )]
    from_user: Option<String>,
}

impl FromAccessArgs {
    pub(crate) fn address(&self, endpoints: Vec<String>) -> Result<EtcdAddress, Mistake> {
        let tls =
            EtcdTls { cacert: self.from_cacert.clone(), cert: self.from_cert.clone(), key: self.from_key.clone() };
        let user = user_of("--from-user", self.from_user.as_deref())?;
        Ok(EtcdAddress { endpoints, tls, user })
    }
}

/// Returns the name and the password in the value of a flag.
pub(super) fn user_of(flag: &str, value: Option<&str>) -> Result<Option<(String, String)>, Mistake> {
    let Some(value) = value else { return Ok(None) };
    let (name, password) = value.split_once(':').ok_or_else(|| Mistake(format!("{flag}: want USER:PASSWORD")))?;
    Ok(Some((name.to_string(), password.to_string())))
}

/// What to import, and how.
#[derive(Args)]
pub(crate) struct ImportArgs {
    /// The etcd or kine: https://HOST:PORT, http://HOST:PORT, unix:PATH or unixs:PATH of a member.
    /// May be repeated for more members.
    #[arg(long, value_name = "URL", required_unless_present = "open_copy", value_delimiter = ',')]
    pub(crate) from: Vec<String>,
    #[command(flatten)]
    pub(crate) from_access: FromAccessArgs,
    #[command(flatten)]
    pub(crate) selection: SelectionArgs,
    /// Finishes the import and opens the tenant, once nothing has been written to the etcd for
    /// --silence seconds. Without this the tenant follows the etcd until the command is
    /// interrupted.
    #[arg(long)]
    pub(crate) cut_over: bool,
    /// Opens what an interrupted import has copied, because its source is lost. The copy lacks the
    /// source's users and its last writes, and is whole only if that import had caught up.
    #[arg(long, conflicts_with_all = ["from", "cut_over"], hide_short_help = true)]
    pub(crate) open_copy: bool,
    /// With --cut-over: how many seconds without a write show that nothing writes any more.
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = seconds, hide_short_help = true)]
    pub(crate) silence: Duration,
    /// Replaces the tenant of this name. It serves until the import ends, and keeps its limits,
    /// labels and credentials. Its clients then read everything again.
    #[arg(long)]
    pub(crate) replace: bool,
    /// Directory for the snapshot and for changes that wait. Default: that of the system for
    /// temporary files.
    #[arg(long, value_name = "DIR", hide_short_help = true)]
    pub(crate) spool: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) limits: LimitArgs,
    /// A label of a new tenant, NAME=VALUE; may be repeated.
    #[arg(long = "label", value_name = "NAME=VALUE", hide_short_help = true)]
    pub(crate) labels: Vec<String>,
}

/// What to restore, and how.
#[derive(Args)]
#[command(group(ArgGroup::new("source").args(["from", "at", "at_revision", "cancel"]).required(true).multiple(true)))]
#[command(override_usage = "tenurectl tenant restore [OPTIONS] <NAME> --at <TIME>
       tenurectl tenant restore [OPTIONS] <NAME> --at-revision <REVISION>
       tenurectl tenant restore [OPTIONS] <NAME> --from <FILE>
       tenurectl tenant restore [OPTIONS] <NAME> --cancel")]
pub(crate) struct RestoreArgs {
    /// File that etcdctl snapshot save wrote, or the member/snap/db of a stopped etcd. It may be
    /// packed with zip, gzip, zlib, zstd or tar; - is standard input.
    #[arg(long, value_name = "FILE")]
    pub(crate) from: Option<PathBuf>,
    /// Directory in which --from is unpacked. Default: that of the system for temporary files.
    #[arg(long, value_name = "DIR", requires = "from", hide_short_help = true)]
    pub(crate) spool: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) selection: SelectionArgs,
    /// Returns the tenant to this revision of its own, from the backup if it is compacted. Its
    /// clients then read everything again.
    #[arg(long, value_name = "REVISION", conflicts_with_all = ["from", "bump_revision", "prefix"])]
    pub(crate) at_revision: Option<i64>,
    /// Returns the tenant to this moment, such as 2026-01-31T12:00:00Z, "yesterday 14:00" or -10m,
    /// from the backup of the cell that served it then. Its clients then read everything again.
    #[arg(
        long,
        value_name = "TIME",
        value_parser = moment,
        allow_hyphen_values = true,
        conflicts_with_all = ["from", "at_revision", "bump_revision", "prefix"]
    )]
    pub(crate) at: Option<i64>,
    /// With --at or --at-revision: restores into a tenant of this name, and leaves the other as it
    /// is.
    #[arg(long = "as", value_name = "NAME", conflicts_with = "from")]
    pub(crate) new_name: Option<String>,
    #[command(flatten)]
    pub(crate) backup: BackupArgs,
    /// Replaces the tenant of this name. It serves until the new state is whole, and keeps its
    /// limits, labels and credentials. Its clients then read everything again.
    #[arg(long)]
    pub(crate) replace: bool,
    /// Keeps the revisions of the file that replaces a tenant, or of a deleted tenant that comes
    /// back. Only for clients that know none later than those; others would miss changes.
    #[arg(long, conflicts_with = "bump_revision", hide_short_help = true)]
    pub(crate) keep_revisions: bool,
    /// Raises the revision by this number, for clients that know later revisions than the file has.
    /// `auto` takes a number from the clock, which also covers earlier restores.
    #[arg(long, value_name = "NUMBER", value_parser = revision_bump, requires = "mark_compacted", hide_short_help = true)]
    pub(crate) bump_revision: Option<RevisionBump>,
    /// With --bump-revision: marks everything before the new revision as compacted, so that clients
    /// read everything again.
    #[arg(long, requires = "bump_revision", hide_short_help = true)]
    pub(crate) mark_compacted: bool,
    #[command(flatten)]
    pub(crate) watch: WatchArgs,
    /// Finds or checks the source and prints the plan, but changes nothing.
    #[arg(long, conflicts_with = "cancel")]
    pub(crate) dry_run: bool,
    /// Deletes what an interrupted restore has written.
    #[arg(long, conflicts_with_all = ["from", "at", "at_revision", "replace", "bump_revision"])]
    pub(crate) cancel: bool,
    #[command(flatten)]
    pub(crate) limits: LimitArgs,
    /// A label of a new tenant, NAME=VALUE; may be repeated.
    #[arg(long = "label", value_name = "NAME=VALUE", hide_short_help = true)]
    pub(crate) labels: Vec<String>,
}

/// Which tenants to save, and where.
#[derive(Args)]
#[command(override_usage = "tenurectl tenant snapshot [OPTIONS] <NAME> --out <FILE>
       tenurectl tenant snapshot [OPTIONS] --all --out <DIR>")]
pub(crate) struct SnapshotArgs {
    /// Name of the tenant.
    #[arg(required_unless_present = "all")]
    pub(crate) name: Option<String>,
    /// Saves every tenant, each as NAME.db.
    #[arg(long, conflicts_with_all = ["name", "at_revision"])]
    pub(crate) all: bool,
    /// The file, or a directory for NAME.db. An earlier file is replaced once the new one is whole.
    #[arg(long, value_name = "PATH")]
    pub(crate) out: PathBuf,
    #[command(flatten)]
    pub(crate) at: AtArgs,
    #[command(flatten)]
    pub(crate) backup: BackupArgs,
}

fn revision_bump(text: &str) -> Result<RevisionBump, &'static str> {
    match text {
        "auto" => Ok(RevisionBump::Auto),
        number => number.parse().map(RevisionBump::By).map_err(|_| "give `auto`, or a number such as 1000000000"),
    }
}
